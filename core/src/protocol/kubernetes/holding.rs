//! Renews and releases leases.

use std::sync::Arc;
use std::time::Duration;

use super::api::Call;
use super::claims::MAX_ROUNDS;
use super::errors::{contended, garbled, unsupported};
use super::locks::{Holding, Lock, Outcome};
use super::names::{holder_id, id_of};
use super::patches::{self, identity_of, seconds_of};
use super::record::Record;
use super::{Leases, turn};
use crate::base::clock::{Moment, valid_until};
use crate::base::error::{LossReason, Result};
use crate::base::options::MIN_TTL;
use crate::protocol::release::Tries;
use crate::protocol::tasks::{now, signal};
use crate::protocol::{Claim, Released, Signal};

/// A lease that the server has just granted or renewed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    pub(super) fence: u64,
    pub(super) until: Moment,
}

impl Lease {
    /// Accepts the response to a grant or a renewal that was sent at `sent`.
    pub(super) fn accept(
        lock: &Lock,
        claim: &Claim,
        record: &Record,
        sent: Moment,
    ) -> Result<Self> {
        // An admission webhook can change what is stored.
        if !record.is_held_by(&id_of(&claim.token)) || record.duration() < claim.ttl() {
            return Err(garbled().maybe_done());
        }
        remember(lock, claim, record);
        Ok(Self { fence: record.fence, until: valid_until(sent, claim.ttl()) })
    }
}

/// Notes that the claim holds the lock, so that its renewals need no read.
fn remember(lock: &Lock, claim: &Claim, record: &Record) {
    let holding = &mut lock.state().holding;
    let sent = holding.filter(|own| own.token == claim.token).map(|own| own.renewed);
    *holding = Some(Holding {
        token: claim.token,
        seconds: record.duration().as_secs(),
        renewed: record.renewed().max(sent).unwrap_or_default(),
        until: now() + record.duration(),
    });
}

impl Leases {
    /// Renews the claim's lease; `None` if the claim does not hold the lock.
    pub(super) async fn renew(
        &self,
        lock: &Lock,
        claim: &Claim,
        deadline: Moment,
    ) -> Result<Option<Lease>> {
        if claim.ttl() < MIN_TTL {
            // Only a check by token asks for so little, and it would restart the whole duration.
            return Err(unsupported(
                "a check by the owner token",
                "renew the lease, or inspect it",
            ));
        }
        let mut must_read = false;
        for _ in 0..MAX_ROUNDS {
            if must_read {
                let record = self.read(lock, deadline).await?.record;
                match record.filter(|record| record.is_held_by(&id_of(&claim.token))) {
                    Some(record) => remember(lock, claim, &record),
                    None => return Ok(None),
                }
            }
            must_read = true;
            let Some((seconds, time)) = self.next_renewal(lock, claim) else { continue };
            let patch = patches::renew(claim, seconds, time);
            let call = Call { is_renewal: true, ..self.patch(lock, patch) };
            match self.send(lock, &call, deadline).await? {
                Outcome::Done(record, sent) => {
                    return Lease::accept(lock, claim, &record, sent).map(Some);
                }
                // The holder was the patch's only test.
                Outcome::Refused if seconds_of(claim) <= seconds => return Ok(None),
                Outcome::Refused | Outcome::Conflict => {}
            }
        }
        Err(contended())
    }

    /// Returns the lease's known duration in seconds and a `renewTime` that was never sent; `None`
    /// if the claim is not known to hold the lock.
    fn next_renewal(&self, lock: &Lock, claim: &Claim) -> Option<(u64, Duration)> {
        let mut state = lock.state();
        let holding = state.holding.as_mut().filter(|own| own.token == claim.token)?;
        holding.renewed = turn::next_renew_time(holding.renewed, self.api.time());
        Some((holding.seconds, holding.renewed))
    }

    /// Frees the lock if it has this `holderIdentity`, and returns whether it had.
    pub(super) async fn free(&self, lock: &Lock, holder: &str, deadline: Moment) -> Result<bool> {
        if self.api.time().is_zero() {
            // A release by token may be the client's first request.
            self.read(lock, deadline).await?;
        }
        let call = self.patch(lock, patches::release(holder, self.api.time()));
        match self.send(lock, &call, deadline).await? {
            Outcome::Done(..) => Ok(true),
            Outcome::Refused => Ok(false),
            Outcome::Conflict => Err(contended()),
        }
    }

    /// Releases a lock. `was_sent` is true for a retry, where "not held" means that an earlier try
    /// succeeded.
    pub(super) async fn release(
        &self,
        lock: &Lock,
        claim: &Claim,
        was_sent: bool,
        deadline: Moment,
    ) -> Result<Released> {
        let mut tries = Tries::new(was_sent);
        loop {
            let result = self.free(lock, &identity_of(claim), deadline).await;
            if now() >= deadline || !tries.again(&result) {
                if result.is_ok() {
                    lock.state().holding.take_if(|own| own.token == claim.token);
                }
                let outcome = |was_held| if was_held { Released::Freed } else { Released::NotHeld };
                return tries.read(result.map(outcome));
            }
        }
    }

    /// Ends the lease of the lock's holder, or only of the one with this id. Returns whether there
    /// was one. Another client's holder finds out at its next renewal.
    pub(super) async fn force_release(
        &self,
        name: &Arc<str>,
        id: Option<&str>,
        deadline: Moment,
    ) -> Result<bool> {
        let lock = self.locks.get(name);
        for _ in 0..MAX_ROUNDS {
            let view = self.read(&lock, deadline).await?;
            let Some(record) = &view.record else { return Ok(false) };
            let is_meant = |holder: &&str| id.is_none_or(|id| holder_id(holder) == id);
            let Some(holder) = record.holder().filter(is_meant) else { return Ok(false) };
            let was_held = turn::is_held(record, self.times(&view));
            if self.free(&lock, holder, deadline).await? {
                let own = lock.state().holding.take_if(|own| record.is_held_by(&id_of(&own.token)));
                if let Some(Holding { token, .. }) = own {
                    signal(Signal::Ended { token, reason: LossReason::Refused });
                }
                return Ok(was_held);
            }
        }
        Err(contended())
    }
}
