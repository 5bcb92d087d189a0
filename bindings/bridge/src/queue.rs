//! The queue of events. Any thread pushes, and one thread or event loop of the language waits.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, PoisonError};

use tracing::Level;

use crate::PerProcess;
use crate::sync::{Condvar, Mutex, MutexGuard};

/// How many log records are kept for a slow or absent reader. Further ones are dropped.
const MAX_RECORDS: usize = 1000;

/// An event from the engine to the host language.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The lease that was watched under this number was lost.
    Lost(u64),
    /// A line for the language's log.
    Log(Record),
}

/// A line of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The severity.
    pub level: Level,
    /// The text.
    pub message: String,
    /// Details of the text, such as `lock`.
    pub fields: Vec<(&'static str, String)>,
}

/// The events, in the order in which they were pushed.
#[derive(Debug, Default)]
pub struct Queue {
    state: Mutex<State>,
    more: Condvar,
}

#[derive(Debug, Default)]
struct State {
    events: VecDeque<Event>,
    records: usize,
    stopped: bool,
    reader: Option<Reader>,
}

/// A callback for the next event, for languages without a thread that can wait.
struct Reader(Box<dyn FnOnce(Option<Event>) + Send>);

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Reader")
    }
}

static QUEUE: PerProcess<Queue> = PerProcess::new();

/// The queue of this process.
pub fn queue() -> Arc<Queue> {
    let Ok(queue) = QUEUE.get_or_try(|| Ok::<_, Infallible>(Queue::default()));
    queue
}

impl Queue {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an event and wakes the reader. It never blocks longer than another push takes.
    pub fn push(&self, event: Event) {
        let mut state = self.state();
        if let Some(Reader(read)) = state.reader.take() {
            drop(state);
            return read(Some(event));
        }
        if let Event::Log(_) = event {
            if state.records >= MAX_RECORDS {
                return;
            }
            state.records += 1;
        }
        state.events.push_back(event);
        drop(state);
        self.more.notify_one();
    }

    /// Waits for the next event. Returns `None` once the queue is stopped and empty.
    pub fn next(&self) -> Option<Event> {
        let mut state = self.state();
        loop {
            let event = state.take();
            if event.is_some() || state.stopped {
                return event;
            }
            state = self.more.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Calls `read` with the result of [`next`](Self::next): now, or on the thread that pushes the
    /// next event. `read` must not block.
    pub fn next_then(&self, read: impl FnOnce(Option<Event>) + Send + 'static) {
        let mut state = self.state();
        let event = state.take();
        if event.is_some() || state.stopped {
            drop(state);
            read(event);
        } else {
            state.reader = Some(Reader(Box::new(read)));
        }
    }

    /// Stops the queue: the reader gets the remaining events, and then `None`.
    pub fn stop(&self) {
        let mut state = self.state();
        state.stopped = true;
        let reader = state.reader.take();
        drop(state);
        self.more.notify_all();
        if let Some(Reader(read)) = reader {
            read(None);
        }
    }
}

impl State {
    fn take(&mut self) -> Option<Event> {
        let event = self.events.pop_front();
        if let Some(Event::Log(_)) = event {
            self.records -= 1;
        }
        event
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> Event {
        Event::Log(Record { level: Level::WARN, message: String::new(), fields: Vec::new() })
    }

    #[test]
    fn a_waiting_reader_gets_events_in_order_and_then_the_end() {
        let queue = Arc::new(Queue::default());
        let reader = std::thread::spawn({
            let queue = queue.clone();
            move || std::iter::from_fn(|| queue.next()).collect::<Vec<_>>()
        });
        for id in 1..=3 {
            queue.push(Event::Lost(id));
        }
        queue.stop();
        let expected: Vec<_> = (1..=3).map(Event::Lost).collect();
        assert_eq!(reader.join().unwrap(), expected);
    }

    #[test]
    fn next_then_calls_back_with_one_event() {
        let queue = Queue::default();
        let (sender, read) = std::sync::mpsc::channel();
        let next = || {
            let sender = sender.clone();
            queue.next_then(move |event| sender.send(event).unwrap());
        };
        queue.push(Event::Lost(1));
        next();
        assert_eq!(read.try_recv(), Ok(Some(Event::Lost(1))), "there before");
        next();
        assert!(read.try_recv().is_err());
        queue.push(Event::Lost(2));
        queue.push(Event::Lost(3));
        assert_eq!(read.try_recv(), Ok(Some(Event::Lost(2))));
        assert!(read.try_recv().is_err(), "one event for each call");
        next();
        assert_eq!(read.try_recv(), Ok(Some(Event::Lost(3))));
        next();
        queue.stop();
        assert_eq!(read.try_recv(), Ok(None));
    }

    #[test]
    fn excess_log_records_are_dropped_but_losses_are_kept() {
        let queue = Queue::default();
        for _ in 0..=MAX_RECORDS {
            queue.push(record());
        }
        queue.push(Event::Lost(1));
        queue.stop();
        let events: Vec<_> = std::iter::from_fn(|| queue.next()).collect();
        assert_eq!(events.len(), MAX_RECORDS + 1);
        assert_eq!(events.last(), Some(&Event::Lost(1)));
        queue.push(record());
        assert_eq!(queue.next(), Some(record()), "room again once read");
    }

    #[test]
    fn there_is_one_queue_per_process() {
        assert!(Arc::ptr_eq(&queue(), &queue()));
    }
}
