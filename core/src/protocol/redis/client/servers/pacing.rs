//! Limits how often a server is opened whose connections all fail at their first requests, as behind
//! a proxy whose server is loading. Each new connection makes waiters and leases retry at once.

use std::time::Duration;

use super::{Event, Moment, Sent, ServerEvent, Servers};
use crate::base::ids::ServerId;

/// How many connections in a row may fail before the next one has to wait.
const FREE_FAILURES: u8 = 3;
/// The first wait, and how often it doubles. The longest must let a holder return within a second.
const FIRST_DELAY: Duration = Duration::from_millis(50);
const DOUBLINGS: u8 = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Pacing {
    /// How many connections have failed a request since one last succeeded.
    failures: u8,
    pub(super) paused_until: Option<Moment>,
}

impl Pacing {
    pub(crate) fn is_paused(self) -> bool {
        self.paused_until.is_some()
    }
}

impl Servers {
    /// Counts the events of a server's connection. `has_ended` is true if its link has just ended.
    pub(super) fn pace(
        &mut self,
        server: ServerId,
        events: &[Event<Sent>],
        has_ended: bool,
        now: Moment,
    ) {
        let Some(pacing) = self.all.get_mut(&server).map(|server| &mut server.pacing) else {
            return;
        };
        let mut successes = events.iter().filter_map(|event| match event {
            Event::Answer(Sent::Request(_), reply) => Some(reply.is_ok()),
            Event::Answer(Sent::Pause(_), Err(_)) if has_ended => Some(false),
            _ => None,
        });
        if successes.clone().any(|is_ok| is_ok) {
            pacing.failures = 0;
        } else if has_ended && successes.next().is_some() {
            let doublings = pacing.failures.checked_sub(FREE_FAILURES);
            pacing.paused_until = doublings.map(|count| now + FIRST_DELAY * (1 << count));
            pacing.failures = (FREE_FAILURES + DOUBLINGS).min(pacing.failures + 1);
        }
    }

    /// Opens the servers whose wait has ended.
    pub(super) fn reopen_paced(&mut self, now: Moment) {
        for (&number, server) in self.all.iter_mut() {
            if server.pacing.paused_until.take_if(|until| *until <= now).is_some() {
                self.events.push_back(ServerEvent::Reopen { server: number });
            }
        }
    }
}
