//! The state of the locks, merged from all snapshots so far, and their sort order.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use fencelock::{Inspection, Waiter};

use super::polling::Snapshot;
use crate::conditions::Transaction;
use crate::forcing::has_changed_hands;

/// How many snapshots of a lock the `CHANGED` column covers.
const HISTORY: u32 = 10;

/// The column by which locks are sorted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum SortOrder {
    /// The most waiters
    Wait,
    /// The longest wait
    Longest,
    /// The longest hold
    For,
    /// A new holder at the most looks
    Changed,
    /// By name
    Name,
}

impl SortOrder {
    pub(super) fn next(self) -> Self {
        match self {
            Self::Wait => Self::Longest,
            Self::Longest => Self::For,
            Self::For => Self::Changed,
            Self::Changed => Self::Name,
            Self::Name => Self::Wait,
        }
    }
}

/// A lock's latest snapshot, and its recent history.
#[derive(Debug)]
pub(super) struct TrackedLock {
    pub(super) snapshot: Snapshot,
    /// The open transaction that kept the lock at the last list.
    pub(super) keeper: Option<Transaction>,
    /// One bit for each recent snapshot, set if it found a new holder. No server counts grants.
    changes: u16,
    /// The number of valid bits in `changes`.
    compared: u32,
    since: StartTimes,
}

impl TrackedLock {
    pub(super) fn lock(&self) -> &Inspection {
        &self.snapshot.lock
    }

    pub(super) fn queue(&self) -> &[Waiter] {
        self.snapshot.queue.as_deref().unwrap_or_default()
    }

    pub(super) fn longest_wait(&self) -> Option<Duration> {
        self.snapshot.longest_wait()
    }

    /// Returns how many recent snapshots found a new holder, and how many were compared.
    pub(super) fn changes(&self) -> (u32, u32) {
        (self.changes.count_ones(), self.compared)
    }

    pub(super) fn is_in_use(&self) -> bool {
        !self.lock().holders.is_empty() || self.lock().waiters > 0 || self.keeper.is_some()
    }

    /// Whether the name or a label contains `text`, which must be in lower case.
    fn mentions(&self, text: &str) -> bool {
        let holders = self.lock().holders.iter().map(|holder| &holder.label);
        let labels = holders.chain(self.queue().iter().map(|waiter| &waiter.label));
        text.is_empty()
            || labels.chain([&self.lock().name]).any(|it| it.to_lowercase().contains(text))
    }

    fn update(&mut self, snapshot: Snapshot, origin: Instant) {
        if snapshot.at > self.snapshot.at {
            let is_new = has_changed_hands(self.lock(), &snapshot.lock);
            self.changes = (self.changes << 1 | u16::from(is_new)) & ((1 << HISTORY) - 1);
            self.compared = HISTORY.min(self.compared + 1);
            // A snapshot's time is not exact. If the start of the same hold were recomputed from
            // each snapshot, rows would keep swapping places.
            let (before, since) = (self.since, StartTimes::of(&snapshot, origin));
            let is_same_hold = snapshot.lock.holders.first().map(|holder| holder.fence)
                == self.lock().holders.first().map(|holder| holder.fence);
            self.since =
                StartTimes { held: if is_same_hold { before.held } else { since.held }, ..since };
            self.snapshot = snapshot;
        }
    }

    /// Marks the lock as free, as the listing at `at` did not contain it.
    fn mark_free(&mut self, at: Instant) {
        self.snapshot.lock.holders.clear();
        (self.snapshot.lock.holder, self.snapshot.lock.waiters) = (None, 0);
        (self.snapshot.queue, self.snapshot.at, self.since) = (None, at, StartTimes::NEVER);
    }

    /// Returns the sort key for `order`; smaller keys come first.
    fn rank(&self, order: SortOrder) -> [i64; 3] {
        let StartTimes { held, waited } = self.since;
        let waiters = -i64::try_from(self.lock().waiters).unwrap_or(i64::MAX);
        match order {
            SortOrder::Wait => [waiters, waited, held],
            SortOrder::Longest => [waited, waiters, held],
            SortOrder::For => [held, waiters, waited],
            SortOrder::Changed => [-i64::from(self.changes().0), waiters, waited],
            SortOrder::Name => [0; 3],
        }
    }
}

/// When a lock's hold and its longest wait began, in µs from an origin that all locks share.
/// Snapshots differ in age, so their durations can't be compared directly.
#[derive(Clone, Copy, Debug)]
struct StartTimes {
    held: i64,
    waited: i64,
}

impl StartTimes {
    const NEVER: Self = Self { held: i64::MAX, waited: i64::MAX };

    fn of(snapshot: &Snapshot, origin: Instant) -> Self {
        let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
        let at = micros(snapshot.at.saturating_duration_since(origin));
        let since = |time: Option<Duration>| time.map_or(i64::MAX, |time| at - micros(time));
        let held = snapshot.lock.holders.first().and_then(|holder| holder.held);
        Self { held: since(held), waited: since(snapshot.longest_wait()) }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    pub(super) in_use: usize,
    pub(super) held: usize,
    pub(super) waiters: u64,
    pub(super) longest_wait: Option<Duration>,
}

#[derive(Debug)]
pub(super) struct Locks {
    /// An instant before all snapshots.
    origin: Instant,
    /// Sorted by name.
    tracked: Vec<TrackedLock>,
}

impl Locks {
    pub(super) fn new() -> Self {
        Self { origin: Instant::now(), tracked: Vec::new() }
    }

    pub(super) fn at(&self, index: usize) -> Option<&TrackedLock> {
        self.tracked.get(index)
    }

    pub(super) fn index_of(&self, name: &str) -> Option<usize> {
        self.tracked.binary_search_by(|tracked| tracked.lock().name.as_str().cmp(name)).ok()
    }

    /// Applies newer snapshots of locks that are already tracked.
    pub(super) fn update(&mut self, snapshots: Vec<Snapshot>) {
        for snapshot in snapshots {
            if let Some(index) = self.index_of(&snapshot.lock.name) {
                self.tracked[index].update(snapshot, self.origin);
            }
        }
    }

    /// Applies a full listing taken at `at`. The lock `kept` stays tracked even if it is free.
    pub(super) fn replace(&mut self, snapshots: Vec<Snapshot>, at: Instant, kept: Option<&str>) {
        let named = |tracked: TrackedLock| (tracked.lock().name.clone(), tracked);
        let mut before: BTreeMap<_, _> = self.tracked.drain(..).map(named).collect();
        for snapshot in snapshots {
            self.tracked.push(match before.remove(&snapshot.lock.name) {
                Some(mut tracked) => {
                    tracked.update(snapshot, self.origin);
                    tracked
                }
                None => TrackedLock {
                    since: StartTimes::of(&snapshot, self.origin),
                    snapshot,
                    keeper: None,
                    changes: 0,
                    compared: 0,
                },
            });
        }
        for (name, mut tracked) in before {
            if tracked.snapshot.at > at {
                self.tracked.push(tracked);
            } else if kept == Some(&name) {
                tracked.mark_free(at);
                self.tracked.push(tracked);
            }
        }
        self.tracked.sort_by(|a, b| a.lock().name.cmp(&b.lock().name));
    }

    pub(super) fn set_keepers(&mut self, kept: &BTreeMap<String, Transaction>) {
        for tracked in &mut self.tracked {
            tracked.keeper = kept.get(&tracked.snapshot.lock.name).cloned();
        }
    }

    /// The indexes of the locks that are in use and mention `filter`, and of `kept`, in order.
    pub(super) fn rows(&self, order: SortOrder, filter: &str, kept: Option<&str>) -> Vec<usize> {
        let filter = filter.to_lowercase();
        let is_shown = |tracked: &TrackedLock| {
            tracked.is_in_use() && tracked.mentions(&filter) || kept == Some(&tracked.lock().name)
        };
        let mut rows: Vec<_> =
            (0..self.tracked.len()).filter(|&at| is_shown(&self.tracked[at])).collect();
        rows.sort_by_cached_key(|&at| self.tracked[at].rank(order));
        rows
    }

    /// Updates `rows` after an [`update`](Self::update). Few rows have moved, so this is much
    /// faster than rebuilding them.
    pub(super) fn refresh_rows(&self, rows: &mut Vec<usize>, order: SortOrder, kept: Option<&str>) {
        let kept = kept.and_then(|name| self.index_of(name));
        rows.retain(|&at| self.tracked[at].is_in_use() || kept == Some(at));
        rows.sort_by_key(|&at| self.tracked[at].rank(order));
    }

    pub(super) fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        for tracked in &self.tracked {
            totals.in_use += usize::from(tracked.is_in_use());
            totals.held += usize::from(!tracked.lock().holders.is_empty());
            totals.waiters = totals.waiters.saturating_add(tracked.lock().waiters);
            totals.longest_wait = totals.longest_wait.max(tracked.longest_wait());
        }
        totals
    }
}
