//! A lease passes to another process by `detach` and `adopt`.

use fencelock::ErrorKind;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::line::DriverError;
use fencelock_conformance::party::MINUTES;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;

use crate::bad_input::assert_error;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("a_detached_lease_is_adopted_once", a_detached_lease_is_adopted_once)
        .also_in_memory()
        .not_on(Backend::ZooKeeper),
    Scenario::pair("a_detached_lease_outlives_its_process", a_detached_lease_outlives_its_process)
        .not_on(Backend::ZooKeeper),
    // Kubernetes has no slots, and no expiry that a scenario could move.
    Scenario::solo("what_cannot_be_adopted_is_refused", what_cannot_be_adopted_is_refused)
        .not_on(Backend::ZooKeeper)
        .not_on(Backend::Kubernetes),
    Scenario::solo("detach_is_unsupported_on_zookeeper", detach_is_unsupported_on_zookeeper)
        .on(Backend::ZooKeeper),
];

#[track_caller]
fn assert_gone(error: &DriverError) {
    assert_error(error, ErrorKind::Lost);
    assert_eq!(error.loss(), Some("refused"));
}

fn a_detached_lease_is_adopted_once(stage: &Stage) {
    let (sender, worker) = (stage.party(0), stage.party(1));
    let first = sender.acquire("x").lease();
    let waiting = sender.acquire("x").start();
    stage.await_queue("x", 1);
    let text = first.detach(MINUTES).unwrap();
    assert!(!first.is_held());
    first.leave().unwrap();

    let adopted = worker.acquire("x").label("worker").adopt(&text).unwrap();
    assert!(adopted.fence > first.fence);
    assert_eq!(sender.inspect("x").get("label"), Some("worker"));
    assert_gone(&sender.acquire("x").adopt(&text).unwrap_err());
    adopted.renew().unwrap();
    assert!(!waiting.is_finished(), "the waiter must not get in between");

    adopted.release().unwrap();
    waiting.lease().release().unwrap();
    assert_gone(&worker.acquire("x").adopt(&text).unwrap_err());
    stage.assert_nothing_left("x");
}

fn a_detached_lease_outlives_its_process(stage: &Stage) {
    let (sender, worker) = (stage.party(0), stage.party(1));
    let text = sender.acquire("x").ttl(120_000).lease().detach(MINUTES).unwrap();
    assert!(stage.remaining_ms("x") > 120_000, "the lock is kept beyond its TTL");
    sender.kill();
    assert!(worker.acquire("x").attempt().is_none());

    let adopted = worker.acquire("x").ttl(120_000).adopt(&text).unwrap();
    assert!(stage.remaining_ms("x") <= 120_000, "the lease has the worker's TTL");
    // An adopted lease can be passed on.
    let again = adopted.detach(MINUTES).unwrap();
    worker.acquire("x").adopt(&again).unwrap().release().unwrap();
    stage.assert_nothing_left("x");
}

fn what_cannot_be_adopted_is_refused(stage: &Stage) {
    let party = stage.party(0);
    let lease = party.acquire("x").lease();
    assert_error(&lease.detach(1).unwrap_err(), ErrorKind::InvalidArgument);
    let text = lease.detach(MINUTES).unwrap();
    for damaged in ["nonsense", &text[..text.len() - 1]] {
        assert_error(&party.acquire("x").adopt(damaged).unwrap_err(), ErrorKind::InvalidArgument);
    }
    let other = stage.connect(stage.driver(0), &stage.with_prefix("other:")).unwrap();
    assert_error(&other.acquire("x").adopt(&text).unwrap_err(), ErrorKind::InvalidArgument);

    stage.expire_in("x", 1);
    let next = party.acquire("x").lease();
    assert_gone(&party.acquire("x").adopt(&text).unwrap_err());
    next.release().unwrap();

    let slot = party.acquire("pool").slots(2).lease();
    assert_error(&slot.detach(MINUTES).unwrap_err(), ErrorKind::Unsupported);
    slot.release().unwrap();
}

fn detach_is_unsupported_on_zookeeper(stage: &Stage) {
    let lease = stage.party(0).acquire("x").lease();
    assert_error(&lease.detach(MINUTES).unwrap_err(), ErrorKind::Unsupported);
    lease.release().unwrap();
}
