//! Rate-limits warnings: the first is logged at once, and later ones are summarized.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The interval between two summaries.
pub(crate) const SUMMARY_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of locks that one summary of warnings names.
const MAX_NAMED: usize = 5;

/// The locks to name in the next summary; `None` if the next warning is logged at once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Summary(Option<BTreeSet<Arc<str>>>);

impl Summary {
    /// Returns true if this warning should be logged now; a summary is then due after
    /// [`SUMMARY_INTERVAL`]. Otherwise adds the lock to the next summary.
    pub(crate) fn should_log_now(&mut self, lock: &Arc<str>) -> bool {
        if let Some(locks) = &mut self.0 {
            locks.insert(lock.clone());
            false
        } else {
            self.0 = Some(BTreeSet::new());
            true
        }
    }

    /// Takes the next summary, which begins with `what`. Returns `None` if there was no warning
    /// since the last one, in which case the next warning is logged at once.
    pub(crate) fn next_line(&mut self, what: &str) -> Option<String> {
        let locks = self.0.take().filter(|locks| !locks.is_empty())?;
        self.0 = Some(BTreeSet::new());
        let names: Vec<String> =
            locks.iter().take(MAX_NAMED).map(|lock| format!("{lock:?}")).collect();
        let more = if locks.len() > MAX_NAMED { ", ..." } else { "" };
        Some(format!("{what} in the last 10 s: {} ({}{more})", locks.len(), names.join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_warning_is_logged_at_once_and_the_rest_are_summarized() {
        let mut summary = Summary::default();
        let lock = |number: u32| Arc::from(number.to_string());
        assert!(summary.should_log_now(&lock(0)));
        for _ in 0..3 {
            assert!((1..=500).all(|number| !summary.should_log_now(&lock(number))));
        }
        let line = summary.next_line("lost").unwrap();
        assert!(line.starts_with("lost in the last 10 s: 500 (\""), "{line}");
        assert!(!summary.should_log_now(&lock(1)), "the next summary comes 10 s later");
        assert_eq!(summary.next_line("lost").unwrap(), "lost in the last 10 s: 1 (\"1\")");
        assert_eq!(summary.next_line("lost"), None);
        assert!(summary.should_log_now(&lock(1)), "after a quiet time a warning is logged at once");
    }
}
