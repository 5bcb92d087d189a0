//! Hands the outcome of a call to its caller: a future, a blocked thread or a callback.

use std::sync::PoisonError;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use crate::base::sync::{Condvar, Mutex, MutexGuard, SPIN_COUNT, yield_now};

/// Holds the outcome of one call until the caller takes it.
pub(crate) struct Slot<T> {
    state: Mutex<SlotState<T>>,
    filled: Condvar,
}

/// A callback that receives the outcome.
type Callback<T> = Box<dyn FnOnce(T) + Send>;

#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
struct SlotState<T> {
    outcome: Option<T>,
    waker: Option<Waker>,
    callback: Option<Callback<T>>,
    /// Whether a thread is blocked on `filled`, or about to be. If not, the wake-up system call is
    /// skipped.
    blocked: bool,
    /// Whether the outcome is expected so soon that spinning is faster than sleeping.
    is_imminent: bool,
    /// Whether the next wait ends even without an outcome.
    is_unblocked: bool,
    /// Whether the outcome was passed to the callback.
    is_delivered: bool,
    given_up: bool,
}

impl<T> Default for Slot<T> {
    fn default() -> Self {
        let state = SlotState {
            outcome: None,
            waker: None,
            callback: None,
            blocked: false,
            is_imminent: false,
            is_unblocked: false,
            is_delivered: false,
            given_up: false,
        };
        Self { state: Mutex::new(state), filled: Condvar::default() }
    }
}

impl<T> Slot<T> {
    fn state(&self) -> MutexGuard<'_, SlotState<T>> {
        self.state.lock()
    }

    /// Ends the call. If the caller has left, the outcome is dropped, which releases its lease.
    pub(crate) fn fill(&self, outcome: T) {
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
        self.notify(|state| state.is_imminent = true);
    }

    /// Ends the current or the next [`wait`](Self::wait), even without an outcome.
    pub(crate) fn unblock(&self) {
        self.notify(|state| state.is_unblocked = true);
    }

    fn notify(&self, change: impl FnOnce(&mut SlotState<T>)) {
        let mut state = self.state();
        change(&mut state);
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

    pub(super) fn poll(&self, cx: &mut Context<'_>) -> Poll<T> {
        let mut state = self.state();
        if let Some(outcome) = state.outcome.take() {
            return Poll::Ready(outcome);
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Calls `callback` with the outcome; at once if there is one already.
    pub(super) fn on_end(&self, callback: Callback<T>) {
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

    /// Blocks until the call ends, for about `limit` at most.
    pub(super) fn wait(&self, limit: Option<Duration>) -> Option<T> {
        let (mut state, mut is_late) = (self.state(), limit == Some(Duration::ZERO));
        loop {
            if state.is_imminent {
                state = self.spin_for_outcome(state);
            }
            if state.outcome.is_some() || is_late || std::mem::take(&mut state.is_unblocked) {
                state.blocked = false;
                return state.outcome.take();
            }
            state.blocked = true;
            let Some(limit) = limit else {
                state = self.filled.wait(state).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            let (back, result) =
                self.filled.wait_timeout(state, limit).unwrap_or_else(PoisonError::into_inner);
            (state, is_late) = (back, result.timed_out());
        }
    }

    /// Spins briefly for an outcome that is expected soon, and yields the processor meanwhile.
    fn spin_for_outcome<'a>(
        &'a self,
        mut state: MutexGuard<'a, SlotState<T>>,
    ) -> MutexGuard<'a, SlotState<T>> {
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
