//! The way back: a response frees its request's room and turn, and goes to the machine or to a query.

#[cfg(not(target_family = "wasm"))]
use super::Route;
#[cfg(not(target_family = "wasm"))]
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::base::impossible::impossible;
use crate::client::Client;
use crate::client::flow::Credit;
use crate::client::requests::{Entry, Receiver};
use crate::decisions::machine::ReplyTo;
use crate::protocol::{Protocol, RequestId, Response};

impl Client {
    /// Ends a request with its last response. The caller has to [`dispatch`](Self::dispatch) next.
    pub(in crate::client) fn respond(&mut self, id: RequestId, response: Result<Response>) {
        let Some(entry) = self.requests.remove(id) else {
            return impossible!("a request has two last responses");
        };
        let Entry { receiver, sender, lane, returns_at_response, credit, counted_in } = entry;
        if matches!(response, Ok(Response::Attempt(_) | Response::Set(_))) {
            self.flow.forget_refusal(credit.map(|credit| credit.request.server));
        }
        if let Some(credit) = *credit {
            if lane.is_some() && response.is_ok() {
                self.note_heard();
            }
            self.return_credit(credit, &response);
        }
        self.order.note_ended(id, *counted_in, receiver.attempted_lock());
        self.continuing.extend(sender.call().filter(|_| returns_at_response));
        match receiver {
            Receiver::Machine(reply_to, timer) => {
                if let Some(timer) = timer {
                    self.machine.request_ended(timer, &response, self.now);
                }
                let for_turn = (!self.order.turns.is_empty()).then(|| reply_to.clone());
                let servers = |lock: &str| self.protocol.status(lock);
                self.machine.handle_response(reply_to, response, &servers, self.now);
                if let Some(reply_to) = for_turn {
                    self.end_turn(id, reply_to.first());
                    self.end_turns_of_sets(&reply_to);
                }
            }
            Receiver::Query(call, query) => self.handle_query_response(call, *query, response),
        }
    }

    /// Passes on a partial response, which others follow. Only the machine takes these.
    pub(in crate::client) fn respond_partially(
        &mut self,
        id: RequestId,
        response: Result<Response>,
    ) {
        if let Some(reply_to) =
            self.requests.expect_mut(id).and_then(|entry| entry.receiver.reply_to())
        {
            let servers = |lock: &str| self.protocol.status(lock);
            self.machine.handle_response(reply_to.clone(), response, &servers, self.now);
        }
    }

    fn return_credit(&mut self, credit: Credit, response: &Result<Response>) {
        // The first check only saves the work of the second.
        let allows_fast_start =
            self.flow.has_backlog() && self.allows_fast_start(credit.request.server);
        self.flow.return_credit(credit, response, allows_fast_start, self.now);
        // A close waits longer while the server works off the requests ahead of its releases.
        if self.flow.was_ahead_of_release(credit.request, self.now) {
            self.machine.prolong_closing(*self.heard_at);
        }
        self.needs_poll |= self.flow.has_backlog();
    }

    /// Notes that a server has sent something, which makes a close wait longer for attempts in flight.
    /// A close has cancelled those attempts, so their responses come only with those to their cancels.
    /// Until then, received bytes are the only sign of progress.
    pub(in crate::client) fn note_heard(&mut self) {
        *self.heard_at = self.now;
        if self.is_closing() && self.flow.has_attempts_in_flight() {
            self.machine.prolong_closing(self.now);
        }
    }

    /// Ends the turn of a request whose response the machine has just handled. If the call continues,
    /// its next request takes the turn over.
    fn end_turn(&mut self, id: RequestId, reply_to: &ReplyTo) {
        let turns = &mut self.order.turns;
        let next = match *reply_to {
            ReplyTo::Token(member) if turns.has_parts(member.call) => return turns.end_part(id),
            ReplyTo::Token(member) => self.machine.next_token_request(member.call),
            ReplyTo::Attempt { caller, .. } | ReplyTo::Replicate { caller, .. }
                if turns.covers_set(id) =>
            {
                self.machine.next_part_request(caller)
            }
            _ => None,
        };
        match next {
            Some(next) => turns.transfer(id, next),
            None => _ = turns.end(id),
        }
    }

    /// Ends the turns of each call on a set by its owner tokens that a response has completed. One
    /// response can complete several calls, as retries that are due together share a request.
    fn end_turns_of_sets(&mut self, reply_to: &ReplyTo) {
        for member in reply_to.members() {
            if let ReplyTo::Token(member) = member
                && self.machine.token_set_size(member.call).is_none()
            {
                self.order.turns.end_all_parts(member.call);
            }
        }
    }
}

/// What the file store's host calls for an [`Output::Execute`](crate::client::Output::Execute).
#[cfg(not(target_family = "wasm"))]
impl Client {
    /// Whether this attempt was cancelled, so that the file store need not run it.
    pub(crate) fn is_cancelled(&self, id: RequestId) -> bool {
        let reply_to = self.requests.get(id).and_then(|entry| entry.receiver.reply_to());
        matches!(reply_to, Some(ReplyTo::Cancel { .. }))
    }

    /// Handles the file store's response. `route` is for the next request of the same call.
    pub(crate) fn handle_executed(
        &mut self,
        id: RequestId,
        response: Result<Response>,
        route: Route,
        now: Moment,
    ) {
        self.now = now;
        let call = self.requests.get(id).and_then(|entry| entry.sender.call());
        self.respond(id, response);
        self.dispatch(route, call);
    }
}
