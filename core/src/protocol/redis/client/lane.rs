//! The Redis [`Lane`], a caller's own connection, and the protocol's side of [`LaneSource`].

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::servers::{KnownScripts, NameProof, is_same_server, moved, why_broken};
use super::sets::may_refuse_set;
use super::sweep::SWEEP_INTERVAL;
use super::{Operation, RedisProtocol};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::ids::{ListenerId, ServerId};
use crate::base::log::log;
use crate::base::unhashed::Unhashed;
use crate::protocol::lane::{
    Closing, Connected, Lane, LaneEnd, LaneEvent, LaneGroup, LaneReport, LaneSource, Ticket,
};
use crate::protocol::redis::connection::{
    self, ConnectionState, Event, Times, Undo, UnusableReason, timed_out,
};
use crate::protocol::redis::errors::{is_out_of_memory, taken_over};
use crate::protocol::redis::protocol::{CommandBuilder, PushMode};
use crate::protocol::redis::replies::{Exchange, read_attempt, read_release};
use crate::protocol::redis::resp::Reply;
use crate::protocol::{
    Answer, Claim, ConnectionId, Dial, ENGINE, Failure, Request, RequestId, Response, Signal,
    unparsable_reply,
};

#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct RedisLane {
    connection: ConnectionState<Sent>,
    commands: CommandBuilder,
    /// How the shared connection is notified of grants.
    mode: PushMode,
    scripts: KnownScripts,
    /// The server's name in error messages; set only if the connection has no TLS.
    plain_name: Option<String>,
    connect_timeout: Duration,
    is_cluster_node: bool,
    /// Whether a replica may take over from the server.
    has_replicas: bool,
    /// Whether the proof of `name_proof.rs` was still open when the lane began.
    needs_name_proof: bool,
    has_reported_unusable: bool,
    /// When an attempt is reported next, so that the server is swept (`sweep.rs`).
    next_sweep: Unhashed<Moment>,
    /// The events that `poll_event` has not returned yet.
    events: VecDeque<LaneEvent>,
}

/// The request that a reply on a lane belongs to.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
enum Sent {
    Login,
    Attempt { id: RequestId, claim: Arc<Claim>, queue: bool, sent: Moment },
    Release { id: RequestId, claim: Arc<Claim> },
    Withdrawal { id: RequestId },
}

impl RedisLane {
    fn report(&mut self, report: LaneReport) {
        self.events.push_back(LaneEvent::Report(report));
    }

    fn handle_reply(&mut self, sent: Sent, reply: Result<Reply>, now: Moment) -> Option<LaneEvent> {
        let is_redirect = reply.as_ref().is_err_and(|error| error.elsewhere().is_some());
        if self.is_cluster_node && !is_redirect && reply.as_ref().is_err_and(Error::is_retryable) {
            self.report(LaneReport::Failed);
        }
        Some(match sent {
            Sent::Login => {
                self.handle_identity(reply);
                return None;
            }
            // The shared connection can make room on a full server.
            Sent::Attempt { id, claim, queue, .. }
                if is_redirect || reply.as_ref().is_err_and(is_out_of_memory) =>
            {
                redirect(id, &claim, queue)
            }
            Sent::Attempt { id, claim, queue, sent } => {
                if self.commands.may_evict && *self.next_sweep <= now {
                    *self.next_sweep = now + SWEEP_INTERVAL;
                    self.report(LaneReport::Attempted(claim.name.clone()));
                }
                if let Err(error) = &reply
                    && claim.further_claims.is_some()
                    && may_refuse_set(error)
                {
                    self.report(LaneReport::RefusedSet);
                    if !error.is_ambiguous() {
                        return Some(redirect(id, &claim, queue));
                    }
                }
                let exchange = Exchange::new(sent, now, self.mode, sent.nanos());
                let answer = reply.and_then(|reply| read_attempt(&claim, exchange, &reply));
                if self.is_cluster_node
                    && matches!(answer, Ok(Response::Attempt(Answer::Queued { .. })))
                {
                    self.report(LaneReport::Waiting(claim.name.clone()));
                }
                LaneEvent::Response(id, answer)
            }
            Sent::Release { id, claim } => match reply {
                Err(error) if error.is_ambiguous() => {
                    LaneEvent::Redirect(id, Request::RetryRelease { claim })
                }
                _ if is_redirect => LaneEvent::Redirect(id, Request::Release { claim }),
                reply => {
                    let released = reply.and_then(|reply| read_release(&reply));
                    if released.is_ok() && self.has_replicas {
                        self.report(LaneReport::Released(claim));
                    }
                    LaneEvent::Response(id, released.map(Response::Released))
                }
            },
            Sent::Withdrawal { id } => LaneEvent::Response(id, reply.map(|_| Response::Done)),
        })
    }

    /// Ends the lane, unless its login has found the shared connection's server.
    fn handle_identity(&mut self, reply: Result<Reply>) {
        match reply
            .and_then(|reply| is_same_server(&reply).ok_or_else(|| unparsable_reply("a login")))
        {
            Ok(true) => {}
            Ok(false) => {
                self.report(LaneReport::OtherServer);
                self.connection.end(moved().why);
            }
            Err(error) => self.connection.end(error),
        }
    }

    fn message(&mut self, payload: &[u8]) -> Option<LaneEvent> {
        let message = self.commands.read_message(payload)?;
        if let (true, Signal::Granted { name, .. }) = (message.others_may_enter, &message.signal) {
            self.report(LaneReport::Shared(name.as_str().into()));
        }
        Some(LaneEvent::Signal(message.signal))
    }

    /// Returns a report that the lane is unusable, if one is due, and otherwise `then`. The report
    /// precedes the response that caused it, so that a retry uses another connection.
    #[inline]
    fn report_unusable(&mut self, then: Option<LaneEvent>) -> Option<LaneEvent> {
        let Some(reason) =
            self.connection.unusable_reason().filter(|_| !self.has_reported_unusable)
        else {
            return then;
        };
        self.has_reported_unusable = true;
        if let Some(then) = then {
            self.events.push_front(then);
        }
        let why = self.connection.why_unusable().unwrap_or_else(timed_out);
        Some(LaneEvent::Report(LaneReport::Unusable(LaneEnd { why, how: closing_for(reason) })))
    }
}

/// Leaves an attempt to the shared connection. Its grant goes to the engine, as the lane may be
/// subscribed at another server.
fn redirect(id: RequestId, claim: &Claim, queue: bool) -> LaneEvent {
    let claim = Arc::new(Claim { listener: ENGINE, ..claim.clone() });
    LaneEvent::Redirect(id, Request::Attempt { claim, queue })
}

/// Returns how lanes close when their server becomes unusable for this reason.
pub(super) fn closing_for(reason: UnusableReason) -> Closing {
    if reason.keeps_subscription() { Closing::KeepSubscription } else { Closing::Finish }
}

impl Lane for RedisLane {
    fn submit(&mut self, id: RequestId, request: Request, deadline: Moment, now: Moment) -> Ticket {
        let (call, sent) = match request {
            // The shared connection may yet prove that one script can take the set.
            Request::Attempt { claim, queue }
                if self.needs_name_proof && claim.further_claims.is_some() =>
            {
                self.events.push_back(redirect(id, &claim, queue));
                return 0;
            }
            // The shared connection has the error for a server that can't keep a lock.
            Request::Attempt { claim, queue } if !self.commands.refuses(&claim) => (
                self.commands.acquire(&claim, queue, self.mode),
                Sent::Attempt { id, claim, queue, sent: now },
            ),
            Request::Release { claim } => {
                (self.commands.release(&claim), Sent::Release { id, claim })
            }
            other => {
                self.events.push_back(LaneEvent::Redirect(id, other));
                return 0;
            }
        };
        let call = self.scripts.with_source_once(self.commands.guard(call));
        self.connection.call(call, Times { sent: now, deadline }, sent).0
    }

    fn cancel(&mut self, ticket: Ticket, now: Moment) {
        self.connection.abandon(Some(connection::RequestId(ticket)), now, |sent| {
            let Sent::Attempt { id, claim, .. } = sent else { return None };
            let call =
                self.scripts.with_source_once(self.commands.guard(self.commands.cancel(&claim)));
            let deadline = super::withdrawal_deadline(&claim, now);
            Some(Undo { call, deadline, reply_receiver: Sent::Withdrawal { id } })
        });
    }

    fn subscribe(&mut self, listener: ListenerId, now: Moment) {
        let times = Times { sent: now, deadline: now + self.connect_timeout };
        self.connection.subscribe(&self.commands.subscriptions(listener), times);
    }

    fn receive(&mut self, bytes: &mut &[u8]) {
        // Reading from a slice fails only if it is empty.
        drop(self.connection.receive(bytes));
    }

    fn transmit(&mut self, out: &mut Vec<u8>) {
        self.connection.bundle();
        let bytes = self.connection.to_write();
        if !bytes.is_empty() {
            out.extend_from_slice(bytes);
            self.connection.written(bytes.len());
        }
    }

    fn broken(&mut self, failure: Failure) {
        let why = why_broken(&self.connection, failure, self.plain_name.as_deref());
        self.connection.end(why);
    }

    fn end(&mut self, why: Error) {
        self.connection.end(why);
    }

    fn expire(&mut self, now: Moment) {
        for sent in self.connection.expire(now) {
            let event = self.handle_reply(sent, Err(timed_out()), now);
            self.events.extend(event);
        }
    }

    fn poll_event(&mut self, now: Moment) -> Option<LaneEvent> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return self.report_unusable(Some(event));
            }
            let Some(event) = self.connection.next_event() else {
                return self.report_unusable(None);
            };
            self.connection.measure_round_trip(now);
            let event = match event {
                Event::Answer(sent, reply) => self.handle_reply(sent, reply, now),
                Event::Message(payload) => self.message(&payload),
                Event::Subscribed => Some(LaneEvent::Subscribed),
                Event::NotSubscribed(error) => {
                    log!(debug, "a connection can't subscribe to messages: {error}");
                    None
                }
                Event::SlotMoved => Some(LaneEvent::Report(LaneReport::Moved)),
                Event::Flushed => None,
            };
            // Reports go first, as they may change where a retry is sent.
            match event {
                Some(event) if self.events.is_empty() => return self.report_unusable(Some(event)),
                event => self.events.extend(event),
            }
        }
    }

    fn poll_timeout(&self) -> Moment {
        self.connection.next_deadline()
    }

    fn next_silence_check(&self) -> Moment {
        self.connection.next_silence_check()
    }

    fn is_busy(&self) -> bool {
        self.connection.is_busy()
    }

    fn needs_reset(&self) -> bool {
        self.connection.needs_reset()
    }

    fn is_usable(&self) -> bool {
        self.connection.is_usable()
    }

    fn has_ended(&self) -> bool {
        self.connection.why_ended().is_some()
    }
}

impl RedisProtocol {
    fn new_lane(&self, group: LaneGroup, socket: Connected, now: Moment) -> Result<RedisLane> {
        let number = self.servers.server_of_group(group).ok_or_else(taken_over)?;
        let server = self.servers.all.get(&number).ok_or_else(|| unparsable_reply("a lane"))?;
        let config = &self.servers.config;
        let times = Times { sent: now, deadline: now + config.connect_timeout };
        let mut connection = self.servers.log_in(number, socket, true, times, Sent::Login)?;
        connection.expect_known_primary();
        Ok(RedisLane {
            connection,
            commands: server.commands.clone(),
            mode: server.mode,
            scripts: server.scripts.clone(),
            plain_name: (!config.has_tls()).then(|| server.name.clone()),
            connect_timeout: config.connect_timeout,
            is_cluster_node: number != ServerId::ONLY,
            has_replicas: self.topology.has_replicas(),
            needs_name_proof: server.name_proof != NameProof::Settled,
            has_reported_unusable: false,
            next_sweep: Unhashed(now),
            events: VecDeque::new(),
        })
    }
}

impl LaneSource for RedisProtocol {
    fn group(&mut self, lock: Option<&str>) -> Option<LaneGroup> {
        let server = self.topology.known_server(lock)?;
        self.servers.lane_group(server)
    }

    fn dial(&self, group: LaneGroup, now: Moment) -> Option<Dial> {
        let server =
            self.servers.server_of_group(group).filter(|&server| self.servers.is_open(server))?;
        self.servers.dial(server, now + self.servers.config.connect_timeout)
    }

    fn next_connection(&mut self) -> ConnectionId {
        self.servers.next_connection()
    }

    fn open(&self, group: LaneGroup, socket: Connected, now: Moment) -> Result<Box<dyn Lane>> {
        Ok(Box::new(self.new_lane(group, socket, now)?))
    }

    fn delivers_grants(&self, group: LaneGroup) -> bool {
        let server =
            self.servers.server_of_group(group).and_then(|number| self.servers.all.get(&number));
        server.is_some_and(|server| {
            server.link.is_some() && !server.resp2 && server.mode != PushMode::None
        })
    }

    fn report(&mut self, group: LaneGroup, report: LaneReport, now: Moment) {
        let times = Times { sent: now, deadline: now + self.servers.config.connect_timeout };
        match (report, self.servers.server_of_group(group)) {
            (LaneReport::Released(claim), _) => self.recent_releases.note(&claim, now),
            (LaneReport::Shared(name), _) => self.begin(None, Operation::Admit { name }, times),
            (_, None) => {}
            (LaneReport::Waiting(name), Some(server)) => {
                self.servers.watch_slot(server, &name, times);
            }
            (LaneReport::Attempted(name), Some(server)) => self.sweep(server, &name, false, now),
            (LaneReport::OtherServer, Some(server)) => self.servers.follow_move(server, now),
            (LaneReport::Moved, Some(server)) => self.servers.note_moved_slot(server),
            (LaneReport::RefusedSet, Some(server)) => self.servers.stop_sets(server),
            (LaneReport::Failed, Some(server)) => {
                if let Some(cluster) = self.topology.cluster_mut() {
                    cluster.note_silence(server, now);
                }
            }
            (LaneReport::Unusable(end), Some(server)) => {
                self.topology.suspect_primary();
                self.servers.distrust(server, end, now);
                self.open(server, now);
            }
        }
    }
}
