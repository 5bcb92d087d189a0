//! The stores that this process has open. Clients of one file share one [`Store`]: a process that
//! opened the file twice could lose its record locks on it.
//!
//! This module also prepares for forks. At that moment, no thread may be inside `SQLite`, and no
//! connection to a file may be open, because the child could neither use nor close it.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;

use super::fault::Fault;
use super::fork_safe_mutex::ForkSafeMutex;
use super::location::ResolvedLocation;
use super::store::Store;
use super::{store_file, system};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind};
use crate::base::sync::Mutex;
use crate::process::fork;

static REGISTRY: ArcSwapOption<Registry> = ArcSwapOption::const_empty();
static PREPARED: AtomicBool = AtomicBool::new(false);
/// How many connections to files are open in this process. A forked child must find none, nor must
/// a process whose program has closed every descriptor: `SQLite` would take what is left of them
/// for its own, so no store can be opened then.
pub(super) static OPEN_CONNECTIONS: AtomicUsize = AtomicUsize::new(0);
/// How long a fork waits for transactions that are under way.
const FORK_WAIT: Duration = Duration::from_secs(1);

/// The stores that were opened since the last fork.
pub(super) struct Registry {
    generation: u64,
    stores: Mutex<HashMap<Key, Weak<Store>>>,
    /// Locked while a store is opened or closed: one at a time.
    pub(super) opening: ForkSafeMutex<()>,
    /// Whether there were open connections when this process began, see [`OPEN_CONNECTIONS`].
    tainted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Key {
    Memory(String),
    File(store_file::Identity),
}

impl Registry {
    /// The registry of this process. A forked child has a new one.
    pub(super) fn current() -> Arc<Self> {
        fork::watch();
        prepare_for_forks();
        loop {
            let generation = fork::generation();
            let current = REGISTRY.load_full();
            if let Some(registry) = &current
                && registry.generation == generation
            {
                return registry.clone();
            }
            let fresh = Arc::new(Self {
                generation,
                stores: Mutex::default(),
                opening: ForkSafeMutex::new(Some(())),
                tainted: OPEN_CONNECTIONS.load(Ordering::Acquire) != 0,
            });
            let before = REGISTRY.compare_and_swap(&current, Some(fresh));
            if before.as_ref().map(Arc::as_ptr) == current.as_ref().map(Arc::as_ptr) {
                // The old registry belongs to the parent, whose threads may have left its mutexes
                // locked: never drop it.
                std::mem::forget(current);
            }
        }
    }

    fn all(&self) -> Vec<Arc<Store>> {
        let stores = self.stores.lock();
        stores.values().filter_map(Weak::upgrade).collect()
    }

    fn find(&self, key: &Key) -> Option<Arc<Store>> {
        let stores = self.stores.lock();
        stores.get(key).and_then(Weak::upgrade).filter(|store| store.is_current())
    }

    fn keep(&self, key: Key, store: &Arc<Store>) {
        let mut stores = self.stores.lock();
        stores.retain(|_, store| store.strong_count() > 0);
        stores.insert(key, Arc::downgrade(store));
    }

    /// The store at a location, opened if it is not open yet. Blocks.
    pub(super) fn open(
        &self,
        location: &ResolvedLocation,
        deadline: Moment,
    ) -> Result<Arc<Store>, Fault> {
        let busy = || {
            Error::unavailable("another thread was opening a store until the time limit")
                .advise("try again, or raise connect_timeout")
        };
        match location {
            ResolvedLocation::Memory(name) => {
                let key = Key::Memory(name.clone());
                let _one_at_a_time = self.opening.lock(deadline).ok_or_else(busy)?;
                if let Some(store) = self.find(&key) {
                    return Ok(store);
                }
                let store = Store::in_memory()?;
                self.keep(key, &store);
                Ok(store)
            }
            ResolvedLocation::File { path, group, is_default, is_observed } => {
                if location.is_missing() {
                    return Err(Fault::NotCreated);
                }
                if self.tainted {
                    return Err(tainted().into());
                }
                let _one_at_a_time = self.opening.lock(deadline).ok_or_else(busy)?;
                // Found by its inode: to open and close the file would end this process's record
                // locks on it.
                if let Some(key) = store_file::identity_of(path).map(Key::File)
                    && let Some(store) = self.find(&key)
                {
                    return Ok(store);
                }
                let file = store_file::prepare(path, *group, *is_default, deadline)?;
                let store = Store::in_file(file, *is_observed, deadline)?;
                self.keep(store.key(), &store);
                Ok(store)
            }
        }
    }
}

fn tainted() -> Error {
    Error::new(
        ErrorKind::Unavailable,
        "while a file: store was open, this process was forked in a transaction, or all its \
         descriptors were closed",
        "restart this process; open the client after the fork, or after becoming a daemon",
    )
    .wont_pass()
}

fn prepare_for_forks() {
    if PREPARED.load(Ordering::Acquire) {
        return;
    }
    // Two threads that race register twice: the second call of each finds everything done.
    if system::call_at_forks(before_fork, after_fork) {
        PREPARED.store(true, Ordering::Release);
    }
}

fn here() -> Option<Arc<Registry>> {
    REGISTRY.load_full().filter(|registry| registry.generation == fork::generation())
}

extern "C" fn before_fork() {
    let Some(registry) = here() else { return };
    let deadline = Moment::now() + FORK_WAIT;
    registry.opening.lock_for_fork(deadline, false);
    for store in registry.all() {
        store.before_fork(deadline);
    }
}

extern "C" fn after_fork() {
    let Some(registry) = here() else { return };
    for store in registry.all() {
        store.after_fork();
    }
    registry.opening.unlock_after_fork();
}
