//! Detects nested runs. A run inside another run of the same lock would wait for itself forever, so
//! each run passes the locks that it and its enclosing runs hold in an environment variable.

use fencelock::blocking::{Client, Lease};
use fencelock::{Error, ErrorKind};
use serde_json::{Value, json};

use super::{Run, system};

/// The variable with the JSON list of held locks. Each entry's fencing token shows whether that
/// lease is still among the server's holders.
pub(super) const HELD: &str = "FENCELOCK_HELD";

impl Run {
    /// Returns the command's value of [`HELD`]: the locks of the enclosing runs, and this one.
    pub(super) fn held(&self, lease: &Lease) -> String {
        let mut held = enclosing_locks();
        held.push(json!({
            "name": self.name, "fence": lease.fence(), "session": system::session(),
            "shares": self.shares(),
        }));
        Value::from(held).to_string()
    }

    /// Whether other clients may hold the lock at the same time as this run.
    fn shares(&self) -> bool {
        self.shared || self.slots.is_some_and(|count| count > 1)
    }

    /// Whether this run would wait for an enclosing run, which in turn waits for this one.
    pub(super) fn is_nested(&self, client: &Client) -> Result<bool, Error> {
        let is_ours = |held: &&Value| {
            let is_daemon = held["session"] != system::session() && !system::has_terminal();
            held["name"] == *self.name && !is_daemon
        };
        let mut held = enclosing_locks();
        held.retain(|held| is_ours(&held));
        if held.is_empty() {
            return Ok(false);
        }
        let seen = match client.inspect(&self.name) {
            // Without the permission to inspect locks, skip the check and wait normally.
            Err(error) if error.kind() == ErrorKind::Denied => return Ok(false),
            seen => seen?,
        };
        held.retain(|held| {
            seen.holders.iter().any(|holder| holder.fence == held["fence"].as_u64())
        });
        if !self.shares() {
            return Ok(!held.is_empty());
        }
        let is_full = match self.slots {
            Some(count) => held.len() >= count as usize,
            // A waiter on a shared lock is a writer, or queued behind one, so we would queue behind
            // a writer that waits for the enclosing run. With `--wait`, that writer may give up
            // first.
            None => self.wait.is_none() && seen.waiters > 0 && !held.is_empty(),
        };
        Ok(is_full || held.iter().any(|held| held["shares"] != true))
    }
}

fn enclosing_locks() -> Vec<Value> {
    let ours = std::env::var(HELD).ok().or_else(inherited).unwrap_or_default();
    serde_json::from_str(&ours).unwrap_or_default()
}

/// Reads [`HELD`] from the environment of an ancestor, if permitted, since `sudo` clears ours.
fn inherited() -> Option<String> {
    system::ancestors().find_map(|pid| {
        let environment = std::fs::read(format!("/proc/{pid}/environ")).ok()?;
        let mut variables = environment.split(|&letter| letter == 0);
        let found =
            variables.find_map(|one| one.strip_prefix(HELD.as_bytes())?.strip_prefix(b"="))?;
        String::from_utf8(found.to_vec()).ok()
    })
}
