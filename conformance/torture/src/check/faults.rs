//! The faults of a run, and the quiet periods between them.

use std::collections::HashMap;

use super::claims::Claim;
use crate::event::{Event, EventKind};
use crate::kind::FaultKind;
use crate::seat::RESPONSE_TIMEOUT;

/// How long a client waits for a response, in ns.
const REQUEST_TIME: u64 = RESPONSE_TIMEOUT * 1_000_000;

/// A fault. Times are ns on the boot clock.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    pub(super) lock: Option<String>,
    pub(super) driver: Option<String>,
    pub(super) begin: u64,
    /// `u64::MAX` if the log has no end for the fault.
    pub(super) end: u64,
    /// Whether the fault had an observable effect.
    had_effect: bool,
    /// The additional time that recovery from this fault may take.
    pub(super) extra: u64,
}

/// All faults of a run in the order of their start, and the machine's stalls.
pub(super) struct Faults {
    all: Vec<Fault>,
    stalls: Vec<(u64, u64)>,
    first: u64,
    last: u64,
    /// The clients' `recovery_pause`; 0 for the default.
    pause: u64,
}

/// A period without faults.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuietPeriod {
    pub(super) begin: u64,
    pub(super) end: u64,
}

impl Faults {
    pub(super) fn from_events(events: &[Event], pause: u64) -> Self {
        let mut all = Vec::<Fault>::new();
        let mut known = HashMap::new();
        let mut stalls = Vec::new();
        for event in events {
            match &event.kind {
                EventKind::FaultStart { fault, kind, lock, driver } => {
                    known.insert(*fault, all.len());
                    all.push(Fault {
                        kind: *kind,
                        lock: lock.clone(),
                        driver: driver.clone(),
                        begin: event.at,
                        end: u64::MAX,
                        had_effect: false,
                        extra: 0,
                    });
                }
                EventKind::FaultEnd { fault, had_effect, extra } => {
                    if let Some(fault) = known.get(fault).and_then(|&index| all.get_mut(index)) {
                        fault.end = event.at;
                        fault.had_effect = *had_effect;
                        fault.extra = *extra;
                    }
                }
                EventKind::Stall { took } => {
                    stalls.push((event.at.saturating_sub(*took), event.at));
                }
                _ => {}
            }
        }
        let at = |event: Option<&Event>| event.map_or(0, |event| event.at);
        Self { all, stalls, first: at(events.first()), last: at(events.last()), pause }
    }

    /// Returns the faults that had an observable effect.
    pub(super) fn effective(&self) -> impl Iterator<Item = &Fault> {
        self.all.iter().filter(|fault| fault.had_effect)
    }

    /// Whether a fault that voids mutual exclusion explains an overlap of two claims, or the order
    /// of their fences. It does if one claim may have been granted before the fault ended, so that
    /// the server may have forgotten it, and the other was acquired after the fault began. A fault that
    /// the default pause covers explains it only if the first holder may have been late.
    pub(super) fn explains_overlap(&self, lock: &str, one: &Claim, other: &Claim) -> bool {
        let outside = |fault: &&Fault| {
            fault.kind.voids_exclusion()
                && !(self.pause > 0 && fault.kind.is_covered_by_pause())
                && fault.lock.as_ref().is_none_or(|of| of == lock)
        };
        self.all.iter().filter(outside).any(|fault| {
            let split = |earlier: &Claim, later: &Claim| {
                earlier.granted <= fault.end
                    && later.from >= fault.begin
                    && (!fault.kind.is_covered_by_pause()
                        || self.may_be_late(earlier, fault, later.from))
            };
            split(one, other) || split(other, one)
        })
    }

    /// Whether a stall or another fault may have kept a holder from restoring its lease between a
    /// `loss` of data and the next grant.
    fn may_be_late(&self, holder: &Claim, loss: &Fault, next_grant: u64) -> bool {
        let meets = |begin: u64, end: u64| begin <= next_grant && end >= loss.begin;
        let delays = |other: &&Fault| {
            !std::ptr::eq(*other, loss)
                && other.kind.delays_clients()
                && other.driver.as_ref().is_none_or(|driver| *driver == holder.driver)
        };
        // A request that was lost in a fault has yet to time out.
        let lasts_until = |other: &Fault| other.end.saturating_add(other.extra.min(REQUEST_TIME));
        self.all.iter().filter(delays).any(|other| meets(other.begin, lasts_until(other)))
            || self.stalls.iter().any(|&(begin, end)| meets(begin, end))
    }

    /// Whether a stall, or a fault aimed at this driver, overlaps the interval.
    pub(super) fn may_have_delayed(&self, driver: &str, from: u64, to: u64) -> bool {
        let meets = |begin: u64, end: u64| begin <= to && end >= from;
        let targets_driver = |fault: &&Fault| fault.driver.as_ref().is_some_and(|of| of == driver);
        self.all.iter().filter(targets_driver).any(|fault| meets(fault.begin, fault.end))
            || self.stalls.iter().any(|&(begin, end)| meets(begin, end))
    }

    /// Returns the periods without faults and stalls.
    pub(super) fn quiet_periods(&self) -> Vec<QuietPeriod> {
        let mut busy: Vec<(u64, u64)> = self
            .all
            .iter()
            .map(|fault| (fault.begin, fault.end.saturating_add(self.pause)))
            .collect();
        busy.extend(&self.stalls);
        // The servers are new, so any reconnect may begin a pause, and so does the run.
        busy.push((self.first, self.first + self.pause));
        busy.sort_unstable();
        let mut quiet = Vec::new();
        let mut begin = self.first;
        for (from, to) in busy {
            if from > begin {
                quiet.push(QuietPeriod { begin, end: from });
            }
            begin = begin.max(to);
        }
        if self.last > begin {
            quiet.push(QuietPeriod { begin, end: self.last });
        }
        quiet
    }

    /// Returns the last fault that ended by `at`, if any.
    pub(super) fn before(&self, at: u64) -> Option<&Fault> {
        self.all.iter().filter(|fault| fault.end <= at).max_by_key(|fault| fault.end)
    }

    /// Returns the time by which locks must have recovered from the faults that ended by `at`,
    /// given the `usual` recovery time.
    pub(super) fn recovery_deadline(&self, at: u64, usual: u64) -> u64 {
        let over = self.all.iter().filter(|fault| fault.end <= at);
        let lasts = over.map(|fault| fault.end + usual + fault.extra);
        lasts.max().unwrap_or(0).max(at + usual)
    }
}
