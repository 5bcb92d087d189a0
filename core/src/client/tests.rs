//! The releases that a close finds unfinished.

use std::time::Duration;

use crate::base::ids::LoopId;
use crate::client::lanes::LaneUser;
use crate::client::lanes::test_fixture::{
    LOOP, Test, release_by_token, try_each, with_small_window,
};
use crate::client::{Command, Output, Route};
use crate::protocol::Request;

#[test]
fn a_close_warns_of_a_release_that_its_caller_still_awaits() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    let lease = test.lease(LOOP);
    test.start(Command::Release { lease, limit: None }, LOOP);
    test.start(Command::Close(Duration::ZERO), Route::Background);
    let is_warning =
        |output: &Output| matches!(output, Output::Log(it) if it.warned_lock().is_some());
    assert!(test.advance(1000).iter().any(is_warning));
}

#[test]
fn a_close_sends_a_release_that_was_too_late_for_its_timeout() {
    let mut test = with_small_window();
    try_each(&mut test, &["b", "c", "a"]);
    release_by_token(&mut test);
    let id = *test.client.flow.all_queued().first().unwrap();
    let queued = test.client.flow.remove(id).unwrap();
    assert!(queued.request.is_release());
    test.client.flow.park(id, queued);
    test.start(Command::Close(Duration::ZERO), Route::Background);
    assert!(test.shared().iter().any(Request::is_release));
}
