//! Closes a client: ends its waits, lets leases continue for a grace period, then releases the
//! rest. At the program's exit it releases none of them, as the program may still write under them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::token_calls::TokenCall;
use super::{Action, Machine};
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason};
use crate::base::ids::CallId;
use crate::base::log_record::LogRecord;
use crate::base::unhashed::Unhashed;

/// How long closing waits for the server after the grace period, or after its last release.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long closing goes on while the server confirms releases. On Kubernetes, each is a write of
/// its own, and hundreds take seconds.
const MAX_RELEASE_TIME: Duration = Duration::from_secs(20);
/// How many unreleased leases get a separate warning.
const MAX_NAMED: usize = 5;

/// Builds the warnings about unreleased locks. There may be thousands, so most are only counted.
fn unreleased_warnings<'a>(mut locks: impl Iterator<Item = &'a Arc<str>>) -> Vec<LogRecord> {
    let text = "a lease could not be released at close, and ends at its TTL";
    let mut warnings: Vec<_> =
        locks.by_ref().take(MAX_NAMED).map(|lock| LogRecord::warning(text).of(lock)).collect();
    let more = locks.count();
    if more > 0 {
        warnings.push(LogRecord::warning(format!("further leases not released at close: {more}")));
    }
    warnings
}

#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) struct Closing {
    stage: CloseStage,
    /// The `close` calls that wait for the client to be closed.
    calls: Vec<CallId>,
    /// Whether the program's exit has begun this close, so that held leases stay held.
    keeps_held: bool,
    /// How many releases were unconfirmed when the close stopped waiting for them.
    unreleased_count: Unhashed<usize>,
}

#[derive(Clone, Copy, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
enum CloseStage {
    /// Holders may release their leases themselves, and failed releases are retried.
    Grace {
        until: Moment,
    },
    /// The remaining leases are being released, and the remaining claims withdrawn.
    Releasing {
        until: Moment,
        /// How far confirmed releases can move `until`.
        limit: Moment,
    },
    /// The host closes the connections.
    Disconnecting,
    Closed,
}

impl Closing {
    pub(super) fn is_in_grace_period(&self) -> bool {
        matches!(self.stage, CloseStage::Grace { .. })
    }

    /// Whether holders can still use their leases.
    pub(super) fn serves_holders(&self) -> bool {
        match self.stage {
            CloseStage::Grace { .. } => true,
            CloseStage::Releasing { .. } => self.keeps_held,
            CloseStage::Disconnecting | CloseStage::Closed => false,
        }
    }

    pub(super) fn next_deadline(&self) -> Moment {
        match self.stage {
            CloseStage::Grace { until } | CloseStage::Releasing { until, .. } => until,
            CloseStage::Disconnecting | CloseStage::Closed => Moment::NEVER,
        }
    }
}

impl Machine {
    /// Rejects new calls, ends every wait with `Closed`, and lets leases continue for `grace`. Then
    /// it releases the remaining leases and closes the connections, within 1 s of the server's last
    /// confirmation. A further call can shorten the grace period.
    pub(crate) fn close(&mut self, call: CallId, grace: Duration, now: Moment) {
        self.now = now;
        let until = now + grace;
        if let Some(closing) = &mut self.closing {
            closing.calls.push(call);
            match &mut closing.stage {
                CloseStage::Grace { until: before } => *before = until.min(*before),
                CloseStage::Releasing { .. } if closing.keeps_held => {
                    closing.stage = CloseStage::Grace { until };
                }
                _ => {}
            }
            closing.keeps_held = false;
        } else {
            self.closing = Some(Closing {
                stage: CloseStage::Grace { until },
                calls: vec![call],
                keeps_held: false,
                unreleased_count: Unhashed(0),
            });
            self.end_waits();
        }
    }

    /// As [`close`](Self::close) without a grace period, but releases no lease that is held. If there
    /// is one, the call ends with the releases that have begun, and the client stays connected: it
    /// renews its leases until their holders release them, a `close` does, or the process ends.
    pub(crate) fn close_at_exit(&mut self, call: CallId, now: Moment) {
        // The program's own close still releases, if its grace period is over.
        let keeps_held = self.closing.as_ref().is_none_or(|closing| {
            closing.keeps_held
                || matches!(closing.stage, CloseStage::Grace { until } if until > now)
        });
        self.close(call, Duration::ZERO, now);
        if let Some(closing) = &mut self.closing {
            closing.keeps_held = keeps_held;
        }
    }

    /// As [`close`](Self::close) without a grace period, but leaves the held leases to expire.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn close_and_abandon(&mut self, call: CallId, now: Moment) {
        self.close(call, Duration::ZERO, now);
        for lease in self.leases.held_by_callers() {
            self.discard(lease, now);
        }
    }

    /// Handles the host's report that every connection is closed.
    pub(crate) fn handle_shutdown(&mut self) {
        if let Some(closing) = &mut self.closing {
            closing.stage = CloseStage::Closed;
        }
    }

    /// Gives a server that has answered a release, or a request ahead of one, time for the next.
    pub(crate) fn prolong_closing(&mut self, answered_at: Moment) {
        if let Some(Closing { stage: CloseStage::Releasing { until, limit }, .. }) =
            &mut self.closing
        {
            *until = (answered_at + CLOSE_TIMEOUT).max(*until).min(*limit);
        }
    }

    /// How many releases of a close the server has not confirmed so far, or did not confirm in time.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn unreleased_count(&self) -> usize {
        let pending = self.unreleased().count();
        self.closing.as_ref().map_or(0, |closing| pending.max(*closing.unreleased_count))
    }

    /// The locks whose release the server has not confirmed, whether or not a caller waits for that.
    fn unreleased(&self) -> impl Iterator<Item = &Arc<str>> {
        let in_background = BTreeSet::from_iter(self.background_jobs.unreleased_leases());
        let awaited = self.leases.releasing().filter(move |(id, _)| !in_background.contains(id));
        let by_token = self.token_calls.values().filter(|call| call.is_release());
        let in_flight = awaited.map(|(_, name)| name).chain(by_token.map(|call| &call.name));
        self.background_jobs.unreleased().chain(in_flight)
    }

    fn warn_of_unreleased(&mut self) {
        let (count, warnings) = (self.unreleased().count(), unreleased_warnings(self.unreleased()));
        self.log_records.extend(warnings);
        if let Some(closing) = &mut self.closing {
            *closing.unreleased_count = count;
        }
    }

    fn end_waits(&mut self) {
        self.close_lingering();
        self.fail_acquires();
        self.fail_watches();
        let effects = self.waits.table.close();
        self.apply_wait_effects(effects);
    }

    /// Whether a lease is held, or the server has yet to confirm a release.
    fn has_unreleased_locks(&self) -> bool {
        // Both search from the newest entry, as the older ones are usually released first.
        self.leases.any_unreleased()
            || self.background_jobs.unreleased().next_back().is_some()
            || self.token_calls.values().any(TokenCall::is_release)
    }

    /// Whether a lease is held that this close must not release.
    fn has_lease_to_keep(&self) -> bool {
        self.closing.as_ref().is_some_and(|closing| closing.keeps_held) && self.leases.any_held()
    }

    fn enter_stage(&mut self, stage: CloseStage) {
        if let Some(closing) = &mut self.closing {
            closing.stage = stage;
        }
    }

    fn end_close_calls(&mut self) {
        let calls = self.closing.as_mut().map(|closing| std::mem::take(&mut closing.calls));
        for call in calls.into_iter().flatten() {
            self.done(call);
        }
    }

    /// Advances to the next stage of closing. Returns false if no step is due.
    pub(super) fn advance_closing(&mut self, has_requests_in_flight: bool) -> bool {
        let now = self.now;
        let has_requests_in_flight = has_requests_in_flight || !self.actions.is_empty();
        let Some(closing) = &self.closing else { return false };
        let keeps_held = closing.keeps_held;
        match closing.stage {
            CloseStage::Grace { until }
                if now >= until || !(self.has_unreleased_locks() || self.has_lease_to_keep()) =>
            {
                let (until, limit) = (now + CLOSE_TIMEOUT, now + MAX_RELEASE_TIME);
                self.enter_stage(CloseStage::Releasing { until, limit });
                self.actions.push_back(Action::SendReleases);
                self.retry_releases_now();
                for lease in if keeps_held { Vec::new() } else { self.leases.held() } {
                    self.mark_lost(lease, LossReason::Closed);
                    self.release_unawaited(lease);
                }
            }
            CloseStage::Releasing { until, .. }
                if now >= until || !(has_requests_in_flight || self.background_jobs.is_busy()) =>
            {
                self.warn_of_unreleased();
                // The process may end before the next summary is due.
                self.warnings.log_summaries(Moment::NEVER, &mut self.log_records);
                if self.has_lease_to_keep() {
                    // Disconnecting would free the leases of a ZooKeeper session or a file.
                    self.enter_stage(CloseStage::Grace { until: Moment::NEVER });
                    self.end_close_calls();
                    return true;
                }
                self.enter_stage(CloseStage::Disconnecting);
                for lease in self.background_jobs.unreleased_leases() {
                    self.end_release_wait(lease, Err(Error::closed()));
                }
                self.actions.push_back(Action::Shutdown { until });
            }
            CloseStage::Closed if !closing.calls.is_empty() => self.end_close_calls(),
            _ => return false,
        }
        true
    }
}

#[cfg(test)]
mod tests;
