//! Tells a holder at once that its Lease was deleted, released by force or taken over.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;

use super::Leases;
use super::locks::{Lock, State};
use super::names::id_of;
use super::record::{Record, is_later};
use super::watch::TIMEOUT;
use crate::base::clock::Moment;
use crate::base::error::LossReason;
use crate::base::token::Token;
use crate::protocol::tasks::{now, signal, sleep, spawn};
use crate::protocol::{Claim, Signal};

/// How long a lock is held before it is watched. A shorter lease costs no connection.
const WATCH_DELAY: Duration = Duration::from_millis(500);

/// A lease whose holder is to be notified of its loss.
#[derive(Debug)]
pub(super) struct HolderWatch {
    token: Token,
    /// When the grant was known, and the Lease's version at that time.
    since: Moment,
    version: String,
    cover: Cover,
}

/// Which watch reports the loss of a lease.
#[derive(Debug)]
pub(super) enum Cover {
    /// The lease is too young for a watch.
    None,
    /// The watch of its own Lease.
    Own { _slot: OwnedSemaphorePermit },
    /// The watch of all Leases that have this client's label.
    Shared,
}

impl State {
    /// Returns the cover of the watched lease; `None` if there is none, or if it has run out.
    pub(super) fn cover(&mut self) -> Option<&Cover> {
        if !self.is_held() {
            self.holder_watch = None;
        }
        self.holder_watch.as_ref().map(|watch| &watch.cover)
    }

    /// Forgets a lease that its holder ends. Its own release must not be reported as a loss.
    pub(super) fn stop_holder_watch(&mut self, token: &Token) {
        self.holder_watch.take_if(|watch| watch.token == *token);
    }

    /// Signals the loss of the watched lease, if this state of the Lease is later than its grant and
    /// has another holder. The arguments are those of [`Lock::observe`].
    pub(super) fn check_holder_watch(
        &mut self,
        record: Option<&Record>,
        version: Option<&str>,
        sent: Option<Moment>,
    ) {
        let is_lost = |watch: &mut HolderWatch| {
            let follows_grant = match sent {
                Some(sent) => sent > watch.since,
                None => version.is_some_and(|version| is_later(version, &watch.version)),
            };
            follows_grant && record.is_none_or(|record| !record.is_held_by(&id_of(&watch.token)))
        };
        if let Some(HolderWatch { token, .. }) = self.holder_watch.take_if(is_lost) {
            signal(Signal::Ended { token, reason: LossReason::Refused });
        }
    }
}

impl Leases {
    /// Watches the lease that the claim has just been granted.
    pub(super) fn begin_holder_watch(self: &Arc<Self>, lock: &Arc<Lock>, claim: &Claim) {
        let (token, mut state) = (claim.token, lock.state());
        if state.holder_watch.as_ref().is_some_and(|watch| watch.token == token) {
            return;
        }
        let version = state.view.as_ref().map_or_default(|view| view.version.clone());
        state.holder_watch = Some(HolderWatch { token, since: now(), version, cover: Cover::None });
        let (leases, lock) = (self.clone(), lock.clone());
        spawn(async move {
            sleep(WATCH_DELAY).await;
            leases.cover(&lock, &token).await;
        });
    }

    /// Has a watch cover the lease with this token, if it is still watched.
    async fn cover(self: &Arc<Self>, lock: &Arc<Lock>, token: &Token) {
        let slot = self.watching.holder_slots.clone().try_acquire_owned().ok();
        let has_own_watch = slot.is_some();
        match lock.state().holder_watch.as_mut().filter(|watch| watch.token == *token) {
            Some(watch) => {
                watch.cover = slot.map_or(Cover::Shared, |slot| Cover::Own { _slot: slot });
            }
            None => return,
        }
        if has_own_watch {
            self.keep_watching(lock, now());
        } else {
            self.watch_held_locks();
        }
        // The event of a loss may have overtaken the response to the grant.
        let record = lock.view().filter(|view| view.is_trusted).and_then(|view| view.record);
        if record.is_none_or(|record| !record.is_held_by(&id_of(token))) {
            // If the read fails, the next renewal finds the loss.
            drop(self.read(lock, now() + TIMEOUT).await);
        }
    }
}
