//! Decides whether a denial will pass. An API server that starts answers 403 until it has read its
//! Roles, and that response is the same as for a missing permission.

use std::time::Duration;

use crate::base::clock::Moment;

/// How long after an outage, or after the first denial of `/readyz`, the server may be starting.
const START_TIME: Duration = Duration::from_secs(15);
/// How long a server that was ready is taken to stay so.
const READY_TIME: Duration = Duration::from_secs(2);
/// How long a client that has had a permission retries a denial, as its Role may just
/// be being replaced.
const REPLACEMENT_TIME: Duration = Duration::from_secs(5);
/// After how long without a denial the next one begins a new run.
const RUN_GAP: Duration = Duration::from_secs(15);

/// Successive denials of one kind of request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    first: Moment,
    last: Moment,
}

impl Run {
    /// Returns the run to which a denial at `now` belongs.
    pub(super) fn after(earlier: Option<Self>, now: Moment) -> Self {
        let first = earlier.filter(|run| now < run.last + RUN_GAP).map_or(now, |run| run.first);
        Self { first, last: now }
    }

    /// Whether the run is still short enough to come from a replacement of the Role.
    pub(super) fn may_pass(self) -> bool {
        self.last < self.first + REPLACEMENT_TIME
    }
}

/// What a client knows about whether its server is starting.
#[derive(Debug, Default)]
pub(super) struct Readiness {
    outage_at: Option<Moment>,
    ready_at: Option<Moment>,
    /// The latest denials of `/readyz`.
    denials: Option<Run>,
}

impl Readiness {
    pub(super) fn note_outage(&mut self, now: Moment) {
        self.outage_at = Some(now);
    }

    pub(super) fn follows_outage(&self, now: Moment) -> bool {
        self.outage_at.is_some_and(|at| now < at + START_TIME)
    }

    /// Whether the server was ready just before a request was sent, so that its denial is final.
    pub(super) fn was_ready(&self, sent: Moment) -> bool {
        self.ready_at.is_some_and(|at| at <= sent && sent < at + READY_TIME)
    }

    /// Notes the status of `/readyz`, and returns whether the server is starting.
    pub(super) fn note_probe(&mut self, status: u16, now: Moment) -> bool {
        let is_starting = match status {
            500.. => true,
            // A starting server denies this path too, but some clusters always do.
            403 => now < self.denials.insert(Run::after(self.denials, now)).first + START_TIME,
            _ => false,
        };
        self.ready_at = (!is_starting).then_some(now);
        is_starting
    }
}
