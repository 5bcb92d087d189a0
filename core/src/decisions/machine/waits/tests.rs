//! A waiter costs the same among many waiters as among few.

use std::time::Duration;

use crate::base::error::Error;
use crate::base::ids::CallId;
use crate::base::test_cost::assert_linear;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::machine::Event;
use crate::decisions::machine::test_fixture::waiters::{LANE, PATIENT, TICK};
use crate::decisions::machine::test_fixture::{SECOND, Stage};
use crate::protocol::{Granted, Scope, Signal};

fn signal_and_tick(stage: &mut Stage, signal: Signal) {
    stage.signal(signal);
    stage.advance(TICK);
}

fn fail_oldest_request(stage: &mut Stage) {
    let sent = stage.next_request().unwrap();
    stage.deliver(&sent, Err(Error::unavailable("down")));
    stage.advance(Duration::ZERO);
}

#[test]
fn waiters_rejoin_after_the_loss_of_their_listener() {
    assert_linear(|count| {
        let mut stage = Stage::with_queue(count);
        signal_and_tick(&mut stage, Signal::ListenerLost(LANE));
        signal_and_tick(&mut stage, Signal::Suspect(Scope::All));
        assert_eq!(stage.serve_taken().len(), count as usize);
    });
}

#[test]
fn waiters_rejoin_in_their_order_after_an_outage() {
    assert_linear(|count| {
        let mut stage = Stage::with_queue(count);
        signal_and_tick(&mut stage, Signal::ListenerLost(LANE));
        for _ in 0..count {
            fail_oldest_request(&mut stage);
        }
        signal_and_tick(&mut stage, Signal::Suspect(Scope::All));
        fail_oldest_request(&mut stage);
        for (call, claim) in (1..).zip(stage.serve_taken()) {
            let grant = Granted::alone(call.into());
            signal_and_tick(
                &mut stage,
                Signal::Granted { name: "a".into(), token: claim.token, grant },
            );
            let event = stage.machine.poll_event();
            assert!(matches!(event, Some(Event::Acquired { call: id, .. }) if id == CallId(call)));
        }
    });
}

#[test]
fn waiters_time_out_one_by_one() {
    for linger in [None, Some(SECOND)] {
        assert_linear(|count| {
            let mut stage = Stage::with_queue(0);
            (0..count).for_each(|_| stage.wait_lingering("a", linger, WaitLimit::For(SECOND)));
            stage.advance(SECOND.saturating_sub(TICK * count));
            for _ in 0..count {
                stage.advance(TICK);
                stage.serve_taken();
            }
            assert_eq!(stage.count_events(|event| matches!(event, Event::Failed { .. })), count);
        });
    }
}

#[test]
fn waiters_of_many_locks_are_told_to_poll() {
    assert_linear(|count| {
        let mut stage = Stage::with_queue(0);
        (0..count).for_each(|lock| stage.wait(&lock.to_string(), PATIENT));
        (0..count).for_each(|lock| {
            signal_and_tick(&mut stage, Signal::Poll(Scope::Lock(lock.to_string())));
        });
        assert_eq!(stage.in_flight.len(), count as usize);
    });
}

#[test]
fn waiters_of_many_locks_leave_during_their_joins() {
    assert_linear(|count| {
        let mut stage = Stage::with_queue(0);
        (0..count).for_each(|lock| stage.wait(&lock.to_string(), PATIENT));
        signal_and_tick(&mut stage, Signal::ListenerLost(LANE));
        stage.cancel_all();
        stage.serve_taken();
    });
}
