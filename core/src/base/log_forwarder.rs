//! The `tracing` subscriber of the bindings, which hands fencelock's log records to a function.

use std::fmt;
use std::sync::atomic::{AtomicU32, Ordering};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::subscriber::Interest;
use tracing::{Level, Metadata, Subscriber};

/// The names and values of a record's fields, such as `lock`.
pub type Fields = Vec<(&'static str, String)>;

/// Forwards fencelock's events, and ignores spans.
#[derive(Debug)]
pub struct Forwarder {
    /// The [`rank`] of the lowest severity that is forwarded; 0 forwards nothing.
    pub max_rank: &'static AtomicU32,
    /// Gets the level, message and fields of each record, on the thread that writes it.
    pub sink: fn(Level, String, Fields),
}

impl Forwarder {
    /// Makes this the subscriber of the library, unless that already has one.
    pub fn install(self) {
        let _ = tracing::subscriber::set_global_default(self);
    }
}

/// Returns the rank of a level, from 1 for errors to 5 for traces.
pub fn rank(level: Level) -> u32 {
    match level {
        Level::ERROR => 1,
        Level::WARN => 2,
        Level::INFO => 3,
        Level::DEBUG => 4,
        _ => 5,
    }
}

impl Subscriber for Forwarder {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        // `always` would be cached, but the level can change without `tracing` being notified.
        if metadata.is_event() && metadata.target().starts_with("fencelock") {
            Interest::sometimes()
        } else {
            Interest::never()
        }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        rank(*metadata.level()) <= self.max_rank.load(Ordering::Relaxed)
            && metadata.target().starts_with("fencelock")
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut texts = Texts::default();
        event.record(&mut texts);
        (self.sink)(*event.metadata().level(), texts.message, texts.fields);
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
struct Texts {
    message: String,
    fields: Fields,
}

impl Visit for Texts {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    /// Ignores floats: nothing logs one, and formatting them would add 15 KB to the module.
    #[cfg(target_family = "wasm")]
    fn record_f64(&mut self, _: &Field, _: f64) {}

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => value.clone_into(&mut self.message),
            name => self.fields.push((name, value.to_owned())),
        }
    }
}
