//! The time limit of a run's wait, which covers both reaching the server and acquiring the lock.

use std::time::{Duration, Instant};

use fencelock::blocking::Client;
use fencelock::{Error, ErrorKind};

use crate::Server;

pub(super) struct WaitLimit {
    /// The deadline; `None` if there is no limit.
    until: Option<Instant>,
}

impl WaitLimit {
    pub(super) fn new(limit: Option<Duration>) -> Self {
        Self { until: limit.and_then(|limit| Instant::now().checked_add(limit)) }
    }

    pub(super) fn left(&self) -> Option<Duration> {
        self.until.map(|until| until.saturating_duration_since(Instant::now()))
    }

    /// Connects to the server. If it is down and time is left, returns a lazy client, whose acquire
    /// waits for the server.
    pub(super) fn connect(&self, server: &Server) -> Result<Client, Error> {
        let is_outage =
            |error: &Error| error.kind() == ErrorKind::Unavailable && error.is_retryable();
        match server.connect_within(self.left()) {
            Err(error) if is_outage(&error) && self.left() != Some(Duration::ZERO) => {
                server.connect_lazily()
            }
            connected => connected,
        }
    }
}
