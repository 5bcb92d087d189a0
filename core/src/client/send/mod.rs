//! The way of a request, from the machine to a connection.
//!
//! ```text
//! dispatch ─► 1. turn ─────────► 2. window ───────► 3. connection ─► a lane, or the shared one
//!                │      ▲           │                                            ▲
//!                ▼      │           ▼                                            │
//!             waits for an       waits in the backlog (backlog.rs) ──────────────┘
//!             earlier call
//! ```
//!
//! This module asks the modules that decide, and carries out their decisions: `ordering/` for the turn,
//! `flow/` for the window, and `lanes/` for the connection. `describe.rs` gets the facts that they need
//! from the machine and the protocol. `responses.rs` is the way back.

mod backlog;
mod describe;
mod responses;
mod route;
#[cfg(test)]
mod tests;

pub(crate) use self::route::{Route, Sender};
use super::lanes::HAS_LANES;
use super::ordering::{Ahead, Ready};
use super::requests::{Receiver, Submission};
use super::{Client, Output, Phase};
use crate::base::clock::Moment;
use crate::base::error::Error;
use crate::base::expiry::ExpirySupport;
use crate::base::ids::CallId;
use crate::decisions::machine::{Action, ReplyTo};
use crate::protocol::{ConnectionId, Protocol, Request, RequestId, Response};

/// A request that is in the table of requests, and on its way to a connection.
pub(super) struct Outgoing {
    pub(super) id: RequestId,
    pub(super) request: Request,
    /// When the request fails without a response.
    pub(super) deadline: Moment,
    pub(super) sender: Sender,
}

/// Where a request has gone.
#[derive(Clone, Copy)]
pub(super) enum Path {
    /// It needed no server, and has its response already.
    Answered,
    File,
    Backlog,
    Lane,
    Shared,
}

/// The three steps.
impl Client {
    /// Step 1, for a call's first request: sends it unless it could overtake an earlier call.
    fn send_in_turn(&mut self, mut outgoing: Outgoing, route: Route) {
        let id = outgoing.id;
        let extent = self.note_extent(id, &outgoing.request);
        if !self.order.turns.has_earlier_call(&outgoing.request, &extent, route) {
            let request = outgoing.request.clone();
            let path = self.send(outgoing, route);
            return self.order.note_sent_at_once(id, request, extent, route, path);
        }
        if self.settings.is_file {
            // The file store runs a caller's request on the current thread. When the turn comes,
            // that thread may belong to another caller.
            outgoing.sender = Sender::Background;
        }
        let had_unsent = self.order.turns.has_unsent();
        self.order.turns.wait(outgoing, extent, route);
        self.send_if_ready(id);
        if HAS_LANES && !had_unsent && self.order.turns.has_unsent() {
            self.check_lanes_now();
        }
    }

    /// Steps 2 and 3: sends a request on a connection if its window has room, or else to the backlog.
    pub(super) fn send(&mut self, outgoing: Outgoing, route: Route) -> Path {
        if self.needs_no_server(&outgoing.request) {
            self.respond(outgoing.id, Ok(Response::Done));
            Path::Answered
        } else if self.settings.is_file {
            let Outgoing { id, request, deadline, sender } = outgoing;
            self.outputs.push_back(Output::Execute { id, request, deadline, sender });
            Path::File
        } else if !self.admit(outgoing.id, &outgoing.request) {
            self.send_to_backlog(outgoing);
            Path::Backlog
        } else if HAS_LANES && let Some(lane) = self.lane_for(&outgoing, route) {
            self.send_on_lane(lane, outgoing, route);
            Path::Lane
        } else {
            self.send_shared(outgoing);
            Path::Shared
        }
    }

    /// Sends a request that waits for its turn, if it can now follow the calls ahead of it. It has to
    /// take their connection. If it can't, it is checked again when one of them ends.
    fn send_if_ready(&mut self, id: RequestId) {
        let Some(ready) = self.order.turns.ready(id, &self.requests, self.now) else { return };
        let Ready { outgoing, route, ahead, needs_backlog } = ready;
        let deadline = outgoing.deadline;
        // Without lanes, every request follows the earlier ones on the shared connection.
        let path = match if HAS_LANES { ahead } else { Ahead::Nothing } {
            Ahead::Nothing if needs_backlog => {
                self.send_to_backlog(outgoing);
                Path::Backlog
            }
            Ahead::Nothing => self.send(outgoing, route),
            // The request enters the backlog only after the calls ahead have ended.
            _ if needs_backlog => return,
            Ahead::OnShared => {
                if self.lane_for(&outgoing, route).is_some() {
                    // The request waits for the calls ahead, so that its loop returns to its lane.
                    return;
                }
                // `lane_for` has counted the missing lane. `Route::Background` skips a second count.
                self.send(outgoing, Route::Background)
            }
            Ahead::OnLane(lane) => {
                if self.lane_for(&outgoing, route) != Some(lane) {
                    // On any other connection, the request could overtake the calls ahead.
                    return;
                }
                if !self.admit(id, &outgoing.request) {
                    // From the backlog, the request would take the shared connection. So it waits here.
                    return self.order.turns.note_window_full(id);
                }
                self.send_on_lane(lane, outgoing, route);
                Path::Lane
            }
        };
        self.order.note_sent_in_turn(id, deadline, path);
    }

    /// Step 2: whether a request may be sent now. If so, it counts against its window from now on.
    #[inline]
    fn admit(&mut self, id: RequestId, request: &Request) -> bool {
        let is_idle = self.requests.len() <= self.flow.sizes.uncounted
            && !self.flow.has_backlog()
            && !self.order.has_diverted_waiters();
        is_idle && !self.is_always_counted(request) || self.admit_to_window(id, request)
    }

    fn admit_to_window(&mut self, id: RequestId, request: &Request) -> bool {
        // A request without a server of its own, such as a search for names, has no window.
        let Some(server) = self.server_of(request) else { return true };
        let description = self.describe(id, request, server);
        self.flow.set_limits_holders(server, self.machine.renews_short_lease());
        if !self.order.may_skip_backlog(request) || self.needs_splitting(request, description) {
            return false;
        }
        let credit = self.flow.admit(description, self.now);
        if let Some(entry) = self.requests.expect_mut(id) {
            *entry.credit = credit;
        }
        credit.is_some()
    }

    /// Step 3: returns the lane for a request; `None` for the shared connection. If no lane is ready,
    /// this may open one for later requests.
    fn lane_for(&mut self, outgoing: &Outgoing, route: Route) -> Option<ConnectionId> {
        let Outgoing { request, sender, .. } = outgoing;
        if !sender.fits_lane(request) || !self.order.may_use_lane(*sender) {
            return None;
        }
        self.choose_lane(request, route)
    }

    pub(super) fn send_shared(&mut self, outgoing: Outgoing) {
        self.note_off_lanes(&outgoing);
        let Outgoing { id, request, deadline, sender } = outgoing;
        self.queue(Submission::Request(id, request, deadline));
        if sender == Sender::Unawaited && self.protocol.lanes().is_some() {
            self.outputs.push_back(Output::Flush);
        }
    }

    fn note_off_lanes(&mut self, outgoing: &Outgoing) {
        if let Some(entry) = self.requests.expect_mut(outgoing.id) {
            self.order.note_off_lanes(&mut entry.counted_in, outgoing.sender);
        }
    }

    /// Queues work for the protocol, which runs the shared connections at the host's next poll.
    pub(super) fn queue(&mut self, submission: Submission) {
        self.requests.queue.push_back(submission);
        self.needs_poll = true;
    }

    /// Whether a request would only let a lock expire that its server expires anyway. A drop-in
    /// leaves every lease in that way, so it must not cost a wake-up of the host.
    fn needs_no_server(&self, request: &Request) -> bool {
        matches!(request, Request::LetLapse { .. })
            && self.settings.backend.expiries == ExpirySupport::Stored
    }
}

/// Where requests come from, and how they end without a response.
impl Client {
    /// Runs the machine's due work, and sends its requests. Call it after each input to the machine.
    /// `call` is the one that the input was for, if any.
    #[inline]
    pub(super) fn dispatch(&mut self, route: Route, call: Option<CallId>) {
        self.dispatch_call(route, call, false);
    }

    /// As [`dispatch`](Self::dispatch), and `is_on_set` if `call` releases or extends a set. Returns
    /// whether that call's caller now waits for the response to a request of its own.
    pub(super) fn dispatch_call(
        &mut self,
        route: Route,
        mut call: Option<CallId>,
        is_on_set: bool,
    ) -> bool {
        let mut has_own_request = false;
        while let Some(action) = self.next_action() {
            match action {
                Action::Request { request_id: id, reply_to, request, deadline } => {
                    let owner = call.filter(|&call| route::is_request_of(call, &reply_to));
                    let sender = route.sender(owner, is_on_set, &request);
                    // A caller waits for one response at a time, so further requests are not its own.
                    let is_own = call.take_if(|call| sender == Sender::Caller(*call)).is_some();
                    has_own_request |= is_own;
                    let returns_at_response = is_own && route == Route::Thread { stays: false };
                    self.enter(id, reply_to, &request, sender, returns_at_response);
                    let outgoing = Outgoing { id, request, deadline, sender };
                    let is_first = owner.is_some() && !self.order.turns.is_follow_up(id);
                    let has_lanes = || HAS_LANES && self.protocol.lanes().is_some();
                    if is_first && self.order.needs_turns(route, has_lanes) {
                        self.send_in_turn(outgoing, route);
                    } else {
                        self.send(outgoing, route);
                    }
                }
                Action::Cancel { request_id, reply_to } => {
                    self.cancel_attempt(request_id, reply_to);
                }
                Action::SendReleases => self.send_waiting_releases(),
                Action::Shutdown { until } => {
                    self.phase = Phase::Flushing(until);
                    self.needs_poll = true;
                }
            }
        }
        has_own_request
    }

    /// Returns the machine's next action. While it has none, sends the requests whose turn has come.
    #[inline]
    fn next_action(&mut self) -> Option<Action> {
        loop {
            let mut action = self.machine.poll_action().or_else(|| {
                self.machine.run_due(!self.requests.is_empty());
                self.machine.poll_action()
            });
            if let Some(action) = &mut action {
                self.machine.batch_requests(action, &self.protocol);
            } else if let Some(id) = self.order.turns.poll_changed() {
                self.send_if_ready(id);
                continue;
            }
            return action;
        }
    }

    /// Enters a request of the machine into the table.
    #[inline]
    fn enter(
        &mut self,
        id: RequestId,
        reply_to: ReplyTo,
        request: &Request,
        sender: Sender,
        returns_at_response: bool,
    ) {
        let timer = self.machine.request_begun(&reply_to, request);
        self.requests.insert(id, Receiver::Machine(reply_to, timer), sender, returns_at_response);
    }

    /// Cancels an attempt, wherever it is. If it was sent, the cancel follows it on the same connection,
    /// as on another one the cancel could arrive first. `reply_to` then gets one response for both.
    fn cancel_attempt(&mut self, id: RequestId, reply_to: ReplyTo) {
        let Some(entry) = self.requests.expect_mut(id) else { return };
        entry.receiver = Receiver::Machine(reply_to, None);
        let sender = std::mem::replace(&mut entry.sender, Sender::Background);
        let lane = entry.lane;
        let was_waiting_for_turn = self.order.turns.end(id);
        match lane {
            Some(on_lane) if HAS_LANES => self.cancel_on_lane(id, on_lane, sender),
            _ if was_waiting_for_turn => self.respond(id, Ok(Response::Unsent)),
            // The file store asks `is_cancelled` before it runs an attempt.
            _ if self.settings.is_file => {}
            _ if self.give_up_request(id) => self.respond(id, Ok(Response::Unsent)),
            _ => self.queue(Submission::Cancel(id)),
        }
    }

    /// Sends the releases that wait for their turn, as a close may end before that comes.
    fn send_waiting_releases(&mut self) {
        for outgoing in self.order.turns.unsent_releases() {
            let (id, deadline) = (outgoing.id, outgoing.deadline);
            let path = self.send(outgoing, Route::Background);
            self.order.note_sent_in_turn(id, deadline, path);
        }
    }

    /// Fails the requests whose turn has not come by their deadline.
    pub(super) fn fail_overdue_turns(&mut self) {
        while let Some((id, request)) = self.order.turns.poll_overdue(self.now) {
            let what = "the server did not answer an earlier call on this lock in time";
            let response = request.failed(Error::unavailable(what));
            self.respond(id, response);
        }
    }
}
