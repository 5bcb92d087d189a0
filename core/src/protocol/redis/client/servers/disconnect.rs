//! Closes all connections to a server, after a fail-over or when the client closes.

use super::Servers;
use crate::base::clock::Moment;
use crate::base::error::Error;
use crate::base::ids::{ConnectionId, ServerId};
use crate::protocol::lane::{Closing, LaneEnd};

impl Servers {
    /// Closes every connection to a server that another one has replaced.
    pub(crate) fn note_replaced(&mut self, number: ServerId, why: &Error, now: Moment) {
        self.note_take_over(number, now);
        self.disconnect(number, &LaneEnd { why: why.clone(), how: Closing::Abort }, now);
    }

    /// Ends every connection to a server.
    pub(super) fn disconnect(&mut self, number: ServerId, end: &LaneEnd, now: Moment) {
        let why = end.why.clone();
        self.end_lanes(number, end);
        self.end_replication(number, now);
        self.close_retired_of(number);
        if let Some(server) = self.all.get_mut(&number) {
            // Drop the opening first, so that closing its connection is not reported as a failure.
            server.opening = None;
        }
        let of = self.connections.iter().filter(|(_, connection)| connection.server == number);
        for connection in of.map(|(&connection, _)| connection).collect::<Vec<_>>() {
            self.close_connection(connection, why.clone(), now);
        }
    }

    /// Closes every connection.
    pub(crate) fn close(&mut self, now: Moment) {
        let numbers: Vec<ConnectionId> = self.connections.keys().copied().collect();
        for server in self.all.values_mut() {
            server.opening = None;
        }
        for server in self.all.keys().copied().collect::<Vec<_>>() {
            self.end_lanes(server, &LaneEnd { why: Error::closed(), how: Closing::Abort });
        }
        self.idle_check_at = Moment::NEVER;
        self.fail_waiting_for_replicas();
        self.close_retired(|_| true);
        for number in numbers {
            self.close_connection(number, Error::closed(), now);
        }
        self.all.values_mut().for_each(|server| server.pacing.paused_until = None);
    }
}
