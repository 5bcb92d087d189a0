//! Checks the safety rules: who holds each lock, with which fencing token, and who waits for it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use crate::caller::Detached;
use crate::disturbance::{Disturbance, Subject};
use crate::io::Io;
use crate::ms;
use crate::rules::periodic::Periodic;
use crate::rules::{Acquires, Backing, heartbeat};
use crate::tally::Tally;
use crate::violation::Rule;

/// A waiter that began this much earlier than another is ahead of it, even if no look has seen it.
const HEAD_START: Duration = ms(500);
/// How long before its caller's acquire a client may have got a lingering lock from the server,
/// without noticing a loss since.
const LINGER_AGE: Duration = ms(15_000);

/// How many renewals of one lease can be in flight: the engine's, and its caller's.
const RENEWALS_IN_FLIGHT: u8 = 2;

/// The index in place of a caller that has dropped its lease, or was killed.
const NO_CALLER: usize = usize::MAX;

/// Identifies a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CallerId {
    pub(crate) client: usize,
    pub(crate) index: usize,
}

impl fmt::Display for CallerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "client {} caller {}", self.client, self.index)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Access {
    Exclusive,
    Read,
    Slot(u16),
}

impl Access {
    fn conflicts_with(self, other: Self) -> bool {
        match (self, other) {
            (Self::Read, Self::Read) => false,
            (Self::Slot(one), Self::Slot(other)) => one == other,
            _ => true,
        }
    }
}

/// A lease that an acquire has returned.
#[derive(Clone, Debug)]
pub(crate) struct Holding {
    pub(crate) caller: CallerId,
    pub(crate) lock: Rc<str>,
    pub(crate) shard: Option<usize>,
    pub(crate) access: Access,
    pub(crate) fence: u64,
    pub(crate) lingers: bool,
    /// The TTL, or a bound for it if the lock lingers; `None` for a fixed expiry.
    pub(crate) ttl: Option<Duration>,
    /// Whether the lease was adopted, which passes over all waiters.
    pub(crate) is_adopted: bool,
    /// When the acquire was called, and when it returned.
    pub(crate) began: Duration,
    pub(crate) returned: Duration,
    /// Until when, in true time, the holder relies on the lease.
    pub(crate) until: Duration,
    /// Since when no client would restore the lease, as it is dropped or detached, or its process
    /// has ended; `Duration::MAX` until then.
    pub(crate) left_at: Duration,
    /// How often the lease was renewed after a later caller had got the lock.
    pub(crate) stale_renewals: u8,
    pub(crate) backing: Backing,
}

impl Holding {
    pub(crate) fn subject(&self) -> Subject<'_> {
        Subject { shard: self.shard, ..Subject::new(self.caller.client, &self.lock, self.access) }
    }

    /// Separates the lease from its caller, who can no longer be notified.
    fn abandon(&mut self, now: Duration) {
        self.left_at = self.left_at.min(now);
        (self.caller.index, self.backing.is_notified) = (NO_CALLER, false);
    }

    /// The earliest moment at which the server may have granted the lease.
    pub(crate) fn earliest_grant(&self) -> Duration {
        if self.lingers { self.began.saturating_sub(LINGER_AGE) } else { self.began }
    }

    /// Whether a fault may have taken the lease from its holder, in one of the documented ways.
    pub(crate) fn may_be_taken(&self, io: &Io) -> bool {
        let mut faults = io.disturbances.affecting(self.subject(), self.earliest_grant(), io.now);
        self.may_overlap(self, io) || faults.any(|one| one.hinders_reclaims)
    }

    /// Whether Redis may have forgotten the lease, and has not renewed it since.
    pub(crate) fn awaits_reclaim(&self, io: &Io) -> bool {
        let mut faults = io.disturbances.affecting(self.subject(), self.earliest_grant(), io.now);
        faults.any(|one| {
            one.needs_reclaims && self.ttl.is_some_and(|ttl| self.until <= one.from + ttl)
        }) && !self.may_be_forgotten(io)
    }

    /// Whether Redis may have lost the lease for good, although it protects others in that fault.
    fn may_be_forgotten(&self, io: &Io) -> bool {
        let mut faults = io.disturbances.affecting(self.subject(), self.earliest_grant(), io.now);
        faults.any(|one| {
            let is_left = || self.left_at < one.restores_until;
            let is_late = || io.disturbances.is_late_after(one, self.subject());
            one.evicts && self.ttl.is_none()
                || one.needs_reclaims && !one.outlasts_leases && (is_left() || is_late())
        })
    }

    /// Whether the servers may say that they don't have the lease.
    pub(crate) fn may_have_ended(&self, io: &Io) -> bool {
        self.until <= io.now || self.may_be_taken(io)
    }

    /// Whether a documented way to two holders has happened since either lease was requested.
    pub(crate) fn may_overlap(&self, other: &Self, io: &Io) -> bool {
        let from = self.earliest_grant().min(other.earliest_grant());
        let has_fixed_expiry = self.ttl.and(other.ttl).is_none();
        let mut faults = io.disturbances.affecting(self.subject(), from, io.now);
        faults.any(|one| one.breaks_exclusion || one.needs_reclaims && has_fixed_expiry)
            || self.may_be_forgotten(io)
            || other.may_be_forgotten(io)
    }
}

/// A caller that has a place in a lock's queue.
#[derive(Clone, Debug)]
pub(crate) struct Waiting {
    pub(crate) lock: Rc<str>,
    /// A slot's number has no meaning here.
    pub(crate) access: Access,
    pub(crate) began: Duration,
    /// When the wait may time out.
    pub(crate) until: Duration,
    /// The longest outage through which the waiter must keep its place.
    pub(crate) tolerated_outage: Duration,
    /// The TTL, if the waiter returns to its old place after it was passed over.
    pub(crate) returns_by: Option<Duration>,
}

/// A tick that was marked as done.
#[derive(Clone, Copy, Debug)]
struct FinishedJob {
    /// The client that marked it.
    client: usize,
    /// When the call that marked it began, and when it ended.
    requested: Duration,
    confirmed: Duration,
    /// Whether its lease was lost by then, so that the next holder may have missed the marker.
    was_lost: bool,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) holdings: Vec<Holding>,
    pub(crate) acquires: Acquires,
    /// The holding with the greatest fencing token, for each lock and kind of access.
    greatest: BTreeMap<Rc<str>, BTreeMap<Access, Holding>>,
    pub(crate) waiters: BTreeMap<CallerId, Waiting>,
    /// The locks that each client has let linger. Its callers may wait for them inside the client.
    pub(crate) lingering: BTreeSet<(usize, Rc<str>)>,
    /// The finished jobs, by the name of their lock.
    finished_jobs: BTreeMap<Rc<str>, FinishedJob>,
    /// When each client has begun to mark a tick as done. It restores only its latest one.
    pub(crate) markings: Vec<(usize, Rc<str>, Duration)>,
    /// When a client's process has ended or begun to close, and so restores no done marker.
    exits: Vec<(usize, Duration)>,
    pub(crate) periodic: Periodic,
    pub(crate) tally: Tally,
    /// The jobs that a caller has begun to mark as done.
    pub(crate) marked_jobs: BTreeSet<Rc<str>>,
    /// The leases whose detach has succeeded.
    pub(crate) detached: Vec<Detached>,
    /// The number of leases that acquires have returned.
    pub(crate) leases: u64,
}

impl History {
    pub(crate) fn acquired(&mut self, io: &mut Io, holding: Holding) {
        self.leases += 1;
        self.waiters.remove(&holding.caller);
        self.check_exclusion(io, &holding);
        self.check_fence(io, &holding);
        if !holding.is_adopted {
            self.check_order(io, &holding);
        }
        if holding.lingers {
            self.acquires.check_lingering(&holding, io);
        }
        self.holdings.push(holding);
    }

    pub(crate) fn holding(&self, caller: CallerId, lock: &str) -> Option<&Holding> {
        self.holdings.iter().find(|holding| holding.caller == caller && *holding.lock == *lock)
    }

    /// Records that a caller's call has a result.
    pub(crate) fn call_ended(&mut self, caller: CallerId) {
        self.waiters.remove(&caller);
        self.acquires.set_pending(caller, false);
    }

    /// Records the new end of a lease.
    pub(crate) fn renewed(&mut self, io: &mut Io, caller: CallerId, lock: &str, until: Duration) {
        let is_meant = |holding: &Holding| holding.caller == caller && *holding.lock == *lock;
        let Some(at) = self.holdings.iter().position(is_meant) else { return };
        if std::mem::replace(&mut self.holdings[at].until, until) < until && io.now < until {
            if let Some(renewed_at) = &mut self.holdings[at].backing.renewed_at {
                *renewed_at = io.now;
            }
            let holding = &self.holdings[at];
            io.note(|| format!("{caller} relies on {lock} until {until:.3?}"));
            self.check_exclusion(io, holding);
            self.check_renewal(io, at);
        }
    }

    /// Records that a caller no longer relies on a lease, and returns its holding.
    pub(crate) fn ended(&mut self, caller: CallerId, lock: &str) -> Option<Holding> {
        let is_meant = |holding: &Holding| holding.caller == caller && *holding.lock == *lock;
        let at = self.holdings.iter().position(is_meant)?;
        Some(self.holdings.swap_remove(at))
    }

    /// Records that a caller has dropped a lease, whose work may go on until the lease ends.
    pub(crate) fn abandoned(&mut self, caller: CallerId, lock: &str, now: Duration) {
        if let Some(mut holding) = self.ended(caller, lock) {
            holding.abandon(now);
            self.holdings.push(holding);
        }
    }

    /// Records that a client begins to close, which ends its waits, and the session of its dropped
    /// leases.
    pub(crate) fn closing(&mut self, client: usize, now: Duration) {
        self.exits.push((client, now));
        self.waiters.retain(|caller, _| caller.client != client);
        self.holdings.retain(|holding| holding.caller != CallerId { client, index: NO_CALLER });
    }

    /// Records the end of a client's process. Its last writes may still be on their way, so its
    /// leases count until they end.
    pub(crate) fn forget_client(&mut self, client: usize, now: Duration) {
        self.exits.push((client, now));
        for holding in self.holdings.iter_mut().filter(|holding| holding.caller.client == client) {
            holding.abandon(now);
        }
        self.waiters.retain(|caller, _| caller.client != client);
        self.periodic.forget_client(client);
    }

    pub(crate) fn job_finished(
        &mut self,
        (client, lock): (usize, Rc<str>),
        (requested, confirmed): (Duration, Duration),
        was_lost: bool,
    ) {
        self.finished_jobs.insert(lock, FinishedJob { client, requested, confirmed, was_lost });
    }

    /// Whether a fault may cost the done marker that the subject's client has written after `since`.
    pub(crate) fn may_cost_marker(
        &self,
        fault: &Disturbance,
        (subject, since): (Subject<'_>, Duration),
        io: &Io,
    ) -> bool {
        let has_exited = |&(client, at): &(usize, Duration)| {
            client == subject.client && (since..=fault.restores_until).contains(&at)
        };
        let is_restored = || {
            fault.needs_reclaims
                && !self.exits.iter().any(has_exited)
                && !io.disturbances.is_late_after(fault, subject)
        };
        fault.breaks_exclusion || fault.loses_data && !is_restored()
    }

    /// Whether the servers may lack a finished tick's marker because of a fault since a moment.
    fn may_lack_marker(&self, job: &FinishedJob, lock: &str, since: Duration, io: &Io) -> bool {
        // The marker may be on another shard than the job's lock.
        let subject = Subject::new(job.client, lock, Access::Exclusive);
        let is_replaced_by = |time: Duration| {
            self.markings.iter().any(|(client, other, at)| {
                // A call that has begun earlier can end later.
                let is_later = *at >= job.requested
                    || self.finished_jobs.get(other).is_none_or(|it| it.confirmed >= job.requested);
                *client == job.client && **other != *lock && is_later && *at <= time
            })
        };
        let of_any_client = |one: &&Disturbance| {
            one.overlaps(since, io.now) && one.lock.as_ref().is_none_or(|own| own == lock)
        };
        io.disturbances.0.iter().filter(of_any_client).any(|one| {
            self.may_cost_marker(one, (subject, job.requested), io)
                || one.loses_data && is_replaced_by(one.restores_until)
        })
    }

    /// Checks that a job which is reported as busy or timed out had not finished when its caller
    /// `began`.
    pub(crate) fn job_refused(
        &mut self,
        io: &mut Io,
        caller: CallerId,
        lock: &str,
        began: Duration,
    ) {
        let Some(job) = self.finished_jobs.get(lock).filter(|job| job.confirmed <= began) else {
            return self.tally.count("tick: busy, and not finished");
        };
        // A lookup in a recovery pause may come before the marker is restored.
        let is_restoring = |one: &Disturbance| one.needs_reclaims && one.overlaps(began, io.now);
        if self.may_lack_marker(job, lock, job.requested, io)
            || io.disturbances.0.iter().any(is_restoring)
        {
            return self.tally.count("tick: busy, excused by lost data");
        }
        io.fail(Rule::JobRunsOnce, Some(lock), format!("{caller} finds the finished {lock} busy"));
    }

    /// Checks that the job which a caller is about to run has not finished before.
    pub(crate) fn job_started(&self, io: &mut Io, holding: &Holding) {
        let Some(job) = self.finished_jobs.get(&holding.lock) else { return };
        if job.was_lost && holding.began < job.confirmed {
            return;
        }
        let from = job.requested.min(holding.began);
        if !self.may_lack_marker(job, &holding.lock, from, io) && !holding.may_be_forgotten(io) {
            let message = format!("{} runs the finished job {}", holding.caller, holding.lock);
            io.fail(Rule::JobRunsOnce, Some(&holding.lock), message);
        }
    }

    /// Checks that the job which a caller is told to skip has run.
    pub(crate) fn job_skipped(&self, io: &mut Io, caller: CallerId, lock: &str) {
        if !self.marked_jobs.contains(lock) {
            let message = format!("{caller} skips {lock}, which has not run");
            io.fail(Rule::JobRunsOnce, Some(lock), message);
        }
    }

    fn check_exclusion(&self, io: &mut Io, new: &Holding) {
        let other = self.holdings.iter().find(|other| {
            other.lock == new.lock
                && other.caller != new.caller
                && other.until > io.now
                && other.access.conflicts_with(new.access)
                && !new.may_overlap(other, io)
        });
        if let Some(other) = other {
            let message = format!("{} and {} both hold {}", other.caller, new.caller, new.lock);
            io.fail(Rule::Exclusion, Some(&new.lock), message);
        }
    }

    /// Checks that a lease which a fault has ended is not renewed beside the next holder's.
    fn check_renewal(&mut self, io: &mut Io, at: usize) {
        let old = &self.holdings[at];
        let next = self.holdings.iter().find(|next| {
            next.lock == old.lock
                && next.access.conflicts_with(old.access)
                && next.earliest_grant() > old.returned
                && next.until > io.now
        });
        let Some(next) = next.filter(|_| !old.lingers) else { return };
        let mut faults = io.disturbances.affecting(old.subject(), old.began, io.now);
        if faults.any(|one| (one.breaks_exclusion || one.loses_data) && !one.ends_leases) {
            return;
        }
        drop(faults);
        if old.stale_renewals == RENEWALS_IN_FLIGHT {
            let message =
                format!("{} still renews {}, which {} holds", old.caller, old.lock, next.caller);
            io.fail(Rule::Exclusion, Some(&old.lock), message);
        }
        self.holdings[at].stale_renewals += 1;
    }

    fn check_fence(&mut self, io: &mut Io, new: &Holding) {
        let greatest = self.greatest.entry(new.lock.clone()).or_default();
        let contradicts = |old: &&Holding| {
            // With two holders, a later grant may reach its caller first. A lease that was
            // requested after the other had been returned is surely the later one.
            let is_later = new.earliest_grant() > old.returned || !new.may_overlap(old, io);
            old.access.conflicts_with(new.access) && old.fence >= new.fence && is_later
        };
        let old =
            greatest.values().find(contradicts).filter(|_| !io.disturbances.may_fences_fall());
        if let Some(old) = old {
            let message = format!(
                "{} got {} with the fence {}, after {} had {}",
                new.caller, new.lock, new.fence, old.caller, old.fence
            );
            io.fail(Rule::Fencing, Some(&new.lock), message);
        }
        if greatest.get(&new.access).is_none_or(|old| old.fence < new.fence) {
            greatest.insert(new.access, new.clone());
        }
    }

    fn check_order(&self, io: &mut Io, new: &Holding) {
        let was_passed = |(caller, waiter): &(&CallerId, &Waiting)| {
            let subject = Subject { client: caller.client, access: waiter.access, ..new.subject() };
            let (faults, now) = (&io.disturbances, io.now);
            // A new client asks the node in its URL first, whichever shard has the lock.
            let joining = Subject { shard: None, ..subject };
            // A waiter that tolerates no outage waits for replicas, which may take a new connection.
            let reorders = |one: &Disturbance| {
                one.reorders || one.blocks_connections && waiter.tolerated_outage.is_zero()
            };
            let placed = self.acquires.placed_at(**caller).unwrap_or(waiter.began + HEAD_START);
            // A waiter that was passed over is back in its place after its next heartbeat.
            let granted = self.acquires.ungranted_at(new.caller, &new.lock);
            let from = waiter.returns_by.map(|ttl| granted.saturating_sub(heartbeat(ttl)));
            let from = from.unwrap_or_default().max(waiter.began);
            let forgets = |one: &Disturbance| one.forgets_places || one.undoes_writes;
            waiter.lock == new.lock
                && (waiter.access == Access::Exclusive || new.access == Access::Exclusive)
                && placed < new.began
                && now < waiter.until
                && faults.affecting(joining, waiter.began, waiter.began + HEAD_START).count() == 0
                && faults.outage(subject, from, now) <= waiter.tolerated_outage
                && !faults.affecting(subject, from, now).any(reorders)
                && !faults.affecting(subject, waiter.began, now).any(forgets)
        };
        if let Some((passed, _)) = self.waiters.iter().find(was_passed).filter(|_| !new.lingers) {
            let message =
                format!("{} got {} before {passed}, who came first", new.caller, new.lock);
            io.fail(Rule::Order, Some(&new.lock), message);
        }
    }
}
