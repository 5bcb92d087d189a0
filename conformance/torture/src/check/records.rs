//! I9: no transaction that passed `fencelock.check` has lost an update.

use super::Verdict;
use crate::event::{Event, EventKind};

pub(super) fn check(events: &[Event], verdict: &mut Verdict) {
    for event in events {
        let EventKind::Checked { committed, seen, version, .. } = &event.kind else { continue };
        verdict.checked += u64::from(*committed);
        verdict.checked_refused += u64::from(!committed);
        // A smaller version is not the lock's fault: a promoted replica has missed some commits.
        if *committed && version > seen {
            verdict.safety_violation(format!(
                "I9: another client wrote after the holder's read: {event}"
            ));
        }
    }
}
