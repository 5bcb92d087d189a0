//! Checks that a caller gets its lock in time once nobody is in its way, and records who was.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::acquires::{Acquire, Acquires, End};
use super::bounds::{MAX_LINGER, window};
use super::{LOOK_INTERVAL, PROMPT, heartbeat};
use crate::deployment::{Entry, Handover, LockState};
use crate::history::{Access, CallerId, Holding};
use crate::io::Io;
use crate::ms;
use crate::violation::Rule;
use crate::workload::SLOTS;
use crate::world::Context;

/// How long a waiter on Kubernetes leaves a free lock to the dead waiters ahead of it.
const GRACE: Duration = ms(2_000);

/// What the looks have seen of one acquire.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Whether one of its locks had a holder or waiter of another acquire, or granted nothing.
    has_had_rival: bool,
    /// When the acquire was first seen in its queue.
    placed_at: Option<Duration>,
    /// When the acquire was last seen in the queue of each of its locks.
    ungranted_at: BTreeMap<String, Duration>,
    /// Since when nobody has been in its way, for each lock that is free for it.
    free_since: Vec<(Rc<str>, Duration)>,
    /// When the last obstacles end without a message, unless they leave before.
    silent_end: Option<Duration>,
    /// The only entry ahead of the acquire, if that holds the lock, and since when it has been so.
    next_behind: Option<(String, Duration)>,
    /// The TTL of that holder.
    holder_ttl: Duration,
}

impl Progress {
    /// Forgets the time for which the locks were free, as the call has ended.
    pub(super) fn restart(&mut self) {
        (self.free_since, self.next_behind) = (Vec::new(), None);
    }
}

impl Acquires {
    /// Whether anything explains that a caller has found its lock taken.
    pub(crate) fn had_rival(&self, caller: CallerId, io: &Io) -> bool {
        let Some(own) = self.of(caller) else { return true };
        let now = io.now;
        // A claim and its cancel can reach a server together, so that no look sees it. Its caller may
        // get the error only after this one's result.
        let has_failed_beside = |other: &Acquire| {
            other.caller != caller
                && (matches!(other.end, Some((at, End::NotAcquired)) if own.began <= at)
                    || other.ended_at().is_none() && other.gives_up_at <= now)
        };
        // So can the claim of a caller that retries after a fault.
        let retries_beside = |other: &Acquire, lock: &str| {
            let mut faults = io.disturbances.affecting(other.subject(lock), own.began, now);
            other.caller != caller && other.is_pending && faults.next().is_some()
        };
        // The callers of a lingering lock are rivals inside their client.
        let is_local_rival = |other: &Acquire| {
            own.lingers
                && other.caller != caller
                && other.caller.client == caller.client
                && other.ended_at().is_none_or(|at| own.began <= at)
        };
        let has_unseen_rival = |lock: &Rc<str>| {
            self.of_lock(lock).any(|other| {
                has_failed_beside(other) || retries_beside(other, lock) || is_local_rival(other)
            })
        };
        own.progress.has_had_rival || own.locks.iter().any(has_unseen_rival)
    }

    /// When a caller was first seen in its queue.
    pub(crate) fn placed_at(&self, caller: CallerId) -> Option<Duration> {
        self.of(caller)?.progress.placed_at
    }

    /// A moment before the servers granted a caller this lock.
    pub(crate) fn ungranted_at(&self, caller: CallerId, lock: &str) -> Duration {
        let of = |own: &Acquire| *own.progress.ungranted_at.get(lock).unwrap_or(&own.began);
        self.of(caller).map_or(Duration::ZERO, of)
    }

    /// Checks that a lingering lease is not handed on while another client has waited for too long.
    pub(crate) fn check_lingering(&self, new: &Holding, io: &mut Io) {
        let waited_since = |other: &Acquire| {
            let (holder, since) = other.progress.next_behind.as_ref()?;
            (*holder == new.backing.id && other.caller.client != new.caller.client)
                .then_some(*since)
        };
        let since = self.current.values().filter_map(|&at| waited_since(&self.all[at])).min();
        let Some(since) = since.filter(|since| *since + MAX_LINGER + PROMPT < io.now) else {
            return;
        };
        // An acquire of several locks may have got this one long ago.
        let is_single = self.of(new.caller).is_some_and(|own| own.locks.len() == 1);
        if is_single && !io.disturbances.0.iter().any(|one| one.overlaps(since, io.now)) {
            let message =
                format!("{} got {}, for which another client waits", new.caller, new.lock);
            io.fail(Rule::Order, Some(&new.lock), message);
        }
    }

    /// Whether an entry makes an acquire find its lock taken.
    fn is_rival(&self, number: usize, lock: &str, entry: &Entry, io: &Io) -> bool {
        let (own, owner) = (&self.all[number], self.owner(lock, entry));
        // The client waits for the release of a lease whose scope it has left.
        let is_left = owner.map(|owner| &self.all[owner]).is_some_and(|owner| {
            (owner.caller.client, owner.exit) == (own.caller.client, None)
                && matches!(owner.end, Some((at, End::Left)) if at <= own.began)
                && entry.is_holder
                && !(own.lingers || owner.lingers)
                && io.disturbances.affecting(own.subject(lock), owner.began, io.now).count() == 0
        });
        // A single attempt also waits for its client's earlier cancels.
        let is_cancelled = owner.map(|owner| &self.all[owner]).is_some_and(|owner| {
            let mut faults = io.disturbances.affecting(own.subject(lock), owner.began, io.now);
            // A request that got stuck in an outage can run after its cancel, as on a stalled server.
            let may_be_late = owner.progress.placed_at.is_none()
                && faults.clone().any(|one| !one.outage.is_zero() && Some(one.from) <= owner.ended_at());
            own.is_try && !may_be_late
                && (owner.caller.client, owner.exit) == (own.caller.client, None)
                && matches!(owner.end, Some((at, End::NotAcquired)) if at < own.began || owner.caller == own.caller)
                && !(own.lingers || owner.lingers)
                && !faults.any(|one| one.delays_requests || one.undoes_writes)
        });
        owner != Some(number) && !is_left && !is_cancelled
    }

    fn note(&mut self, number: usize, lock: &str, state: Option<&LockState>, io: &Io) {
        let mut entries = state.iter().flat_map(|state| &state.entries);
        let own = entries.clone().find(|entry| self.owner(lock, entry) == Some(number));
        let has_rival = state.is_none_or(|state| is_withheld(&self.all[number], state))
            || entries.any(|entry| self.is_rival(number, lock, entry, io));
        let progress = &mut self.all[number].progress;
        progress.has_had_rival |= has_rival;
        if own.is_some() {
            progress.placed_at.get_or_insert(io.now);
        }
        if own.is_some_and(|own| !own.is_holder) {
            progress.ungranted_at.insert(lock.to_owned(), io.now);
        }
    }
}

/// Whether the servers can't grant an acquire its lock, even if no entry is in its way.
fn is_withheld(own: &Acquire, state: &LockState) -> bool {
    state.is_frozen || state.lacks_free_slot && matches!(own.access, Access::Slot(_))
}

pub(super) fn note_rivals_and_places(cx: &mut Context<'_>) {
    let (now, acquires) = (cx.io.now, &mut cx.history.acquires);
    let is_watched = |&number: &usize| {
        let Acquire { is_pending, is_try, began, progress, .. } = &acquires.all[number];
        let is_joining = progress.placed_at.is_none() && now < *began + LOOK_INTERVAL;
        *is_pending
            && if *is_try { !progress.has_had_rival } else { progress.has_had_rival && is_joining }
    };
    for number in acquires.current.values().copied().filter(is_watched).collect::<Vec<_>>() {
        for lock in acquires.all[number].locks.clone() {
            acquires.note(number, &lock, cx.deployment.lock_state(&lock, now).as_ref(), cx.io);
        }
    }
}

pub(super) fn check(lock: &Rc<str>, state: Option<&LockState>, cx: &mut Context<'_>) {
    let (now, acquires) = (cx.io.now, &cx.history.acquires);
    let is_meant = |&at: &usize| acquires.all[at].is_pending && acquires.all[at].wants(lock);
    for number in acquires.current.values().copied().filter(is_meant).collect::<Vec<_>>() {
        cx.history.acquires.note(number, lock, state, cx.io);
        let open = state.filter(|state| !is_withheld(&cx.history.acquires.all[number], state));
        let way = open.map(|state| way(number, lock, state, cx));
        let Way { is_blocked, silent_end, next_behind } = way.unwrap_or(Way::UNKNOWN);
        let own = &mut cx.history.acquires.all[number];
        let progress = &mut own.progress;
        if is_blocked {
            progress.free_since.retain(|(free, _)| free != lock);
            progress.silent_end = silent_end;
            let known = progress.next_behind.take();
            progress.next_behind = next_behind.map(|(id, ttl)| {
                progress.holder_ttl = ttl;
                known.filter(|(known, _)| *known == id).unwrap_or((id, now))
            });
            continue;
        }
        if !progress.free_since.iter().any(|(free, _)| free == lock) {
            progress.free_since.push((lock.clone(), now));
            // An obstacle that has left before its end has handed the lock over.
            progress.silent_end = progress.silent_end.filter(|end| *end <= now).or(silent_end);
            progress.holder_ttl = next_behind.map_or(progress.holder_ttl, |(_, ttl)| ttl);
        }
        let since = progress.free_since.iter().map(|(_, since)| *since).max().unwrap_or(now);
        if progress.free_since.len() == own.locks.len() && since + PROMPT < now {
            check_delay(number, lock, since, cx);
        }
    }
}

/// What is between an acquire and one of its locks.
struct Way {
    is_blocked: bool,
    /// The earliest moment at which an entry ahead ends without a message.
    silent_end: Option<Duration>,
    /// The id and the TTL of the holder, if the acquire is next in the queue.
    next_behind: Option<(String, Duration)>,
}

impl Way {
    const UNKNOWN: Self =
        Self { is_blocked: true, silent_end: Some(Duration::ZERO), next_behind: None };
}

fn way(number: usize, lock: &str, state: &LockState, cx: &Context<'_>) -> Way {
    let (now, acquires) = (cx.io.now, &cx.history.acquires);
    let own = &acquires.all[number];
    let is_own = |entry: &Entry| acquires.owner(lock, entry) == Some(number);
    // A fail-over or a late request can bring an earlier place back, which then is in the way. So is
    // the place of a session that its client has given up, and that a new leader keeps alive.
    let mut faults = cx.io.disturbances.affecting(own.subject(lock), own.began, now);
    let place =
        if faults.any(|one| one.undoes_writes || one.delays_requests || one.restarts_sessions) {
            state.entries.iter().rposition(is_own)
        } else {
            state.entries.iter().position(is_own)
        };
    let ahead = &state.entries[..place.unwrap_or(state.entries.len())];
    let (mut is_blocked, mut holders, mut silent_end) = (false, 0, Duration::MAX);
    for entry in ahead {
        let owner = acquires.owner(lock, entry).map(|owner| &acquires.all[owner]);
        let (blocks_until, ends) = match owner {
            Some(owner @ Acquire { exit: Some((exit, _)), .. }) if !entry.is_holder => {
                (dead_waiter_end(owner, lock, *exit, cx), Duration::ZERO)
            }
            _ if entry.is_holder => (entry.until, entry.until),
            // The waiter may die before the next look.
            _ => (Duration::MAX, Duration::MAX),
        };
        silent_end = silent_end.min(ends);
        let access = owner.map_or(Access::Exclusive, |owner| owner.access);
        if now < blocks_until {
            holders += 1;
            is_blocked |= !entry.is_holder || access != own.access || access == Access::Exclusive;
        }
    }
    is_blocked |= matches!(own.access, Access::Slot(_)) && holders >= SLOTS;
    // Inside a client, the callers of a lingering lock wait for each other.
    is_blocked |= own.lingers
        && acquires.of_lock(lock).any(|other| {
            other.caller != own.caller
                && other.caller.client == own.caller.client
                && other.ended_at().is_none()
                && (other.began <= own.began || !other.is_pending)
        });
    let next_behind = match ahead {
        [holder] if holder.is_holder && place.is_some() => {
            let owner = acquires.owner(lock, holder).map(|owner| &acquires.all[owner]);
            Some((holder.id.clone(), owner.map_or(own.ttl, |owner| owner.ttl)))
        }
        _ => None,
    };
    Way { is_blocked, silent_end: Some(silent_end).filter(|end| *end < Duration::MAX), next_behind }
}

/// Until when the servers may take the waiter of a process that has ended for alive.
fn dead_waiter_end(owner: &Acquire, lock: &str, exit: Duration, cx: &Context<'_>) -> Duration {
    let (subject, faults) = (owner.subject(lock), &cx.io.disturbances);
    let is_disturbed = faults.affecting(subject, owner.began, cx.io.now).count() > 0;
    // A client's waiters can share one heartbeat, and a burst has a TTL beyond the profile's.
    let process = (owner.caller.client, owner.exit);
    let own = cx.history.acquires.all.iter().filter(|it| (it.caller.client, it.exit) == process);
    let longest_ttl = own.map(|it| it.ttl).fold(cx.profile.longest_ttl(), Duration::max);
    let life = match cx.profile.handover {
        Handover::Message if !is_disturbed => return exit,
        Handover::Watch => return exit,
        _ if faults.0.iter().any(|one| one.steps_clock_back) => ms(60_000),
        _ => window(longest_ttl),
    };
    // A heartbeat that was lost on its way counts when it arrives, which can be long after the fault.
    let resent = cx.io.network.last_retransmission(subject.client, exit).unwrap_or(exit);
    faults.deadline(subject, exit, life + PROMPT).max(resent + life + PROMPT)
}

/// Checks the wait of an acquire whose locks have all been free for it since a moment.
fn check_delay(number: usize, lock: &str, since: Duration, cx: &mut Context<'_>) {
    let (now, acquires, faults) = (cx.io.now, &cx.history.acquires, &cx.io.disturbances);
    let (own, handover) = (&acquires.all[number], cx.profile.handover);
    let Progress { silent_end, next_behind, holder_ttl, .. } = &own.progress;
    let last_look = since.saturating_sub(LOOK_INTERVAL);
    let is_calm = !faults.0.iter().any(|one| one.overlaps(last_look, now))
        && !acquires.of_lock(lock).any(|other| {
            other.exit.is_some_and(|(at, _)| last_look <= at && other.ended_at() >= Some(last_look))
        });
    // On Kubernetes, a waiter must see a holder's record unchanged for a whole TTL.
    let watch_time =
        if handover == Handover::Watch { *holder_ttl * 104 / 100 + GRACE } else { Duration::ZERO };
    let knows_the_end = next_behind.as_ref().is_some_and(|(_, from)| {
        *from + heartbeat(own.ttl) + watch_time + PROMPT < since
            && !faults.0.iter().any(|one| one.overlaps(*from, now))
    });
    let bound = match silent_end {
        _ if own.locks.len() > 1 || own.lingers => None,
        _ if !is_calm || handover == Handover::Poll && own.progress.has_had_rival => None,
        None => Some(PROMPT),
        Some(_) if knows_the_end => Some(PROMPT + watch_time / 20),
        Some(_) => None,
    };
    let longest_ttl = cx.profile.longest_ttl();
    let slowest = match handover {
        Handover::Watch if silent_end.is_some() || !is_calm || own.locks.len() > 1 => {
            longest_ttl * 104 / 100 + GRACE
        }
        _ => Duration::ZERO,
    };
    let count = u32::try_from(own.locks.len()).unwrap_or(1);
    let bound = bound.unwrap_or((heartbeat(own.ttl) + slowest) * count + PROMPT);
    // A client waits for a response for no longer than the TTL, so slower calls never succeed.
    let too_slow = faults.0.iter().filter(|one| one.response_time >= own.ttl);
    let start = too_slow.map(|one| one.until).fold(since, Duration::max);
    // A client counts a recovery pause from the server's reply, which a fault may delay.
    let pauses =
        faults.0.iter().filter(|one| one.pauses_grants && one.client == Some(own.caller.client));
    let ends = pauses.map(|one| {
        faults.deadline(own.subject(lock), one.from, PROMPT) + one.until.saturating_sub(one.from)
    });
    let start = ends.fold(start, Duration::max);
    // On ZooKeeper, a slot's node outlasts its place in the queue until its client can delete it.
    let has_slot_nodes = handover == Handover::Session && matches!(own.access, Access::Slot(_));
    let slot_owners = acquires.of_lock(lock).filter(|_| has_slot_nodes);
    let mut deadlines = (own.locks.iter().map(|lock| own.subject(lock)))
        .chain(slot_owners.map(|other| other.subject(lock)))
        .map(|subject| faults.deadline(subject, start, bound));
    if deadlines.all(|deadline| deadline < now) {
        let message = format!(
            "{} has not got {lock} within {bound:.1?}, although nobody is ahead since {since:.3?}",
            own.caller
        );
        cx.io.fail(Rule::Progress, Some(lock), message);
    }
}
