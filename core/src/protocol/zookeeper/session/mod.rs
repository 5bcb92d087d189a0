//! A session with an ensemble: it outlives connections, and owns all our nodes in queues. One task
//! per session connects, moves the bytes, and keeps the session alive.
//!
//! # How long a lease is valid
//!
//! The leader expires a session, and so frees its locks, when it has seen no activity of the
//! session for the timeout *T*. The leader learns of activity late: a follower reports it only
//! twice per tick, and keeps replying for some time after it was cut off. So a reply alone proves
//! nothing. The client relies on two facts:
//!
//! - A successful quorum request ([`Request::needs_quorum`]) has reached the leader, and so has
//!   everything that the follower reported before it on the same connection.
//! - The client sends something on each connection at least every *T* / 4 (`SILENCE_DIVISOR` in
//!   `task`), or opens a new one, which the leader itself confirms. And *T* is at least two ticks,
//!   so a follower reports at least every *T* / 4.
//!
//! When such a request was sent, the last activity that the leader knew of was therefore at most
//! *T* / 2 old, and the session lasts for at least another *T* / 2. A lease is valid for that long.
//! Only on a new connection with a slow handshake may that activity be older ([`HandshakeTimes`]).
//!
//! A follower reports only when the leader asks, so that needs a leader that runs. Each heartbeat
//! therefore goes through the leader, and a connection is replaced if a reply takes *T* / 3. So a
//! connection outlasts no pause of the leader in which the session could have run out.
//!
//! The only clock here is [`tasks::now`], the time of the driver's current call. Bytes leave after
//! that time, and arrived before it. So a request's `sent` is too early and a handshake's `replied`
//! too late, and both errors only shorten a lease. Bytes that still wait for the driver don't end a
//! silence (`Silence` in `task`).

mod connect;
mod task;

use std::sync::Arc;
use std::time::Duration;

use rustc_hash::FxHashMap;
use tokio::sync::{Notify, oneshot};

use super::acl::NodeAcl;
use super::connection::{ConnectionState, Ticket};
use super::ensemble::Ensemble;
use super::fence::{self, FenceOffset};
use super::names::fence_node;
use super::protocol::{Code, Reply, Request};
use super::queue::Queue;
use super::quota::ReservedBytes;
use crate::base::clock::{Moment, valid_until};
use crate::base::error::Error;
use crate::base::sync::{Mutex, MutexGuard};
use crate::base::token::Token;
use crate::protocol::tasks;

/// The number of heartbeats per session timeout.
const HEARTBEATS: u32 = 6;

/// Why a request has no reply.
#[derive(Clone, Debug)]
pub(super) enum Failure {
    /// The server refused.
    Refused(Code),
    /// The connection broke. The request may have been carried out.
    Lost,
    /// There was no connection, for this reason. Nothing was sent.
    NotSent(Error),
    /// The session has ended, and with it every node that belonged to it.
    Ended,
}

type Response = Result<Reply, Failure>;

/// An event of a session.
#[derive(Debug)]
pub(super) enum SessionEvent {
    /// The session continues on a new connection.
    Reconnected,
    /// The connection was lost, and its watches with it.
    ConnectionLost,
    /// The session has ended.
    Ended,
    /// A watched node has changed, or is gone.
    Changed { reason: WatchReason, deleted: bool },
    /// A heartbeat interval has passed.
    Tick,
}

/// Why a node is watched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WatchReason {
    /// The node is ahead of one of this client's waiters, in the queue of this lock.
    Ahead(Arc<str>),
    /// The node belongs to the lease with this token.
    Own(Token),
}

pub(super) struct Session {
    ensemble: Arc<Ensemble>,
    /// The TTL from which the session's timeout is computed.
    pub(super) ttl_ms: u64,
    /// The session timeout that the client requests, in ms.
    requested_timeout_ms: u64,
    state: Mutex<State>,
    /// Wakes the session's task, when there are bytes to write or a caller needs a connection.
    work: Notify,
    /// Notified when connecting has succeeded or failed.
    connection_changed: Notify,
    pub(super) acl: NodeAcl,
    pub(super) fences: FenceOffset,
    fence_node: String,
    /// The bytes of the session's quota that claims have reserved.
    pub(super) reserved: ReservedBytes,
}

struct State {
    ticket: Ticket,
    timeout: Duration,
    newest: i64,
    connection: Option<ConnectionState<oneshot::Sender<Response>>>,
    /// The number of connections so far.
    connection_count: u64,
    /// Until when the session, and so each of its leases, is certainly valid.
    valid_until: Moment,
    watches: FxHashMap<String, Vec<WatchReason>>,
    /// The fence offset, while a watch on the fence node guarantees that it is current.
    fence_offset: Option<i64>,
    /// The fence offset before its last change, and the newest transaction that it was current for.
    former_offset: Option<(i64, i64)>,
    /// How many rounds of connecting have failed. `last_failure` has the last error.
    failures: u64,
    last_failure: Option<Error>,
    /// Whether a server may serve soon: in the last round, one accepted the connection or was slow.
    may_serve_soon: bool,
    used: Moment,
    /// When the last connection was lost.
    disconnected_at: Moment,
    /// The index of the connected server.
    server: usize,
    /// The index of the last server that was asked to resume the session.
    last_resumed_on: Option<usize>,
    handshake_times: HandshakeTimes,
    /// When a server last replied.
    replied: Moment,
    ended: bool,
    closing: bool,
}

/// The times of a connection's handshake. The leader saw the session at some time in between.
#[derive(Clone, Copy)]
struct HandshakeTimes {
    sent: Moment,
    replied: Moment,
}

impl HandshakeTimes {
    /// Returns until when leases are valid, after a successful quorum request that was sent at
    /// `sent`.
    fn lease_end(self, sent: Moment, timeout: Duration) -> Moment {
        let until = valid_until(sent, timeout / 2);
        // After half a timeout, the leader knows of activity that is newer than the handshake.
        let is_settled = sent > self.replied + timeout / 2;
        if is_settled { until } else { until.min(valid_until(self.sent, timeout)) }
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").field("ensemble", &self.ensemble).finish_non_exhaustive()
    }
}

/// A request in flight.
pub(super) struct PendingReply(Result<oneshot::Receiver<Response>, Failure>);

impl PendingReply {
    pub(super) async fn reply(self) -> Response {
        // A dropped sender means that the connection was lost.
        self.0?.await.unwrap_or(Err(Failure::Lost))
    }
}

impl Session {
    /// Creates a session for locks with this TTL. The caller has to spawn its task.
    pub(super) fn new(ensemble: Arc<Ensemble>, ttl_ms: u64) -> Self {
        // If the process is killed, the server counts from the last heartbeat, which is half an
        // interval old on average. Shorten the timeout by that much.
        let requested_timeout_ms = ttl_ms - ttl_ms / u64::from(2 * HEARTBEATS);
        let state = State {
            ticket: Ticket::default(),
            timeout: Duration::from_millis(requested_timeout_ms),
            newest: 0,
            connection: None,
            connection_count: 0,
            valid_until: Moment::PAST,
            watches: FxHashMap::default(),
            fence_offset: None,
            former_offset: None,
            failures: 0,
            last_failure: None,
            may_serve_soon: false,
            used: tasks::now(),
            disconnected_at: tasks::now(),
            server: 0,
            last_resumed_on: None,
            handshake_times: HandshakeTimes { sent: tasks::now(), replied: tasks::now() },
            replied: tasks::now(),
            ended: false,
            closing: false,
        };
        let (work, connection_changed) = (Notify::new(), Notify::new());
        let (fences, fence_node) = (FenceOffset::default(), fence_node(&ensemble.url.chroot));
        let (state, reserved) = (Mutex::new(state), ReservedBytes::default());
        Self {
            acl: NodeAcl::new(&ensemble.url),
            ensemble,
            ttl_ms,
            requested_timeout_ms,
            state,
            work,
            connection_changed,
            fences,
            fence_node,
            reserved,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.state().ended
    }

    /// The time since 1970.
    pub(super) fn unix_time(&self) -> Duration {
        (self.ensemble.unix_time)()
    }

    /// Returns the fence offset, if it is known to be unchanged. A server delivers a watch event
    /// before it replies to later requests.
    pub(super) fn fence_offset(&self) -> Option<i64> {
        self.state().fence_offset
    }

    /// Whether a fence offset, which was current when a node was requested, still was when the
    /// transaction `created` made that node.
    pub(super) fn had_fence_offset(&self, offset: i64, created: i64) -> bool {
        let state = self.state();
        state.fence_offset == Some(offset)
            || state.former_offset.is_some_and(|(former, last)| former == offset && created <= last)
    }

    /// Whether connecting is worth retrying soon, as during a leader election or a server's start.
    pub(super) fn may_serve_soon(&self) -> bool {
        self.state().may_serve_soon
    }

    /// Returns the last connection error, if the session has no connection.
    pub(super) fn last_connection_error(&self) -> Option<Error> {
        let state = self.state();
        state.last_failure.clone().filter(|_| state.connection.is_none())
    }

    /// Waits until the session has ended.
    pub(super) async fn closed(&self) {
        while !matches!(self.connected().await, Err(Failure::Ended)) {
            self.connection_changed.notified().await;
        }
    }

    /// Waits until the session has a connection or has ended, without hurrying its attempts.
    pub(super) async fn reconnected(&self) {
        loop {
            // `notify_waiters` reaches this future from its creation on.
            let connection_changed = self.connection_changed.notified();
            if self.has_ended() || self.state().connection.is_some() {
                return;
            }
            connection_changed.await;
        }
    }

    pub(super) fn mark_used(&self) {
        self.state().used = tasks::now();
    }

    pub(super) fn unused_for(&self) -> Duration {
        tasks::now().since(self.state().used)
    }

    /// Returns the id of the newest transaction that a server has reported.
    pub(super) fn newest_zxid(&self) -> i64 {
        let state = self.state();
        state.connection.as_ref().map_or(state.newest, |connection| connection.newest)
    }

    /// Returns until when the session's leases are certainly valid.
    pub(super) fn valid_until(&self) -> Moment {
        self.state().valid_until
    }

    /// Returns how long a lease lasts without a further reply from the ensemble.
    pub(super) fn lease_time(&self) -> Duration {
        self.state().timeout / 2
    }

    /// Waits for a connection.
    pub(super) async fn connected(&self) -> Result<(), Failure> {
        let failures = self.state().failures;
        self.work.notify_one();
        loop {
            let connection_changed = self.connection_changed.notified();
            tokio::pin!(connection_changed);
            // Register before the check, so that no notification in between is missed.
            connection_changed.as_mut().enable();
            {
                let state = self.state();
                if state.ended {
                    return Err(Failure::Ended);
                }
                if state.connection.is_some() {
                    return Ok(());
                }
                if let Some(failure) =
                    state.last_failure.as_ref().filter(|_| state.failures > failures)
                {
                    return Err(Failure::NotSent(failure.clone()));
                }
            }
            connection_changed.await;
        }
    }

    /// Sends a request. Several that are sent without an `await` in between go out together.
    pub(super) fn send(&self, request: Request) -> PendingReply {
        let mut state = self.state();
        if state.ended {
            return PendingReply(Err(Failure::Ended));
        }
        let Some(connection) = &mut state.connection else {
            let broken = || Error::unavailable("the connection to ZooKeeper was lost");
            let why = state.last_failure.clone().unwrap_or_else(broken);
            return PendingReply(Err(Failure::NotSent(why)));
        };
        let (send, receive) = oneshot::channel();
        connection.send(request, send, tasks::now());
        drop(state);
        self.work.notify_one();
        PendingReply(Ok(receive))
    }

    /// As [`send`](Self::send), once there is a connection; waits for the reply.
    pub(super) async fn request(&self, request: Request) -> Response {
        self.connected().await?;
        self.send(request).reply().await
    }

    /// Sets a one-time watch on a node. Returns `None` if the same watch is already set or requested.
    /// If the node is already gone, the session reports that as a deletion.
    pub(super) fn watch(&self, path: &str, reason: WatchReason) -> Option<PendingReply> {
        let mut state = self.state();
        // Without a connection, nothing is sent, and so nothing is watched.
        if state.connection.is_some() {
            let watched = state.watches.entry(path.to_owned()).or_default();
            if watched.contains(&reason) {
                return None;
            }
            watched.push(reason);
        }
        drop(state);
        // Use `Read`, not `Exists`, which would leave a watch behind if the node is gone.
        Some(self.send(Request::Read { path: path.to_owned(), watch: true }))
    }

    /// Forgets a watch that could not be set.
    pub(super) fn forget_watch(&self, path: &str) {
        self.state().watches.remove(path);
    }

    /// Ends the session, with all its nodes, if a server can be reached.
    pub(super) fn close(&self) {
        let mut state = self.state();
        state.closing = true;
        if let Some(connection) = &mut state.connection {
            connection.send(Request::Close, oneshot::channel().0, tasks::now());
        }
        drop(state);
        self.work.notify_one();
    }

    /// Reads the queue of the lock at this path. A follower may not show the latest writes of
    /// other sessions yet, which is enough for a claim that watches the nodes ahead of its own.
    pub(super) async fn queue(&self, lock: &str) -> Result<Queue, Failure> {
        self.read_queue(self.request(Request::Children(lock.to_owned())).await)
    }

    /// As [`queue`](Self::queue), with every write that was completed before this call.
    pub(super) async fn current_queue(&self, lock: &str) -> Result<Queue, Failure> {
        self.read_queue(self.current_children(lock).await)
    }

    /// Lists the nodes under a path, once the server has caught up with the leader.
    pub(super) async fn current_children(&self, path: &str) -> Response {
        self.connected().await?;
        // The requests are pipelined, as the server executes them in order.
        let synced = self.send(Request::Sync(path.to_owned()));
        let children = self.send(Request::Children(path.to_owned()));
        synced.reply().await?;
        children.reply().await
    }

    pub(super) fn read_queue(&self, children: Response) -> Result<Queue, Failure> {
        let nodes = match children {
            Ok(Reply::Children(nodes)) => nodes,
            // The lock's container node does not exist, as the lock has not been used lately.
            Ok(_) | Err(Failure::Refused(Code::NO_NODE)) => Vec::new(),
            Err(failure) => return Err(failure),
        };
        Ok(Queue::new(self.ensemble.url.layout, nodes))
    }

    /// Checks these nodes by a quorum request, which also renews all leases of the session. Returns
    /// `None` for each node that is still usable, and an error code for the others.
    pub(super) async fn confirm(&self, paths: &[String]) -> Result<Vec<Option<Code>>, Failure> {
        self.connected().await?;
        let mut refused = vec![None; paths.len()];
        // The requests are pipelined, as the server executes them in order.
        let request = |(first, check)| (first, self.send(check));
        let sent: Vec<_> = Request::checks(paths).into_iter().map(request).collect();
        let mut unknown = Vec::new();
        let ends = sent.iter().skip(1).map(|(first, _)| *first).chain([paths.len()]);
        for (end, (first, sent)) in ends.collect::<Vec<_>>().into_iter().zip(sent) {
            match sent.reply().await? {
                Reply::Checked(None) => {}
                Reply::Checked(Some((place, code))) if first + place < end => {
                    refused[first + place] = Some(code);
                    unknown.extend(first + place + 1..end);
                }
                _ => return Err(Failure::Lost),
            }
        }
        // Nodes after a missing one were not checked. A plain read is enough for them: the server
        // has caught up with the quorum, and a claim's node never comes back, so one that exists
        // now existed then.
        let look = |place: usize| (place, self.send(Request::Exists(paths[place].clone())));
        for (place, sent) in unknown.into_iter().map(look).collect::<Vec<_>>() {
            match sent.reply().await {
                Ok(_) => {}
                Err(Failure::Refused(code)) => refused[place] = Some(code),
                Err(failure) => return Err(failure),
            }
        }
        Ok(refused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_handshake_shortens_the_lease() {
        let at = |ms: u64| Moment::from_nanos(ms * 1_000_000);
        let timeout = Duration::from_secs(10);
        let (quick, slow) = (
            HandshakeTimes { sent: at(999), replied: at(1_000) },
            HandshakeTimes { sent: at(1_000), replied: at(3_000) },
        );
        for sent in [1_000, 5_000, 9_000].map(at) {
            let half = valid_until(sent, timeout / 2);
            assert!(half.since(quick.lease_end(sent, timeout)) <= Duration::from_millis(1));
        }
        // The leader may have counted from 1,000 ms on, and not have learned of any later activity.
        assert_eq!(slow.lease_end(at(7_000), timeout), valid_until(at(1_000), timeout));
        assert_eq!(slow.lease_end(at(8_001), timeout), valid_until(at(8_001), timeout / 2));
    }
}
