//! Recipes built on locks: acquiring several at once, and jobs that run once.

use fencelock::ErrorKind;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::proxy::Proxy;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};

use crate::bad_input::assert_error;
use crate::time::RENEWED_TTL;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("two_locks_are_taken_together", two_locks_are_taken_together).also_in_memory(),
    Scenario::pair("both_locks_or_none", both_locks_or_none).also_in_memory(),
    Scenario::pair("opposite_lock_orders_do_not_deadlock", opposite_lock_orders_do_not_deadlock)
        .also_in_memory(),
    Scenario::solo("one_lock_twice_is_refused", one_lock_twice_is_refused).also_in_memory(),
    Scenario::solo("a_set_costs_two_round_trips", a_set_costs_two_round_trips).on(Backend::Redis),
    Scenario::solo("a_set_has_up_to_10_000_locks", a_set_has_up_to_10_000_locks).on(Backend::Redis),
    Scenario::pair("a_job_runs_once", a_job_runs_once).also_in_memory().not_on(Backend::ZooKeeper),
    Scenario::pair("a_job_that_fails_runs_elsewhere", a_job_that_fails_runs_elsewhere)
        .also_in_memory()
        .not_on(Backend::ZooKeeper),
    Scenario::pair("a_killed_hosts_job_runs_elsewhere", a_killed_hosts_job_runs_elsewhere)
        .not_on(Backend::ZooKeeper),
    Scenario::solo(
        "a_failure_to_mark_a_job_done_is_ambiguous",
        a_failure_to_mark_a_job_done_is_ambiguous,
    )
    .on(Backend::Redis),
    Scenario::pair("a_finished_job_is_never_busy", a_finished_job_is_never_busy)
        .also_in_memory()
        .not_on(Backend::ZooKeeper),
    Scenario::solo("ambiguous_ticks_are_rejected", ambiguous_ticks_are_rejected)
        .also_in_memory()
        .not_on(Backend::ZooKeeper),
    Scenario::solo("once_is_unsupported_on_zookeeper", once_is_unsupported_on_zookeeper)
        .on(Backend::ZooKeeper),
];

fn two_locks_are_taken_together(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let both = a.acquire("x").together_with("y").unwrap();
    assert!(both[0].fence > 0 && both[0].is_held() && both[1].is_held());
    assert!(b.acquire("x").attempt().is_none() && b.acquire("y").attempt().is_none());
    // The two leases are independent.
    both[0].release().unwrap();
    b.acquire("x").lease().release().unwrap();
    assert!(both[1].is_held());
    both[1].release().unwrap();
    stage.assert_nothing_left("x");
    stage.assert_nothing_left("y");
}

fn both_locks_or_none(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let held = a.acquire("y").lease();
    let error = eventually("the timeout names the busy lock", || {
        // A stall can use the time up at the free lock.
        let error = b.acquire("x").timeout(500).together_with("y").unwrap_err();
        (!error.is_unanswered() && error.message().contains("\"y\"")).then_some(error)
    });
    error.assert_timed_out();
    a.acquire("x").lease().release().unwrap();
    let waiting = b.acquire("x").start_together_with("y");
    stage.await_queue("y", 1);
    assert!(!waiting.is_finished());
    held.release().unwrap();
    for lease in waiting.outcome().unwrap() {
        lease.release().unwrap();
    }
    stage.await_free("x");
    stage.await_free("y");
}

/// Waits until exactly `taken` locks of a set of `size` are taken.
#[track_caller]
pub(crate) fn await_taken(stage: &Stage, stem: &str, size: usize, taken: usize) {
    let names: Vec<_> = (0..size).map(|at| format!("{stem}{at}")).collect();
    let command: Vec<_> = ["EXISTS"].into_iter().chain(names.iter().map(String::as_str)).collect();
    eventually(&format!("{taken} of {size} locks are taken"), || {
        (stage.redis::<usize>(&command) == taken).then_some(())
    });
}

/// All locks are taken before the first reply arrives, and all are free before the second one does.
fn a_set_costs_two_round_trips(stage: &Stage) {
    const SIZE: usize = 10;
    let proxy = Proxy::start(stage.server.port());
    let party = stage.party_at(0, &proxy.url());
    party.acquire("{set}warm").start_set_section(SIZE)().unwrap();
    await_taken(stage, "{set}warm", SIZE, 0);

    let grant = proxy.hold_replies("{set}x");
    let outcome = party.acquire("{set}x").start_set_section(SIZE);
    grant.await_caught();
    await_taken(stage, "{set}x", SIZE, SIZE);
    let releases = proxy.hold_replies("{set}x");
    grant.forward();
    await_taken(stage, "{set}x", SIZE, 0);
    releases.forward();
    outcome().unwrap();
}

fn a_set_has_up_to_10_000_locks(stage: &Stage) {
    const LIMIT: usize = 10_000;
    let party = stage.party(0);
    party.acquire("x").start_set_section(LIMIT)().unwrap();
    await_taken(stage, "x", LIMIT, 0);
    let error = party.acquire("x").start_set_section(LIMIT + 1)().unwrap_err();
    assert_error(&error, ErrorKind::InvalidArgument);
    assert!(error.message().contains("10,000"), "{error:?}");
}

fn opposite_lock_orders_do_not_deadlock(stage: &Stage) {
    let parties = [stage.party(0), stage.party(1)];
    std::thread::scope(|scope| {
        for (party, names) in parties.iter().zip([["x", "y"], ["y", "x"]]) {
            scope.spawn(move || {
                for _ in 0..20 {
                    for lease in party.acquire(names[0]).together_with(names[1]).unwrap() {
                        lease.release().unwrap();
                    }
                }
            });
        }
    });
}

fn one_lock_twice_is_refused(stage: &Stage) {
    let party = stage.party(0);
    let error = party.acquire("x").together_with("x").unwrap_err();
    assert_eq!(error.kind, "invalid_argument");
    assert!(party.acquire("x").attempt().is_some());
}

fn a_job_runs_once(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let first = a.acquire("x").once("monday");
    first.await_start();
    let second = b.acquire("x").once("monday");
    stage.await_queue("x@monday", 1);
    assert!(!second.is_finished());
    first.finish();
    assert_eq!(first.ran(), Ok(true));
    assert_eq!(second.ran(), Ok(false));
    // The job does not run for a later caller either, even after the client that ran it has closed.
    a.close();
    assert_eq!(b.acquire("x").once("monday").ran(), Ok(false));
    let next = b.acquire("x").once("tuesday");
    next.await_start();
    next.finish();
    assert_eq!(next.ran(), Ok(true));
    assert_eq!(b.inspect("x@monday").number("holders"), Ok(0));
}

fn a_finished_job_is_never_busy(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let first = a.acquire("x").once("monday");
    first.await_start();
    let error = b.acquire("x").timeout(0).once("monday").ran().unwrap_err();
    assert_error(&error, ErrorKind::AcquireTimeout);
    first.finish();
    assert_eq!(first.ran(), Ok(true));
    // Each caller holds the job's lock while it looks for the done marker.
    let checking = a.acquire("x@monday").lease();
    for timeout in [0, 300] {
        assert_eq!(b.acquire("x").timeout(timeout).once("monday").ran(), Ok(false));
    }
    checking.release().unwrap();
    assert_eq!(b.inspect("x@monday").number("holders"), Ok(0));
}

fn a_job_that_fails_runs_elsewhere(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let first = a.acquire("x").once("monday");
    let fence = first.await_start();
    let second = b.acquire("x").once("monday");
    stage.await_queue("x@monday", 1);
    first.fail();
    assert!(second.await_start() > fence);
    assert_eq!(first.ran().unwrap_err().kind, "usage", "the job's own error");
    second.finish();
    assert_eq!(second.ran(), Ok(true));
}

fn a_killed_hosts_job_runs_elsewhere(stage: &Stage) {
    let (dies, lives) = (stage.party(0), stage.party(1));
    let first = dies.acquire("x").ttl(RENEWED_TTL).once("monday");
    let fence = first.await_start();
    let second = lives.acquire("x").once("monday");
    stage.await_queue("x@monday", 1);
    dies.kill();
    assert!(second.await_start() > fence);
    second.finish();
    assert_eq!(second.ran(), Ok(true));
    // The job stays done even if the host that ran it dies.
    lives.kill();
    assert_eq!(stage.party(0).acquire("x").once("monday").ran(), Ok(false));
}

fn a_failure_to_mark_a_job_done_is_ambiguous(stage: &Stage) {
    let job =
        stage.party_with_response_timeout(stage.url()).acquire("x").ttl(RENEWED_TTL).once("monday");
    job.await_start();
    stage.server.kill();
    job.finish();
    let error = job.ran().unwrap_err();
    // In languages that cancel a job when its lease is lost, the loss may be reported first.
    if error.kind != ErrorKind::Lost.name() {
        assert_error(&error, ErrorKind::Unavailable);
        assert!(error.message().contains("the job has run"), "{error:?}");
        assert_eq!(error.fields.get("ambiguous"), Some("1"));
    }
}

fn ambiguous_ticks_are_rejected(stage: &Stage) {
    let party = stage.party(0);
    for tick in ["", "a@b", "monday:done"] {
        assert_error(&party.acquire("x").once(tick).ran().unwrap_err(), ErrorKind::InvalidArgument);
    }
}

fn once_is_unsupported_on_zookeeper(stage: &Stage) {
    let error = stage.party(0).acquire("x").once("monday").ran().unwrap_err();
    assert_eq!(error.kind, "unsupported");
    assert_eq!(stage.party(0).acquire("x").every(60_000).ran().unwrap_err().kind, "unsupported");
}
