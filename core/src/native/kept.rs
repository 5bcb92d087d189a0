//! The leases that the transactions of this process keep, and the watch over the waits for them.
//!
//! A transaction may itself wait for a thread that waits for its lock. No server can see that deadlock,
//! so such a wait ends after the default timeout.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use super::lease::{LeaseHandle, LeaseIdentity};
use super::session::{Caller, Session};
use crate::base::clock::Moment;
use crate::base::sync::Mutex;
use crate::client::Settings;
use crate::decisions::transactions::DEFAULT_TIMEOUT;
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

#[derive(Debug, Default)]
pub(crate) struct KeptLeases {
    by_lock: HashMap<LockKey, Vec<Kept>>,
    is_watched: bool,
}

#[derive(Debug)]
struct Kept {
    lease: LeaseIdentity,
    /// How many transactions keep the lease.
    keepers: usize,
    /// Whether the program has acquired the lease again, and not released it since.
    is_lent: bool,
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

impl KeptLeases {
    fn find(&mut self, key: &LockKey, lease: &LeaseHandle) -> Option<&mut Kept> {
        self.by_lock.get_mut(key)?.iter_mut().find(|kept| kept.lease == lease.identity())
    }

    /// `None` if no transaction keeps the lease.
    pub(crate) fn is_lent(&mut self, key: &LockKey, lease: &LeaseHandle) -> Option<bool> {
        self.find(key, lease).map(|kept| kept.is_lent)
    }

    /// Notes a release, after which this many further transactions keep the lease. Returns whether any
    /// keeps it.
    pub(crate) fn keep(&mut self, key: &LockKey, lease: &LeaseHandle, keepers: usize) -> bool {
        if let Some(kept) = self.find(key, lease) {
            (kept.keepers, kept.is_lent) = (kept.keepers + keepers, false);
            return true;
        }
        if keepers > 0 {
            let kept =
                Kept { lease: lease.identity(), keepers, is_lent: false, since: Moment::now() };
            self.by_lock.entry(key.clone()).or_default().push(kept);
            if !std::mem::replace(&mut self.is_watched, true) {
                engine::spawn(watch_waits());
            }
        }
        keepers > 0
    }

    /// Hands a kept lease to the program, unless that is using it. Returns whether it does.
    pub(crate) fn lend(&mut self, key: &LockKey, lease: &LeaseHandle) -> bool {
        self.find(key, lease).is_some_and(|kept| !std::mem::replace(&mut kept.is_lent, true))
    }

    /// Notes the end of a transaction that keeps the lease. Returns whether it is to be released now.
    pub(crate) fn end(&mut self, key: &LockKey, lease: &LeaseHandle) -> bool {
        // A transaction only ends leases that it has added to the table.
        let Some(kept) = self.find(key, lease) else { return false };
        kept.keepers -= 1;
        if kept.keepers > 0 {
            return false;
        }
        let is_free = !kept.is_lent;
        if let Some(mut all) = self.by_lock.remove(key) {
            all.retain(|kept| kept.keepers > 0);
            self.by_lock.extend((!all.is_empty()).then(|| (key.clone(), all)));
        }
        is_free
    }

    /// Whether a transaction has kept this lock for the default timeout.
    fn is_overdue(&self, key: &LockKey, now: Moment) -> bool {
        self.by_lock.get(key).into_iter().flatten().any(|kept| kept.is_overdue(now))
    }
}

impl Kept {
    fn is_overdue(&self, now: Moment) -> bool {
        now.since(self.since) >= DEFAULT_TIMEOUT
    }
}

/// Fails the waits without a timeout whose lock has been kept throughout the default timeout. It runs
/// while any lease is kept, so other programs pay nothing.
async fn watch_waits() {
    let table = table();
    loop {
        tokio::time::sleep(WATCH_INTERVAL).await;
        let now = Moment::now();
        let is_any_overdue = {
            let mut table = table.lock();
            if table.by_lock.is_empty() {
                *table = KeptLeases::default();
                return;
            }
            table.by_lock.values().flatten().any(|kept| kept.is_overdue(now))
        };
        if is_any_overdue {
            exit::for_each_client(exit::ProcessClient::fail_waits_for_kept_locks);
        }
    }
}

impl Session {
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
