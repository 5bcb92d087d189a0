//! A backend-independent interface to one lock: its operations and their responses.

use std::fmt;

use fencelock::model::Mode;

/// An owner token, which identifies one acquire.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u8);

/// A client's id. A token belongs to one client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Client(pub u8);

impl Token {
    /// Returns the token's mode. Tokens below 10 are exclusive, and the others cycle through all
    /// modes.
    pub fn mode(self) -> Mode {
        match (self.0, self.0 % 4) {
            (..10, _) | (_, 0) => Mode::Exclusive,
            (_, 1) => Mode::Shared,
            (_, 2) => Mode::Slots(2),
            _ => Mode::Slots(3),
        }
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = match self.mode() {
            Mode::Exclusive => String::new(),
            Mode::Shared => ":r".to_owned(),
            Mode::Slots(count) => format!(":{count}"),
        };
        write!(f, "#{}{suffix}", self.0)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}", self.0)
    }
}

/// The parameters of an acquire. Times are ms.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AcquireParams {
    /// The owner token of the requested lease.
    pub token: Token,
    /// The requesting client.
    pub client: Client,
    /// The TTL of the requested lease.
    pub ttl: i64,
    /// Whether to join the queue if the lock is held.
    pub wait: bool,
    /// The time within which the client must send its next heartbeat.
    pub window: i64,
    /// The ticket of the token's earlier place in the queue, or 0 for a new waiter.
    pub ticket: i64,
    /// Whether the waiter is notified of its grant. Otherwise it must poll for the lock.
    pub is_notified: bool,
    /// The holder's label, which `inspect` shows.
    pub label: &'static str,
}

/// The value of the lock's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Owner {
    /// The token of a lease, or the random value of a lock with a fixed expiry.
    Token(Token),
    /// The value of a foreign client. Our callers may choose it, too.
    Foreign,
}

/// What a request does to the expiry of a lock. Times are ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// Changes nothing, and only reads the remaining time.
    Check,
    /// Rewrites the expiry without changing it.
    Touch,
    /// Frees the lock.
    Release,
    /// Reads the limit for a release, and frees the lock with it. The limit itself is not compared,
    /// as a backend may skip fences.
    ReleaseWithLimit,
    /// Sets the expiry, or removes it for `None`. The last field is the client's request number.
    Set(Option<i64>, Client, u8),
    /// Adds to the remaining time, once for each request number. Number 0 always adds.
    Add(i64, u8),
}

/// An operation on a lock, or an event in its environment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Op {
    /// Moves the clock by this many µs, backwards if negative.
    Clock(i64),
    /// Moves the clock to the next expiry, plus this many µs.
    ToExpiry(i64),
    /// Acquires the lock, or joins its queue.
    Acquire(AcquireParams),
    /// A client's heartbeat: its window, and its waiting tokens with their TTLs.
    Poll(Client, i64, Vec<(Token, i64)>),
    /// Releases the token's lease.
    Release(Token),
    /// Releases the lock, regardless of its holder.
    ForceRelease,
    /// Withdraws an acquire.
    Cancel(Token),
    /// Extends the lease to this many ms from now.
    Extend(Token, i64),
    /// An attempt takes the lock, or claims its offer, with this value and a fixed expiry or none.
    AcquireFixed(Token, Owner, Option<i64>),
    /// Withdraws a fixed-expiry attempt. The flag is `true` if this is its holder's release.
    CancelFixed(Token, bool),
    /// Changes the expiry, if the lock has this value.
    Expire(Owner, Change),
    /// Reads the holder and the number of waiters.
    Inspect,
    /// A client subscribes to grant notifications, or unsubscribes.
    Listen(Client, bool),
    /// The backend loses all its data.
    Forget,
    /// The backend loses the record of the last grant.
    ForgetRecord,
    /// A foreign client acquires the lock if it is free, for this many ms or without expiry.
    ForeignTake(Option<i64>),
    /// The foreign client releases the lock.
    ForeignRelease,
    /// The holder's key is deleted.
    Delete,
}

/// The holder's state, as other clients see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct HolderState {
    /// The holder's remaining time in ms: −1 without expiry, and −2 if the lock is free.
    pub remaining: i64,
    /// Whether the holder is a foreign client.
    pub foreign: bool,
}

/// The status of one token in the response to a poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TokenStatus {
    /// The token holds the lock, with this fence.
    Held(i64),
    /// The token is queued behind this many waiters.
    Queued(i64),
    /// The token neither holds the lock nor waits for it.
    Gone,
}

/// The response to an [`Op`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// The operation has no result.
    Nothing,
    /// Acquired, with this fence.
    Held(i64),
    /// Acquired with a fixed expiry: the fence, and the time left as in [`HolderState`].
    Fixed(i64, i64),
    /// The time left after a change, as in [`HolderState`]; −2 if the lock has another value.
    Remaining(i64),
    /// The lock is held in a mode that is incompatible with the request's.
    OtherKind,
    /// The lock is taken, and the caller did not want to wait.
    Busy(HolderState),
    /// This lock is the first taken one of a set, whose caller did not want to wait.
    Taken,
    /// The caller is in the queue.
    Queued {
        /// The number of waiters ahead of the caller.
        rank: i64,
        /// The number that orders the caller in the queue.
        ticket: i64,
        /// The holder's state.
        holder_state: HolderState,
    },
    /// The response to a poll, with a status for each token.
    Polled(HolderState, Vec<TokenStatus>),
    /// The token did not hold the lock, so nothing was released.
    NotHeld,
    /// The lock was released, and is now free.
    Freed,
    /// The lock was released, and granted to the next waiter.
    HandedOn,
    /// A cancel found nothing.
    NothingToCancel,
    /// A cancel removed the token from the queue.
    LeftQueue,
    /// A cancel found that the token held the lock, and released it.
    PassedOn,
    /// Whether the lease was extended.
    Extended(bool),
    /// The response to an inspection.
    Inspected {
        /// The holder's state.
        holder_state: HolderState,
        /// The fence, TTL and label of the holder's grant, if it is on record.
        grant: Option<(i64, i64, String)>,
        /// The number of waiters.
        waiters: i64,
    },
    /// Whether a foreign client's operation succeeded.
    Foreign(bool),
}

/// The notification of a grant to a waiter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Notification {
    /// The client that was notified.
    pub client: Client,
    /// The token that was granted the lock.
    pub token: Token,
    /// The grant's fence.
    pub fence: i64,
    /// The lease's length in ms.
    pub ttl: i64,
}

/// The optional behaviour of a backend. Operations that it lacks are not generated.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is there or not, whatever the others are")]
pub struct Features {
    /// [`Op::ForeignTake`], [`Op::ForeignRelease`].
    pub foreign_clients: bool,
    /// [`Op::AcquireFixed`], [`Op::CancelFixed`], [`Op::Expire`].
    pub fixed_expiries: bool,
    /// [`Op::ForgetRecord`], [`Op::Delete`].
    pub eviction: bool,
    /// [`Op::Forget`].
    pub data_loss: bool,
    /// Whether a client counts as alive only while it is subscribed. Enables [`Op::Listen`].
    pub listeners: bool,
    /// Whether the backend supports waiters that poll for their grants, and get no notification.
    pub polling_waiters: bool,
    /// Whether every fence is exactly max(last + 1, time in µs), even after an abandoned grant.
    pub exact_fences: bool,
    /// Whether the backend's clock may be set back.
    pub clock_steps_back: bool,
    /// Whether a queue expires after 120 s without a heartbeat. Otherwise dead waiters stay until
    /// they reach its head.
    pub queues_expire: bool,
}

impl Features {
    /// The features of the Redis backend.
    pub const REDIS: Self = Self {
        foreign_clients: true,
        fixed_expiries: true,
        eviction: true,
        data_loss: true,
        listeners: true,
        polling_waiters: true,
        exact_fences: false,
        clock_steps_back: true,
        queues_expire: true,
    };
}

/// One lock in a backend under test.
pub trait LockBackend {
    /// Returns the backend's optional behaviour.
    fn features(&self) -> Features;

    /// Sets the clock, in µs since 1970. Anything that has expired by then is gone for good.
    fn set_clock(&mut self, now_us: i64);

    /// Executes an operation other than a clock step. Returns its response and the grant
    /// notifications.
    fn step(&mut self, op: &Op) -> (Response, Vec<Notification>);

    /// Returns the slot of the token's last grant.
    fn slot(&self, _token: Token) -> u16 {
        0
    }
}
