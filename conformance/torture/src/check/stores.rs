//! I3: the fenced store never accepted an older fence, and never lost an update.

use std::collections::HashMap;

use super::Verdict;
use crate::event::{Event, EventKind};

pub(super) fn check(events: &[Event], verdict: &mut Verdict) {
    let mut highest = HashMap::<&str, u64>::new();
    for event in events {
        let (EventKind::Read { lock, fence, accepted }
        | EventKind::Write { lock, fence, accepted, .. }) = &event.kind
        else {
            continue;
        };
        let highest = highest.entry(lock).or_default();
        if *accepted && fence < highest {
            let at = event.at;
            let text = format!("I3: at {at} {lock} accepted {fence} after {highest}");
            verdict.safety_violation(text);
        }
        *highest = fence.max(highest).to_owned();
        verdict.refused_stale += u64::from(!accepted);
        if let EventKind::Write { accepted, seen, version, lost, .. } = &event.kind {
            verdict.writes += u64::from(*accepted);
            verdict.lost_updates += u64::from(*lost);
            if *accepted && seen != version {
                let at = event.at;
                verdict.safety_violation(format!("I3: at {at} an update of {lock} was lost"));
            }
        }
    }
}
