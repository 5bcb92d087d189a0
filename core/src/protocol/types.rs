//! The types of requests, answers and signals between the engine and a backend.

use std::sync::Arc;
use std::time::Duration;

use super::Restorable;
use super::poll_times::PollPace;
use crate::base::clock::Moment;
use crate::base::detached::Predecessor;
use crate::base::error::{Error, ErrorKind, LossReason};
use crate::base::expiry::{Expiry, StoredToken};
use crate::base::ids::{ListenerId, ServerId};
use crate::base::mode::Mode;
use crate::base::token::Token;

/// The fence and the slot of a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Granted {
    /// The fencing token.
    pub fence: u64,
    /// Which of the lock's slots; 0 if it has none.
    pub slot: u16,
    /// How long the lease lasts without renewal, if it depends on a backend session instead of its
    /// own TTL. Such a lease is renewed until it ends, even if it is meant to expire at its TTL.
    pub lasts: Option<Duration>,
}

impl Granted {
    /// The grant of a lock without slots.
    pub fn alone(fence: u64) -> Self {
        Self::new(fence, 0)
    }

    /// The grant of this slot.
    pub fn new(fence: u64, slot: u16) -> Self {
        Self { fence, slot, lasts: None }
    }
}

/// The number of the engine's connection as a listener: it is notified of a claim's grant unless
/// the claim names another one ([`Claim::listener`]).
pub(crate) const ENGINE: ListenerId = ListenerId(0);

/// One request for a lock, the same through every retry: a backend grants each token only once.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Claim {
    /// The lock's name.
    pub name: Arc<str>,
    /// The owner token: a client that knows it can release the lock. It also says how the lock is
    /// to be held.
    pub token: Token,
    /// How long a lease lasts without renewal, in ms.
    pub ttl_ms: u64,
    /// What `inspect` shows of the holder.
    pub label: Arc<str>,
    /// The place in the queue that this waiter had before it got a new token, and that it asks
    /// for again. 0 for none.
    pub ticket: u64,
    /// The listener that is notified of the grant: 0 for the engine's connection, otherwise a lane
    /// of the caller's thread, event loop or runtime.
    pub listener: ListenerId,
    /// Set if the claim asks Redis for a fixed expiry. Such a claim never joins the queue, and its
    /// TTL only limits the waits for responses.
    pub fixed: Option<Arc<Fixed>>,
    /// Whether the token already holds the lock by an offer, which has a shorter TTL.
    pub follows_offer: bool,
    /// Set if the claim takes this lease over. It then gets the lock in no other way, and never
    /// joins the queue.
    pub adopts: Option<Arc<Predecessor>>,
    /// Whether this renewal is the last one of a lease that another process is to adopt.
    pub is_detached: bool,
    /// Whether the claim writes a job's done marker, which excludes nobody.
    pub is_marker: bool,
    /// Whether the claim is a drop-in's. Its original also locks on a server that can't keep a lock, and
    /// lets a program free the lock by deleting its key.
    pub is_of_drop_in: bool,
    /// The [id](super::Holder::id) of a done marker that this one replaces in one step, if the server
    /// still has it.
    pub supersedes: Option<Arc<str>>,
    /// The grant of the claim's lease, if the client may have to restore it in a recovery pause.
    pub grant: Option<Arc<Restorable>>,
    /// Set if the waiter polls more slowly than usual.
    pub pace: Option<PollPace>,
    /// The claims on further locks that an attempt requests in the same step, in order. They may have
    /// any mode, and only claims on slots may repeat a name. Any other request ignores them.
    pub further_claims: Option<Arc<Vec<Arc<Claim>>>>,
}

/// What Redis stores for a claim with a fixed expiry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fixed {
    pub(crate) value: StoredToken,
    pub(crate) expiry: Expiry,
    /// The fence of a grant that the caller already has, which a cancel must not release; 0 for
    /// none.
    pub(crate) kept_fence: u64,
}

impl Fixed {
    pub(crate) fn new(value: StoredToken, expiry: Expiry) -> Self {
        Self { value, expiry, kept_fence: 0 }
    }
}

/// A request to Redis about the expiry of a lock, if its key has this value.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ExpiryRequest {
    pub(crate) name: Arc<str>,
    pub(crate) value: StoredToken,
    pub(crate) change: Change,
    pub(crate) limit: Limit,
}

/// Keeps a late or retried request from acting on the next holder, who may choose the same value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Limit {
    /// The value alone identifies the lock.
    None,
    /// The request changes nothing yet, and only reads the limit. With an `age_ms` above 0, a lock
    /// that was granted within that time counts as another holder's.
    Read { age_ms: u64 },
    /// A grant with this fence or a greater one counts as another holder's.
    Fence(u64),
}

impl ExpiryRequest {
    pub(crate) fn reads_limit(&self) -> bool {
        matches!(self.limit, Limit::Read { .. })
    }

    /// Whether a second execution has no effect on any lock, also not on another library's.
    pub(crate) fn is_idempotent(&self) -> bool {
        self.reads_limit() || !matches!(self.change, Change::Release | Change::Add { .. })
    }

    /// Whether the request is retried after a lost response. At worst, an addition then counts
    /// twice, which must not shorten the lock.
    pub(crate) fn may_be_retried(&self) -> bool {
        self.reads_limit() || !matches!(self.change, Change::Add { ms: ..0, .. })
    }
}

/// What an [`ExpiryRequest`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Change {
    Check,
    /// Writes the expiry that the lock has, so that WAIT covers the lock.
    Touch,
    Release,
    /// `number` grows with each call of the client. The server ignores a request that arrives late.
    Set {
        expiry: Expiry,
        number: u64,
    },
    /// As `Set`, if the lock has an expiry.
    Replace {
        ms: u64,
        number: u64,
    },
    /// As `Replace`, unless that would shorten the lock.
    Prolong {
        ms: u64,
        number: u64,
    },
    /// Adds `ms` to the expiry. The server recognizes a retry by `number`, if it has a record of
    /// the lock.
    Add {
        ms: i64,
        number: u64,
    },
}

impl Change {
    pub(crate) fn sets_expiry(self) -> bool {
        !matches!(self, Self::Check | Self::Touch | Self::Release)
    }
}

impl Claim {
    /// Keeps the renewals that are still to be sent from restoring the claim's lease.
    pub(crate) fn note_released(&self) {
        if let Some(grant) = &self.grant {
            grant.note_released();
        }
    }

    /// A new claim.
    pub fn new(name: Arc<str>, token: Token, ttl_ms: u64, label: Arc<str>) -> Self {
        Self {
            name,
            token,
            ttl_ms,
            label,
            ticket: 0,
            listener: ENGINE,
            fixed: None,
            follows_offer: false,
            adopts: None,
            is_detached: false,
            is_marker: false,
            is_of_drop_in: false,
            supersedes: None,
            grant: None,
            pace: None,
            further_claims: None,
        }
    }

    /// The claims that an attempt requests together with this one.
    pub(crate) fn further_claims(&self) -> &[Arc<Self>] {
        self.further_claims.as_deref().map_or(&[], Vec::as_slice)
    }

    /// This claim, and then its further claims.
    pub(crate) fn all_claims(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.further_claims().iter().map(|claim| &**claim))
    }

    /// Returns a copy whose cancel keeps the grant with this fence; `None` without a fixed expiry.
    pub(crate) fn keeping_fence(&self, fence: u64) -> Option<Self> {
        let fixed = Fixed { kept_fence: fence, ..Fixed::clone(self.fixed.as_ref()?) };
        Some(Self { fixed: Some(Arc::new(fixed)), ..self.clone() })
    }

    /// The token that the server stores, as text.
    pub(crate) fn owner_token(&self) -> String {
        match &self.fixed {
            Some(fixed) => String::from_utf8_lossy(fixed.value.as_bytes()).into_owned(),
            None => self.token.reveal(),
        }
    }

    /// How long a lease lasts without renewal.
    pub fn ttl(&self) -> Duration {
        Duration::from_millis(self.ttl_ms)
    }

    /// The same claim with a new token, at the place in the queue that the old one had. The engine
    /// is notified of its grant.
    pub(crate) fn with_token(&self, token: Token, ticket: u64) -> Self {
        let token = token.wanting(self.token.mode()).marked_if(self.is_of_drop_in);
        Self { token, ticket, listener: ENGINE, ..self.clone() }
    }
}

/// The state of a claim, as the backend reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Answer {
    /// The claim holds the lock.
    Granted {
        /// The fence and the slot.
        grant: Granted,
        /// Until when the lease is valid by our clock.
        valid_until: Moment,
    },
    /// Another client holds the lock, and the claim is not in the queue.
    Busy {
        /// When to retry: at once if the next request can join the queue, later if the backend has
        /// no queue.
        retry_at: Moment,
    },
    /// The claim waits in the queue.
    Queued {
        /// The ticket of the claim's place; `None` if the answer does not repeat it.
        ticket: Option<u64>,
        /// When to poll, if no signal comes before.
        poll_at: Moment,
        /// Until when the lease is valid if a signal reports a grant.
        granted_until: Moment,
        /// Why the claim has to wait.
        obstacle: Obstacle,
    },
    /// The claim is not in the queue any more. Its token can't be used again.
    Gone,
}

/// The result of an attempt that was served together with its [further
/// claims](Claim::further_claims).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum SetAnswer {
    /// The grant of each claim, and until when its lease is valid. For a caller that waits, the list
    /// ends before the first taken lock. It is never empty.
    Granted(Vec<(Granted, Moment)>),
    /// The lock with this index is taken, so a caller that does not wait has got none.
    Taken(usize),
}

/// What keeps a waiter from a lock. A wait that ends without the lock names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    not(any(feature = "postgres", feature = "model", target_family = "wasm")),
    expect(dead_code, reason = "the feature `postgres` uses it")
)]
pub enum Obstacle {
    /// A holder's lease, which ends.
    Lease,
    /// The lock never becomes free by itself: its holder has set no expiry, or its key is no lock
    /// at all.
    Endless,
    /// On PostgreSQL: the lock has no holder, but the last holder's transaction is still open, or
    /// a polling waiter is first in the queue.
    Transaction,
    /// No lock is granted in the recovery pause after a crash or a fail-over, which ends at this
    /// moment at the latest.
    Pause(Moment),
}

/// How a release ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Released {
    /// Nobody holds the lock now.
    Freed,
    /// The first waiter holds the lock now.
    HandedOn,
    /// The lock was not held with this token.
    NotHeld,
    /// A retry found the lock not held with this token. Either an earlier try has released it, or
    /// the lease was lost.
    Unknown,
}

/// A notification from a backend, which is not the response to a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Signal {
    /// A claim was granted.
    Granted {
        /// The lock's name.
        name: String,
        /// The claim's token.
        token: Token,
        /// The fence and the slot.
        grant: Granted,
    },
    /// A claim of this client is first in the queue of a lock, which it gets only by polling.
    /// If its cancel was lost, the client's other waiters keep it alive, and it blocks them all.
    FirstInQueue {
        /// The lock's name.
        name: String,
        /// The claim's token.
        token: Token,
    },
    /// Signals may have been missed: poll the claims on these locks.
    Poll(Scope),
    /// The connection to the server was lost or replaced. Signals may have been missed, and the
    /// server may have lost its data: poll the claims and renew the leases of these locks.
    Suspect(Scope),
    /// The lease with this token has ended.
    Ended {
        /// The lease's token.
        token: Token,
        /// Why the lease has ended.
        reason: LossReason,
    },
    /// A replaced connection that was kept open has been read for the last time. The server may just
    /// have run attempts on it whose claims were already cancelled: cancel those again.
    LateAttempts(Scope),
    /// This listener is not notified of grants any more.
    ListenerLost(ListenerId),
    /// The shared connection was reopened. This only feeds a metric.
    Reconnected,
}

/// Which locks a signal is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Scope {
    /// The lock with this name.
    Lock(String),
    /// All locks on the server with this number.
    Server(ServerId),
    /// All locks of the client.
    All,
}

/// A function that takes signals. It is called on any thread, and must not block.
pub(crate) type SignalSink = Arc<dyn Fn(Signal) + Send + Sync>;

/// The error of an acquire in a recovery pause with this time `left`. `Busy` would be wrong: every
/// host would skip a job that none of them runs.
pub(crate) fn pause_error(left: Duration) -> Error {
    Error::unavailable(format!(
        "the server has recovered from a crash or a fail-over, and grants no lock for another {} ms",
        left.as_millis()
    ))
    .advise("try again then, or wait longer: in this recovery pause, holders claim their leases back").in_pause(left)
}

/// The error for a full queue. It is retryable, as waiters may leave.
pub(crate) fn queue_full() -> Error {
    Error::new(
        ErrorKind::Backend,
        "the queue is full: it has 10,000 waiters",
        "reduce the callers that wait for one lock, or split the lock into several",
    )
    .retryable()
}

/// The error for a reader of a lock that others hold by slots, or the other way round.
pub(crate) fn mode_conflict(theirs: Mode) -> Error {
    let (theirs, ours) = match theirs {
        Mode::Shared => ("as readers (shared)", "wants one of its slots"),
        _ => ("by its slots", "wants to read it (shared)"),
    };
    Error::invalid(
        format!("other clients hold the lock {theirs}, but this one {ours}"),
        "use the same option (shared or slots) wherever this name is used; choose another name \
         only for another resource",
    )
}

/// The error of a backend that takes no sets, for a request about one. The client sends it none.
#[cfg(any(
    feature = "kubernetes",
    feature = "memory",
    feature = "zookeeper",
    not(target_family = "wasm")
))]
pub(crate) fn no_sets() -> Error {
    Error::new(ErrorKind::Internal, "a backend without sets got a request about one", "report this")
}

/// The error of an answer that can't be parsed.
pub(crate) fn unparsable_reply(what: &str) -> Error {
    Error::new(
        ErrorKind::Backend,
        format!("the server's answer to {what} could not be parsed"),
        "check that the URL names a Redis or Valkey, without a proxy that changes answers",
    )
}

/// The response to a fence refresh, which a client sends while it hands a lock on among its
/// callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FenceRefresh {
    /// A new fence.
    pub fence: u64,
    /// Whether another client waits for the lock.
    pub wanted: bool,
    /// The number of the connection on which the answer came, from 1 on.
    pub connection: u64,
}

/// The result of waiting for replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Replicated {
    /// How many replicas have the lease.
    pub(crate) count: u32,
    /// Until when the lease is valid if `count` reaches `min_replicas`; `None` if the server does
    /// not have the lease.
    pub(crate) until: Option<Moment>,
}
