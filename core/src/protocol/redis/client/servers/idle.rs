//! Closes the connections to the nodes of a cluster whose locks are not used. A client would
//! otherwise keep connections to all of them for ever.

use std::time::Duration;

use super::{Moment, Server, Servers, broken};
use crate::base::ids::ServerId;
use crate::protocol::lane::{Closing, LaneEnd};

const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// A node is idle after this many checks without a use. It has no waiters then, and only leases
/// with a long TTL, whose next renewal reconnects.
const IDLE_CHECKS: u8 = 3;

impl Servers {
    /// Schedules the next check for idle nodes.
    pub(crate) fn watch_idleness(&mut self, now: Moment) {
        self.idle_check_at = self.idle_check_at.min(now + CHECK_INTERVAL);
    }

    pub(super) fn close_idle(&mut self, now: Moment) {
        if now < self.idle_check_at {
            return;
        }
        self.idle_check_at = Moment::NEVER;
        let is_open = |(&number, server): (&ServerId, &Server)| {
            (number != ServerId::ONLY && (server.link.is_some() || server.lanes.is_some()))
                .then_some(number)
        };
        for number in self.all.iter().filter_map(is_open).collect::<Vec<_>>() {
            let Some(server) = self.all.get_mut(&number) else { continue };
            server.idle_checks = server.idle_checks.saturating_add(1);
            if server.idle_checks < IDLE_CHECKS {
                self.watch_idleness(now);
            } else {
                self.disconnect(
                    number,
                    &LaneEnd { why: broken("it was idle"), how: Closing::Finish },
                    now,
                );
            }
        }
    }
}
