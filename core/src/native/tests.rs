//! How a client handles responses and signals (protocol, "The client's part").

use std::time::Duration;

use tokio::task::JoinHandle;

use super::fake::{FakeBackend, Recorded};
use crate::Lease;
use crate::base::clock::{Moment, testing, valid_until};
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::ids::ServerId;
use crate::base::token::Token;
use crate::process::exit::ProcessClient;
use crate::protocol::{Answer, Granted, Obstacle, Scope, Signal};

/// With this TTL, no regular renewal is due while a test waits for a request.
const TTL: Duration = Duration::from_secs(240);

fn granted(token: Token, fence: u64) -> Signal {
    Signal::Granted { name: "a".to_owned(), token, grant: Granted::alone(fence) }
}

/// A response that grants the lock now.
fn grant(fence: u64) -> Answer {
    Answer::Granted { grant: Granted::alone(fence), valid_until: valid_until(Moment::now(), TTL) }
}

/// A "queued" response to a request sent `ago`. The next poll is a TTL away.
fn queued(ago: Duration) -> Answer {
    let now = Moment::now();
    Answer::Queued {
        ticket: Some(7),
        poll_at: now + TTL,
        granted_until: valid_until(now, TTL) - ago,
        obstacle: Obstacle::Lease,
    }
}

fn unavailable() -> Error {
    Error::unavailable("the connection broke").maybe_done()
}

type Acquiring = JoinHandle<Result<Lease>>;

/// Starts an acquire, and returns the token of its first attempt.
async fn start_acquire(backend: &mut FakeBackend) -> (Token, Acquiring) {
    let acquiring = tokio::spawn(backend.client().lock("a").ttl(TTL).acquire());
    match backend.next().await {
        Recorded::Attempt(token, 0) => (token, acquiring),
        other => panic!("{other:?}"),
    }
}

/// Starts an acquire, and queues it as if its request had been sent `ago`.
async fn start_waiting(backend: &mut FakeBackend, ago: Duration) -> (Token, Acquiring) {
    let wanted = start_acquire(backend).await;
    backend.push_attempt_response(Ok(queued(ago)));
    backend.await_answered().await;
    wanted
}

/// Acquires a lease through a grant message, as if its request had been sent `ago`.
async fn lease(backend: &mut FakeBackend, ago: Duration) -> (Token, Lease) {
    let (token, acquiring) = start_waiting(backend, ago).await;
    backend.signal(granted(token, 5));
    (token, acquiring.await.unwrap().unwrap())
}

#[tokio::test]
async fn a_message_ends_the_wait_without_another_request() {
    let mut backend = FakeBackend::new();
    let (_, lease) = lease(&mut backend, TTL / 20).await;
    assert_eq!(lease.fence(), 5);
    let latest = TTL.checked_sub(TTL / 20).unwrap();
    assert!(lease.remaining() < latest, "it counts from the request, not from the message");
    assert!(backend.has_no_unread_requests());
}

#[tokio::test]
async fn a_grant_message_that_may_be_old_is_confirmed_by_a_poll() {
    let mut backend = FakeBackend::new();
    let (token, acquiring) = start_waiting(&mut backend, TTL * 3 / 5).await;
    backend.push_poll_response(Ok(grant(6)));
    backend.signal(granted(token, 5));
    assert_eq!(backend.next().await, Recorded::Poll(token));
    assert_eq!(acquiring.await.unwrap().unwrap().fence(), 6);
}

#[tokio::test]
async fn a_grant_message_that_a_former_primary_may_have_sent_is_confirmed_by_a_poll() {
    let mut backend = FakeBackend::new();
    let (token, acquiring) = start_waiting(&mut backend, Duration::ZERO).await;
    backend.signal(Signal::Suspect(Scope::Server(ServerId(0))));
    assert_eq!(backend.next().await, Recorded::Poll(token));
    backend.push_poll_response(Ok(queued(Duration::ZERO)));
    backend.await_answered().await;
    backend.push_poll_response(Ok(grant(6)));
    backend.signal(granted(token, 5));
    assert_eq!(acquiring.await.unwrap().unwrap().fence(), 6, "the current server decides");
}

#[tokio::test]
async fn a_grant_message_may_arrive_before_the_response() {
    let mut backend = FakeBackend::new();
    let (token, acquiring) = start_acquire(&mut backend).await;
    backend.signal(granted(token, 5));
    backend.push_attempt_response(Ok(queued(Duration::ZERO)));
    assert!(acquiring.await.unwrap().unwrap().is_held());
}

#[tokio::test]
async fn a_grant_message_gives_no_lease_while_its_attempt_may_be_withdrawn() {
    let mut backend = FakeBackend::new();
    let (token, acquiring) = start_acquire(&mut backend).await;
    backend.signal(granted(token, 5));
    // A connection reports this after it has sent the withdrawal.
    backend.push_attempt_response(Err(crate::process::interrupt::interrupted()));
    assert_eq!(acquiring.await.unwrap().unwrap_err().kind(), ErrorKind::Cancelled);
}

#[tokio::test]
async fn a_grant_by_both_message_and_response_makes_one_lease() {
    let mut backend = FakeBackend::new();
    let (token, acquiring) = start_acquire(&mut backend).await;
    backend.signal(granted(token, 5));
    backend.push_attempt_response(Ok(grant(5)));
    let lease = acquiring.await.unwrap().unwrap();
    assert!(lease.is_held() && backend.has_no_unread_requests());
}

#[tokio::test]
async fn a_grant_without_a_waiter_is_withdrawn_at_once() {
    let mut backend = FakeBackend::new();
    let token = Token::generate().unwrap();
    backend.signal(granted(token, 5));
    assert_eq!(backend.next().await, Recorded::Withdraw(token));
}

#[tokio::test]
async fn a_late_message_about_a_lease_does_not_end_it() {
    let mut backend = FakeBackend::new();
    let (token, lease) = lease(&mut backend, Duration::ZERO).await;
    backend.signal(granted(token, 5));
    let other = Token::generate().unwrap();
    backend.signal(granted(other, 6));
    assert_eq!(backend.next().await, Recorded::Withdraw(other), "and nothing before it");
    assert!(lease.is_held());
}

#[tokio::test]
async fn a_late_message_does_not_overtake_a_release_with_a_cancel() {
    let mut backend = FakeBackend::new();
    let (token, lease) = lease(&mut backend, Duration::ZERO).await;
    backend.leave_releases_open(true);
    let releasing = tokio::spawn(lease.release());
    assert_eq!(backend.next().await, Recorded::Release(token));
    backend.signal(granted(token, 5));
    let other = Token::generate().unwrap();
    backend.signal(granted(other, 6));
    assert_eq!(backend.next().await, Recorded::Withdraw(other), "and nothing before it");
    backend.leave_releases_open(false);
    releasing.await.unwrap().unwrap();
    backend.signal(granted(token, 5));
    assert_eq!(
        backend.next().await,
        Recorded::Withdraw(token),
        "the token no longer belongs to a lease"
    );
}

#[tokio::test]
async fn a_waiter_whose_token_is_gone_keeps_its_place_with_a_new_token() {
    let mut backend = FakeBackend::new();
    let (old, _acquiring) = start_waiting(&mut backend, Duration::ZERO).await;
    backend.push_poll_response(Ok(Answer::Gone));
    backend.signal(Signal::Poll(Scope::All));
    assert_eq!(backend.next().await, Recorded::Poll(old));
    let (mut withdrawn, mut joined) = (false, None);
    for _ in 0..2 {
        match backend.next().await {
            Recorded::Withdraw(token) => withdrawn |= token == old,
            Recorded::Attempt(token, ticket) => joined = Some((token, ticket)),
            other => panic!("{other:?}"),
        }
    }
    let (token, ticket) = joined.unwrap();
    assert!(withdrawn && token != old && ticket == 7);
}

#[tokio::test]
async fn an_attempt_is_retried_with_the_same_token_after_a_lost_response() {
    let mut backend = FakeBackend::new();
    let (token, acquiring) = start_acquire(&mut backend).await;
    backend.push_attempt_response(Err(unavailable()));
    backend.push_attempt_response(Err(unavailable()));
    backend.push_attempt_response(Ok(grant(5)));
    assert_eq!(backend.next().await, Recorded::Attempt(token, 0));
    assert_eq!(backend.next().await, Recorded::Attempt(token, 0));
    assert_eq!(acquiring.await.unwrap().unwrap().fence(), 5);
}

#[tokio::test]
async fn dropping_a_retried_attempt_withdraws_its_first_request() {
    let mut backend = FakeBackend::new();
    let trying = tokio::spawn(backend.client().lock("a").ttl(TTL).try_acquire());
    let Recorded::Attempt(token, 0) = backend.next().await else { panic!("nothing was attempted") };
    backend.push_attempt_response(Err(unavailable()));
    assert_eq!(backend.next().await, Recorded::Attempt(token, 0));
    trying.abort();
    assert_eq!(backend.next().await, Recorded::Withdraw(token));
}

#[tokio::test]
async fn a_wait_without_responses_fails_at_its_limit_with_the_cause_and_is_withdrawn() {
    let mut backend = FakeBackend::new();
    let limit = Duration::from_millis(300);
    let until = Moment::now() + limit;
    for _ in 0..21 {
        backend.push_attempt_response(Err(unavailable()));
    }
    let error = backend.client().lock("a").ttl(TTL).acquire().timeout(limit).await.unwrap_err();
    assert!(error.kind() == ErrorKind::Unavailable && error.is_ambiguous());
    assert!(Moment::now() >= until, "it may have passed until then");
    let Recorded::Attempt(token, 0) = backend.next().await else { panic!("nothing was attempted") };
    let mut recorded = backend.next().await;
    while recorded == Recorded::Attempt(token, 0) {
        recorded = backend.next().await;
    }
    assert_eq!(recorded, Recorded::Withdraw(token));
    assert_eq!(backend.next().await, Recorded::Withdraw(token), "again, 1 s later");
}

#[tokio::test]
async fn waited_counts_time_in_the_queue_but_not_an_outage() {
    for is_taken in [false, true] {
        let mut backend = FakeBackend::new();
        let (token, acquiring) = start_acquire(&mut backend).await;
        backend.push_attempt_response(Err(Error::unavailable("the server is away")));
        assert!(matches!(backend.next().await, Recorded::Attempt(..)));
        backend.push_attempt_response(Ok(if is_taken { queued(Duration::ZERO) } else { grant(5) }));
        if is_taken {
            backend.await_answered().await;
            backend.signal(granted(token, 5));
        }
        assert_eq!(acquiring.await.unwrap().unwrap().waited() > Duration::ZERO, is_taken);
    }
}

#[tokio::test]
async fn waited_counts_from_the_request_however_late_the_response_is() {
    for is_overtaken in [false, true] {
        let mut backend = FakeBackend::new();
        let (token, acquiring) = start_acquire(&mut backend).await;
        let delay = Duration::from_millis(100);
        tokio::time::sleep(delay).await;
        backend.push_attempt_response(Ok(queued(delay)));
        if !is_overtaken {
            backend.await_answered().await;
        }
        backend.signal(granted(token, 5));
        let waited = acquiring.await.unwrap().unwrap().waited();
        assert!(waited >= delay, "{waited:?}; the grant came first: {is_overtaken}");
    }
}

#[tokio::test]
async fn a_wait_that_is_given_up_is_withdrawn() {
    let mut backend = FakeBackend::new();
    let (token, acquiring) = start_waiting(&mut backend, Duration::ZERO).await;
    acquiring.abort();
    assert_eq!(backend.next().await, Recorded::Withdraw(token));
    backend.signal(granted(token, 5));
    assert_eq!(backend.next().await, Recorded::Withdraw(token), "and passed on if it raced");
}

#[tokio::test]
async fn many_waiters_are_polled_for_in_one_request() {
    let mut backend = FakeBackend::new();
    let mut waiting = Vec::new();
    for _ in 0..3 {
        waiting.push(start_waiting(&mut backend, Duration::ZERO).await);
    }
    backend.signal(Signal::Poll(Scope::All));
    // The fake leaves the poll pending, so all three waiters must be in one request.
    let mut recorded = Vec::new();
    for _ in 0..3 {
        recorded.push(backend.next().await);
    }
    assert!(waiting.iter().all(|(token, _)| recorded.contains(&Recorded::Poll(*token))));
}

#[tokio::test]
async fn a_renewal_refused_after_the_release_is_no_loss() {
    let mut backend = FakeBackend::new();
    // Its renewal is due at once: a third of the TTL after the request is over.
    let (token, lease) = lease(&mut backend, TTL * 7 / 20).await;
    assert_eq!(backend.next().await, Recorded::Extend(token));
    let lost = lease.lost();
    lease.release().await.unwrap();
    assert_eq!(backend.next().await, Recorded::Release(token));
    backend.push_extend_response(None);
    assert!(tokio::time::timeout(Duration::from_millis(50), lost).await.is_err());
}

#[tokio::test]
async fn a_refused_renewal_is_a_loss() {
    let mut backend = FakeBackend::new();
    let (token, lease) = lease(&mut backend, TTL * 7 / 20).await;
    assert_eq!(backend.next().await, Recorded::Extend(token));
    backend.push_extend_response(None);
    assert_eq!(lease.lost().await, LossReason::Refused);
}

#[tokio::test]
async fn a_lease_ends_when_the_backend_says_so() {
    let mut backend = FakeBackend::new();
    let (token, lease) = lease(&mut backend, TTL * 7 / 20).await;
    backend.signal(Signal::Ended { token, reason: LossReason::Session });
    assert_eq!(lease.loss(), Some(LossReason::Session));
}

#[tokio::test]
async fn a_lease_that_ends_during_a_manual_renewal_is_lost() {
    for response in [None, Some(Moment::now() + TTL * 2)] {
        let mut backend = FakeBackend::new();
        let (token, lease) = lease(&mut backend, Duration::ZERO).await;
        let renewal = tokio::spawn(lease.renewal().unwrap());
        assert_eq!(backend.next().await, Recorded::Extend(token));
        backend.signal(Signal::Ended { token, reason: LossReason::Refused });
        backend.push_extend_response(response);
        assert_eq!(renewal.await.unwrap().unwrap_err().loss(), Some(LossReason::Refused));
    }
}

#[tokio::test]
async fn a_wait_continues_if_its_lease_ended_before_the_grant_arrived() {
    let mut backend = FakeBackend::new();
    let (token, acquiring) = start_waiting(&mut backend, Duration::ZERO).await;
    backend.signal(Signal::Ended { token, reason: LossReason::Refused });
    backend.signal(granted(token, 5));
    let recorded = [backend.next().await, backend.next().await];
    let is_back =
        |recorded: &Recorded| matches!(recorded, Recorded::Attempt(new, 7) if *new != token);
    assert!(
        recorded.contains(&Recorded::Release(token)) && recorded.iter().any(is_back),
        "{recorded:?}"
    );
    backend.push_attempt_response(Ok(grant(6)));
    assert_eq!(acquiring.await.unwrap().unwrap().fence(), 6);
}

#[tokio::test]
async fn a_suspect_signal_affects_only_the_locks_in_its_scope() {
    let mut backend = FakeBackend::new();
    let (token, lease) = lease(&mut backend, Duration::ZERO).await;
    backend.signal(Signal::Suspect(Scope::Server(ServerId(7))));
    backend.signal(Signal::Suspect(Scope::Lock("another".to_owned())));
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(backend.has_no_unread_requests(), "it is on server 0");
    backend.signal(Signal::Suspect(Scope::Server(ServerId(0))));
    assert_eq!(backend.next().await, Recorded::Extend(token));
    assert!(lease.is_held());
}

#[tokio::test]
async fn a_lease_that_expired_during_a_system_suspend_is_lost_at_the_first_check() {
    let mut backend = FakeBackend::new();
    let (_, lease) = lease(&mut backend, Duration::ZERO).await;
    assert!(lease.is_held());
    testing::sleep(Duration::from_secs(3600));
    assert_eq!(lease.loss(), Some(LossReason::Expired));
    assert!(!lease.is_held() && lease.remaining().is_zero(), "it never comes back");
}

#[tokio::test]
async fn a_lease_is_confirmed_at_once_after_a_system_suspend() {
    let mut backend = FakeBackend::new();
    let (token, _lease) = lease(&mut backend, Duration::ZERO).await;
    backend.session.clone().confirm_leases_after_suspend();
    assert_eq!(backend.next().await, Recorded::Extend(token));
}

#[tokio::test]
async fn a_lease_that_is_not_renewed_gets_no_time_when_it_is_confirmed() {
    let mut backend = FakeBackend::new();
    backend.push_attempt_response(Ok(grant(5)));
    let lease = backend.client().lock("a").ttl(TTL).renew(false).acquire().await.unwrap();
    let Recorded::Attempt(token, 0) = backend.next().await else { panic!("nothing was attempted") };
    backend.push_extend_response(Some(Moment::now() + TTL * 2));
    backend.signal(Signal::Suspect(Scope::Server(ServerId(0))));
    assert_eq!(backend.next().await, Recorded::Extend(token));
    // The manual renewal waits for the response to the confirmation.
    backend.push_extend_response(Some(Moment::now()));
    lease.renew().await.unwrap();
    assert!(lease.is_held() && lease.remaining() <= TTL);
}

#[tokio::test]
async fn a_lease_has_only_one_renewal_in_flight() {
    let mut backend = FakeBackend::new();
    let (token, lease) = lease(&mut backend, TTL * 7 / 20).await;
    assert_eq!(backend.next().await, Recorded::Extend(token));
    let by_hand = tokio::time::timeout(Duration::from_millis(50), lease.renew()).await;
    assert!(
        by_hand.is_err() && backend.has_no_unread_requests(),
        "the renewal waits for the one in flight"
    );
}

#[tokio::test]
async fn a_renewal_never_shortens_a_lease() {
    let mut backend = FakeBackend::new();
    backend.push_extend_response(Some(Moment::now()));
    let (token, lease) = lease(&mut backend, TTL * 7 / 20).await;
    assert_eq!(backend.next().await, Recorded::Extend(token));
    assert!(lease.remaining() > TTL / 4 && lease.is_held());
}

#[tokio::test]
async fn a_retry_that_a_grant_overtook_is_withdrawn_after_the_release() {
    let mut backend = FakeBackend::new();
    let (token, acquiring) = start_acquire(&mut backend).await;
    // The reply to the first request is lost, though it got the claim into the queue.
    backend.push_attempt_response(Err(unavailable()));
    assert_eq!(backend.next().await, Recorded::Attempt(token, 0));
    backend.signal(granted(token, 5));
    acquiring.await.unwrap().unwrap().release().await.unwrap();
    assert_eq!(backend.next().await, Recorded::Release(token));
    // The retry arrives only now, and takes the lock with no caller to release it.
    backend.push_attempt_response(Ok(grant(6)));
    assert_eq!(backend.next().await, Recorded::Withdraw(token));
}

#[tokio::test]
async fn try_acquire_waits_for_the_release_of_its_own_clients_lingering_lock() {
    let mut backend = FakeBackend::new();
    let lock = backend.client().lock("a").ttl(TTL).linger(Duration::from_millis(5));
    backend.push_attempt_response(Ok(grant(1)));
    backend.leave_releases_open(true);
    lock.acquire().await.unwrap().release().await.unwrap();
    while !matches!(backend.next().await, Recorded::Release(_)) {}
    // The server would still report the lock as taken.
    backend.push_attempt_response(Ok(grant(2)));
    let mut trying = lock.try_acquire();
    let early = tokio::time::timeout(Duration::from_millis(50), &mut trying).await;
    assert!(early.is_err(), "{early:?}");
    backend.leave_releases_open(false);
    assert_eq!(trying.await.unwrap().unwrap().fence(), 2);
}
