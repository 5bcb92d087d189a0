//! How long a lease lasts that a transaction keeps.

use std::time::Duration;

use crate::base::error::{LossReason, Result};
use crate::base::expiry::ExpirySupport;
use crate::base::ids::LeaseId;
use crate::base::options::LockOptions;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::machine::test_fixture::{
    CALL, SECOND, START, Sent, Stage, healthy, lease_of, lock, with_ttl,
};
use crate::protocol::{Answer, FenceRefresh, Granted, Request, Response};

const TTL: Duration = Duration::from_secs(9);

/// One lease on a healthy server.
struct Holding {
    stage: Stage,
    lease: LeaseId,
    expiries: ExpirySupport,
}

fn respond(sent: &Sent, expiries: ExpirySupport) -> Result<Response> {
    match &sent.request {
        Request::Attempt { .. } if expiries == ExpirySupport::Session => {
            let grant = Granted { lasts: Some(TTL), ..Granted::alone(1) };
            Ok(Response::Attempt(Answer::Granted { grant, valid_until: sent.at + TTL }))
        }
        Request::FenceRefresh { .. } => {
            let refresh = FenceRefresh { fence: 100, wanted: false, connection: 1 };
            Ok(Response::FenceRefresh(Some(refresh)))
        }
        _ => healthy(sent),
    }
}

impl Holding {
    fn new(options: LockOptions, expiries: ExpirySupport) -> Self {
        let mut stage = Stage::lingering(TTL, expiries);
        stage.acquire(CALL, &lock("a", options), WaitLimit::Forever, false);
        let lease = lease_of(stage.run(|sent| respond(sent, expiries)));
        Self { stage, lease, expiries }
    }

    /// Runs for this many seconds at most. Returns the second of the release, and the reason.
    fn run(&mut self, seconds: u32) -> Option<(u64, LossReason)> {
        let expiries = self.expiries;
        (0..seconds).find(|_| {
            self.stage.advance(SECOND);
            let requests = self.stage.serve(|sent| respond(sent, expiries));
            requests.iter().any(|request| matches!(request, Request::Release { .. }))
        })?;
        let error = self.stage.machine.check(self.lease, self.stage.now).unwrap_err();
        Some((self.stage.now.since(START).as_secs(), error.loss()?))
    }
}

#[test]
fn a_lease_with_a_limit_lasts_for_a_minute_after_its_release() {
    let limited = |seconds| LockOptions { max_hold: Some(SECOND * seconds), ..with_ttl(TTL) };
    let unrenewed = LockOptions { renew: false, ..with_ttl(TTL) };
    let lingering = LockOptions { linger: Some(SECOND), ..limited(5) };
    for (options, expiries, end) in [
        (limited(5), ExpirySupport::Stored, (62, LossReason::MaxHold)),
        (limited(90), ExpirySupport::Stored, (90, LossReason::MaxHold)),
        (lingering, ExpirySupport::Stored, (62, LossReason::MaxHold)),
        (unrenewed.clone(), ExpirySupport::Stored, (62, LossReason::Expired)),
        (unrenewed, ExpirySupport::Session, (62, LossReason::Expired)),
    ] {
        let mut holding = Holding::new(options.clone(), expiries);
        assert_eq!(holding.run(2), None);
        holding.stage.machine.prolong_for_commit(holding.lease, holding.stage.now);
        assert_eq!(holding.run(100), Some(end), "{options:?} {expiries:?}");
    }
}

#[test]
fn a_long_ttl_is_neither_shortened_nor_renewed() {
    let options = LockOptions { renew: false, ..with_ttl(90 * SECOND) };
    let Holding { mut stage, lease, .. } = Holding::new(options, ExpirySupport::Stored);
    stage.machine.prolong_for_commit(lease, START);
    stage.advance(89 * SECOND);
    let [] = stage.requests();
    assert_eq!(stage.machine.remaining(lease, stage.now), SECOND);
}

#[test]
fn an_abandoned_lease_ends_at_its_expiry_unless_it_is_used_again() {
    for linger in [None, Some(SECOND)] {
        let options = LockOptions { linger, ..with_ttl(TTL) };
        let mut holding = Holding::new(options, ExpirySupport::Stored);
        for is_abandoned in [true, false] {
            holding.stage.machine.set_abandoned(holding.lease, is_abandoned, holding.stage.now);
            assert_eq!(holding.run(if is_abandoned { 8 } else { 22 }), None);
        }
        holding.stage.machine.set_abandoned(holding.lease, true, holding.stage.now);
        assert_eq!(holding.run(100), Some((39, LossReason::Expired)), "{linger:?}");
    }
}
