//! Single attempts behind the cancels of earlier calls.

use crate::base::error::ErrorKind;
use crate::base::ids::CallId;
use crate::base::test_cost::assert_linear;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::machine::test_fixture::waiters::TIMEOUT;
use crate::decisions::machine::test_fixture::{BUSY, Stage, granted};
use crate::decisions::machine::{Event, ONCE};
use crate::protocol::Response;

#[test]
fn tries_wait_for_the_cancels_before_them() {
    assert_linear(|count| {
        let mut stage = Stage::with_queue(count);
        stage.cancel_all();
        let cancels = std::mem::take(&mut stage.in_flight);
        (0..count).for_each(|_| stage.wait("a", ONCE));
        for cancel in cancels {
            assert_eq!(stage.count_events(|event| matches!(event, Event::Busy { .. })), 0);
            stage.in_flight.push_back(cancel);
            stage.serve_taken();
        }
        assert_eq!(stage.count_events(|event| matches!(event, Event::Busy { .. })), count);
    });
}

#[test]
fn a_try_that_overtakes_a_cancel_is_retried() {
    for is_queued in [true, false] {
        let mut stage = Stage::with_impatient_queue(is_queued.into());
        if !is_queued {
            stage.attempt(1, WaitLimit::Forever, false);
        }
        stage.machine.give_up(CallId(1), stage.now);
        let [cancel] = stage.requests();
        let attempt = stage.attempt(2, ONCE, true);
        stage.respond(&attempt, BUSY);
        stage.respond(&cancel, Response::Done);
        let [retry] = stage.requests();
        stage.respond(&retry, granted(1, stage.now + TIMEOUT));
        assert!(matches!(stage.machine.poll_event(), Some(Event::Acquired { .. })));
    }
}

#[test]
fn a_try_behind_a_cancel_without_a_response_is_not_busy() {
    let mut stage = Stage::with_impatient_queue(1);
    stage.machine.give_up(CallId(1), stage.now);
    let [_cancel] = stage.requests();
    let attempt = stage.attempt(2, ONCE, true);
    stage.respond(&attempt, BUSY);
    stage.advance(TIMEOUT / 2);
    let [retry] = stage.requests();
    stage.respond(&retry, BUSY);
    assert_eq!(stage.error().kind(), ErrorKind::Unavailable);
}
