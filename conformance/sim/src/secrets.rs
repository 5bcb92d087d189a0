//! Checks that no password, and no token of a detached lease, is shown in an error or in the log.

use std::cell::RefCell;
use std::fmt::{Debug, Write};
use std::sync::Once;

use fencelock::Error;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Event, Metadata, Subscriber};

use crate::io::Io;
use crate::violation::Rule;

thread_local! {
    /// What the clients have logged since the last check; `None` in a run without secrets.
    static LOG: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Writes each thread's log to [`LOG`]. It is global, as `tracing` caches for all threads whether a
/// line is wanted.
struct Recorder;

impl Subscriber for Recorder {
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && LOG.with_borrow(Option::is_some)
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |_: &Field, value: &dyn Debug| {
            LOG.with_borrow_mut(|log| _ = log.as_mut().map(|log| writeln!(log, "{value:?}")));
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// Begins a run on this thread, whose log is recorded or not.
pub(crate) fn record_log(is_on: bool) {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let installed = tracing::subscriber::set_global_default(Recorder);
        assert!(installed.is_ok(), "another subscriber takes the clients' log");
    });
    LOG.set(is_on.then(String::new));
}

/// Takes what the clients have logged since the last call; `None` if that is not recorded.
pub(crate) fn take_log() -> Option<String> {
    LOG.with_borrow_mut(|log| log.as_mut().map(std::mem::take))
}

impl Io {
    pub(crate) fn check_log(&mut self) {
        if let Some(log) = take_log() {
            log.lines().for_each(|line| self.check_secrets("the log", line));
        }
    }

    pub(crate) fn check_error_text(&mut self, error: &Error) {
        if !self.secrets.is_empty() {
            self.check_secrets("an error", &format!("{error} ({error:?})"));
        }
    }

    fn check_secrets(&mut self, place: &str, text: &str) {
        if self.secrets.iter().any(|secret| text.contains(secret)) {
            self.fail(Rule::Secrecy, None, format!("{place} shows a secret: {text}"));
        }
    }
}
