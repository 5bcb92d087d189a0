//! Forwards the log records that fencelock writes through `tracing` to the host language.

use std::cell::RefCell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use fencelock::log_forwarder::{Fields, Forwarder, rank};
use tracing::Level;
use tracing::level_filters::LevelFilter;

use crate::queue::{Event, Record, queue};

/// The rank of the lowest severity that is forwarded; 0 forwards nothing.
static MAX_RANK: AtomicU32 = AtomicU32::new(0);

type Sink = Box<dyn Fn(Record) + Send + Sync>;

static SINK: OnceLock<Sink> = OnceLock::new();

thread_local! {
    /// The records that this thread has written within [`collect`].
    static COLLECTED: RefCell<Option<Vec<Record>>> = const { RefCell::new(None) };
}

/// Runs `work`, and returns the records that it wrote on this thread instead of forwarding them. The
/// caller can then log them before it goes on, as the process may end before the queue is read.
pub fn collect<T>(work: impl FnOnce() -> T) -> (T, Vec<Record>) {
    /// Restores the outer collection, also after a panic. A signal handler can nest calls.
    struct Outer(Option<Vec<Record>>);
    impl Drop for Outer {
        fn drop(&mut self) {
            let _ = COLLECTED.try_with(|collected| collected.replace(self.0.take()));
        }
    }
    // The thread's storage is gone while the thread ends.
    let Ok(_outer) = COLLECTED.try_with(|collected| Outer(collected.replace(Some(Vec::new()))))
    else {
        return (work(), Vec::new());
    };
    (work(), COLLECTED.take().unwrap_or_default())
}

/// Sends records to a function instead of the queue. Only the first call has an effect. The
/// function runs on the thread that writes the record, and must not block.
pub fn set_sink(sink: impl Fn(Record) + Send + Sync + 'static) {
    let _ = SINK.set(Box::new(sink));
}

/// Sets the lowest severity of forwarded records. If this library already has a `tracing`
/// subscriber, that subscriber is kept.
pub fn set_level(level: LevelFilter) {
    static INSTALL: std::sync::Once = std::sync::Once::new();
    MAX_RANK.store(level.into_level().map_or(0, rank), Ordering::Relaxed);
    INSTALL.call_once(|| Forwarder { max_rank: &MAX_RANK, sink: forward }.install());
}

fn forward(level: Level, message: String, fields: Fields) {
    let record = Record { level, message: escape_controls(message), fields };
    let is_collecting = COLLECTED.try_with(|collected| collected.borrow().is_some());
    match SINK.get() {
        _ if is_collecting == Ok(true) => {
            COLLECTED.with_borrow_mut(|collected| collected.get_or_insert_default().push(record));
        }
        Some(sink) => sink(record),
        None => queue().push(Event::Log(record)),
    }
}

/// Escapes the characters that a terminal may interpret, as a message may quote a server or a path.
/// Fields stay unchanged, for structured logs; each language quotes them when it formats a line.
fn escape_controls(message: String) -> String {
    let is_control = |letter: char| {
        letter.is_control()
            || matches!(letter, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    if !message.contains(is_control) {
        return message;
    }
    let shown = |letter: char| {
        if is_control(letter) { letter.escape_default().to_string() } else { letter.into() }
    };
    message.chars().map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_records_of_the_set_level_are_forwarded() {
        set_level(LevelFilter::WARN);
        tracing::warn!(target: "fencelock::lease", lock = "a b", count = 3, "lease {}", "lost");
        tracing::info!(target: "fencelock::lease", "not grave enough");
        tracing::error!(target: "redis", "not ours");
        set_level(LevelFilter::OFF);
        tracing::error!(target: "fencelock", "nobody listens");
        set_level(LevelFilter::DEBUG);
        tracing::debug!(target: "fencelock", "grave enough {}", "now\n\u{9b}\u{202e}ö");
        queue().stop();
        let events: Vec<_> = std::iter::from_fn(|| queue().next()).collect();
        let expected = [
            Record {
                level: Level::WARN,
                message: "lease lost".to_owned(),
                fields: vec![("lock", "a b".to_owned()), ("count", "3".to_owned())],
            },
            Record {
                level: Level::DEBUG,
                message: r"grave enough now\n\u{9b}\u{202e}ö".to_owned(),
                fields: Vec::new(),
            },
        ];
        assert_eq!(events, expected.map(Event::Log));
    }
}
