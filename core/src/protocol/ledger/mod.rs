//! The rules of the stores without a server, `file:` and `memory:`.
//!
//! A [`Ledger`] does to a store's [`Tables`] what the Redis script of the same name does on a
//! server (`protocol/redis/README.md`, "Scripts"), inside one transaction. The caller gives the
//! time and says which processes have ended. A [`Client`] turns requests into such transactions.

mod client;
mod lock;
mod queue;
mod sharers;
mod tables;
mod types;

use std::ops::ControlFlow;
use std::time::Duration;

use rustc_hash::FxHashSet;

pub(crate) use self::client::{Client, Transactions, capabilities};
use self::queue::TIDY_LIMIT;
pub(crate) use self::tables::{
    LeaseRow, SharerSummary, Tables, TransactionError, WaiterRow, WaiterVisitor,
};
pub(crate) use self::types::Requester;
pub use self::types::{AcquireRequest, ClaimStatus, Grant, HolderRecord, QueuePosition};
use super::{Granted, Mode, Released};
use crate::base::detached::Predecessor;
use crate::base::token::Token;

/// How many holders of a lock an observer sees at most.
const MAX_HOLDERS_SHOWN: usize = 100;

/// Applies the rules of locking to a store's tables, within one transaction.
pub(crate) struct Ledger<'a, E> {
    tables: &'a mut dyn Tables<E>,
    /// The boot clock, in ns.
    now: i64,
    /// The Unix time in µs, from which fencing tokens are derived.
    micros: i64,
    pub(crate) processes: Processes<'a>,
    /// Whether every waiter's process counts as alive. A release sets this to save the checks, as
    /// nearly all are alive. A grant to a process that has ended is revoked afterwards.
    assume_alive: bool,
    /// The waiters that were granted a lock, to be notified after the commit.
    pub(crate) granted: Vec<Grant>,
}

/// What a transaction knows about the processes that use the store.
pub(crate) struct Processes<'a> {
    /// Processes that are known to have ended.
    dead: &'a FxHashSet<String>,
    /// The processes that the transaction assumed to be alive. They are checked after the commit,
    /// so that others don't wait for the checks. If one has ended, the transaction runs again.
    pub(crate) trusted: FxHashSet<String>,
}

impl Processes<'_> {
    /// Whether a process is assumed to be alive. The empty name, of a lease without a process,
    /// always is.
    fn is_alive(&mut self, process: &str) -> bool {
        if process.is_empty() {
            return true;
        }
        let alive = !self.dead.contains(process);
        if alive && !self.trusted.contains(process) {
            self.trusted.insert(process.to_owned());
        }
        alive
    }
}

/// Converts a number to the signed type of the tables. Real values are far below its limit.
pub(crate) fn int(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

pub(crate) fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

impl LeaseRow {
    fn granted(&self) -> Granted {
        Granted::new(unsigned(self.fence), self.slot)
    }
}

impl<'a, E: TransactionError> Ledger<'a, E> {
    /// Begins a transaction at `now` ns of the boot clock, and `micros` µs since 1970.
    pub(crate) fn new(
        tables: &'a mut dyn Tables<E>,
        now: u64,
        micros: u64,
        dead: &'a FxHashSet<String>,
    ) -> Self {
        let (now, micros) = (int(now), int(micros));
        let processes = Processes { dead, trusted: FxHashSet::default() };
        Self { tables, now, micros, processes, assume_alive: false, granted: Vec::new() }
    }

    /// Takes the lock if it is free and has no waiters. Otherwise joins the queue, if `queue` is
    /// set.
    pub(crate) fn acquire(
        &mut self,
        request: AcquireRequest<'_>,
        queue: bool,
        requester: Requester<'_>,
        window_ns: u64,
    ) -> Result<ClaimStatus, E> {
        match self.capped_holder(request.name)? {
            Some(holder) if holder.token == request.token => {
                return self.confirm(request.name, holder, request.ttl_ms).map(ClaimStatus::Held);
            }
            Some(_) => {}
            None => {
                if let Some(granted) = self.acquire_free(request, requester)? {
                    return Ok(ClaimStatus::Held(granted));
                }
                if let Some(refusal) = self.mode_conflict(request.name, &request.token)? {
                    return Ok(refusal);
                }
            }
        }
        if queue {
            return self.join(request, requester, window_ns);
        }
        Ok(ClaimStatus::Busy {
            remaining: self.remaining(request.name, sharers::MAX_SHARERS_READ)?.0,
        })
    }

    /// Takes a detached lease over, with a new token and a new fence.
    fn adopt(
        &mut self,
        request: AcquireRequest<'_>,
        old: &Predecessor,
        process: &str,
    ) -> Result<ClaimStatus, E> {
        let granted = match self.capped_holder(request.name)? {
            Some(holder) if holder.token == request.token => {
                self.confirm(request.name, holder, request.ttl_ms)?
            }
            Some(holder) if holder.token == old.token && holder.fence == int(old.fence) => {
                self.grant(request, 0, process)?
            }
            _ => return Ok(ClaimStatus::Busy { remaining: None }),
        };
        Ok(ClaimStatus::Held(granted))
    }

    /// Writes a done marker in place of the one with the id `old`. It belongs to no process, as it must
    /// outlast a crash from here on.
    fn supersede(&mut self, request: AcquireRequest<'_>, old: &str) -> Result<ClaimStatus, E> {
        match self.capped_holder(request.name)? {
            Some(marker) if marker.token == request.token => {
                Ok(ClaimStatus::Held(marker.granted()))
            }
            Some(marker) if marker.token.holder_id() != old => {
                Ok(ClaimStatus::Busy { remaining: None })
            }
            _ => self.grant(request, 0, "").map(ClaimStatus::Held),
        }
    }

    /// Takes a lock without an exclusive holder, unless waiters are ahead or its sharers leave no
    /// room.
    fn acquire_free(
        &mut self,
        request: AcquireRequest<'_>,
        requester: Requester<'_>,
    ) -> Result<Option<Granted>, E> {
        let AcquireRequest { name, token, ttl_ms, .. } = request;
        let mut is_first = self.is_queue_empty(name)?;
        if !is_first {
            self.admit(name, &FxHashSet::from_iter([token]))?;
            if let Some(holder) = self.holder(name)? {
                return Ok((holder.token == token).then(|| holder.granted()));
            }
            is_first = self.is_queue_empty(name)?;
        }
        if let Some(granted) = self.confirm_sharer(name, &token, ttl_ms)? {
            return Ok(Some(granted));
        }
        // No barging: a newcomer takes the lock only if nobody is left in the queue.
        if is_first { self.try_grant(request, requester.process) } else { Ok(None) }
    }

    /// Records a heartbeat for a client's waiters on one lock, and returns the status of each.
    pub(crate) fn poll(
        &mut self,
        name: &str,
        requester: Requester<'_>,
        window_ns: u64,
        waiters: &[(Token, u64)],
    ) -> Result<Vec<ClaimStatus>, E> {
        let mine: FxHashSet<Token> = waiters.iter().map(|(token, _)| *token).collect();
        let heard = self.next_heartbeat_deadline(name, requester.client, window_ns)?;
        self.tables.set_heartbeat_deadline(name, requester.client, heard)?;
        if self.capped_holder(name)?.is_some() {
            self.first_live_waiter(name, TIDY_LIMIT, &mine)?;
        } else {
            self.admit(name, &mine)?;
        }
        let mut statuses = Vec::with_capacity(waiters.len());
        for (token, ttl_ms) in waiters {
            let granted = match self.holder(name)?.filter(|holder| holder.token == *token) {
                Some(holder) => Some(self.confirm(name, holder, *ttl_ms)?),
                None => self.confirm_sharer(name, token, *ttl_ms)?,
            };
            statuses.push(match granted {
                Some(granted) => ClaimStatus::Held(granted),
                None => match self.tables.ticket(name, token)? {
                    Some(ticket) => {
                        ClaimStatus::Queued(self.queued(name, token, ticket, requester.process)?)
                    }
                    None => ClaimStatus::Gone,
                },
            });
        }
        Ok(statuses)
    }

    /// Releases the lock, and grants it to the first living waiter if there is one.
    pub(crate) fn release(&mut self, name: &str, token: &Token) -> Result<Released, E> {
        let held = if token.mode() == Mode::Exclusive {
            self.lease(name, token)?.is_some()
        } else {
            self.release_shared(name, token)?
        };
        if !held {
            return Ok(Released::NotHeld);
        }
        if self.is_queue_empty(name)? {
            self.tables.remove_owner(name)?;
            return Ok(Released::Freed);
        }
        self.assume_alive = true;
        Ok(if self.hand_on(name)? { Released::HandedOn } else { Released::Freed })
    }

    /// Grants the lock to the next waiters, if it has no exclusive holder.
    fn grant_free(&mut self, name: &str) -> Result<(), E> {
        if self.holder(name)?.is_none() {
            self.admit(name, &FxHashSet::default())?;
        }
        Ok(())
    }

    /// Withdraws a claim, whether it is queued or was granted. Returns whether the token was in the
    /// queue, and whether it held the lock.
    pub(crate) fn cancel(&mut self, name: &str, token: &Token) -> Result<(bool, bool), E> {
        let left = self.tables.remove_waiter(name, token)?;
        let shared = self.release_shared(name, token)?;
        let holder = self.holder(name)?.map(|holder| holder.token);
        let held = holder.as_ref() == Some(token);
        if held || holder.is_none() && !self.is_queue_empty(name)? {
            self.hand_on(name)?;
        }
        Ok((left, held || shared))
    }

    /// Revokes a grant whose waiter's process has ended, and grants the lock to the next waiter.
    #[cfg(feature = "embedded")]
    pub(crate) fn revoke(&mut self, grant: &Grant) -> Result<(), E> {
        let stands = self.tables.owner(&grant.name)?.is_some_and(|owner| {
            owner.token == grant.token && owner.fence == int(grant.granted.fence)
        });
        if stands || self.release_shared(&grant.name, &grant.token)? {
            self.hand_on(&grant.name)?;
        }
        Ok(())
    }

    /// Renews a lease; false if it is not held with this token.
    pub(crate) fn extend(&mut self, name: &str, token: &Token, ttl_ms: u64) -> Result<bool, E> {
        let Some(lease) = self.lease(name, token)? else { return Ok(false) };
        self.prolong(name, lease, ttl_ms).map(|()| true)
    }

    /// Gives the lock's holder a new fence, and returns whether a client waits; `None` if the lock
    /// is not held with this token.
    fn refresh_fence(
        &mut self,
        name: &str,
        token: &Token,
        ttl_ms: u64,
    ) -> Result<Option<(u64, bool)>, E> {
        if !self.extend(name, token, ttl_ms)? {
            return Ok(None);
        }
        let fence = self.next_fence(name)?;
        self.tables.set_fence(name, fence)?;
        Ok(Some((unsigned(fence), !self.is_queue_empty(name)?)))
    }

    /// The first holders of the lock, and the number of its waiters. Changes nothing.
    pub(crate) fn inspect(&mut self, name: &str) -> Result<(Vec<HolderRecord>, u64), E> {
        let mut leases = Vec::from_iter(self.tables.owner(name)?);
        leases.retain(|lease| lease.until >= self.now);
        self.tables.visit_sharers(name, &mut |lease| {
            let place = leases
                .partition_point(|shown| (shown.slot, shown.fence) < (lease.slot, lease.fence));
            if lease.until >= self.now && place < MAX_HOLDERS_SHOWN {
                leases.insert(place, lease.clone());
                leases.truncate(MAX_HOLDERS_SHOWN);
            }
            ControlFlow::Continue(())
        })?;
        leases.retain(|lease| self.processes.is_alive(&lease.process));
        let holders = leases.into_iter().map(|lease| HolderRecord {
            token: lease.token,
            granted: lease.granted(),
            ttl_ms: unsigned(lease.ttl_ms),
            remaining: unsigned(lease.until - self.now),
            held: self.age_of(lease.fence),
            seen_at: unsigned(self.micros),
            label: lease.label,
            process: lease.process,
        });
        Ok((holders.collect(), self.tables.count_waiters(name)?))
    }
}
