//! Looks at each open server twice a minute. One that is in use is asked whether its eviction policy
//! has changed. An idle node of a cluster is disconnected, as a client would otherwise keep connections
//! to all nodes for ever.

use std::time::Duration;

use super::{Moment, Server, Servers, broken};
use crate::base::ids::ServerId;
use crate::protocol::lane::{Closing, LaneEnd};

const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// A server is idle after this many checks without a use or a lease. It has no waiters then.
const IDLE_CHECKS: u8 = 3;

impl Servers {
    /// Schedules the next check.
    pub(crate) fn watch_idleness(&mut self, now: Moment) {
        self.idle_check_at = self.idle_check_at.min(now + CHECK_INTERVAL);
    }

    /// Counts these servers of leases as used, if a check is due.
    pub(crate) fn note_leases(&mut self, servers: impl Iterator<Item = ServerId>, now: Moment) {
        for number in servers.take_while(|_| self.idle_check_at <= now) {
            self.all.get_mut(&number).into_iter().for_each(|server| server.idle_checks = 0);
        }
    }

    pub(super) fn check_idleness(&mut self, now: Moment) {
        if now < self.idle_check_at {
            return;
        }
        self.idle_check_at = Moment::NEVER;
        let is_open = |(&number, server): (&ServerId, &Server)| {
            (server.link.is_some() || server.lanes.is_some()).then_some(number)
        };
        for number in self.all.iter().filter_map(is_open).collect::<Vec<_>>() {
            let Some(server) = self.all.get_mut(&number) else { continue };
            server.idle_checks = server.idle_checks.saturating_add(1);
            let end = LaneEnd { why: broken("it was idle"), how: Closing::Finish };
            match server.idle_checks {
                ..IDLE_CHECKS => {
                    if server.idle_checks == 1 && server.safety.shows_policy() {
                        self.check_safety_again(number, now);
                    }
                    self.watch_idleness(now);
                }
                // The next use then needs the shared connection or a new lane, which resume the checks.
                _ if number == ServerId::ONLY => self.end_lanes(number, &end),
                _ => self.disconnect(number, &end, now),
            }
        }
    }
}
