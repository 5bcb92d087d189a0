//! Tracks each server's group of lanes, and ends it when the server becomes suspect.

use super::{Connection, Moment, ServerEvent, Servers, UnusableReason, broken};
use crate::base::ids::{Id, ServerId};
use crate::base::log::log;
use crate::protocol::lane::{Closing, LaneEnd, LaneGroup};
use crate::protocol::redis::client::pause::PausePhase;

impl Servers {
    /// The group of a server's lanes. Lanes need an open shared connection whose server they can
    /// recognize.
    pub(crate) fn lane_group(&mut self, number: ServerId) -> Option<LaneGroup> {
        let server = self.all.get_mut(&number)?;
        server.idle_checks = 0;
        // Only the shared connection knows the rules of the recovery pause.
        if server.pause.phase != PausePhase::Over {
            return None;
        }
        if server.lanes.is_none() && server.link.is_some_and(|link| link.is_recognizable) {
            self.last_group.advance();
            server.lanes = Some(self.last_group);
            if self.idle_check_at == Moment::NEVER {
                self.idle_check_at = Moment::PAST;
            }
        }
        server.lanes
    }

    /// Returns the server of a group; `None` if the group has ended.
    pub(crate) fn server_of_group(&self, group: LaneGroup) -> Option<ServerId> {
        self.all.iter().find(|(_, server)| server.lanes == Some(group)).map(|(&number, _)| number)
    }

    pub(crate) fn end_lanes(&mut self, number: ServerId, end: &LaneEnd) {
        let Some(server) = self.all.get_mut(&number) else { return };
        // A server often becomes suspect just before a fail-over, so abort its previous group too.
        let earlier = server.last_lanes.take_if(|_| end.how == Closing::Abort);
        let current = server.lanes.take();
        server.last_lanes = current.filter(|_| end.how != Closing::Abort).or(server.last_lanes);
        for group in earlier.into_iter().chain(current) {
            self.events.push_back(ServerEvent::EndLanes(group, end.clone()));
        }
    }

    /// Replaces a server's lanes, as their copies of its command builder are out of date.
    pub(crate) fn renew_lanes(&mut self, number: ServerId) {
        let why = broken("it was replaced by one with newer settings");
        self.end_lanes(number, &LaneEnd { why, how: Closing::Finish });
    }

    /// Gives up all connections to a server, because one of them is unusable. Each of the others
    /// would cost its caller a timeout, and the host name may resolve to another server by now.
    pub(crate) fn distrust(&mut self, number: ServerId, end: LaneEnd, now: Moment) {
        log!(debug, "connections to {} are opened again: {}", self.config.url, end.why);
        let reason = if end.how == Closing::KeepSubscription {
            UnusableReason::Silent
        } else {
            UnusableReason::WrongServer
        };
        self.end_lanes(number, &end);
        let Some(link) = self.all.get(&number).and_then(|server| server.link) else { return };
        if let Some(Connection { state: Some(state), .. }) =
            self.connections.get_mut(&link.requests)
        {
            state.distrust(reason, end.why);
            self.dispatch_events(link.requests, now);
        }
    }
}
