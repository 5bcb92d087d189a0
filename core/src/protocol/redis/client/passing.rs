//! Decides which requests may overtake a burst on the spare connection (`servers/spare.rs`): those
//! by which a holder keeps its lock.
//!
//! Such a request may be repeated on the spare. Its first copy then runs late, perhaps after another
//! client has extended the lock, so that copy must never shorten it. A renewal never does, but a
//! drop-in's new expiry could. So behind a burst, a new expiry is sent as a *prolongation*, which
//! only ever adds time. If the reply shows that the lock had more time left, the original request
//! follows to shorten it.

use std::sync::Arc;

use rustc_hash::FxHashSet;

use super::{Operation, Pending, RedisProtocol, Reply};
use crate::base::clock::Moment;
use crate::base::expiry::Expiry;
use crate::base::ids::ServerId;
use crate::base::options::whole_ms;
use crate::base::token::Token;
use crate::protocol::redis::replies::{number_of_expire, numbers_of_expire_set};
use crate::protocol::{Change, Claim, ExpiryRequest, Request};

/// The form in which a request for a new expiry was last sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Form {
    /// As the caller made it. Any other operation has this form, too.
    Unchanged,
    /// As a prolongation: the lock gets at least this many ms.
    Prolonging(u64),
    /// As the caller made it, after a prolongation has found more time left than was asked for.
    Shortening,
}

impl Pending {
    /// Chooses the form of a request for a new expiry. If the request `may_be_repeated` on the
    /// spare, returns the prolongation to send in its place.
    pub(super) fn choose_form(&mut self, may_be_repeated: bool) -> Option<Operation> {
        let Operation::Request(request) = &self.operation else { return None };
        let first = request.expiries().first()?;
        if self.form == Form::Shortening || first.reads_limit() {
            return None;
        }
        let (ms, number) = match first.change {
            Change::Set { expiry: Expiry::After(time), number } => (whole_ms(time), number),
            Change::Replace { ms, number } => (ms, number),
            _ => return None,
        };
        self.form = if may_be_repeated { Form::Prolonging(ms) } else { Form::Unchanged };
        let change = Change::Prolong { ms, number };
        let prolong =
            |request: &ExpiryRequest| Arc::new(ExpiryRequest { change, ..request.clone() });
        may_be_repeated.then(|| {
            Operation::Request(match request {
                Request::ExpireAll { requests } => {
                    let requests = requests.iter().map(|request| prolong(request)).collect();
                    Request::ExpireAll { requests }
                }
                _ => Request::Expire(prolong(first)),
            })
        })
    }

    /// Whether this reply to a prolongation shows more time left than was asked for, or no expiry.
    pub(super) fn has_yet_to_shorten(&self, reply: &Reply) -> bool {
        let Form::Prolonging(ms) = self.form else { return false };
        let is_longer = |left: i64| left == -1 || left > ms.cast_signed();
        if let Operation::Request(Request::ExpireAll { .. }) = self.operation {
            numbers_of_expire_set(reply).into_iter().flatten().any(|(_, left)| is_longer(left))
        } else {
            number_of_expire(reply).is_ok_and(is_longer)
        }
    }
}

impl RedisProtocol {
    /// Whether an operation that is about to be sent to this server may use the spare connection.
    pub(super) fn may_use_spare(&self, number: u64, server: ServerId) -> bool {
        // Only a pending request can use the spare.
        let Some(pending) = self.pending.get(&number) else { return false };
        let requests = match &pending.operation {
            Operation::Request(Request::Extend { .. } | Request::InspectOwn { .. }) => return true,
            // While a slot migrates, a lock's key and its record may be on different nodes, and its
            // requests stay on the shared connection.
            Operation::Request(request) if !pending.route.is_split => request.expiries(),
            _ => return false,
        };
        requests.first().is_some_and(|first| keeps_lock(first))
            && !(self.servers.has_burst(server) && self.follows_holder(number, requests))
    }

    /// Whether an earlier request of the same holder may still wait in the burst. A program need
    /// not await its calls on one lock, so they have to keep their order.
    fn follows_holder(&self, number: u64, own: &[Arc<ExpiryRequest>]) -> bool {
        let own: FxHashSet<_> = own.iter().map(|request| holder_of(request)).collect();
        let is_own = |claim: &Claim| {
            let value = claim.fixed.as_ref().map(|fixed| fixed.value.as_bytes());
            own.contains(&(&*claim.name, value.unwrap_or(claim.token.as_bytes())))
        };
        let mut earlier = self.pending.iter().filter(|(other, _)| **other < number);
        earlier.any(|(_, pending)| match &pending.operation {
            Operation::Request(
                Request::Attempt { claim, .. }
                | Request::Release { claim }
                | Request::RetryRelease { claim },
            ) => claim.all_claims().any(is_own),
            Operation::Request(Request::ReleaseAll { claims }) => {
                claims.iter().any(|claim| is_own(claim))
            }
            Operation::Request(request) => request.expiries().iter().any(|other| {
                (!keeps_lock(other) || may_lack_record(other)) && own.contains(&holder_of(other))
            }),
            _ => false,
        })
    }

    /// Sends an operation again that has waited behind a late burst. It now takes the spare.
    pub(super) fn resend_on_spare(&mut self, number: u64, now: Moment) {
        if let Some(Pending {
            operation: Operation::Request(Request::Extend { .. }), times, ..
        }) = self.pending.get_mut(&number)
        {
            // Each reply to the burst has restarted the renewal's timeout on the connection, so its
            // original deadline may have passed. The copy gets the whole timeout again.
            times.deadline = now + times.deadline.since(times.sent);
        }
        self.send(number, now);
    }
}

/// Whether a holder keeps its lock by this request, so that a delay could cost it the lock.
fn keeps_lock(request: &ExpiryRequest) -> bool {
    !matches!(request.change, Change::Touch | Change::Release | Change::Add { ms: ..0, .. })
}

/// The lock and the value that identify a request's holder.
fn holder_of(request: &ExpiryRequest) -> (&str, &[u8]) {
    (&request.name, request.value.as_bytes())
}

/// Whether the request changes the expiry of a lock whose value the program has chosen. Another
/// library may hold such a lock, which then has no fence record. Without that record, the server can't
/// tell that a change has been overtaken, and would apply it after the later one.
fn may_lack_record(request: &ExpiryRequest) -> bool {
    request.change.sets_expiry()
        && !request.reads_limit()
        && Token::parse(request.value.as_bytes()).is_none()
}
