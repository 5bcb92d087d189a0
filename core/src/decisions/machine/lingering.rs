//! Lingering locks: the client keeps a lock, and hands it from call to call without a request,
//! until another client waits. `linger_table.rs` makes the decisions, and this module applies them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::attempts::Caller;
use super::leases::{Lapse, SubLease};
use super::numbered::{Names, Numbered};
use super::pending_acquires::PendingAcquire;
use super::pending_acquires::{AcquireStage, ONCE};
use super::{Event, Lock, Machine, ReplyTo, Request, Response, Servers, earliest, why};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::ids::{CallId, Id, LeaseId, LingerId};
use crate::base::impossible::impossible;
use crate::base::log_record::LogRecord;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::linger_table::{EnterOutcome, LingerEffect, LingerRequest, LingerTable};
use crate::decisions::timeouts::obstacle_error;

/// If a lock changes hands faster than this, the next caller spins, since a wake-up would take as
/// long.
const SPIN_THRESHOLD: Duration = Duration::from_micros(50);

/// A lingering lock, which the client's calls share.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct LingeringLock {
    name: Arc<str>,
    /// The TTL of the outer lease. Only calls with this TTL share the lock.
    ttl: Duration,
    table: LingerTable<CallId>,
    /// The client's own lease on the server, which backs the calls' sub-leases.
    outer: Option<LeaseId>,
    /// The sub-lease of the current or the last holder.
    holder: Option<LeaseId>,
    /// The outer lease whose release is in flight. Until it ends, the server reports the lock as
    /// taken.
    releasing_outer: Option<LeaseId>,
    /// Set if the outer lease must be requested; true for a single attempt.
    outer_to_request: Option<bool>,
    /// When [`LingerTable::plan`] must next run for this lock.
    due: Moment,
    /// When the lock was last handed to a call.
    last_handover: Moment,
    /// Whether the last two handovers were within [`SPIN_THRESHOLD`], so that the next one is
    /// expected soon.
    is_fast: bool,
}

/// The lingering locks of one client, by id.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Lingering {
    all: Numbered<LingerId, LingeringLock>,
    names: Names<LingerId>,
    last_id: LingerId,
    /// The ids of the locks, by the time at which their tables plan next.
    due: BTreeSet<(Moment, u64)>,
    /// The locks whose outer lease may have to be requested.
    outer_to_request: VecDeque<LingerId>,
    /// Whether the backend supports lingering.
    is_supported: bool,
    /// Whether the warning about calls with different TTLs has been logged.
    has_warned_of_ttl: bool,
}

impl Lingering {
    pub(super) fn new(is_supported: bool) -> Self {
        Self {
            all: Numbered::default(),
            names: Names::default(),
            last_id: LingerId::default(),
            due: BTreeSet::new(),
            outer_to_request: VecDeque::new(),
            is_supported,
            has_warned_of_ttl: false,
        }
    }

    #[cfg(not(target_family = "wasm"))]
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns the earliest time at which a lingering lock needs an update.
    pub(super) fn next_deadline(&self) -> Moment {
        earliest(&self.due)
    }

    /// Schedules a lock's table to plan at `at`, unless it is already due earlier.
    fn schedule_update(&mut self, lock_id: LingerId, at: Moment) {
        let Some(lock) = self.all.get_mut(&lock_id) else {
            return impossible!("an update is scheduled for a forgotten lock");
        };
        if at < lock.due {
            self.due.remove(&(lock.due, lock_id.key()));
            lock.due = at;
            self.due.insert((at, lock_id.key()));
        }
    }

    /// Removes and returns the id of a lingering lock whose update is due.
    fn pop_due(&mut self, now: Moment) -> Option<LingerId> {
        if self.next_deadline() > now {
            return None;
        }
        let lock_id = self.due.pop_first().map(|(_, key)| LingerId::from_key(key))?;
        let Some(lock) = self.all.get_mut(&lock_id) else {
            impossible!("a forgotten lock is still due");
            return None;
        };
        lock.due = Moment::NEVER;
        Some(lock_id)
    }

    /// Takes the id of a lock whose outer lease must be requested now, and whether by a single
    /// attempt.
    fn next_outer_request(&mut self) -> Option<(LingerId, bool)> {
        while let Some(lock_id) = self.outer_to_request.pop_front() {
            // An idle lock may have been forgotten since it was queued.
            let Some(lock) = self.all.get_mut(&lock_id) else { continue };
            // A waiting acquire may be sent while the client's last lease is being released, as it
            // joins the queue. A single attempt would fail, so it is sent afterwards.
            if lock.outer_to_request.is_some_and(|once| !once || lock.releasing_outer.is_none()) {
                return lock.outer_to_request.take().map(|once| (lock_id, once));
            }
        }
        None
    }

    /// Returns the caller that will get this lock first, once the client has acquired it.
    pub(super) fn first_caller(&self, lock_id: LingerId) -> Option<Caller> {
        self.all.get(&lock_id)?.table.first().copied().map(Caller::Call)
    }

    /// Whether a call for this lock may have to share it.
    pub(super) fn may_apply_to(&self, lock: &Lock) -> bool {
        lock.options.linger.is_some() || !self.all.is_empty()
    }

    /// Whether this lock lingers, by its own options or for the client's other callers.
    pub(super) fn applies_to(&self, lock: &Lock) -> bool {
        lock.options.linger.is_some() || self.names.get(&lock.name).is_some()
    }

    /// Finds or creates the lingering lock for a call. A call without `linger` shares an existing
    /// one, or it would wait for its own client. The TTLs must match, so that a crashed holder
    /// never blocks the lock for longer than its own TTL.
    fn find(&mut self, lock: &Lock, log_records: &mut VecDeque<LogRecord>) -> Option<LingerId> {
        if !self.may_apply_to(lock) || !self.is_supported || !lock.may_linger() {
            return None;
        }
        if let Some(lock_id) = self.names.get(&lock.name) {
            if self.all.get(&lock_id).is_some_and(|entry| entry.ttl == lock.options.ttl) {
                return Some(lock_id);
            }
            if !std::mem::replace(&mut self.has_warned_of_ttl, true) {
                let text = "callers of this client use a lock with linger and different TTLs, so \
                            they queue like other clients; use one ttl";
                log_records.push_back(LogRecord::warning(text).of(&lock.name));
            }
            return None;
        }
        let entry = LingeringLock {
            name: lock.name.clone(),
            ttl: lock.options.ttl,
            table: LingerTable::new(lock.options.linger?),
            outer: None,
            holder: None,
            releasing_outer: None,
            outer_to_request: None,
            due: Moment::NEVER,
            last_handover: Moment::PAST,
            is_fast: false,
        };
        self.last_id.advance();
        self.all.insert(self.last_id, entry);
        self.names.insert(lock.name.clone(), self.last_id);
        Some(self.last_id)
    }

    fn forget(&mut self, lock_id: LingerId) {
        if let Some(lock) = self.all.remove(&lock_id) {
            self.names.remove(&lock.name);
            self.due.remove(&(lock.due, lock_id.key()));
        }
    }
}

/// Calls on lingering locks.
impl Machine {
    /// Takes a lingering lock that no call is using, without a request. Returns the lease's id.
    /// `is_waiting_call` says whether the caller would wait if the lock were taken.
    pub(crate) fn take_lingering(
        &mut self,
        lock: &Arc<Lock>,
        is_waiting_call: bool,
        now: Moment,
    ) -> Option<LeaseId> {
        self.now = now;
        self.check_open().ok().filter(|()| lock.count() == 1)?;
        let lock_id = self.lingering.find(lock, &mut self.log_records)?;
        let acquire =
            LingerRequest { once: true, until: Moment::NEVER, max_hold: lock.options.max_hold };
        let mut effects = Vec::new();
        let Some(entry) = self.refresh_entry_for_lock(lock_id, lock) else {
            impossible!("a lock that was just found has no entry");
            return None;
        };
        let taken = entry.table.take(acquire, now, &mut effects);
        let lease = taken.and_then(|(id, fence)| self.hand_to_call(lock_id, lock, id, fence));
        self.apply_linger_effects(lock_id, effects);
        if let Some(lease) = lease.filter(|_| is_waiting_call) {
            self.leases.note_waiting_acquire(lease);
        }
        match lease {
            Some(lease) => self.note_acquired(lease, now, None),
            // Schedule an update, which removes the entry again if it was created only for this
            // call.
            None => self.lingering.schedule_update(lock_id, now),
        }
        lease
    }

    /// Starts to acquire a lingering lock. Returns false if the lock does not linger.
    pub(super) fn acquire_lingering(
        &mut self,
        call: CallId,
        lock: &Arc<Lock>,
        wait_limit: WaitLimit,
        since: Moment,
    ) -> bool {
        let (now, options) = (self.now, &lock.options);
        let Some(lock_id) = self.lingering.find(lock, &mut self.log_records) else { return false };
        if let Some(acquire) = self.pending_acquires.get_mut(&Caller::Call(call)) {
            // The client acquires a lingering lock on behalf of its callers, so this call needs no
            // phases of its own, except to remember that it makes its last attempt.
            acquire.phases.take_if(|phases| !phases.is_last);
        }
        let until = match wait_limit {
            WaitLimit::Once(within) => now + within.min(self.timeout_for(options.ttl)),
            wait_limit => wait_limit.until(since),
        };
        let acquire =
            LingerRequest { once: !wait_limit.waits(), until, max_hold: options.max_hold };
        let mut effects = Vec::new();
        let Some(entry) = self.refresh_entry_for_lock(lock_id, lock) else {
            impossible!("a lock that was just found has no entry");
            return false;
        };
        let entered = entry.table.enter(|| call, acquire, now, &mut effects);
        let (holder, is_first) = (entry.holder, entry.table.first() == Some(&call));
        let caller = Caller::Call(call);
        match entered {
            EnterOutcome::Lease { id, fence } => {
                let lease = self.hand_to_call(lock_id, lock, id, fence);
                self.handle_lock_outcome(caller, lease.map(Some).ok_or_else(Error::closed));
            }
            EnterOutcome::Busy => self.handle_lock_outcome(caller, Ok(None)),
            EnterOutcome::Waits(id) => {
                if let Some(acquire) = self.pending_acquires.get_mut(&caller) {
                    acquire.stage = AcquireStage::WaitingLocally(lock_id, id);
                }
                // Count this as waiting only behind another caller or a local holder. The first
                // caller of an unused lock just awaits the server's response.
                if !is_first || holder.is_some_and(|holder| self.leases.contains(holder)) {
                    self.note_wait(caller, self.now);
                }
                self.notify_next_caller(lock_id, Some(call));
            }
        }
        self.apply_linger_effects(lock_id, effects);
        true
    }

    /// As [`refresh_entry`](Self::refresh_entry), and also applies this call's `linger` setting.
    fn refresh_entry_for_lock(
        &mut self,
        lock_id: LingerId,
        lock: &Lock,
    ) -> Option<&mut LingeringLock> {
        let now = self.now;
        let entry = self.refresh_entry(lock_id)?;
        if let Some(linger) = lock.options.linger {
            entry.table.set_linger(linger, now);
        }
        Some(entry)
    }

    /// Returns a lock's state, updated with its outer lease's expiry. No call may get a lease that
    /// has expired, or is about to because the server does not respond.
    fn refresh_entry(&mut self, lock_id: LingerId) -> Option<&mut LingeringLock> {
        // A lost sub-lease may be released after its lock was forgotten.
        let entry = self.lingering.all.get_mut(&lock_id)?;
        if let Some(outer) = entry.outer {
            entry.table.set_usable_until(self.leases.usable_until(outer));
        }
        Some(entry)
    }

    /// Gives a call its own lease, which rests on the lease that the client has at the server.
    fn hand_to_call(
        &mut self,
        lock_id: LingerId,
        lock: &Arc<Lock>,
        holder: u64,
        fence: u64,
    ) -> Option<LeaseId> {
        let Some(entry @ &mut LingeringLock { outer: Some(outer), .. }) =
            self.lingering.all.get_mut(&lock_id)
        else {
            impossible!("a lingering lock is handed on without an outer lease");
            return None;
        };
        let sublease = SubLease { outer, lock: lock_id, holder };
        entry.is_fast = self.now.since(entry.last_handover) < SPIN_THRESHOLD;
        entry.last_handover = self.now;
        let lease = self.leases.create_sublease(lock, sublease, fence, self.now);
        entry.holder = lease;
        lease
    }

    /// Notifies the next caller that it will get the lock soon, if the previous holders were quick.
    /// A caller that has just `entered` is notified only if it is next.
    fn notify_next_caller(&mut self, lock_id: LingerId, entered: Option<CallId>) {
        let entry = self.lingering.all.get(&lock_id).filter(|entry| entry.is_fast);
        let next = entry.and_then(|entry| entry.table.first().copied());
        if let Some(call) = next.filter(|call| entered.is_none_or(|entered| entered == *call)) {
            self.events.push_back(Event::Soon { call });
        }
    }

    /// Removes a call that has given up waiting for a lingering lock.
    pub(super) fn give_up_lingering(&mut self, lock_id: LingerId, waiter: u64) {
        self.update_lingering(lock_id, |table, _, effects| table.give_up(waiter, effects));
    }

    /// Leaves the outer lease to expire, if this sub-lease is the current holder.
    pub(super) fn let_outer_lapse(
        &mut self,
        sublease: SubLease,
        call: Option<CallId>,
        lapse: Lapse,
    ) {
        let entry = self.lingering.all.get_mut(&sublease.lock);
        let held = entry.filter(|entry| entry.table.is_held_by(sublease.holder));
        if let Some(outer) = held.and_then(|entry| entry.outer.take()) {
            self.update_lingering(sublease.lock, LingerTable::handle_lease_ended);
            self.let_lapse(outer, call, lapse);
        } else if let Some(call) = call {
            self.fail(call, Error::lost(LossReason::Expired));
        }
    }
}

/// Effects, responses and timers of lingering locks.
impl Machine {
    /// Updates a lock's table, and applies the resulting effects.
    pub(super) fn update_lingering(
        &mut self,
        lock_id: LingerId,
        change: impl FnOnce(&mut LingerTable<CallId>, Moment, &mut Vec<LingerEffect<CallId>>),
    ) {
        let (now, mut effects) = (self.now, Vec::new());
        if let Some(entry) = self.refresh_entry(lock_id) {
            change(&mut entry.table, now, &mut effects);
            self.apply_linger_effects(lock_id, effects);
        }
    }

    fn apply_linger_effects(&mut self, lock_id: LingerId, effects: Vec<LingerEffect<CallId>>) {
        for effect in effects {
            let Some(entry) = self.lingering.all.get_mut(&lock_id) else {
                return impossible!("a lock was forgotten before its effects were applied");
            };
            match effect {
                LingerEffect::Lease { caller, id, fence } => {
                    let caller = Caller::Call(caller);
                    let Some(lock) =
                        self.pending_acquires.get(&caller).map(PendingAcquire::current_lock)
                    else {
                        impossible!("a lock is handed to a call that has ended");
                        continue;
                    };
                    let lease = self.hand_to_call(lock_id, &lock, id, fence);
                    self.handle_lock_outcome(caller, lease.map(Some).ok_or_else(Error::closed));
                    self.notify_next_caller(lock_id, None);
                }
                LingerEffect::Fail(caller, Some(error)) => {
                    self.handle_lock_outcome(Caller::Call(caller), Err(error));
                }
                LingerEffect::Fail(caller, None) => {
                    self.handle_lock_outcome(Caller::Call(caller), Ok(None));
                }
                LingerEffect::TimedOut(call) => self.time_out_local_waiter(lock_id, call),
                LingerEffect::Acquire { once } => {
                    entry.outer_to_request = Some(once);
                    self.lingering.outer_to_request.push_back(lock_id);
                }
                LingerEffect::CancelAcquire => {
                    // An earlier effect may have brought a new caller, who needs its request: a
                    // set that times out hands its earlier locks to the next set.
                    if entry.table.is_idle() {
                        entry.outer_to_request = None;
                    }
                    self.give_up_attempt(Caller::Outer(lock_id));
                }
                LingerEffect::RefreshFences => {
                    // The caller of an earlier effect may have given the lock back, and the client
                    // released it.
                    let Some(lease) = entry.outer else { continue };
                    let Some((claim, _)) = self.leases.claim_and_expiry(lease) else {
                        impossible!("an outer lease was removed while its lock refers to it");
                        continue;
                    };
                    let deadline = self.deadline_for(claim.ttl());
                    let reply_to = ReplyTo::FenceRefresh { lock: lock_id, lease, sent: self.now };
                    self.send_request(reply_to, Request::FenceRefresh { claim }, deadline);
                }
                LingerEffect::MaxHoldReached => {
                    if let Some(holder) = entry.holder.take() {
                        self.mark_lost(holder, LossReason::MaxHold);
                    }
                }
                LingerEffect::Release => {
                    if let Some(outer) = entry.outer.take() {
                        entry.releasing_outer = Some(outer);
                        self.release_and_forget(outer);
                        if !self.leases.contains(outer) {
                            // The outer lease was already lost, so no release is in flight.
                            self.finish_outer_release(lock_id);
                        }
                    }
                }
                LingerEffect::Wake => self.lingering.schedule_update(lock_id, self.now),
            }
        }
    }

    /// Fails a call whose wait for a lingering lock has timed out.
    fn time_out_local_waiter(&mut self, lock_id: LingerId, call: CallId) {
        let caller = Caller::Call(call);
        let obstacle = self.obstacle_of(Caller::Outer(lock_id));
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else {
            return impossible!("a call times out after its end");
        };
        acquire.cancelled_token =
            self.attempts.get(&Caller::Outer(lock_id)).map(|outer| outer.claim.token);
        let error = if acquire.wait_limit.waits() {
            obstacle_error(obstacle, self.now.since(acquire.since), self.now)
        } else {
            Error::unavailable("the server did not answer in time")
        };
        self.handle_lock_outcome(caller, Err(error));
    }

    /// Performs one step that is due for a lingering lock. Returns false if there is none.
    pub(super) fn run_due_lingering(&mut self) -> bool {
        if let Some((lock_id, once)) = self.lingering.next_outer_request() {
            self.request_outer(lock_id, once);
            return true;
        }
        let Some(lock_id) = self.lingering.pop_due(self.now) else { return false };
        let mut next = None;
        self.update_lingering(lock_id, |table, now, effects| next = table.plan(now, effects));
        let Some(lock) = self.lingering.all.get(&lock_id) else {
            impossible!("a lock was forgotten during its update");
            return true;
        };
        match next {
            Some(next) => self.lingering.schedule_update(lock_id, next),
            None if lock.releasing_outer.is_none() && lock.table.is_idle() => {
                self.lingering.forget(lock_id);
            }
            None => {}
        }
        true
    }

    /// Requests the outer lease, with the options of the first waiting caller.
    fn request_outer(&mut self, lock_id: LingerId, once: bool) {
        let first = self.lingering.all.get(&lock_id).and_then(|lock| lock.table.first().copied());
        let first = first.and_then(|first| self.pending_acquires.get(&Caller::Call(first)));
        let Some(acquire) = first else {
            return impossible!("an outer lease is requested without a waiting call");
        };
        let lock = Arc::new(acquire.current_lock().outer());
        let wait_limit = if once { ONCE } else { WaitLimit::Forever };
        self.begin_attempt(Caller::Outer(lock_id), &lock, wait_limit, self.now);
    }

    /// Handles the outcome of acquiring an outer lease.
    pub(super) fn handle_outer_outcome(
        &mut self,
        lock_id: LingerId,
        outcome: Result<Option<LeaseId>>,
    ) {
        let Some(entry) = self.lingering.all.get_mut(&lock_id) else {
            impossible!("a lock was forgotten while its outer lease was requested");
            if let Ok(Some(lease)) = outcome {
                self.release_unreturned(lease);
            }
            return;
        };
        match outcome {
            Ok(Some(lease)) => {
                entry.outer = Some(lease);
                let fence = self.leases.grant(lease).map_or(0, |grant| grant.fence);
                let until = self.leases.usable_until(lease);
                self.update_lingering(lock_id, |table, now, effects| {
                    table.handle_grant(fence, until, now, effects);
                });
            }
            Ok(None) => {
                self.update_lingering(lock_id, |table, now, effects| {
                    table.handle_refusal(None, now, effects);
                });
            }
            Err(error) => {
                self.update_lingering(lock_id, |table, now, effects| {
                    table.handle_refusal(Some(&error), now, effects);
                });
            }
        }
    }

    /// Handles the loss of an outer lease, which also ends the current holder's sub-lease.
    pub(super) fn handle_outer_lost(&mut self, lease: LeaseId, name: &str, reason: LossReason) {
        let Some(lock_id) = self.lingering.names.get(name) else {
            return impossible!("a lock was forgotten while its outer lease was held");
        };
        let Some(entry) = self.lingering.all.get_mut(&lock_id) else {
            return impossible!("a lingering lock's name has no entry");
        };
        // The report of a loss may overtake the grant, so that the lock has yet to get this lease.
        if entry.outer != Some(lease) {
            return;
        }
        entry.outer = None;
        let holder = entry.holder.take();
        self.update_lingering(lock_id, LingerTable::handle_lease_ended);
        if let Some(holder) = holder {
            self.mark_lost(holder, reason);
        }
        // The server may still have the lease.
        self.release_unawaited(lease);
    }

    /// Handles a finished release. If it was of an outer lease, the lock may be requested again.
    pub(super) fn handle_release_finished(&mut self, lease: LeaseId, name: &str) {
        let Some(lock_id) = self.lingering.names.get(name) else { return };
        if self
            .lingering
            .all
            .get(&lock_id)
            .is_some_and(|entry| entry.releasing_outer == Some(lease))
        {
            self.finish_outer_release(lock_id);
        }
    }

    fn finish_outer_release(&mut self, lock_id: LingerId) {
        if let Some(entry) = self.lingering.all.get_mut(&lock_id) {
            entry.releasing_outer = None;
            self.lingering.outer_to_request.push_back(lock_id);
            self.lingering.schedule_update(lock_id, self.now);
        }
    }

    /// Handles the response to a fence refresh: the server's clock, and whether another client
    /// waits.
    pub(super) fn handle_fence_refresh(
        &mut self,
        lock_id: LingerId,
        lease: LeaseId,
        sent: Moment,
        response: Result<Response>,
        servers: &dyn Servers,
    ) {
        // The outer lease may have ended while the refresh was in flight.
        if self.lingering.all.get(&lock_id).is_none_or(|entry| entry.outer != Some(lease)) {
            return;
        }
        let refresh = match response {
            Ok(Response::FenceRefresh(Some(refresh))) => Some(refresh),
            Ok(Response::FenceRefresh(None)) => {
                let reason = self.loss_reason_of(lease, servers);
                return self.mark_lost(lease, reason);
            }
            response => {
                let error = why(response);
                if error.kind() != ErrorKind::Closed {
                    self.log_record(LogRecord::detail(format!(
                        "the client can't keep the lock for its callers, and releases it: {error}"
                    )));
                }
                None
            }
        };
        self.update_lingering(lock_id, |table, now, effects| {
            table.handle_fence_refresh(refresh, sent, now, effects);
        });
    }

    /// Suspends handovers of the matching locks, because the connection to their server broke.
    pub(super) fn suspect_lingering(&mut self, is_affected: impl Fn(&str) -> bool) {
        let affected = self.lingering.all.iter().filter(|(_, lock)| is_affected(&lock.name));
        for lock_id in affected.map(|(&lock_id, _)| lock_id).collect::<Vec<_>>() {
            self.update_lingering(lock_id, LingerTable::suspend);
        }
    }

    /// Fails every wait for a lingering lock, and releases the locks that no call holds.
    pub(super) fn close_lingering(&mut self) {
        for lock_id in self.lingering.all.keys().copied().collect::<Vec<_>>() {
            self.update_lingering(lock_id, LingerTable::close);
        }
    }
}

#[cfg(test)]
mod tests;
