//! A survey: one listing of all locks of a server, summarised by group.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use fencelock::blocking::Client;
use fencelock::{Error, Eviction, Inspection, LastSuccess, eviction};

use super::groups::Groups;
use crate::lock_commands::live_waiters;

/// Reading a queue costs a request. So for each group, only this many queues with the oldest
/// holders and this many of the longest queues are read: a long wait has one of these two causes.
const MAX_QUEUES: usize = 200;
/// How many periodic jobs get series at most. A program may have a job for each of its customers.
const MAX_JOBS: usize = 1000;
/// A queue of this length gives its lock series of its own, however fast it moves.
const LONG_QUEUE: u64 = 10;
/// A queue of this length gives its lock series of its own once it has lasted for `--top-after`.
const SHORT_QUEUE: u64 = 2;

/// The state of one lock, or of all locks of a group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct State {
    /// The number of locks that have a holder.
    pub(super) held: u64,
    /// The number of locks that have a waiter.
    pub(super) contended: u64,
    pub(super) holders: u64,
    pub(super) waiters: u64,
    /// The age of the oldest holder.
    pub(super) age: Duration,
    /// The longest wait that still lasts.
    pub(super) wait: Duration,
    /// The highest fencing token of a holder.
    pub(super) fence: Option<u64>,
    /// How long every survey has found a queue of at least [`SHORT_QUEUE`].
    queued: Duration,
}

impl State {
    fn of(lock: &Inspection, queued: Duration) -> Self {
        Self {
            held: u64::from(!lock.holders.is_empty()),
            contended: u64::from(lock.waiters > 0),
            holders: lock.holders.len() as u64,
            waiters: lock.waiters,
            age: lock.holders.iter().filter_map(|holder| holder.held).max().unwrap_or_default(),
            wait: Duration::ZERO,
            fence: lock.holders.iter().filter_map(|holder| holder.fence).max(),
            queued,
        }
    }

    fn merge(self, other: &Self) -> Self {
        Self {
            held: self.held + other.held,
            contended: self.contended + other.contended,
            holders: self.holders + other.holders,
            waiters: self.waiters + other.waiters,
            age: self.age.max(other.age),
            wait: self.wait.max(other.wait),
            fence: self.fence.max(other.fence),
            queued: self.queued.max(other.queued),
        }
    }
}

type NamedState = (String, State);

#[derive(Debug)]
pub(super) struct Group {
    pub(super) name: String,
    pub(super) total: State,
    /// The locks that get series of their own.
    pub(super) top: Vec<NamedState>,
}

/// A periodic job that has succeeded at least once.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) name: String,
    pub(super) group: String,
    pub(super) last: LastSuccess,
}

#[derive(Debug)]
pub(super) struct Survey {
    pub(super) groups: Vec<Group>,
    pub(super) jobs: Vec<Job>,
    /// Whether the server may evict locks; `None` if it does not report that.
    pub(super) may_evict: Option<bool>,
}

pub(super) struct Surveyor {
    pub(super) client: Client,
    pub(super) groups: Groups,
    pub(super) top: usize,
    pub(super) top_after: Duration,
    /// The locks that had a queue of at least [`SHORT_QUEUE`] in the last survey, and since when.
    pub(super) queued_since: HashMap<String, Instant>,
}

impl Surveyor {
    pub(super) fn survey(&mut self) -> Result<Survey, Error> {
        let mut sorted: BTreeMap<_, _> = self.groups.names().map(|name| (name, vec![])).collect();
        let (before, now) = (std::mem::take(&mut self.queued_since), Instant::now());
        let (locks, jobs) = self.client.list_with_jobs()?;
        for lock in locks {
            let since = before.get(&lock.name).copied().unwrap_or(now);
            if lock.waiters >= SHORT_QUEUE {
                self.queued_since.insert(lock.name.clone(), since);
            }
            let state = State::of(&lock, now - since);
            sorted.entry(self.groups.of(&lock.name)).or_default().push((lock.name, state));
        }
        let groups = sorted.into_iter().map(|(name, locks)| self.group(name, locks));
        let groups = groups.collect::<Result<_, _>>()?;
        Ok(Survey { groups, jobs: self.most_overdue(jobs), may_evict: self.may_evict() })
    }

    /// Selects the jobs that get series. `--top 0` promises to show no names.
    fn most_overdue(&self, mut jobs: Vec<(String, LastSuccess)>) -> Vec<Job> {
        jobs.sort_by_key(|(_, last)| last.at.saturating_add(last.period));
        jobs.truncate(if self.top == 0 { 0 } else { MAX_JOBS });
        let job =
            |(name, last): (String, _)| Job { group: self.groups.of(&name).to_owned(), name, last };
        jobs.into_iter().map(job).collect()
    }

    fn group(&self, name: &str, mut locks: Vec<NamedState>) -> Result<Group, Error> {
        let mut queues = highest(&locks, MAX_QUEUES, |lock| (lock.waiters > 0).then_some(lock.age));
        queues
            .extend(highest(&locks, MAX_QUEUES, |lock| (lock.waiters > 0).then_some(lock.waiters)));
        for index in queues {
            let (name, state) = &mut locks[index];
            let queue = live_waiters(&self.client, name, &mut state.waiters)?;
            state.contended = u64::from(state.waiters > 0);
            state.wait = queue.iter().filter_map(|waiter| waiter.waited).max().unwrap_or_default();
        }
        // Without these thresholds, each scrape would start new series for locks that are gone by the next.
        let long = |time: Duration| (time >= self.top_after && !time.is_zero()).then_some(time);
        let crowd = |lock: &State| {
            let least = if lock.queued >= self.top_after { SHORT_QUEUE } else { LONG_QUEUE };
            (lock.waiters >= least).then_some(lock.waiters)
        };
        let mut top = highest(&locks, self.top, |lock| long(lock.wait));
        top.extend(highest(&locks, self.top, |lock| long(lock.age)));
        top.extend(highest(&locks, self.top, crowd));
        Ok(Group {
            name: name.to_owned(),
            total: locks.iter().map(|(_, state)| state).fold(State::default(), State::merge),
            top: top.into_iter().map(|index| locks[index].clone()).collect(),
        })
    }

    fn may_evict(&self) -> Option<bool> {
        if !self.client.server().starts_with("redis") {
            return Some(false);
        }
        // Some hosted servers lack INFO. Locks work without it, so a failure only means "unknown".
        let reports = self.client.server_info().ok()?;
        let mut verdict = Some(false);
        for (_, info) in &reports {
            match eviction(info) {
                Eviction::By(_) => return Some(true),
                Eviction::Untold => verdict = None,
                Eviction::Never | Eviction::Volatile(_) => {}
            }
        }
        verdict
    }
}

/// Returns the indexes of the `count` locks with the highest rank. Locks without a rank are
/// skipped.
fn highest<R: Ord>(
    locks: &[NamedState],
    count: usize,
    rank: impl Fn(&State) -> Option<R>,
) -> BTreeSet<usize> {
    let ranked = |(index, (_, state)): (usize, &NamedState)| Some((Reverse(rank(state)?), index));
    let mut ranks: Vec<_> = locks.iter().enumerate().filter_map(ranked).collect();
    if count < ranks.len() {
        ranks.select_nth_unstable(count);
    }
    ranks.into_iter().take(count).map(|(_, index)| index).collect()
}
