//! Closes every client when the process exits, by a return from `main` or by `exit`. That ends its
//! waits, and finishes the releases that it has begun, which would die with the engine's thread.
//!
//! A lease that is still held must outlast the program's last write, which may come from a buffer,
//! an exit handler, a destructor or another thread. So it is released only where `last_moment.rs`
//! knows that no write can follow. Otherwise it is renewed until the process ends, and then expires.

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
#[cfg(target_os = "linux")]
use crate::process::last_moment;
use crate::process::{engine, system};

/// The longest delay of process exit. A client gives up on a silent server after 1 s.
const EXIT_TIMEOUT: Duration = Duration::from_millis(1200);
/// The part of [`EXIT_TIMEOUT`] for the releases. The rest is for the warning about those that are left.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(1100);

/// What the exit does with the leases that the program still holds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HeldLeases {
    Keep,
    #[cfg_attr(
        not(all(target_os = "linux", target_env = "gnu")),
        expect(dead_code, reason = "only glibc can call us after all code of the program")
    )]
    Release,
}

/// The operations that the process performs on each of its clients.
pub(crate) trait ProcessClient: Send + Sync {
    /// Closes the client. Returns how many releases are unconfirmed after the `timeout`. A client that
    /// was closed before has logged those itself, and returns 0.
    fn close(self: Arc<Self>, held: HeldLeases, timeout: Duration) -> Boxed<'static, usize>;

    /// Sends the releases that have begun, and does not wait for the responses. Held leases are kept.
    fn close_without_waiting(self: Arc<Self>);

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
/// The fork generation whose exit has begun to close the clients. A child would inherit a flag.
static CLOSED_GENERATION: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// Whether this is the engine's thread. It has no destructor, so it stays readable during exit.
    static IS_ENGINE_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Runs the engine on this thread. A program may call `exit` from there, in a callback about a lost
/// lease for example. Then we can't wait for the engine to close the clients.
pub(super) fn run_as_engine(engine: impl FnOnce()) {
    IS_ENGINE_THREAD.set(true);
    // Rust's callbacks run here, but the engine closes no client before they have returned.
    run_without_program_code(engine);
    // The last thread of a process runs the exit handlers as it ends.
    IS_ENGINE_THREAD.set(false);
}

/// Runs work of one of fencelock's threads that writes none of the program's data. Meanwhile, the
/// thread is no reason for an exit to leave the held leases to expire.
pub fn run_without_program_code<T>(work: impl FnOnce() -> T) -> T {
    #[cfg(target_os = "linux")]
    let _listed = last_moment::OwnThread::list();
    work()
}

/// Whether the process has begun to exit. By then, the program may have destroyed the callbacks that
/// it gave to a binding.
pub fn is_ending() -> bool {
    ENDING.load(Ordering::Acquire)
}

/// Whether the exit has begun to close the clients.
pub(crate) fn has_closed_clients() -> bool {
    CLOSED_GENERATION.load(Ordering::Acquire) == fork::generation()
}

/// Closes this client when the process ends.
pub(crate) fn close_at_exit<T: ProcessClient + 'static>(client: &Arc<T>) {
    // Only the first call registers the handler.
    if !REGISTERED.swap(true, Ordering::AcqRel) && !system::call_at_exit(at_exit) {
        tracing::error!(
            "fencelock can't notice the end of the process; close its clients before the end"
        );
    }
    #[cfg(target_os = "linux")]
    last_moment::link();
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
    ENDING.store(true, Ordering::Release);
    // On Linux, `last_moment.rs` closes the clients, so that all exit handlers can still use them.
    if cfg!(not(target_os = "linux")) && !system::is_last_thread() {
        close_at_end();
    }
}

/// Closes every client within 1.2 s, and keeps the leases that are held. Call it before an exit that
/// runs no handlers, such as `std::process::exit` on Windows. A second call does nothing.
pub fn close_at_end() {
    if !has_closed_clients() {
        close_clients(HeldLeases::Keep);
    }
}

pub(super) fn close_clients(held: HeldLeases) {
    CLOSED_GENERATION.store(fork::generation(), Ordering::Release);
    ENDING.store(true, Ordering::Release);
    // A panic must not unwind into C. After one, the unreleased leases expire by their TTL.
    let _ = system::without_cancellation(|| catch_unwind(|| close_all(held)));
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

fn close_all(held: HeldLeases) {
    let Some(registry) = REGISTRY.load_full().filter(|registry| registry.get().is_some()) else {
        return;
    };
    if IS_ENGINE_THREAD.get() {
        return upgrade_all(&registry).into_iter().for_each(ProcessClient::close_without_waiting);
    }
    let closed = Arc::new((Mutex::new(false), Condvar::new()));
    let notifier = closed.clone();
    // Everything runs on the engine's thread: the thread-local variables of this one are gone, and
    // it must not wait for a mutex that another thread holds.
    engine::spawn(async move {
        let mut closing = tokio::task::JoinSet::new();
        for client in upgrade_all(&registry) {
            closing.spawn(client.close(held, RELEASE_TIMEOUT));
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
