//! Checks that a holder or waiter leaves the servers soon after its caller has released the lock,
//! or has failed to get it.

use std::time::Duration;

use super::acquires::{Acquire, End};
use super::bounds::MAX_LINGER;
use super::{LOOK_INTERVAL, PROMPT};
use crate::caller::RESPONSE_TIMEOUT;
use crate::deployment::{Entry, Handover, LockState};
use crate::disturbance::RETRY_TIME;
use crate::history::Access;
use crate::ms;
use crate::plan::Feature;
use crate::violation::Rule;
use crate::world::Context;

/// `ZooKeeper` raises a shorter TTL to this.
const MIN_SESSION_TIMEOUT: Duration = ms(4_000);

/// The time between the first two cancels of a request that may still be in flight.
const CANCEL_PAUSE: Duration = ms(1_000);

/// The entries of a lock that no caller needs.
#[derive(Debug, Default)]
pub(super) struct Sightings {
    entries: Vec<Sighting>,
    /// When the servers were last unable to cancel a claim.
    frozen_at: Option<Duration>,
}

/// What the looks have seen of an entry since it has had no caller.
#[derive(Debug)]
struct Sighting {
    id: String,
    first_seen: Duration,
    /// When the entry was last seen in the queue.
    waited_at: Option<Duration>,
}

impl Sightings {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns an entry's sighting, with what a look at this moment adds.
    fn updated(&self, entry: &Entry, now: Duration) -> Sighting {
        let known = self.entries.iter().find(|known| known.id == entry.id);
        Sighting {
            id: entry.id.clone(),
            first_seen: known.map_or(now, |known| known.first_seen),
            waited_at: if entry.is_holder { known.and_then(|it| it.waited_at) } else { Some(now) },
        }
    }
}

pub(super) fn check(lock: &str, state: Option<&LockState>, cx: &mut Context<'_>) {
    let now = cx.io.now;
    let Some(record) = cx.history.acquires.locks.get_mut(lock) else { return };
    if state.is_none_or(|state| state.is_frozen) {
        record.sightings.frozen_at = Some(now);
    }
    let Some(state) = state else { return };
    let (acquires, mut entries) = (&cx.history.acquires, Vec::new());
    let sightings = &acquires.locks[lock].sightings;
    for entry in state.entries.iter().filter(|entry| now < entry.until) {
        let Some(owner) = acquires.owner(lock, entry).map(|number| &acquires.all[number]) else {
            continue;
        };
        let Some(since) = unneeded_since(owner, lock, cx) else { continue };
        let seen = sightings.updated(entry, now);
        if deadline((owner, entry), lock, (since, &seen), sightings.frozen_at, cx) < now {
            let (caller, end) = (owner.caller, owner.end.map(|(_, end)| end));
            let what = if entry.is_holder { "holds" } else { "waits for" };
            let message = format!(
                "{caller} still {what} {lock} as {}, which ended at {since:.3?}: {end:?}",
                entry.label
            );
            cx.io.fail(Rule::NothingLeft, Some(lock), message);
        }
        entries.push(seen);
    }
    if let Some(record) = cx.history.acquires.locks.get_mut(lock) {
        record.sightings.entries = entries;
    }
}

/// From when on no caller needs the entries of an acquire; `None` if they may stay.
fn unneeded_since(owner: &Acquire, lock: &str, cx: &Context<'_>) -> Option<Duration> {
    let since = match (owner.end, owner.exit) {
        (_, Some((_, false)))
        | (Some((_, End::Kept)), _)
        | (Some((_, End::Abandoned)), Some(_)) => {
            return None;
        }
        // Closing a client doesn't release a lock that only its token names.
        (None, Some(_)) if owner.is_fixed => return None,
        // Nor does it release a lease that has expired, or wait for its holder to do so.
        (end, Some((exit, _)))
            if end.is_none_or(|(at, _)| exit <= at)
                && owner.expired.iter().any(|own| **own == *lock) =>
        {
            return None;
        }
        (Some((at, End::Abandoned)), _) if cx.profile.handover == Handover::Session => {
            at + owner.ttl.max(MIN_SESSION_TIMEOUT) * 102 / 100
        }
        // The TTL counts from the arrival of the last renewal, which a fault may have delayed.
        (Some((at, End::Abandoned)), _) => {
            cx.io.disturbances.deadline(owner.subject(lock), at, ms(0)) + owner.ttl * 102 / 100
        }
        _ => owner.ended_at()?,
    };
    if !owner.lingers {
        return Some(since);
    }
    let is_sharer =
        |other: &&Acquire| (other.caller.client, other.exit) == (owner.caller.client, owner.exit);
    let mut sharers = cx.history.acquires.of_lock(lock).filter(is_sharer);
    sharers.try_fold(since, |since, other| Some(since.max(other.ended_at()? + MAX_LINGER)))
}

/// When an entry must be gone that has had no caller `since` a moment.
fn deadline(
    (owner, entry): (&Acquire, &Entry),
    lock: &str,
    (since, sighting): (Duration, &Sighting),
    frozen_at: Option<Duration>,
    cx: &Context<'_>,
) -> Duration {
    let (subject, faults) = (owner.subject(lock), &cx.io.disturbances);
    let mut recent = faults.affecting(subject, owner.began, cx.io.now);
    let is_disturbed = recent.clone().next().is_some();
    let may_be_late = recent.clone().any(|one| one.delays_requests);
    let was_released = entry.is_holder && matches!(owner.end, Some((_, End::Released | End::Left)));
    // A fail-over can bring the lease back, which must then be released again.
    let is_repeated = was_released && !owner.is_fixed;
    let fail_overs = recent.clone().filter(|one| one.repeats_releases && is_repeated);
    let repeated_at = fail_overs.map(|one| one.from).max();
    // A fail-over can also bring back the holder's old place in the queue. The client cancels it
    // when a message reports its grant. If another fault loses that message, the grant expires.
    // The same holds for a place that a delayed request takes after its cancel was repeated.
    let is_late = may_be_late && sighting.first_seen >= owner.began + CANCEL_PAUSE * 98 / 100;
    let granted_at =
        sighting.waited_at.filter(|_| repeated_at.is_some() || is_late && entry.is_holder);
    let may_be_missed = |&at: &Duration| {
        faults.affecting(subject, at, cx.io.now).any(|one| !one.pauses_grants && at <= one.until)
    };
    let expired_at = granted_at.filter(may_be_missed).map(|at| {
        let ttl = if owner.lingers { cx.profile.longest_ttl() } else { owner.ttl };
        // No look sees a grant while no server is in charge.
        at.max(frozen_at.unwrap_or_default()) + LOOK_INTERVAL + ttl
    });
    let repeated_at = repeated_at.max(granted_at.map(|at| at + LOOK_INTERVAL));
    let has_dead_connections = recent.clone().any(|one| one.leaves_dead_connections);
    // A closed client retries only releases, and only in its grace period.
    let may_give_up =
        owner.exit.is_some() && (is_disturbed || frozen_at.is_some_and(|at| owner.began <= at));
    // No client retries beyond the end of a lease.
    if may_give_up && (!was_released || may_be_late || repeated_at.is_some())
        || entry.is_holder && recent.clone().any(|one| one.steps_clock_back)
        || recent.any(|one| one.undoes_writes && !(one.repeats_releases && is_repeated))
    {
        return Duration::MAX;
    }
    // In a move, a release reaches only the lock's own key. The guard's copy is cancelled afterwards.
    let has_copy = cx.plan.has(Feature::Eviction) || cx.plan.has(Feature::NoInfo);
    let is_freed_at_once =
        was_released && owner.access == Access::Exclusive && !owner.is_fixed && !has_copy;
    let thawed = frozen_at.filter(|_| !is_freed_at_once).map(|at| at + RETRY_TIME);
    let since = since.max(thawed.max(repeated_at).max(expired_at).unwrap_or_default());
    // A release that is sent on a dead connection is retried after the response timeout.
    let bound = if has_dead_connections { PROMPT + RESPONSE_TIMEOUT } else { PROMPT };
    // A client gives up a session that it can't reach for its timeout, which a new leader restarts.
    let is_orphaned = cx.profile.handover == Handover::Session
        && faults.outage(subject, since, cx.io.now) > owner.ttl * 9 / 10
        && faults.0.iter().any(|one| one.restarts_sessions && one.overlaps(since, cx.io.now));
    let bound = if is_orphaned { bound + owner.ttl.max(MIN_SESSION_TIMEOUT) } else { bound };
    // A delayed request can arrive after its cancel, which is repeated a second and a TTL later.
    // A place that is taken after that is cancelled when it is granted.
    if may_be_late {
        let seen = sighting.first_seen;
        // On PostgreSQL, a cancel would also free the lock that a fixed expiry keeps, so none is sent.
        let is_never_cancelled = owner.is_fixed
            && was_released
            && cx.profile.unsupported.contains(&Feature::ChosenToken);
        let further = match entry.is_holder {
            _ if is_never_cancelled => owner.ttl,
            _ if !is_late => Duration::ZERO,
            true if granted_at.is_some() && cx.profile.handover == Handover::Message => {
                Duration::ZERO
            }
            false if cx.profile.handover != Handover::Session => {
                return Duration::MAX;
            }
            _ => owner.ttl,
        };
        return faults.deadline(subject, seen.max(since), CANCEL_PAUSE + further + bound);
    }
    let deadline = faults.deadline(subject, since, bound);
    if may_give_up && owner.grace_end < deadline { Duration::MAX } else { deadline }
}
