//! Counts the background work of a service that [`Request::Drain`] has to wait for.
//!
//! [`Request::Drain`]: crate::protocol::Request::Drain

use tokio::sync::watch;

/// A counter of unfinished work.
#[derive(Debug, Default)]
pub(crate) struct InFlight(watch::Sender<()>);

/// Counts as one piece of unfinished work until it is dropped.
#[derive(Debug)]
#[must_use]
pub(crate) struct InFlightGuard {
    _counted: watch::Receiver<()>,
}

impl InFlight {
    /// Counts one more piece of work. Call it before [`spawn`](super::spawn), as a task starts
    /// later.
    pub(crate) fn guard(&self) -> InFlightGuard {
        InFlightGuard { _counted: self.0.subscribe() }
    }

    /// Waits until no guard is left. Cancel-safe.
    pub(crate) async fn drained(&self) {
        self.0.closed().await;
    }
}
