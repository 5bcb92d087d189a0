//! The invariants of a run, which are checked afterwards from its log alone.
//!
//! | | |
//! |---|---|
//! | I1 | no two claims on one lock overlap, unless a fault that voids mutual exclusion explains it |
//! | I2 | fences are unique, and grow in the order of the grants |
//! | I3 | the fenced store never accepted an older fence, and never lost an update |
//! | I4 | after a fault ends, the next grant comes within a bound |
//! | I5 | nothing is left on the server, and drivers leak neither descriptors nor memory |
//! | I6 | waiters are served in FIFO order between faults |
//! | I7 | a loss is reported by the deadline, and a lost lease never returns |
//! | I8 | every request gets a response |
//! | I9 | no transaction that passed `fencelock.check` has lost an update |

mod claims;
mod exclusion;
mod faults;
mod fences;
mod leaks;
mod loss;
mod order;
mod records;
mod recovery;
mod stores;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use self::leaks::Growth;
pub use self::recovery::Recovery;

use self::claims::Claims;
use self::faults::Faults;
use crate::event::{Event, EventKind};

/// The bounds that a run is judged by, in ns.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The longest TTL.
    pub lease: u64,
    /// The longest interval between a waiter's heartbeats.
    pub heartbeat: u64,
    /// The tolerance for delays on a busy machine.
    pub slack: u64,
    /// The clients' `recovery_pause` on Redis; 0 for the default.
    pub pause: u64,
}

/// The checker's findings and statistics for one run.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// A description of each violation, up to the first 100.
    pub violations: Vec<String>,
    /// The first violation of safety: of I1, I2, I3 or I9, a lease that outlasts its end, or a
    /// crash.
    pub broken_promise: Option<String>,
    /// The number of acquire requests.
    pub requests: u64,
    /// The number of grants.
    pub grants: u64,
    /// The number of failed acquires by error kind, `busy`, or `gone` if the driver exited.
    pub refused: BTreeMap<String, u64>,
    /// How often a holder checked whether it still held its lease.
    pub held_checks: u64,
    /// The total number of operations on locks and stores.
    pub operations: u64,
    /// The number of faults that had an observable effect, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// The number of reported losses, by reason.
    pub losses: BTreeMap<String, u64>,
    /// Pairs of overlapping claims that no fault explains. Must be zero.
    pub overlaps_inside: u64,
    /// Pairs of overlapping claims that a fault which voids mutual exclusion explains.
    pub overlaps_outside: u64,
    /// Explained overlaps in which the store refused the older holder after the newer one's access.
    pub overlaps_refused: u64,
    /// Explained overlaps in which the store accepted the older holder instead. Must be zero.
    pub overlaps_accepted: u64,
    /// Writes that the fenced store accepted.
    pub writes: u64,
    /// Reads and writes that the fenced store refused for a stale fence.
    pub refused_stale: u64,
    /// Updates that the store without a fence lost.
    pub lost_updates: u64,
    /// Transactions in `PostgreSQL` that checked their fence and committed.
    pub checked: u64,
    /// Transactions in `PostgreSQL` that `fencelock.check` refused.
    pub checked_refused: u64,
    /// The number of recoveries that were measured, one per lock and quiet period.
    pub recoveries: u64,
    /// The slowest recovery, with its bound.
    pub worst_recovery: Option<Recovery>,
    /// The number of grants that tested FIFO order, because a later request was also waiting.
    pub order_checks: u64,
    /// The number of unrenewed leases whose expiry was checked.
    pub expiry_checks: u64,
    /// The longest delay between such a lease's deadline and the report of its loss, in ns.
    pub worst_loss_delay: u64,
    /// The driver whose memory grew most.
    pub growth: Option<Growth>,
    /// How many drivers were started.
    pub drivers: u64,
    /// The number of stalls of the machine, and their total duration in ns.
    pub stalls: (u64, u64),
}

impl Verdict {
    /// Records a violation of safety.
    fn safety_violation(&mut self, text: String) {
        self.broken_promise.get_or_insert_with(|| text.clone());
        self.violation(text);
    }

    /// Records a violation. Only the first 100 are kept.
    fn violation(&mut self, text: String) {
        if self.violations.len() < 100 {
            self.violations.push(text);
        }
    }

    fn count(&mut self, events: &[Event]) {
        for event in events {
            match &event.kind {
                EventKind::Request { .. } => self.requests += 1,
                EventKind::Grant { .. } => self.grants += 1,
                EventKind::Refused { kind, .. } => {
                    *self.refused.entry(kind.clone()).or_default() += 1;
                }
                EventKind::Held { .. } | EventKind::NotHeld { .. } => self.held_checks += 1,
                EventKind::Lost { reason, .. } => {
                    *self.losses.entry(reason.clone()).or_default() += 1;
                }
                EventKind::Started { .. } => self.drivers += 1,
                EventKind::Stall { took } => {
                    self.stalls.0 += 1;
                    self.stalls.1 += took;
                }
                EventKind::Hung { worker, op } => {
                    let at = event.at;
                    self.violation(format!("I8: {op} of {worker} had no response at {at}"));
                }
                EventKind::Broken { what } => self.safety_violation(format!("I8: {what}")),
                _ => {}
            }
            self.operations += u64::from(matches!(
                event.kind,
                EventKind::Request { .. }
                    | EventKind::Held { .. }
                    | EventKind::NotHeld { .. }
                    | EventKind::End { .. }
                    | EventKind::Read { .. }
                    | EventKind::Write { .. }
            ));
        }
    }
}

/// Checks all invariants on a run's events.
pub fn check(mut events: Vec<Event>, bounds: &Bounds) -> Verdict {
    // Events are logged slightly after they happen. The sort is stable, for equal times.
    events.sort_by_key(|event| event.at);
    let mut verdict = Verdict::default();
    verdict.count(&events);
    let faults = Faults::from_events(&events, bounds.pause);
    for fault in faults.effective() {
        *verdict.faults.entry(fault.kind.name()).or_default() += 1;
    }
    let claims = Claims::from_events(&events, &mut verdict);
    stores::check(&events, &mut verdict);
    records::check(&events, &mut verdict);
    exclusion::check(&claims, &faults, &events, &mut verdict);
    fences::check(&claims, &faults, &mut verdict);
    recovery::check(&events, &faults, bounds, &mut verdict);
    order::check(&claims, &faults, bounds, &mut verdict);
    loss::check(&claims, &faults, bounds, &mut verdict);
    leaks::check(&events, &mut verdict);
    verdict
}
