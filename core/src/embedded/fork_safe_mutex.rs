//! A mutex that is locked while the process forks. `SQLite` has mutexes of its own: if a thread
//! were inside `SQLite` at the fork, the child would find them locked for ever.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, PoisonError};
use std::time::Duration;

use crate::base::clock::Moment;
use crate::base::sync::{Mutex, MutexGuard};

/// A thread with at most this much time left is urgent, and gets the mutex before other threads.
const URGENT: Duration = Duration::from_millis(1);

/// A mutex with a deadline, which can be held across a fork to keep all threads out.
#[derive(Debug)]
pub(super) struct ForkSafeMutex<T> {
    state: Mutex<State<T>>,
    unlocked: Condvar,
    /// Notified instead of `unlocked` if urgent threads wait.
    unlocked_urgent: Condvar,
    /// Whether [`lock_for_fork`](Self::lock_for_fork) has locked the mutex.
    forking: AtomicBool,
}

#[derive(Debug)]
struct State<T> {
    locked: bool,
    /// The number of waiting threads that are not urgent.
    waiting: u32,
    /// The number of waiting threads that are urgent.
    urgent: u32,
    /// `None` while the mutex is locked, or if a thread has taken the value out.
    value: Option<T>,
}

impl<T> State<T> {
    fn waiters(&mut self, urgent: bool) -> &mut u32 {
        if urgent { &mut self.urgent } else { &mut self.waiting }
    }
}

/// Access to the value of a locked mutex, which is unlocked when this is dropped.
#[derive(Debug)]
pub(super) struct ForkSafeGuard<'a, T> {
    mutex: &'a ForkSafeMutex<T>,
    /// The thread may take the value out, or put one in.
    pub(super) value: Option<T>,
}

impl<T> Drop for ForkSafeGuard<'_, T> {
    fn drop(&mut self) {
        self.mutex.unlock(self.value.take());
    }
}

impl<T> ForkSafeMutex<T> {
    pub(super) fn new(value: Option<T>) -> Self {
        Self {
            state: Mutex::new(State { locked: false, waiting: 0, urgent: 0, value }),
            unlocked: Condvar::new(),
            unlocked_urgent: Condvar::new(),
            forking: AtomicBool::new(false),
        }
    }

    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock()
    }

    /// Locks the mutex; `None` if the deadline passes first. Urgent threads go first: among many
    /// threads with time to wait, the engine, which renews leases and must not block, would never
    /// get the mutex.
    pub(super) fn lock(&self, deadline: Moment) -> Option<ForkSafeGuard<'_, T>> {
        let mut state = self.state();
        while state.locked || state.urgent > 0 {
            let left = deadline.since(Moment::now());
            let urgent = left <= URGENT;
            if urgent && !state.locked {
                break;
            }
            if left.is_zero() {
                return None;
            }
            let unlocked = if urgent { &self.unlocked_urgent } else { &self.unlocked };
            *state.waiters(urgent) += 1;
            state = unlocked.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
            *state.waiters(urgent) -= 1;
        }
        state.locked = true;
        let value = state.value.take();
        Some(ForkSafeGuard { mutex: self, value })
    }

    fn unlock(&self, value: Option<T>) {
        let mut state = self.state();
        state.locked = false;
        state.value = value;
        let (waiting, urgent) = (state.waiting > 0, state.urgent > 0);
        drop(state);
        // Usually no thread is waiting, and a notification would waste a system call.
        if urgent {
            self.unlocked_urgent.notify_one();
        } else if waiting {
            self.unlocked.notify_one();
        }
    }

    /// Locks the mutex until [`unlock_after_fork`](Self::unlock_after_fork). With `take_out`, the
    /// caller gets the value, so that the child does not find it.
    pub(super) fn lock_for_fork(&self, deadline: Moment, take_out: bool) -> Option<T> {
        if self.forking.load(Ordering::Acquire) {
            return None;
        }
        let mut guard = self.lock(deadline)?;
        let taken = if take_out { guard.value.take() } else { None };
        let kept = guard.value.take();
        std::mem::forget(guard);
        self.state().value = kept;
        self.forking.store(true, Ordering::Release);
        taken
    }

    /// Unlocks the mutex in the parent. The child has a new store, and never uses this one.
    pub(super) fn unlock_after_fork(&self) {
        if self.forking.swap(false, Ordering::AcqRel) {
            let value = self.state().value.take();
            self.unlock(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn soon() -> Moment {
        Moment::now() + Duration::from_millis(20)
    }

    #[test]
    fn a_second_thread_gets_the_mutex_only_after_the_unlock() {
        let mutex = Arc::new(ForkSafeMutex::new(Some(1)));
        let lock = mutex.lock(soon()).unwrap();
        assert!(mutex.lock(soon()).is_none(), "it is taken");
        let next = std::thread::spawn({
            let mutex = mutex.clone();
            move || mutex.lock(Moment::NEVER).unwrap().value.take()
        });
        drop(lock);
        assert_eq!(next.join().unwrap(), Some(1));
    }

    #[test]
    fn the_mutex_cannot_be_locked_during_a_fork() {
        let mutex = ForkSafeMutex::new(Some(1));
        assert_eq!(mutex.lock_for_fork(soon(), true), Some(1));
        assert!(mutex.lock(soon()).is_none());
        mutex.unlock_after_fork();
        assert_eq!(mutex.lock(soon()).unwrap().value, None, "it was taken out");
    }
}
