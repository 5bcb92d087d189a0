//! The record of all acquires. Each has its number as its label, so the rules can tell whose holder
//! or waiter a server has.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::LOOK_INTERVAL;
use super::leftovers::Sightings;
use super::progress::Progress;
use crate::deployment::Entry;
use crate::disturbance::Subject;
use crate::history::{Access, CallerId};
use crate::ms;
use crate::workload::{Role, Task, Wait};

/// A lock is looked at without a pause for this long after its last use, and then once in this time.
const IDLE_INTERVAL: Duration = ms(2_000);
/// How long after its last use a lock is looked at. By then, every delayed request has arrived.
const IDLE_TIME: Duration = ms(60_000);

/// How a caller's use of its locks has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The acquire has failed, timed out or was cancelled.
    NotAcquired,
    /// The caller has called release, or `max_hold` has ended its lease.
    Released,
    /// The caller has left its scope without waiting for the release.
    Left,
    /// The caller has dropped the lease, which stays for its TTL.
    Abandoned,
    /// The lock stays taken on purpose, as after a detach.
    Kept,
}

/// One acquire, and the use of its leases.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Acquire {
    pub(super) caller: CallerId,
    pub(super) locks: Vec<Rc<str>>,
    /// A slot's number has no meaning here.
    pub(super) access: Access,
    pub(super) ttl: Duration,
    pub(super) began: Duration,
    /// When the acquire's timeout can pass by its client's clock, which may be 2 % fast.
    pub(super) gives_up_at: Duration,
    pub(super) is_burst: bool,
    pub(super) is_try: bool,
    pub(super) is_fixed: bool,
    /// Whether the caller may share a lease that lingers in its client.
    pub(super) lingers: bool,
    /// Whether the caller waits for the result of its acquire.
    pub(super) is_pending: bool,
    pub(super) end: Option<(Duration, End)>,
    /// The locks whose leases were not renewed, and have expired for the caller.
    pub(super) expired: Vec<Rc<str>>,
    /// When the caller's process ended, and whether it had closed its client.
    pub(super) exit: Option<(Duration, bool)>,
    /// Until when its client, which is closing, has to retry releases.
    pub(super) grace_end: Duration,
    pub(super) progress: Progress,
}

impl Acquire {
    /// Joining a queue may need any shard, so a fault of each one counts.
    pub(super) fn subject<'a>(&self, lock: &'a str) -> Subject<'a> {
        Subject::new(self.caller.client, lock, self.access)
    }

    pub(super) fn wants(&self, lock: &str) -> bool {
        self.locks.iter().any(|own| **own == *lock)
    }

    /// When the caller stopped using its locks; `None` while it is at work.
    pub(super) fn ended_at(&self) -> Option<Duration> {
        self.end.map(|(at, _)| at).or(self.exit.map(|(at, _)| at))
    }
}

#[derive(Debug, Default)]
pub(super) struct LockRecord {
    /// The numbers of the lock's acquires.
    pub(super) acquires: Vec<usize>,
    last_use: Duration,
    last_look: Duration,
    pub(super) sightings: Sightings,
}

#[derive(Debug, Default)]
pub(crate) struct Acquires {
    pub(super) all: Vec<Acquire>,
    /// The number of the acquire of each caller that is at work.
    pub(super) current: BTreeMap<CallerId, usize>,
    pub(super) locks: BTreeMap<Rc<str>, LockRecord>,
}

impl Acquires {
    /// Records an acquire, and returns its label.
    pub(crate) fn begin(
        &mut self,
        (role, caller): (Role, CallerId),
        (task, locks): (&Task, Vec<Rc<str>>),
        lingers: bool,
        now: Duration,
    ) -> String {
        let (number, is_burst) = (self.all.len(), role == Role::Burst);
        for lock in &locks {
            let record = self.locks.entry(lock.clone()).or_default();
            record.acquires.push(number);
            record.last_use = now;
        }
        // The acquires of a burst share the label of the first, as callers of a program would.
        let is_beside = |other: &&Acquire| {
            is_burst && other.is_burst && (other.caller.client, other.began) == (caller.client, now)
        };
        let label = number - self.all.iter().rev().take_while(is_beside).count();
        self.current.insert(caller, number);
        self.all.push(Acquire {
            caller,
            locks,
            access: task.access(0),
            ttl: task.ttl,
            began: now,
            gives_up_at: match task.wait {
                Wait::For(time) => now + time * 98 / 100,
                _ => Duration::MAX,
            },
            is_burst,
            is_try: task.wait == Wait::Try,
            is_fixed: task.settings.expiry.is_some(),
            lingers,
            is_pending: true,
            end: None,
            expired: Vec::new(),
            exit: None,
            grace_end: Duration::ZERO,
            progress: Progress::default(),
        });
        format!("#{label}")
    }

    /// Notes that a lock lingers in a client from now on. An acquire of several locks that has
    /// begun earlier shares that lock, too, if it still waits for another one.
    pub(crate) fn begin_lingering(&mut self, client: usize, lock: &Rc<str>) {
        for (_, &number) in self.current.iter().filter(|(caller, _)| caller.client == client) {
            let other = &mut self.all[number];
            other.lingers |=
                other.is_pending && other.locks.len() > 1 && other.locks.contains(lock);
        }
    }

    pub(super) fn of(&self, caller: CallerId) -> Option<&Acquire> {
        self.current.get(&caller).map(|&number| &self.all[number])
    }

    /// Records that a caller's acquire has a result, or was resumed.
    pub(crate) fn set_pending(&mut self, caller: CallerId, is_pending: bool) {
        if let Some(&number) = self.current.get(&caller) {
            self.all[number].is_pending = is_pending;
            self.all[number].progress.restart();
        }
    }

    /// Records that a caller's lease has expired, as it was not renewed.
    pub(crate) fn expire(&mut self, caller: CallerId, lock: &Rc<str>) {
        if let Some(&number) = self.current.get(&caller) {
            self.all[number].expired.push(lock.clone());
        }
    }

    /// Records that a caller has given up its last lock.
    pub(crate) fn end(&mut self, caller: CallerId, end: End, now: Duration) {
        if let Some(&number) = self.current.get(&caller) {
            (self.all[number].is_pending, self.all[number].end) = (false, Some((now, end)));
        }
    }

    /// Records that a caller's task is over. Without another end, it has got no lease.
    pub(crate) fn finish(&mut self, caller: CallerId, now: Duration) {
        if let Some(number) = self.current.remove(&caller) {
            self.all[number].is_pending = false;
            self.all[number].end.get_or_insert((now, End::NotAcquired));
        }
    }

    /// Records that a client begins to close, with a grace period until `end`.
    pub(crate) fn begin_grace(&mut self, client: usize, end: Duration) {
        for acquire in
            self.all.iter_mut().filter(|it| it.caller.client == client && it.exit.is_none())
        {
            acquire.grace_end = end;
        }
    }

    /// Records that a caller releases a lost lease. A grace period that has begun does not wait for it.
    pub(crate) fn end_grace(&mut self, caller: CallerId) {
        if let Some(&number) = self.current.get(&caller) {
            self.all[number].grace_end = Duration::ZERO;
        }
    }

    /// Records the end of a client's process.
    pub(crate) fn exit(&mut self, client: usize, is_closed: bool, now: Duration) {
        self.current.retain(|caller, _| caller.client != client);
        for acquire in self.all.iter_mut().filter(|acquire| acquire.caller.client == client) {
            acquire.is_pending = false;
            acquire.exit.get_or_insert((now, is_closed));
        }
    }

    /// The number of the acquire that has made an entry; `None` if the server has lost its label.
    pub(super) fn owner(&self, lock: &str, entry: &Entry) -> Option<usize> {
        let first = entry.label.strip_prefix('#')?.parse().ok()?;
        (first..self.all.len()).find(|&number| self.all[number].wants(lock))
    }

    /// The acquires of a lock, the latest first.
    pub(super) fn of_lock(&self, lock: &str) -> impl Iterator<Item = &Acquire> {
        let numbers = self.locks.get(lock).into_iter().flat_map(|record| &record.acquires);
        numbers.rev().map(|&number| &self.all[number])
    }

    /// Whether any lock needs further looks.
    pub(crate) fn needs_looks(&self, now: Duration) -> bool {
        self.locks.values().any(|record| now < record.last_use + IDLE_TIME)
    }

    /// Returns the locks to look at now.
    pub(super) fn take_due_locks(&mut self, now: Duration) -> Vec<Rc<str>> {
        for lock in self.current.values().flat_map(|&number| &self.all[number].locks) {
            if let Some(record) = self.locks.get_mut(lock) {
                record.last_use = now;
            }
        }
        let mut due = Vec::new();
        for (lock, record) in &mut self.locks {
            let idle = now.saturating_sub(record.last_use);
            let is_idle = idle > IDLE_INTERVAL && record.sightings.is_empty();
            let interval = if is_idle { IDLE_INTERVAL } else { LOOK_INTERVAL };
            if idle < IDLE_TIME && record.last_look + interval <= now {
                record.last_look = now;
                due.push(lock.clone());
            }
        }
        due
    }
}
