//! Delays or answers the operations that meet a recovery pause (`pause.rs`).

use std::time::Duration;

use super::pause::{PausePhase, PauseStep};
use super::servers::Server;
use super::{Operation, RedisProtocol, ReplyTo};
use crate::base::clock::Moment;
use crate::base::error::Error;
use crate::base::ids::{ConnectionId, ServerId};
use crate::base::recovery_pause::{AWAITED_PAUSE, PAUSE_END_GRACE};
use crate::protocol::{Answer, Obstacle, Request, Response, pause_error};

/// How long after the pause's end a caller tries again, as the client first asks the server whether
/// the pause has been prolonged.
const CONFIRM_TIME: Duration = Duration::from_millis(10);

impl RedisProtocol {
    /// Delays a caller's `Connect` to a cluster that has just started, until the first pauses of its
    /// nodes are over. Otherwise a node is connected by its first lock, which the program may cancel
    /// early. Returns whether the operation is delayed.
    fn await_first_pauses(&mut self, number: u64, now: Moment) -> bool {
        let (Some(cluster), Some(pending)) = (self.topology.cluster(), self.pending.get(&number))
        else {
            return false;
        };
        let (Operation::Connect, Some(ReplyTo::Caller(_))) =
            (&pending.operation, &pending.reply_to)
        else {
            return false;
        };
        let nodes: Vec<_> = cluster.servers().collect();
        if std::mem::take(&mut self.discovery.has_found_new_primary) {
            for &node in &nodes {
                self.servers.open(node, now);
            }
            self.first_pauses_end = now + AWAITED_PAUSE + PAUSE_END_GRACE;
        }
        let next = now + CONFIRM_TIME;
        let is_awaited =
            |server: &Server| server.opening.is_some() || server.commands.pause_ends_ms.is_some();
        let waits = next < self.first_pauses_end.min(pending.times.deadline)
            && nodes.iter().filter_map(|node| self.servers.all.get(node)).any(is_awaited);
        if waits {
            self.delayed.insert((next, number));
        }
        waits
    }

    /// Answers or delays an operation that the server's pause does not allow now. Returns false if it
    /// is to be sent.
    pub(super) fn answer_in_pause(&mut self, number: u64, server: ServerId, now: Moment) -> bool {
        if self.await_first_pauses(number, now) {
            return true;
        }
        let (Some(Server { pause, .. }), Some(pending)) =
            (self.servers.all.get_mut(&server), self.pending.get(&number))
        else {
            return false;
        };
        match (pause.phase, &pending.operation) {
            (PausePhase::Running { ends, .. }, _) => self.answer_until(number, ends, now),
            (
                PausePhase::Flushed,
                Operation::Request(Request::Attempt { .. } | Request::Extend { .. }),
            ) => {
                pause.phase = PausePhase::Over;
                self.servers.send_pause_step(server, PauseStep::Rewrite, now);
                false
            }
            (PausePhase::Refused | PausePhase::Asking { .. }, Operation::Request(request)) => {
                // A renewal waits, too: without a pause, it would not restore its lease.
                let is_awaited = !matches!(
                    request,
                    Request::Inspect { .. } | Request::Follow { .. } | Request::Waiters { .. }
                );
                if pause.phase == PausePhase::Refused {
                    pause.phase = PausePhase::Asking { is_awaited };
                    self.servers.send_pause_step(server, PauseStep::Ask, now);
                }
                self.waiting.extend(is_awaited.then_some(number));
                is_awaited
            }
            _ => false,
        }
    }

    /// As [`answer_in_pause`](Self::answer_in_pause), in a pause that should end at `pause_ends`.
    fn answer_until(&mut self, number: u64, pause_ends: Moment, now: Moment) -> bool {
        let Some(pending) = self.pending.get(&number) else { return false };
        let ends = pause_ends.max(now) + CONFIRM_TIME;
        let may_grant = match &pending.operation {
            Operation::Request(Request::Attempt { claim, .. }) => !claim.is_marker,
            operation => matches!(operation, Operation::Request(Request::Poll { .. })),
        };
        if may_grant && now > pause_ends + PAUSE_END_GRACE {
            // The server has not confirmed the pause's end, so the operation waits as for any response.
            if now < pending.times.deadline {
                self.delayed.insert((ends.min(pending.times.deadline), number));
            } else {
                let error = Error::unavailable("the server did not answer in time");
                self.handle_reply(number, ConnectionId::NONE, Err(error), now);
            }
            return true;
        }
        // With no time left for a lease, a message about a grant only leads to another poll.
        let obstacle = Obstacle::Pause(ends);
        let queued = Answer::Queued { ticket: None, poll_at: ends, granted_until: now, obstacle };
        let response = match &pending.operation {
            Operation::Request(Request::Attempt { queue, .. }) if may_grant => queue
                .then_some(Response::Attempt(queued))
                .ok_or_else(|| pause_error(ends.since(now))),
            Operation::Request(Request::Poll { claims }) => {
                Ok(Response::Poll(vec![queued; claims.len()]))
            }
            Operation::Admit { .. } => Ok(Response::Done),
            // A short pause counts as connecting, if that fails no call. So it rarely falls into an
            // acquire, which the program may cancel early.
            Operation::Connect
                if matches!(pending.reply_to, Some(ReplyTo::Caller(_)))
                    && ends < pending.times.deadline.min(now + AWAITED_PAUSE) =>
            {
                self.delayed.insert((ends, number));
                return true;
            }
            _ => return false,
        };
        if let Some(ReplyTo::Caller(id)) =
            self.pending.remove(&number).and_then(|pending| pending.reply_to)
        {
            self.respond(id, response);
        }
        true
    }
}
