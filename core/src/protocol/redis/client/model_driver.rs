//! Drives [`RedisLane`]s for the model checker, as `driver/lanes` does for the native client.
//!
//! The model's host knows only a [`Protocol`](crate::protocol::Protocol), so lanes appear to it as
//! further connections of the protocol. A caller's attempt or release takes an idle lane. If there
//! is none, it takes the shared connection, and a lane is opened in the background.

use std::time::Duration;

use super::lane::RedisLane;
use super::{Operation, Phase, RedisProtocol};
use crate::base::clock::Moment;
use crate::base::error::Error;
use crate::base::numbered::Numbered;
use crate::base::token::Token;
use crate::protocol::lane::{
    Closing, Connected, Lane, LaneEnd, LaneEvent, LaneGroup, LaneReport, LaneSource,
};
use crate::protocol::redis::connection::{ConnectionState, Times, UnusableReason};
use crate::protocol::{
    Answer, ConnectionId, ENGINE, Event, Input, Request, RequestId, Response, Signal,
};

/// How long a retired connection stays open after a reconnect, so that its waiters can move.
const MOVE_GRACE: Duration = Duration::from_millis(250);

/// How a client uses lanes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct LaneSettings {
    /// How many lanes the client keeps open to each server.
    pub(crate) count: u32,
    /// Whether lanes subscribe to grants.
    pub(crate) hear: bool,
    /// Whether the next request is a caller's own.
    pub(crate) is_next: bool,
}

/// The lanes of one client. A lane's listener has the number of its connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Lanes {
    connecting: Numbered<ConnectionId, Connecting>,
    open: Numbered<ConnectionId, Open>,
    /// When to close each subscribed socket that has outlived its lane.
    retired: Numbered<ConnectionId, Moment>,
    /// The listener id that each pending attempt was sent with.
    named: Numbered<RequestId, u32>,
    /// Whether all lanes are opened as soon as the shared connection is.
    opens_all: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Connecting {
    group: LaneGroup,
    deadline: Moment,
    /// Whether the lane starts as if an earlier caller had waited on it.
    subscribes: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Open {
    lane: RedisLane,
    group: LaneGroup,
    /// The lane's pending requests, by the ids that the lane gave them.
    pending: Numbered<RequestId, Pending>,
    subscription: Subscription,
    is_logged_in: bool,
    /// Whether the lane closes after its last response.
    is_closing: bool,
    /// Whether the socket has to stay subscribed when the lane closes.
    should_retire: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Pending {
    id: RequestId,
    token: Token,
    deadline: Moment,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Subscription {
    None,
    Wanted,
    Requested,
    Confirmed,
}

impl Open {
    fn takes_requests(&self) -> bool {
        self.is_logged_in && !self.is_closing && self.lane.is_usable()
    }
}

impl Lanes {
    fn idle(&self, group: LaneGroup) -> Option<ConnectionId> {
        let is_idle =
            |open: &Open| open.group == group && open.takes_requests() && open.pending.is_empty();
        self.open.iter().find(|(_, open)| is_idle(open)).map(|(&connection, _)| connection)
    }

    fn is_subscribed(&self, listener: u32) -> bool {
        self.open.get(&listener).is_some_and(|open| open.subscription == Subscription::Confirmed)
    }

    fn pending(&self) -> impl Iterator<Item = &Pending> {
        self.open.values().flat_map(|open| open.pending.values())
    }

    pub(super) fn poll_transmit(&mut self, out: &mut Vec<u8>) -> Option<ConnectionId> {
        self.open.iter_mut().find_map(|(&connection, open)| {
            let bytes = open.lane.bytes_to_write();
            let count = Some(bytes.len()).filter(|&count| count > 0)?;
            out.extend_from_slice(bytes);
            open.lane.written(count);
            Some(connection)
        })
    }

    pub(super) fn poll_timeout(&self) -> Moment {
        let connecting = self.connecting.values().map(|connecting| connecting.deadline);
        let open = self.open.values().map(|open| open.lane.poll_timeout());
        connecting
            .chain(open)
            .chain(self.retired.values().copied())
            .fold(Moment::NEVER, Moment::min)
    }
}

/// Hooks that the protocol's entry points call first.
impl RedisProtocol {
    /// Starts a caller's own request on a lane. Returns a request that is for the shared
    /// connection.
    pub(super) fn submit_on_lane(
        &mut self,
        id: RequestId,
        request: Request,
        deadline: Moment,
        now: Moment,
    ) -> Option<Request> {
        let (claim, listener) = match (std::mem::take(&mut self.own.is_next), &request) {
            (true, Request::Attempt { claim, .. }) => (claim, claim.listener),
            (true, Request::Release { claim }) => (claim, ENGINE),
            _ => return Some(request),
        };
        if listener != ENGINE {
            self.lanes.named.insert(id, listener);
        }
        let Some(group) = self.group(Some(&claim.name)) else { return Some(request) };
        let named = self.lanes.open.get(&listener).filter(|open| open.takes_requests());
        let connection = named.map(|_| listener).or_else(|| self.lanes.idle(group));
        let Some(open) = connection.and_then(|connection| self.lanes.open.get_mut(&connection))
        else {
            self.dial_lane(group, false, now);
            return Some(request);
        };
        let pending = Pending { id, token: claim.token, deadline };
        open.pending.insert(open.lane.submit(request, deadline, now), pending);
        None
    }

    /// Cancels an attempt if a lane has it. The withdrawal's response takes the attempt's place.
    pub(super) fn cancel_on_lane(&mut self, id: RequestId, now: Moment) {
        self.lanes.named.remove(&id);
        for open in self.lanes.open.values_mut() {
            if let Some((&on_lane, _)) = open.pending.iter().find(|(_, pending)| pending.id == id) {
                open.lane.cancel(on_lane, now);
            }
        }
    }

    /// Handles an input that concerns a lane. The protocol itself ignores the ids of lanes.
    pub(super) fn handle_on_lanes(&mut self, input: &Input<'_>, now: Moment) {
        match *input {
            Input::Connected { connection, .. } => self.log_lane_in(connection, now),
            Input::Received(connection, mut bytes) => {
                while !bytes.is_empty()
                    && let Some(open) = self.lanes.open.get_mut(&connection)
                    && open.lane.receive(&mut bytes).is_ok()
                {
                    self.drive_lane(connection, now);
                }
            }
            Input::Broken(connection, ref failure) => {
                self.lanes.connecting.remove(&connection);
                self.lanes.retired.remove(&connection);
                if let Some(open) = self.lanes.open.get_mut(&connection) {
                    open.lane.broken(failure.clone());
                    self.drive_lane(connection, now);
                    // The host has closed the connection.
                    self.events.retain(|event| *event != Event::Close(connection));
                }
            }
            Input::Timeout => self.expire_lanes(now),
            Input::Shutdown { .. } => {
                let Lanes { connecting, retired, .. } = &mut self.lanes;
                let (connecting, retired) = (std::mem::take(connecting), std::mem::take(retired));
                self.events
                    .extend(connecting.keys().chain(retired.keys()).map(|&id| Event::Close(id)));
                // The protocol ends only the last two groups of each server.
                let groups: Vec<_> = self.lanes.open.values().map(|open| open.group).collect();
                let end = LaneEnd { why: Error::closed(), how: Closing::Abort };
                for group in groups {
                    self.end_lanes(group, &end, now);
                }
            }
            _ => {}
        }
    }

    /// Acts on an event that the protocol is about to return.
    pub(super) fn forward_to_lanes(&mut self, event: &Event, now: Moment) {
        match event {
            Event::EndLanes(group, end) => self.end_lanes(*group, end, now),
            Event::Signal(Signal::Reconnected) => {
                self.lanes
                    .retired
                    .values_mut()
                    .for_each(|until| *until = (*until).min(now + MOVE_GRACE));
            }
            Event::Response { id, .. } => {
                // If the listener ended before the claim was registered, the claim missed that
                // signal.
                let lost =
                    self.lanes.named.remove(id).filter(|&named| !self.lanes.is_subscribed(named));
                self.events.extend(lost.map(|lost| Event::Signal(Signal::ListenerLost(lost))));
                if std::mem::take(&mut self.lanes.opens_all)
                    && let Some(group) = self.group(None)
                {
                    (0..self.own.count).for_each(|_| self.dial_lane(group, self.own.hear, now));
                }
            }
            _ => {}
        }
    }
}

impl RedisProtocol {
    /// Begins to open a lane, unless the client has enough or the shared connection is down.
    fn dial_lane(&mut self, group: LaneGroup, subscribes: bool, now: Moment) {
        let is_counted = |open: &&Open| open.group == group && !open.is_closing;
        let open = self.lanes.open.values().filter(is_counted).count();
        let has_room = open + self.lanes.connecting.keys().count() < self.own.count as usize;
        let Some(dial) = self.dial(group, now).filter(|_| has_room) else { return };
        let connection = self.servers.next_connection();
        let connecting = Connecting { group, deadline: dial.deadline, subscribes };
        self.lanes.connecting.insert(connection, connecting);
        self.events.push_back(Event::Connect(connection, dial));
    }

    fn log_lane_in(&mut self, connection: ConnectionId, now: Moment) {
        let Some(Connecting { group, subscribes, .. }) = self.lanes.connecting.remove(&connection)
        else {
            return;
        };
        let socket = Connected { round_trip: Duration::ZERO, local: None };
        let Ok(lane) = self.new_lane(group, socket, now) else {
            return self.events.push_back(Event::Close(connection));
        };
        let open = Open {
            lane,
            group,
            pending: Numbered::default(),
            subscription: if subscribes { Subscription::Wanted } else { Subscription::None },
            is_logged_in: false,
            is_closing: false,
            should_retire: false,
        };
        self.lanes.open.insert(connection, open);
        self.drive_lane(connection, now);
    }

    /// Handles a lane's events, and closes the lane if it has ended.
    fn drive_lane(&mut self, connection: ConnectionId, now: Moment) {
        let Some(mut open) = self.lanes.open.remove(&connection) else { return };
        loop {
            while let Some(event) = open.lane.poll_event(now) {
                self.take_lane_event(&mut open, event, now);
            }
            open.is_logged_in |= !open.lane.is_busy();
            let subscribes = open.subscription == Subscription::Wanted && open.takes_requests();
            if !subscribes || !self.delivers_grants(open.group) {
                break;
            }
            open.subscription = Subscription::Requested;
            open.lane.subscribe(connection, now);
        }
        if !open.pending.is_empty() || !open.is_closing && open.lane.is_usable() {
            return self.lanes.open.insert(connection, open);
        }
        let has_subscribed =
            matches!(open.subscription, Subscription::Requested | Subscription::Confirmed);
        if open.should_retire
            && has_subscribed
            && !open.lane.has_ended()
            && self.phase == Phase::Open
        {
            self.lanes.retired.insert(connection, now + UnusableReason::RETIRED);
        } else {
            self.events.push_back(Event::Close(connection));
        }
        if open.subscription == Subscription::Confirmed {
            self.events.push_back(Event::Signal(Signal::ListenerLost(connection)));
        }
    }

    fn take_lane_event(&mut self, open: &mut Open, event: LaneEvent, now: Moment) {
        match event {
            LaneEvent::Response(on_lane, response) => {
                let waits = matches!(response, Ok(Response::Attempt(Answer::Queued { .. })));
                if waits && self.own.hear && open.subscription == Subscription::None {
                    open.subscription = Subscription::Wanted;
                }
                if let Some(Pending { id, .. }) = open.pending.remove(&on_lane) {
                    self.respond(id, response);
                }
            }
            LaneEvent::Redirect(on_lane, request) => {
                if let Some(Pending { id, deadline, .. }) = open.pending.remove(&on_lane) {
                    self.start(id, request, Times { sent: now, deadline });
                }
            }
            LaneEvent::Signal(signal) => self.events.push_back(Event::Signal(signal)),
            LaneEvent::Subscribed => open.subscription = Subscription::Confirmed,
            LaneEvent::Report(report) => {
                if let LaneReport::Unusable(end) = &report {
                    open.should_retire |= end.how == Closing::KeepSubscription;
                }
                self.report(open.group, report, now);
            }
        }
    }

    fn end_lanes(&mut self, group: LaneGroup, end: &LaneEnd, now: Moment) {
        let mut ended = Vec::new();
        for (&connection, open) in self.lanes.open.iter_mut().filter(|(_, of)| of.group == group) {
            match end.how {
                Closing::Abort => open.lane.end(end.why.clone()),
                Closing::KeepSubscription => open.should_retire = true,
                Closing::Finish => {}
            }
            open.is_closing = true;
            // Waiters move to the shared connection now: the lane may lead to a former primary.
            if open.subscription == Subscription::Confirmed {
                open.subscription = Subscription::Requested;
                self.events.push_back(Event::Signal(Signal::ListenerLost(connection)));
            }
            ended.push(connection);
        }
        for connection in ended {
            self.drive_lane(connection, now);
        }
    }

    fn expire_lanes(&mut self, now: Moment) {
        let Lanes { connecting, open, retired, .. } = &mut self.lanes;
        let deadlines = connecting.iter().map(|(id, connecting)| (id, &connecting.deadline));
        let over = deadlines.chain(retired.iter()).filter(|(_, until)| **until <= now);
        for connection in over.map(|(&connection, _)| connection).collect::<Vec<_>>() {
            connecting.remove(&connection);
            retired.remove(&connection);
            self.events.push_back(Event::Close(connection));
        }
        let mut due = Vec::new();
        for (&connection, open) in open.iter_mut().filter(|(_, of)| of.lane.poll_timeout() <= now) {
            open.lane.expire(now);
            due.push(connection);
        }
        for connection in due {
            self.drive_lane(connection, now);
        }
    }
}

/// The interface for the model checker.
impl RedisProtocol {
    /// Whether this connection is a lane.
    pub(crate) fn is_lane(&self, connection: ConnectionId) -> bool {
        self.lanes.connecting.contains_key(&connection) || self.lanes.open.contains_key(&connection)
    }

    /// Opens all lanes as soon as the client has connected.
    pub(crate) fn open_lanes(&mut self, _now: Moment) {
        self.lanes.opens_all = self.own.count > 0;
    }

    /// Returns the listener id of a subscribed lane, for the next caller's claim on this lock.
    pub(crate) fn subscribed_lane(&self, lock: &str) -> Option<u32> {
        let server = self.topology.known_server(Some(lock))?;
        let group = self.servers.all.get(&server)?.lanes?;
        self.lanes.idle(group).filter(|&lane| self.lanes.is_subscribed(lane))
    }

    /// Whether a pending request uses this token, or withdraws it.
    pub(crate) fn knows(&self, token: &Token) -> bool {
        let is_shared = self.pending.values().any(|pending| match &pending.operation {
            Operation::Request(
                Request::Attempt { claim, .. }
                | Request::Withdraw { claim }
                | Request::Release { claim }
                | Request::RetryRelease { claim },
            ) => claim.token == *token,
            _ => false,
        });
        is_shared || self.lanes.pending().any(|pending| pending.token == *token)
    }

    /// Whether a request waits for a reply or a connection.
    pub(crate) fn is_awaited(&self) -> bool {
        let mut states = self.servers.connections.values().filter_map(|of| of.state.as_ref());
        !self.waiting.is_empty()
            || !self.delayed.is_empty()
            || states.any(ConnectionState::is_awaited)
            || self.lanes.pending().next().is_some()
    }
}
