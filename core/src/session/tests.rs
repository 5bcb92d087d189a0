//! What a client makes of answers and signals (protocol, "The client's part").

use std::time::Duration;

use tokio::task::{JoinHandle, yield_now};

use super::fake::{Asked, Stage};
use super::lease::Lease;
use crate::backend::withdrawal::Withdrawal;
use crate::backend::{Answer, Claim, Granted, Obstacle, Scope, Signal, withdrawing};
use crate::base::clock::{Moment, testing, valid_until};
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::token::Token;
use crate::process::exit::Closes;

const TTL: Duration = Duration::from_secs(10);

fn granted(token: Token, fence: u64) -> Signal {
    Signal::Granted { name: "a".to_owned(), token, grant: Granted::alone(fence) }
}

/// The server's answer that grants the lock now.
fn grant(fence: u64) -> Answer {
    Answer::Granted { grant: Granted::alone(fence), valid_until: valid_until(Moment::now(), TTL) }
}

/// In the queue, asked so long ago, with nothing to look at for a while.
fn queued(ago: Duration) -> Answer {
    let now = Moment::now();
    Answer::Queued {
        ticket: Some(7),
        look_at: now + Duration::from_secs(60),
        granted_until: valid_until(now - ago, TTL),
        obstacle: Obstacle::Lease,
    }
}

fn unavailable() -> Error {
    Error::unavailable("the connection broke").maybe_done()
}

type Acquiring = JoinHandle<Result<Lease>>;

/// Somebody wants the lock, with this token.
async fn want(stage: &mut Stage) -> (Token, Acquiring) {
    let acquiring = tokio::spawn(stage.client().lock("a").acquire());
    match stage.next().await {
        Asked::Attempt(token, 0) => (token, acquiring),
        other => panic!("{other:?}"),
    }
}

/// The same, who waits in the queue and was asked for so long ago.
async fn wait(stage: &mut Stage, ago: Duration) -> (Token, Acquiring) {
    let wanted = want(stage).await;
    stage.attempt_answers(Ok(queued(ago)));
    while stage.session.state().awaited > 0 {
        yield_now().await;
    }
    wanted
}

/// A lease that a signal brought, on a request that was sent so long ago.
async fn lease(stage: &mut Stage, ago: Duration) -> (Token, Lease) {
    let (token, acquiring) = wait(stage, ago).await;
    stage.signal(granted(token, 5));
    (token, acquiring.await.unwrap().unwrap())
}

#[tokio::test]
async fn a_message_ends_the_wait_without_another_request() {
    let mut stage = Stage::new();
    let (_, lease) = lease(&mut stage, Duration::from_secs(1)).await;
    assert_eq!(lease.fence(), 5);
    let latest = TTL.checked_sub(Duration::from_secs(1)).unwrap();
    assert!(lease.remaining() < latest, "it counts from the request, not from the message");
    assert!(stage.is_quiet());
}

#[tokio::test]
async fn a_wait_whose_listener_broke_before_it_was_registered_is_the_engines() {
    let mut stage = Stage::new();
    stage.name_listener(9);
    let (old, acquiring) = want(&mut stage).await;
    stage.attempt_answers(Ok(queued(Duration::ZERO)));
    let asked = stage.next().await;
    let Asked::Attempt(new, ticket) = asked else { panic!("{asked:?}") };
    assert!(new != old && ticket == 7, "{asked:?}");
    stage.attempt_answers(Ok(queued(Duration::ZERO)));
    assert_eq!(stage.next().await, Asked::Withdraw(old));
    stage.signal(granted(new, 5));
    assert_eq!(acquiring.await.unwrap().unwrap().fence(), 5);
}

#[tokio::test]
async fn a_message_that_may_be_old_is_asked_about_first() {
    let mut stage = Stage::new();
    let (token, acquiring) = wait(&mut stage, Duration::from_secs(6)).await;
    stage.poll_answers(Ok(grant(6)));
    stage.signal(granted(token, 5));
    assert_eq!(stage.next().await, Asked::Poll(token));
    assert_eq!(acquiring.await.unwrap().unwrap().fence(), 6);
}

#[tokio::test]
async fn a_message_may_come_before_the_answer() {
    let mut stage = Stage::new();
    let (token, acquiring) = want(&mut stage).await;
    stage.signal(granted(token, 5));
    stage.attempt_answers(Ok(queued(Duration::ZERO)));
    assert!(acquiring.await.unwrap().unwrap().is_held());
}

#[tokio::test]
async fn a_message_and_an_answer_that_both_grant_make_one_lease() {
    let mut stage = Stage::new();
    let (token, acquiring) = want(&mut stage).await;
    stage.signal(granted(token, 5));
    stage.attempt_answers(Ok(grant(5)));
    let lease = acquiring.await.unwrap().unwrap();
    assert!(lease.is_held() && stage.is_quiet());
}

#[tokio::test]
async fn a_message_that_nobody_waits_for_is_given_back_at_once() {
    let mut stage = Stage::new();
    let token = Token::generate().unwrap();
    stage.signal(granted(token, 5));
    assert_eq!(stage.next().await, Asked::Withdraw(token));
}

#[tokio::test]
async fn a_late_message_about_a_lease_does_not_end_it() {
    let mut stage = Stage::new();
    let (token, lease) = lease(&mut stage, Duration::ZERO).await;
    stage.signal(granted(token, 5));
    let other = Token::generate().unwrap();
    stage.signal(granted(other, 6));
    assert_eq!(stage.next().await, Asked::Withdraw(other), "and nothing before it");
    assert!(lease.is_held());
}

#[tokio::test]
async fn a_late_message_does_not_overtake_a_release_with_a_cancel() {
    let mut stage = Stage::new();
    let (token, lease) = lease(&mut stage, Duration::ZERO).await;
    stage.leave_releases_open(true);
    let releasing = tokio::spawn(lease.release());
    assert_eq!(stage.next().await, Asked::Release(token));
    stage.signal(granted(token, 5));
    let other = Token::generate().unwrap();
    stage.signal(granted(other, 6));
    assert_eq!(stage.next().await, Asked::Withdraw(other), "and nothing before it");
    stage.leave_releases_open(false);
    releasing.await.unwrap().unwrap();
    stage.signal(granted(token, 5));
    assert_eq!(stage.next().await, Asked::Withdraw(token), "it is nobody's any more");
}

#[tokio::test]
async fn a_token_that_is_gone_is_given_up_and_the_place_is_kept() {
    let mut stage = Stage::new();
    let (old, _acquiring) = wait(&mut stage, Duration::ZERO).await;
    stage.poll_answers(Ok(Answer::Gone));
    stage.signal(Signal::Look(Scope::All));
    assert_eq!(stage.next().await, Asked::Poll(old));
    let (mut withdrawn, mut joined) = (false, None);
    for _ in 0..2 {
        match stage.next().await {
            Asked::Withdraw(token) => withdrawn |= token == old,
            Asked::Attempt(token, ticket) => joined = Some((token, ticket)),
            other => panic!("{other:?}"),
        }
    }
    let (token, ticket) = joined.unwrap();
    assert!(withdrawn && token != old && ticket == 7);
}

#[tokio::test]
async fn a_lost_answer_is_asked_for_again_with_the_same_token() {
    let mut stage = Stage::new();
    let (token, acquiring) = want(&mut stage).await;
    stage.attempt_answers(Err(unavailable()));
    stage.attempt_answers(Err(unavailable()));
    stage.attempt_answers(Ok(grant(5)));
    assert_eq!(stage.next().await, Asked::Attempt(token, 0));
    assert_eq!(stage.next().await, Asked::Attempt(token, 0));
    assert_eq!(acquiring.await.unwrap().unwrap().fence(), 5);
}

#[tokio::test]
async fn a_second_attempt_that_is_dropped_is_withdrawn_for_the_sake_of_the_first() {
    let mut stage = Stage::new();
    let trying = tokio::spawn(stage.client().lock("a").try_acquire());
    let Asked::Attempt(token, 0) = stage.next().await else { panic!("nothing was attempted") };
    stage.attempt_answers(Err(unavailable()));
    assert_eq!(stage.next().await, Asked::Attempt(token, 0));
    trying.abort();
    assert_eq!(stage.next().await, Asked::Withdraw(token));
}

#[tokio::test]
async fn a_wait_that_is_never_answered_ends_at_its_limit_with_the_reason_and_is_withdrawn() {
    let mut stage = Stage::new();
    let limit = Duration::from_millis(300);
    let until = Moment::now() + limit;
    for _ in 0..21 {
        stage.attempt_answers(Err(unavailable()));
    }
    let error = stage.client().lock("a").acquire().timeout(limit).await.unwrap_err();
    assert!(error.kind() == ErrorKind::Unavailable && error.is_ambiguous());
    assert!(Moment::now() >= until, "it may have passed until then");
    let Asked::Attempt(token, 0) = stage.next().await else { panic!("nothing was attempted") };
    let mut asked = stage.next().await;
    while asked == Asked::Attempt(token, 0) {
        asked = stage.next().await;
    }
    assert_eq!(asked, Asked::Withdraw(token));
    assert_eq!(stage.next().await, Asked::Withdraw(token), "again, 1 s later");
}

#[tokio::test]
async fn only_the_queue_counts_as_waited_and_not_a_server_that_is_away() {
    for is_taken in [false, true] {
        let mut stage = Stage::new();
        let (token, acquiring) = want(&mut stage).await;
        stage.attempt_answers(Err(Error::unavailable("the server is away")));
        assert!(matches!(stage.next().await, Asked::Attempt(..)));
        stage.attempt_answers(Ok(if is_taken { queued(Duration::ZERO) } else { grant(5) }));
        while is_taken && stage.session.state().awaited > 0 {
            yield_now().await;
        }
        if is_taken {
            stage.signal(granted(token, 5));
        }
        assert_eq!(acquiring.await.unwrap().unwrap().waited() > Duration::ZERO, is_taken);
    }
}

#[tokio::test]
async fn a_wait_that_is_given_up_is_withdrawn() {
    let mut stage = Stage::new();
    let (token, acquiring) = wait(&mut stage, Duration::ZERO).await;
    acquiring.abort();
    assert_eq!(stage.next().await, Asked::Withdraw(token));
    stage.signal(granted(token, 5));
    assert_eq!(stage.next().await, Asked::Withdraw(token), "and passed on if it raced");
}

#[tokio::test]
async fn many_waiters_are_polled_for_in_one_request() {
    let mut stage = Stage::new();
    let mut waiting = Vec::new();
    for _ in 0..3 {
        waiting.push(wait(&mut stage, Duration::ZERO).await);
    }
    stage.signal(Signal::Look(Scope::All));
    // The fake leaves the poll open: all three are asked for before any answer.
    let mut asked = Vec::new();
    for _ in 0..3 {
        asked.push(stage.next().await);
    }
    assert!(waiting.iter().all(|(token, _)| asked.contains(&Asked::Poll(*token))));
}

#[tokio::test]
async fn an_extension_refused_after_the_release_is_no_loss() {
    let mut stage = Stage::new();
    // Its renewal is due at once: a third of the TTL after the request is over.
    let (token, lease) = lease(&mut stage, Duration::from_secs(4)).await;
    assert_eq!(stage.next().await, Asked::Extend(token));
    let lost = lease.lost();
    lease.release().await.unwrap();
    assert_eq!(stage.next().await, Asked::Release(token));
    stage.extend_answers(None);
    assert!(tokio::time::timeout(Duration::from_millis(50), lost).await.is_err());
}

#[tokio::test]
async fn a_refused_extension_is_a_loss() {
    let mut stage = Stage::new();
    let (token, lease) = lease(&mut stage, Duration::from_secs(4)).await;
    assert_eq!(stage.next().await, Asked::Extend(token));
    stage.extend_answers(None);
    assert_eq!(lease.lost().await, LossReason::Refused);
}

#[tokio::test]
async fn a_lease_ends_when_the_backend_says_so() {
    let mut stage = Stage::new();
    let (token, lease) = lease(&mut stage, Duration::from_secs(4)).await;
    stage.signal(Signal::Ended { token, reason: LossReason::Session });
    assert_eq!(lease.loss(), Some(LossReason::Session));
}

#[tokio::test]
async fn a_lease_that_ends_while_it_is_renewed_by_hand_is_lost() {
    for answer in [None, Some(Moment::now() + TTL * 2)] {
        let mut stage = Stage::new();
        let (token, lease) = lease(&mut stage, Duration::ZERO).await;
        let renewal = tokio::spawn(lease.renewal().unwrap());
        assert_eq!(stage.next().await, Asked::Extend(token));
        stage.signal(Signal::Ended { token, reason: LossReason::Refused });
        stage.extend_answers(answer);
        assert_eq!(renewal.await.unwrap().unwrap_err().loss(), Some(LossReason::Refused));
    }
}

#[tokio::test]
async fn a_wait_goes_on_if_its_lease_was_ended_before_the_grant_was_heard_of() {
    let mut stage = Stage::new();
    let (token, acquiring) = wait(&mut stage, Duration::ZERO).await;
    stage.signal(Signal::Ended { token, reason: LossReason::Refused });
    stage.signal(granted(token, 5));
    let asked = [stage.next().await, stage.next().await];
    let is_back = |asked: &Asked| matches!(asked, Asked::Attempt(new, 7) if *new != token);
    assert!(asked.contains(&Asked::Release(token)) && asked.iter().any(is_back), "{asked:?}");
    stage.attempt_answers(Ok(grant(6)));
    assert_eq!(acquiring.await.unwrap().unwrap().fence(), 6);
}

#[tokio::test]
async fn a_doubt_concerns_the_locks_of_one_server() {
    let mut stage = Stage::new();
    let (token, lease) = lease(&mut stage, Duration::ZERO).await;
    stage.signal(Signal::Suspect(Scope::Server(7)));
    stage.signal(Signal::Suspect(Scope::Lock("another".to_owned())));
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(stage.is_quiet(), "it is on server 0");
    stage.signal(Signal::Suspect(Scope::Server(0)));
    // Long before it would be renewed.
    let asked = tokio::time::timeout(TTL / 4, stage.next()).await;
    assert_eq!(asked, Ok(Asked::Extend(token)));
    assert!(lease.is_held());
}

#[tokio::test]
async fn a_lease_that_ran_out_while_the_machine_slept_is_lost_at_the_first_look() {
    let mut stage = Stage::new();
    let (_, lease) = lease(&mut stage, Duration::ZERO).await;
    assert!(lease.is_held());
    testing::sleep(Duration::from_secs(3600));
    assert_eq!(lease.loss(), Some(LossReason::Expired));
    assert!(!lease.is_held() && lease.remaining().is_zero(), "it never comes back");
}

#[tokio::test]
async fn after_a_sleep_of_the_machine_a_lease_is_confirmed_at_once() {
    let mut stage = Stage::new();
    let (token, _lease) = lease(&mut stage, Duration::ZERO).await;
    stage.session.clone().doubt();
    let asked = tokio::time::timeout(TTL / 4, stage.next()).await;
    assert_eq!(asked, Ok(Asked::Extend(token)));
}

#[tokio::test]
async fn a_lease_that_is_not_renewed_gets_no_time_when_it_is_confirmed() {
    let mut stage = Stage::new();
    stage.attempt_answers(Ok(grant(5)));
    let lease = stage.client().lock("a").renew(false).acquire().await.unwrap();
    let Asked::Attempt(token, 0) = stage.next().await else { panic!("nothing was attempted") };
    stage.extend_answers(Some(Moment::now() + TTL * 2));
    stage.signal(Signal::Suspect(Scope::Server(0)));
    assert_eq!(stage.next().await, Asked::Extend(token));
    // It waits until the answer to the first is there.
    stage.extend_answers(Some(Moment::now()));
    lease.renew().await.unwrap();
    assert!(lease.is_held() && lease.remaining() <= TTL);
}

#[tokio::test]
async fn one_extension_at_a_time() {
    let mut stage = Stage::new();
    let (token, lease) = lease(&mut stage, Duration::from_secs(4)).await;
    assert_eq!(stage.next().await, Asked::Extend(token));
    let by_hand = tokio::time::timeout(Duration::from_millis(50), lease.renew()).await;
    assert!(by_hand.is_err() && stage.is_quiet(), "it waits for the one under way");
}

#[tokio::test]
async fn an_extension_never_shortens_a_lease() {
    let mut stage = Stage::new();
    stage.extend_answers(Some(Moment::now()));
    let (token, lease) = lease(&mut stage, Duration::from_secs(4)).await;
    assert_eq!(stage.next().await, Asked::Extend(token));
    assert!(lease.remaining() > Duration::from_secs(5) && lease.is_held());
}

#[tokio::test]
async fn a_repeated_request_that_a_grant_overtook_is_withdrawn_after_the_release() {
    let mut stage = Stage::new();
    let (token, acquiring) = want(&mut stage).await;
    // The reply to the first request is lost, though it got the claim into the queue.
    stage.attempt_answers(Err(unavailable()));
    assert_eq!(stage.next().await, Asked::Attempt(token, 0));
    stage.signal(granted(token, 5));
    acquiring.await.unwrap().unwrap().release().await.unwrap();
    assert_eq!(stage.next().await, Asked::Release(token));
    // Arriving only now, it takes the lock for nobody.
    stage.attempt_answers(Ok(grant(6)));
    assert_eq!(stage.next().await, Asked::Withdraw(token));
}

#[tokio::test]
async fn a_withdrawal_is_repeated_until_it_is_heard() {
    let tries = std::cell::Cell::new(0);
    let claim = Claim::new("a".into(), Token::generate().unwrap(), 10_000, "".into());
    withdrawing::withdraw(&claim, Withdrawal::new(TTL, false, Moment::now()), (), |_| {
        tries.set(tries.get() + 1);
        let heard = tries.get() == 2;
        Box::pin(async move { if heard { Ok(()) } else { Err(unavailable()) } })
    })
    .await;
    assert_eq!(tries.get(), 2);
}

#[tokio::test]
async fn who_tries_is_not_refused_because_the_client_itself_gives_the_lock_back_just_then() {
    let mut stage = Stage::new();
    let lock = stage.client().lock("a").linger(Duration::from_millis(5));
    stage.attempt_answers(Ok(grant(1)));
    stage.leave_releases_open(true);
    lock.acquire().await.unwrap().release().await.unwrap();
    while !matches!(stage.next().await, Asked::Release(_)) {}
    // The server would still call it taken.
    stage.attempt_answers(Ok(grant(2)));
    let mut trying = lock.try_acquire();
    let early = tokio::time::timeout(Duration::from_millis(50), &mut trying).await;
    assert!(early.is_err(), "{early:?}");
    stage.leave_releases_open(false);
    assert_eq!(trying.await.unwrap().unwrap().fence(), 2);
}
