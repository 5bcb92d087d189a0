//! I4: after faults are over the next grant comes within a bound.

use std::collections::{BTreeMap, HashMap};

use super::faults::{Faults, Quiet};
use super::{Bounds, Verdict};
use crate::event::{Event, What};

/// A recovery: the first grant after faults, since somebody waited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// How long somebody waited in all, in ns.
    pub took: u64,
    /// How long it might have taken, in ns.
    pub bound: u64,
    /// The kind of the fault that was over last.
    pub after: &'static str,
    /// The lock.
    pub lock: String,
    /// When it began, in ns on the boot clock.
    pub at: u64,
}

/// Of one lock: who waited, from when until when, and when it was had.
#[derive(Default)]
struct Traffic {
    waits: Vec<(u64, u64)>,
    grants: Vec<u64>,
}

fn traffic(events: &[Event]) -> BTreeMap<&str, Traffic> {
    let mut by_lock = BTreeMap::<&str, Traffic>::new();
    let mut waiting = HashMap::<&str, (&str, u64, bool)>::new();
    for event in events {
        match &event.what {
            What::Ask { worker, lock, waits } => {
                waiting.insert(worker, (lock, event.at, *waits));
            }
            What::Refused { worker, .. } | What::Grant { worker, .. } => {
                let Some((lock, since, waits)) = waiting.remove(worker.as_str()) else { continue };
                let traffic = by_lock.entry(lock).or_default();
                if waits {
                    traffic.waits.push((since, event.at));
                }
                if let What::Grant { .. } = event.what {
                    traffic.grants.push(event.at);
                }
            }
            _ => {}
        }
    }
    // Whoever waits when the log ends has waited until then.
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
        for quiet in faults.quiet() {
            let after = faults.before(quiet.begin);
            let Some((since, took, had)) = recovery(&traffic, quiet) else { continue };
            let bound = faults.patience(quiet.begin, usual).max(since + usual) - since;
            let recovery = Recovery {
                took,
                bound,
                after: after.map_or("nothing", |fault| fault.kind.name()),
                lock: lock.to_owned(),
                at: since,
            };
            if recovery.took > recovery.bound {
                verdict.timing_violation(format!("I4: nobody had the lock in time: {recovery:?}"));
            }
            if !had {
                // The next fault came before the time was over, or nobody asked for longer.
                continue;
            }
            verdict.recoveries += 1;
            if verdict.worst_recovery.as_ref().is_none_or(|worst| worst.took < recovery.took) {
                verdict.worst_recovery = Some(recovery);
            }
        }
    }
}

/// Of a quiet time: since when somebody waited, for how long in all until somebody had the lock, and
/// whether anybody had.
fn recovery(traffic: &Traffic, quiet: Quiet) -> Option<(u64, u64, bool)> {
    let Quiet { begin, end } = quiet;
    let mut waits = traffic.waits.clone();
    waits.retain(|&(since, until)| since < end && until > begin);
    waits.sort_unstable();
    let since = waits.first()?.0.max(begin);
    let grant = traffic.grants.iter().copied().filter(|&at| at >= since && at < end).min();
    // While nobody asks nobody gets it, and that is no fault: only the time counts in which
    // somebody waits.
    let (mut took, mut counted) = (0, since);
    for &(since, until) in &waits {
        let until = until.min(grant.unwrap_or(end));
        took += until.saturating_sub(since.max(counted));
        counted = counted.max(until);
    }
    Some((since, took, grant.is_some()))
}
