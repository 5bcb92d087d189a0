//! The rules for lanes.

use crate::base::error::Error;
use crate::base::ids::{ListenerId, LoopId};
use crate::client::lanes::test_fixture::{LANE, LOOP, THREAD, Test};
use crate::client::lanes::{Duty, LaneOutput, LaneUser};
use crate::client::{Command, Output, Route};
use crate::protocol::lane::{Closing, LaneEnd, LaneGroup};
use crate::protocol::{ENGINE, Event, Failure, Request, Response};

fn listener_of(request: &Request) -> Option<ListenerId> {
    if let Request::Attempt { claim, .. } = request { Some(claim.listener) } else { None }
}

#[test]
fn a_waiting_thread_keeps_its_lane_and_its_next_wait_names_it() {
    let mut test = Test::new(LaneUser::Thread);
    for listener in [ENGINE, LANE.into()] {
        test.acquire(THREAD);
        assert_eq!(test.duty(), Some(Duty::Read));
        assert_eq!(listener_of(&test.respond_queued()), Some(listener));
        assert_eq!(test.duty(), Some(Duty::Listen));
        test.client.stop_waiting_on(LANE);
        assert_eq!(test.duty(), None);
    }
    test.acquire(Route::Thread { stays: false });
    assert_eq!(test.duty(), Some(Duty::Read));
    assert_eq!(listener_of(&test.respond_queued()), Some(ENGINE), "nobody would read the grant");
    assert_eq!(test.duty(), None);
}

#[test]
fn a_waiter_whose_listener_ended_before_its_response_moves_to_the_shared_connection() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    let first = test.acquire(LOOP);
    test.respond_queued();
    test.client.cancel(first, Route::Background, test.now);
    test.acquire(LOOP);
    let end = LaneEnd { why: Error::closed(), how: Closing::Finish };
    test.script.lock().events.push_back(Event::EndLanes(LaneGroup(1), end));
    assert!(test.shared().iter().all(|request| listener_of(request).is_none()));
    assert_eq!(listener_of(&test.respond_queued()), Some(LANE.into()));
    let joins = |request: &Request| matches!(request, Request::Attempt { claim, .. } if (claim.ticket, claim.listener) == (5, ENGINE));
    assert!(test.shared().iter().any(joins));
}

#[test]
fn an_attempt_is_withdrawn_on_its_lane_after_its_thread_has_left() {
    let mut test = Test::new(LaneUser::Thread);
    let call = test.acquire(Route::Thread { stays: false });
    assert_eq!(test.duty(), Some(Duty::Read));
    test.client.stop_waiting_on(LANE);
    assert_eq!(test.duty(), None);
    test.outputs();
    test.client.cancel(call, Route::Background, test.now);
    assert!(matches!(
        test.outputs()[..],
        [Output::Lane(LANE, LaneOutput::Lend { for_call: false })]
    ));
    assert_eq!(test.duty(), Some(Duty::Write { is_small: true }));
    assert_eq!(test.script.lock().cancelled.len(), 1);
    assert!(test.shared().is_empty());
}

#[test]
fn a_thread_that_has_left_its_lane_returns_to_it_or_waits_on_the_shared_connection() {
    let mut test = Test::new(LaneUser::Thread);
    let first = test.acquire(THREAD);
    test.client.stop_waiting_on(LANE);
    while test.duty().is_some() {}
    test.client.resume_waiting(first, test.now);
    assert_eq!(test.duty(), Some(Duty::Read));
    test.respond_queued();
    assert_eq!(test.duty(), Some(Duty::Listen));
    test.client.stop_waiting_on(LANE);
    while test.duty().is_some() {}

    let second = test.acquire(THREAD);
    test.client.stop_waiting_on(LANE);
    while test.duty().is_some() {}
    assert_eq!(listener_of(&test.respond_queued()), Some(LANE.into()));
    test.client.resume_waiting(second, test.now);
    assert_eq!(test.duty(), None);
    assert!(test.shared().iter().any(|request| listener_of(request) == Some(ENGINE)));
}

#[test]
fn a_release_is_not_sent_on_a_lane_that_has_broken_unnoticed() {
    let mut test = Test::new(LaneUser::Thread);
    let lease = test.lease(THREAD);
    test.advance(100);
    test.start(Command::Release { lease, limit: None }, THREAD);
    assert_eq!(test.duty(), Some(Duty::Check));
    test.client.lane_broken(LANE, Failure::Broken(String::new()), test.now);
    assert_eq!(test.duty(), None);
    assert!(test.script.lock().on_lane.is_empty());
    assert!(matches!(test.shared()[..], [Request::Release { .. }]), "it is no retry");
}

#[test]
fn the_host_reads_an_unawaited_response_less_and_less_often() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    let lease = test.lease(LOOP);
    test.client.drop_lease(lease, Route::Leaving(Some(LaneUser::Loop(LoopId(1)))), test.now);
    test.outputs();
    let mut reads = Vec::new();
    for millis in 1..=700 {
        if matches!(test.advance(1)[..], [Output::Lane(LANE, LaneOutput::Read)]) {
            test.client.check_lane(LANE, test.now);
            reads.push(millis);
        }
    }
    assert_eq!(reads, [20, 60, 140, 300, 500, 700]);
}

#[test]
fn a_lane_is_read_before_its_request_times_out() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    test.acquire(LOOP);
    test.outputs();
    assert!(test.advance(1_000).is_empty(), "the loop reads for its own callers");
    assert!(matches!(test.advance(10_000)[..], [Output::Lane(LANE, LaneOutput::Read)]));
}

#[test]
fn the_end_of_a_loop_fails_its_acquire_and_closes_its_lane_after_the_withdrawal() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    let call = test.acquire(LOOP);
    test.outputs();
    test.client.lane_abandoned(LANE, test.now);
    let outputs = test.outputs();
    let [Output::Lane(LANE, LaneOutput::Write), Output::Ended(ended, Err(_))] = outputs[..] else {
        unreachable!("{outputs:?}")
    };
    assert_eq!((ended, test.script.lock().cancelled.len()), (call, 1));
    test.respond(Response::Done);
    assert!(matches!(test.outputs()[..], [Output::Lane(LANE, LaneOutput::Close)]));
}
