//! Logs the leases that a client has restored in a recovery pause.

use std::time::Duration;

use crate::base::clock::Moment;
use crate::base::log::log;

/// Leases that are restored with shorter gaps than this share one warning.
const QUIET_TIME: Duration = Duration::from_secs(10);

/// Warns once for each crash or fail-over, however many leases the server has lost.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RestoreLog {
    last_restored: Option<Moment>,
}

impl RestoreLog {
    /// Logs that the lease of this lock was restored.
    pub(crate) fn note(&mut self, name: &str, now: Moment) {
        if self.should_warn(now) {
            log!(
                warn,
                target: "fencelock::recovery",
                "lock {name:?}: the server had lost this lease, and has it back. Further restored \
                 leases are logged at the level debug"
            );
        } else {
            log!(debug, "lock {name:?}: the lease is restored, too");
        }
    }

    fn should_warn(&mut self, now: Moment) -> bool {
        self.last_restored.replace(now).is_none_or(|last| now.since(last) >= QUIET_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_lease_after_a_quiet_time_is_a_warning() {
        let mut log = RestoreLog::default();
        let warnings = [0, 0, 6, 12, 22, 22]
            .map(|seconds| log.should_warn(Moment::from_nanos(0) + Duration::from_secs(seconds)));
        assert_eq!(warnings, [true, false, false, false, true, false]);
    }
}
