//! Keeps signals away from our threads, and SIGPIPE away from the program.

#![expect(unsafe_code, reason = "signal masks have no safe interface")]

use std::ffi::c_int;
use std::mem::MaybeUninit;

/// The signals that a thread causes by its own instructions. If they were blocked, the kernel would
/// kill the process without running the handler of a crash reporter or a virtual machine.
const FAULTS: [c_int; 6] =
    [libc::SIGSEGV, libc::SIGBUS, libc::SIGFPE, libc::SIGILL, libc::SIGTRAP, libc::SIGSYS];

/// Runs `work` with all signals blocked on this thread, except those of faults.
pub(super) fn with_signals_blocked<T>(work: impl FnOnce() -> T) -> T {
    let _restore = SignalSet::all_but_faults().block();
    work()
}

/// Runs writes on a thread of the program, and discards the SIGPIPE that they raise on this thread.
pub fn without_sigpipe<T>(write: impl FnOnce() -> T) -> T {
    let restore = SignalSet::of(libc::SIGPIPE).block();
    let is_pending = || SignalSet::pending().contains(libc::SIGPIPE);
    // A signal that is already pending belongs to the program.
    let was_pending = restore.0.contains(libc::SIGPIPE) && is_pending();
    let result = write();
    if !was_pending && is_pending() {
        take_pending(libc::SIGPIPE);
    }
    result
}

/// Runs a callback of the program on one of our threads, and then sends the signals that it has
/// raised to the process. Otherwise, a `raise(SIGTERM)` would stay blocked. SIGPIPE is discarded.
pub fn forward_raised_signals(callback: impl FnOnce()) {
    let before = SignalSet::pending();
    callback();
    let after = SignalSet::pending();
    // Real-time signals begin at 32. They are left alone, as they would lose their values.
    for signal in (1..32).filter(|signal| after.contains(*signal) && !before.contains(*signal)) {
        if take_pending(signal) && signal != libc::SIGPIPE {
            // SAFETY: neither call takes a pointer.
            unsafe { libc::kill(libc::getpid(), signal) };
        }
    }
}

/// Removes a blocked signal that was seen pending. Returns false if another thread has taken it.
#[cfg(not(target_vendor = "apple"))]
fn take_pending(signal: c_int) -> bool {
    let (set, no_wait) = (SignalSet::of(signal), MaybeUninit::<libc::timespec>::zeroed());
    // SAFETY: the set and the timeout are valid for the call, and the second argument may be null.
    unsafe {
        libc::sigtimedwait(&raw const set.0, std::ptr::null_mut(), no_wait.as_ptr()) == signal
    }
}

/// Removes a blocked signal that was seen pending. macOS lacks `sigtimedwait`, but its `sigpending`
/// reports only the calling thread's signals, so `sigwait` returns at once.
#[cfg(target_vendor = "apple")]
fn take_pending(signal: c_int) -> bool {
    let (set, mut taken) = (SignalSet::of(signal), 0);
    // SAFETY: both pointers are valid for the call.
    unsafe { libc::sigwait(&raw const set.0, &raw mut taken) == 0 }
}

/// The signals that a thread of the program has blocked.
pub struct SignalMask(SignalSet);

impl SignalMask {
    /// Returns the calling thread's mask.
    pub fn current() -> Self {
        Self(SignalSet::empty().apply(libc::SIG_BLOCK))
    }

    /// Runs a callback of the program with this mask.
    pub fn run(&self, callback: impl FnOnce()) {
        let _restore = RestoreMask(self.0.apply(libc::SIG_SETMASK));
        callback();
    }
}

impl std::fmt::Debug for SignalMask {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SignalMask").finish_non_exhaustive()
    }
}

struct SignalSet(libc::sigset_t);

impl SignalSet {
    fn empty() -> Self {
        let mut set = MaybeUninit::zeroed();
        // SAFETY: the pointer is valid, and a set consists of integers, which may be zero.
        unsafe {
            libc::sigemptyset(set.as_mut_ptr());
            Self(set.assume_init())
        }
    }

    fn of(signal: c_int) -> Self {
        let mut set = Self::empty();
        // SAFETY: the set is initialised.
        unsafe { libc::sigaddset(&raw mut set.0, signal) };
        set
    }

    fn all_but_faults() -> Self {
        let mut set = Self::empty();
        // SAFETY: the set is initialised.
        unsafe {
            libc::sigfillset(&raw mut set.0);
            for signal in FAULTS {
                libc::sigdelset(&raw mut set.0, signal);
            }
        }
        set
    }

    fn pending() -> Self {
        let mut set = Self::empty();
        // SAFETY: the pointer is valid for writes.
        unsafe { libc::sigpending(&raw mut set.0) };
        set
    }

    fn contains(&self, signal: c_int) -> bool {
        // SAFETY: the set is initialised.
        unsafe { libc::sigismember(&raw const self.0, signal) == 1 }
    }

    /// Blocks these signals on this thread, until the guard is dropped.
    fn block(&self) -> RestoreMask {
        RestoreMask(self.apply(libc::SIG_BLOCK))
    }

    /// Changes this thread's mask as `how` says, and returns the earlier one.
    fn apply(&self, how: c_int) -> Self {
        let mut before = Self::empty();
        // SAFETY: both sets are initialised, and only this thread's mask changes.
        unsafe { libc::pthread_sigmask(how, &raw const self.0, &raw mut before.0) };
        before
    }
}

/// Restores a thread's signal mask when it is dropped.
struct RestoreMask(SignalSet);

impl Drop for RestoreMask {
    fn drop(&mut self) {
        self.0.apply(libc::SIG_SETMASK);
    }
}
