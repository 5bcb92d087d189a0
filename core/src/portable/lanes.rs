//! Plays the threads and event loops of a native program, for the simulator and the model checker.
//! To their host, lanes are further connections. The rules for them are the client's.

use std::time::Duration;

use super::{Client, Event};
use crate::base::clock::Moment;
use crate::base::ids::{CallId, ConnectionId, LoopId};
use crate::client::{ConnectionEvent, Duty, LaneOutput, LaneUser, Route};
use crate::protocol::lane::Connected;
use crate::protocol::{Failure, Input};

/// The kind of caller that makes a client's next calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum CallerKind {
    /// A caller without lanes, as in WebAssembly.
    #[default]
    Hosted,
    /// A thread that blocks until its call ends.
    Thread,
    /// A thread that blocks only for its first response, as Go's do.
    BriefThread,
    /// A caller on the event loop with this number.
    Loop(u32),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Callers {
    kind: CallerKind,
    /// The call that is being started.
    call: Option<CallId>,
    /// The borrowed lanes, each with the call that blocks on it.
    borrowed: Vec<(ConnectionId, Option<CallId>)>,
    /// The lanes of event loops, with their loops.
    loops: Vec<(ConnectionId, LoopId)>,
    /// What the lanes of blocked loops have received; `None` while the loops run.
    unread: Option<Vec<(ConnectionId, Vec<u8>)>>,
    /// The lanes that have broken while no thread was reading them.
    broken: Vec<ConnectionId>,
    /// Whether requests are buffered instead of written.
    is_corked: bool,
    /// Whether this is the model checker's client, which keeps all its lanes open.
    keeps_lanes: bool,
    has_opened_lanes: bool,
}

impl Client {
    /// Sets who makes the next calls, and returns who did before.
    pub fn set_caller(&mut self, kind: CallerKind) -> CallerKind {
        std::mem::replace(&mut self.callers.kind, kind)
    }

    /// Opens a lane for each request that finds none, up to the usual limit.
    pub fn open_lanes_eagerly(&mut self) {
        self.inner.open_lanes_eagerly();
    }

    /// Makes the callers threads with `count` lanes, which open with the client's first call, never
    /// become idle, and receive their grant messages if `hear` is set.
    pub fn enable_lanes(&mut self, count: u32, hear: bool) {
        self.inner.keep_lanes_open(count as usize, hear);
        (self.callers.kind, self.callers.keeps_lanes) = (CallerKind::Thread, true);
    }

    /// Whether this connection is a lane.
    pub fn is_lane(&self, connection: u32) -> bool {
        self.inner.is_lane(ConnectionId(connection))
    }

    /// Breaks a lane that nobody reads now, so that only its next read fails. Returns false, and does
    /// nothing, for any other connection.
    pub fn break_unread_lane(&mut self, connection: u32) -> bool {
        let is_unread = self.inner.is_lane_unread(ConnectionId(connection));
        self.callers.broken.extend(is_unread.then_some(ConnectionId(connection)));
        is_unread
    }

    /// Blocks the event loops, or lets them run again. While they are blocked, their lanes are read
    /// only when the client asks for that.
    pub fn block_loops(&mut self, are_blocked: bool, now: Moment) {
        if are_blocked {
            self.callers.unread.get_or_insert_default();
            return;
        }
        for (lane, bytes) in self.callers.unread.take().into_iter().flatten() {
            self.with_client(now, |client| client.lane_received(lane, &bytes, now));
        }
    }

    /// Reads a lane in the place of its blocked loop.
    fn read_blocked(&mut self, lane: ConnectionId, now: Moment) {
        let unread = self.callers.unread.iter_mut();
        for (_, bytes) in
            unread.flat_map(|all| all.extract_if(.., |(its_lane, _)| *its_lane == lane))
        {
            self.inner.lane_received(lane, &bytes, now);
        }
    }

    /// Ends an event loop, and so its lanes.
    pub fn end_loop(&mut self, event_loop: u32, now: Moment) {
        let lanes = self.callers.loops.iter().filter(|(_, owner)| owner.0 == event_loop);
        for lane in lanes.map(|(lane, _)| *lane).collect::<Vec<_>>() {
            self.with_client(now, |client| client.lane_abandoned(lane, now));
        }
    }

    /// While the client is corked, it writes nothing. Its requests then go out together, as those
    /// of one pass of a native event loop do, and may form bundles.
    pub fn set_corked(&mut self, is_corked: bool) {
        self.callers.is_corked = is_corked;
        self.with_client(self.now, |_| ());
    }

    pub(super) fn begin_call(&mut self, call: CallId) -> Route {
        self.callers.call = Some(call);
        match self.callers.kind {
            CallerKind::Hosted => Route::Background,
            CallerKind::Thread => Route::Thread { stays: true },
            CallerKind::BriefThread => Route::Thread { stays: false },
            CallerKind::Loop(id) => Route::Loop(Some(LoopId(id))),
        }
    }

    pub(super) fn leaving_route(&self) -> Route {
        match self.callers.kind {
            CallerKind::Hosted => Route::Background,
            CallerKind::Thread | CallerKind::BriefThread => Route::Leaving(Some(LaneUser::Thread)),
            CallerKind::Loop(id) => Route::Leaving(Some(LaneUser::Loop(LoopId(id)))),
        }
    }

    /// Notes that no thread blocks for this call any more.
    pub(super) fn end_call(&mut self, call: CallId) {
        for (lane, _) in
            self.callers.borrowed.iter().filter(|(_, borrower)| *borrower == Some(call))
        {
            self.inner.stop_waiting_on(*lane);
        }
        if self.callers.keeps_lanes && !std::mem::replace(&mut self.callers.has_opened_lanes, true)
        {
            self.inner.open_all_lanes();
        }
    }

    pub(super) fn handle_lane_output(&mut self, lane: ConnectionId, output: LaneOutput) {
        match output {
            LaneOutput::Open(dial, user) => {
                if let LaneUser::Loop(id) = user {
                    self.callers.loops.push((lane, id));
                }
                self.open(lane, *dial);
            }
            LaneOutput::Lend { for_call } => {
                self.callers.borrowed.push((lane, self.callers.call.filter(|_| for_call)));
            }
            LaneOutput::Write | LaneOutput::WriteLater | LaneOutput::ResetOnClose => {}
            LaneOutput::Read => {
                self.read_blocked(lane, self.now);
                self.inner.check_lane(lane, self.now);
            }
            LaneOutput::Reset => {
                self.callers.loops.retain(|(known, _)| *known != lane);
                self.handle_connection_event(ConnectionEvent::Reset(lane));
            }
            LaneOutput::Close => {
                self.callers.loops.retain(|(known, _)| *known != lane);
                self.handle_connection_event(ConnectionEvent::Close(lane));
            }
        }
    }

    /// Passes an input to its lane. Returns one that is for a shared connection.
    pub(super) fn handle_on_lane<'a>(
        &mut self,
        input: Input<'a>,
        now: Moment,
    ) -> Option<Input<'a>> {
        match input {
            Input::Connected { connection, endpoints } if self.inner.is_lane(connection) => {
                let socket = Connected { round_trip: Duration::ZERO, endpoints };
                self.with_client(now, |client| client.lane_connected(connection, socket, now));
            }
            Input::Received(lane, bytes) if self.inner.is_lane(lane) => {
                let has_loop = self.callers.loops.iter().any(|(loop_lane, _)| *loop_lane == lane);
                match self.callers.unread.as_mut().filter(|_| has_loop) {
                    Some(unread) => unread.push((lane, bytes.to_vec())),
                    None => self.with_client(now, |client| client.lane_received(lane, bytes, now)),
                }
            }
            Input::Broken(lane, failure) if self.inner.is_lane(lane) => {
                self.read_blocked(lane, now);
                self.with_client(now, |client| client.lane_broken(lane, failure, now));
                // The host has closed the connection.
                self.events
                    .retain(|event| !matches!(event, Event::Close(closed) | Event::Reset(closed) if *closed == lane.0));
            }
            input => return Some(input),
        }
        None
    }

    /// Performs the duties of borrowers, and takes the lanes' bytes. Returns false if it is corked.
    pub(super) fn serve_lanes(&mut self) -> bool {
        self.callers.call = None;
        let mut at = 0;
        // A thread writes at once.
        while let Some(&(lane, _)) = self.callers.borrowed.get(at) {
            let mut bytes = Vec::new();
            let duty = self.inner.poll_lane(lane, &mut bytes, self.now);
            if !bytes.is_empty() {
                self.buffer(lane, &mut bytes);
            }
            match duty {
                Some(Duty::Read | Duty::Listen | Duty::Check)
                    if self.callers.broken.contains(&lane) =>
                {
                    self.callers.broken.retain(|broken| *broken != lane);
                    let failure = Failure::Broken("connection reset".to_owned());
                    self.inner.lane_broken(lane, failure, self.now);
                    self.take_outputs();
                    at = 0;
                }
                Some(Duty::Read | Duty::Listen) => at += 1,
                Some(Duty::Write { .. }) => {}
                Some(Duty::Check) => {
                    self.inner.check_lane(lane, self.now);
                    self.take_outputs();
                    at = 0;
                }
                None => {
                    self.callers.borrowed.remove(at);
                    self.take_outputs();
                    at = 0;
                }
            }
        }
        if self.callers.keeps_lanes {
            self.inner.normalize_lanes();
        }
        if self.callers.is_corked {
            return false;
        }
        for (lane, _) in self.callers.loops.clone() {
            let mut bytes = Vec::new();
            self.inner.transmit_lane(lane, &mut bytes);
            if !bytes.is_empty() {
                self.buffer(lane, &mut bytes);
            }
        }
        true
    }

    /// When a thread that blocks on its lane finds a request late.
    pub(super) fn borrowed_lanes_timeout(&self) -> Moment {
        let timeouts = self.callers.borrowed.iter().map(|(lane, _)| self.inner.lane_timeout(*lane));
        timeouts.min().unwrap_or(Moment::NEVER)
    }

    pub(super) fn check_borrowed_lanes(&mut self, now: Moment) {
        for (lane, _) in self.callers.borrowed.clone() {
            if self.inner.lane_timeout(lane) <= now {
                self.inner.check_lane(lane, now);
            }
        }
    }
}
