//! Requests that must not take a lane, as they would overtake an earlier one, in a whole client.

use std::sync::Arc;

use crate::base::ids::LoopId;
use crate::base::options::LockOptions;
use crate::client::lanes::LaneUser;
use crate::client::lanes::test_fixture::{LOOP, Test, start_before_lane_is_ready};
use crate::client::{AcquireParams, Command, Lock, Route};
use crate::decisions::attempt::WaitLimit;
use crate::protocol::{Event, Released, Request, Response};

#[test]
fn no_attempt_takes_a_lane_while_it_could_overtake_a_release() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    let lease = test.lease(LOOP);
    test.client.drop_lease(lease, Route::Leaving(None), test.now);
    test.acquire(LOOP);
    assert!(matches!(test.shared()[..], [Request::Release { .. }, Request::Attempt { .. }]));
    let (id, response) = (test.script.lock().shared[0].0, Ok(Response::Released(Released::Freed)));
    test.script.lock().events.push_back(Event::Response { id, response, is_last: true });
    test.outputs();
    // An attempt at the same lock would wait for the one on the shared connection.
    let lock = Arc::new(Lock::single("b".into(), LockOptions::default()));
    let params = AcquireParams::new(WaitLimit::Forever, false, test.now);
    test.start(Command::Acquire(&lock, params), LOOP);
    assert_eq!(test.script.lock().on_lane.len(), 1);
}

#[test]
fn an_attempt_does_not_overtake_a_release_from_before_its_lane_was_ready() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    let lease = test.lease(LOOP);
    start_before_lane_is_ready(&mut test, Command::Release { lease, limit: None });
    test.acquire(LOOP);
    test.outputs();
    assert!(test.script.lock().on_lane.is_empty());

    let (id, _) = test.script.lock().shared.pop().unwrap();
    let response = Ok(Response::Released(Released::Freed));
    test.script.lock().events.push_back(Event::Response { id, response, is_last: true });
    test.outputs();
    assert!(matches!(test.respond_queued(), Request::Attempt { .. }));
}
