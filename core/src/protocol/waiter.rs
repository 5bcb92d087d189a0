//! A waiter as an observer sees it.

use std::time::Duration;

/// How many waiters of a lock are shown at most.
pub(crate) const WAITERS_SHOWN: usize = 100;

/// A client's place in the queue of a lock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Waiter {
    /// A short hash of the owner token. As a holder, the waiter has the same
    /// [`id`](crate::Holder::id).
    pub id: String,
    /// The waiter's label; by default its host and process.
    pub label: String,
    /// The time since the waiter joined the queue, by the server's clock; on `ZooKeeper`, by the
    /// difference to ours. `None` if the clock was set back.
    pub waited: Option<Duration>,
}
