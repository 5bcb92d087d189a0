//! The record of a run: a digest of all its events and, on request, a line for each.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use crate::workload::LOCK_NAMES;

#[derive(Debug, Default)]
pub(crate) struct Timeline {
    digest: DefaultHasher,
    /// `None` during a search, as formatting takes longer than simulating.
    lines: Option<Vec<String>>,
}

impl Timeline {
    pub(crate) fn new(keeps_lines: bool) -> Self {
        Self { digest: DefaultHasher::new(), lines: keeps_lines.then(Vec::new) }
    }

    pub(crate) fn add_to_digest(&mut self, event: impl Hash) {
        event.hash(&mut self.digest);
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest.finish()
    }

    pub(crate) fn add_line(&mut self, now: Duration, text: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            lines.push(format!("{:>9.4}  {}", now.as_secs_f64(), text()));
        }
    }

    pub(crate) fn take_lines(&mut self) -> Vec<String> {
        self.lines.take().unwrap_or_default()
    }
}

/// Selects the faults, the last `count` lines about a lock, and the last `count` lines about no
/// lock. With one limit for both, a series of reconnects would hide the lock's history.
pub(crate) fn excerpt<'a>(lines: &'a [String], lock: Option<&str>, count: usize) -> Vec<&'a str> {
    let (mut of_lock, mut general) = (0..count, 0..count);
    let is_shown = |line: &&str| match lock {
        _ if line.contains("FAULT") => true,
        Some(lock) if line.contains(lock) => of_lock.next().is_some(),
        Some(_) if LOCK_NAMES.iter().any(|other| line.contains(other)) => false,
        _ => general.next().is_some(),
    };
    let mut shown: Vec<&str> = lines.iter().rev().map(String::as_str).filter(is_shown).collect();
    shown.reverse();
    shown
}
