//! The leases and the fences of one lock.

use super::{AcquireRequest, LeaseRow, Ledger, TransactionError, int, unsigned};
use crate::base::error::{Error, ErrorKind};
use crate::base::token::Token;
use crate::protocol::{Granted, Mode};

const FENCE_LIMIT: i64 = (1 << 53) - 1;

impl<E: TransactionError> Ledger<'_, E> {
    /// Returns the end of a lease that begins now.
    fn lease_end_from_now(&self, ttl_ms: i64) -> i64 {
        self.now.saturating_add(ttl_ms.saturating_mul(1_000_000))
    }

    /// The exclusive holder, unless its lease has run out or its process has ended.
    pub(super) fn holder(&mut self, name: &str) -> Result<Option<LeaseRow>, E> {
        Ok(self.tables.owner(name)?.filter(|owner| self.is_valid(owner)))
    }

    fn is_valid(&mut self, lease: &LeaseRow) -> bool {
        lease.until >= self.now && self.processes.is_alive(&lease.process)
    }

    /// As [`holder`](Self::holder), but first cuts a lease to its TTL if it would last longer than
    /// one that is granted now. Such a lease is from before a restart of the machine, when the boot
    /// clock showed a later time.
    pub(super) fn capped_holder(&mut self, name: &str) -> Result<Option<LeaseRow>, E> {
        let Some(mut owner) = self.tables.owner(name)? else { return Ok(None) };
        let most = self.lease_end_from_now(owner.ttl_ms);
        if owner.until > most {
            owner.until = most;
            self.tables.put_owner(name, owner.clone())?;
        }
        Ok(self.is_valid(&owner).then_some(owner))
    }

    /// Returns the exclusive or shared lease with this token, unless it has expired.
    pub(super) fn lease(&self, name: &str, token: &Token) -> Result<Option<LeaseRow>, E> {
        let lease = match token.mode() {
            Mode::Exclusive => self.tables.owner(name)?,
            _ => self.tables.sharer(name, token)?,
        };
        Ok(lease.filter(|lease| lease.token == *token && lease.until >= self.now))
    }

    fn put(&mut self, name: &str, lease: LeaseRow) -> Result<(), E> {
        match lease.token.mode() {
            Mode::Exclusive => self.tables.put_owner(name, lease),
            _ => self.tables.put_sharer(name, lease),
        }
    }

    /// Grants the lock with a new fence. The caller has checked that the lock has room.
    pub(super) fn grant(
        &mut self,
        request: AcquireRequest<'_>,
        slot: u16,
        process: &str,
    ) -> Result<Granted, E> {
        let AcquireRequest { name, token, .. } = request;
        let (fence, ttl_ms) = (self.next_fence(name)?, int(request.ttl_ms));
        if token.mode() != Mode::Exclusive {
            self.tables.remove_owner(name)?;
            self.tables.set_fence(name, fence)?;
        }
        let (process, label) = (process.to_owned(), request.label.to_owned());
        let until = self.lease_end_from_now(ttl_ms);
        self.put(name, LeaseRow { token, slot, fence, ttl_ms, until, process, label })?;
        Ok(Granted::new(unsigned(fence), slot))
    }

    pub(super) fn next_fence(&self, name: &str) -> Result<i64, E> {
        let last = self.tables.last_fence(name)?;
        let fence = last.map_or(self.micros, |last| self.micros.max(last.saturating_add(1)));
        if fence <= FENCE_LIMIT {
            return Ok(fence);
        }
        Err(Error::new(
            ErrorKind::Backend,
            "the lock's fencing tokens have reached 2^53, so it was not granted",
            "use another name for the lock",
        )
        .into())
    }

    /// Handles a repeated request of a holder: renews its lease, and removes it from the queue.
    pub(super) fn confirm(
        &mut self,
        name: &str,
        lease: LeaseRow,
        ttl_ms: u64,
    ) -> Result<Granted, E> {
        let granted = lease.granted();
        self.tables.remove_waiter(name, &lease.token)?;
        self.prolong(name, lease, ttl_ms).map(|()| granted)
    }

    /// Makes a lease last for this TTL from now, unless it lasts longer already.
    pub(super) fn prolong(&mut self, name: &str, lease: LeaseRow, ttl_ms: u64) -> Result<(), E> {
        let asked = int(ttl_ms);
        let until = self.lease_end_from_now(asked).max(lease.until);
        let is_replaced = until > lease.until && lease.token.mode() == Mode::Exclusive;
        let ttl_ms = if is_replaced { asked } else { asked.max(lease.ttl_ms) };
        self.put(name, LeaseRow { ttl_ms, until, ..lease })
    }

    /// Returns how long the current lease still lasts, in ns, and the holders' processes. It reads
    /// up to `most` sharers.
    pub(super) fn remaining(
        &mut self,
        name: &str,
        most: u16,
    ) -> Result<(Option<u64>, Vec<String>), E> {
        match self.holder(name)? {
            Some(holder) => Ok((Some(unsigned(holder.until - self.now)), vec![holder.process])),
            None => self.time_until_vacancy(name, most),
        }
    }

    /// Detaches a lease from its process, so that it lasts until it expires even if the process
    /// ends.
    pub(super) fn let_lapse(&mut self, name: &str, token: &Token) -> Result<(), E> {
        let Some(lease) = self.lease(name, token)? else { return Ok(()) };
        self.put(name, LeaseRow { process: String::new(), ..lease })
    }
}
