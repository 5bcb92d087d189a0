//! Log records as plain data. The host writes them with no mutex held, as a logger may use fencelock.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use crate::base::error::LossReason;
use crate::base::options::whole_ms;
use crate::base::shown_names::shown_name;

/// A log message with its structured fields, not yet written.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) struct LogRecord {
    is_warning: bool,
    lock: Option<Arc<str>>,
    reason: Option<LossReason>,
    fence: Option<u64>,
    held: Option<Duration>,
    waited: Option<Duration>,
    text: Cow<'static, str>,
}

impl LogRecord {
    pub(crate) fn warning(text: impl Into<Cow<'static, str>>) -> Self {
        let text = text.into();
        Self {
            is_warning: true,
            lock: None,
            reason: None,
            fence: None,
            held: None,
            waited: None,
            text,
        }
    }

    pub(crate) fn detail(text: impl Into<Cow<'static, str>>) -> Self {
        Self { is_warning: false, ..Self::warning(text) }
    }

    pub(crate) fn of(self, lock: &Arc<str>) -> Self {
        Self { lock: Some(lock.clone()), ..self }
    }

    pub(crate) fn because(self, reason: LossReason) -> Self {
        Self { reason: Some(reason), ..self }
    }

    /// Adds the lease's fencing token and how long the lease was held.
    pub(crate) fn held(self, fence: u64, time: Duration) -> Self {
        Self { fence: Some(fence), held: Some(time), ..self }
    }

    pub(crate) fn waited(self, time: Duration) -> Self {
        Self { waited: Some(time), ..self }
    }

    /// The lock that this record warns about; `None` for a detail.
    pub(crate) fn warned_lock(&self) -> Option<&Arc<str>> {
        self.lock.as_ref().filter(|_| self.is_warning)
    }

    pub(crate) fn log(&self) {
        let (lock, reason) =
            (self.lock.as_deref().map(shown_name), self.reason.map(LossReason::name));
        let (fence, held_ms, waited_ms) =
            (self.fence, self.held.map(whole_ms), self.waited.map(whole_ms));
        if self.is_warning {
            tracing::warn!(lock, reason, fence, held_ms, waited_ms, "{}", self.text);
        } else {
            tracing::debug!(lock, reason, fence, held_ms, waited_ms, "{}", self.text);
        }
    }
}
