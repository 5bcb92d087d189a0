//! Knows which server of a cluster has a lock, as the servers say it themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::task::JoinSet;

use super::command::Command;
use super::io::connect::Endpoint;
use super::io::conversation::Conversation;
use super::refusal::{self, no_server};
use super::server::{Common, Server, Shard};
use super::slots::{self, SLOTS, slot_of, tag_in};
use crate::backend::{Scope, Signal, not_understood};
use crate::base::clock::Moment;
use crate::base::error::{Elsewhere, Error, Result};
use crate::base::options::hash_tag;
use crate::base::sync::{Mutex, MutexGuard};
use crate::base::url::Host;
use crate::process::background::spawn_lasting;
use crate::process::engine;
use crate::process::exit;

/// How many servers are asked at once for the map: one of them may be down.
const ASKED: usize = 3;
/// How long servers are asked if we know a map from before: some of it is right.
const KNOWN: Duration = Duration::from_secs(1);
/// The pause before the map is asked for again.
const PAUSE: Duration = Duration::from_millis(100);
/// The longest pause between two requests for the map. After some 8 s, we stop until a lock is used
/// again.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// The map is asked for again after a slot has moved, if it is older than this: other slots may
/// have moved, too.
const OLD: Duration = Duration::from_secs(1);

/// The connections to a server are closed if none of its locks was used for this time.
const IDLE: Duration = Duration::from_secs(60);

/// A cluster, as one client sees it.
pub(super) struct Cluster {
    me: Weak<Self>,
    endpoint: Arc<Endpoint>,
    common: Common,
    map: Mutex<Map>,
    /// Held while a caller asks for the map.
    asking: tokio::sync::Mutex<()>,
}

/// The server of each slot.
#[derive(Default)]
struct Map {
    /// The number of each slot's server; 0 if no server has the slot. Empty until the map is known.
    owners: Vec<u32>,
    /// The servers by their numbers. We connect to a server when one of its locks is used.
    servers: BTreeMap<u32, Arc<Server>>,
    last_number: u32,
    /// When we learned this map.
    learned: Option<Moment>,
    /// How often servers were asked for the map.
    asked: usize,
    /// Whether the map is to be asked for before it is used again.
    is_doubted: bool,
    /// The same for the slots of these servers alone, which have not answered. Requests to the
    /// others don't wait for the map: it may take a second each time.
    silent: BTreeSet<u32>,
}

impl Map {
    /// The number of the server at this address, if we know it.
    fn number_at(&self, host: &Host) -> Option<u32> {
        let is_there = |server: &Server| server.endpoint.hosts().first() == Some(host);
        self.servers.iter().find(|(_, server)| is_there(server)).map(|(&number, _)| number)
    }

    fn server_of(&self, slot: usize) -> Option<Arc<Server>> {
        self.servers.get(self.owners.get(slot)?).cloned()
    }

    /// Whether the server still has the slot of the channel on which we are notified of its grants.
    fn is_heard(&self, server: &Server) -> bool {
        let tag = hash_tag(&server.speaker.client);
        tag.is_some_and(|tag| self.owners.get(slot_of(tag)) == Some(&server.number))
    }
}

/// A server of the cluster, as errors name it.
struct Name<'a>(&'a Host);

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the cluster's server {}:{}", self.0.0, self.0.1)
    }
}

impl Cluster {
    pub(super) fn new(endpoint: Arc<Endpoint>, common: Common) -> Arc<Self> {
        let cluster = Arc::new_cyclic(|me: &Weak<Self>| {
            let (map, asking) = (Mutex::default(), tokio::sync::Mutex::default());
            Self { me: me.clone(), endpoint, common, map, asking }
        });
        let known = Arc::downgrade(&cluster);
        spawn_lasting(move || close_idle(known.clone()));
        cluster
    }

    fn map(&self) -> MutexGuard<'_, Map> {
        self.map.lock()
    }

    fn slot(&self, lock: &str) -> usize {
        match &*self.common.prefix {
            "" => slot_of(lock),
            prefix => slot_of(&[prefix, lock].concat()),
        }
    }

    /// The server that has a lock; `None` if that is not known for certain.
    pub(super) fn known_server(&self, lock: &str) -> Option<Arc<Server>> {
        let map = self.map();
        let is_certain =
            |server: &Arc<Server>| !map.is_doubted && !map.silent.contains(&server.number);
        map.server_of(self.slot(lock)).filter(is_certain)
    }

    /// The number of the server that has a lock, as far as we know; 0 if we don't.
    pub(super) fn number_of(&self, lock: &str) -> u32 {
        self.map().owners.get(self.slot(lock)).copied().unwrap_or(0)
    }

    /// A hash tag in a slot of this server, other than the slot of the channel on which we are
    /// notified of its grants.
    pub(super) fn another_tag(&self, server: &Server) -> Option<String> {
        let of_channel = hash_tag(&server.speaker.client).map(slot_of);
        let map = self.map();
        tag_in(|slot| map.owners.get(slot) == Some(&server.number) && Some(slot) != of_channel)
    }

    /// All servers of the cluster that we know.
    pub(super) fn servers(&self) -> Vec<Arc<Server>> {
        self.map().servers.values().cloned().collect()
    }

    /// The server that has a lock. If that is not known for certain, servers are asked for the map,
    /// again and again if no server has the lock.
    pub(super) async fn server(&self, lock: &str, deadline: Moment) -> Result<Arc<Server>> {
        let mut pause = PAUSE;
        loop {
            if let Some(server) = self.known_server(lock) {
                return Ok(server);
            }
            self.learn_map(deadline).await?;
            if let Some(server) = self.map().server_of(self.slot(lock)) {
                return Ok(server);
            }
            self.doubt();
            let next = Moment::now() + pause;
            if next >= deadline {
                return Err(no_server());
            }
            tokio::time::sleep_until(next.for_timer()).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// Notes that the map may be wrong, so that it is asked for before it is used.
    pub(super) fn doubt(&self) {
        self.map().is_doubted = true;
    }

    /// Notes that a server does not answer. Another one may be about to take its place, so the map
    /// is asked for in the background.
    pub(super) fn note_silence(&self, server: &Arc<Server>) {
        self.map().silent.insert(server.number);
        if server.awaits_heir.swap(true, Ordering::Relaxed) {
            return;
        }
        let (cluster, server) = (self.me.clone(), server.clone());
        engine::spawn(async move {
            watch_for_heir(&cluster, &server).await;
            server.awaits_heir.store(false, Ordering::Relaxed);
        });
    }

    /// Notes what a server says of a lock that it does not have.
    pub(super) fn learn(&self, elsewhere: &Elsewhere, asked: &Server) {
        let (slot, to) = match elsewhere {
            Elsewhere::Moved { slot, to } => (slot, to),
            // The slot is still on its way, and the map names its present owner.
            Elsewhere::Moving(_) | Elsewhere::Split => return,
            Elsewhere::Nowhere | Elsewhere::InCluster => return self.doubt(),
        };
        let to = self.reached_by(to, asked);
        let mut map = self.map();
        let known = map.number_at(&to);
        if let (Some(owner), Some(number)) = (map.owners.get_mut(*slot), known) {
            *owner = number;
        }
        let is_old = map.learned.is_none_or(|learned| Moment::now().since(learned) > OLD);
        map.is_doubted |= known.is_none() || is_old;
    }

    /// The server to which a lock is just moving, by the address that `asked` gave.
    pub(super) fn target(&self, to: &Host, asked: &Server) -> Result<Arc<Server>> {
        let to = self.reached_by(to, asked);
        let mut map = self.map();
        if let Some(server) = map.number_at(&to).and_then(|number| map.servers.get(&number)) {
            return Ok(server.clone());
        }
        map.last_number += 1;
        let server = self.open(to, map.last_number, None)?;
        map.servers.insert(server.number, server.clone());
        Ok(server)
    }

    /// The address by which we reach a server. One without a host has the host of the server that
    /// was asked.
    fn reached_by(&self, (host, port): &Host, asked: &Server) -> Host {
        let own = || asked.endpoint.hosts().first().map(|(host, _)| host.clone());
        let host = Some(host.clone()).filter(|host| !host.is_empty()).or_else(own);
        self.endpoint.url.reached_by((host.unwrap_or_default(), *port))
    }

    /// Makes a server, without connecting to it. Its channel is in the slot of this tag.
    fn open(&self, host: Host, number: u32, tag: Option<String>) -> Result<Arc<Server>> {
        let endpoint = Arc::new(self.endpoint.at(host)?);
        let shard = Some(Shard { number, tag });
        let server = Arc::new_cyclic(|me| Server::new(me, endpoint, &self.common, shard));
        exit::wait_at_exit(&server);
        Ok(server)
    }
}

/// How the map is learned.
impl Cluster {
    /// Asks for the map if it is not known for certain. If no server answers, the map from before
    /// is kept, and that is no error.
    pub(super) async fn learn_map(&self, deadline: Moment) -> Result<()> {
        let asking = tokio::time::timeout_at(deadline.for_timer(), self.asking.lock()).await;
        let Ok(_asking) = asking else {
            return Err(Error::unavailable(
                "the cluster did not report in time which server has which lock",
            ));
        };
        let (learned, hosts) = {
            let mut map = self.map();
            if !map.is_doubted && map.silent.is_empty() && map.learned.is_some() {
                return Ok(());
            }
            map.asked += 1;
            (map.learned, self.to_ask(&map))
        };
        if let Some(learned) = learned {
            tokio::time::sleep_until((learned + PAUSE).for_timer()).await;
        }
        let until = if learned.is_some() { deadline.min(Moment::now() + KNOWN) } else { deadline };
        match self.ask_any(hosts, until).await {
            Ok(owners) => {
                self.take_in(owners);
                Ok(())
            }
            Err(error) if learned.is_some() && error.is_retryable() => {
                tracing::debug!(
                    "no server of the cluster answers, so the last known slot map is used: {error}"
                );
                // Otherwise each request that waits for its turn would ask again.
                let mut map = self.map();
                map.is_doubted = false;
                map.silent.clear();
                Ok(())
            }
            Err(error) => Err(error.not_done()),
        }
    }

    /// Chooses the servers to ask: a few of them, and others each time.
    fn to_ask(&self, map: &Map) -> Vec<Host> {
        let known = map.servers.values().filter_map(|server| server.endpoint.hosts().first());
        let mut hosts: Vec<_> = known.chain(self.endpoint.hosts()).cloned().collect();
        hosts.sort_unstable();
        hosts.dedup();
        let count = hosts.len().max(1);
        hosts.rotate_left(map.asked % count);
        hosts.truncate(ASKED);
        hosts
    }

    async fn ask_any(&self, hosts: Vec<Host>, deadline: Moment) -> Result<Vec<Option<Host>>> {
        let mut asked = JoinSet::new();
        for host in hosts {
            let endpoint = self.endpoint.clone();
            asked.spawn(async move { ask_for_map(&endpoint, &host, deadline).await });
        }
        let (mut failure, mut empty) = (None::<Error>, None);
        while let Some(answer) = asked.join_next().await {
            match answer {
                // A server that was taken out of the cluster, or is not in it yet, knows no slots.
                Ok(Ok(owners)) if owners.iter().all(Option::is_none) => empty = Some(owners),
                Ok(Ok(owners)) => return Ok(owners),
                // The answer of a server tells more than that another one can't be reached.
                Ok(Err(error)) if failure.as_ref().is_none_or(Error::is_retryable) => {
                    failure = Some(error);
                }
                Ok(Err(_)) => {}
                Err(error) => failure = failure.or(Some(Error::unavailable(error.to_string()))),
            }
        }
        let failure = failure.unwrap_or_else(refusal::of_unix_socket);
        empty.ok_or(failure)
    }

    /// Replaces the map by what a server has said, and notifies the waiters and holders whose locks
    /// have moved.
    fn take_in(&self, said: Vec<Option<Host>>) {
        let mut map = self.map();
        let is_first = map.learned.is_none();
        let mut hosts = BTreeMap::new();
        let mut owners = vec![0; SLOTS];
        for (owner, host) in owners.iter_mut().zip(said) {
            let Some(host) = host else { continue };
            *owner = *hosts.entry(host).or_insert_with_key(|host| {
                map.number_at(host).unwrap_or_else(|| {
                    map.last_number += 1;
                    map.last_number
                })
            });
        }
        let before = std::mem::replace(&mut map.owners, owners);
        let mut servers = std::mem::take(&mut map.servers);
        for (host, number) in hosts {
            let server = match servers.remove(&number) {
                Some(server) if map.is_heard(&server) => server,
                known => {
                    let tag = tag_in(|slot| map.owners[slot] == number);
                    let server = match self.open(host, number, tag) {
                        Ok(server) => server,
                        Err(error) => {
                            tracing::warn!("a server of the cluster can't be used: {error}");
                            continue;
                        }
                    };
                    if known.is_none() && !is_first {
                        server.note_take_over();
                    }
                    servers.extend(known.map(|known| (number, known)));
                    server
                }
            };
            map.servers.insert(number, server);
        }
        map.learned = Some(Moment::now());
        map.is_doubted = false;
        map.silent.clear();
        // The servers that are left have no locks any more, or were replaced.
        let heirs: BTreeSet<u32> = before
            .iter()
            .zip(&map.owners)
            .filter(|(before, now)| before != now && servers.contains_key(before))
            .map(|(_, &now)| now)
            .collect();
        drop(map);
        for server in servers.into_values() {
            server.note_replaced();
        }
        if let Some(topology) = self.common.topology.upgrade().filter(|_| !heirs.is_empty()) {
            topology.release_again();
        }
        for heir in heirs {
            (self.common.sink)(Signal::Suspect(Scope::Server(heir)));
        }
    }
}

/// Asks for the map again and again until another server has taken over, or this one answers again.
/// Waiters and holders are notified when the map changes.
async fn watch_for_heir(cluster: &Weak<Cluster>, silent: &Server) {
    let (since, mut pause) = (Moment::now(), PAUSE);
    while pause < LONGEST_PAUSE {
        tokio::time::sleep(pause).await;
        let Some(cluster) = cluster.upgrade() else { return };
        cluster.map().silent.insert(silent.number);
        let known = cluster.learn_map(Moment::now() + KNOWN).await;
        if known.is_ok() && !cluster.map().owners.contains(&silent.number)
            || silent.was_used_since(since)
        {
            return;
        }
        pause = pause.mul_f64(1.25);
    }
}

/// Closes the connections to servers whose locks are not used, for as long as the client is there.
async fn close_idle(cluster: Weak<Cluster>) {
    loop {
        tokio::time::sleep(IDLE / 2).await;
        let Some(cluster) = cluster.upgrade() else { return };
        for server in cluster.servers() {
            server.close_if_idle(IDLE);
        }
    }
}

/// Asks one server for the map of the slots.
async fn ask_for_map(
    endpoint: &Endpoint,
    host: &Host,
    deadline: Moment,
) -> Result<Vec<Option<Host>>> {
    let mut conversation = Conversation::open(endpoint, &Name(host), host, deadline).await?;
    if let Some(auth) = endpoint.url.login.command()? {
        let let_in = conversation.ask(&auth, deadline).await?.into_result();
        let may_change = endpoint.url.login.may_change();
        let_in.map_err(|error| if may_change { error.may_pass() } else { error })?;
    }
    let said = conversation.ask(Command::new("CLUSTER").arg("SLOTS"), deadline).await?;
    let owners = slots::read(&said.into_result()?, host);
    let owners = owners.ok_or_else(|| not_understood("CLUSTER SLOTS"))?;
    Ok(owners.into_iter().map(|owner| owner.map(|host| endpoint.url.reached_by(host))).collect())
}
