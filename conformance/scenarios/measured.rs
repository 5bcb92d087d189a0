//! Metrics: every language records the same operations in the same way.

use fencelock::measurements::Instrument::{
    AcquireDuration, Acquires, ActiveLeases, ActiveWaiters, HoldDuration, Losses, Reconnects,
    RenewalMargin, Renewals, RequestDuration, Requests, WaitDuration,
};
use fencelock_conformance::backend::Backend;
use fencelock_conformance::meter::Meter;
use fencelock_conformance::party::Party;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_conformance::support::boot_nanos;

use crate::time::{RENEWED_TTL, elapsed_between, forced_ttl};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("measured_acquires_waits_and_losses", measured_acquires_waits_and_losses),
    Scenario::solo(
        "measured_recipes_renewals_and_reconnects",
        measured_recipes_renewals_and_reconnects,
    )
    .on(Backend::Redis),
];

fn measured_acquires_waits_and_losses(stage: &Stage) {
    let party = stage.party(0);
    let before = party.acquire("before").group("orders").lease();
    let meter = &mut Meter::of(&party);
    before.release().unwrap();
    check_acquires_and_waits(stage, &party, meter);
    check_losses(stage, &party, meter);
    for group in ["", &"x".repeat(65)] {
        assert_eq!(party.acquire("x").group(group).expect_error().kind, "invalid_argument");
    }
}

fn check_acquires_and_waits(stage: &Stage, party: &Party, meter: &mut Meter) {
    let acquire = || party.acquire("x").group("orders");
    let begun = boot_nanos();
    let first = acquire().lease();
    // After a stall, a retry may have waited behind its own first attempt.
    let early_waits = u8::from(!first.waited.is_zero());
    assert_eq!(meter.count(ActiveLeases, "group=orders"), 1, "the earlier lease is not counted");
    assert_eq!(meter.count(WaitDuration, ""), i64::from(early_waits));

    assert!(acquire().attempt().is_none());
    acquire().timeout(0).expect_error().assert_timed_out();
    assert_eq!(meter.count(Acquires, "group=orders,outcome=busy"), 2);

    let waiting = acquire().start();
    meter.await_count(ActiveWaiters, "group=orders", 1);
    acquire().error_with_timeout(1_000).assert_timed_out();
    meter.await_count(Acquires, "group=orders,outcome=acquire_timeout", 1);
    let cancels = i64::from(stage.has_capability(0, "cancel"));
    if cancels == 1 {
        let unwanted = acquire().cancellable().start();
        meter.await_count(ActiveWaiters, "group=orders", 2);
        unwanted.cancel();
        assert_eq!(unwanted.expect_error().kind, "cancelled");
        meter.await_count(WaitDuration, "group=orders,outcome=cancelled", 1);
    }
    first.release().unwrap();
    let second = waiting.lease();
    second.release().unwrap();

    // Both the wait and the first lease lasted through the one-second timeout above.
    let likely = 0.9..elapsed_between(begun, boot_nanos()).as_secs_f64();
    let (waits, holds) = (
        meter.values(WaitDuration, "outcome=acquired"),
        meter.values(HoldDuration, "group=orders"),
    );
    assert!(
        matches!(waits[usize::from(early_waits)..], [wait] if likely.contains(&wait)),
        "{waits:?}"
    );
    assert!(likely.contains(&second.waited.as_secs_f64()), "{:?}", second.waited);
    assert!(matches!(holds[..], [hold, _] if likely.contains(&hold)), "{holds:?}");
    let backend = match stage.backend {
        Backend::Memory => "backend=memory",
        Backend::Redis | Backend::Sentinel | Backend::Cluster => "backend=redis",
        Backend::Postgres => "backend=postgresql",
        Backend::ZooKeeper => "backend=zookeeper",
        Backend::Kubernetes => "backend=kubernetes",
        Backend::File => "backend=file",
    };
    // A stall adds calls that got no response.
    let acquires = 5 + cancels + meter.count(Acquires, "outcome=unavailable");
    let releases = meter.count(Requests, "operation=release");
    for (instrument, wanted, count) in [
        (Acquires, backend, acquires),
        (Acquires, "group=orders,outcome=acquired", 2),
        (AcquireDuration, "group=orders", acquires),
        (ActiveLeases, "", 0),
        (ActiveWaiters, "", 0),
        (Requests, "operation=release,outcome=answered", 3),
        (RequestDuration, "operation=release", releases),
    ] {
        assert_eq!(meter.count(instrument, wanted), count, "{} {wanted}", instrument.name());
    }
}

fn check_losses(stage: &Stage, party: &Party, meter: &mut Meter) {
    let forced = party.acquire("forced").ttl(forced_ttl(stage)).lease();
    let zeros = meter.values(Losses, "group=default,reason=refused");
    assert_eq!(zeros, [0.0], "an alert needs the 0 before the first loss");
    party.force_release("forced").unwrap();
    forced.lost();
    forced.release().unwrap_err();
    party.acquire("limited").group("jobs").max_hold(RENEWED_TTL).lease().lost();
    assert_eq!(meter.count(Losses, "group=default,reason=refused"), 1);
    assert_eq!(meter.count(Losses, "group=jobs,reason=max_hold"), 1);
    assert_eq!((meter.count(Losses, ""), meter.count(ActiveLeases, "")), (2, 0));
}

fn measured_recipes_renewals_and_reconnects(stage: &Stage) {
    // A stall can make a client reconnect, or wait for its own release. One that was spared shows that
    // neither the first connection nor a free lock is counted so.
    let mut ticks = 1_u32..;
    let (party, mut meter) = eventually("a client counts no reconnect and no wait", || {
        let party = stage.party(0);
        let mut meter = Meter::of(&party);
        for lease in party.acquire("a").together_with("b").unwrap() {
            lease.release().unwrap();
        }
        // Each of several locks counts. After a stall, the client may acquire the first one again.
        (meter.count(Acquires, "") == 2).then_some(())?;
        let job = party.acquire("job").once(&ticks.next()?.to_string());
        job.await_start();
        job.finish();
        assert!(job.ran().unwrap());
        assert_eq!(meter.count(Acquires, ""), 3, "the mark of a job does not count");
        party.acquire("hot").linger(20).sections(5).finish();
        assert_eq!(
            meter.count(Acquires, "outcome=acquired"),
            8,
            "each caller's acquire should count, but not the client's own"
        );
        assert_eq!((meter.count(HoldDuration, ""), meter.count(ActiveLeases, "")), (8, 0));
        (meter.count(Reconnects, "") == 0 && meter.count(WaitDuration, "") == 0)
            .then_some((party, meter))
    });
    let meter = &mut meter;

    // Only the response to the release reveals this loss.
    let deleted = party.acquire("deleted").lease();
    stage.delete("deleted");
    deleted.release().unwrap_err();
    assert_eq!(meter.count(Losses, "reason=refused"), 1);

    check_slow_response(stage, &party, meter);

    let renewed = party.acquire("renewed").group("long").ttl(RENEWED_TTL).lease();
    meter.await_count(Renewals, "group=long,outcome=renewed", 1);
    let margins = meter.values(RenewalMargin, "group=long");
    assert!(margins[0] > 0.0 && margins[0] < 0.85, "{margins:?}");

    // The server's pause above may already have caused a reconnect.
    let before = meter.count(Reconnects, "");
    for kind in ["normal", "pubsub"] {
        let _: u64 = stage.redis(&["CLIENT", "KILL", "TYPE", kind]);
    }
    meter.await_count(Reconnects, "backend=redis", before + 1);
    renewed.release().unwrap();
}

/// Go, Java and Ruby wait 0.3 s for a response on the caller's thread, and then retry. That must
/// count as one acquire.
fn check_slow_response(stage: &Stage, party: &Party, meter: &mut Meter) {
    let paused = boot_nanos();
    stage.redis::<()>(&["CLIENT", "PAUSE", "1000"]);
    let lease = party.acquire("slow").group("slow").lease();
    assert_eq!(meter.count(Acquires, "group=slow"), 1);
    let times = meter.values(AcquireDuration, "group=slow,outcome=acquired");
    assert!(times[0] <= elapsed_between(paused, lease.at).as_secs_f64(), "{times:?}");
    lease.release().unwrap();
}
