//! Keeps signals away from our threads, and SIGPIPE away from the program. Only a callback runs with
//! the program's mask, as a child process inherits it: one with SIGTERM blocked can't be stopped, and
//! a shell with SIGCHLD blocked can hang.

#![expect(unsafe_code, reason = "signal masks have no safe interface")]

use std::cell::Cell;
use std::ffi::c_int;
use std::mem::MaybeUninit;

/// The signals that a thread causes by its own instructions. If they were blocked, the kernel would
/// kill the process without running the handler of a crash reporter or a virtual machine.
const FAULTS: [c_int; 6] =
    [libc::SIGSEGV, libc::SIGBUS, libc::SIGFPE, libc::SIGILL, libc::SIGTRAP, libc::SIGSYS];

/// The standard signals. Real-time signals begin at 32.
const STANDARD: std::ops::Range<c_int> = 1..32;

thread_local! {
    /// On one of our threads, the mask of the program's thread for which it works. `None` on the
    /// program's threads, and during a callback.
    static PROGRAM_MASK: Cell<Option<SignalMask>> = const { Cell::new(None) };
}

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
    // Real-time signals are left alone, as they would lose their values.
    for signal in STANDARD.filter(|signal| after.contains(*signal) && !before.contains(*signal)) {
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

/// Whether the program neither handles nor ignores a signal.
fn has_default_action(signal: c_int) -> bool {
    let mut action = MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: without a new action, the call only writes the present one to a valid pointer. All
    // fields of an action may be zero.
    unsafe {
        libc::sigaction(signal, std::ptr::null(), action.as_mut_ptr());
        action.assume_init().sa_sigaction == libc::SIG_DFL
    }
}

/// Runs a logger or a listener of the program, which may be called on any thread. On one of ours, it
/// gets the mask of the thread that has started it.
pub(crate) fn with_program_mask(callback: impl FnOnce()) {
    match PROGRAM_MASK.get() {
        Some(mask) => mask.run_without_sigpipe(callback),
        None => callback(),
    }
}

/// The signals that a thread of the program has blocked.
#[derive(Clone, Copy)]
pub struct SignalMask(SignalSet);

impl SignalMask {
    /// Returns the calling thread's mask. One of our threads returns that of the program.
    pub fn current() -> Self {
        PROGRAM_MASK.get().unwrap_or_else(|| Self(SignalSet::empty().apply(libc::SIG_BLOCK)))
    }

    /// Runs our own `work` on one of our threads, on behalf of the thread that has this mask. Signals
    /// stay blocked.
    pub(crate) fn on_behalf<T>(&self, work: impl FnOnce() -> T) -> T {
        let _restore = RestoreProgramMask(PROGRAM_MASK.replace(Some(*self)));
        work()
    }

    /// Runs a callback of the program with this mask, on one of our threads.
    pub fn run<T>(&self, callback: impl FnOnce() -> T) -> T {
        let mut mask = self.0;
        let pending = SignalSet::pending();
        for signal in STANDARD.filter(|signal| pending.contains(*signal)) {
            if signal == libc::SIGPIPE {
                // An earlier write of this thread has raised it.
                take_pending(signal);
            } else if signal != libc::SIGCHLD && has_default_action(signal) {
                // The program has blocked it later, and has yet to take it. Here it would be fatal.
                mask = mask.with(signal);
            }
        }
        let _restore_program_mask = RestoreProgramMask(PROGRAM_MASK.take());
        let _restore = RestoreMask(mask.apply(libc::SIG_SETMASK));
        callback()
    }

    /// As [`run`](Self::run), but SIGPIPE stays blocked if it would end the process. A logger may
    /// write to a closed pipe, and a credentials function to a closed socket.
    pub fn run_without_sigpipe<T>(&self, callback: impl FnOnce() -> T) -> T {
        let is_fatal = has_default_action(libc::SIGPIPE);
        Self(if is_fatal { self.0.with(libc::SIGPIPE) } else { self.0 }).run(callback)
    }
}

/// Restores [`PROGRAM_MASK`] when it is dropped.
struct RestoreProgramMask(Option<SignalMask>);

impl Drop for RestoreProgramMask {
    fn drop(&mut self) {
        PROGRAM_MASK.set(self.0);
    }
}

impl std::fmt::Debug for SignalMask {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SignalMask").finish_non_exhaustive()
    }
}

#[derive(Clone, Copy)]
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
        Self::empty().with(signal)
    }

    fn with(mut self, signal: c_int) -> Self {
        // SAFETY: the set is initialised.
        unsafe { libc::sigaddset(&raw mut self.0, signal) };
        self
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
