//! The rules for order in a backlog. Flow control proposes the next request by priority and room,
//! and these rules restrict or replace that choice.

use super::Order;
use crate::base::clock::Moment;
use crate::client::flow::{Flow, Next, ServerIndex};
use crate::decisions::priority::Priority;
use crate::protocol::{Request, RequestId};

/// How many attempts may be promoted, at any lock, while a release or an extension waits, however long
/// they take. That covers a program that makes a few calls in a row, and costs one round trip even in
/// the smallest window.
const MAX_AHEAD_OF_HOLDER: u16 = 16;

impl Order {
    /// Returns the next request that may leave a backlog now.
    pub(in crate::client) fn next_from_backlog(
        &self,
        flow: &mut Flow,
        now: Moment,
    ) -> Option<RequestId> {
        loop {
            let next_of = |server| flow.next(server, self.first_blocked_attempt(flow, server), now);
            let id = match flow.servers().find_map(next_of)? {
                Next::First(id) => id,
                Next::Newest(id) => oldest_at_locks(flow, id),
            };
            match self.serves_drop_in.then(|| attempt_before_holder(flow, id, now)).flatten() {
                Some(attempt) => flow.promote(attempt, flow.queued(id).description.priority, now),
                None => return Some(id),
            }
        }
    }

    /// The lowest id with which an attempt has to stay in a server's backlog.
    fn first_blocked_attempt(&self, flow: &Flow, server: ServerIndex) -> RequestId {
        if self.joins_on_lanes.get(&server).is_some_and(|count| *count > 0) {
            // Waiters are joining on lanes, and an attempt on the shared connection could overtake them.
            return RequestId::MIN;
        }
        // An attempt that overtakes a release would find its lock still taken.
        flow.first(server, Priority::Release).unwrap_or(RequestId::MAX)
    }
}

/// Returns the attempt that has to go before this one, or else this one. Sets can form a chain, in
/// which each attempt shares a lock with an older one.
fn oldest_at_locks(flow: &Flow, mut id: RequestId) -> RequestId {
    while let Some(older) = flow.oldest_attempt_before(id) {
        id = older;
    }
    id
}

/// If `id` is a holder's release or extension, returns an earlier single attempt at its lock that has
/// to go first. A waiter's attempt need not, as it gets the lock in either order.
fn attempt_before_holder(flow: &Flow, id: RequestId, now: Moment) -> Option<RequestId> {
    let holder = flow.queued(id);
    let is_slow = match holder.description.priority {
        // The claim of an offered lock is no call of the program, and the offer lasts only briefly.
        _ if matches!(&holder.request, Request::Attempt { claim, .. } if claim.follows_offer) => {
            return None;
        }
        // A lease must not expire for the sake of the order. So an extension does not even begin to
        // wait for a backlog that will take too long.
        Priority::Holding => flow.would_wait_long(holder, now),
        Priority::Release => holder.has_waited_long(now),
        _ => return None,
    };
    let is_single =
        |id: &RequestId| matches!(flow.queued(*id).request, Request::Attempt { queue: false, .. });
    let earlier = flow.attempts_before(id).take_while(is_single);
    let still_ahead = earlier.take(usize::from(MAX_AHEAD_OF_HOLDER) + 1).count() as u64;
    if is_slow && flow.promotions_since(holder) + still_ahead > MAX_AHEAD_OF_HOLDER.into() {
        return None;
    }
    flow.oldest_attempt_before(id).filter(is_single)
}

#[cfg(test)]
mod tests;
