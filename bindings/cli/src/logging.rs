//! Chooses which lines of the engine's log reach standard error. Cron mails every line, so few do
//! without `--verbose`.

use std::fmt::Debug;

use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use tracing_subscriber::prelude::*;

use crate::output;

/// The target of warnings about the URL and encryption: a mistyped prefix or a fallback to plain text
/// must not pass unnoticed.
const TRUST: &str = "fencelock::trust";
/// The target of the lines about a recovery pause, which explain why no lock is granted.
const RECOVERY: &str = "fencelock::recovery";
/// The target of the engine's lines about its locks, and about outages.
const ENGINE: &str = "fencelock::base::log_record";

/// What is shown. Each variant includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shown {
    Trust,
    /// The engine's warnings that are about no single lock, such as the start and end of an outage.
    Outages,
    Everything,
}

/// Starts the log. Only the first call has an effect.
pub(crate) fn start(shown: Shown) {
    let log = tracing_subscriber::fmt().with_writer(|| output::Log).log_internal_errors(false);
    // Another crate of the same build may enable colours, which would end up in log files.
    let log = log.with_ansi(false);
    let level = if shown == Shown::Everything { Level::DEBUG } else { Level::WARN };
    let _ = log.with_max_level(level).finish().with(shown).try_init();
}

impl<S: Subscriber> Layer<S> for Shown {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        match (self, event.metadata().target()) {
            (Self::Everything, _) | (_, TRUST | RECOVERY) => true,
            (Self::Outages, ENGINE) => !names_a_lock(event),
            _ => false,
        }
    }
}

fn names_a_lock(event: &Event<'_>) -> bool {
    let mut has_lock = false;
    event.record(&mut |field: &Field, _: &dyn Debug| has_lock |= field.name() == "lock");
    has_lock
}

#[cfg(test)]
mod tests {
    use std::io::{Read, pipe};

    use super::*;

    #[test]
    fn a_run_shows_an_outage_but_not_a_long_wait() {
        let (mut reader, writer) = pipe().unwrap();
        let log = tracing_subscriber::fmt().with_writer(move || writer.try_clone().unwrap());
        tracing::subscriber::with_default(log.finish().with(Shown::Outages), || {
            tracing::warn!(target: ENGINE, lock = None::<&str>, "unavailable");
            tracing::warn!(target: ENGINE, lock = Some("a"), "a long wait");
            tracing::warn!(target: TRUST, "plain text");
            tracing::warn!("waiters poll");
        });
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        let shown = ["unavailable", "a long wait", "plain text", "waiters poll"];
        assert_eq!(shown.map(|line| text.contains(line)), [true, false, true, false]);
    }
}
