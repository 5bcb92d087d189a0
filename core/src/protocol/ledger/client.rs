//! Serves the requests of one client by transactions on a store.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::{
    AcquireRequest, ClaimStatus, Grant, HolderRecord, Ledger, QueuePosition, Requester,
    TransactionError,
};
use crate::base::clock::{Moment, valid_until};
use crate::base::error::{Error, ErrorKind};
use crate::base::expiry::{ExpirySupport, needs_redis};
use crate::base::options::ClientOptions;
use crate::base::token::Token;
use crate::protocol::poll_times::{at_expiry, heartbeat, window};
use crate::protocol::{
    Answer, Capabilities, Claim, FenceRefresh, Holder, Inspection, Obstacle, Released, Request,
    Response, Signal, mode_conflict, queue_full,
};

/// The operations of a store that a [`Client`] needs to serve one request.
pub(crate) trait Transactions {
    type Error: TransactionError;

    /// Returns the current time. No transaction that begins afterwards has an earlier one.
    fn now(&self) -> Moment;

    /// Runs a transaction, and notifies the waiters that were granted a lock in it.
    ///
    /// `work` gets the name of this process. It runs again if it assumed that a process was alive
    /// which has ended.
    fn transact<T>(
        &mut self,
        work: impl Fn(&mut Ledger<'_, Self::Error>, &str) -> Result<T, Self::Error>,
    ) -> Result<T, Self::Error>;

    /// Notifies a holder that its lease was ended by force.
    fn notify_ended(&mut self, holder: &HolderRecord);

    /// Has the client's waiters poll at once when one of these processes ends.
    fn watch(&mut self, _processes: &[String]) {}

    fn handle_failed_release(&mut self, _error: &Self::Error) {}
}

/// Returns the capabilities of a ledger's store. `name` identifies the backend in measurements.
pub(crate) fn capabilities(name: &'static str) -> Capabilities {
    Capabilities {
        name,
        lingers: true,
        expiries: ExpirySupport::Lease,
        inspects_in_bulk: false,
        expires_leases: true,
        max_set_size: 1,
        check_options: |_| Ok(()),
    }
}

/// One client of a store.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) id: String,
    prefix: String,
    jitter: AtomicU64,
}

impl Client {
    pub(crate) fn new(id: String, options: &ClientOptions) -> Self {
        Self { id, prefix: options.prefix.clone().unwrap_or_default(), jitter: AtomicU64::new(0) }
    }

    /// The signal for a grant to one of this client's waiters. The store knows the lock's name with
    /// the client's prefix, and the waiter without.
    pub(crate) fn signal(&self, grant: &Grant) -> Signal {
        let name = grant.name.strip_prefix(&self.prefix).unwrap_or(&grant.name).to_owned();
        Signal::Granted { name, token: grant.token, grant: grant.granted }
    }

    pub(crate) fn serve<S: Transactions>(
        &self,
        store: &mut S,
        request: &Request,
    ) -> Result<Response, S::Error> {
        let name = &self.key(request.lock().unwrap_or_default());
        Ok(match request {
            Request::Connect | Request::Drain => Response::Done,
            Request::Info => Response::Info(Vec::new()),
            Request::Attempt { claim, queue } => {
                Response::Attempt(self.attempt(store, name, claim, *queue)?)
            }
            Request::Poll { claims } => Response::Poll(self.poll(store, name, claims)?),
            Request::Withdraw { claim } => {
                store.transact(|ledger, _| ledger.cancel(name, &claim.token))?;
                Response::Done
            }
            // No response is lost here: a release is retried only if it was not carried out.
            Request::Release { claim } | Request::RetryRelease { claim } => {
                Response::Released(release(store, name, &claim.token)?)
            }
            Request::Extend { claims } => self.extend(store, claims)?,
            Request::FenceRefresh { claim } => {
                let refreshed = store
                    .transact(|ledger, _| ledger.refresh_fence(name, &claim.token, claim.ttl_ms))?;
                // The connection number is constant, as a store can't lose a fence and keep its
                // lease: a replaced file takes its leases with it.
                Response::FenceRefresh(refreshed.map(|(fence, wanted)| FenceRefresh {
                    fence,
                    wanted,
                    connection: 1,
                }))
            }
            Request::LetLapse { claim } => {
                store.transact(|ledger, _| ledger.let_lapse(name, &claim.token))?;
                Response::Done
            }
            Request::Inspect { name } | Request::InspectOwn { name } | Request::Follow { name } => {
                Response::Inspection(self.inspect(store, name)?)
            }
            Request::InspectAll { names } => {
                let seen = names.iter().map(|name| self.inspect(store, name));
                Response::Inspections(seen.collect::<Result<_, _>>()?)
            }
            Request::Waiters { .. } => {
                Response::Waiters(store.transact(|ledger, _| ledger.waiters(name))?)
            }
            Request::Names(_) => {
                Response::Names(store.transact(|ledger, _| ledger.tables.names())?)
            }
            Request::ForceRelease { .. } => force_release(store, name, None)?,
            Request::ReleaseHolder { holder, .. } => force_release(store, name, Some(holder))?,
            Request::Expire(_) => return Err(needs_redis("an expiry that the server owns").into()),
            Request::ReleaseAll { .. } | Request::ExpireAll { .. } => {
                return Err(crate::protocol::no_sets().into());
            }
            Request::Replicate { .. } => return Err(without_replicas().into()),
        })
    }

    fn key(&self, name: &str) -> String {
        [&self.prefix, name].concat()
    }

    fn jitter(&self, now: Moment) -> f64 {
        // Multiples of the golden ratio, modulo 1, are spread evenly, so no random generator is
        // needed.
        let step = self.jitter.fetch_add(1, Ordering::Relaxed) ^ now.nanos();
        (f64::from(u32::try_from(step & 0xFFFF).unwrap_or(0)) * 0.618_034).fract()
    }

    /// Converts a claim's status into an answer. `sent` is when its request began.
    fn status_to_answer<S: Transactions>(
        &self,
        store: &mut S,
        claim: &Claim,
        sent: Moment,
        status: ClaimStatus,
    ) -> Result<Answer, S::Error> {
        let until = valid_until(sent, claim.ttl());
        Ok(match status {
            ClaimStatus::Held(grant) => Answer::Granted { grant, valid_until: until },
            ClaimStatus::OtherKind(theirs) => return Err(mode_conflict(theirs).into()),
            // Let the caller retry at once: its next request joins the queue.
            ClaimStatus::Busy { .. } => Answer::Busy { retry_at: store.now() },
            ClaimStatus::Gone => Answer::Gone,
            ClaimStatus::Queued(QueuePosition { rank, ticket, remaining, ahead }) => {
                store.watch(&ahead);
                let now = store.now();
                let remaining = Duration::from_nanos(remaining.unwrap_or(0));
                let after = heartbeat(claim.ttl(), self.jitter(now));
                let after = at_expiry(remaining, rank).map_or(after, |expiry| after.min(expiry));
                Answer::Queued {
                    ticket: Some(ticket),
                    poll_at: now + after,
                    granted_until: until,
                    obstacle: Obstacle::Lease,
                }
            }
            ClaimStatus::Full => return Err(queue_full().into()),
        })
    }

    fn attempt<S: Transactions>(
        &self,
        store: &mut S,
        name: &str,
        claim: &Claim,
        queue: bool,
    ) -> Result<Answer, S::Error> {
        let Claim { token, ttl_ms, ticket, .. } = *claim;
        let request = AcquireRequest { name, token, ttl_ms, label: &claim.label, ticket };
        let sent = store.now();
        let status = store.transact(|ledger, process| {
            if let Some(old) = &claim.adopts {
                return ledger.adopt(request, old, process);
            }
            if let Some(old) = &claim.supersedes {
                return ledger.supersede(request, old);
            }
            let requester = Requester { client: &self.id, process };
            ledger.acquire(request, queue, requester, window_ns(claim.ttl()))
        })?;
        self.status_to_answer(store, claim, sent, status)
    }

    fn poll<S: Transactions>(
        &self,
        store: &mut S,
        name: &str,
        claims: &[Arc<Claim>],
    ) -> Result<Vec<Answer>, S::Error> {
        let Some(longest) = claims.iter().map(|claim| claim.ttl()).max() else {
            return Ok(Vec::new());
        };
        let waiters: Vec<_> = claims.iter().map(|claim| (claim.token, claim.ttl_ms)).collect();
        let sent = store.now();
        let statuses = store.transact(|ledger, process| {
            let requester = Requester { client: &self.id, process };
            ledger.poll(name, requester, window_ns(longest), &waiters)
        })?;
        let each = claims.iter().zip(statuses);
        each.map(|(claim, status)| self.status_to_answer(store, claim, sent, status)).collect()
    }

    fn extend<S: Transactions>(
        &self,
        store: &mut S,
        claims: &[Arc<Claim>],
    ) -> Result<Response, S::Error> {
        let sent = store.now();
        store.transact(|ledger, _| {
            let mut extended = Vec::with_capacity(claims.len());
            for claim in claims {
                let held = ledger.extend(&self.key(&claim.name), &claim.token, claim.ttl_ms)?;
                extended.push((claim.clone(), Ok(held.then(|| valid_until(sent, claim.ttl())))));
            }
            Ok(Response::Extended(extended))
        })
    }

    fn inspect<S: Transactions>(&self, store: &mut S, name: &str) -> Result<Inspection, S::Error> {
        let key = self.key(name);
        let (seen, waiters) = store.transact(|ledger, _| ledger.inspect(&key))?;
        let holders = seen.into_iter().map(|seen| Holder {
            id: seen.token.holder_id(),
            foreign: false,
            fence: Some(seen.granted.fence),
            ttl: Some(Duration::from_millis(seen.ttl_ms)),
            remaining: Some(Duration::from_nanos(seen.remaining)),
            held: seen.held,
            label: seen.label,
            slot: seen.granted.slot,
            seen_at: Some(seen.seen_at),
        });
        Ok(Inspection::new(name.to_owned(), holders.collect(), waiters))
    }
}

/// Releases the lock. If the transaction runs again, the first run has already released the token,
/// so its result counts, and the second run only grants the lock to further waiters.
fn release<S: Transactions>(
    store: &mut S,
    name: &str,
    token: &Token,
) -> Result<Released, S::Error> {
    let first = Cell::new(None);
    let released = store.transact(|ledger, _| {
        let released = match first.get() {
            Some(released) => ledger.grant_free(name).map(|()| released)?,
            None => ledger.release(name, token)?,
        };
        first.set(Some(released));
        Ok(released)
    });
    released.inspect_err(|error| store.handle_failed_release(error))
}

/// Ends the leases of all holders, or only the one with this `id`. They are looked up first, and
/// then released by their tokens: a transaction that is repeated must not end the next holder's
/// lease.
fn force_release<S: Transactions>(
    store: &mut S,
    name: &str,
    id: Option<&str>,
) -> Result<Response, S::Error> {
    let (mut holders, _) = store.transact(|ledger, _| ledger.inspect(name))?;
    holders.retain(|holder| id.is_none_or(|id| id == holder.token.holder_id()));
    for holder in &holders {
        release(store, name, &holder.token)?;
        store.notify_ended(holder);
    }
    Ok(Response::forced(!holders.is_empty()))
}

fn window_ns(ttl: Duration) -> u64 {
    u64::try_from(window(ttl).as_nanos()).unwrap_or(u64::MAX)
}

fn without_replicas() -> Error {
    Error::new(
        ErrorKind::Unsupported,
        "min_replicas works only on Redis",
        "leave it out: a store without a server has no replicas",
    )
}
