//! The slot map of a cluster: which node has a lock, and when to refresh that knowledge.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::config::Config;
use super::discovery::{Discovery, Query, QueryResult};
use crate::base::clock::Moment;
use crate::base::error::{Error, Redirect, Result};
use crate::base::ids::{Id, ServerId};
use crate::base::log::log;
use crate::base::numbered::Numbered;
use crate::base::url::Host;
use crate::protocol::redis::errors;
use crate::protocol::redis::slots::{SLOTS, SlotRanges, find_tag, slot_of};

/// How many nodes a refresh queries at once, as some may be down.
const NODES_PER_REFRESH: usize = 3;
/// The timeout of a refresh if an older map exists, which is probably still mostly right.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// The minimum time between two refreshes.
const PAUSE: Duration = Duration::from_millis(100);
/// The refreshes for a silent node stop when their pause has grown to this, after about 8 s.
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// A `MOVED` or a listing triggers a refresh if the map is older than this, as slots may have moved.
const MAX_MAP_AGE: Duration = Duration::from_secs(1);

/// What a client knows of a cluster. Its servers have numbers from 1 on.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Cluster {
    config: Arc<Config>,
    /// The number of each slot's server; 0 for none. Empty until the map is known.
    owners: Vec<ServerId>,
    servers: Numbered<ServerId, Shard>,
    last_number: ServerId,
    /// When the map was last refreshed.
    refreshed_at: Option<Moment>,
    /// The number of refreshes so far, which rotates the nodes to query.
    refreshes: usize,
    /// The slots that have moved to an unknown node, and need a refresh before they are used again.
    suspect_slots: BTreeSet<usize>,
    /// The unresponsive nodes, whose slots need a refresh before they are used again. Requests to
    /// other nodes don't wait for the refresh, which may take a second.
    suspect_servers: Vec<ServerId>,
    /// Whether nodes may have joined, so that requests about no lock wait for a refresh.
    may_lack_nodes: bool,
    /// The refresh that is scheduled or in progress.
    pending_refresh: Option<Refresh>,
    /// The unresponsive nodes, which may soon fail over: the time of the next refresh, and the
    /// pause.
    silent: Numbered<ServerId, (Moment, Duration)>,
}

/// A primary node of the cluster.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct Shard {
    host: Host,
    /// The hash tag of the client's grant channel on this node, in one of the node's slots.
    tag: Option<String>,
}

#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct Refresh {
    /// When to send the queries; [`Moment::NEVER`] once they are sent.
    at: Moment,
    deadline: Moment,
    left: usize,
    failure: Option<Error>,
    /// Whether a node returned an empty map: it has left the cluster, or has not joined yet.
    is_empty: bool,
}

/// Hash tags that map to slots of one node, used to name pub/sub channels on that node.
#[derive(Clone, Debug, Default)]
pub(super) struct Tags {
    /// The tag of the client's grant channel on the node.
    pub(super) channel: Option<String>,
    /// A hash tag in another slot of the same node, to test that messages are delivered across
    /// slots.
    pub(super) far: Option<String>,
}

/// The differences between a new slot map and the previous one.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The nodes to add, or to reopen with a new channel.
    pub(super) opened: Vec<(ServerId, Host, Tags)>,
    /// The nodes that have no slots any more.
    pub(super) left: Vec<ServerId>,
    /// The nodes that have taken over slots from removed nodes.
    pub(super) successors: Vec<ServerId>,
}

/// The outcome of one node's reply during a refresh.
pub(super) enum RefreshOutcome {
    Nothing,
    Map(Changes),
    Failed(Error),
}

impl Cluster {
    pub(super) fn new(config: Arc<Config>) -> Self {
        Self {
            config,
            owners: Vec::new(),
            servers: Numbered::default(),
            last_number: ServerId::ONLY,
            refreshed_at: None,
            refreshes: 0,
            suspect_slots: BTreeSet::new(),
            suspect_servers: Vec::new(),
            may_lack_nodes: false,
            pending_refresh: None,
            silent: Numbered::default(),
        }
    }

    fn slot(&self, lock: &str) -> usize {
        match &*self.config.prefix {
            "" => slot_of(lock),
            prefix => slot_of(&[prefix, lock].concat()),
        }
    }

    /// Returns the number of the node that has a lock according to the map; 0 if there is none.
    pub(super) fn node_for_lock(&self, lock: &str) -> ServerId {
        self.node_for_slot(self.slot(lock))
    }

    pub(super) fn node_for_slot(&self, slot: usize) -> ServerId {
        self.owners.get(slot).copied().unwrap_or(ServerId::ONLY)
    }

    /// Returns the node that has a lock; `None` if there is none.
    pub(super) fn known_server(&self, lock: &str) -> Option<ServerId> {
        Some(self.node_for_lock(lock)).filter(|&number| number != ServerId::ONLY)
    }

    /// Whether the map can route a request for this lock, or for no lock, without a refresh.
    pub(super) fn is_known(&self, lock: Option<&str>) -> bool {
        let is_its_slot = |lock| self.suspect_slots.contains(&self.slot(lock));
        let is_its_server =
            |server: &ServerId| lock.is_some_and(|lock| self.node_for_lock(lock) == *server);
        self.refreshed_at.is_some()
            && (self.suspect_slots.is_empty() || !lock.is_some_and(is_its_slot))
            && !self.suspect_servers.iter().any(is_its_server)
            && (lock.is_some() || !self.may_lack_nodes)
    }

    /// Returns any node, preferably a responsive one.
    pub(super) fn any(&self) -> Option<ServerId> {
        let answers = |server: &&ServerId| !self.silent.contains_key(server);
        self.servers.keys().find(answers).or_else(|| self.servers.keys().next()).copied()
    }

    pub(super) fn servers(&self) -> impl Iterator<Item = ServerId> {
        self.servers.keys().copied()
    }

    /// Makes a listing wait for a refresh if the map is old. No redirect leads a `SCAN` to a new node.
    pub(super) fn prepare_listing(&mut self, now: Moment) {
        self.may_lack_nodes |= self.refreshed_at.is_some_and(|at| now.since(at) > MAX_MAP_AGE);
    }

    /// Makes the requests to this node wait for a refresh.
    pub(super) fn mark_suspect(&mut self, server: ServerId) {
        if !self.suspect_servers.contains(&server) {
            self.suspect_servers.push(server);
        }
    }

    /// Records that a node does not respond, and schedules refreshes to notice its fail-over.
    pub(super) fn note_silence(&mut self, server: ServerId, now: Moment) {
        self.mark_suspect(server);
        if !self.is_silent(server) {
            self.silent.insert(server, (now + PAUSE, PAUSE));
        }
    }

    /// Whether the map is already being refreshed because this node does not respond.
    pub(super) fn is_silent(&self, server: ServerId) -> bool {
        self.silent.contains_key(&server)
    }

    /// Notes that a silent server has answered.
    pub(super) fn note_response(&mut self, server: ServerId) {
        self.silent.remove(&server);
    }

    fn node_at_host(&self, host: &Host) -> Option<ServerId> {
        self.servers.iter().find(|(_, known)| known.host == *host).map(|(&number, _)| number)
    }

    /// Updates the map after a redirect from the node `sender`. Only the requests that the redirect
    /// concerns wait for a refresh: it needs new connections, which may fail while open ones work.
    pub(super) fn learn(&mut self, redirect: &Redirect, sender: ServerId, now: Moment) {
        let (slot, to) = match redirect {
            Redirect::Moved { slot, to } => (*slot, to),
            // The slot is still migrating, so the map is still right.
            Redirect::Moving(_) | Redirect::Split => return,
            Redirect::Nowhere | Redirect::InCluster => return self.mark_suspect(sender),
        };
        let known = self.node_at_host(&self.map_address(to, sender));
        match (self.owners.get_mut(slot), known) {
            (Some(owner), Some(number)) => *owner = number,
            _ => _ = self.suspect_slots.insert(slot),
        }
        if self.refreshed_at.is_some_and(|refreshed_at| now.since(refreshed_at) > MAX_MAP_AGE) {
            self.refresh(now + REFRESH_TIMEOUT, now);
        }
    }

    /// Returns the number of the node that an `ASK` names, and its host if the node is new.
    pub(super) fn target(&mut self, to: &Host, sender: ServerId) -> (ServerId, Option<Host>) {
        let to = self.map_address(to, sender);
        if let Some(number) = self.node_at_host(&to) {
            return (number, None);
        }
        self.last_number.advance();
        self.servers.insert(self.last_number, Shard { host: to.clone(), tag: None });
        (self.last_number, Some(to))
    }

    /// Resolves a redirect's address. An empty host means the host of the node that was asked.
    fn map_address(&self, (host, port): &Host, sender: ServerId) -> Host {
        let own = || self.servers.get(&sender).map(|shard| shard.host.0.clone());
        let host = Some(host.clone()).filter(|host| !host.is_empty()).or_else(own);
        self.config.url.map_address((host.unwrap_or_default(), *port))
    }
}

/// Refreshing the map.
impl Cluster {
    /// Schedules a refresh, unless one is scheduled or in progress.
    pub(super) fn refresh(&mut self, deadline: Moment, now: Moment) {
        if self.pending_refresh.is_some() {
            return;
        }
        let (at, deadline) = match self.refreshed_at {
            Some(refreshed_at) => {
                (now.max(refreshed_at + PAUSE), deadline.min(now + REFRESH_TIMEOUT))
            }
            None => (now, deadline),
        };
        self.pending_refresh =
            Some(Refresh { at, deadline, left: 0, failure: None, is_empty: false });
    }

    /// Schedules refreshes for silent nodes, and sends the queries of a refresh that is due.
    pub(super) fn wake(&mut self, discovery: &mut Discovery, now: Moment) {
        let due = self.silent.iter_mut().filter(|(_, (at, _))| *at <= now);
        let mut needs_refresh = false;
        for (_, (at, pause)) in due {
            needs_refresh = true;
            *pause = pause.mul_f64(1.25);
            *at = now + *pause;
        }
        let is_over = |(_, (_, pause)): &(&ServerId, &(Moment, Duration))| *pause >= MAX_PAUSE;
        let over = self.silent.iter().filter(is_over).map(|(&server, _)| server);
        for server in over.collect::<Vec<_>>() {
            self.silent.remove(&server);
        }
        if needs_refresh {
            self.refresh(now + REFRESH_TIMEOUT, now);
        }
        if self.pending_refresh.as_ref().is_none_or(|pending_refresh| pending_refresh.at > now) {
            return;
        }
        let hosts = self.hosts_to_query();
        self.refreshes += 1;
        let Some(pending_refresh) = &mut self.pending_refresh else { return };
        pending_refresh.at = Moment::NEVER;
        pending_refresh.left = hosts.len();
        for host in hosts {
            discovery.start(Query::Slots, host, pending_refresh.deadline, now);
        }
    }

    pub(super) fn next(&self) -> Moment {
        let pending_refresh = self
            .pending_refresh
            .as_ref()
            .map_or(Moment::NEVER, |pending_refresh| pending_refresh.at);
        self.silent.values().map(|(at, _)| *at).fold(pending_refresh, Moment::min)
    }

    /// Returns the hosts to query, which rotate with each refresh.
    fn hosts_to_query(&self) -> Vec<Host> {
        let known = self.servers.values().map(|shard| &shard.host);
        let mut hosts = Vec::new();
        for host in known.chain(self.config.hosts()) {
            if !hosts.contains(host) {
                hosts.push(host.clone());
            }
        }
        let count = hosts.len().max(1);
        hosts.rotate_left(self.refreshes % count);
        hosts.truncate(NODES_PER_REFRESH);
        hosts
    }

    /// Handles one node's reply to `CLUSTER SLOTS`.
    pub(super) fn handle_result(
        &mut self,
        result: Result<QueryResult>,
        now: Moment,
    ) -> RefreshOutcome {
        let Some(pending_refresh) = &mut self.pending_refresh else {
            return RefreshOutcome::Nothing;
        };
        pending_refresh.left = pending_refresh.left.saturating_sub(1);
        match result {
            Ok(QueryResult::Slots(owners)) if !owners.is_empty() => {
                self.pending_refresh = None;
                return RefreshOutcome::Map(self.apply_map(owners, now));
            }
            Ok(_) => pending_refresh.is_empty = true,
            // Prefer a node's refusal to the error that another one is unreachable.
            Err(error) if pending_refresh.failure.as_ref().is_none_or(Error::is_retryable) => {
                pending_refresh.failure = Some(error);
            }
            Err(_) => {}
        }
        if pending_refresh.left > 0 {
            return RefreshOutcome::Nothing;
        }
        let Some(pending_refresh) = self.pending_refresh.take() else {
            return RefreshOutcome::Nothing;
        };
        if pending_refresh.is_empty {
            return RefreshOutcome::Map(self.apply_map(Vec::new(), now));
        }
        let failure = pending_refresh.failure.unwrap_or_else(errors::unsupported_socket);
        if self.refreshed_at.is_some() && failure.is_retryable() {
            log!(
                debug,
                "no server of the cluster answers, so the last known slot map is used: {failure}"
            );
            // Otherwise the next refresh would start at once, and block connections that still
            // work.
            self.suspect_slots.clear();
            self.suspect_servers.clear();
            self.may_lack_nodes = false;
            return RefreshOutcome::Map(Changes::default());
        }
        RefreshOutcome::Failed(failure)
    }

    /// Replaces the map, and returns the differences.
    fn apply_map(&mut self, ranges: SlotRanges, now: Moment) -> Changes {
        let mut hosts = Vec::<(Host, ServerId)>::new();
        let mut owners = vec![ServerId::ONLY; SLOTS];
        for (slots, host) in ranges {
            let known = hosts.iter().find(|(known, _)| *known == host).map(|(_, number)| *number);
            let number = known.unwrap_or_else(|| {
                let number = self.node_at_host(&host).unwrap_or_else(|| {
                    self.last_number.advance();
                    self.last_number
                });
                hosts.push((host, number));
                number
            });
            owners[slots].fill(number);
        }
        let before = std::mem::replace(&mut self.owners, owners);
        let mut left = std::mem::take(&mut self.servers);
        let mut changes = Changes::default();
        for (host, number) in hosts {
            let known = left.remove(&number);
            // If the node has lost the slot of its channel, it needs a new channel.
            let is_on_node = |tag: &String| self.owners[slot_of(tag)] == number;
            let tag = known.and_then(|known| known.tag).filter(is_on_node);
            let is_new = tag.is_none();
            let tag = tag.or_else(|| find_tag(|slot| self.owners[slot] == number));
            if is_new {
                let of_channel = tag.as_deref().map(slot_of);
                let is_far = |slot| self.owners[slot] == number && Some(slot) != of_channel;
                let tags = Tags { channel: tag.clone(), far: find_tag(is_far) };
                changes.opened.push((number, host.clone(), tags));
            }
            self.servers.insert(number, Shard { host, tag });
        }
        self.refreshed_at = Some(now);
        self.suspect_slots.clear();
        self.suspect_servers.clear();
        self.may_lack_nodes = false;
        for (before, &after) in before.iter().zip(&self.owners) {
            if *before != after && left.contains_key(before) && !changes.successors.contains(&after)
            {
                changes.successors.push(after);
            }
        }
        changes.left = left.keys().copied().collect();
        changes
    }
}
