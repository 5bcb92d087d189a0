//! Buffers results for an event loop. The sender of the first result wakes the loop.

use std::mem::{replace, take};
use std::sync::PoisonError;

use crate::sync::{Mutex, MutexGuard};

pub(crate) struct Inbox<T> {
    state: Mutex<State<T>>,
    wake: Box<dyn Fn() + Send + Sync>,
}

#[derive(Debug)]
struct State<T> {
    results: Vec<T>,
    /// Whether the reader has been woken or is already fetching, so that no wake-up is needed.
    woken: bool,
    closed: bool,
}

impl<T> std::fmt::Debug for Inbox<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Inbox")
    }
}

impl<T> Inbox<T> {
    pub(crate) fn new(wake: impl Fn() + Send + Sync + 'static) -> Self {
        let state = State { results: Vec::new(), woken: false, closed: false };
        Self { state: Mutex::new(state), wake: Box::new(wake) }
    }

    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn wake(&self) {
        (self.wake)();
    }

    /// Adds a result, and wakes the reader, unless it is awake. Without a reader, the result is
    /// dropped.
    pub(crate) fn send(&self, result: T) {
        let mut state = self.state();
        if state.closed {
            drop(state);
            drop(result);
            return;
        }
        state.results.push(result);
        let first = !replace(&mut state.woken, true);
        drop(state);
        if first {
            self.wake();
        }
    }

    /// Runs `run_pass`, which processes the loop's pending I/O, and returns all results.
    pub(crate) fn fetch(&self, run_pass: impl FnOnce()) -> Vec<T> {
        // Results that arrive during `run_pass` need no wake-up, as they are taken below.
        self.state().woken = true;
        run_pass();
        let mut state = self.state();
        state.woken = false;
        take(&mut state.results)
    }

    /// Drops all results that were not fetched, and later ones.
    pub(crate) fn close(&self) {
        let mut state = self.state();
        state.closed = true;
        let results = take(&mut state.results);
        drop(state);
        drop(results);
    }
}
