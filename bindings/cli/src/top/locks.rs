//! What is known of the locks from all looks so far, and their order.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use fencelock::{Inspection, Waiter};

use super::looking::Look;
use crate::conditions::Transaction;
use crate::forcing::has_changed_hands;

/// So many looks at a lock are remembered.
const HISTORY: u32 = 10;

/// The column by which locks are sorted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Order {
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

impl Order {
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

/// A lock as it was seen last.
#[derive(Debug)]
pub(super) struct Known {
    pub(super) look: Look,
    /// The open transaction that kept the lock at the last list.
    pub(super) keeper: Option<Transaction>,
    /// A bit for each of the last looks: whether it found a new holder. No server counts grants.
    changes: u16,
    /// How many of these bits there are.
    compared: u32,
    since: Since,
}

impl Known {
    pub(super) fn lock(&self) -> &Inspection {
        &self.look.lock
    }

    pub(super) fn queue(&self) -> &[Waiter] {
        self.look.queue.as_deref().unwrap_or_default()
    }

    pub(super) fn longest_wait(&self) -> Option<Duration> {
        self.look.longest_wait()
    }

    /// How many of the last looks found a new holder, and of how many.
    pub(super) fn changes(&self) -> (u32, u32) {
        (self.changes.count_ones(), self.compared)
    }

    pub(super) fn is_in_use(&self) -> bool {
        !self.lock().holders.is_empty() || self.lock().waiters > 0 || self.keeper.is_some()
    }

    /// Whether the name or a label has this text, which is in lower case.
    fn mentions(&self, text: &str) -> bool {
        let holders = self.lock().holders.iter().map(|holder| &holder.label);
        let labels = holders.chain(self.queue().iter().map(|waiter| &waiter.label));
        text.is_empty()
            || labels.chain([&self.lock().name]).any(|it| it.to_lowercase().contains(text))
    }

    fn update(&mut self, look: Look, origin: Instant) {
        if look.at > self.look.at {
            let is_new = has_changed_hands(self.lock(), &look.lock);
            self.changes = (self.changes << 1 | u16::from(is_new)) & ((1 << HISTORY) - 1);
            self.compared = HISTORY.min(self.compared + 1);
            // The moment of a look is not exact. If the same hold got a new beginning at each look,
            // rows would change places for ever.
            let (before, since) = (self.since, Since::of(&look, origin));
            let is_same_hold = look.lock.holders.first().map(|holder| holder.fence)
                == self.lock().holders.first().map(|holder| holder.fence);
            self.since =
                Since { held: if is_same_hold { before.held } else { since.held }, ..since };
            self.look = look;
        }
    }

    /// Notes that a list of this moment did not have the lock.
    fn vacate(&mut self, at: Instant) {
        self.look.lock.holders.clear();
        (self.look.lock.holder, self.look.lock.waiters) = (None, 0);
        (self.look.queue, self.look.at, self.since) = (None, at, Since::NEVER);
    }

    /// The smaller, the earlier in this order.
    fn rank(&self, order: Order) -> [i64; 3] {
        let Since { held, waited } = self.since;
        let waiters = -i64::try_from(self.lock().waiters).unwrap_or(i64::MAX);
        match order {
            Order::Wait => [waiters, waited, held],
            Order::Longest => [waited, waiters, held],
            Order::For => [held, waiters, waited],
            Order::Changed => [-i64::from(self.changes().0), waiters, waited],
            Order::Name => [0; 3],
        }
    }
}

/// When a lock's hold and its longest wait began, in µs from a moment that all locks share. Looks
/// differ in age, so their lengths of time can't be compared.
#[derive(Clone, Copy, Debug)]
struct Since {
    held: i64,
    waited: i64,
}

impl Since {
    const NEVER: Self = Self { held: i64::MAX, waited: i64::MAX };

    fn of(look: &Look, origin: Instant) -> Self {
        let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
        let at = micros(look.at.saturating_duration_since(origin));
        let since = |time: Option<Duration>| time.map_or(i64::MAX, |time| at - micros(time));
        let held = look.lock.holders.first().and_then(|holder| holder.held);
        Self { held: since(held), waited: since(look.longest_wait()) }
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
    /// A moment before all looks.
    origin: Instant,
    /// Sorted by name.
    known: Vec<Known>,
}

impl Locks {
    pub(super) fn new() -> Self {
        Self { origin: Instant::now(), known: Vec::new() }
    }

    pub(super) fn at(&self, index: usize) -> Option<&Known> {
        self.known.get(index)
    }

    pub(super) fn index_of(&self, name: &str) -> Option<usize> {
        self.known.binary_search_by(|known| known.lock().name.as_str().cmp(name)).ok()
    }

    /// Takes newer looks at locks that are known.
    pub(super) fn update(&mut self, looks: Vec<Look>) {
        for look in looks {
            if let Some(index) = self.index_of(&look.lock.name) {
                self.known[index].update(look, self.origin);
            }
        }
    }

    /// Takes a list of the moment `at`. The lock `kept` stays known even if it is free.
    pub(super) fn replace(&mut self, looks: Vec<Look>, at: Instant, kept: Option<&str>) {
        let named = |known: Known| (known.lock().name.clone(), known);
        let mut before: BTreeMap<_, _> = self.known.drain(..).map(named).collect();
        for look in looks {
            self.known.push(match before.remove(&look.lock.name) {
                Some(mut known) => {
                    known.update(look, self.origin);
                    known
                }
                None => Known {
                    since: Since::of(&look, self.origin),
                    look,
                    keeper: None,
                    changes: 0,
                    compared: 0,
                },
            });
        }
        for (name, mut known) in before {
            if known.look.at > at {
                self.known.push(known);
            } else if kept == Some(&name) {
                known.vacate(at);
                self.known.push(known);
            }
        }
        self.known.sort_by(|a, b| a.lock().name.cmp(&b.lock().name));
    }

    pub(super) fn set_keepers(&mut self, kept: &BTreeMap<String, Transaction>) {
        for known in &mut self.known {
            known.keeper = kept.get(&known.look.lock.name).cloned();
        }
    }

    /// The indexes of the locks that are in use and mention `filter`, and of `kept`, in order.
    pub(super) fn rows(&self, order: Order, filter: &str, kept: Option<&str>) -> Vec<usize> {
        let filter = filter.to_lowercase();
        let is_shown = |known: &Known| {
            known.is_in_use() && known.mentions(&filter) || kept == Some(&known.lock().name)
        };
        let mut rows: Vec<_> =
            (0..self.known.len()).filter(|&at| is_shown(&self.known[at])).collect();
        rows.sort_by_cached_key(|&at| self.known[at].rank(order));
        rows
    }

    /// Brings rows up to date after an [`update`](Self::update). Few of them have moved, so this is
    /// much quicker than to make them anew.
    pub(super) fn mend(&self, rows: &mut Vec<usize>, order: Order, kept: Option<&str>) {
        let kept = kept.and_then(|name| self.index_of(name));
        rows.retain(|&at| self.known[at].is_in_use() || kept == Some(at));
        rows.sort_by_key(|&at| self.known[at].rank(order));
    }

    pub(super) fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        for known in &self.known {
            totals.in_use += usize::from(known.is_in_use());
            totals.held += usize::from(!known.lock().holders.is_empty());
            totals.waiters = totals.waiters.saturating_add(known.lock().waiters);
            totals.longest_wait = totals.longest_wait.max(known.longest_wait());
        }
        totals
    }
}
