//! Reads the queue of a lock directly from a server's tree.

use std::time::Duration;

use super::tree::Tree;
use crate::deployment::{Entry, LockState};

/// The id in the name of a token's node.
pub(super) fn id_of(token: &str) -> String {
    sha1_smol::Sha1::from(token).digest().to_string().chars().take(8).collect()
}

impl Tree {
    /// Each node counts as a holder without an end, as only the nodes ahead of it keep it waiting.
    pub(super) fn lock_state(&self, lock: &str) -> LockState {
        let entry = |(name, data): (&str, &[u8])| Entry {
            id: name.trim_start_matches("_c_").chars().take(8).collect(),
            label: String::from_utf8_lossy(data).lines().next().unwrap_or_default().to_owned(),
            is_holder: true,
            until: Duration::MAX,
            fence: None,
            slot: None,
        };
        let entries = self.children(&format!("/{lock}")).into_iter().map(entry).collect();
        LockState { entries, ..LockState::default() }
    }
}
