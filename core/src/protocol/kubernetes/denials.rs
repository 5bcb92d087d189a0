//! Decides whether a denial will pass. An API server that starts answers 403 until it has read its
//! Roles, and that response is the same as for a missing permission.

use std::time::Duration;

use crate::base::clock::Moment;

/// How long after an outage, or after the first denial of `/readyz`, the server may be starting.
const START_TIME: Duration = Duration::from_secs(15);
/// How long a server that was ready is taken to stay so.
const READY_TIME: Duration = Duration::from_secs(2);
/// How long a request that was permitted is retried, as a Role may just be being replaced.
pub(super) const REPLACEMENT_TIME: Duration = Duration::from_secs(5);

/// What a client knows about whether its server is starting.
#[derive(Debug, Default)]
pub(super) struct Readiness {
    outage_at: Option<Moment>,
    ready_at: Option<Moment>,
    /// The first and the last moment of the current run of denials of `/readyz`.
    denials: Option<(Moment, Moment)>,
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
            403 => {
                let run = self.denials.filter(|(_, last)| now < *last + START_TIME);
                let first = run.map_or(now, |(first, _)| first);
                self.denials = Some((first, now));
                now < first + START_TIME
            }
            _ => false,
        };
        self.ready_at = (!is_starting).then_some(now);
        is_starting
    }
}
