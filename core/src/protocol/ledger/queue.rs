//! The queue of one lock.

use std::ops::ControlFlow;
use std::time::Duration;

use rustc_hash::FxHashSet;

use super::sharers::{MAX_READERS, MAX_SHARERS_READ};
use super::{
    AcquireRequest, ClaimStatus, Ledger, QueuePosition, Requester, TransactionError, WaiterRow,
    int, unsigned,
};
use crate::base::token::Token;
use crate::protocol::poll_times::at_expiry;
use crate::protocol::times::elapsed;
use crate::protocol::{WAITERS_SHOWN, Waiter};

/// How many dead waiters a grant removes at most.
pub(super) const WALK_LIMIT: usize = 1_000;
/// How many dead waiters a client removes at most when it joins or polls.
pub(super) const TIDY_LIMIT: usize = 8;
const QUEUE_LIMIT: u64 = 10_000;
/// The limit for a plausible heartbeat deadline, in ns from now. A heartbeat counts for 30 s at
/// most, so a later deadline is from before a reboot, when the boot clock showed a later time.
const MAX_HEARTBEAT_NS: i64 = 60_000_000_000;

impl<E: TransactionError> Ledger<'_, E> {
    pub(super) fn is_queue_empty(&self, name: &str) -> Result<bool, E> {
        Ok(self.tables.last_ticket(name)?.is_none())
    }

    /// Returns the first live waiter, and removes up to `limit` dead ones before it. Tokens in
    /// `mine` belong to the requesting client, and so are alive.
    pub(super) fn first_live_waiter(
        &mut self,
        name: &str,
        limit: usize,
        mine: &FxHashSet<Token>,
    ) -> Result<Option<WaiterRow>, E> {
        let (mut dead, mut too_far, mut found) = (Vec::new(), Vec::new(), None);
        self.tables.visit_waiters(name, &mut |waiter, heard| {
            if heard.saturating_sub(self.now) > MAX_HEARTBEAT_NS {
                too_far.push(waiter.client.clone());
            }
            let alive = heard >= self.now
                && (self.assume_alive || self.processes.is_alive(&waiter.process));
            if mine.contains(&waiter.token) || alive {
                found = Some(waiter.clone());
                return ControlFlow::Break(());
            }
            if dead.len() == limit {
                return ControlFlow::Break(());
            }
            dead.push(waiter.token);
            ControlFlow::Continue(())
        })?;
        for client in too_far {
            self.tables.set_heartbeat_deadline(
                name,
                &client,
                self.now.saturating_add(MAX_HEARTBEAT_NS / 2),
            )?;
        }
        for token in dead {
            self.tables.remove_waiter(name, &token)?;
        }
        Ok(found)
    }

    /// Frees the lock, and grants it to the next waiter; true if there is one. If the grant fails,
    /// the lock is left free.
    pub(super) fn hand_on(&mut self, name: &str) -> Result<bool, E> {
        self.tables.remove_owner(name)?;
        match self.admit(name, &FxHashSet::default()) {
            Err(error) if !error.is_fatal() => self.tables.remove_owner(name).map(|()| false),
            granted => granted,
        }
    }

    pub(super) fn join(
        &mut self,
        request: AcquireRequest<'_>,
        requester: Requester<'_>,
        window_ns: u64,
    ) -> Result<ClaimStatus, E> {
        let AcquireRequest { name, token, ticket, .. } = request;
        self.first_live_waiter(name, TIDY_LIMIT, &FxHashSet::from_iter([token]))?;
        let old_ticket = self.tables.ticket(name, &token)?;
        let ticket = match (old_ticket, ticket) {
            (Some(old_ticket), _) => old_ticket,
            (None, _) if self.tables.count_waiters(name)? >= QUEUE_LIMIT => {
                return Ok(ClaimStatus::Full);
            }
            // The ticket doubles as the time of joining, which observers see.
            (None, 0) => {
                self.tables.last_ticket(name)?.unwrap_or(0).saturating_add(1).max(self.micros)
            }
            (None, ticket) => int(ticket),
        };
        let heard = self.next_heartbeat_deadline(name, requester.client, window_ns)?;
        if old_ticket.is_some() {
            self.tables.remove_waiter(name, &token)?;
        }
        let waiter = WaiterRow {
            ticket,
            token,
            ttl_ms: int(request.ttl_ms),
            client: requester.client.to_owned(),
            process: requester.process.to_owned(),
            label: request.label.to_owned(),
        };
        self.tables.add_waiter(name, waiter, heard)?;
        self.queued(name, &token, ticket, requester.process).map(ClaimStatus::Queued)
    }

    /// The first living waiters of a lock, for observers. Changes nothing.
    pub(super) fn waiters(&mut self, name: &str) -> Result<Vec<Waiter>, E> {
        let mut living = Vec::new();
        self.tables.visit_waiters(name, &mut |waiter, heard| {
            if heard >= self.now && self.processes.is_alive(&waiter.process) {
                living.push(waiter.clone());
            }
            if living.len() < WAITERS_SHOWN {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        let shown = living.into_iter().map(|waiter| Waiter {
            id: waiter.token.holder_id(),
            waited: self.age_of(waiter.ticket),
            label: waiter.label,
        });
        Ok(shown.collect())
    }

    /// Returns the time since a fence or a ticket was issued.
    pub(super) fn age_of(&self, number: i64) -> Option<Duration> {
        elapsed(unsigned(number), unsigned(self.micros))
    }

    /// Returns a client's new heartbeat deadline on one lock: one window from now, or the previous
    /// deadline if that is later.
    pub(super) fn next_heartbeat_deadline(
        &self,
        name: &str,
        client: &str,
        window_ns: u64,
    ) -> Result<i64, E> {
        let heard = self.now.saturating_add(int(window_ns));
        Ok(self
            .tables
            .heartbeat_deadline(name, client)?
            .map_or(heard, |earlier| earlier.max(heard)))
    }

    pub(super) fn queued(
        &mut self,
        name: &str,
        token: &Token,
        ticket: i64,
        process: &str,
    ) -> Result<QueuePosition, E> {
        // Only the nearest waiters ahead matter: one of them holds the lock just before this one.
        let before = self.tables.waiter_processes_ahead(name, ticket, token)?;
        let rank = u64::try_from(before.len()).unwrap_or(u64::MAX);
        // Only the first waiters poll at the end of a lease, and so need its exact time.
        let most =
            if at_expiry(Duration::ZERO, rank).is_some() { MAX_READERS } else { MAX_SHARERS_READ };
        let (remaining, holding) = self.remaining(name, most)?;
        let mut ahead: Vec<String> = Vec::new();
        for other in before.into_iter().chain(holding) {
            if other != process && !ahead.contains(&other) {
                ahead.push(other);
            }
        }
        Ok(QueuePosition { rank, ticket: unsigned(ticket), remaining, ahead })
    }
}
