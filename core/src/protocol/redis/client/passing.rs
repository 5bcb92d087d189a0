//! Decides which requests may pass a crowd on the spare connection (`servers/spare.rs`): those by
//! which a holder keeps its lock.
//!
//! Such a request may be repeated on the spare. Its first copy then runs late, perhaps after another
//! client has extended the lock, so that copy must never shorten it. A renewal never does. A new
//! expiry joins a crowd as a *prolongation*, and is sent again if the lock had more time left.

use super::{Operation, Pending, RedisProtocol, Reply};
use crate::base::clock::Moment;
use crate::base::expiry::Expiry;
use crate::base::ids::ServerId;
use crate::base::options::whole_ms;
use crate::base::token::Token;
use crate::protocol::redis::replies::number_of_expire;
use crate::protocol::{Change, Claim, ExpiryRequest, Request};

/// How an operation was last sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Form {
    AsAsked,
    /// As a prolongation to this many ms.
    Prolonging(u64),
    /// As asked, since a prolongation has found more time left.
    Shortening,
}

impl Pending {
    /// Returns the prolongation to send in place of a new expiry, if that `may_be_repeated`.
    pub(super) fn choose_form(&mut self, may_be_repeated: bool) -> Option<Operation> {
        let Operation::Request(Request::Expire(request)) = &self.operation else { return None };
        if self.form == Form::Shortening || request.reads_limit() {
            return None;
        }
        let (ms, number) = match request.change {
            Change::Set { expiry: Expiry::After(time), number } => (whole_ms(time), number),
            Change::Replace { ms, number } => (ms, number),
            _ => return None,
        };
        self.form = if may_be_repeated { Form::Prolonging(ms) } else { Form::AsAsked };
        may_be_repeated.then(|| {
            let change = Change::Prolong { ms, number };
            let prolongation = ExpiryRequest { change, ..ExpiryRequest::clone(request) };
            Operation::Request(Request::Expire(prolongation.into()))
        })
    }

    /// Whether this reply to a prolongation shows more time left than was asked for, or no expiry.
    pub(super) fn has_yet_to_shorten(&self, reply: &Reply) -> bool {
        let Form::Prolonging(ms) = self.form else { return false };
        number_of_expire(reply).is_ok_and(|left| left == -1 || left > ms.cast_signed())
    }
}

impl RedisProtocol {
    /// Whether an operation that is about to be sent to this server may pass.
    pub(super) fn may_pass(&self, number: u64, server: ServerId) -> bool {
        let Some(pending) = self.pending.get(&number) else { return false };
        let request = match &pending.operation {
            Operation::Request(Request::Extend { .. } | Request::InspectOwn { .. }) => return true,
            // While its slot migrates, a lock is apart from its record.
            Operation::Request(Request::Expire(request)) if !pending.route.is_split => request,
            _ => return false,
        };
        keeps_lock(request)
            && !(self.servers.is_crowded(server) && self.follows_holder(number, request))
    }

    /// Whether an earlier request of the same holder may still wait in the crowd. A program need not
    /// await its calls on one lock, so they have to keep their order.
    fn follows_holder(&self, number: u64, own: &ExpiryRequest) -> bool {
        let is_own = |claim: &Claim| {
            let value = claim.fixed.as_ref().map(|fixed| fixed.value.as_bytes());
            claim.name == own.name
                && value.unwrap_or(claim.token.as_bytes()) == own.value.as_bytes()
        };
        let mut earlier = self.pending.iter().filter(|(other, _)| **other < number);
        earlier.any(|(_, pending)| match &pending.operation {
            Operation::Request(
                Request::Attempt { claim, .. }
                | Request::Release { claim }
                | Request::RetryRelease { claim },
            ) => claim.with_followers().any(is_own),
            Operation::Request(Request::Expire(other)) => {
                has_same_holder(other, own) && (!keeps_lock(other) || may_lack_record(other))
            }
            _ => false,
        })
    }

    /// Sends an operation again that has waited in a crowd.
    pub(super) fn send_past_crowd(&mut self, number: u64, now: Moment) {
        if let Some(Pending {
            operation: Operation::Request(Request::Extend { .. }), times, ..
        }) = self.pending.get_mut(&number)
        {
            // Each reply to the crowd has restarted its timeout, so its deadline may have passed.
            times.deadline = now + times.deadline.since(times.sent);
        }
        self.send(number, now);
    }
}

fn keeps_lock(request: &ExpiryRequest) -> bool {
    !matches!(request.change, Change::Touch | Change::Release | Change::Add { ms: ..0, .. })
}

fn has_same_holder(one: &ExpiryRequest, other: &ExpiryRequest) -> bool {
    one.name == other.name && one.value == other.value
}

/// Whether the request changes the expiry of a lock with a chosen value.
fn may_lack_record(request: &ExpiryRequest) -> bool {
    request.change.sets_expiry()
        && !request.reads_limit()
        && Token::parse(request.value.as_bytes()).is_none()
}
