//! When a drop-in's waiter joins the queue, and when it gets its grant.

use std::time::Duration;

use crate::base::expiry::{Expiry, ExpirySupport, TokenAction};
use crate::base::options::LockOptions;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::machine::test_fixture::{
    BUSY, CALL, HOUR, SECOND, START, Sent, Stage, granted, holder, inspection, lock, silence,
};
use crate::protocol::{Holder, Released, Request, Response};

const INTERVAL: Duration = Duration::from_millis(100);

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn held_for(time: Duration, waiters: u64) -> Response {
    inspection("a", vec![Holder { held: Some(time), ..holder("other") }], waiters)
}

/// Returns a stage whose acquire has found its lock taken at [`START`].
fn after_first_attempt(interval: Duration, timeout: Duration) -> Stage {
    fail_first_attempt(Stage::new(HOUR, ExpirySupport::Stored), interval, timeout)
}

fn fail_first_attempt(mut stage: Stage, interval: Duration, timeout: Duration) -> Stage {
    let options = LockOptions { poll_interval: Some(interval), ..LockOptions::default() };
    stage.acquire(CALL, &lock("a", options), WaitLimit::For(timeout), false);
    stage.run_due();
    let [attempt] = stage.requests();
    stage.respond(&attempt, BUSY);
    stage
}

/// Answers the lookup with `seen`, and returns the attempt that joins the queue.
fn join(stage: &mut Stage, seen: Response) -> Sent {
    stage.advance_to(START + ms(75));
    let [lookup] = stage.requests();
    stage.respond(&lookup, seen);
    stage.advance_to(START + ms(99));
    let [] = stage.requests();
    stage.advance_to(START + INTERVAL);
    let [attempt] = stage.requests();
    assert!(matches!(attempt.request, Request::Attempt { queue: true, .. }));
    attempt
}

/// Returns a stage whose lone waiter was granted the lock at this time, and the lookup that follows.
fn granted_after_long_hold(at: Duration, timeout: Duration) -> (Stage, Sent) {
    let mut stage = after_first_attempt(INTERVAL, timeout);
    let attempt = join(&mut stage, held_for(ms(76), 0));
    stage.advance_to(START + at);
    stage.respond(&attempt, granted(1, stage.now + 10 * SECOND));
    let [lookup] = stage.requests();
    (stage, lookup)
}

#[test]
fn a_lone_waiter_behind_a_long_hold_gets_its_grant_at_the_next_retry() {
    // A grant just before a retry still leaves time for a commit, but not beyond the caller's timeout.
    for (granted_at, timeout, used_at) in [(150, 9000, 200), (199, 9000, 224), (150, 170, 170)] {
        let (mut stage, lookup) = granted_after_long_hold(ms(granted_at), ms(timeout));
        stage.respond(&lookup, held_for(ms(0), 0));
        stage.advance_to(START + ms(used_at - 1));
        assert!(stage.outcome().is_none());
        stage.advance_to(START + ms(used_at));
        stage.acquired();
    }
}

#[test]
fn a_busy_lock_is_handed_over_at_once() {
    for seen in [held_for(ms(74), 0), held_for(ms(500), 1), inspection("a", Vec::new(), 1)] {
        let mut stage = after_first_attempt(INTERVAL, HOUR);
        let attempt = join(&mut stage, seen);
        stage.respond(&attempt, granted(1, stage.now + 10 * SECOND));
        stage.acquired();
    }
}

#[test]
fn a_worker_that_has_just_handed_the_lock_over_gets_it_back_at_once() {
    let mut stage = Stage::new(HOUR, ExpirySupport::Stored);
    stage.act_on_token(TokenAction::Release);
    stage.run(|_| Ok(Response::Released(Released::HandedOn)));
    let mut stage = fail_first_attempt(stage, INTERVAL, HOUR);
    stage.advance(INTERVAL);
    let [attempt] = stage.requests();
    stage.respond(&attempt, granted(1, stage.now + 10 * SECOND));
    stage.acquired();
}

#[test]
fn another_waiter_shortens_the_delay_of_a_grant_to_the_margin() {
    let (mut stage, lookup) = granted_after_long_hold(ms(150), HOUR);
    stage.respond(&lookup, held_for(ms(0), 1));
    stage.advance_to(START + ms(174));
    assert!(stage.outcome().is_none());
    stage.advance_to(START + ms(175));
    stage.acquired();
}

/// Lets a sleep pass in which the lookup finds the lock free, and returns the next attempt.
fn sleep_beside_a_free_lock(stage: &mut Stage) -> Sent {
    stage.advance(ms(75));
    let [lookup] = stage.requests();
    stage.respond(&lookup, inspection("a", Vec::new(), 0));
    stage.advance(ms(25));
    let [attempt] = stage.requests();
    attempt
}

#[test]
fn a_caller_in_a_burst_retries_outside_the_queue_until_its_sleeps_or_its_time_run_out() {
    for (timeout, retries) in [(HOUR, 9), (ms(450), 3)] {
        let mut stage = after_first_attempt(INTERVAL, timeout);
        for _ in 0..retries {
            let attempt = sleep_beside_a_free_lock(&mut stage);
            assert!(matches!(attempt.request, Request::Attempt { queue: false, .. }));
            stage.respond(&attempt, BUSY);
        }
        let attempt = sleep_beside_a_free_lock(&mut stage);
        assert!(matches!(attempt.request, Request::Attempt { queue: true, .. }));
    }
}

#[test]
fn a_retry_leaves_a_fixed_expiry_to_the_callers_claim() {
    let mut stage = Stage::new(HOUR, ExpirySupport::Stored);
    let options = LockOptions {
        expiry: Some(Expiry::After(HOUR)),
        poll_interval: Some(INTERVAL),
        ..LockOptions::default()
    };
    stage.acquire(CALL, &lock("a", options), WaitLimit::For(HOUR), false);
    stage.run_due();
    let [first] = stage.requests();
    stage.respond(&first, BUSY);
    let retry = sleep_beside_a_free_lock(&mut stage);
    for (sent, is_fixed) in [(first, true), (retry, false)] {
        let Request::Attempt { claim, .. } = sent.request else { panic!("no attempt") };
        assert_eq!(claim.fixed.is_some(), is_fixed);
    }
}

#[test]
fn a_retry_gets_a_free_lock_at_once() {
    let mut stage = after_first_attempt(INTERVAL, HOUR);
    let attempt = sleep_beside_a_free_lock(&mut stage);
    stage.respond(&attempt, granted(1, stage.now + 10 * SECOND));
    stage.acquired();
}

#[test]
fn a_failed_lookup_does_not_prolong_the_delay() {
    let (mut stage, lookup) = granted_after_long_hold(ms(150), HOUR);
    stage.deliver(&lookup, Err(silence()));
    stage.advance_to(START + ms(200));
    stage.acquired();
}

#[test]
fn a_cancel_releases_a_delayed_grant() {
    let (mut stage, _lookup) = granted_after_long_hold(ms(150), HOUR);
    stage.machine.give_up(CALL, stage.now);
    stage.run_due();
    let [release] = stage.requests();
    assert!(release.request.is_release());
    stage.advance(SECOND);
    assert!(stage.outcome().is_none());
}

#[test]
fn a_timeout_within_the_first_interval_ends_with_one_more_attempt() {
    let mut stage = after_first_attempt(INTERVAL, ms(60));
    stage.advance_to(START + ms(59));
    let [] = stage.requests();
    stage.advance_to(START + ms(60));
    let [attempt] = stage.requests();
    assert!(matches!(attempt.request, Request::Attempt { queue: false, .. }));
    stage.respond(&attempt, granted(1, stage.now + 10 * SECOND));
    stage.acquired();
}

#[test]
fn a_waiter_joins_the_queue_within_a_second_whatever_its_interval() {
    let mut stage = after_first_attempt(HOUR, 2 * HOUR);
    stage.advance(SECOND);
    let [_lookup, attempt] = stage.requests();
    assert!(matches!(attempt.request, Request::Attempt { queue: true, .. }));
}
