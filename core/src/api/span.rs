//! The `tracing` span of an acquire, so that a slow request shows the lock that it waited for.

use tracing::Span;
use tracing::field::Empty;

use crate::api::description::LockDescription;
use crate::api::lease::Lease;
use crate::base::error::{ErrorKind, Result};
use crate::base::measurement::DEFAULT_GROUP;
use crate::decisions::attempt::WaitLimit;

/// The span of an acquire in progress. It is never entered, as it has no children. Dropping it
/// before [`end`](Self::end) records the acquire as cancelled.
pub(crate) struct AcquireSpan(Option<Span>);

impl AcquireSpan {
    pub(crate) const NONE: Self = Self(None);

    /// Starts a child of the current span, if a subscriber has enabled it.
    #[inline]
    pub(crate) fn begin(description: &LockDescription) -> Self {
        let span = tracing::info_span!(
            target: "fencelock",
            "fencelock.acquire",
            fencelock.lock.name = &*description.lock.name,
            fencelock.group = description.lock.options.group.as_deref().unwrap_or(DEFAULT_GROUP),
            fencelock.outcome = Empty,
            fencelock.fence = Empty,
            fencelock.wait.duration = Empty,
            "error.type" = Empty,
            otel.status_code = Empty,
        );
        Self((!span.is_disabled()).then_some(span))
    }

    #[inline]
    pub(crate) fn end(&mut self, outcome: &Result<Option<Lease>>, wait_limit: WaitLimit) {
        if let Some(span) = self.0.take() {
            record(&span, outcome, wait_limit);
        }
    }
}

#[cold]
fn record(span: &Span, outcome: &Result<Option<Lease>>, wait_limit: WaitLimit) {
    let outcome = match outcome {
        Ok(Some(lease)) => {
            // OpenTelemetry has no unsigned numbers, and fences are below 2^53.
            span.record("fencelock.fence", lease.fence().cast_signed());
            span.record("fencelock.wait.duration", lease.waited().as_secs_f64());
            "acquired"
        }
        Err(error) if error.kind() == ErrorKind::Cancelled => error.kind().name(),
        Err(error) if wait_limit.waits() || error.kind() != ErrorKind::AcquireTimeout => {
            span.record("error.type", error.kind().name()).record("otel.status_code", "ERROR");
            error.kind().name()
        }
        Ok(None) | Err(_) => "busy",
    };
    span.record("fencelock.outcome", outcome);
}

impl Drop for AcquireSpan {
    #[inline]
    fn drop(&mut self) {
        if let Some(span) = &self.0 {
            span.record("fencelock.outcome", ErrorKind::Cancelled.name());
        }
    }
}
