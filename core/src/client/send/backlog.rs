//! The way of a request that has found its window full: into the backlog, and from there to the shared
//! connection. It takes no lane, as its caller no longer runs by then.

use std::sync::Arc;

use super::{Outgoing, Route, Sender};
use crate::base::clock::Moment;
use crate::base::count_text::counted;
use crate::base::error::Error;
use crate::base::ids::CallId;
use crate::base::impossible::impossible;
use crate::base::log_record::LogRecord;
use crate::client::flow::{Description, Event, Queued, ServerIndex};
use crate::client::lanes::HAS_LANES;
use crate::client::requests::Submission;
use crate::client::{Client, Output};
use crate::decisions::machine::ReplyTo;
use crate::decisions::priority::Priority;
use crate::protocol::{Claim, Protocol, Request, RequestId};

impl Client {
    pub(super) fn send_to_backlog(&mut self, outgoing: Outgoing) {
        self.note_off_lanes(&outgoing);
        let Outgoing { id, request, deadline, .. } = outgoing;
        let had_backlog = self.flow.has_backlog();
        if let Some(&mut ReplyTo::Renew { wanted }) = self.requests.reply_to(id) {
            // Each lease waits on its own, by its expiry. `send_renewals` makes new batches, and enters
            // those into the table.
            self.requests.remove(id);
            for claim in request.renewed() {
                self.enqueue_renewal(claim, wanted);
            }
        } else {
            let server = self.backlog_for(&request);
            let description = self.describe(id, &request, server);
            let times = self.times_of(id, description.priority, deadline);
            let inspection = self.requests.inspecting_call(id);
            self.flow.enqueue(id, request, description, times, inspection, self.now);
        }
        self.needs_poll = true;
        if HAS_LANES && !had_backlog {
            self.check_lanes_now();
        }
    }

    /// As `server_of`, for a request that a window has not admitted.
    fn backlog_for(&mut self, request: &Request) -> ServerIndex {
        self.server_of(request).unwrap_or_else(|| {
            impossible!("a request without a window enters a backlog");
            ServerIndex::default()
        })
    }

    fn enqueue_renewal(&mut self, claim: &Arc<Claim>, wanted_replicas: u32) {
        let id = self.machine.next_request_id();
        let request = Request::renewal(vec![claim.clone()], wanted_replicas);
        let server = self.backlog_for(&request);
        let description = Description { server, priority: Priority::Renewal, cost: 1 };
        let times = self.times_of_renewal(claim);
        self.flow.enqueue(id, request, description, times, None, self.now);
    }

    /// Sends the requests that have room now, and fails those that have waited too long.
    pub(in crate::client) fn run_backlog(&mut self) {
        if self.machine.is_releasing_all() {
            // A close sends the queues whatever the windows say: the process may end before it reads
            // a response.
            for id in self.flow.all_queued() {
                self.send_from_backlog(id);
            }
        }
        while let Some(id) = self.order.next_from_backlog(&mut self.flow, self.now) {
            self.send_from_backlog(id);
        }
        while let Some(event) = self.flow.poll_event(self.now) {
            self.handle_flow_event(event);
        }
    }

    fn send_from_backlog(&mut self, id: RequestId) {
        // During a close, an earlier renewal may have taken this one into its batch, or an earlier
        // failure may have cancelled it.
        let Some(mut queued) = self.flow.remove(id) else { return };
        let now = self.now;
        let server = self.server_of(&queued.request).unwrap_or(queued.description.server);
        if server != queued.description.server {
            // The map of a cluster has changed, or was not known yet.
            queued.description.server = server;
            return self.flow.insert(id, queued, now);
        }
        if let Some(claim) = renewed_claim(&queued) {
            return self.send_renewals(claim, server);
        }
        if self.flow.is_too_late(&queued, now) && !self.machine.is_releasing_all() {
            return self.flow.park(id, queued);
        }
        if let Some(reply_to) = self.requests.reply_to(id)
            && !self.machine.prepare_to_send(reply_to, &mut queued.request, now)
        {
            // Nobody wants the response any more, but the machine still expects one.
            return self.fail_unsent(id, &queued.request, Error::backlog(self.flow.backlog_len()));
        }
        // The machine may have removed waiters from a poll.
        queued.description.cost = self.cost_of(&queued.request);
        if let Some(entry) = self.requests.expect_mut(id) {
            let called_at = queued.times.called_at;
            *entry.credit = Some(self.flow.take_credit(queued.description, called_at, now));
            self.order.note_left_backlog(id, &mut entry.counted_in, &queued);
        }
        let deadline = self.flow.deadline_at_send(&queued, now);
        self.queue(Submission::Request(id, queued.request, deadline));
    }

    /// Renews a lease, together with the next ones if they fit into one batch.
    fn send_renewals(&mut self, first: &Arc<Claim>, server: ServerIndex) {
        let max_batch = self.flow.max_batch(server, self.now);
        let mut claims = vec![first.clone()];
        while claims.len() < max_batch
            && let Some(id) = self.flow.first(server, Priority::Renewal)
            && let Some(next) = renewed_claim(self.flow.queued(id))
            && [first, next].iter().all(|claim| self.protocol.batches_renewal(claim))
        {
            claims.push(next.clone());
            self.flow.remove(id);
        }
        // All of these leases may have ended while their renewals waited.
        let Some(deadline) = self.machine.prepare_renewals(&mut claims, self.now) else { return };
        let id = self.machine.next_request_id();
        let wanted = self.flow.destination(server).replicas;
        let request = Request::renewal(claims, wanted);
        self.enter(id, ReplyTo::Renew { wanted }, &request, Sender::Background, false);
        let description = self.describe(id, &request, server);
        if let Some(entry) = self.requests.expect_mut(id) {
            *entry.credit = Some(self.flow.take_credit(description, None, self.now));
        }
        self.queue(Submission::Request(id, request, deadline));
    }

    /// Tells flow control that a request's caller has given up. Returns whether the request was in a
    /// backlog, from which it is now removed.
    pub(super) fn give_up_request(&mut self, id: RequestId) -> bool {
        if let Some(credit) = self.requests.get(id).and_then(|entry| *entry.credit) {
            self.flow.note_abandoned(credit, self.now);
        }
        let Some(queued) = self.flow.give_up(id, self.now) else { return false };
        if !self.is_closing()
            && let Some(event) = self.flow.note_cancelled(&queued, self.now)
        {
            self.handle_flow_event(event);
        }
        true
    }

    /// Fails a cancelled call if it is an inspection that still waits in a backlog.
    pub(in crate::client) fn drop_inspection(&mut self, call: CallId) {
        if let Some(id) = self.flow.inspection_of(call)
            && self.give_up_request(id)
        {
            self.respond(id, Err(Error::backlog(self.flow.backlog_len())));
        }
    }

    /// Notes that the host now writes the requests that it has buffered from `since` on. On
    /// WebAssembly, Node writes only after a program's whole loop of calls.
    pub(crate) fn note_write(&mut self, since: Moment) {
        self.flow.note_write(since, self.now);
    }

    fn handle_flow_event(&mut self, event: Event) {
        let what = match event {
            Event::Expired(id, request, error) => return self.fail_unsent(id, &request, error),
            Event::Overloaded(count) => format!(
                "is overloaded: calls wait or fail behind a backlog of {} from this client, whose \
                 renewals go first",
                counted(count, "request")
            ),
            // This is a warning, too, so that it reaches every log that has the first line.
            Event::CaughtUp => "has caught up with the backlog".to_owned(),
        };
        let text = format!("{} {what}", self.settings.server);
        self.outputs.push_back(Output::Log(LogRecord::warning(text)));
    }

    fn fail_unsent(&mut self, id: RequestId, request: &Request, error: Error) {
        self.respond(id, request.failed(error));
        self.dispatch(Route::Background, None);
    }
}

/// The claim of a queued background renewal. Other requests that extend a lease, such as the last one
/// before it is left to expire, have another priority, and are sent as they are.
fn renewed_claim(queued: &Queued) -> Option<&Arc<Claim>> {
    queued.request.renewed().first().filter(|_| queued.description.priority == Priority::Renewal)
}
