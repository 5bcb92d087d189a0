//! Checks that the servers have each lease that a caller relies on. If a documented fault has taken
//! the lease away, its holder must be notified in time.

use std::time::Duration;

use super::PROMPT;
use crate::deployment::{Entry, LockState};
use crate::history::{Access, CallerId, Holding};
use crate::io::Io;
use crate::ms;
use crate::violation::Rule;
use crate::world::Context;

/// How much longer than its TTL a server may keep a lease. Kubernetes counts whole seconds, and the
/// workload adds half a second to a fixed expiry.
const TTL_EXCESS: Duration = ms(1_000);

/// A holding's counterpart on the servers.
#[derive(Clone, Debug)]
pub(crate) struct Backing {
    /// The lease's [`Entry::id`].
    pub(crate) id: String,
    /// The time between two renewals; `None` if the lease is not renewed in the background.
    pub(crate) renewal_interval: Option<Duration>,
    /// Whether the holder has a handle by which it can be notified.
    pub(crate) is_notified: bool,
    /// When the lease was acquired or last prolonged; `None` if `max_hold` hides its renewals.
    pub(crate) renewed_at: Option<Duration>,
    /// Since when the servers have lacked the lease.
    pub(crate) missing_since: Option<Duration>,
}

fn find<'a>(holding: &Holding, state: &'a LockState, now: Duration) -> Option<&'a Entry> {
    let mut entries = state.entries.iter();
    entries.find(|entry| entry.is_holder && entry.id == holding.backing.id && now < entry.until)
}

/// Whether the servers that are in charge have a lease now; `None` if they can't tell.
pub(crate) fn is_on_server(holding: &Holding, cx: &Context<'_>) -> Option<bool> {
    let state = cx.deployment.lock_state(&holding.lock, cx.io.now)?;
    Some(find(holding, &state, cx.io.now).is_some())
}

/// Whether the servers have a lease's owner token under a later fencing token.
pub(crate) fn is_granted_again(holding: &Holding, cx: &Context<'_>) -> bool {
    let state = cx.deployment.lock_state(&holding.lock, cx.io.now);
    let fence = state.and_then(|state| find(holding, &state, cx.io.now)?.fence);
    fence.is_some_and(|fence| fence > holding.fence)
}

/// When a lease ends on the servers that are in charge, if they have it.
pub(crate) fn end_on_server(holding: &Holding, cx: &Context<'_>) -> Option<Duration> {
    let state = cx.deployment.lock_state(&holding.lock, cx.io.now)?;
    find(holding, &state, cx.io.now).map(|entry| entry.until)
}

/// Notes that a missing lease is back, if a renewal `until` a later end has restored it. Another
/// fault can take it again before the next look.
pub(crate) fn note_restoration(
    (caller, lock): (CallerId, &str),
    until: Duration,
    cx: &mut Context<'_>,
) {
    let is_restored = |holding: &Holding| {
        holding.backing.missing_since.is_some()
            && (holding.caller, &*holding.lock) == (caller, lock)
            && holding.until < until
            && is_on_server(holding, cx) == Some(true)
    };
    if let Some(at) = cx.history.holdings.iter().position(is_restored) {
        cx.history.holdings[at].backing.missing_since = None;
    }
}

pub(super) fn check(lock: &str, state: &LockState, cx: &mut Context<'_>) {
    let now = cx.io.now;
    check_lengths(lock, state, cx);
    let holdings = cx.history.holdings.iter_mut();
    for holding in holdings.filter(|holding| *holding.lock == *lock && now < holding.until) {
        let entry = find(holding, state, now);
        let ends = entry.map(|entry| entry.until);
        let since = holding.backing.missing_since.unwrap_or(now);
        holding.backing.missing_since = ends.is_none().then_some(since);
        let Holding { caller, until, .. } = *holding;
        if holding.awaits_reclaim(cx.io) {
            check_renewal(holding, cx.io);
            continue;
        }
        if let (Access::Slot(own), Some(slot)) = (holding.access, entry.and_then(|it| it.slot))
            && own != slot
            && !holding.may_overlap(holding, cx.io)
        {
            let message = format!("{caller} relies on slot {own} of {lock}, but has slot {slot}");
            cx.io.fail(Rule::LeaseIsBacked, Some(lock), message);
        }
        if ends.is_some_and(|ends| until <= ends) {
            check_renewal(holding, cx.io);
            continue;
        }
        if !holding.may_be_taken(cx.io) {
            let message = format!(
                "{caller} relies on {lock} until {until:.3?}, but the servers have it until {ends:.3?}"
            );
            cx.io.fail(Rule::LeaseIsBacked, Some(lock), message);
        } else if ends.is_none() && notice_deadline(holding, since, cx.io) < now {
            let message = format!("{caller} was not told that {lock} was taken at {since:.3?}");
            cx.io.fail(Rule::LossIsReported, Some(lock), message);
        }
    }
}

/// Checks that a renewal is late only by what the faults may cost.
fn check_renewal(holding: &Holding, io: &mut Io) {
    let Backing {
        renewal_interval: Some(interval), renewed_at: Some(at), is_notified: true, ..
    } = holding.backing
    else {
        return;
    };
    // The client's clock may be 1 % slow.
    let (due, bound) = (at + interval * 101 / 100, (interval / 2).min(PROMPT));
    if due < io.now && io.disturbances.deadline(holding.subject(), due, bound) < io.now {
        let message = format!("{} has not renewed {} since {at:.3?}", holding.caller, holding.lock);
        io.fail(Rule::LeaseIsKept, Some(&holding.lock), message);
    }
}

/// When the holder of a lease that the servers have lacked since a moment must have been notified.
fn notice_deadline(holding: &Holding, since: Duration, io: &Io) -> Duration {
    let faults = io.disturbances.affecting(holding.subject(), holding.earliest_grant(), io.now);
    let is_announced = !holding.lingers && faults.clone().all(|one| one.is_announced);
    let bound = match holding.backing.renewal_interval {
        _ if !holding.backing.is_notified => return Duration::MAX,
        _ if is_announced => PROMPT,
        Some(interval) => interval + PROMPT,
        None => return Duration::MAX,
    };
    io.disturbances.deadline(holding.subject(), since, bound)
}

/// Checks that no lease has more time left than its TTL, so that a dead holder blocks no longer.
fn check_lengths(lock: &str, state: &LockState, cx: &mut Context<'_>) {
    let (now, acquires) = (cx.io.now, &cx.history.acquires);
    if cx.io.disturbances.0.iter().any(|one| one.steps_clock_back) {
        return;
    }
    for entry in state.entries.iter().filter(|entry| entry.until != Duration::MAX) {
        let Some(owner) = acquires.owner(lock, entry).map(|number| &acquires.all[number]) else {
            continue;
        };
        let is_kept = matches!(owner.end, Some((_, super::End::Kept)));
        if entry.until > now + owner.ttl + TTL_EXCESS && !is_kept {
            let (caller, until) = (owner.caller, entry.until);
            let message = format!("{caller} has {lock} until {until:.3?}, beyond its TTL");
            cx.io.fail(Rule::LeaseIsBacked, Some(lock), message);
        }
    }
}
