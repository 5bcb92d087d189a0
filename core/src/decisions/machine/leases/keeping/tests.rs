//! The end of a lease in a session, which no server expires.

use std::sync::Arc;
use std::time::Duration;

use crate::base::error::{LossReason, Result};
use crate::base::expiry::ExpirySupport;
use crate::base::ids::{CallId, LeaseId};
use crate::base::options::LockOptions;
use crate::base::token::Token;
use crate::decisions::machine::test_fixture::{
    SECOND, START, Sent, Stage, healthy, lock, with_ttl,
};
use crate::protocol::{Granted, Request, Response};

const TTL: Duration = Duration::from_secs(30);
/// How long the session confirms a lease.
const LASTS: Duration = Duration::from_secs(14);

/// Returns a stage with one lease without renewal.
fn holding(max_hold: Option<Duration>) -> (Stage, LeaseId) {
    let mut stage = Stage::new(TTL, ExpirySupport::Session);
    let lock = lock("a", LockOptions { renew: false, max_hold, ..with_ttl(TTL) });
    let claim = Arc::new(lock.claim(Token::from_bits(1), &"".into()));
    let grant = Granted { lasts: Some(LASTS), ..Granted::alone(1) };
    let lease = stage.machine.create_lease(&lock, claim, grant, START + LASTS, false);
    (stage, lease)
}

/// Plays a server that confirms a lease for [`LASTS`], whatever its TTL.
fn session(sent: &Sent) -> Result<Response> {
    let Request::Extend { claims } = &sent.request else { return healthy(sent) };
    Ok(Response::Extended(vec![(claims[0].clone(), Ok(Some(sent.at + LASTS)))]))
}

/// Runs until the release, for this many seconds at most. Returns the time from the grant to the
/// release.
fn run_to_release(stage: &mut Stage, seconds: u32) -> Option<Duration> {
    (0..seconds).find_map(|_| {
        stage.advance(SECOND);
        let is_release = |request: &Request| matches!(request, Request::Release { .. });
        stage.serve(session).iter().any(is_release).then(|| stage.now.since(START))
    })
}

#[test]
fn a_lease_without_renewal_is_released_at_its_ttl() {
    let (mut stage, lease) = holding(None);
    assert_eq!(run_to_release(&mut stage, 100), Some(TTL));
    assert_eq!(
        stage.machine.check(lease, stage.now).unwrap_err().loss(),
        Some(LossReason::Expired)
    );
}

#[test]
fn a_lease_is_released_if_its_holder_drops_it_ahead_of_the_timer() {
    for (max_hold, seconds) in [(None, 30), (Some(20 * SECOND), 20)] {
        let (mut stage, lease) = holding(max_hold);
        assert_eq!(run_to_release(&mut stage, seconds - 1), None);
        let end = START + SECOND * seconds;
        assert!(stage.machine.check(lease, end).is_err());
        stage.machine.drop_lease(lease, end);
        assert_eq!(run_to_release(&mut stage, 100), Some(SECOND * seconds));
    }
}

#[test]
fn a_manual_renewal_gives_a_new_ttl_within_max_hold() {
    for (max_hold, end, reason) in [(100, 50, LossReason::Expired), (40, 40, LossReason::MaxHold)] {
        let (mut stage, lease) = holding(Some(SECOND * max_hold));
        assert_eq!(run_to_release(&mut stage, 20), None);
        stage.machine.renew(lease, CallId(1), stage.now);
        stage.serve(session);
        assert_eq!(run_to_release(&mut stage, 100), Some(SECOND * end));
        assert_eq!(stage.machine.check(lease, stage.now).unwrap_err().loss(), Some(reason));
    }
}

#[test]
fn a_discarded_lease_keeps_the_rest_of_its_ttl() {
    let (mut stage, lease) = holding(None);
    run_to_release(&mut stage, 2);
    stage.machine.discard(lease, stage.now);
    let requests = stage.serve(session);
    let [Request::LetLapse { claim }] = &requests[..] else { panic!("{requests:?}") };
    assert_eq!(claim.ttl().as_secs(), 28);
}
