//! Callers that check, extend and release their several locks as one set.

use std::time::Duration;

use fencelock::portable::{Event, HeldLocks, SetEnd};
use fencelock::{Expiry, TokenAction};

use super::{Caller, Handle, Lease, RESPONSE_TIMEOUT};
use crate::history::Holding;
use crate::host::Process;
use crate::ms;
use crate::rules::{End, end_on_server};
use crate::violation::Rule;
use crate::world::Context;

/// By how much a restored expiry may be later than the old one, beside the time of the call.
const UNDO_SLACK: Duration = ms(60);

/// What a caller knows about the set that it holds, or is releasing.
#[derive(Debug, Default)]
pub(super) struct HeldSet {
    /// The client's id of the set, if its locks are leases.
    id: Option<u32>,
    /// Whether the client has reported a loss in the set.
    has_loss: bool,
    /// When the servers had each lock end before an extension.
    old_ends: Vec<Option<Duration>>,
    /// The locks whose release is in progress, unless their loss was reported.
    released: Vec<Holding>,
}

impl Caller {
    /// Makes a set of the locks that the caller has just got. A third of the callers go on with each
    /// lock alone. The choice draws no random number, so that it leaves other seeds as they are.
    pub(super) fn form_set(&mut self, process: &mut Process, now: Duration) {
        if self.leases.len() < 2 || now.subsec_micros().is_multiple_of(3) {
            return;
        }
        let ids: Vec<_> = self.leases.iter().filter_map(Lease::id).collect();
        let id = (!ids.is_empty()).then(|| process.client.form_set(ids, process.moment(now)));
        self.set = Some(HeldSet { id, ..HeldSet::default() });
    }

    /// Handles the client's report of a loss in a set, if that set is this caller's.
    pub(crate) fn handle_set_loss(&mut self, id: u32, index: u32, cx: &mut Context<'_>) {
        let Some(set) = self.set.as_mut().filter(|set| set.id == Some(id)) else { return };
        set.has_loss = true;
        if let Some(lease) = self.leases.get(index as usize).filter(|lease| !lease.is_lost) {
            let message = format!("the set of {} has lost a lease that is held", self.id);
            cx.io.fail(Rule::LossIsReported, Some(&lease.lock), message);
        }
    }

    /// Checks that a set is held for exactly as long as all of its leases, and has reported their loss.
    pub(super) fn check_set_is_held(&self, process: &mut Process, cx: &mut Context<'_>) {
        let Some(&HeldSet { id: Some(id), has_loss, .. }) = self.set.as_ref() else { return };
        let moment = process.moment(cx.io.now);
        let is_held = process.client.check_set(id, moment).is_ok();
        let mut ids = self.leases.iter().filter_map(Lease::id);
        if is_held != ids.all(|lease| process.client.is_held(lease, moment))
            || has_loss != self.leases.iter().any(|lease| lease.is_lost)
        {
            let message = format!("the set of {} disagrees with its leases", self.id);
            cx.io.fail(Rule::LossIsReported, Some(&self.lock_name()), message);
        }
    }

    fn act_by_tokens(&self, call: u32, action: TokenAction, process: &mut Process, now: Duration) {
        let locks = self.leases.iter().filter_map(|lease| match &lease.handle {
            Handle::Token(token) => Some((&*lease.lock, token.as_bytes())),
            Handle::Lease(_) => None,
        });
        let locks: Vec<_> = locks.collect();
        process.client.token_set_action(call, &locks, Ok(action), None, process.moment(now));
    }

    /// Gives all locks of a set their fixed expiry again. Returns false if the caller has no such set.
    pub(super) fn extend_set(
        &mut self,
        ttl: Duration,
        process: &mut Process,
        cx: &mut Context<'_>,
    ) -> bool {
        let old_ends = self.ends_on_server(cx);
        let Some(set) = self.set.as_mut().filter(|set| set.id.is_none()) else { return false };
        set.old_ends = old_ends;
        let action = TokenAction::Set(Expiry::After(ttl));
        self.extension = Some(super::Extension { action, old_end: None });
        cx.io.note(|| format!("{} extends its set", self.id));
        // A check or an undoing is a further step.
        let call = self.begin_call(process, cx.io.now, RESPONSE_TIMEOUT * 4);
        self.act_by_tokens(call, action, process, cx.io.now);
        true
    }

    fn ends_on_server(&self, cx: &Context<'_>) -> Vec<Option<Duration>> {
        let end = |lease: &Lease| end_on_server(cx.history.holding(self.id, &lease.lock)?, cx);
        self.leases.iter().map(end).collect()
    }

    /// Checks that an extension has changed all locks or none. After none, the caller goes on relying
    /// on the old expiries.
    pub(super) fn check_set_extension(
        &self,
        held: HeldLocks,
        process: &Process,
        cx: &mut Context<'_>,
    ) {
        let Some(set) = &self.set else { return };
        let now = cx.io.now;
        if held.count > 0 {
            cx.io.tally.count("set: extended");
            let end = process.true_time(process.moment(self.called) + held.valid);
            for lease in &self.leases {
                cx.history.renewed(cx.io, self.id, &lease.lock, end);
            }
            return;
        }
        cx.io.tally.count("set: an extension was refused");
        let holdings: Vec<_> =
            self.leases.iter().map(|lease| cx.history.holding(self.id, &lease.lock)).collect();
        let is_calm = holdings.iter().flatten().all(|holding| {
            let mut faults = cx.io.disturbances.affecting(holding.subject(), self.called, now);
            faults.next().is_none()
        });
        let has_cause =
            holdings.iter().any(|holding| holding.is_none_or(|held| Self::may_be_gone(held, cx)));
        let latest =
            |old: Duration| old.saturating_add(now.saturating_sub(self.called) + UNDO_SLACK);
        let mut ends = set.old_ends.iter().zip(self.ends_on_server(cx));
        let is_longer =
            ends.any(|(old, new)| old.zip(new).is_some_and(|(old, new)| new > latest(old)));
        if !has_cause {
            let message = format!("the extension of {}'s set was refused without a cause", self.id);
            cx.io.fail(Rule::ErrorHasCause, Some(&self.lock_name()), message);
        } else if is_calm && is_longer {
            let message = format!("a refused extension of {} has prolonged a lock", self.id);
            cx.io.fail(Rule::AllOrNone, Some(&self.lock_name()), message);
        }
    }

    /// Releases all locks of a set by one call. Returns false if the caller has no set, or has released it.
    pub(super) fn release_set(&mut self, process: &mut Process, cx: &mut Context<'_>) -> bool {
        if self.set.is_none() || self.leases.is_empty() {
            return false;
        }
        let now = cx.io.now;
        self.check_leases(process, cx);
        cx.io.note(|| format!("{} releases its set", self.id));
        let mut released: Vec<_> =
            self.leases.iter().filter_map(|lease| cx.history.ended(self.id, &lease.lock)).collect();
        if self.leases.iter().any(|lease| lease.is_lost) {
            cx.history.acquires.end_grace(self.id);
        }
        cx.history.acquires.end(self.id, End::Released, now);
        let call = self.begin_call(process, now, RESPONSE_TIMEOUT * 2);
        if let Some(id) = self.set.as_mut().and_then(|set| set.id.take()) {
            for lease in self.leases.iter().filter_map(Lease::id) {
                process.discard_after(call, lease);
            }
            process.client.release_set(id, call, SetEnd::Leave, None, process.moment(now));
            process.client.forget_set(id);
            if self
                .task
                .as_ref()
                .is_some_and(|(task, _)| task.settings.confirm_release == Some(false))
            {
                // The call then ends before any response, and says nothing about the servers.
                released.clear();
            }
        } else {
            if process.is_closing() {
                // A client that is being closed refuses calls by a token.
                cx.history.acquires.end(self.id, End::Kept, now);
            }
            self.act_by_tokens(call, TokenAction::Release, process, now);
        }
        self.set = Some(HeldSet { released, ..HeldSet::default() });
        self.leases.clear();
        true
    }

    /// Checks the result of a set's release as that of each lock. For an error, it selects the lock that
    /// the error names.
    pub(super) fn check_set_release(&mut self, result: &Event, cx: &mut Context<'_>) {
        let released = self.set.as_mut().map_or_default(|set| std::mem::take(&mut set.released));
        let found = match result {
            _ if released.is_empty() => return,
            Event::Failed { error, .. } => {
                self.released = released.into_iter().find(|held| error.lock() == Some(&held.lock));
                return;
            }
            Event::HeldLocks { held, .. } => held.count as usize,
            _ => released.len(),
        };
        let count = released.len();
        if found + released.iter().filter(|held| Self::may_be_gone(held, cx)).count() < count {
            let message = format!("{} was told that its tokens hold only {found} locks", self.id);
            cx.io.fail(Rule::ErrorHasCause, Some(&self.lock_name()), message);
        }
        for held in released.into_iter().filter(|_| found >= count) {
            self.released = Some(held);
            self.check_result(&Event::Done { call: 0, found: true, valid: Duration::ZERO }, cx);
        }
        self.released = None;
    }
}
