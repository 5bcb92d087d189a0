//! I4: after a fault ends, the next grant comes within a bound.

use std::collections::{BTreeMap, HashMap};

use super::faults::{Faults, QuietPeriod};
use super::{Bounds, Verdict};
use crate::event::{Event, EventKind};

/// The wait for a lock's first grant in a quiet period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// The total time during which some client was waiting, in ns.
    pub took: u64,
    /// The longest allowed wait, in ns.
    pub bound: u64,
    /// The kind of the fault that ended last.
    pub after: &'static str,
    /// The lock.
    pub lock: String,
    /// When the wait began, in ns on the boot clock.
    pub at: u64,
}

/// The start and end of each wait for one lock, and the times of its grants.
#[derive(Default)]
struct Traffic {
    waits: Vec<(u64, u64)>,
    grants: Vec<u64>,
}

fn traffic(events: &[Event]) -> BTreeMap<&str, Traffic> {
    let mut by_lock = BTreeMap::<&str, Traffic>::new();
    let mut waiting = HashMap::<&str, (&str, u64, bool)>::new();
    for event in events {
        match &event.kind {
            EventKind::Request { worker, lock, waits } => {
                waiting.insert(worker, (lock, event.at, *waits));
            }
            EventKind::Refused { worker, .. } | EventKind::Grant { worker, .. } => {
                let Some((lock, since, waits)) = waiting.remove(worker.as_str()) else { continue };
                let traffic = by_lock.entry(lock).or_default();
                if waits {
                    traffic.waits.push((since, event.at));
                }
                if let EventKind::Grant { .. } = event.kind {
                    traffic.grants.push(event.at);
                }
            }
            _ => {}
        }
    }
    // Waits that are still open at the end of the log count until then.
    let end = events.last().map_or(0, |event| event.at);
    for (lock, since, waits) in waiting.into_values() {
        if waits {
            by_lock.entry(lock).or_default().waits.push((since, end));
        }
    }
    by_lock
}

pub(super) fn check(events: &[Event], faults: &Faults, bounds: &Bounds, verdict: &mut Verdict) {
    let usual = bounds.lease + bounds.heartbeat + bounds.slack;
    for (lock, traffic) in traffic(events) {
        for quiet in faults.quiet_periods() {
            let after = faults.before(quiet.begin);
            let Some((since, took, was_granted)) = recovery(&traffic, quiet) else { continue };
            let bound = faults.recovery_deadline(quiet.begin, usual).max(since + usual) - since;
            let recovery = Recovery {
                took,
                bound,
                after: after.map_or("nothing", |fault| fault.kind.name()),
                lock: lock.to_owned(),
                at: since,
            };
            if recovery.took > recovery.bound {
                verdict
                    .violation(format!("I4: the lock was not granted again in time: {recovery:?}"));
            }
            if !was_granted {
                // No grant to measure: the next fault came first, or the waiters gave up.
                continue;
            }
            verdict.recoveries += 1;
            if verdict.worst_recovery.as_ref().is_none_or(|worst| worst.took < recovery.took) {
                verdict.worst_recovery = Some(recovery);
            }
        }
    }
}

/// For one quiet period, returns when the first wait began, the total waiting time until the first
/// grant, and whether there was a grant.
fn recovery(traffic: &Traffic, quiet: QuietPeriod) -> Option<(u64, u64, bool)> {
    let QuietPeriod { begin, end } = quiet;
    let mut waits = traffic.waits.clone();
    waits.retain(|&(since, until)| since < end && until > begin);
    waits.sort_unstable();
    let since = waits.first()?.0.max(begin);
    let grant = traffic.grants.iter().copied().filter(|&at| at >= since && at < end).min();
    // Only time with a waiter counts, as no grant is due without one.
    let (mut took, mut counted) = (0, since);
    for &(since, until) in &waits {
        let until = until.min(grant.unwrap_or(end));
        took += until.saturating_sub(since.max(counted));
        counted = counted.max(until);
    }
    Some((since, took, grant.is_some()))
}
