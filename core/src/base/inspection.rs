//! A lock and its holders, as an observer sees them.

use std::time::Duration;

/// A lock as an observer sees it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Inspection {
    /// The lock's name.
    pub name: String,
    /// The holders, 100 at most; empty if the lock is free. An exclusive lock has one holder at
    /// most.
    pub holders: Vec<Holder>,
    /// The first holder, and so the only one of an exclusive lock; `None` if the lock is free.
    pub holder: Option<Holder>,
    /// The number of waiters in the queue. Dead waiters count until they are noticed.
    pub waiters: u64,
    /// Whether Redis had lost the lock's key, and the eviction guard has rebuilt it.
    pub is_rebuilt: bool,
}

impl Inspection {
    pub(crate) fn new(name: String, holders: Vec<Holder>, waiters: u64) -> Self {
        Self { name, holder: holders.first().cloned(), holders, waiters, is_rebuilt: false }
    }
}

/// A current holder of a lock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Holder {
    /// A short hash of the owner token, the same for the whole lease. It is not the token.
    pub id: String,
    /// Whether the holder is a client of another library.
    pub foreign: bool,
    /// The lease's fencing token; `None` for a foreign holder.
    pub fence: Option<u64>,
    /// The lease's TTL; `None` for a foreign holder.
    pub ttl: Option<Duration>,
    /// The time until the lease ends if it is not renewed; `None` if it has no end, and for a
    /// foreign holder on `ZooKeeper`.
    pub remaining: Option<Duration>,
    /// The time since the lock was granted, by the server's clock; on `ZooKeeper`, by the
    /// difference to ours, and to within a second. A lock that [lingers](crate::Lock::linger)
    /// counts from its last fence. `None` for a foreign holder, and if the clock was set back.
    pub held: Option<Duration>,
    /// The holder's label; by default its host and process.
    pub label: String,
    /// The holder's [slot](crate::Lock::slots); 0 for a lock without slots.
    pub slot: u16,
    /// The server's time at the inspection, in µs since 1970; `None` on `ZooKeeper`.
    pub(crate) seen_at: Option<u64>,
}
