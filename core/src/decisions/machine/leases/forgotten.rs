//! Decides the fate of a *forgotten* lease: one that a garbage collector has found unreleased.
//!
//! A program may drop its lease and work on under the lock, as a service does that acquires at its
//! start. So a forgotten lease stays renewed. But the lease of a waiting acquire is usually forgotten
//! because an error has skipped its release. It is left to expire at either sign that it is not in use:
//!
//! - Its own client waits for the lock, and that wait could not end while the lease lasts.
//! - The host reports the end of the work that acquired it, such as a thread or a request.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Event, Lapse, Lease, Leases, Lock, Machine};
use crate::base::clock::Moment;
use crate::base::error::LossReason;
use crate::base::ids::LeaseId;
use crate::base::log_record::LogRecord;
use crate::decisions::machine::pending_acquires::PendingAcquire;
use crate::protocol::Mode;

/// What becomes of a renewed lease once it is forgotten.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum IfForgotten {
    /// It stays renewed until its client closes.
    Stays,
    /// It stays renewed until a sign shows that it is not in use.
    AwaitsSign {
        /// If the lease was acquired as part of a set, the id of that set's first lease.
        set: Option<LeaseId>,
    },
    /// It is left to expire, as there was a sign for another lease of its set.
    Expires,
}

/// The forgotten leases that await a sign: the lock's name, whether the lease is shared, and its id.
pub(super) type ForgottenIndex = BTreeSet<(Arc<str>, bool, LeaseId)>;

impl Lease {
    fn index_entry(&self, id: LeaseId) -> (Arc<str>, bool, LeaseId) {
        (self.claim.name.clone(), self.lock.options.mode() == Mode::Shared, id)
    }
}

impl PendingAcquire {
    /// Whether the caller waits for a lock that is taken.
    fn is_waiting_call(&self) -> bool {
        self.wait_limit.waits() && !self.is_try && self.finished_job() == LeaseId::NONE
    }
}

impl Leases {
    /// Notes that a lease, with the others of its set, goes to the caller of `acquire`.
    pub(super) fn note_acquire(&mut self, first: LeaseId, acquire: &PendingAcquire) {
        if acquire.is_waiting_call() {
            self.note_waiting_acquire(first);
        }
    }

    /// Notes that a lease, with the others of its set, is that of a waiting acquire.
    pub(in crate::decisions::machine) fn note_waiting_acquire(&mut self, first: LeaseId) {
        // A leader has no use for its lease's handle, and a drop-in's lock can be released by its
        // token in another process.
        let may_expire =
            |lease: &&mut Lease| !lease.lock.options.campaign && !lease.lock.options.drop_in;
        let Some(lease) = self.all.get_mut(&first).filter(may_expire) else { return };
        if lease.others.is_empty() {
            lease.if_forgotten = IfForgotten::AwaitsSign { set: None };
            return;
        }
        for member in lease.others.clone().into_iter().chain([first]) {
            if let Some(member) = self.all.get_mut(&member) {
                member.if_forgotten = IfForgotten::AwaitsSign { set: Some(first) };
            }
        }
    }

    /// Takes a lease that is being removed out of the index of forgotten leases.
    pub(super) fn unlist_forgotten(&mut self, id: LeaseId) {
        if !self.forgotten.is_empty()
            && let Some(lease) = self.all.get(&id)
        {
            self.forgotten.remove(&lease.index_entry(id));
        }
    }

    /// The forgotten leases that await a sign, and would keep a waiter from `lock` for ever.
    fn forgotten_blockers(&self, lock: &Lock) -> Vec<LeaseId> {
        let (name, wanted) = (&lock.name, lock.options.mode());
        let first = (name.clone(), false, LeaseId::NONE);
        let last = (name.clone(), wanted != Mode::Shared, LeaseId(u32::MAX));
        let mut blockers = Vec::new();
        let mut in_slots = Vec::new();
        for &(_, _, id) in self.forgotten.range(first..=last) {
            match (self.all.get(&id).map(|lease| lease.lock.options.mode()), wanted) {
                (Some(Mode::Slots(_)), Mode::Slots(_)) => in_slots.push(id),
                _ => blockers.push(id),
            }
        }
        // While a slot has another holder, that holder's release can end the wait.
        if matches!(wanted, Mode::Slots(count) if in_slots.len() >= count.into()) {
            blockers.append(&mut in_slots);
        }
        blockers
    }
}

impl Machine {
    /// Drops the handle of a lease that a garbage collector has found. A lease without renewal is
    /// [discarded](Self::discard). Returns whether an event will report the lease's end.
    pub(crate) fn forget(&mut self, id: LeaseId, now: Moment) -> bool {
        self.now = now;
        let lease = self.leases.all.get_mut(&id);
        let Some(lease) = lease.filter(|lease| lease.is_held() && lease.lock.options.renew) else {
            self.discard(id, now);
            return false;
        };
        lease.has_handle = false;
        let (if_forgotten, entry) = (lease.if_forgotten, lease.index_entry(id));
        let end = match if_forgotten {
            IfForgotten::Stays => "its client closes",
            IfForgotten::AwaitsSign { .. } => "its client closes or waits for it",
            IfForgotten::Expires => "the lease ends",
        };
        let text = format!(
            "a lease was discarded without release, so the lock stays taken until {end}; release \
             each lease, or turn renew off for one that is meant to expire"
        );
        let warning = lease.describe(LogRecord::warning(text), now);
        self.log_limited("leases discarded without release", warning);
        match if_forgotten {
            IfForgotten::Stays => {}
            IfForgotten::AwaitsSign { .. } => {
                let waited_for = self.locks_waited_for(&entry.0);
                self.leases.forgotten.insert(entry);
                for lock in waited_for {
                    self.expire_blockers_of(&lock);
                }
            }
            IfForgotten::Expires => self.expire_forgotten(id),
        }
        true
    }

    /// Handles the end of the work that had acquired a forgotten lease. The lease may have ended.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn end_work(&mut self, id: LeaseId, now: Moment) {
        self.now = now;
        self.handle_sign(id);
    }

    /// Whether a forgotten lease is renewed until a sign shows that it is not in use.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn awaits_sign(&self, id: LeaseId) -> bool {
        let lease = self.leases.all.get(&id);
        lease.is_some_and(|lease| self.leases.forgotten.contains(&lease.index_entry(id)))
    }

    /// Leaves the forgotten leases to expire for which an acquire that begins would wait for ever.
    pub(in crate::decisions::machine) fn expire_blockers(&mut self, acquire: &PendingAcquire) {
        if !self.leases.forgotten.is_empty() && acquire.is_waiting_call() {
            for index in 0..acquire.lock.count() {
                self.expire_blockers_of(&acquire.lock.get(index));
            }
        }
    }

    fn expire_blockers_of(&mut self, lock: &Lock) {
        for blocker in self.leases.forgotten_blockers(lock) {
            self.handle_sign(blocker);
        }
    }

    /// The locks with this name that callers wait for, one for each mode.
    fn locks_waited_for(&self, name: &str) -> Vec<Arc<Lock>> {
        let mut locks: Vec<Arc<Lock>> = Vec::new();
        for acquire in self.pending_acquires.values().filter(|it| it.is_waiting_call()) {
            for (index, _) in acquire.lock.names().enumerate().filter(|(_, it)| &***it == name) {
                let lock = acquire.lock.get(index);
                if locks.iter().all(|known| known.options.mode() != lock.options.mode()) {
                    locks.push(lock);
                }
            }
        }
        locks
    }

    /// Handles a sign that a forgotten lease is not in use. That goes for all leases of its set.
    fn handle_sign(&mut self, id: LeaseId) {
        // The sign for an earlier lease of the same set may have removed this one.
        let Some(lease) = self.leases.all.get(&id).filter(|it| !it.has_handle) else { return };
        match lease.if_forgotten {
            IfForgotten::AwaitsSign { set: None } => self.expire_forgotten(id),
            of_set @ IfForgotten::AwaitsSign { set: Some(_) } => {
                let mut forgotten = Vec::new();
                for (&id, member) in self.leases.all.iter_mut() {
                    if member.if_forgotten == of_set {
                        member.if_forgotten = IfForgotten::Expires;
                        forgotten.extend((!member.has_handle).then_some(id));
                    }
                }
                for member in forgotten {
                    self.expire_forgotten(member);
                }
            }
            IfForgotten::Stays | IfForgotten::Expires => {}
        }
    }

    /// Stops renewing a forgotten lease. The program may still listen for its loss, as by Node's
    /// `signal`, so that is reported now, before another client can get the lock.
    fn expire_forgotten(&mut self, id: LeaseId) {
        // A lease of a set may be in its release, which has taken its handle too.
        if self.leases.all.get(&id).is_some_and(Lease::is_held) {
            self.events.push_back(Event::Lost { lease: id, reason: LossReason::Expired });
            self.note_member_lost(id, LossReason::Expired, true);
            self.let_lapse(id, None, Lapse::AtExpiry);
        }
    }
}

#[cfg(test)]
mod tests;
