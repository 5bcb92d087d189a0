//! Serves the requests that release or extend several locks.
//!
//! One script does that if it can reach all of the locks. Otherwise, and if the server refuses the
//! script, each lock gets an operation of its own, and their results are gathered into one response.

use super::{Operation, Pending, RedisProtocol, Reply, ReplyTo};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::ids::ServerId;
use crate::protocol::redis::connection::Times;
use crate::protocol::redis::replies::read_release;
use crate::protocol::{Request, RequestId, Response, unparsable_reply};

/// The result for each lock of a request; `None` until it is known.
pub(super) type Results = Vec<Option<Result<Response>>>;

/// Returns the request for the lock at this index alone.
fn member_of(request: &Request, index: usize) -> Option<Request> {
    Some(match request {
        Request::ReleaseAll { claims } => Request::Release { claim: claims.get(index)?.clone() },
        _ => Request::ExpireAll { requests: vec![request.expiries().get(index)?.clone()] },
    })
}

/// Whether a request that has failed with this error is sent again for each lock alone. An outage would
/// fail those requests, too. A release by value must not be repeated if it may have been carried out.
fn may_send_apart(request: &Request, error: &Error) -> bool {
    !matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Closed)
        && (!error.is_ambiguous() || request.expiries().iter().all(|one| one.is_idempotent()))
}

/// Whether this is an unknown error, which a proxy may give for each script with several locks.
pub(super) fn may_refuse_set(error: &Error) -> bool {
    error.kind() == ErrorKind::Backend && error.is_retryable()
}

impl Pending {
    /// The operation's request, if it can be divided into one for each of its locks.
    fn divisible(&self) -> Option<&Request> {
        match &self.operation {
            Operation::Request(request @ Request::ReleaseAll { .. }) => Some(request),
            Operation::Request(request) if request.expiries().len() > 1 => Some(request),
            _ => None,
        }
    }
}

impl RedisProtocol {
    /// Whether one script on this server can serve both locks. In a recovery pause, each release
    /// needs `reclaim.lua`.
    pub(super) fn shares_script(&self, server: ServerId, lock: &str, other: &str) -> bool {
        self.servers.commands(server).is_some_and(|(commands, _)| {
            commands.pause_ends_ms.is_none() && commands.shares_server(lock, other)
        })
    }

    /// Whether an operation is the attempt at a set, and has to wait for `name_proof.rs`.
    pub(super) fn awaits_name_proof(&mut self, number: u64, server: ServerId) -> bool {
        let Some(Pending { operation, times, .. }) = self.pending.get(&number) else {
            return false;
        };
        let Operation::Request(Request::Attempt { claim, .. }) = operation else { return false };
        claim.further_claims.is_some()
            && self.servers.awaits_name_proof(server, &claim.name, *times)
    }

    /// Handles the error of an operation, and returns whether that was sent again.
    ///
    /// A proxy's [refusal of a set](may_refuse_set) usually leaves open whether the script has run, which
    /// would hide the loss of a lease from its release. So later sets are sent apart.
    pub(super) fn handle_set_error(&mut self, number: u64, error: &Error, now: Moment) -> bool {
        let Some(pending) = self.pending.get_mut(&number) else { return false };
        let Operation::Request(request) = &pending.operation else { return false };
        let is_set = pending.divisible().is_some()
            || matches!(request, Request::Attempt { claim, .. } if claim.further_claims.is_some());
        if !(is_set && may_refuse_set(error)) {
            return false;
        }
        self.servers.stop_sets(pending.route.server.unwrap_or(ServerId::ONLY));
        let is_resent = !error.is_ambiguous() && !std::mem::replace(&mut pending.is_retried, true);
        if is_resent {
            self.send(number, now);
        }
        is_resent
    }

    /// Divides an operation that is about to be sent, if one script can't serve all of its locks.
    /// Returns whether it did.
    pub(super) fn divide_if_apart(&mut self, number: u64, server: ServerId, now: Moment) -> bool {
        let Some(pending) = self.pending.get(&number) else { return false };
        let Some(request) = pending.divisible() else { return false };
        let first = request.lock().unwrap_or_default();
        let shares_script = |other: &std::sync::Arc<str>| self.shares_script(server, first, other);
        if !pending.route.is_split && request.further_locks().all(shares_script) {
            return false;
        }
        let unknown = vec![None; 1 + request.further_locks().count()];
        if let Some(pending) = self.pending.remove(&number)
            && let Some(ReplyTo::Caller(id)) = pending.reply_to
        {
            self.gather(id, &pending, unknown, now);
        }
        true
    }

    /// Responds to a request about several locks. Returns the reply if the operation is another one,
    /// or if its reply needs no special handling.
    pub(super) fn handle_set_reply(
        &mut self,
        id: RequestId,
        pending: &Pending,
        reply: Result<Reply>,
        now: Moment,
    ) -> Option<Result<Reply>> {
        let Some(request) = pending.divisible() else { return Some(reply) };
        let results = match (request, reply) {
            // The server may refuse only the script, or one of its locks, which the error must name.
            (_, Err(error)) if may_send_apart(request, &error) => {
                vec![None; 1 + request.further_locks().count()]
            }
            (Request::ReleaseAll { claims }, Ok(Reply::List(each)))
                if each.len() == claims.len() =>
            {
                let read = |(claim, reply): (_, Reply)| {
                    // The script has failed for this lock, whose own request gets the server's error.
                    let reply = Some(reply).filter(|reply| *reply != Reply::Nil)?;
                    Some(self.note_released(pending, claim, read_release(&reply), now))
                };
                claims.iter().zip(each).map(read).collect()
            }
            (Request::ReleaseAll { .. }, reply) => {
                let error = reply.err().unwrap_or_else(|| unparsable_reply("release").maybe_done());
                self.respond(id, pending.tries.read(Err(error)).map(Response::Released));
                return None;
            }
            (_, reply) => return Some(reply),
        };
        self.gather(id, pending, results, now);
        None
    }

    /// Starts an operation for each lock that has no result yet. The response follows the last one.
    fn gather(&mut self, id: RequestId, whole: &Pending, results: Results, now: Moment) {
        let Operation::Request(request) = &whole.operation else { return };
        let unknown = (0..results.len()).filter(|&index| results[index].is_none());
        let members: Vec<_> =
            unknown.filter_map(|index| Some((index, member_of(request, index)?))).collect();
        self.gathered.insert(id, results);
        self.respond_if_gathered(id);
        for (index, request) in members {
            let times = Times { sent: now, ..whole.times };
            let member =
                Pending::new(Some(ReplyTo::Member(id, index)), Operation::Request(request), times);
            let number = self.next_number();
            self.begin_with_number(number, Pending { tries: whole.tries, ..member });
        }
    }

    /// Records the response to the operation for one lock of a divided request.
    pub(super) fn handle_member_response(
        &mut self,
        id: RequestId,
        index: usize,
        response: Result<Response>,
    ) {
        let result = match response {
            Ok(Response::Each(mut each)) => each.pop(),
            response => Some(response),
        };
        if let Some(results) = self.gathered.get_mut(&id) {
            results[index] = result;
        }
        self.respond_if_gathered(id);
    }

    fn respond_if_gathered(&mut self, id: RequestId) {
        // Results usually arrive in order, so the search from the end stops at once.
        if self.gathered.get(&id).is_some_and(|results| results.iter().rev().all(Option::is_some)) {
            let each = self.gathered.remove(&id).into_iter().flatten().flatten();
            self.respond(id, Ok(Response::Each(each.collect())));
        }
    }
}
