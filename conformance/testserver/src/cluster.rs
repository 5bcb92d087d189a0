//! A cluster whose slots can be moved, and whose primaries can be replaced.

use std::time::{Duration, Instant};

use crate::TestServer;
use crate::commands::{eventually, execute, query, wait_until};

const SLOTS: usize = 16_384;

/// A private Redis Cluster. Dropping it stops all its servers.
#[derive(Debug)]
pub struct TestCluster {
    /// The initial primaries, followed by their replicas.
    servers: Vec<TestServer>,
    /// The total number of replicas.
    replicas: usize,
}

/// A line of `CLUSTER NODES`: one server's view of one node.
#[derive(Clone, Debug)]
struct Node {
    port: u16,
    flags: String,
    /// The configuration epoch, which grows when the node takes over slots.
    epoch: u64,
    is_connected: bool,
    /// The node's slots, as inclusive ranges.
    slots: Vec<(usize, usize)>,
}

impl Node {
    fn parse(line: &str) -> Option<Self> {
        let words: Vec<_> = line.split(' ').collect();
        let port = words.get(1)?.split_once('@')?.0.rsplit_once(':')?.1.parse().ok()?;
        let range = |text: &&str| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            Some((first.parse().ok()?, last.parse().ok()?))
        };
        Some(Self {
            port,
            flags: (*words.get(2)?).to_owned(),
            epoch: words.get(6)?.parse().ok()?,
            is_connected: *words.get(7)? == "connected",
            slots: words[8..].iter().filter_map(range).collect(),
        })
    }

    fn is_primary(&self) -> bool {
        self.flags.contains("master") && !self.flags.contains("fail")
    }

    fn owns(&self, slot: usize) -> bool {
        self.slots.iter().any(|&(first, last)| (first..=last).contains(&slot))
    }
}

fn nodes(server: &TestServer) -> Option<Vec<Node>> {
    let reply: String = query(server, &["CLUSTER", "NODES"]).ok()?;
    Some(reply.lines().filter_map(Node::parse).collect())
}

impl TestCluster {
    /// Starts `primaries` shards with `replicas` replicas each, and waits until the cluster is
    /// ready.
    pub fn start(primaries: usize, replicas: usize) -> Self {
        let count = primaries * (1 + replicas);
        let servers = (0..count).map(|_| TestServer::start_shard()).collect();
        let cluster = Self { servers, replicas: primaries * replicas };
        let first = cluster.servers[0].port().to_string();
        for (number, server) in cluster.servers.iter().enumerate() {
            execute(server, &["CLUSTER", "SET-CONFIG-EPOCH", &(number + 1).to_string()]);
            if number < primaries {
                let slots = SLOTS * number / primaries..SLOTS * (number + 1) / primaries;
                let slots: Vec<_> = slots.map(|slot| slot.to_string()).collect();
                // Redis 6.2 has no ADDSLOTSRANGE.
                let words = ["CLUSTER", "ADDSLOTS"].into_iter();
                execute(server, &words.chain(slots.iter().map(String::as_str)).collect::<Vec<_>>());
            }
            if number > 0 {
                execute(server, &["CLUSTER", "MEET", "127.0.0.1", &first]);
            }
        }
        cluster.await_agreement(0);
        for (number, replica) in cluster.servers.iter().enumerate().skip(primaries) {
            let primary: String = eventually("a server has an id", || {
                query(&cluster.servers[number % primaries], &["CLUSTER", "MYID"]).ok()
            });
            execute(replica, &["CLUSTER", "REPLICATE", &primary]);
        }
        if replicas == 0 || primaries == 1 {
            // No replica could be elected, so a suspected server would only take the cluster down.
            cluster.ignore_silence();
        }
        cluster.await_all_replicas();
        cluster
    }

    /// Adds a primary without slots, as the last of the servers.
    pub fn add_primary(&mut self) {
        let server = TestServer::start_shard();
        execute(&server, &["CLUSTER", "MEET", "127.0.0.1", &self.servers[0].port().to_string()]);
        self.servers.push(server);
        self.await_agreement(self.replicas);
    }

    /// Stops the servers from taking a silent one for failed, so that a stall causes no failover.
    pub fn ignore_silence(&self) {
        self.set_node_timeout("300000");
    }

    /// Has the servers replace a primary after half a second of silence. None of them may be paused.
    pub fn notice_silence(&self) {
        self.set_node_timeout("500");
    }

    fn set_node_timeout(&self, ms: &str) {
        for server in self.servers.iter().filter(|server| server.is_running()) {
            execute(server, &["CONFIG", "SET", "cluster-node-timeout", ms]);
        }
    }

    /// Waits until every server reports a healthy cluster with all nodes, `replicas` of them
    /// replicas.
    fn await_agreement(&self, replicas: usize) {
        let agrees = |server: &TestServer| {
            let info: String = query(server, &["CLUSTER", "INFO"]).unwrap_or_default();
            let nodes = nodes(server).unwrap_or_default();
            let known = nodes.iter().filter(|node| node.is_connected);
            info.contains("cluster_state:ok")
                && known.count() == self.servers.len()
                && nodes.iter().filter(|node| node.flags.contains("slave")).count() == replicas
        };
        wait_until("the servers of the cluster know each other", || {
            self.servers.iter().all(agrees)
        });
    }

    /// Waits until every connected replica has caught up with its primary.
    pub fn await_replicas(&self) {
        for server in &self.servers {
            let role = |server: &TestServer| -> Option<(String, usize)> {
                let info: String = query(server, &["INFO", "replication"]).ok()?;
                let field = |name: &str| {
                    info.lines().find_map(|line| line.strip_prefix(name)).map(str::to_owned)
                };
                Some((field("role:")?, field("connected_slaves:")?.parse().ok()?))
            };
            // Skip replicas, dead servers, and primaries without replicas.
            let Some((_, replicas @ 1..)) = role(server).filter(|(role, _)| role == "master")
            else {
                continue;
            };
            wait_until("the replicas are in step", || server.has_synced_replicas(replicas));
        }
    }

    /// Waits until every server is up and every replica has caught up with its primary.
    pub fn await_all_replicas(&self) {
        self.await_agreement(self.replicas);
        self.await_replicas();
    }

    /// Returns a URL that names only the first server.
    pub fn url(&self) -> String {
        self.servers[0].url()
    }

    /// Returns a URL that names all servers.
    pub fn whole_url(&self) -> String {
        let hosts = self.servers.iter().map(|server| format!("127.0.0.1:{}", server.port()));
        format!("redis://{}/0", hosts.collect::<Vec<_>>().join(","))
    }

    /// Returns all servers, both primaries and replicas.
    pub fn servers(&self) -> &[TestServer] {
        &self.servers
    }

    fn unpaused(&self) -> impl Iterator<Item = &TestServer> {
        self.servers.iter().filter(|server| !server.is_paused())
    }

    /// The slot of a key.
    pub fn slot_of(&self, key: &str) -> usize {
        eventually("a server knows the slot of a key", || {
            let query_slot = |server: &TestServer| query(server, &["CLUSTER", "KEYSLOT", key]).ok();
            self.unpaused().find_map(query_slot)
        })
    }

    /// Returns each live primary's view of itself, newest epoch first. A server's view of other
    /// nodes may be stale.
    fn primary_nodes(&self) -> Vec<Node> {
        let reports = self.unpaused().filter_map(nodes).flatten();
        let is_self_report = |node: &Node| node.flags.contains("myself") && node.is_primary();
        let mut primaries: Vec<_> = reports.filter(is_self_report).collect();
        primaries.sort_by_key(|node| std::cmp::Reverse(node.epoch));
        primaries
    }

    /// Returns the live primaries.
    pub fn primaries(&self) -> Vec<&TestServer> {
        self.primary_nodes().iter().map(|node| self.server_at(node.port)).collect()
    }

    fn server_at(&self, port: u16) -> &TestServer {
        match self.servers.iter().find(|server| server.port() == port) {
            Some(server) => server,
            None => panic!("no server of ours is on port {port}"),
        }
    }

    /// Waits until a primary owns the slot, and returns it.
    pub fn owner_of(&self, slot: usize) -> &TestServer {
        let owner = |nodes: Vec<Node>| nodes.into_iter().find(|node| node.owns(slot));
        self.server_at(eventually("the slot has a primary", || owner(self.primary_nodes())).port)
    }

    /// Returns a primary that does not own this slot.
    pub fn another_than(&self, slot: usize) -> &TestServer {
        let another = |nodes: Vec<Node>| {
            nodes.into_iter().find(|node| !node.owns(slot) && !node.slots.is_empty())
        };
        self.server_at(
            eventually("there is another primary", || another(self.primary_nodes())).port,
        )
    }

    /// Waits until the slot's primary has a connected replica, and returns that replica.
    pub fn replica_of(&self, slot: usize) -> &TestServer {
        let primary = self.owner_of(slot).port();
        eventually("the primary has a replica in step", || {
            self.servers.iter().find(|server| {
                let info: String = query(server, &["INFO", "replication"]).unwrap_or_default();
                info.contains("role:slave")
                    && info.contains(&format!("master_port:{primary}\r"))
                    && info.contains("master_link_status:up")
            })
        })
    }

    /// Runs a graceful failover of this slot's primary, which stays up.
    pub fn fail_over(&self, slot: usize) {
        let old = self.owner_of(slot).port();
        let replica = self.replica_of(slot);
        execute(replica, &["CLUSTER", "FAILOVER"]);
        let mut sent_at = Instant::now();
        wait_until("the replica has taken over", || {
            // A replica that has not won its election after 5 s gives up. One that has just won it
            // refuses the command.
            if sent_at.elapsed() >= Duration::from_secs(6) {
                let _ = query::<()>(replica, &["CLUSTER", "FAILOVER"]);
                sent_at = Instant::now();
            }
            self.owner_of(slot).port() != old
        });
    }

    /// Starts to migrate a slot to another primary, without moving its keys yet.
    pub fn begin_move(&self, slot: usize, to: &TestServer) {
        let id = |server: &TestServer| -> String {
            query(server, &["CLUSTER", "MYID"]).unwrap_or_default()
        };
        let number = slot.to_string();
        // Retry, as some nodes may not know of a recent failover yet.
        wait_until("the slot can be moved", || {
            let from = self.owner_of(slot);
            let execute = |server, how, other| {
                query::<()>(server, &["CLUSTER", "SETSLOT", &number, how, &id(other)]).is_ok()
            };
            from.port() == to.port()
                || execute(to, "IMPORTING", from) && execute(from, "MIGRATING", to)
        });
    }

    /// Moves the keys of a migrating slot.
    pub fn move_keys(&self, slot: usize, to: &TestServer) {
        let from = self.owner_of(slot);
        let port = to.port().to_string();
        loop {
            let keys: Vec<String> =
                query(from, &["CLUSTER", "GETKEYSINSLOT", &slot.to_string(), "100"])
                    .unwrap_or_default();
            if keys.is_empty() {
                return;
            }
            let mut words = vec!["MIGRATE", "127.0.0.1", &port, "", "0", "60000", "KEYS"];
            words.extend(keys.iter().map(String::as_str));
            execute(from, &words);
        }
    }

    /// Finishes a slot's migration, and waits until every server knows the new owner.
    pub fn end_move(&self, slot: usize, to: &TestServer) {
        let from = self.owner_of(slot).port();
        let id: String = query(to, &["CLUSTER", "MYID"]).unwrap_or_default();
        let words = ["CLUSTER", "SETSLOT", &slot.to_string(), "NODE", &id];
        execute(to, &words);
        execute(self.server_at(from), &words);
        for other in self.primaries() {
            // Faster than waiting for gossip to reach them.
            let _ = query::<()>(other, &words);
        }
        // A promoted replica claims only the slots that it knew its primary to own. A failover
        // before it learns of this slot would leave the slot without an owner.
        let knows =
            |seen: Vec<Node>| seen.iter().any(|node| node.port == to.port() && node.owns(slot));
        wait_until("all know who has the slot", || {
            nodes(to).is_none() || self.servers.iter().filter_map(nodes).all(knows)
        });
    }

    /// Migrates a slot with all its keys.
    pub fn move_slot(&self, slot: usize, to: &TestServer) {
        self.begin_move(slot, to);
        self.move_keys(slot, to);
        self.end_move(slot, to);
    }
}
