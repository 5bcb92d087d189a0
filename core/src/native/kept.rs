//! The leases that the transactions of this process keep, and the watch that ends what would last for
//! ever.
//!
//! A transaction may itself wait for a thread that waits for its lock. No server can see that deadlock,
//! so such a wait ends after the default timeout.
//!
//! A program may also skip the end of a transaction after an error. A lease is *abandoned*, and expires,
//! if each transaction that keeps it has had a failed block, and has long been idle.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::lease::{LeaseHandle, LeaseIdentity};
use super::session::{Caller, Session};
use crate::base::clock::Moment;
use crate::base::sync::Mutex;
use crate::client::Settings;
use crate::decisions::transactions::{Activity, DEFAULT_TIMEOUT};
use crate::process::per_process::PerProcess;
use crate::process::{engine, exit};

/// The time between two looks at the kept locks, and so the most by which a wait ends late.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

static TABLE: PerProcess<Mutex<KeptLeases>> = PerProcess::new();

/// Identifies a lock across the clients of a process: its server, and its name with the prefix.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LockKey(Arc<(String, String)>);

impl LockKey {
    pub(crate) fn new(settings: &Settings, name: &str) -> Self {
        Self(Arc::new((settings.server.clone(), format!("{}{name}", settings.prefix))))
    }

    /// `None` for the parent's lease in a forked child.
    pub(crate) fn of_lease(lease: &LeaseHandle) -> Option<Self> {
        lease.session.get().map(|session| Self::new(&session.settings, lease.name()))
    }
}

/// Tells a transaction from all others of its process.
pub(crate) type TransactionId = u64;

#[derive(Debug, Default)]
pub(crate) struct KeptLeases {
    by_lock: HashMap<LockKey, Vec<Kept>>,
    /// The open transactions in which the block of a lock has failed.
    failed: HashMap<TransactionId, Activity>,
    is_watched: bool,
}

#[derive(Debug)]
struct Kept {
    lease: LeaseIdentity,
    session: Weak<Session>,
    /// The transactions that keep the lease.
    keepers: Vec<TransactionId>,
    /// Whether the program has acquired the lease again, and not released it since.
    is_lent: bool,
    /// Whether the lease's client has been told that it is abandoned.
    is_expiring: bool,
    since: Moment,
}

/// The table of this process. Lock it before a transaction's own mutex.
pub(crate) fn table() -> Arc<Mutex<KeptLeases>> {
    TABLE.get_or_init(Mutex::default)
}

/// Whether a transaction keeps this lease.
pub(crate) fn is_kept(lease: &LeaseHandle) -> bool {
    let found = || TABLE.get()?.lock().is_lent(&LockKey::of_lease(lease)?, lease);
    found().is_some()
}

/// Whether a kept lease was left to expire, as it was abandoned.
pub(crate) fn is_expiring(lease: &LeaseHandle) -> bool {
    let found = || Some(TABLE.get()?.lock().find(&LockKey::of_lease(lease)?, lease)?.is_expiring);
    found() == Some(true)
}

/// Hands a kept lease to the program, unless that is using it. Returns whether it does.
pub(crate) fn lend(key: &LockKey, lease: &LeaseHandle) -> bool {
    let is_expiring = table().lock().find(key, lease).filter(|kept| !kept.is_lent).map(|kept| {
        kept.is_lent = true;
        kept.is_expiring
    });
    // This can't be left to the watch, as a lent lease may outlast its entry in the table.
    if let (Some(true), Some(session)) = (is_expiring, lease.session.get()) {
        session.settle_kept_lease(key, lease.identity());
    }
    is_expiring.is_some()
}

impl KeptLeases {
    fn find(&mut self, key: &LockKey, lease: &LeaseHandle) -> Option<&mut Kept> {
        self.by_lock.get_mut(key)?.iter_mut().find(|kept| kept.lease == lease.identity())
    }

    /// `None` if no transaction keeps the lease.
    pub(crate) fn is_lent(&mut self, key: &LockKey, lease: &LeaseHandle) -> Option<bool> {
        self.find(key, lease).map(|kept| kept.is_lent)
    }

    /// Notes a release, after which these further transactions keep the lease. Returns whether any
    /// keeps it.
    pub(crate) fn keep(
        &mut self,
        key: &LockKey,
        lease: &LeaseHandle,
        keepers: Vec<TransactionId>,
    ) -> bool {
        if let Some(kept) = self.find(key, lease) {
            kept.keepers.extend(keepers);
            kept.is_lent = false;
            return true;
        }
        if keepers.is_empty() {
            return false;
        }
        self.by_lock.entry(key.clone()).or_default().push(Kept {
            lease: lease.identity(),
            session: lease.session.get().map_or_else(Weak::new, Arc::downgrade),
            keepers,
            is_lent: false,
            is_expiring: false,
            since: Moment::now(),
        });
        if !std::mem::replace(&mut self.is_watched, true) {
            engine::spawn(watch());
        }
        true
    }

    /// Starts to follow the activity of a transaction that keeps a lease.
    pub(crate) fn note_failure(&mut self, transaction: TransactionId) {
        self.failed.insert(transaction, Activity::IdleSince(Moment::now()));
    }

    /// Records what a transaction does now, if it has had a failure.
    pub(crate) fn note_activity(&mut self, transaction: TransactionId, is_busy: bool) {
        if let Some(activity) = self.failed.get_mut(&transaction) {
            *activity = if is_busy { Activity::Busy } else { Activity::IdleSince(Moment::now()) };
        }
    }

    /// Notes the end of a transaction that keeps the lease. Returns whether it is to be released now.
    pub(crate) fn end(
        &mut self,
        transaction: TransactionId,
        key: &LockKey,
        lease: &LeaseHandle,
    ) -> bool {
        if !self.failed.is_empty() {
            self.failed.remove(&transaction);
        }
        // A transaction only ends leases that it has added to the table.
        let Some(kept) = self.find(key, lease) else { return false };
        kept.keepers.retain(|keeper| *keeper != transaction);
        if !kept.keepers.is_empty() {
            return false;
        }
        let is_free = !kept.is_lent;
        if let Some(mut all) = self.by_lock.remove(key) {
            all.retain(|kept| !kept.keepers.is_empty());
            self.by_lock.extend((!all.is_empty()).then(|| (key.clone(), all)));
        }
        is_free
    }

    /// Whether a transaction has kept this lock for the default timeout.
    fn is_overdue(&self, key: &LockKey, now: Moment) -> bool {
        self.by_lock.get(key).into_iter().flatten().any(|kept| kept.is_overdue(now))
    }

    /// The leases that have become abandoned, or are in use again.
    fn changed(&self, now: Moment) -> Vec<(Weak<Session>, LockKey, LeaseIdentity)> {
        let all = self.by_lock.iter().flat_map(|(key, all)| all.iter().map(move |it| (key, it)));
        all.filter(|(_, kept)| kept.is_expiring != kept.is_abandoned(&self.failed, now))
            .map(|(key, kept)| (kept.session.clone(), key.clone(), kept.lease))
            .collect()
    }

    /// Returns whether a lease is abandoned, and notes that its client knows. `None` if it is not kept.
    fn settle(&mut self, key: &LockKey, lease: LeaseIdentity, now: Moment) -> Option<bool> {
        let kept = self.by_lock.get_mut(key)?.iter_mut().find(|kept| kept.lease == lease)?;
        kept.is_expiring = kept.is_abandoned(&self.failed, now);
        Some(kept.is_expiring)
    }
}

impl Kept {
    fn is_overdue(&self, now: Moment) -> bool {
        now.since(self.since) >= DEFAULT_TIMEOUT
    }

    fn is_abandoned(&self, failed: &HashMap<TransactionId, Activity>, now: Moment) -> bool {
        let has_left = |keeper| failed.get(keeper).is_some_and(|it| it.is_abandoned(now));
        !self.is_lent && self.keepers.iter().all(has_left)
    }
}

/// Fails the waits without a timeout whose lock has been kept throughout the default timeout, and lets
/// abandoned leases expire. It runs while any lease is kept, so other programs pay nothing.
async fn watch() {
    let table = table();
    loop {
        tokio::time::sleep(WATCH_INTERVAL).await;
        let now = Moment::now();
        let (is_any_overdue, changed) = {
            let mut table = table.lock();
            if table.by_lock.is_empty() {
                *table = KeptLeases::default();
                return;
            }
            (table.by_lock.values().flatten().any(|kept| kept.is_overdue(now)), table.changed(now))
        };
        for (session, key, lease) in changed {
            if let Some(session) = session.upgrade() {
                session.settle_kept_lease(&key, lease);
            }
        }
        if is_any_overdue {
            exit::for_each_client(exit::ProcessClient::fail_waits_for_kept_locks);
        }
    }
}

impl Session {
    /// Tells the client whether a kept lease is abandoned. The table is read under the session's mutex,
    /// so that the last of two concurrent calls has the current answer.
    fn settle_kept_lease(self: &Arc<Self>, key: &LockKey, lease: LeaseIdentity) {
        let table = table();
        self.update(Caller::Background, |state, _, now| {
            // An ended lease keeps its `is_expiring`, which explains the failure of the commit.
            if state.client.check(lease.1, now).is_ok() {
                let is_abandoned = table.lock().settle(key, lease, now);
                state.client.set_abandoned(lease.1, is_abandoned == Some(true), now);
            }
        });
    }

    pub(super) fn fail_overdue_waits(self: &Arc<Self>) {
        let table = table();
        self.update(Caller::Background, |state, _, now| {
            let is_kept =
                |name: &str| table.lock().is_overdue(&LockKey::new(&self.settings, name), now);
            state.client.fail_waits_for_kept_locks(is_kept, now);
        });
    }

    /// Whether the client has a lease that is not released.
    pub(crate) fn has_leases(&self) -> bool {
        self.state().client.has_leases()
    }
}
