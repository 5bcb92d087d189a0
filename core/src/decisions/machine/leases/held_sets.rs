//! Keeps several leases as one set: whether it is held, its losses, and its release.
//!
//! A set only refers to its leases. Each still has its own handle, and can be released or lost alone.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::{Event, LeasePhase, Machine, Numbered};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::ids::{CallId, Id, LeaseId, SetId};
use crate::base::impossible::impossible;
use crate::base::unhashed::Unhashed;

/// The loss of one lease of a set.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SetLoss {
    /// The lease's index in its set.
    pub(crate) index: u32,
    pub(crate) name: Arc<str>,
    pub(crate) reason: LossReason,
    /// When the client noticed the loss.
    pub(crate) at: Moment,
}

impl SetLoss {
    pub(crate) fn error(&self) -> Error {
        Error::lost(self.reason).at(&self.name)
    }
}

/// How a set ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetEnd {
    /// Waits for each release, and fails if no lease is left to release.
    Release,
    /// The end of a scope, which waits only for the locks that have `confirm_release`.
    Leave,
    /// Waits for no response.
    Drop,
}

/// The sets of one client.
#[derive(Debug, Default)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct HeldSets {
    all: Numbered<SetId, HeldSet>,
    last_id: SetId,
    /// The sets that each lease belongs to, with its index in them.
    memberships: BTreeSet<(LeaseId, SetId, u32)>,
    calls: Numbered<CallId, SetCall>,
    /// The number of responses so far. Only a response can move the end of a set to a later time.
    responses: Unhashed<u64>,
}

#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct HeldSet {
    members: Vec<LeaseId>,
    /// The losses, in the order in which they were noticed.
    losses: Vec<SetLoss>,
    /// No held member ends before this moment, so a check until then need not visit them.
    valid_until: Moment,
    /// [`HeldSets::responses`] when `valid_until` was computed.
    responses_at_refresh: Unhashed<u64>,
    /// The members before this index have all ended.
    first_held: usize,
}

/// A call that waits for the releases or renewals of a set.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct SetCall {
    /// How many of them have no result yet.
    pending: usize,
    /// The first loss, or else the first other error.
    failure: Option<Error>,
}

impl HeldSets {
    /// Whether a set refers to this id, so that no new lease may get it.
    pub(super) fn has_member(&self, lease: LeaseId) -> bool {
        !self.memberships.is_empty() && self.sets_of(lease).next().is_some()
    }

    fn sets_of(&self, lease: LeaseId) -> impl Iterator<Item = (SetId, u32)> {
        let range = (lease, SetId(0), 0)..=(lease, SetId(u32::MAX), u32::MAX);
        self.memberships.range(range).map(|&(_, set, index)| (set, index))
    }
}

impl Machine {
    /// Makes a set of these leases, which lasts until [`forget_set`](Self::forget_set). An id that is
    /// no longer valid counts as a released lease.
    pub(crate) fn form_set(&mut self, members: Vec<LeaseId>, now: Moment) -> SetId {
        let sets = &mut self.leases.sets;
        while sets.last_id.advance() == SetId(0) || sets.all.contains_key(&sets.last_id) {}
        let id = sets.last_id;
        let mut losses = Vec::new();
        for (index, &lease) in (0..).zip(&members) {
            sets.memberships.insert((lease, id, index));
            if let Some(found) = self.leases.all.get(&lease)
                && let Some(reason) = found.state.phase.loss()
            {
                losses.push(SetLoss { index, name: found.claim.name.clone(), reason, at: now });
            }
        }
        let (valid_until, responses_at_refresh) = (Moment::PAST, sets.responses);
        let set = HeldSet { members, losses, valid_until, responses_at_refresh, first_held: 0 };
        sets.all.insert(id, set);
        id
    }

    /// Invalidates a set's id. Its leases, and a release that has begun, go on.
    pub(crate) fn forget_set(&mut self, id: SetId) {
        let sets = &mut self.leases.sets;
        let members = sets.all.remove(&id).into_iter().flat_map(|set| set.members);
        for (index, lease) in (0..).zip(members) {
            sets.memberships.remove(&(lease, id, index));
        }
    }

    /// The leases of a set, in the order in which they were given.
    pub(crate) fn members_of_set(&self, id: SetId) -> &[LeaseId] {
        self.leases.sets.all.get(&id).map_or(&[], |set| &set.members)
    }

    /// The losses that the client has noticed in a set, the earliest first.
    pub(crate) fn losses_of_set(&self, id: SetId) -> &[SetLoss] {
        self.leases.sets.all.get(&id).map_or(&[], |set| &set.losses)
    }

    /// Checks that no lease of a set was lost, and that at least one is still held. This takes constant
    /// time, except once in each period of renewal.
    ///
    /// # Errors
    ///
    /// The set's first loss, even if that lease was released since. `NotHeld` if all were released.
    pub(crate) fn check_set(&mut self, id: SetId, now: Moment) -> Result<()> {
        if self.leases.sets.all.get(&id).is_some_and(|set| now >= set.valid_until) {
            self.refresh_set(id, now);
        }
        let set = self.leases.sets.all.get(&id).ok_or_else(Error::set_released)?;
        if let Some(loss) = set.losses.first() {
            return Err(loss.error());
        }
        if self.has_held_member(id) { Ok(()) } else { Err(Error::set_released()) }
    }

    /// Whether a lease of a set is still held, as far as the client has noticed.
    pub(crate) fn has_held_member(&mut self, id: SetId) -> bool {
        // The host may ask after it has forgotten the set.
        let Some(set) = self.leases.sets.all.get_mut(&id) else { return false };
        while let Some(lease) = set.members.get(set.first_held) {
            if self.leases.all.get(lease).is_some_and(super::Lease::is_held) {
                return true;
            }
            set.first_held += 1;
        }
        false
    }

    /// The sets of this lease in which no lease is held any more.
    #[inline]
    pub(crate) fn ended_sets_of(&mut self, lease: LeaseId) -> Vec<SetId> {
        if self.leases.sets.memberships.is_empty() {
            return Vec::new();
        }
        let mut sets: Vec<_> = self.leases.sets.sets_of(lease).map(|(set, _)| set).collect();
        sets.retain(|&set| !self.has_held_member(set));
        sets
    }

    /// How long all held leases of a set last without a renewal; zero if the set is not held.
    /// This takes constant time, except once after each response.
    pub(crate) fn remaining_of_set(&mut self, id: SetId, now: Moment) -> Duration {
        let sets = &self.leases.sets;
        if sets.all.get(&id).is_some_and(|set| *set.responses_at_refresh != *sets.responses) {
            self.refresh_set(id, now);
        }
        let set = self.check_set(id, now).ok().and_then(|()| self.leases.sets.all.get(&id));
        set.map_or(Duration::ZERO, |set| set.valid_until.since(now))
    }

    /// Notes a response, which may have renewed or released a lease of a set.
    pub(in crate::decisions::machine) fn note_response_for_sets(&mut self) {
        *self.leases.sets.responses += 1;
    }

    /// The name and the fencing token of each lease that a set still holds, for a fenced write.
    ///
    /// # Errors
    ///
    /// The set's first loss. `Unsupported` if a lock lingers.
    pub(crate) fn fenced_members(&mut self, id: SetId, now: Moment) -> Result<Vec<(String, u64)>> {
        // It is no error if all leases here are released: the program's set may have others on
        // another client.
        self.check_set(id, now).or_else(|error| error.loss().map_or(Ok(()), |_| Err(error)))?;
        let members = self.members_of_set(id).iter().filter_map(|lease| self.leases.all.get(lease));
        let describe = |found: &super::Lease| {
            if found.lingers() {
                let what = "Redis does not know the fences of a lock that lingers";
                let advice = "turn linger off for the locks of a set that fences a write";
                return Err(Error::new(ErrorKind::Unsupported, what, advice).at(&found.claim.name));
            }
            Ok((found.claim.name.to_string(), found.grant.fence))
        };
        members.filter(|found| found.is_held()).map(describe).collect()
    }

    /// Has the server confirm the lease of a set whose lock has this `key`, because a script has refused
    /// its fence. Returns the lock's name. If the key is empty, all leases are confirmed.
    pub(crate) fn confirm_member(&mut self, id: SetId, key: &str, now: Moment) -> Option<Arc<str>> {
        let mut refused = None;
        for lease in self.members_of_set(id).to_vec() {
            let name = self.leases.name(lease);
            let name = name.filter(|name| key.strip_prefix(&*self.prefix) == Some(name));
            if name.is_some() || key.is_empty() {
                self.confirm(lease, now);
            }
            refused = refused.or(name);
        }
        refused
    }

    /// Marks the overdue leases of a set as lost, and notes when the first of the others ends.
    fn refresh_set(&mut self, id: SetId, now: Moment) {
        self.now = self.now.max(now);
        let mut overdue = Vec::new();
        let mut valid_until = Moment::NEVER;
        for &lease in self.members_of_set(id) {
            let held = self.leases.all.get(&lease).filter(|found| found.is_held());
            match held.map(|found| self.leases.state(found).valid_until()) {
                Some(until) if until <= now => overdue.push((until, lease)),
                until => valid_until = valid_until.min(until.unwrap_or(Moment::NEVER)),
            }
        }
        // The lease that has ended first is the set's first loss.
        overdue.sort_unstable();
        for (_, lease) in overdue {
            drop(self.check(lease, now));
        }
        if let Some(set) = self.leases.sets.all.get_mut(&id) {
            (set.valid_until, set.responses_at_refresh) = (valid_until, self.leases.sets.responses);
        }
    }

    /// Records the loss of a lease in its sets. `needs_event` is false if the lease's own release
    /// reports the loss.
    pub(super) fn note_member_lost(
        &mut self,
        lease: LeaseId,
        reason: LossReason,
        needs_event: bool,
    ) {
        let Some(name) = self.leases.name(lease) else {
            return impossible!("a lease was removed before its sets learned of its loss");
        };
        let sets = &mut self.leases.sets;
        for (set, index) in sets.sets_of(lease).collect::<Vec<_>>() {
            if let Some(found) = sets.all.get_mut(&set) {
                found.losses.push(SetLoss { index, name: name.clone(), reason, at: self.now });
            }
            if needs_event {
                self.events.push_back(Event::MemberLost { set, index, reason });
            }
        }
    }

    /// Releases the leases that a set has left. The call ends after the last release that it waits for:
    /// with the set's first loss, or else with the first error, or else with [`Event::Done`]. `limit` is
    /// as for [`release`](Self::release).
    pub(crate) fn release_set(
        &mut self,
        id: SetId,
        call: CallId,
        (end, limit): (SetEnd, Option<Duration>),
        now: Moment,
    ) {
        let failure = self.check_set(id, now).err();
        let failure = failure.filter(|error| error.loss().is_some() || end == SetEnd::Release);
        self.now = now;
        let mut left: Vec<_> = (self.members_of_set(id).iter())
            // A lease that was released alone has no entry any more.
            .filter_map(|lease| Some((*lease, self.leases.all.get(lease)?)))
            .filter(|(_, found)| {
                matches!(found.state.phase, LeasePhase::Held | LeasePhase::Lost(_))
            })
            .map(|(lease, found)| {
                let waits = match end {
                    SetEnd::Release => true,
                    SetEnd::Leave => found.lock.options.confirm_release,
                    SetEnd::Drop => false,
                };
                // A lost lease counts as awaited, so that the call's outcome reports its loss.
                (Reverse(found.claim.name.clone()), lease, waits || !found.is_held())
            })
            .collect();
        // The names are sorted in reverse. A caller that waits for the same set is queued at its
        // first name. If that lock is released last, the caller finds the others free.
        left.sort_unstable();
        left.dedup();
        // A release can end at once. So `pending` has one more, which the last line removes, to
        // keep the call from ending before all releases have begun.
        let pending = 1 + left.iter().filter(|(.., waits)| *waits).count();
        self.leases.sets.calls.insert(call, SetCall { pending, failure });
        for (_, lease, waits) in left {
            if waits {
                self.release(lease, call, limit, now);
            } else {
                self.drop_lease(lease, now);
            }
        }
        self.end_lease_call(call, Ok(()));
    }

    /// Has the server confirm the leases of a set that are renewed anyway, by renewing them in batches.
    /// A renewal would prolong any other. The call ends as that of [`release_set`](Self::release_set).
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn confirm_set(&mut self, id: SetId, call: CallId, now: Moment) {
        let mut leases = self.members_of_set(id).to_vec();
        leases.retain(|lease| self.leases.all.get(lease).is_some_and(|it| it.lock.options.renew));
        self.leases.sets.calls.insert(call, SetCall { pending: 1 + leases.len(), failure: None });
        let mut by_replicas = std::collections::BTreeMap::<u32, Vec<_>>::new();
        for lease in leases {
            let renewed = self.await_renewal(lease, call, now);
            if let Some((claim, wanted)) = renewed.and_then(|it| self.take_manual_renewal(it)) {
                by_replicas.entry(wanted).or_default().push(claim);
            }
        }
        for (wanted, claims) in by_replicas {
            self.send_renewal(claims, wanted);
        }
        self.end_lease_call(call, Ok(()));
    }

    /// Reports the result of one lease's release or renewal: to its caller, or to the call on its set.
    #[inline]
    pub(super) fn end_lease_call(&mut self, call: CallId, mut result: Result<()>) {
        let calls = &mut self.leases.sets.calls;
        if !calls.is_empty()
            && let Some(on_set) = calls.get_mut(&call)
        {
            // A loss matters most, as the work may have run without its lock.
            let is_loss = |error: &Error| error.loss().is_some();
            if let Err(error) = result
                && on_set.failure.as_ref().is_none_or(|first| is_loss(&error) && !is_loss(first))
            {
                on_set.failure = Some(error);
            }
            on_set.pending -= 1;
            if on_set.pending > 0 {
                return;
            }
            result = calls.remove(&call).and_then(|on_set| on_set.failure).map_or(Ok(()), Err);
        }
        match result {
            Ok(()) => self.done(call),
            Err(error) => self.fail(call, error),
        }
    }
}

#[cfg(test)]
mod tests;
