//! Tests of the wait table with simulated time, for delays that are too long for a real clock.

use super::*;
use crate::base::clock::valid_until;
use crate::base::error::Redirect;
use crate::base::ids::ListenerId;
use crate::protocol::withdrawal::Withdrawal;

const TTL: Duration = Duration::from_secs(10);
const START: Moment = Moment::from_nanos(1_000_000_000);

fn claim() -> Arc<Claim> {
    Arc::new(Claim { ttl_ms: 10_000, ..orphan_claim("a", Token::generate().unwrap()) })
}

fn enter(table: &mut WaitTable<&'static str>, until: Moment) -> (u64, Arc<Claim>) {
    let claim = claim();
    (table.enter(&claim, "caller", until, START), claim)
}

fn broken() -> Result<Answer> {
    Err(Error::unavailable("the connection broke").maybe_done())
}

fn queued(sent: Moment, poll_at: Moment) -> Answer {
    let granted_until = valid_until(sent, TTL);
    Answer::Queued { ticket: Some(7), poll_at, granted_until, obstacle: Obstacle::Lease }
}

fn plan(table: &mut WaitTable<&'static str>, now: Moment) -> Plan<&'static str> {
    table.plan("a", now, true).unwrap()
}

#[test]
fn an_attempt_without_a_response_for_a_ttl_continues_with_a_new_token() {
    let mut table = WaitTable::default();
    let (id, claim) = enter(&mut table, Moment::NEVER);
    let now = START + TTL;
    let effects = table.hand_to_engine(id, &broken(), now, Token::generate);
    let [WaitEffect::Withdraw { claim: old, maybe_in_flight: true }, WaitEffect::StartLoop(_)] =
        &effects[..]
    else {
        panic!("{effects:?}")
    };
    assert_eq!(old.token, claim.token);
    let Some(WaitTask::Join { claim: renamed, .. }) = plan(&mut table, now).task else {
        panic!("it joins at once")
    };
    assert_ne!(renamed.token, claim.token);
    // A grant for the new token ends the wait, and one for the old token is withdrawn.
    let own = table.handle_grant("a", renamed.token, Granted::alone(5), now, |_| false);
    assert!(
        matches!(own, Some(WaitEffect::Lease { grant: Granted { fence: 5, .. }, .. })),
        "{own:?}"
    );
    let old = table.handle_grant("a", claim.token, Granted::alone(4), now, |_| false);
    assert!(matches!(old, Some(WaitEffect::Withdraw { .. })), "{old:?}");
}

/// Whether a wait fails if every request gets this error for the length of `outage`.
fn fails_after(error: &Error, until: Moment, outage: Duration) -> bool {
    let mut table = WaitTable::default();
    let (id, _) = enter(&mut table, until);
    let down = || error.clone();
    table.hand_to_engine(id, &Err(down()), START, Token::generate);
    let (mut now, mut failed) = (START, false);
    while !failed && now < START + outage {
        let next = plan(&mut table, now);
        let responses = next.task.map_or_default(|task| task.split_response(Err(down())));
        let effects = table.handle_responses(responses, now, Token::generate);
        failed = effects.iter().any(|effect| matches!(effect, WaitEffect::Fail { .. }));
        now = next.next.min(now + Duration::from_secs(1));
    }
    failed
}

#[test]
fn an_outage_is_waited_out_until_the_callers_limit_or_else_for_30_s() {
    let down = Error::unavailable("down");
    assert!(!fails_after(&down, Moment::NEVER, Duration::from_secs(29)));
    assert!(fails_after(&down, Moment::NEVER, Duration::from_secs(32)));
    let an_hour = Duration::from_secs(3600);
    assert!(!fails_after(&down, START + an_hour, an_hour));
    // A lock that moves from one server to another comes back.
    let moving = Error::unavailable("TRYAGAIN").with_redirect(Redirect::Split);
    assert!(!fails_after(&moving, Moment::NEVER, an_hour));
}

/// The limits of the waiters that fail in an outage of a minute, with the second of each failure.
/// The last waiter has no limit, and its own attempt gets `response`.
fn failures_behind_two_joiners(response: &Result<Answer>) -> Vec<(Moment, u64)> {
    let mut table = WaitTable::default();
    let down = || Error::unavailable("down");
    // These two alternate, as each is due again before the other one's request times out.
    for _ in 0..2 {
        let (id, _) = enter(&mut table, START + Duration::from_secs(3600));
        table.hand_to_engine(id, &Err(down()), START, Token::generate);
    }
    let (id, _) = enter(&mut table, Moment::NEVER);
    table.hand_to_engine(id, response, START, Token::generate);
    let mut failures = Vec::new();
    for seconds in (5..=60).step_by(5) {
        let now = START + Duration::from_secs(seconds);
        let task = plan(&mut table, now - Duration::from_secs(5)).task.unwrap();
        let responses = task.split_response(Err(down()));
        for effect in table.handle_responses(responses, now, Token::generate) {
            if let WaitEffect::Fail { waiter, .. } = effect {
                failures.push((waiter.until, seconds));
            }
        }
    }
    failures
}

#[test]
fn an_outage_ends_the_wait_of_a_joining_caller_that_gets_no_request() {
    let failures = failures_behind_two_joiners(&Err(Error::unavailable("down")));
    assert_eq!(failures, [(Moment::NEVER, 30)]);
}

#[test]
fn an_outage_ends_the_wait_of_a_queued_caller_that_gets_no_request() {
    let queued = queued(START, START + Duration::from_secs(8));
    // The outage counts from the first failure after the poll was due.
    assert_eq!(failures_behind_two_joiners(&Ok(queued)), [(Moment::NEVER, 40)]);
}

#[test]
fn a_caller_that_got_no_request_in_an_outage_times_out_with_the_outages_error() {
    let mut table = WaitTable::default();
    let down = || Error::unavailable("down");
    let (joining, _) = enter(&mut table, Moment::NEVER);
    table.hand_to_engine(joining, &Err(down()), START, Token::generate);
    let until = START + Duration::from_secs(6);
    let (id, _) = enter(&mut table, until);
    let response = Ok(queued(START, START + Duration::from_secs(1)));
    table.hand_to_engine(id, &response, START, Token::generate);

    let responses = plan(&mut table, START).task.unwrap().split_response(Err(down()));
    table.handle_responses(responses, START + Duration::from_secs(5), Token::generate);
    let Some(WaitEffect::Expire(mut waiter)) = plan(&mut table, until).effects.pop() else {
        panic!("the wait should have timed out");
    };
    assert_eq!(waiter.expired(false, until).0.kind(), crate::ErrorKind::Unavailable);
}

#[test]
fn a_grant_after_a_lost_response_expects_a_late_request() {
    let mut table = WaitTable::default();
    let (id, claim) = enter(&mut table, Moment::NEVER);
    table.hand_to_engine(id, &broken(), START, Token::generate);
    let task = plan(&mut table, START).task.unwrap();
    assert_eq!(task, WaitTask::Join { id, claim });
    let granted =
        Answer::Granted { grant: Granted::alone(5), valid_until: valid_until(START, TTL) };
    let effects =
        table.handle_responses(task.split_response(Ok(vec![granted])), START, Token::generate);
    assert!(
        matches!(effects[..], [WaitEffect::Lease { maybe_in_flight: true, .. }]),
        "{effects:?}"
    );
}

#[test]
fn a_waiter_that_leaves_during_its_join_expects_a_late_request() {
    let mut table = WaitTable::default();
    let until = START + Duration::from_secs(1);
    for gives_up in [true, false] {
        let (id, _) = enter(&mut table, until);
        table.hand_to_engine(id, &Ok(Answer::Busy { retry_at: START }), START, Token::generate);
        assert!(matches!(plan(&mut table, START).task, Some(WaitTask::Join { .. })));
        // The engine may have replaced the connection that carried the request.
        if gives_up {
            let left = table.give_up(id);
            assert!(
                matches!(left, Some(WaitEffect::Withdraw { maybe_in_flight: true, .. })),
                "{left:?}"
            );
        } else {
            let effects = table.plan("a", until, false).unwrap().effects;
            let [WaitEffect::Expire(waiter)] = &effects[..] else { panic!("{effects:?}") };
            let (_, withdrawal) = waiter.clone().expired(true, until);
            assert_eq!(withdrawal, Some(Withdrawal::late(TTL, until)));
        }
    }
}

/// Queues a waiter with a short TTL and one with a long TTL, and returns the poll that they share.
fn mixed_poll(table: &mut WaitTable<&'static str>) -> WaitTask {
    let short = Arc::new(Claim { ttl_ms: 600, ..orphan_claim("a", Token::generate().unwrap()) });
    for claim in [short, claim()] {
        let id = table.enter(&claim, "caller", Moment::NEVER, START);
        table.hand_to_engine(id, &Ok(queued(START, START)), START, Token::generate);
    }
    plan(table, START).task.unwrap()
}

#[test]
fn a_short_ttl_does_not_shorten_the_timeout_of_a_shared_poll() {
    assert_eq!(mixed_poll(&mut WaitTable::default()).ttl(), TTL);
}

#[test]
fn a_lease_that_has_expired_during_a_shared_poll_is_not_delivered() {
    let mut table = WaitTable::default();
    let task = mixed_poll(&mut table);
    let answers = [Duration::from_millis(600), TTL].map(|ttl| Answer::Granted {
        grant: Granted::alone(5),
        valid_until: valid_until(START, ttl),
    });
    let (responses, now) = (task.split_response(Ok(answers.to_vec())), START + TTL / 10);
    let effects = table.handle_responses(responses, now, Token::generate);
    let [WaitEffect::Withdraw { claim: short, .. }, WaitEffect::Lease { waiter, .. }] =
        &effects[..]
    else {
        panic!("{effects:?}")
    };
    assert_eq!((short.ttl_ms, waiter.claim.ttl()), (600, TTL));
    let Some(WaitTask::Join { claim, .. }) = plan(&mut table, now).task else {
        panic!("the other waiter joins again")
    };
    assert_eq!((claim.ttl_ms, claim.ticket), (600, 7));
}

#[test]
fn joins_that_keep_timing_out_leave_a_request_to_a_longer_ttl() {
    for first_answer in [queued(START, START), Answer::Busy { retry_at: START }] {
        let (mut table, mut now) = (WaitTable::default(), START);
        for _ in 0..3 {
            let short = Claim { ttl_ms: 600, ..orphan_claim("a", Token::generate().unwrap()) };
            let id = table.enter(&Arc::new(short), "short", Moment::NEVER, now);
            table.hand_to_engine(id, &broken(), now, Token::generate);
        }
        let (id, _) = enter(&mut table, Moment::NEVER);
        table.hand_to_engine(id, &Ok(first_answer), now, Token::generate);
        let has_joined = (0..4).any(|_| {
            let task = plan(&mut table, now).task.unwrap();
            let ttl = task.ttl();
            now = now + ttl;
            let responses = task.split_response(broken().map(|answer| vec![answer]));
            table.handle_responses(responses, now, Token::generate);
            ttl == TTL
        });
        assert!(has_joined, "{first_answer:?}");
    }
}

#[test]
fn a_wait_loop_ends_when_its_last_waiter_leaves() {
    let mut table = WaitTable::default();
    let until = START + Duration::from_secs(1);
    let (id, _) = enter(&mut table, until);
    table.hand_to_engine(id, &Ok(queued(START, START + TTL)), START, Token::generate);
    assert_eq!(plan(&mut table, START).next, until);
    let Plan { effects, next, .. } = plan(&mut table, until);
    assert_eq!(next, until, "or the loop would stay in memory");
    assert!(matches!(effects[..], [WaitEffect::Expire(_)]), "{effects:?}");
    assert!(table.plan("a", until, true).is_none());
    let (id, _) = enter(&mut table, Moment::NEVER);
    let effects =
        table.hand_to_engine(id, &Ok(Answer::Busy { retry_at: START }), until, Token::generate);
    assert!(matches!(effects[..], [WaitEffect::StartLoop(_)]), "{effects:?}");
}

#[test]
fn a_wait_loop_is_woken_only_for_an_earlier_deadline() {
    let mut table = WaitTable::default();
    let stays = |table: &mut WaitTable<&'static str>, poll_at| {
        let (id, _) = enter(table, Moment::NEVER);
        table.hand_to_engine(id, &Ok(queued(START, poll_at)), START, Token::generate)
    };
    let second = Duration::from_secs(1);
    assert!(matches!(stays(&mut table, START + second)[..], [WaitEffect::StartLoop(_)]));
    assert!(stays(&mut table, START).is_empty(), "it is about to plan");
    assert!(plan(&mut table, START).task.is_some());
    // A request is in flight. The loop plans again at its response, which may be too late.
    assert!(matches!(stays(&mut table, START + second)[..], [WaitEffect::WakeLoop(_)]));
    let mut table = WaitTable::default();
    assert!(matches!(stays(&mut table, START + second)[..], [WaitEffect::StartLoop(_)]));
    assert_eq!(plan(&mut table, START).next, START + second);
    assert!(stays(&mut table, START + second).is_empty());
    assert!(stays(&mut table, START + 2 * second).is_empty());
    assert!(matches!(stays(&mut table, START + second / 2)[..], [WaitEffect::WakeLoop(_)]));
}

#[test]
fn messages_missed_during_a_request_cause_a_poll_after_its_response() {
    let mut table = WaitTable::default();
    let (id, _) = enter(&mut table, Moment::NEVER);
    let later = START + TTL;
    table.poll_now(START, |_| true);
    // The caller's own attempt, then a poll.
    table.hand_to_engine(id, &Ok(queued(START, later)), START, Token::generate);
    for _ in 0..2 {
        let task = plan(&mut table, START).task.expect("it polls at once");
        table.poll_now(START, |_| true);
        let responses = task.split_response(Ok(vec![queued(START, later)]));
        table.handle_responses(responses, START, Token::generate);
    }
    let task = plan(&mut table, START).task.expect("it polls at once");
    table.handle_responses(
        task.split_response(Ok(vec![queued(START, later)])),
        START,
        Token::generate,
    );
    let quiet = plan(&mut table, START);
    assert!(quiet.task.is_none() && quiet.next == later, "{quiet:?}");
}

#[test]
fn a_signal_for_one_lock_reaches_its_callers_own_attempts() {
    for (name, polls) in [("a", true), ("b", false)] {
        let mut table = WaitTable::default();
        let (id, _) = enter(&mut table, Moment::NEVER);
        table.poll_lock_now(name, START);
        table.hand_to_engine(id, &Ok(queued(START, START + TTL)), START, Token::generate);
        assert_eq!(plan(&mut table, START).task.is_some(), polls);
    }
}

#[test]
fn a_wait_whose_listener_breaks_moves_to_the_engine_with_a_new_token() {
    let mut table = WaitTable::default();
    let (id, claim) = enter(&mut table, Moment::NEVER);
    table.set_listener(id, ListenerId(3));
    table.hand_to_engine(id, &Ok(queued(START, START + TTL)), START, Token::generate);
    assert!(plan(&mut table, START).task.is_none());
    let effects = table.handle_listener_lost(ListenerId(3), START, Token::generate);
    assert!(matches!(effects[..], [WaitEffect::WakeLoop(_)]), "{effects:?}");
    let Plan { task: Some(join), effects, .. } = plan(&mut table, START) else {
        panic!("it joins at once")
    };
    assert!(effects.is_empty(), "a cancel before the join could hand the lock to the next waiter");
    let early = table.handle_grant("a", claim.token, Granted::alone(4), START, |_| false);
    assert!(early.is_none(), "so could the cancel of a grant for the old token: {early:?}");
    let WaitTask::Join { claim: renamed, .. } = join.clone() else { panic!("{join:?}") };
    table.handle_responses(
        join.split_response(Ok(vec![queued(START, START + TTL)])),
        START,
        Token::generate,
    );
    let effects = plan(&mut table, START).effects;
    let [WaitEffect::Withdraw { claim: old, maybe_in_flight: false }] = &effects[..] else {
        panic!("{effects:?}")
    };
    assert_eq!((old.token, old.listener.0), (claim.token, 3));
    assert_ne!(renamed.token, claim.token);
    assert_eq!((renamed.listener.0, renamed.ticket), (0, 7), "its place in the queue is kept");
    // The loss affects neither the engine's waiters nor a caller's own attempt in flight.
    let (id, _) = enter(&mut table, Moment::NEVER);
    table.set_listener(id, ListenerId(3));
    assert!(table.handle_listener_lost(ListenerId(3), START, Token::generate).is_empty());
}

#[test]
fn an_attempt_lost_with_its_listener_is_not_retried_with_the_same_token() {
    let mut table = WaitTable::default();
    let (id, claim) = enter(&mut table, Moment::NEVER);
    table.set_listener(id, ListenerId(3));
    let effects = table.hand_to_engine(id, &broken(), START, Token::generate);
    let [WaitEffect::Withdraw { claim: old, maybe_in_flight: true }, WaitEffect::StartLoop(_)] =
        &effects[..]
    else {
        panic!("{effects:?}")
    };
    assert_eq!(old.token, claim.token);
}

#[test]
fn waiters_of_different_listeners_are_polled_separately() {
    let mut table = WaitTable::default();
    let mut polled = Vec::new();
    for listener in [0, 1, 0, 2, 1] {
        let (id, _) = enter(&mut table, Moment::NEVER);
        table.set_listener(id, ListenerId(listener));
        table.hand_to_engine(id, &Ok(queued(START, START)), START, Token::generate);
    }
    for _ in 0..3 {
        let task = plan(&mut table, START).task.unwrap();
        let WaitTask::Poll { claims, .. } = &task else { panic!("{task:?}") };
        polled.push(claims.iter().map(|claim| claim.listener.0).collect::<Vec<_>>());
        let count = claims.len();
        let responses = task.split_response(Ok(vec![queued(START, START + TTL); count]));
        table.handle_responses(responses, START, Token::generate);
    }
    polled.sort_unstable();
    assert_eq!(polled, [vec![0, 0], vec![1, 1], vec![2]]);
    assert!(plan(&mut table, START).task.is_none());
}

#[test]
fn a_grant_message_that_overtakes_a_failed_attempt_gives_no_lease() {
    let mut table = WaitTable::default();
    let (id, claim) = enter(&mut table, Moment::NEVER);
    assert!(table.handle_grant("a", claim.token, Granted::alone(5), START, |_| false).is_none());
    let effects = table.hand_to_engine(id, &broken(), START, Token::generate);
    assert!(matches!(effects[..], [WaitEffect::StartLoop(_)]), "{effects:?}");
    // The retry has the same token, so the server confirms the grant if it still holds.
    let Some(WaitTask::Join { claim: retried, .. }) = plan(&mut table, START).task else {
        panic!("it retries at once")
    };
    assert_eq!(retried.token, claim.token);
}

#[test]
fn a_backend_without_a_queue_is_retried_at_the_time_it_gives() {
    let (mut table, claim) = (WaitTable::default(), claim());
    let id = table.enter(&claim, (), Moment::NEVER, START);
    let retry_at = START + Duration::from_secs(1);
    table.hand_to_engine(id, &Ok(Answer::Busy { retry_at }), START, Token::generate);
    let plan = table.plan("a", START, true).unwrap();
    assert!(plan.task.is_none() && plan.next == retry_at);
    assert!(table.plan("a", retry_at, true).unwrap().task.is_some());
}

#[test]
fn a_short_poll_response_fails_the_remaining_waiters() {
    let claims = vec![claim(), claim()];
    let task = WaitTask::Poll { ids: vec![1, 2], claims };
    let responses = task.split_response(Ok(vec![Answer::Busy { retry_at: START }]));
    assert!(
        matches!(responses[..], [(1, _, Ok(Answer::Busy { retry_at: START })), (2, _, Err(_))]),
        "{responses:?}"
    );
}
