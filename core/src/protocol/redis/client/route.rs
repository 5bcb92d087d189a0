//! Routes each operation to the server that has its lock: the only one, the primary that Sentinels
//! name, or a cluster node. The client detects the topology from the hosts in its URL.

use std::sync::Arc;
use std::time::Duration;

use super::config::Config;
use super::discovery::{Query, QueryResult};
use super::sentinels::{SentinelOutcome, Sentinels};
use super::slot_map::{Changes, Cluster, RefreshOutcome, Tags};
use super::{Operation, RedisProtocol};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Redirect, Result};
use crate::base::ids::{ConnectionId, ServerId};
use crate::base::log::log;
use crate::base::url::Host;
use crate::protocol::redis::errors::{self, no_server, taken_over};
use crate::protocol::redis::server_info::Kind;
use crate::protocol::{Address, Event, Scope, Signal};

/// The first pause before a retry for a lock that is migrating. It doubles up to `MAX_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_millis(100);
/// After this many redirects, each further retry pauses first.
const MAX_QUICK_REDIRECTS: u32 = 4;

/// The routing state of one operation.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) struct Route {
    /// The server that the operation was sent to, or waits for.
    pub(super) server: Option<ServerId>,
    /// The node that an `ASK` redirect named. The call to it has to follow `ASKING`.
    pub(super) target: Option<ServerId>,
    /// Whether the lock's keys are on two servers, so that a call may use only one key.
    pub(super) is_split: bool,
    redirects: u32,
    pause: Duration,
    /// The error of the last try. It is reported at the deadline, as it says more than a timeout.
    pub(super) failure: Option<Error>,
}

impl Default for Route {
    fn default() -> Self {
        Self {
            server: None,
            target: None,
            is_split: false,
            redirects: 0,
            pause: FIRST_PAUSE,
            failure: None,
        }
    }
}

/// How to send a call while the lock's slot is migrating.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct MigrationFlags {
    pub(super) is_split: bool,
    pub(super) asking: bool,
}

impl Route {
    pub(super) fn migration_flags(&self) -> MigrationFlags {
        MigrationFlags { is_split: self.is_split, asking: self.target.is_some() }
    }
}

/// How a client's servers are organized.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) enum Topology {
    /// The single server that the URL names. Its number is 0.
    One,
    /// The URL names several hosts, whose kind is not known yet. `left` counts the outstanding
    /// queries, and `failure` is the most helpful error so far.
    Unknown {
        left: usize,
        failure: Option<Error>,
    },
    /// A primary that Sentinels name. Its number is 0.
    Sentinels(Box<Sentinels>),
    Cluster(Box<Cluster>),
}

impl Topology {
    pub(super) fn new(config: &Arc<Config>) -> Self {
        if config.url.sentinel.is_some() {
            Self::Sentinels(Box::new(Sentinels::new(config)))
        } else if config.url.cluster {
            Self::Cluster(Box::new(Cluster::new(config.clone())))
        } else if config.hosts().len() > 1 {
            Self::Unknown { left: 0, failure: None }
        } else {
            Self::One
        }
    }

    pub(super) fn cluster(&self) -> Option<&Cluster> {
        match self {
            Self::Cluster(cluster) => Some(cluster),
            _ => None,
        }
    }

    pub(super) fn cluster_mut(&mut self) -> Option<&mut Cluster> {
        match self {
            Self::Cluster(cluster) => Some(cluster),
            _ => None,
        }
    }

    /// Whether a server may be replaced by one of its replicas, as far as we know.
    pub(super) fn has_replicas(&self) -> bool {
        matches!(self, Self::Sentinels(_) | Self::Cluster(_))
    }

    pub(super) fn has_sentinels(&self) -> bool {
        matches!(self, Self::Sentinels(_))
    }

    /// Returns the server of a lock, or the only server, if that is known without a query.
    pub(super) fn known_server(&self, lock: Option<&str>) -> Option<ServerId> {
        match self {
            Self::One | Self::Sentinels(_) => Some(ServerId::ONLY),
            Self::Unknown { .. } => None,
            Self::Cluster(cluster) => {
                cluster.known_server(lock?).filter(|_| cluster.is_known(lock))
            }
        }
    }

    /// Makes the next connection query the Sentinels first, if there are any.
    pub(super) fn suspect_primary(&mut self) {
        if let Self::Sentinels(sentinels) = self {
            sentinels.mark_suspect();
        }
    }

    /// Returns when the topology's next timer is due.
    pub(super) fn next(&self) -> Moment {
        match self {
            Self::One | Self::Unknown { .. } => Moment::NEVER,
            Self::Sentinels(sentinels) => sentinels.next(),
            Self::Cluster(cluster) => cluster.next(),
        }
    }
}

/// Whether a node's error calls for new slot maps, as its replica may take over. A node that refuses
/// the login is alive, and the others would refuse it, too.
fn may_fail_over(error: &Error) -> bool {
    error.is_retryable() && error.kind() != ErrorKind::Denied
}

impl RedisProtocol {
    /// Returns the open server for an operation; `None` if it has to wait for discovery or a
    /// connection.
    pub(super) fn server_for(&mut self, request: u64, now: Moment) -> Result<Option<ServerId>> {
        let Some(pending) = self.pending.get(&request) else { return Ok(None) };
        let deadline = pending.times.deadline;
        let chosen = match pending.operation {
            Operation::Command { server, .. } => Some(server),
            _ => pending.route.target,
        };
        let server = match (&mut self.topology, chosen, pending.operation.lock()) {
            (_, Some(target), _) => target,
            (Topology::One | Topology::Sentinels(_), ..) => ServerId::ONLY,
            (Topology::Unknown { .. }, ..) => {
                self.detect_topology(deadline, now);
                return Ok(None);
            }
            (Topology::Cluster(_), ..) if self.servers.config.hosts().is_empty() => {
                return Err(errors::unsupported_socket());
            }
            (Topology::Cluster(cluster), _, lock) if !cluster.is_known(lock) => {
                cluster.refresh(deadline, now);
                // A refresh needs new connections, which may fail while the open one works. So a
                // renewal tries that one first, and a node that has lost the slot redirects it.
                let is_new_renewal = pending.route.server.is_none()
                    && matches!(
                        &pending.operation,
                        Operation::Request(request) if !request.renewed().is_empty()
                    );
                let server = lock.and_then(|lock| cluster.known_server(lock));
                let server =
                    server.filter(|&server| is_new_renewal && self.servers.is_open(server));
                self.set_server(request, server);
                return Ok(server);
            }
            (Topology::Cluster(cluster), _, Some(lock)) => {
                cluster.known_server(lock).ok_or_else(no_server)?
            }
            // Nothing is sent for this operation, and nodes are connected only when their locks are
            // used.
            (Topology::Cluster(_), _, None) if self.servers.config.url.db == 0 => {
                return Ok(Some(ServerId::ONLY));
            }
            // Connect to any node, to check that the cluster has the URL's database.
            (Topology::Cluster(cluster), _, None) => match cluster.any() {
                Some(server) => server,
                None => return Err(no_server()),
            },
        };
        self.set_server(request, Some(server));
        if self.servers.is_open(server) {
            return Ok(Some(server));
        }
        self.open(server, now);
        Ok(None)
    }

    fn set_server(&mut self, request: u64, server: Option<ServerId>) {
        if let Some(pending) = self.pending.get_mut(&request) {
            pending.route.server = server;
        }
    }

    /// Opens a server. With Sentinels, first queries them if the primary is unknown or suspect.
    pub(super) fn open(&mut self, server: ServerId, now: Moment) {
        if let (ServerId::ONLY, Topology::Sentinels(sentinels)) = (server, &mut self.topology) {
            let Some(host) = sentinels.primary() else {
                let deadline = now + self.servers.config.connect_timeout;
                return sentinels.refresh(&mut self.discovery, deadline, now);
            };
            let (host, name) = (host.clone(), sentinels.name());
            self.servers.set_address(server, Address::Host(host), name);
        }
        self.servers.open(server, now);
    }

    /// Sends the waiting operations whose server is open now.
    pub(super) fn send_waiting(&mut self, now: Moment) {
        for request in std::mem::take(&mut self.waiting) {
            self.send(request, now);
        }
    }

    /// Fails the operations that wait for this server or, with `None`, for discovery.
    pub(super) fn fail_waiting(&mut self, server: Option<ServerId>, error: &Error, now: Moment) {
        let waits = |request: &u64| {
            self.pending.get(request).is_some_and(|pending| pending.route.server == server)
        };
        let (failed, rest) = self.waiting.iter().copied().partition(waits);
        self.waiting = rest;
        let failed: std::collections::VecDeque<u64> = failed;
        for request in failed {
            self.handle_reply(request, ConnectionId::NONE, Err(error.clone().not_done()), now);
        }
    }

    /// Handles a server that could not be opened, which may reveal Sentinels or a cluster.
    pub(super) fn handle_open_failure(&mut self, server: ServerId, error: &Error, now: Moment) {
        if self.servers.is_sentinel(server) && !matches!(self.topology, Topology::Sentinels(_)) {
            if self.servers.config.hosts().is_empty() {
                return self.fail_waiting(Some(server), &errors::unsupported_socket(), now);
            }
            self.note_sentinels();
            return self.send_waiting(now);
        }
        if error.elsewhere() == Some(&Redirect::InCluster) {
            self.note_cluster();
            return self.send_waiting(now);
        }
        match &mut self.topology {
            Topology::Sentinels(sentinels) => sentinels.mark_suspect(),
            Topology::Cluster(cluster) if may_fail_over(error) => {
                let was_silent = cluster.is_silent(server);
                cluster.note_silence(server, now);
                if !was_silent {
                    return self.reroute_waiting(server, error, now);
                }
            }
            _ => {}
        }
        self.fail_waiting(Some(server), error, now);
    }

    /// Lets the operations that waited for a node wait for a new slot map. A replica may have taken
    /// over long ago, while the client was idle.
    fn reroute_waiting(&mut self, server: ServerId, error: &Error, now: Moment) {
        for request in &self.waiting {
            let route = self.pending.get_mut(request).map(|pending| &mut pending.route);
            if let Some(route) = route.filter(|route| route.server == Some(server)) {
                route.failure = Some(error.clone().not_done());
            }
        }
        self.send_waiting(now);
    }

    fn note_sentinels(&mut self) {
        self.topology = Topology::Sentinels(Box::new(Sentinels::new(&self.servers.config)));
        self.servers.has_sentinels = true;
    }

    fn note_cluster(&mut self) -> &mut Cluster {
        if self.topology.cluster().is_none() {
            self.topology = Topology::Cluster(Box::new(Cluster::new(self.servers.config.clone())));
        }
        match &mut self.topology {
            Topology::Cluster(cluster) => cluster,
            _ => unreachable!("it was set just now"),
        }
    }

    /// Retries an operation if its error is a redirect, and returns whether it did. A `Connect` is
    /// also retried after a transient error if another server may take over.
    pub(super) fn follow_redirect(&mut self, request: u64, error: &Error, now: Moment) -> bool {
        let Some(pending) = self.pending.get_mut(&request) else { return false };
        if matches!(pending.operation, Operation::Command { .. }) {
            return false;
        }
        let was_target = pending.route.target.take().is_some();
        let (server, deadline) = (pending.route.server, pending.times.deadline);
        let is_connect = matches!(pending.operation, Operation::Connect);
        let mut target = None;
        match (error.elsewhere(), server) {
            (Some(Redirect::InCluster), _) => drop(self.note_cluster()),
            (Some(redirect), _) => {
                let cluster = self.note_cluster();
                cluster.learn(redirect, server.unwrap_or(ServerId::ONLY), now);
                if let Redirect::Moving(to) = redirect {
                    let (number, host) = cluster.target(to, server.unwrap_or(ServerId::ONLY));
                    target = Some(number);
                    if let Some(host) = host {
                        self.servers.add(number, host, Tags::default());
                    }
                }
            }
            (None, Some(server)) if may_fail_over(error) => {
                if let Some(cluster) = self.topology.cluster_mut()
                    && server != ServerId::ONLY
                {
                    cluster.note_silence(server, now);
                }
            }
            _ => {}
        }
        let are_several = self.topology.has_replicas() || self.servers.config.hosts().len() > 1;
        let may_recover = is_connect && are_several && error.is_retryable();
        if error.elsewhere().is_none() && !may_recover {
            return false;
        }
        let Some(pending) = self.pending.get_mut(&request) else { return false };
        let route = &mut pending.route;
        route.is_split |= error.elsewhere() == Some(&Redirect::Split);
        let is_known =
            matches!(error.elsewhere(), Some(Redirect::InCluster | Redirect::Moved { .. }));
        route.redirects += u32::from(is_known && !was_target);
        // Repeated redirects mean that the nodes disagree, so pause between the retries.
        let at_once =
            target.is_some() || is_known && !was_target && route.redirects < MAX_QUICK_REDIRECTS;
        let next = if at_once { now } else { now + route.pause };
        if next >= deadline {
            return false;
        }
        route.target = target;
        if at_once {
            self.send(request, now);
        } else {
            route.pause = (route.pause * 2).min(MAX_PAUSE);
            route.failure = Some(error.clone());
            self.delayed.insert((next, request));
        }
        true
    }

    /// Queries the kind of each host, if the URL names several and no query is in progress.
    fn detect_topology(&mut self, deadline: Moment, now: Moment) {
        let Topology::Unknown { left: left @ 0, .. } = &mut self.topology else { return };
        let hosts = self.servers.config.hosts();
        *left = hosts.len();
        for host in hosts {
            self.discovery.start(Query::Kind, host.clone(), deadline, now);
        }
    }

    /// Runs the topology's timers.
    pub(super) fn run_topology_timers(&mut self, now: Moment) {
        match &mut self.topology {
            Topology::One | Topology::Unknown { .. } => {}
            Topology::Sentinels(sentinels) => {
                let outcome = sentinels.wake(&mut self.discovery, now);
                self.handle_sentinel_outcome(outcome, now);
            }
            Topology::Cluster(cluster) => cluster.wake(&mut self.discovery, now),
        }
    }

    /// Handles the result of a discovery query.
    pub(super) fn handle_query_result(
        &mut self,
        query: Query,
        host: Host,
        result: Result<QueryResult>,
        now: Moment,
    ) {
        match (&mut self.topology, query) {
            (Topology::Unknown { left, failure }, Query::Kind) => {
                *left = left.saturating_sub(1);
                match result {
                    Ok(QueryResult::Kind(Kind::Cluster)) => drop(self.note_cluster()),
                    Ok(QueryResult::Kind(Kind::Sentinel)) => self.note_sentinels(),
                    Err(error) => {
                        if failure.as_ref().is_none_or(Error::is_retryable) {
                            *failure = Some(error);
                        }
                        if *left > 0 {
                            return;
                        }
                        let silent =
                            || Error::unavailable("none of the URL's hosts answered in time");
                        let error = failure.take().unwrap_or_else(silent);
                        return self.fail_waiting(None, &error, now);
                    }
                    Ok(_) => return,
                }
                self.send_waiting(now);
                self.run_topology_timers(now);
            }
            (Topology::Sentinels(sentinels), _) => {
                if let (Query::Switches, Ok(QueryResult::Switch)) = (query, &result) {
                    // The announcement has no epoch, and may already be outdated, so query the
                    // primary.
                    let deadline = now + Duration::from_secs(5);
                    return self.discovery.start(Query::NewPrimary, host, deadline, now);
                }
                let outcome = sentinels.handle_result(query, host, result, now);
                self.handle_sentinel_outcome(outcome, now);
            }
            (Topology::Cluster(cluster), Query::Slots) => {
                match cluster.handle_result(result, now) {
                    RefreshOutcome::Nothing => {}
                    RefreshOutcome::Map(changes) => self.apply_map(changes, now),
                    RefreshOutcome::Failed(error) => self.fail_waiting(None, &error, now),
                }
            }
            _ => {}
        }
    }

    fn handle_sentinel_outcome(&mut self, outcome: SentinelOutcome, now: Moment) {
        // The client stays with its group, whatever others the Sentinels watch later.
        if let (Topology::Sentinels(sentinels), None) = (&self.topology, &self.discovery.group) {
            self.discovery.group = sentinels.group().map(str::to_owned);
        }
        match outcome {
            SentinelOutcome::Nothing => {}
            SentinelOutcome::Primary => self.send_waiting(now),
            SentinelOutcome::Moved => {
                self.fail_over(now);
                self.send_waiting(now);
            }
            SentinelOutcome::Failed(error) => self.fail_waiting(Some(ServerId::ONLY), &error, now),
        }
    }

    /// Handles a fail-over. Replies from the old primary are ignored from now on, as it may keep
    /// serving for a while.
    fn fail_over(&mut self, now: Moment) {
        log!(info, "another server took over as the primary of {}", self.servers.config.url);
        self.servers.note_replaced(ServerId::ONLY, &taken_over(), now);
        self.events.push_back(Event::Signal(Signal::Suspect(Scope::Server(ServerId::ONLY))));
        self.check_stale_leases(now);
    }

    /// Applies the changes of a new slot map to the servers.
    fn apply_map(&mut self, changes: Changes, now: Moment) {
        let mut broke_at = None;
        for server in changes.left {
            self.servers.note_replaced(server, &taken_over(), now);
            broke_at = broke_at.max(self.servers.all.get(&server).and_then(|it| it.pause.broke_at));
            self.servers.remove(server);
        }
        for (server, host, tags) in changes.opened {
            self.servers.note_replaced(server, &taken_over(), now);
            self.servers.add(server, host, tags);
        }
        if !changes.successors.is_empty() {
            self.check_stale_leases(now);
        }
        for successor in changes.successors {
            self.servers.note_take_over(successor, now);
            // The successor may be the old node, which has come back empty at another address.
            if let Some(entry) = self.servers.all.get_mut(&successor) {
                entry.pause.broke_at = entry.pause.broke_at.max(broke_at);
            }
            self.events.push_back(Event::Signal(Signal::Suspect(Scope::Server(successor))));
        }
        self.send_waiting(now);
    }
}
