//! Many callers log few warnings.

use std::time::Duration;

use crate::base::expiry::ExpirySupport;
use crate::base::ids::CallId;
use crate::base::test_cost::assert_linear;
use crate::decisions::machine::Event;
use crate::decisions::machine::test_fixture::waiters::PATIENT;
use crate::decisions::machine::test_fixture::{SECOND, Stage, lock, with_ttl};
use crate::protocol::Request;

fn warnings(stage: &mut Stage) -> Vec<String> {
    stage.log().into_iter().filter(|line| line.contains("is_warning: true")).collect()
}

#[test]
fn long_waits_for_one_lock_of_this_process_log_one_warning() {
    let mut stage = Stage::with_queue(0);
    stage.hold("a");
    (0..30).for_each(|_| stage.wait("a", PATIENT));
    stage.wait("held elsewhere", PATIENT);
    (0..30).for_each(|_| stage.advance(SECOND));
    let warnings = warnings(&mut stage);
    assert!(matches!(&warnings[..], [one] if one.contains("this process holds")), "{warnings:?}");
}

#[test]
fn long_waits_and_long_leases_of_many_locks_are_summarized() {
    assert_linear(|count| {
        let mut stage = Stage::with_queue(0);
        for lock in 0..count {
            stage.hold(&lock.to_string());
            stage.wait(&lock.to_string(), PATIENT);
        }
        for until_warning in [10 * SECOND, 600 * SECOND] {
            stage.advance(until_warning);
            stage.advance(10 * SECOND);
            let warnings = warnings(&mut stage);
            assert_eq!(warnings.len(), 11);
            assert!(warnings[10].contains(&format!("last 10 s: {}", count - 10)), "{warnings:?}");
        }
    });
}

#[test]
fn warnings_about_unconfirmed_releases_are_combined() {
    // A release fails either by its response, or by its caller's time limit.
    for limit in [None, Some(Duration::ZERO)] {
        let mut stage = Stage::new(5 * SECOND, ExpirySupport::Lease);
        for name in ["a", "b", "c"] {
            let lease = stage.lease(&lock(name, with_ttl(12 * SECOND)));
            stage.machine.release(lease, CallId(2), limit, stage.now);
            let (event, _) =
                stage.run_failing(|request| matches!(request, Request::Release { .. }));
            assert!(matches!(event, Event::Failed { .. }));
        }
        stage.machine.handle_timeout(stage.now + 10 * SECOND);
        let log = stage.log().concat();
        assert_eq!(log.matches("a release was not confirmed").count(), 1, "{log}");
        assert!(log.contains("unconfirmed release in the last 10 s: 2"), "{log}");
    }
}
