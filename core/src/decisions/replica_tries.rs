//! Decides whether a lock is taken once more that too few replicas had. It is given the time.

use std::time::Duration;

use crate::backend::Replicated;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::decisions::attempt::Patience;
use crate::decisions::waiter::OUTAGE;

/// A caller that does not wait for the lock does not wait longer for replicas either: meanwhile nobody else
/// gets it.
const AT_ONCE: Duration = Duration::from_secs(1);
/// A try that has less time than this would only hide the cause that the one before has found.
const SHORTEST_TRY: Duration = Duration::from_millis(250);
/// Between two tries, at first and at last.
const PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// The tries of one caller.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Tries {
    failing_since: Moment,
    pause: Duration,
}

impl Default for Tries {
    fn default() -> Self {
        Self { failing_since: Moment::NEVER, pause: PAUSE }
    }
}

impl Tries {
    /// When to try again after this error, if it may pass in time. Others get the lock meanwhile.
    pub(crate) fn again(
        &mut self,
        error: &Error,
        patience: Patience,
        since: Moment,
        now: Moment,
    ) -> Option<Moment> {
        self.failing_since = self.failing_since.min(now);
        let give_up = match patience {
            Patience::Once(_) => now,
            Patience::For(time) => since + time,
            Patience::Forever => self.failing_since + OUTAGE,
        };
        // A lease that was lost meanwhile may be had again.
        let may_pass = error.is_retryable() || error.loss().is_some();
        let next = now + self.pause;
        if !may_pass || next + SHORTEST_TRY >= give_up {
            return None;
        }
        self.pause = (self.pause * 2).min(LONGEST_PAUSE);
        Some(next)
    }
}

/// Until when replicas may take to have a new lease, if an answer may take so long.
pub(crate) fn deadline(patience: Patience, since: Moment, now: Moment, answer: Duration) -> Moment {
    match patience {
        Patience::Once(_) => patience.deadline(now, now, answer.min(AT_ONCE)),
        _ => patience.deadline(since, now, answer),
    }
}

/// Until when a renewed lease is valid; `None` if the server refused. It fails if too few replicas know of it.
pub(crate) fn enough(replicated: Replicated, wanted: u32) -> Result<Option<Moment>> {
    match replicated.until {
        Some(_) if replicated.count < wanted => Err(too_few(replicated.count, wanted)),
        until => Ok(until),
    }
}

pub(crate) fn too_few(count: u32, wanted: u32) -> Error {
    Error::new(
        ErrorKind::Unavailable,
        format!("only {count} of {wanted} replicas (min_replicas) answered in time"),
        "check INFO replication on the primary: connected_slaves, and their lag; or lower \
         min_replicas",
    )
}
