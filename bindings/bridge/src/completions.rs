//! Queues the outcomes of an event loop's operations until the loop fetches them.

use std::io;
use std::sync::Arc;

use fencelock::{Descriptor, EventLoop, fork_generation};

use crate::inbox::Inbox;

/// The receiving end, owned by the event loop. Dropping it drops all outcomes that were not
/// fetched, and any that arrive later.
#[derive(Debug)]
pub struct Completions<T> {
    event_loop: EventLoop,
    inbox: Arc<Inbox<T>>,
    generation: u64,
}

/// The sending end, for operations. Cloning it is cheap.
#[derive(Debug)]
pub struct Sender<T>(Arc<Inbox<T>>);

impl<T> Completions<T> {
    /// Makes an empty queue and its event loop.
    ///
    /// # Errors
    ///
    /// The process has no descriptor left.
    pub fn new() -> io::Result<Self> {
        let event_loop = EventLoop::new()?;
        let inbox = Arc::new(Inbox::new(event_loop.waker()));
        Ok(Self { event_loop, inbox, generation: fork_generation() })
    }

    /// The event loop on which operations begin.
    pub fn event_loop(&self) -> &EventLoop {
        &self.event_loop
    }

    /// The descriptor to watch. It is readable when there are outcomes to fetch.
    pub fn descriptor(&self) -> Descriptor {
        self.event_loop.descriptor()
    }

    /// Returns a sender for this queue.
    pub fn sender(&self) -> Sender<T> {
        Sender(Arc::clone(&self.inbox))
    }

    /// Makes the descriptor readable without a new outcome, for a reader that has unprocessed ones.
    pub fn wake(&self) {
        self.inbox.wake();
    }

    /// Processes the event loop's pending I/O, and returns all outcomes. It does not block. In a
    /// forked child it returns none.
    pub fn fetch(&self) -> Vec<T> {
        if self.generation != fork_generation() {
            return Vec::new();
        }
        self.inbox.fetch(|| self.event_loop.run_pass())
    }
}

impl<T> Drop for Completions<T> {
    fn drop(&mut self) {
        if self.generation != fork_generation() {
            // Another thread may have locked the inbox at the fork, so the child never touches it.
            std::mem::forget(self.inbox.clone());
            return;
        }
        self.inbox.close();
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Sender<T> {
    /// Adds a result, and wakes the reader, unless it is awake. Without a reader, the result is
    /// dropped.
    pub fn send(&self, result: T) {
        self.0.send(result);
    }

    /// Wakes the reader without a result.
    pub fn wake(&self) {
        self.0.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn is_readable(queue: &Completions<u64>, wait: Duration) -> bool {
        queue.event_loop().wait(Some(wait)).unwrap()
    }

    #[test]
    fn many_results_cause_one_wake_up() {
        let queue = Completions::new().unwrap();
        let sender = queue.sender();
        assert_eq!(queue.fetch(), [0; 0], "nothing there, and no blocking");
        for round in 0..3 {
            assert!(!is_readable(&queue, Duration::ZERO));
            for result in 0..100 {
                sender.send(round * 100 + result);
            }
            assert!(is_readable(&queue, Duration::from_secs(60)));
            assert_eq!(queue.fetch(), (round * 100..round * 100 + 100).collect::<Vec<_>>());
        }
        assert!(!is_readable(&queue, Duration::ZERO));
    }

    #[test]
    fn nothing_is_lost_between_threads() {
        let queue = Completions::new().unwrap();
        let threads: Vec<_> = (0..4)
            .map(|_| {
                let sender = queue.sender();
                std::thread::spawn(move || (0..1000).for_each(|result| sender.send(result)))
            })
            .collect();
        let mut seen = 0;
        while seen < 4000 {
            assert!(is_readable(&queue, Duration::from_secs(60)), "{seen}");
            seen += queue.fetch().len();
        }
        assert_eq!(seen, 4000);
        for thread in threads {
            thread.join().unwrap();
        }
    }

    #[test]
    fn unfetched_results_are_dropped_with_the_queue() {
        let queue = Completions::new().unwrap();
        let sender = queue.sender();
        let result = Arc::new(());
        sender.send(result.clone());
        assert_eq!(Arc::strong_count(&result), 2);
        drop(queue);
        sender.send(result.clone());
        assert_eq!(Arc::strong_count(&result), 1);
    }
}
