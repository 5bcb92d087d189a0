//! Follows the changes of the Leases, to know the holder and the waiters of each lock.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use crate::deployment::{Entry, LockState};

/// The state of each lock that has a Lease, and the `spec` from which its holder's end counts.
#[derive(Debug, Default)]
pub(super) struct Locks(BTreeMap<String, (Value, Duration, LockState)>);

/// The id by which a Lease names a token.
pub(super) fn id_of(token: &str) -> String {
    sha1_smol::Sha1::from(token).digest().to_string()
}

impl Locks {
    /// Applies an event of the store.
    pub(super) fn update(&mut self, kind: &str, lease: &Value, now: Duration) {
        let (spec, notes) = (&lease["spec"], &lease["metadata"]["annotations"]);
        let Some(name) = notes["fencelock/name"].as_str() else { return };
        let known = self.0.remove(name).filter(|(known, ..)| known == spec);
        if kind == "DELETED" {
            return;
        }
        let changed = known.map_or(now, |(_, changed, _)| changed);
        let holder = spec["holderIdentity"].as_str().and_then(|id| id.strip_prefix("fl1-"));
        let holder = holder.map(|id| Entry {
            id: id.to_owned(),
            label: notes["fencelock/label"].as_str().unwrap_or_default().to_owned(),
            is_holder: true,
            until: changed
                + Duration::from_secs(spec["leaseDurationSeconds"].as_u64().unwrap_or(0)),
            fence: None,
            slot: None,
        });
        let mut queue: Vec<_> = notes.as_object().into_iter().flatten().filter_map(place).collect();
        queue.sort_unstable();
        let waiters = queue.into_iter().map(|(_, id, label)| Entry::waiter(id, label));
        let entries = holder.into_iter().chain(waiters).collect();
        self.0.insert(
            name.to_owned(),
            (spec.clone(), changed, LockState { entries, ..LockState::default() }),
        );
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(super) fn state(&self, lock: &str) -> LockState {
        self.0.get(lock).map_or_default(|(.., state)| state.clone())
    }
}

/// The ticket, the id and the label in a waiter's annotation.
fn place<'a>((key, value): (&'a String, &'a Value)) -> Option<(u64, &'a str, &'a str)> {
    let (id, value) = (key.strip_prefix("waiter.fencelock/")?, value.as_str()?);
    let (ticket, label) = value.split_once(' ').unwrap_or((value, ""));
    Some((ticket.parse().ok()?, id, label))
}
