//! Hands the outcome of a wait to its caller: a future, a blocked thread or a callback.

use std::sync::PoisonError;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use crate::base::error::Result;
use crate::base::sync::{Condvar, Mutex, MutexGuard, SPIN_COUNT, yield_now};
use crate::process::interrupt::{Interrupt, interrupted};
use crate::session::lease::Lease;

/// Holds the outcome of one wait until the caller takes it.
#[derive(Debug, Default)]
pub(crate) struct Slot {
    state: Mutex<SlotState>,
    filled: Condvar,
}

/// A callback that receives the outcome.
type Callback = Box<dyn FnOnce(Result<Lease>) + Send>;

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
struct SlotState {
    outcome: Option<Result<Lease>>,
    waker: Option<Waker>,
    callback: Option<Callback>,
    /// Whether a thread is blocked on `filled`, or about to be. If not, the wake-up system call is
    /// skipped.
    blocked: bool,
    /// Whether the outcome is expected so soon that spinning is faster than sleeping.
    is_imminent: bool,
    /// Whether the outcome was passed to the callback.
    is_delivered: bool,
    given_up: bool,
}

impl std::fmt::Debug for SlotState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State").field("outcome", &self.outcome).finish_non_exhaustive()
    }
}

impl Slot {
    fn state(&self) -> MutexGuard<'_, SlotState> {
        self.state.lock()
    }

    /// Ends the wait. If the caller has left, the lease is dropped, which releases it.
    pub(crate) fn fill(&self, outcome: Result<Lease>) {
        let mut state = self.state();
        if state.given_up {
            drop(state);
            drop(outcome);
            return;
        }
        if let Some(callback) = state.callback.take() {
            state.is_delivered = true;
            drop(state);
            return callback(outcome);
        }
        state.outcome = Some(outcome);
        let (waker, blocked) = (state.waker.take(), state.blocked);
        drop(state);
        if blocked {
            self.filled.notify_one();
        }
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Wakes a blocked thread to spin for an outcome that is expected soon.
    pub(crate) fn wake_to_spin(&self) {
        let mut state = self.state();
        state.is_imminent = true;
        let blocked = state.blocked;
        drop(state);
        if blocked {
            self.filled.notify_one();
        }
    }

    /// Records that the caller has left, and returns whether its callback already got the outcome.
    /// An undelivered lease is dropped, which releases it.
    pub(super) fn give_up(&self) -> bool {
        let mut state = self.state();
        state.given_up = true;
        let (late, is_delivered) =
            ((state.outcome.take(), state.callback.take()), state.is_delivered);
        drop(state);
        drop(late);
        is_delivered
    }

    pub(super) fn poll(&self, cx: &mut Context<'_>) -> Poll<Result<Lease>> {
        let mut state = self.state();
        if let Some(outcome) = state.outcome.take() {
            return Poll::Ready(outcome);
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Calls `callback` with the outcome; at once if there is one already.
    pub(super) fn on_end(&self, callback: Callback) {
        let mut state = self.state();
        match state.outcome.take() {
            Some(outcome) => {
                state.is_delivered = true;
                drop(state);
                callback(outcome);
            }
            None => state.callback = Some(callback),
        }
    }

    /// Removes the waker until the next poll.
    pub(super) fn clear_waker(&self) {
        self.state().waker = None;
    }

    /// Blocks until the wait ends, or until `interrupt` returns true. `check_interval` is the
    /// interval between two calls of `interrupt`.
    pub(super) fn block(
        &self,
        check_interval: Duration,
        mut interrupt: Option<Interrupt<'_>>,
    ) -> Result<Lease> {
        let mut state = self.state();
        loop {
            if state.is_imminent {
                state = self.spin_for_outcome(state);
            }
            if let Some(outcome) = state.outcome.take() {
                return outcome;
            }
            state.blocked = true;
            let Some(interrupt) = &mut interrupt else {
                state = self.filled.wait(state).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            let (back, timed_out) = self
                .filled
                .wait_timeout(state, check_interval)
                .unwrap_or_else(PoisonError::into_inner);
            if timed_out.timed_out() && back.outcome.is_none() {
                // Unlock first: `interrupt` may take a while (Python's GIL), and the engine must
                // not wait for it.
                drop(back);
                if interrupt() {
                    return Err(interrupted());
                }
                state = self.state();
            } else {
                state = back;
            }
        }
    }

    /// Spins briefly for an outcome that is expected soon, and yields the processor meanwhile.
    fn spin_for_outcome<'a>(
        &'a self,
        mut state: MutexGuard<'a, SlotState>,
    ) -> MutexGuard<'a, SlotState> {
        (state.is_imminent, state.blocked) = (false, false);
        for _ in 0..SPIN_COUNT {
            if state.outcome.is_some() {
                break;
            }
            drop(state);
            yield_now();
            state = self.state();
        }
        state
    }
}
