//! Describes a request for `flow/` and `ordering/`, with what the machine and the protocol know.

use std::sync::Arc;

use crate::base::clock::Moment;
use crate::base::impossible::impossible;
use crate::client::Client;
use crate::client::flow::{CLAIMS_PER_REQUEST, Description, Destination, ServerIndex, Times};
use crate::client::ordering::Extent;
use crate::client::requests::Receiver;
use crate::decisions::machine::ReplyTo;
use crate::decisions::priority::Priority;
use crate::protocol::{Claim, Protocol, Request, RequestId};

impl Client {
    /// The server whose window a request takes; `None` if it names no lock. A `LetLapse` takes no window
    /// either, as it only ends the client's part in a lease, and most backends answer it from memory.
    pub(super) fn server_of(&mut self, request: &Request) -> Option<ServerIndex> {
        let replicas = match request {
            Request::LetLapse { .. } => return None,
            Request::Replicate { wanted, .. } => *wanted,
            _ => 0,
        };
        let server = self.protocol.status(request.lock()?).number;
        Some(self.flow.server_index(Destination { server, replicas }))
    }

    /// Describes a request that is in the table.
    pub(super) fn describe(
        &self,
        id: RequestId,
        request: &Request,
        server: ServerIndex,
    ) -> Description {
        let priority = match self.requests.get(id).map(|entry| &entry.receiver) {
            Some(Receiver::Machine(reply_to, _)) => self.machine.priority(reply_to, request),
            // With `Priority::Attempt`, each step of a listing would wait for the whole backlog again.
            Some(Receiver::Query(_, query)) if query.is_for_listing => Priority::Poll,
            Some(Receiver::Query(..)) => Priority::Attempt,
            None => {
                impossible!("a request is described after its last response");
                Priority::Attempt
            }
        };
        Description { server, priority, cost: self.cost_of(request) }
    }

    /// How much of a window a request takes.
    pub(super) fn cost_of(&self, request: &Request) -> usize {
        match request {
            Request::Attempt { claim, .. } => 1 + claim.further_claims().len(),
            Request::Poll { claims } | Request::ReleaseAll { claims } => {
                claims.len().div_ceil(CLAIMS_PER_REQUEST)
            }
            Request::ExpireAll { requests } => requests.len().div_ceil(CLAIMS_PER_REQUEST),
            Request::Extend { claims } | Request::Replicate { claims, .. } => {
                let is_batched = |claim: &&Arc<Claim>| self.protocol.batches_renewal(claim);
                let batched = claims.iter().filter(is_batched).count();
                claims.len() - batched + batched.div_ceil(CLAIMS_PER_REQUEST)
            }
            _ => 1,
        }
    }

    /// Whether a request counts against its window even while the client has so few requests that it
    /// counts no others.
    #[inline]
    pub(super) fn is_always_counted(&self, request: &Request) -> bool {
        match request {
            // The response to a large set grows the window in time for the releases of its leases,
            // which a program may make one by one.
            Request::Attempt { claim, .. } => claim.further_claims().len() >= self.flow.sizes.min,
            // One renewal can have any number of leases.
            Request::Extend { .. } | Request::Replicate { .. } => true,
            _ => false,
        }
    }

    /// Whether a renewal is too large for the smallest window, or is for several servers. It then goes
    /// through the backlog, which makes new batches of its leases.
    pub(super) fn needs_splitting(&self, request: &Request, description: Description) -> bool {
        let server = self.flow.destination(description.server).server;
        let is_elsewhere = |claim: &Arc<Claim>| self.protocol.status(&claim.name).number != server;
        let claims = request.renewed();
        claims.len() > 1
            && (description.cost > self.flow.sizes.min || claims.iter().any(is_elsewhere))
    }

    /// The times of a request that enters a backlog now, unless it is a renewal.
    pub(super) fn times_of(&self, id: RequestId, priority: Priority, deadline: Moment) -> Times {
        let reply_to = self.requests.get(id).and_then(|entry| entry.receiver.reply_to());
        let acquire_began = reply_to.and_then(|reply_to| self.machine.called_at(reply_to));
        Times {
            deadline,
            send_by: reply_to.map_or(deadline, |reply_to| self.machine.send_by(reply_to, deadline)),
            called_at: acquire_began.or((priority == Priority::Attempt).then_some(self.now)),
            expiry: Moment::NEVER,
        }
    }

    /// The times of one lease's renewal in a backlog.
    pub(super) fn times_of_renewal(&self, claim: &Claim) -> Times {
        let (expiry, lasts) = self.machine.expiry_of(claim);
        Times { deadline: expiry - lasts / 2, send_by: Moment::NEVER, called_at: None, expiry }
    }

    /// Whether a server's window may have a fast start. Many requests in flight would delay the renewals
    /// of short leases if the server turned slow, unless those can pass on a spare connection.
    pub(super) fn allows_fast_start(&self, server: ServerIndex) -> bool {
        !self.machine.has_short_lease()
            || self.protocol.allows_spare(self.flow.destination(server).server)
    }

    /// Returns how much of its call a first request is. If it is a part of a drop-in's release or
    /// extension of a set, this also registers the part with the turns.
    pub(super) fn note_extent(&mut self, id: RequestId, request: &Request) -> Extent {
        if !self.order.serves_drop_in() {
            return Extent::Whole;
        }
        let count = 1 + request.further_locks().count();
        match self.requests.reply_to(id).map(|reply_to| reply_to.first()) {
            Some(&ReplyTo::Attempt { caller, .. }) => {
                let first = request.lock().unwrap_or_default();
                let shares_request = |other: &Arc<str>| self.protocol.shares_request(first, other);
                match self.machine.set_of(caller) {
                    Some(set)
                        if count < set.count() || !request.further_locks().all(shares_request) =>
                    {
                        Extent::FirstOf(set.clone())
                    }
                    _ => Extent::Whole,
                }
            }
            Some(&ReplyTo::Token(member)) => {
                // A call on a single lock has no size.
                let Some(size) = self.machine.token_set_size(member.call) else {
                    return Extent::Whole;
                };
                self.order.turns.add_part(id, member.call);
                let is_extension = request.expiries().iter().any(|one| one.change.sets_expiry());
                if is_extension && count < size { Extent::Undoable } else { Extent::Whole }
            }
            _ => Extent::Whole,
        }
    }
}
