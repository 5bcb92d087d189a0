//! Deadlines of leases, and the requests that follow their ends.

use std::sync::Arc;
use std::time::Duration;

use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason};
use crate::base::expiry::ExpirySupport;
use crate::base::ids::{CallId, LeaseId};
use crate::base::options::LockOptions;
use crate::base::recovery_pause::RecoveryPause;
use crate::base::token::Token;
use crate::decisions::machine::test_fixture::{CALL, SECOND, START, Sent, Stage, lock, with_ttl};
use crate::protocol::redis::protocol::CommandBuilder;
use crate::protocol::{Claim, Granted, Released, Request, Response, ServerStatus, Signal};

const TTL: Duration = Duration::from_secs(3);

/// Returns a stage with one lease, and the claim and the deadline of that lease's first renewal.
fn renewing(recovery_pause: Option<Duration>) -> (Stage, LeaseId, Arc<Claim>, Moment) {
    let mut stage = Stage::new(2 * TTL, ExpirySupport::Stored);
    stage.machine.recovery_pause = recovery_pause.map_or(RecoveryPause::Off, RecoveryPause::Fixed);
    let lease = create_lease(&mut stage, false);
    stage.advance(TTL / 3);
    let [renewal] = stage.requests();
    (stage, lease, renewal.request.renewed()[0].clone(), renewal.deadline)
}

fn create_lease(stage: &mut Stage, maybe_in_flight: bool) -> LeaseId {
    let lock = lock("a", with_ttl(TTL));
    let claim = Arc::new(lock.claim(Token::from_bits(1), &"".into()));
    stage.machine.create_lease(&lock, claim, Granted::alone(1), START + TTL, maybe_in_flight)
}

#[test]
fn a_renewal_that_is_sent_again_after_the_release_restores_nothing() {
    let usual = CommandBuilder::new("c", "");
    let paused = CommandBuilder { pause_ends_ms: Some(1), ..usual.clone() };
    for is_awaited in [true, false] {
        let (mut stage, lease, claim, _) = renewing(Some(TTL));
        let restores =
            || paused.extend(&[&claim]).script_id() != usual.extend(&[&claim]).script_id();
        assert!(restores());
        if is_awaited {
            stage.machine.release(lease, CallId(1), None, START + TTL / 3);
        } else {
            stage.machine.drop_lease(lease, START + TTL / 3);
        }
        assert!(!restores());
    }
}

#[test]
fn max_hold_frees_the_lock_when_a_late_renewal_precedes_the_timer() {
    let mut stage = Stage::new(5 * SECOND, ExpirySupport::Stored);
    let lock = lock("a", LockOptions { max_hold: Some(SECOND), ..LockOptions::default() });
    let claim = Arc::new(Claim::new("a".into(), Token::generate().unwrap(), 600_000, "".into()));
    let until = START + claim.ttl();
    let lease = stage.machine.create_lease(&lock, claim.clone(), Granted::alone(1), until, false);
    stage.machine.renew(lease, CALL, START);
    let [renewal] = stage.requests();

    let late = START + 2 * SECOND;
    let servers = |_: &str| -> ServerStatus { unreachable!("the server refuses nothing") };
    let response = Response::Extended(vec![(claim, Ok(Some(until)))]);
    stage.machine.handle_response(renewal.reply_to, Ok(response), &servers, late);
    stage.advance_to(late);

    assert_eq!(stage.machine.check(lease, late).unwrap_err().loss(), Some(LossReason::MaxHold));
    let next = &stage.in_flight[0];
    assert!(matches!(next.request, Request::Release { .. }), "{next:?}");
}

#[test]
fn a_renewal_without_a_response_fails_in_time_for_a_retry() {
    let (.., deadline) = renewing(None);
    assert!(deadline <= START + TTL * 2 / 3, "{deadline:?}");
}

/// Returns a stage with a lease whose acquire may still be in flight.
fn holding() -> (Stage, LeaseId) {
    let mut stage = Stage::new(TTL, ExpirySupport::Stored);
    let lease = create_lease(&mut stage, true);
    (stage, lease)
}

#[test]
fn the_release_of_a_lost_lease_cancels_its_delayed_acquire() {
    let (mut stage, lease) = holding();
    stage.machine.mark_lost(lease, LossReason::Refused);
    let respond = |_: &Sent| Ok(Response::Released(Released::NotHeld));
    assert!(stage.serve(respond).is_empty());
    stage.machine.release(lease, CallId(1), None, START);
    let sent = stage.serve(respond);
    assert!(matches!(sent[..], [Request::Release { .. }, Request::Withdraw { .. }]), "{sent:?}");
}

#[test]
fn a_grace_period_retries_the_release_of_a_lease_that_may_outlast_its_ttl() {
    for expires_leases in [true, false] {
        let (mut stage, lease) = holding();
        stage.machine.expires_leases = expires_leases;
        stage.machine.drop_lease(lease, START);
        stage.machine.close(CallId(1), 10 * TTL, START);
        for ttls in 0..5 {
            stage.advance_to(START + ttls * TTL);
            stage.serve(|_| Err(Error::unavailable("down")));
        }
        assert_eq!(stage.machine.is_releasing_all(), expires_leases);
    }
}

#[test]
fn a_new_grant_to_the_token_of_a_lease_is_cancelled_during_its_release() {
    for (fence, is_cancelled) in [(1, false), (2, true)] {
        let (mut stage, lease) = holding();
        stage.machine.release(lease, CallId(1), None, START);
        assert!(stage.machine.poll_action().is_some());
        let (token, grant) = (Token::from_bits(1), Granted::alone(fence));
        stage.signal(Signal::Granted { name: "a".into(), token, grant });
        let sent = stage.serve(|_| Ok(Response::Done));
        assert_eq!(matches!(sent[..], [Request::Withdraw { .. }]), is_cancelled, "{sent:?}");
    }
}

#[test]
fn a_late_message_of_its_grant_does_not_free_the_lock_of_a_detached_lease() {
    let (token, late) = (Token::from_bits(1), START + 2 * TTL);
    let grant_of =
        |fence| Signal::Granted { name: "a".into(), token, grant: Granted::alone(fence) };
    // A late acquire has queued the token again, which would block the lock's waiters.
    let first = Signal::FirstInQueue { name: "a".into(), token };
    for (message, is_cancelled) in [(grant_of(1), false), (first, true), (grant_of(2), true)] {
        let (mut stage, lease) = holding();
        stage.machine.detach(lease, CallId(1), Some(10 * TTL), START).unwrap();
        let respond = |sent: &Sent| match &sent.request {
            Request::Extend { claims } => {
                Ok(Response::Extended(vec![(claims[0].clone(), Ok(Some(START + 10 * TTL)))]))
            }
            _ => Ok(Response::Done),
        };
        stage.serve(respond);
        stage.advance_to(late);
        assert!(stage.serve(respond).is_empty());
        stage.signal(message);
        let sent = stage.serve(respond);
        assert_eq!(matches!(sent[..], [Request::Withdraw { .. }]), is_cancelled, "{sent:?}");
    }
}
