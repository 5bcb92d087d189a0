//! The holders that share a lock: readers, and those with a slot. While there are any, the lock has
//! no exclusive holder.

use std::ops::ControlFlow;

use rustc_hash::FxHashSet;

use super::{AcquireRequest, ClaimStatus, Grant, Ledger, TransactionError, unsigned};
use crate::base::token::Token;
use crate::protocol::{Granted, Mode};

/// The most readers that can hold a lock at a time.
pub(super) const MAX_READERS: u16 = 10_000;
/// How many sharers a request reads, unless its outcome depends on all of them.
pub(super) const MAX_SHARERS_READ: u16 = 16;

impl<E: TransactionError> Ledger<'_, E> {
    /// Returns the modes of up to `most` holders that share a lock. Removes those that it passes
    /// whose lease or process has ended.
    fn sharers(&mut self, name: &str, most: u16) -> Result<Vec<Mode>, E> {
        let (mut living, mut dead) = (Vec::new(), Vec::new());
        self.tables.visit_sharers(name, &mut |lease| {
            if lease.until >= self.now && self.processes.is_alive(&lease.process) {
                living.push(lease.token.mode());
            } else {
                dead.push(lease.token);
            }
            if living.len() < most.into() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        for token in dead {
            self.tables.remove_sharer(name, &token)?;
        }
        Ok(living)
    }

    /// Releases a shared lease. Returns false if it is missing or has expired.
    pub(super) fn release_shared(&mut self, name: &str, token: &Token) -> Result<bool, E> {
        let Some(lease) = self.tables.sharer(name, token)? else { return Ok(false) };
        self.tables.remove_sharer(name, token)?;
        Ok(lease.until >= self.now)
    }

    /// Grants a lock without an exclusive holder, if its sharers have the same mode and leave room.
    pub(super) fn try_grant(
        &mut self,
        request: AcquireRequest<'_>,
        process: &str,
    ) -> Result<Option<Granted>, E> {
        let mode = request.token.mode();
        let most = match mode {
            Mode::Exclusive => 1,
            Mode::Shared => MAX_READERS,
            Mode::Slots(count) => count,
        };
        let name = request.name;
        let mut others = self.sharers(name, most.min(MAX_SHARERS_READ))?;
        if others.first().is_some_and(|&other| !is_same_kind(other, mode)) {
            return Ok(None);
        }
        // Among many holders, those that have ended are searched only when their room is needed.
        let may_be_full = match mode {
            _ if others.len() < usize::from(MAX_SHARERS_READ) => false,
            Mode::Shared => !self.tables.reserve_reader(name, most.into())?,
            _ => self.tables.count_sharers(name)? >= most.into(),
        };
        if may_be_full {
            others = self.sharers(name, most)?;
        }
        if others.len() >= most.into() {
            return Ok(None);
        }
        let mut slot = 0;
        if matches!(mode, Mode::Slots(_)) && !others.is_empty() {
            let mut is_taken = vec![false; most.into()];
            self.tables.visit_slots(name, &mut |slot| {
                if let Some(is_taken) = is_taken.get_mut(usize::from(slot)) {
                    *is_taken = true;
                }
            })?;
            slot = (0..most).find(|&slot| !is_taken[usize::from(slot)]).unwrap_or(0);
        }
        self.grant(request, slot, process).map(Some)
    }

    /// Grants a lock without an exclusive holder to the first waiter, and then to those behind it
    /// that may share it. Waiters in `mine` learn it by the response, the others by a message.
    /// Returns whether any waiter was granted the lock.
    pub(super) fn admit(&mut self, name: &str, mine: &FxHashSet<Token>) -> Result<bool, E> {
        let mut has_granted = false;
        while let Some(head) = self.first_live_waiter(name, super::queue::WALK_LIMIT, mine)? {
            let request = AcquireRequest {
                name,
                token: head.token,
                ttl_ms: unsigned(head.ttl_ms),
                label: &head.label,
                ticket: 0,
            };
            let Some(granted) = self.try_grant(request, &head.process)? else { break };
            self.tables.remove_waiter(name, &head.token)?;
            has_granted = true;
            let is_exclusive = head.token.mode() == Mode::Exclusive;
            if !mine.contains(&head.token) {
                self.granted.push(Grant {
                    name: name.to_owned(),
                    token: head.token,
                    granted,
                    client: head.client,
                    process: head.process,
                });
            }
            if is_exclusive {
                break;
            }
        }
        Ok(has_granted)
    }

    /// Handles a repeated request of a sharer, and renews its lease. `None` if this token has no
    /// shared lease.
    pub(super) fn confirm_sharer(
        &mut self,
        name: &str,
        token: &Token,
        ttl_ms: u64,
    ) -> Result<Option<Granted>, E> {
        if token.mode() == Mode::Exclusive {
            return Ok(None);
        }
        self.lease(name, token)?.map(|lease| self.confirm(name, lease, ttl_ms)).transpose()
    }

    /// Returns the time in ns until the lock may have room for a waiter, and the sharers'
    /// processes. The end of any of these may make room earlier. It reads up to `most` sharers.
    pub(super) fn time_until_vacancy(
        &mut self,
        name: &str,
        most: u16,
    ) -> Result<(Option<u64>, Vec<String>), E> {
        let Some(first) = self.sharers(name, 1)?.pop() else { return Ok((None, Vec::new())) };
        let Some(all) = self.tables.summarize_sharers(name, most)? else {
            return Ok((None, Vec::new()));
        };
        let until = if matches!(first, Mode::Slots(_)) { all.first_end } else { all.last_end };
        Ok((Some(unsigned(until - self.now)), all.processes))
    }

    /// Returns `OtherKind` if a claim wants a slot of a lock that readers hold, or the other way
    /// round.
    pub(super) fn mode_conflict(
        &mut self,
        name: &str,
        wanted: &Token,
    ) -> Result<Option<ClaimStatus>, E> {
        if wanted.mode() == Mode::Exclusive {
            return Ok(None);
        }
        let other = self.sharers(name, 1)?.pop();
        Ok(other.filter(|&other| !is_same_kind(other, wanted.mode())).map(ClaimStatus::OtherKind))
    }
}

/// Whether two modes are of the same kind, whatever their numbers of slots.
fn is_same_kind(one: Mode, other: Mode) -> bool {
    std::mem::discriminant(&one) == std::mem::discriminant(&other)
}
