//! A channel for one value, on which a thread of the program can wait, also after a fork.
//!
//! The channels of `std` park the thread. On macOS, that uses a semaphore which a forked child
//! does not inherit, so a thread that has waited in the parent would crash in the child. This
//! channel has a new condition variable for each wait.

use std::sync::mpsc::{RecvError, RecvTimeoutError};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use crate::base::sync::{Condvar, Mutex};

#[derive(Debug)]
struct Shared<T> {
    state: Mutex<State<T>>,
    closed: Condvar,
}

#[derive(Debug)]
struct State<T> {
    value: Option<T>,
    has_sender: bool,
}

/// Sends the value. Dropping it ends the receiver's wait without one.
#[derive(Debug)]
pub struct Sender<T>(Arc<Shared<T>>);

/// Waits for the value.
#[derive(Debug)]
pub struct Receiver<T>(Arc<Shared<T>>);

/// Creates a channel for one value.
pub fn oneshot<T>() -> (Sender<T>, Receiver<T>) {
    let state = Mutex::new(State { value: None, has_sender: true });
    let shared = Arc::new(Shared { state, closed: Condvar::new() });
    (Sender(Arc::clone(&shared)), Receiver(shared))
}

impl<T> Sender<T> {
    /// Wakes the receiver with the value. If the receiver is gone, the value is dropped.
    pub fn send(self, value: T) {
        self.0.state.lock().value = Some(value);
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.state.lock().has_sender = false;
        self.0.closed.notify_one();
    }
}

impl<T> Receiver<T> {
    /// Blocks until the value comes.
    ///
    /// # Errors
    ///
    /// Fails if the sender was dropped without a value.
    pub fn recv(self) -> Result<T, RecvError> {
        let waited = self.0.closed.wait_while(self.0.state.lock(), |state| state.has_sender);
        waited.unwrap_or_else(PoisonError::into_inner).value.take().ok_or(RecvError)
    }

    /// As [`recv`](Self::recv), for `limit` at most.
    pub(crate) fn recv_timeout(&self, limit: Duration) -> Result<T, RecvTimeoutError> {
        let waited =
            self.0.closed.wait_timeout_while(self.0.state.lock(), limit, |state| state.has_sender);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if state.has_sender {
            return Err(RecvTimeoutError::Timeout);
        }
        state.value.take().ok_or(RecvTimeoutError::Disconnected)
    }
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Instant;

    use super::*;
    use crate::HANG_LIMIT;
    use crate::process::engine;

    #[test]
    fn a_value_comes_from_another_thread_after_a_timeout() {
        let (sender, receiver) = oneshot();
        assert_eq!(receiver.recv_timeout(Duration::ZERO), Err(RecvTimeoutError::Timeout));
        thread::spawn(move || sender.send(7));
        assert_eq!(receiver.recv(), Ok(7));
    }

    #[test]
    fn a_dropped_sender_ends_the_wait() {
        let (sender, receiver) = oneshot::<()>();
        thread::spawn(move || drop(sender));
        assert_eq!(receiver.recv_timeout(HANG_LIMIT), Err(RecvTimeoutError::Disconnected));
        assert_eq!(receiver.recv(), Err(RecvError));
    }

    #[test]
    fn a_wait_for_the_engine_does_not_park_the_thread() {
        // The future ends only after the caller has waited until its first check for an interrupt.
        let (has_waited, waited) = tokio::sync::oneshot::channel::<()>();
        let mut has_waited = Some(has_waited);
        let mut interrupt = || {
            has_waited = None;
            false
        };
        // Parking would use up this token, and the last wait would then take its full time.
        thread::current().unpark();
        assert!(engine::block_on_unless(waited, &mut interrupt).unwrap().is_some());
        let began = Instant::now();
        thread::park_timeout(HANG_LIMIT);
        assert!(began.elapsed() < HANG_LIMIT);
    }
}
