//! Batches the releases or extensions of several locks. Each batch is one request to the server,
//! and is called a *part*, as a large set needs several.
//!
//! The machine releases or extends each lock by itself, with its own retries and its own result. If
//! one step of the machine asks for several such requests in a row, the client sends them together.
//! This serves the release of a set, a close, the clean-up of a failed acquire, and the retries of
//! these.

use std::sync::Arc;

use super::{Action, Machine, ReplyTo, Request, Response, Servers};
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::base::expiry::ExpirySupport;
use crate::base::impossible::impossible;
use crate::protocol::{Protocol, unparsable_reply};

impl Machine {
    /// Joins the request of an action that the host has just [taken](Self::poll_action) with the
    /// requests that follow it, as far as the server can take them together.
    #[inline]
    pub(crate) fn batch_requests(&mut self, action: &mut Action, protocol: &impl Protocol) {
        let Action::Request { reply_to, request, deadline, .. } = action else { return };
        let may_join = match &*request {
            Request::Release { .. } => !self.actions.is_empty(),
            request => matches!(request, Request::ExpireAll { .. }),
        };
        if may_join {
            self.make_part(reply_to, request, deadline, protocol);
        }
    }

    /// Turns a request into a part, and moves the next queued requests that fit into it.
    #[cold]
    fn make_part(
        &mut self,
        reply_to: &mut ReplyTo,
        request: &mut Request,
        deadline: &mut Moment,
        protocol: &impl Protocol,
    ) {
        let is_expiry = matches!(request, Request::ExpireAll { .. });
        // A backend that has only leases can't shorten one, and so can't roll an extension back. To
        // extend all locks of a set or none, it needs them in one request.
        let is_unlimited = is_expiry && self.expiries == ExpirySupport::Lease;
        let room = if is_unlimited { usize::MAX } else { self.max_set_size - 1 };
        let fits = |next: &&Action| match next {
            Action::Request { reply_to: next_reply_to, request: next, .. } => {
                can_join((reply_to, request), (next_reply_to, next), protocol)
            }
            _ => false,
        };
        let count = self.actions.iter().take(room).take_while(fits).count();
        if count == 0 && !is_expiry {
            return;
        }
        if let Request::Release { claim } = request {
            *request = Request::ReleaseAll { claims: vec![claim.clone()] };
        }
        let mut members = vec![reply_to.clone()];
        for action in self.actions.drain(..count) {
            let Action::Request { reply_to, request: next, deadline: later, .. } = action else {
                impossible!("an action that is no request was counted for a part");
                continue;
            };
            match (&mut *request, next) {
                (Request::ReleaseAll { claims }, Request::Release { claim }) => claims.push(claim),
                (Request::ExpireAll { requests }, Request::ExpireAll { requests: next }) => {
                    requests.extend(next);
                }
                _ => {
                    impossible!("a request of another kind was counted for a part");
                    continue;
                }
            }
            members.push(reply_to);
            // The timeout of one short lease must not fail the requests of the others.
            *deadline = later.max(*deadline);
        }
        *reply_to = ReplyTo::Part(members.into());
    }

    /// Splits the response to a part, and handles each lock's result as the response to its own
    /// request.
    pub(super) fn handle_part_response(
        &mut self,
        members: &Arc<[ReplyTo]>,
        response: Result<Response>,
        servers: &dyn Servers,
    ) {
        let each = match response {
            Ok(Response::Each(each)) if each.len() == members.len() => each,
            Ok(_) => vec![Err(unparsable_reply("a set").maybe_done()); members.len()],
            Err(error) => vec![Err(error); members.len()],
        };
        for (reply_to, result) in members.iter().zip(each) {
            self.handle_response(reply_to.clone(), result, servers, self.now);
        }
    }
}

/// Whether the `next` request can be in the part that begins with `first`.
fn can_join(
    first: (&ReplyTo, &Request),
    next: (&ReplyTo, &Request),
    protocol: &impl Protocol,
) -> bool {
    match (first, next) {
        ((_, Request::Release { claim }), (_, Request::Release { claim: other })) => {
            protocol.batches_release(claim)
                && protocol.batches_release(other)
                && protocol.shares_request(&claim.name, &other.name)
        }
        (
            (ReplyTo::Token(id), Request::ExpireAll { requests }),
            (ReplyTo::Token(other_id), Request::ExpireAll { requests: others }),
        ) => requests.iter().zip(others).all(|(request, other)| {
            id.call == other_id.call
                && request.change == other.change
                && request.reads_limit() == other.reads_limit()
                && protocol.shares_request(&request.name, &other.name)
        }),
        _ => false,
    }
}

#[cfg(test)]
mod tests;
