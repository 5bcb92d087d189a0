//! The requests that every backend serves, and their responses.

use std::sync::Arc;

use super::{
    Answer, Change, Claim, ExpiryRequest, FenceRefresh, Inspection, Released, Replicated,
    SetAnswer, Waiter, unparsable_reply,
};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::expiry::Expiry;

/// The names that a listing wants. A backend may return others, too.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) struct NameFilter {
    /// A pattern with the wildcards `*` and `?`, for a name without the client's prefix.
    pub(crate) pattern: Box<str>,
    /// Names with this suffix are not wanted.
    pub(crate) skipped_suffix: Option<&'static str>,
}

impl NameFilter {
    /// The filter that wants every name.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn all() -> Arc<Self> {
        Arc::new(Self { pattern: "*".into(), skipped_suffix: None })
    }
}

/// A request to the server that has the locks.
///
/// A request without a response by its deadline fails with `Unavailable`. If that error is
/// ambiguous, the server may still have carried the request out.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) enum Request {
    /// Connects, as far as that is possible without knowing a lock.
    Connect,
    /// Takes the lock if it is free. Otherwise joins the queue, if `queue` is set. Idempotent per
    /// token. A claim that [adopts](Claim::adopts) a lease is `Busy` unless that lease is valid.
    ///
    /// With [further claims](Claim::further_claims), the response is [`Response::Set`]. It is
    /// [`Response::Attempt`] if the claim has joined the queue, or if the further claims were
    /// ignored.
    Attempt { claim: Arc<Claim>, queue: bool },
    /// Returns the state of claims in one lock's queue, and serves as their heartbeat.
    Poll { claims: Vec<Arc<Claim>> },
    /// Leaves the queue, and hands the lock on if it was granted meanwhile.
    Withdraw { claim: Arc<Claim> },
    /// Releases the lock, and grants it to the first live waiter.
    Release { claim: Arc<Claim> },
    /// Repeats a release whose response was lost: a lock that is not held gives [`Released::Unknown`].
    RetryRelease { claim: Arc<Claim> },
    /// Does what `Release` does for each claim, in order, by one request to the server. The response
    /// is [`Response::Each`].
    ReleaseAll { claims: Vec<Arc<Claim>> },
    /// Renews leases. The response may come in parts.
    Extend { claims: Vec<Arc<Claim>> },
    /// Renews leases, and waits until `wanted` replicas have them. The response may come in parts.
    Replicate { claims: Vec<Arc<Claim>>, wanted: u32 },
    /// Asks for a new fence, and whether another client waits, for a lock that lingers.
    FenceRefresh { claim: Arc<Claim> },
    /// Makes a lease that is no longer renewed last until its TTL ends, even if this process exits
    /// first. On `ZooKeeper`, the claim's TTL is the time that is left, and an exit ends it.
    LetLapse { claim: Arc<Claim> },
    /// Returns the holders, and the number of waiters.
    Inspect { name: Arc<str> },
    /// As `Inspect`, for a holder that is about to renew its lease by token. Like that renewal, it
    /// may overtake a burst on a spare connection.
    InspectOwn { name: Arc<str> },
    /// As `Inspect`, for a caller that asks several times a second. A backend that watches the lock
    /// may respond from memory.
    Follow { name: Arc<str> },
    /// Inspects several locks by one request, if [`Capabilities::inspects_in_bulk`].
    ///
    /// [`Capabilities::inspects_in_bulk`]: super::Capabilities::inspects_in_bulk
    InspectAll { names: Vec<Arc<str>> },
    /// Returns the first waiters of a lock, in the order of its queue.
    Waiters { name: Arc<str> },
    /// Returns the names, with the client's prefix, of the locks that may be held or waited for.
    Names(Arc<NameFilter>),
    /// Returns the name of each server, and its human-readable report about itself.
    Info,
    /// Ends whatever holds the lock. Never retried, as that could end the next holder's lease.
    ForceRelease { name: Arc<str> },
    /// As `ForceRelease`, but only if the lock's one holder has this id.
    ReleaseHolder { name: Arc<str>, holder: Arc<str> },
    /// Checks, changes or ends the expiry of a lock by its value. Never retried.
    Expire(Arc<ExpiryRequest>),
    /// Does what `Expire` does for several locks, by one request to the server. All have the same
    /// change, and either all or none of them read their limit. The response is [`Response::Each`].
    ///
    /// A new expiry is set for all locks or for none. If one lock is not held, each result is that
    /// of a lock that is not held. Only a server that can shorten a lock again may fall back on
    /// single requests, whose results then differ.
    ExpireAll { requests: Vec<Arc<ExpiryRequest>> },
    /// Waits until the server has answered the withdrawal of every cancelled attempt.
    Drain,
}

/// The response to a [`Request`].
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) enum Response {
    /// The request succeeded, and has no result.
    Done,
    /// The attempt was cancelled before it was sent.
    Unsent,
    Attempt(Answer),
    Set(SetAnswer),
    Poll(Vec<Answer>),
    Released(Released),
    /// The new end of each lease; `None` if the server refused to renew it.
    Extended(Vec<(Arc<Claim>, Result<Option<Moment>>)>),
    Replicated(Vec<(Arc<Claim>, Result<Replicated>)>),
    /// `None` if the lock is not held any more.
    FenceRefresh(Option<FenceRefresh>),
    Inspection(Inspection),
    Inspections(Vec<Inspection>),
    Waiters(Vec<Waiter>),
    Names(Vec<String>),
    Info(Vec<(String, String)>),
    /// Until when the lock is held; `None` if its key has another value.
    Expiry(Option<Moment>),
    /// The limit for a change or a release by value; `None` if the lock's key has another value.
    Limit(Option<u64>),
    /// A lock of an `ExpireAll` has its new expiry, and is held `until` then. `before` is the time
    /// that it had left.
    Changed {
        until: Moment,
        before: Expiry,
    },
    /// One result for each lock of a `ReleaseAll` or an `ExpireAll`, in their order.
    Each(Vec<Result<Self>>),
}

impl Request {
    /// Renews leases, which must reach `wanted` replicas.
    pub(crate) fn renewal(claims: Vec<Arc<Claim>>, wanted: u32) -> Self {
        if wanted == 0 { Self::Extend { claims } } else { Self::Replicate { claims, wanted } }
    }

    /// The claims of the leases that the request renews.
    pub(crate) fn renewed(&self) -> &[Arc<Claim>] {
        match self {
            Self::Extend { claims } | Self::Replicate { claims, .. } => claims,
            _ => &[],
        }
    }

    /// The lock that the request is about.
    pub(crate) fn lock(&self) -> Option<&str> {
        self.lock_name().map(|name| &**name)
    }

    /// As [`lock`](Self::lock), for a caller that keeps the name.
    pub(crate) fn lock_name(&self) -> Option<&Arc<str>> {
        match self {
            Self::Attempt { claim, .. }
            | Self::Withdraw { claim }
            | Self::Release { claim }
            | Self::RetryRelease { claim }
            | Self::LetLapse { claim }
            | Self::FenceRefresh { claim } => Some(&claim.name),
            Self::Poll { claims }
            | Self::ReleaseAll { claims }
            | Self::Extend { claims }
            | Self::Replicate { claims, .. } => claims.first().map(|claim| &claim.name),
            Self::Inspect { name }
            | Self::InspectOwn { name }
            | Self::Follow { name }
            | Self::Waiters { name }
            | Self::ForceRelease { name }
            | Self::ReleaseHolder { name, .. } => Some(name),
            Self::Expire(request) => Some(&request.name),
            Self::ExpireAll { requests } => requests.first().map(|request| &request.name),
            Self::Connect | Self::InspectAll { .. } | Self::Names(_) | Self::Info | Self::Drain => {
                None
            }
        }
    }

    /// The locks of a request about a set, without the [first](Self::lock).
    pub(crate) fn further_locks(&self) -> impl Iterator<Item = &Arc<str>> {
        let claims = match self {
            Self::Attempt { claim, .. } => claim.further_claims(),
            Self::ReleaseAll { claims } => claims.get(1..).unwrap_or_default(),
            _ => &[],
        };
        let expiries = self.expiries().iter().skip(1).map(|request| &request.name);
        claims.iter().map(|claim| &claim.name).chain(expiries)
    }

    /// What an `Expire` or an `ExpireAll` does to each of its locks.
    pub(crate) fn expiries(&self) -> &[Arc<ExpiryRequest>] {
        match self {
            Self::Expire(request) => std::slice::from_ref(request),
            Self::ExpireAll { requests } => requests,
            _ => &[],
        }
    }

    /// As [`expiries`](Self::expiries), for a change.
    pub(crate) fn expiries_mut(&mut self) -> &mut [Arc<ExpiryRequest>] {
        match self {
            Self::Expire(request) => std::slice::from_mut(request),
            Self::ExpireAll { requests } => requests,
            _ => &mut [],
        }
    }

    /// Whether the request frees its locks for their holder.
    pub(crate) fn is_release(&self) -> bool {
        matches!(self, Self::Release { .. } | Self::RetryRelease { .. } | Self::ReleaseAll { .. })
            || self.expiries().first().is_some_and(|request| request.change == Change::Release)
    }

    /// The response if the request fails as a whole. A renewal reports the error for each lease.
    pub(crate) fn failed(&self, error: Error) -> Result<Response> {
        match self {
            Self::Extend { claims } => Ok(Response::Extended(each_failed(claims, &error))),
            Self::Replicate { claims, .. } => Ok(Response::Replicated(each_failed(claims, &error))),
            _ => Err(error),
        }
    }
}

fn each_failed<T>(claims: &[Arc<Claim>], error: &Error) -> Vec<(Arc<Claim>, Result<T>)> {
    claims.iter().map(|claim| (claim.clone(), Err(error.clone()))).collect()
}

impl Response {
    /// The response to a forced release.
    pub(crate) fn forced(found_holder: bool) -> Self {
        Self::Released(if found_holder { Released::Freed } else { Released::NotHeld })
    }
}

/// Extracts the outcome of a release from its response.
pub(crate) fn release_outcome(response: Result<Response>) -> Result<Released> {
    match response {
        Ok(Response::Released(released)) => Ok(released),
        response => Err(why(response)),
    }
}

/// The error of a response that failed, or is of the wrong kind.
pub(crate) fn why<T>(response: Result<T>) -> Error {
    response.err().unwrap_or_else(|| unparsable_reply("a request"))
}
