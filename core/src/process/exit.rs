//! Closes every client when the process exits, by a return from `main` or by `exit`, so that no lock
//! stays held until its TTL expires. Nothing else would do that: Rust drops nothing at `exit` and
//! never drops a static, C frees nothing, and background releases die with the engine's thread.

use std::cell::Cell;
use std::io::Write;
use std::panic::catch_unwind;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;

use crate::base::Boxed;
use crate::base::count_text::counted;
use crate::base::sync::Mutex;
use crate::process::fork::{self, ProcessLocal};
use crate::process::{engine, system};

/// The longest delay of process exit. A client gives up on a silent server after 1 s.
const EXIT_TIMEOUT: Duration = Duration::from_millis(1200);
/// The part of [`EXIT_TIMEOUT`] for the releases. The rest is for the warning about those that are left.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(1100);

/// The operations that the process performs on each of its clients.
pub(crate) trait ProcessClient: Send + Sync {
    /// Closes the client, and so releases its leases. Returns how many releases are unconfirmed after
    /// the `timeout`. A client that was closed before has logged those itself, and returns 0.
    fn close(self: Arc<Self>, timeout: Duration) -> Boxed<'static, usize>;

    /// Sends a release for every lease, and does not wait for the responses.
    fn release_all_without_waiting(self: Arc<Self>);

    /// Fails the waits for a lock that a transaction of this process has kept for too long.
    fn fail_waits_for_kept_locks(self: Arc<Self>);

    /// Makes the client confirm its leases and check on its waiters, as after a lost connection.
    /// Called on the engine's thread.
    #[cfg_attr(
        all(not(target_os = "linux"), not(test)),
        expect(dead_code, reason = "nothing notices a sleep there")
    )]
    fn confirm_leases_after_suspend(self: Arc<Self>);
}

/// The clients that process exit waits for.
type Clients = Vec<Weak<dyn ProcessClient>>;

/// A forked child begins with an empty list: the parent's clients are not its own.
static REGISTRY: ArcSwapOption<ProcessLocal<Mutex<Clients>>> = ArcSwapOption::const_empty();
static REGISTERED: AtomicBool = AtomicBool::new(false);
static ENDING: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// Whether this is the engine's thread. It has no destructor, so it stays readable during exit.
    static IS_ENGINE_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Notes that this is the engine's thread. A program may call `exit` from there, in a callback
/// about a lost lease for example. Then we can't wait for the engine to close the clients.
pub(crate) fn mark_engine_thread() {
    IS_ENGINE_THREAD.set(true);
}

/// Whether the process is about to end, and its clients are being closed. By then, the program may
/// have destroyed the callbacks that it gave to a binding.
pub fn is_ending() -> bool {
    ENDING.load(Ordering::Acquire)
}

/// Closes this client when the process ends.
pub(crate) fn close_at_exit<T: ProcessClient + 'static>(client: &Arc<T>) {
    // Only the first call registers the handler.
    if !REGISTERED.swap(true, Ordering::AcqRel) && !system::call_at_exit(at_exit) {
        tracing::error!(
            "fencelock can't notice the end of the process; close its clients before the end"
        );
    }
    let client: Weak<T> = Arc::downgrade(client);
    update_registry(|clients| {
        clients.retain(|client| client.strong_count() > 0);
        clients.push(client);
    });
}

fn update_registry(how: impl FnOnce(&mut Clients)) {
    // No mutex guards `REGISTRY`: one that another thread held at a fork would stay locked in the child.
    let registry = loop {
        let current = REGISTRY.load_full();
        if let Some(registry) = current.as_ref().filter(|registry| registry.get().is_some()) {
            break registry.clone();
        }
        REGISTRY.compare_and_swap(&current, Some(Arc::new(ProcessLocal::new(Mutex::default()))));
    };
    if let Some(registry) = registry.get() {
        how(&mut registry.lock());
    }
}

/// The clients that are still alive.
fn upgrade_all(registry: &ProcessLocal<Mutex<Clients>>) -> Vec<Arc<dyn ProcessClient>> {
    let Some(registry) = registry.get() else { return Vec::new() };
    registry.lock().iter().filter_map(Weak::upgrade).collect()
}

/// Calls a function for each client of this process.
pub(crate) fn for_each_client(call: impl Fn(Arc<dyn ProcessClient>)) {
    if let Some(registry) = REGISTRY.load_full() {
        upgrade_all(&registry).into_iter().for_each(call);
    }
}

extern "C" fn at_exit() {
    if !system::is_last_thread() {
        close_at_end();
    }
}

/// Closes every client as process exit does, within 1.2 s. Call it before an exit that runs no
/// handlers, such as `std::process::exit` on Windows. A second call does nothing.
pub fn close_at_end() {
    // A generation instead of a flag, as a forked child would inherit the flag.
    static CLOSED_GENERATION: AtomicU64 = AtomicU64::new(0);
    if CLOSED_GENERATION.swap(fork::generation(), Ordering::AcqRel) == fork::generation() {
        return;
    }
    ENDING.store(true, Ordering::Release);
    // A panic must not unwind into C. After one, the unreleased leases expire by their TTL.
    let _ = catch_unwind(close_all);
}

/// Writes to standard error, as the program's logger may be gone by now, like its interpreter.
fn warn_of_unreleased(count: usize) {
    let locks = counted(count, "lock");
    // The process ends anyway, so a failed write needs no handling.
    let _ = writeln!(
        std::io::stderr(),
        "fencelock: the process exits before the server has confirmed the release of {locks}. \
         Those may stay taken until their TTL ends; to give a slow server more time, close the \
         client first"
    );
}

fn close_all() {
    let Some(registry) = REGISTRY.load_full().filter(|registry| registry.get().is_some()) else {
        return;
    };
    if IS_ENGINE_THREAD.get() {
        return upgrade_all(&registry)
            .into_iter()
            .for_each(ProcessClient::release_all_without_waiting);
    }
    let closed = Arc::new((Mutex::new(false), Condvar::new()));
    let notifier = closed.clone();
    // Everything runs on the engine's thread: the thread-local variables of this one are gone, and
    // it must not wait for a mutex that another thread holds.
    engine::spawn(async move {
        let mut closing = tokio::task::JoinSet::new();
        for client in upgrade_all(&registry) {
            closing.spawn(client.close(RELEASE_TIMEOUT));
        }
        let mut unreleased = 0;
        while let Some(count) = closing.join_next().await {
            unreleased += count.unwrap_or(0);
        }
        if unreleased > 0 {
            warn_of_unreleased(unreleased);
        }
        *notifier.0.lock() = true;
        notifier.1.notify_one();
    });
    let is_closed = closed.0.lock();
    drop(closed.1.wait_timeout_while(is_closed, EXIT_TIMEOUT, |closed| !*closed));
}
