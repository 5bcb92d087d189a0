//! The order of a drop-in's calls while its client has a backlog.

use crate::base::token::Token;
use crate::client::lanes::test_fixture::{
    BUSY, LOOP, release_by_token, renew_by_token, try_each, with_small_window,
};
use crate::client::{Command, TokenRequest};
use crate::protocol::{Event, Released, Request, Response};

#[test]
fn a_release_follows_a_single_attempt_at_its_lock_out_of_the_backlog() {
    let mut test = with_small_window();
    try_each(&mut test, &["b", "c", "a"]);
    release_by_token(&mut test);
    let shared = test.shared();
    assert!(matches!(&shared[..], [Request::Attempt { claim, .. }] if &*claim.name == "a"));
}

#[test]
fn a_release_passes_a_waiter_in_the_backlog() {
    let mut test = with_small_window();
    try_each(&mut test, &["b"]);
    test.acquire(LOOP);
    release_by_token(&mut test);
    assert!(matches!(test.shared()[..], [Request::Release { .. }]));
}

#[test]
fn a_release_takes_no_lane_behind_an_attempt_from_the_backlog() {
    let mut test = with_small_window();
    try_each(&mut test, &["b", "a"]);
    test.respond(BUSY);
    assert_eq!(test.shared().len(), 1);
    release_by_token(&mut test);
    assert!(matches!(test.shared()[..], [Request::Attempt { .. }, Request::Release { .. }]));
}

#[test]
fn a_call_enters_no_backlog_behind_one_on_a_lane() {
    let mut test = with_small_window();
    try_each(&mut test, &["a", "a"]);
    release_by_token(&mut test);
    assert!(test.shared().is_empty());
    test.respond(BUSY);
    assert!(matches!(test.shared()[..], [Request::Attempt { .. }]));
    assert!(test.script.lock().on_lane.is_empty());
}

#[test]
fn holders_pass_a_crowd_of_attempts_at_their_locks_on_a_slow_server() {
    for locks in [1, 10] {
        let mut test = with_small_window();
        let names: Vec<_> = ('a'..).take(locks).map(String::from).collect();
        let crowd: Vec<_> = names.iter().map(String::as_str).cycle().take(100).collect();
        try_each(&mut test, &crowd);
        test.respond(BUSY);
        let token = Token::from_bits(1);
        for name in &names {
            let token = str::from_utf8(token.as_bytes()).unwrap();
            test.start(Command::ByToken(TokenRequest::for_lease(name, token, None).unwrap()), LOOP);
        }
        let (mut attempts, mut releases) = (0, 0);
        while releases < locks {
            test.advance(20);
            let (id, request) = test.script.lock().shared.remove(0);
            let is_release = matches!(request, Request::Release { .. });
            let response = Ok(if is_release { Response::Released(Released::Freed) } else { BUSY });
            test.script.lock().events.push_back(Event::Response { id, response, is_last: true });
            *if is_release { &mut releases } else { &mut attempts } += 1;
        }
        // 16 attempts go ahead, and the attempts' own reserve has every second request.
        assert!(attempts <= 2 * 16 + locks, "{attempts} attempts went first");
    }
}

#[test]
fn an_extension_waits_only_for_a_crowd_that_the_server_will_soon_have_served() {
    // At 2 ms each, the small crowd takes 100 ms, and the large one 800 ms.
    for (crowd, expected) in [(50, 49..=49), (400, 1..=2)] {
        let mut test = with_small_window();
        try_each(&mut test, &vec!["a"; crowd]);
        test.respond(BUSY);
        renew_by_token(&mut test);
        let mut attempts = 0;
        loop {
            test.advance(2);
            let (id, Request::Attempt { .. }) = test.script.lock().shared.remove(0) else { break };
            let response = Event::Response { id, response: Ok(BUSY), is_last: true };
            test.script.lock().events.push_back(response);
            attempts += 1;
        }
        assert!(expected.contains(&attempts), "{attempts} of {crowd} attempts went first");
    }
}
