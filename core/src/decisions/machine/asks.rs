//! What a machine asks of the servers that have its locks, and what comes back.

use std::sync::Arc;
use std::time::Duration;

use super::attempts::Caller;
use crate::backend::{
    Answer, Claim, ExpiryRequest, Inspection, Released, Replicated, Scope, Turn, not_understood,
};
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::decisions::wait_table::Task;

/// What the host has to do.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) enum Order {
    /// Ask this, and say what was [answered](super::Machine::answered): soon after the deadline at the latest.
    Ask {
        /// Its number, which is even.
        request: u64,
        purpose: Purpose,
        ask: Ask,
        deadline: Moment,
    },
    /// Nobody waits for the answer to this attempt any more.
    Forget(u64),
    /// Give this attempt up: undo it behind itself. This purpose hears of it if that fails.
    GiveUp { request: u64, purpose: Purpose },
    /// Close every connection, and say when they [are](super::Machine::has_shut).
    Shut { until: Moment },
}

/// A question to the server that has the locks.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) enum Ask {
    /// Take the lock if it is free. If not, join the queue where `queue` is set.
    Attempt { claim: Arc<Claim>, queue: bool },
    /// How claims in the queue of one lock stand.
    Poll { claims: Vec<Arc<Claim>> },
    /// Leave the queue, and hand the lock on if it was granted meanwhile.
    Withdraw { claim: Arc<Claim> },
    /// Give the lock back.
    Release { claim: Arc<Claim> },
    /// Renew leases. Each may be answered by itself.
    Extend { claims: Vec<Arc<Claim>> },
    /// The same, and wait until so many replicas know of it.
    Replicate { claims: Vec<Arc<Claim>>, wanted: u32 },
    /// A new fence, and whether somebody else waits.
    Turn { claim: Arc<Claim> },
    /// Have a lease that nobody renews any more last until its TTL is over, or for a longer one, also if this process
    /// ends before.
    LetLapse { claim: Arc<Claim>, keep: Option<Duration> },
    /// The holders, and the number of waiters.
    Inspect { name: Arc<str> },
    /// End whatever holds it.
    ForceRelease { name: Arc<str> },
    /// The same, if its one holder has this id.
    ReleaseHolder { name: Arc<str>, holder: Arc<str> },
    /// Check, change or end the expiry of a lock by its value.
    Expire(Arc<ExpiryRequest>),
}

impl Ask {
    /// The lock that it is about.
    pub(crate) fn lock(&self) -> Option<&str> {
        match self {
            Self::Attempt { claim, .. }
            | Self::Withdraw { claim }
            | Self::Release { claim }
            | Self::LetLapse { claim, .. }
            | Self::Turn { claim } => Some(&claim.name),
            Self::Poll { claims } | Self::Extend { claims } | Self::Replicate { claims, .. } => {
                claims.first().map(|claim| &*claim.name)
            }
            Self::Inspect { name }
            | Self::ForceRelease { name }
            | Self::ReleaseHolder { name, .. } => Some(name),
            Self::Expire(request) => Some(&request.name),
        }
    }
}

/// What something is asked for.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) enum Purpose {
    /// The first attempt of who wants a lock.
    Attempt { caller: Caller, claim: Arc<Claim> },
    /// To undo one that was given up.
    Undo { claim: Arc<Claim> },
    /// To go on with waits.
    Wait { name: Arc<str>, task: Task },
    /// To have replicas know of a new lease.
    Replicate { caller: Caller, lease: u32 },
    /// To find out about the mark of a job that is to run under this lease.
    Mark { caller: Caller, lease: u32 },
    /// To keep a lock that lingers.
    Turn { lock: u32, lease: u32, sent: Moment },
    /// To renew leases, which so many replicas are to know of.
    Renew { wanted: u32 },
    /// To release a lease for its holder.
    Release { lease: u32 },
    /// To leave a lock taken, which a call may wait for.
    LetLapse { call: Option<u32> },
    /// To end the lease that an acquire replaces.
    Replace { caller: Caller },
    /// To go on with a call by token.
    Token { call: u32 },
    /// To do something in the background.
    Chore(u32),
}

/// What was answered.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) enum Answered {
    /// It was done, and there is nothing more to say.
    Done,
    Attempt(Answer),
    Poll(Vec<Answer>),
    Released(Released),
    /// Until when each lease is valid now; `None` where it was refused.
    Extended(Vec<(Arc<Claim>, Result<Option<Moment>>)>),
    Replicated(Vec<(Arc<Claim>, Result<Replicated>)>),
    /// `None` if the lock is not held any more.
    Turn(Option<Turn>),
    Seen(Inspection),
    /// Until when the lock is held; `None` if its key has another value.
    Expiry(Option<Moment>),
}

/// What a machine has to know of the servers.
pub(crate) trait Servers {
    /// Whether a lock is among those that a signal is about.
    fn is_in(&self, lock: &str, scope: &Scope) -> bool;

    /// Why a lease that was `confirmed` at some time is refused now.
    fn why_refused(&self, lock: &str, confirmed: Moment) -> LossReason;
}

/// How a release went.
pub(crate) fn how_released(answer: Result<Answered>) -> Result<Released> {
    match answer {
        Ok(Answered::Released(released)) => Ok(released),
        answer => Err(why(answer)),
    }
}

/// The error of an answer that is none.
pub(crate) fn why<T>(answer: Result<T>) -> Error {
    answer.err().unwrap_or_else(|| not_understood("a request"))
}
