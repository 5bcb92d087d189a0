//! The time limit of a run's wait, which covers both reaching the server and acquiring the lock.

use std::thread;
use std::time::{Duration, Instant};

use fencelock::{Error, ErrorKind};

use super::termination_signal;
use crate::output::print_notice;

/// The delay between attempts to reach a server. It is slept in steps, to notice signals.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const SIGNAL_CHECK_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct WaitLimit {
    /// The deadline; `None` if there is no limit.
    until: Option<Instant>,
}

impl WaitLimit {
    pub(super) fn new(limit: Option<Duration>) -> Self {
        Self { until: limit.and_then(|limit| Instant::now().checked_add(limit)) }
    }

    /// Retries `attempt` while the server is unavailable, until the deadline or a signal.
    pub(super) fn retry<T>(
        &self,
        mut attempt: impl FnMut(Option<Duration>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut is_reported = false;
        let left = || self.until.map(|until| until.saturating_duration_since(Instant::now()));
        loop {
            let error = match attempt(left()) {
                Err(error) if error.kind() == ErrorKind::Unavailable && error.is_retryable() => {
                    error
                }
                done => return done,
            };
            let pause = left().map_or(RETRY_DELAY, |left| left.min(RETRY_DELAY));
            if pause.is_zero() {
                return Err(error);
            }
            if !is_reported {
                print_notice(&format!("{error}; waiting for the server"));
                is_reported = true;
            }
            let next = Instant::now() + pause;
            while Instant::now() < next {
                if termination_signal().is_some() {
                    return Err(error);
                }
                thread::sleep(SIGNAL_CHECK_INTERVAL);
            }
        }
    }
}
