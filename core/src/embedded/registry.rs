//! The stores that this process has open. Clients of one file share one [`OpenStore`]: a process that
//! opened the file twice could lose its record locks on it.
//!
//! This module also prepares for forks. At that moment, no thread may be inside `SQLite`, and no
//! connection to a file may be open, because the child could neither use nor close it.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::fault::Fault;
use super::fork_safe_mutex::ForkSafeMutex;
use super::location::StoreLocation;
use super::open_store::OpenStore;
use super::store_file::{self, Identity};
use super::system;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind};
use crate::base::sync::Mutex;
use crate::process::fork;
use crate::process::per_process::PerProcess;

static REGISTRY: PerProcess<Registry> = PerProcess::new();
static HAS_FORK_HANDLERS: AtomicBool = AtomicBool::new(false);
/// How many connections to files are open in this process. If this is not 0 in a forked child, or
/// after the program has closed every descriptor, no store can be opened: `SQLite` would reuse the
/// stale state of those connections.
pub(super) static OPEN_CONNECTIONS: AtomicUsize = AtomicUsize::new(0);
/// How long a fork waits for running transactions.
const FORK_WAIT: Duration = Duration::from_secs(1);

/// The stores that were opened since the last fork.
pub(super) struct Registry {
    stores: Mutex<HashMap<Identity, Weak<OpenStore>>>,
    /// Locked while a store is opened or closed: one at a time.
    pub(super) opening: ForkSafeMutex<()>,
    /// Whether there were open connections when this process began, see [`OPEN_CONNECTIONS`].
    tainted: bool,
}

impl Registry {
    /// The registry of this process. A forked child has a new one.
    pub(super) fn current() -> Arc<Self> {
        fork::watch();
        prepare_for_forks();
        REGISTRY.get_or_init(|| Self {
            stores: Mutex::default(),
            opening: ForkSafeMutex::new(Some(())),
            tainted: OPEN_CONNECTIONS.load(Ordering::Acquire) != 0,
        })
    }

    fn all(&self) -> Vec<Arc<OpenStore>> {
        let stores = self.stores.lock();
        stores.values().filter_map(Weak::upgrade).collect()
    }

    fn find(&self, key: &Identity) -> Option<Arc<OpenStore>> {
        let store = self.stores.lock().get(key).and_then(Weak::upgrade)?;
        // If the store's file is gone, its inode may now belong to another file.
        store.check_file().is_ok().then_some(store)
    }

    fn keep(&self, key: Identity, store: &Arc<OpenStore>) {
        let mut stores = self.stores.lock();
        stores.retain(|_, store| store.strong_count() > 0);
        stores.insert(key, Arc::downgrade(store));
    }

    /// Returns the store at a location, and opens it if necessary. Blocks.
    pub(super) fn open(
        &self,
        location: &StoreLocation,
        deadline: Moment,
    ) -> Result<Arc<OpenStore>, Fault> {
        let busy = || {
            Error::unavailable("another thread was opening a store until the time limit")
                .advise("try again, or raise connect_timeout")
        };
        let StoreLocation { path, group, is_default, is_observed } = location;
        if location.is_missing() {
            return Err(Fault::NotCreated);
        }
        if self.tainted {
            return Err(inherited_connections_error().into());
        }
        let _one_at_a_time = self.opening.lock(deadline).ok_or_else(busy)?;
        // Look the store up by inode: opening and closing the file would release this process's
        // record locks on it.
        if let Some(store) = store_file::identity_of(path).and_then(|key| self.find(&key)) {
            return Ok(store);
        }
        let file = store_file::prepare(path, *group, *is_default, deadline)?;
        let store = OpenStore::new(file, *is_observed, deadline)?;
        self.keep(store.identity(), &store);
        Ok(store)
    }
}

fn inherited_connections_error() -> Error {
    Error::new(
        ErrorKind::Unavailable,
        "while a file: store was open, this process was forked in a transaction, or all its \
         descriptors were closed",
        "restart this process; open the client after the fork, or after becoming a daemon",
    )
    .permanent()
}

fn prepare_for_forks() {
    if HAS_FORK_HANDLERS.load(Ordering::Acquire) {
        return;
    }
    // Two threads that race register twice, which is harmless: the handlers are idempotent.
    if system::call_at_forks(before_fork, after_fork) {
        HAS_FORK_HANDLERS.store(true, Ordering::Release);
    }
}

extern "C" fn before_fork() {
    let Some(registry) = REGISTRY.get() else { return };
    let deadline = Moment::now() + FORK_WAIT;
    registry.opening.lock_for_fork(deadline, false);
    for store in registry.all() {
        store.before_fork(deadline);
    }
}

extern "C" fn after_fork() {
    let Some(registry) = REGISTRY.get() else { return };
    for store in registry.all() {
        store.after_fork();
    }
    registry.opening.unlock_after_fork();
}
