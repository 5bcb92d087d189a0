//! I9: no transaction that `fencelock.check` let commit has lost an update.

use super::Verdict;
use crate::event::{Event, What};

pub(super) fn check(events: &[Event], verdict: &mut Verdict) {
    for event in events {
        let What::Checked { committed, seen, version, .. } = &event.what else { continue };
        verdict.checked += u64::from(*committed);
        verdict.checked_refused += u64::from(!committed);
        // A smaller version is no fault of the lock: a replica that takes over has missed commits.
        if *committed && version > seen {
            verdict.safety_violation(format!(
                "I9: somebody else wrote since the holder had read: {event}"
            ));
        }
    }
}
