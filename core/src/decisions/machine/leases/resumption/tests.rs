//! Callers that run only after their leases have ended.

use std::time::Duration;

use crate::base::error::{Error, ErrorKind};
use crate::base::expiry::ExpirySupport;
use crate::base::options::LockOptions;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::machine::Event;
use crate::decisions::machine::test_fixture::{
    CALL, Stage, error_of, granted, healthy, lock, with_ttl,
};
use crate::protocol::{Released, Request, Response};

const TTL: Duration = Duration::from_secs(3);

#[test]
fn a_lingering_lock_gets_one_attempt_after_its_timeout() {
    let mut stage = Stage::lingering(TTL, ExpirySupport::Stored);
    let options = LockOptions { linger: Some(TTL / 30), ..with_ttl(TTL) };
    stage.acquire(CALL, &lock("a", options), WaitLimit::For(TTL), false);
    for may_queue in [true, false] {
        stage.advance(Duration::ZERO);
        stage.serve(|sent| match sent.request {
            Request::Attempt { queue, .. } => {
                assert_eq!(queue, may_queue);
                healthy(sent)
            }
            Request::Release { .. } => healthy(sent),
            _ => Err(Error::unavailable("down")),
        });
        let lease = stage.acquired();
        // The caller runs only after its lease and its timeout have ended.
        stage.now = stage.now + 2 * TTL;
        assert!(!stage.machine.accept(lease, stage.now));
        stage.machine.resume(lease, CALL, stage.now);
    }
    let error = error_of(stage.machine.events.pop_back().unwrap());
    assert_eq!(error.kind(), ErrorKind::AcquireTimeout);
}

#[test]
fn a_try_finds_its_lock_taken_only_after_two_ended_leases() {
    let mut stage = Stage::lingering(TTL, ExpirySupport::Stored);
    stage.acquire(CALL, &lock("a", with_ttl(TTL)), WaitLimit::Once(TTL), true);
    for fence in 1..=2 {
        stage.advance(Duration::ZERO);
        stage.serve(|sent| match sent.request {
            Request::Attempt { .. } => Ok(granted(fence, sent.at + TTL)),
            _ => Ok(Response::Released(Released::NotHeld)),
        });
        let lease = stage.acquired();
        // The caller runs only after its lease has ended.
        stage.now = stage.now + 2 * TTL;
        assert!(!stage.machine.accept(lease, stage.now));
        stage.machine.resume(lease, CALL, stage.now);
    }
    assert!(matches!(stage.machine.events.pop_back(), Some(Event::Busy { .. })));
}
