//! What is made of locks: several at once, and jobs that run once.

use fencelock::ErrorKind;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::kit::boot_nanos;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;
use fencelock_testserver::report::assert_within;

use crate::bad_input::assert_fault;
use crate::{SLACK, between, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("two_locks_are_taken_together", two_locks_are_taken_together),
    Scenario::pair("both_locks_or_none", both_locks_or_none),
    Scenario::pair("nobody_waits_crosswise", nobody_waits_crosswise),
    Scenario::solo("one_lock_twice_is_refused", one_lock_twice_is_refused),
    Scenario::pair("a_job_runs_once", a_job_runs_once).not_on(Backend::ZooKeeper),
    Scenario::pair("a_job_that_fails_runs_elsewhere", a_job_that_fails_runs_elsewhere)
        .not_on(Backend::ZooKeeper),
    Scenario::pair("a_killed_host_is_followed_by_another", a_killed_host_is_followed_by_another)
        .not_on(Backend::ZooKeeper),
    Scenario::solo("a_job_that_can_not_be_noted", a_job_that_can_not_be_noted).on(Backend::Redis),
    Scenario::solo("ticks_that_could_be_another", ticks_that_could_be_another)
        .not_on(Backend::ZooKeeper),
    Scenario::solo("no_once_where_nothing_lasts", no_once_where_nothing_lasts)
        .on(Backend::ZooKeeper),
];

fn two_locks_are_taken_together(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let both = a.acquire("x").together_with("y").unwrap();
    assert!(both[0].fence > 0 && both[0].is_held() && both[1].is_held());
    assert!(b.acquire("x").attempt().is_none() && b.acquire("y").attempt().is_none());
    // Each is a lease of its own.
    both[0].release().unwrap();
    b.acquire("x").lease().release().unwrap();
    assert!(both[1].is_held());
    both[1].release().unwrap();
    stage.nothing_left("x");
    stage.nothing_left("y");
}

fn both_locks_or_none(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let held = a.acquire("y").lease();
    let fault = b.acquire("x").timeout(300).together_with("y").unwrap_err();
    fault.assert_timed_out();
    let message = fault.fields.get("message").unwrap();
    assert!(message.contains("\"y\""), "the one that could not be had: {message}");
    a.acquire("x").lease().release().unwrap();
    let waiting = b.acquire("x").start_together_with("y");
    stage.await_queue("y", 1);
    assert!(!waiting.is_over());
    held.release().unwrap();
    for lease in waiting.outcome().unwrap() {
        lease.release().unwrap();
    }
    stage.nothing_left("x");
    stage.nothing_left("y");
}

fn nobody_waits_crosswise(stage: &Stage) {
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
    let fault = party.acquire("x").together_with("x").unwrap_err();
    assert_eq!(fault.kind, "invalid_argument");
    assert!(party.acquire("x").attempt().is_some());
}

fn a_job_runs_once(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let first = a.acquire("x").once("monday");
    first.working();
    let second = b.acquire("x").once("monday");
    stage.await_queue("x@monday", 1);
    assert!(!second.is_over());
    first.finish();
    assert_eq!(first.ran(), Ok(true));
    assert_eq!(second.ran(), Ok(false));
    // Nor does it run for who comes when all is over, and the client that did it is closed.
    a.close();
    assert_eq!(b.acquire("x").once("monday").ran(), Ok(false));
    let next = b.acquire("x").once("tuesday");
    next.working();
    next.finish();
    assert_eq!(next.ran(), Ok(true));
    assert_eq!(b.inspect("x@monday").number("holders"), Ok(0));
}

fn a_job_that_fails_runs_elsewhere(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let first = a.acquire("x").once("monday");
    let fence = first.working();
    let second = b.acquire("x").once("monday");
    stage.await_queue("x@monday", 1);
    first.fail();
    assert!(second.working() > fence);
    assert_eq!(first.ran().unwrap_err().kind, "usage", "the job's own error");
    second.finish();
    assert_eq!(second.ran(), Ok(true));
}

fn a_killed_host_is_followed_by_another(stage: &Stage) {
    const TTL: u64 = 2_000;
    let (dies, lives) = (stage.party(0), stage.party(1));
    let first = dies.acquire("x").ttl(TTL).once("monday");
    let fence = first.working();
    let second = lives.acquire("x").once("monday");
    stage.await_queue("x@monday", 1);
    let killed = boot_nanos();
    dies.kill();
    assert!(second.working() > fence);
    assert_within(between(killed, boot_nanos()), millis(TTL) + SLACK);
    second.finish();
    assert_eq!(second.ran(), Ok(true));
    // What was done stays so, also if that host dies.
    lives.kill();
    assert_eq!(stage.party(0).acquire("x").once("monday").ran(), Ok(false));
}

fn a_job_that_can_not_be_noted(stage: &Stage) {
    let job = stage.party(0).acquire("x").ttl(1_000).once("monday");
    job.working();
    stage.server.kill();
    job.finish();
    let fault = job.ran().unwrap_err();
    // Where the loss of a lease ends what runs under it, that may come first.
    if fault.kind != ErrorKind::Lost.name() {
        assert_fault(&fault, ErrorKind::Unavailable);
        assert!(fault.message().contains("the job has run"), "{fault:?}");
        assert_eq!(fault.fields.get("ambiguous"), Some("1"));
    }
}

fn ticks_that_could_be_another(stage: &Stage) {
    let party = stage.party(0);
    for tick in ["", "a@b", "monday:done"] {
        assert_fault(&party.acquire("x").once(tick).ran().unwrap_err(), ErrorKind::InvalidArgument);
    }
}

fn no_once_where_nothing_lasts(stage: &Stage) {
    let fault = stage.party(0).acquire("x").once("monday").ran().unwrap_err();
    assert_eq!(fault.kind, "unsupported");
}
