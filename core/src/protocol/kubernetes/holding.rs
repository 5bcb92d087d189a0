//! Renews and releases leases.

use std::sync::Arc;
use std::time::Duration;

use super::api::Call;
use super::claims::{MAX_ROUNDS, back_off};
use super::errors::{contended, garbled, unsupported};
use super::locks::{Holding, Lock, Outcome};
use super::names::{holder_id, id_of};
use super::record::Record;
use super::{Leases, MIN_CHANGE_TIME, patches, takeover};
use crate::base::clock::{Moment, valid_until};
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::options::MIN_TTL;
use crate::protocol::release::Tries;
use crate::protocol::tasks::{now, signal, sleep};
use crate::protocol::{Claim, Released, Signal};

/// The pause before a release is sent again after a denial that may pass.
const DENIED_RELEASE_PAUSE: Duration = Duration::from_millis(500);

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
    let sent = holding.as_ref().filter(|own| own.token == claim.token).map(|own| own.renewed);
    *holding = Some(Holding {
        token: claim.token,
        identity: record.holder().unwrap_or_default().to_owned(),
        seconds: record.duration().as_secs(),
        renewed: record.renewed().max(sent).unwrap_or_default(),
        until: now() + record.duration(),
        is_releasing: false,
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
        for round in 0..MAX_ROUNDS {
            if round > 0 {
                back_off(round, deadline).await;
                let record = self.read(lock, deadline).await?.record;
                match record.filter(|record| record.is_held_by(&id_of(&claim.token))) {
                    Some(record) => remember(lock, claim, &record),
                    None => return Ok(None),
                }
            }
            let Some(patch) = self.next_renewal(lock, claim) else { continue };
            let call = Call { renews: Some(claim.ttl()), ..self.patch(lock, patch) };
            if let Outcome::Done(record, sent) = self.send(lock, &call, deadline).await? {
                return Lease::accept(lock, claim, &record, sent).map(Some);
            }
        }
        Err(contended())
    }

    /// Returns a renewal with a `renewTime` that was never sent; `None` if the claim is not known
    /// to hold the lock.
    fn next_renewal(&self, lock: &Lock, claim: &Claim) -> Option<serde_json::Value> {
        let mut state = lock.state();
        let holding = state.holding.as_mut().filter(|own| own.token == claim.token)?;
        holding.renewed = takeover::next_renew_time(holding.renewed, self.api.time());
        Some(patches::renew(claim, &holding.identity, holding.seconds, holding.renewed))
    }

    /// Frees the lock if it has this `holderIdentity`, and returns whether it had.
    pub(super) async fn free(
        &self,
        lock: &Lock,
        holder: &str,
        retry_by: Option<Moment>,
        deadline: Moment,
    ) -> Result<bool> {
        let call = Call { retry_by, may_arrive_late: true, ..self.release_call(lock, holder) };
        self.send_release(lock, &call, deadline).await
    }

    fn release_call(&self, lock: &Lock, holder: &str) -> Call {
        self.patch(lock, patches::release(holder, self.api.time()))
    }

    async fn send_release(&self, lock: &Lock, call: &Call, deadline: Moment) -> Result<bool> {
        match self.send(lock, call, deadline).await? {
            Outcome::Done(..) => Ok(true),
            Outcome::Refused => Ok(false),
            Outcome::Conflict => Err(contended()),
        }
    }

    /// Frees the lock if the claim holds it, and returns whether it did.
    async fn free_claim(
        &self,
        lock: &Lock,
        claim: &Claim,
        retry_by: Option<Moment>,
        deadline: Moment,
    ) -> Result<bool> {
        let known = lock.state().holding.clone().filter(|own| own.token == claim.token);
        if let Some(own) = known
            && self.free(lock, &own.identity, retry_by, deadline).await?
        {
            return Ok(true);
        }
        // The identity of a lease that another process has taken or detached is not known.
        let record = self.read(lock, deadline).await?.record.unwrap_or_default();
        match record.holder().filter(|_| record.is_held_by(&id_of(&claim.token))) {
            Some(holder) => self.free(lock, holder, retry_by, deadline).await,
            None => Ok(false),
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
        // The process may end after this call, and the lock would then stay taken for its TTL.
        let last_try = now() + deadline.since(now()).saturating_sub(MIN_CHANGE_TIME);
        // Later calls are retries in the background, which have the time to obey `Retry-After`.
        let was_releasing = (lock.state().holding.as_mut())
            .filter(|own| own.token == claim.token)
            .is_none_or(|own| std::mem::replace(&mut own.is_releasing, true));
        let retry_by = (!was_releasing).then_some(last_try);
        let may_pass = |error: &Error| error.kind() == ErrorKind::Denied && error.is_retryable();
        loop {
            let result = self.free_claim(lock, claim, retry_by, deadline).await;
            if result.as_ref().is_err_and(may_pass) && now() + DENIED_RELEASE_PAUSE <= last_try {
                sleep(DENIED_RELEASE_PAUSE).await;
                continue;
            }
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
    /// was one.
    pub(super) async fn force_release(
        &self,
        name: &Arc<str>,
        id: Option<&str>,
        deadline: Moment,
    ) -> Result<bool> {
        let lock = self.locks.get(name);
        for round in 0..MAX_ROUNDS {
            back_off(round, deadline).await;
            let view = self.read(&lock, deadline).await?;
            let Some(record) = &view.record else { return Ok(false) };
            let is_meant = |holder: &&str| id.is_none_or(|id| holder_id(holder) == id);
            let Some(holder) = record.holder().filter(is_meant) else { return Ok(false) };
            let was_held = takeover::is_held(record, self.times(&view));
            // This release must not arrive late: another library may use the identity again.
            if self.send_release(&lock, &self.release_call(&lock, holder), deadline).await? {
                let own = lock.state().holding.take_if(|own| record.is_held_by(&id_of(&own.token)));
                if let Some(Holding { token, .. }) = own {
                    lock.state().stop_holder_watch(&token);
                    signal(Signal::Ended { token, reason: LossReason::Refused });
                }
                return Ok(was_held);
            }
        }
        Err(contended())
    }
}
