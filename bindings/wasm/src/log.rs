//! Buffers fencelock's log records until the host takes them.

use std::cell::RefCell;
use std::fmt;

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::{Level, Metadata, Subscriber};

use fencelock::portable::json::{Object, list, quoted};

struct Log {
    /// The least severe rank that the host gets: 1 errors, to 5 everything.
    max_rank: u32,
    lines: Vec<(u32, String)>,
}

thread_local! {
    static LOG: RefCell<Log> = const { RefCell::new(Log { max_rank: 2, lines: Vec::new() }) };
}

/// The maximum number of buffered records; further ones are dropped.
const MAX_RECORDS: usize = 1000;

/// Installs the subscriber that buffers records.
pub(crate) fn begin() {
    let _ = tracing::subscriber::set_global_default(Collector);
}

/// Sets the lowest severity that is forwarded to the host.
pub(crate) fn forward(rank: u32) {
    LOG.with_borrow_mut(|log| log.max_rank = rank);
}

/// Takes the buffered records, each with its rank.
pub(crate) fn take() -> Vec<(u32, String)> {
    LOG.with_borrow_mut(|log| std::mem::take(&mut log.lines))
}

fn rank(level: Level) -> u32 {
    match level {
        Level::ERROR => 1,
        Level::WARN => 2,
        Level::INFO => 3,
        Level::DEBUG => 4,
        _ => 5,
    }
}

struct Collector;

impl Subscriber for Collector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        LOG.with_borrow(|log| rank(*metadata.level()) <= log.max_rank)
    }

    fn register_callsite(&self, _: &'static Metadata<'static>) -> tracing::subscriber::Interest {
        // `always` would be cached, but the host may change the level.
        tracing::subscriber::Interest::sometimes()
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = Line::default();
        event.record(&mut line);
        let Line { message, fields } = line;
        let text = Object::new().text("message", &message).raw("fields", list(fields.into_iter()));
        let line = (rank(*event.metadata().level()), text.end());
        LOG.with_borrow_mut(|log| {
            if log.lines.len() < MAX_RECORDS {
                log.lines.push(line);
            }
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &tracing::span::Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[derive(Default)]
struct Line {
    message: String,
    fields: Vec<String>,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    /// Ignores floats: nothing logs one, and formatting them would add 15 KB of code.
    fn record_f64(&mut self, _: &Field, _: f64) {}

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => value.clone_into(&mut self.message),
            name => self.fields.push(format!("[{},{}]", quoted(name), quoted(value))),
        }
    }
}
