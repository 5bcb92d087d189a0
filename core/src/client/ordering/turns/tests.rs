//! Calls that wait for earlier calls on their locks, in a whole client.

use std::sync::Arc;
use std::time::Duration;

use crate::base::error::{Error, Result};
use crate::base::expiry::TokenAction;
use crate::base::ids::LoopId;
use crate::base::options::LockOptions;
use crate::base::token::Token;
use crate::client::lanes::LaneUser;
use crate::client::lanes::test_fixture::{LOOP, Test, release_by_token, renew_by_token, try_each};
use crate::client::{AcquireParams, Command, Lock, Output, Route, TokenSetRequest};
use crate::decisions::attempt::WaitLimit;
use crate::protocol::{Event, Released, Request, Response};

#[test]
fn calls_follow_each_other_on_one_connection_and_wait_before_they_take_another() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    release_by_token(&mut test);
    release_by_token(&mut test);
    renew_by_token(&mut test);
    let cancelled = test.acquire(LOOP);
    release_by_token(&mut test);
    test.client.cancel(cancelled, LOOP, test.now);
    assert_eq!(test.script.lock().on_lane.len(), 2);
    for _ in 0..2 {
        assert!(test.shared().is_empty());
        test.respond(Response::Released(Released::NotHeld));
    }
    assert!(matches!(test.shared()[..], [Request::Extend { .. }]));
    assert!(test.script.lock().on_lane.is_empty(), "the cancel lets no later call pass");

    let (id, renewal) = test.script.lock().shared.pop().unwrap();
    let response = Ok(Response::Extended(vec![(renewal.renewed()[0].clone(), Ok(None))]));
    test.script.lock().events.push_back(Event::Response { id, response, is_last: true });
    test.outputs();
    assert!(matches!(test.respond(Response::Released(Released::NotHeld)), Request::Release { .. }));
    assert!(test.script.lock().on_lane.is_empty() && test.client.order.turns.is_empty());
}

#[test]
fn a_call_keeps_its_time_limit_behind_one_without_a_response() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    renew_by_token(&mut test);
    let lock = Arc::new(Lock::single("a".into(), LockOptions::default()));
    let params = AcquireParams::new(WaitLimit::Once(Duration::from_millis(100)), true, test.now);
    let call = test.start(Command::Acquire(&lock, params), LOOP);
    let has_failed = |output: &Output| matches!(output, Output::Ended(of, Err(_)) if *of == call);
    assert!(test.advance(100).iter().any(has_failed));
}

#[test]
fn a_close_sends_a_release_that_waits_for_its_turn_once_the_grace_period_ends() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    renew_by_token(&mut test);
    release_by_token(&mut test);
    test.start(Command::Close(Duration::from_millis(100)), Route::Background);
    assert!(matches!(test.shared()[..], [Request::Extend { .. }]));
    test.advance(100);
    let shared = test.shared();
    assert!(matches!(shared[..], [Request::Extend { .. }, Request::Release { .. }]), "{shared:?}");
    #[cfg(feature = "model")]
    test.client.check_invariants().unwrap();
}

#[test]
fn a_holders_calls_pass_the_acquire_of_a_large_set_and_keep_their_own_order() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    test.client.order.note_drop_in();
    // The set is larger than the backend's largest request.
    let lock = |name: char| Lock::single(name.to_string().into(), LockOptions::default());
    let all = lock('a').and(('b'..='z').map(lock).map(Arc::new).collect(), (0..26).collect());
    let params = AcquireParams::new(WaitLimit::Once(Duration::MAX), true, test.now);
    test.start(Command::Acquire(&Arc::new(all), params), LOOP);
    try_each(&mut test, &["a"]);
    renew_by_token(&mut test);
    release_by_token(&mut test);
    assert!(matches!(test.shared()[..], [Request::Extend { .. }]));
    assert_eq!(test.script.lock().on_lane.len(), 1, "the release has passed the extension");

    let (id, renewal) = test.script.lock().shared.pop().unwrap();
    let response = Ok(Response::Extended(vec![(renewal.renewed()[0].clone(), Ok(None))]));
    test.script.lock().events.push_back(Event::Response { id, response, is_last: true });
    test.outputs();
    let sent: Vec<_> = test.script.lock().on_lane.iter().map(|(_, it)| it.clone()).collect();
    assert!(matches!(sent[..], [Request::Attempt { .. }, Request::Release { .. }]), "{sent:?}");
}

#[test]
fn a_set_waits_for_earlier_calls_on_two_connections() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    test.client.order.note_drop_in();
    let token = Token::from_bits(1);
    let release = |test: &mut Test, names: [&str; 2]| {
        let locks = names.map(|name| (name, token.as_bytes()));
        let request = TokenSetRequest { locks: &locks, action: TokenAction::Release, outage: None };
        test.start(Command::ByTokens(request), LOOP);
    };
    let count_sent = |test: &mut Test| {
        let on_shared = test.shared().len();
        (on_shared, test.script.lock().on_lane.len())
    };
    try_each(&mut test, &["c"]);
    release(&mut test, ["a", "b"]);
    assert_eq!(count_sent(&mut test), (1, 1));
    release(&mut test, ["b", "c"]);
    assert_eq!(count_sent(&mut test), (1, 1), "on either connection, it could overtake a call");
}

#[test]
fn sets_whose_retries_share_a_request_block_no_later_call() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    let token = Token::from_bits(1);
    for names in [["c", "d"], ["a", "b"]] {
        let locks = names.map(|name| (name, token.as_bytes()));
        let request = TokenSetRequest { locks: &locks, action: TokenAction::Release, outage: None };
        test.start(Command::ByTokens(request), LOOP);
    }
    let respond = |test: &mut Test, count, response: Result<Response>| {
        test.outputs();
        let requests = std::mem::take(&mut test.script.lock().shared);
        assert_eq!(requests.len(), count);
        for (id, _) in requests {
            let event = Event::Response { id, response: response.clone(), is_last: true };
            test.script.lock().events.push_back(event);
        }
        test.outputs();
    };
    respond(&mut test, 2, Err(Error::unavailable("the connection broke")));
    test.advance(1000);
    respond(&mut test, 1, Ok(Response::Each(vec![Ok(Response::Released(Released::Freed)); 4])));
    test.acquire(LOOP);
    assert_eq!(test.script.lock().on_lane.len(), 1, "the acquire waits for a call that has ended");
}
