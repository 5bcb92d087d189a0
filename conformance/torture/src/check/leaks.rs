//! I5: nothing is left on the server, and drivers leak neither descriptors nor memory.

use std::collections::HashMap;

use super::Verdict;
use crate::event::{Event, EventKind};

/// How many descriptors a driver may gain. A fault may have closed its connections at the first
/// count.
const MAX_DESCRIPTOR_GROWTH: u64 = 12;
/// How much memory a driver may gain, in KiB. Caches and pools fill up in the first minute or so.
const MAX_MEMORY_GROWTH_KIB: u64 = 64 * 1024;

/// How a driver grew between early in the run and its end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Growth {
    /// The driver's name.
    pub driver: String,
    /// Its descriptors, early and at the end.
    pub descriptors: (u64, u64),
    /// Its memory in KiB, early and at the end.
    pub memory_kib: (u64, u64),
}

pub(super) fn check(events: &[Event], verdict: &mut Verdict) {
    let mut early = HashMap::new();
    for event in events {
        match &event.kind {
            EventKind::Leftover { what } => verdict.violation(format!("I5: left behind: {what}")),
            EventKind::Usage { driver, end: false, descriptors, memory_kib } => {
                early.insert(driver, (*descriptors, *memory_kib));
            }
            EventKind::Usage { driver, end: true, descriptors, memory_kib } => {
                let Some(&(descriptors_early, memory_early)) = early.get(driver) else { continue };
                let growth = Growth {
                    driver: driver.clone(),
                    descriptors: (descriptors_early, *descriptors),
                    memory_kib: (memory_early, *memory_kib),
                };
                if *descriptors > descriptors_early + MAX_DESCRIPTOR_GROWTH
                    || *memory_kib > memory_early + MAX_MEMORY_GROWTH_KIB
                {
                    verdict.violation(format!("I5: resource use grew: {growth:?}"));
                }
                let by = |growth: &Growth| growth.memory_kib.1.saturating_sub(growth.memory_kib.0);
                if verdict.growth.as_ref().is_none_or(|most| by(most) < by(&growth)) {
                    verdict.growth = Some(growth);
                }
            }
            _ => {}
        }
    }
}
