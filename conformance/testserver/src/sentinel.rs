//! A primary with replicas, and the Sentinels that watch them.

use crate::TestServer;
use crate::commands::{eventually, execute, query, wait_until};
use std::collections::HashMap;

/// The primary's name in the Sentinels' configuration.
const NAME: &str = "locks";
const SENTINELS: usize = 3;
/// A time that no test reaches.
const NEVER_MS: &str = "300000";

/// A group of servers, one of them the primary, with three Sentinels. Dropping it stops them all.
#[derive(Debug)]
pub struct TestGroup {
    servers: Vec<TestServer>,
    sentinels: Vec<TestServer>,
}

impl TestGroup {
    /// Starts a primary and `replicas` replicas, and waits until the Sentinels are able to fail
    /// over.
    pub fn start(replicas: usize) -> Self {
        let server = |_| TestServer::start();
        let servers: Vec<_> = (0..=replicas).map(server).collect();
        for replica in &servers[1..] {
            let port = servers[0].port().to_string();
            execute(replica, &["REPLICAOF", "127.0.0.1", &port]);
        }
        let sentinels: Vec<_> = (0..SENTINELS).map(|_| TestServer::start_sentinel()).collect();
        let group = Self { servers, sentinels };
        // With the replicas ready first, a Sentinel finds them on its first poll.
        group.await_replicas();
        for sentinel in &group.sentinels {
            let port = group.servers[0].port().to_string();
            execute(sentinel, &["SENTINEL", "MONITOR", NAME, "127.0.0.1", &port, "2"]);
            execute(sentinel, &["SENTINEL", "SET", NAME, "down-after-milliseconds", NEVER_MS]);
            execute(sentinel, &["SENTINEL", "SET", NAME, "failover-timeout", "2000"]);
            // Servers before 7.0 lack this command, and take 10 s for a failover instead of 3 s.
            let quick = ["SENTINEL", "DEBUG", "info-period", "200", "publish-period", "500"];
            let _ = query::<()>(sentinel, &quick);
            // By default, a Sentinel that has stalled for 2 s does nothing for the next 30 s.
            let _ = query::<()>(sentinel, &["SENTINEL", "DEBUG", "tilt-trigger", "300000"]);
        }
        group.await_agreement();
        if replicas > 0 {
            group.notice_silence();
        }
        group
    }

    /// Stops the Sentinels from taking a silent server for failed, so that a stall causes no failover.
    pub fn ignore_silence(&self) {
        self.set_down_after(NEVER_MS);
    }

    /// Has the Sentinels replace a primary after half a second of silence, as they do at first.
    pub fn notice_silence(&self) {
        self.set_down_after("500");
    }

    fn set_down_after(&self, ms: &str) {
        for sentinel in &self.sentinels {
            execute(sentinel, &["SENTINEL", "SET", NAME, "down-after-milliseconds", ms]);
        }
    }

    /// The address of all Sentinels.
    pub fn url(&self) -> String {
        let ports: Vec<_> = self.sentinels.iter().map(TestServer::port).collect();
        let hosts: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        format!("redis://{}/0", hosts.join(","))
    }

    /// The address of one Sentinel. It looks like that of a plain server.
    pub fn one_url(&self) -> String {
        self.sentinels[0].url()
    }

    /// The Sentinels.
    pub fn sentinels(&self) -> &[TestServer] {
        &self.sentinels
    }

    /// Returns the primary and the replicas.
    pub fn servers(&self) -> &[TestServer] {
        &self.servers
    }

    /// Waits until all Sentinels agree on the primary, and returns it.
    pub fn primary(&self) -> &TestServer {
        let port = eventually("the Sentinels agree", || {
            let mut named: Vec<_> = self.sentinels.iter().map(primary_of).collect();
            named.dedup();
            if let [port] = named[..] { Some(port) } else { None }
        });
        match self.servers.iter().find(|server| server.port() == port) {
            Some(server) => server,
            None => panic!("the Sentinels name a server on port {port}, which is none of ours"),
        }
    }

    /// Makes the Sentinels fail over, while the old primary stays up.
    pub fn fail_over(&self) {
        execute(&self.sentinels[0], &["SENTINEL", "FAILOVER", NAME]);
    }

    /// Suspends and disconnects the replicas, so that they miss all later writes.
    pub fn cut_replicas_off(&self) {
        let primary = self.primary();
        let replicas = self.servers.iter().filter(|server| server.port() != primary.port());
        replicas.for_each(TestServer::pause);
        // Otherwise they would find the later writes in their socket buffers.
        execute(primary, &["CLIENT", "KILL", "TYPE", "REPLICA"]);
    }

    /// Resumes the replicas. Call this after killing the primary.
    pub fn resume_replicas(&self) {
        let living = self.servers.iter().filter(|server| server.is_running());
        living.for_each(TestServer::resume);
    }

    /// Waits until every replica has caught up with the primary.
    pub fn await_replicas(&self) {
        let replicas = self.servers.len() - 1;
        // Check every server, as a replaced primary may still consider itself the primary.
        wait_until("the replicas are in step", || {
            replicas == 0 || self.servers.iter().any(|server| server.has_synced_replicas(replicas))
        });
    }

    /// Waits until every Sentinel sees the other Sentinels and all replicas as up.
    fn await_agreement(&self) {
        let replicas = self.servers.len() - 1;
        let knows = |sentinel: &TestServer, which: &str, count: usize| {
            let known: Vec<HashMap<String, String>> =
                query(sentinel, &["SENTINEL", which, NAME]).unwrap_or_default();
            let ready = |one: &HashMap<String, String>| {
                let flags = one.get("flags").map_or_default(String::as_str);
                !flags.contains("down") && !flags.contains("disconnected")
            };
            known.len() == count && known.iter().all(ready)
        };
        wait_until("the Sentinels know each other", || {
            self.sentinels.iter().all(|sentinel| {
                knows(sentinel, "SENTINELS", SENTINELS - 1) && knows(sentinel, "REPLICAS", replicas)
            })
        });
    }
}

fn primary_of(sentinel: &TestServer) -> u16 {
    let reply: redis::RedisResult<(String, u16)> =
        query(sentinel, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME]);
    reply.map_or(0, |(_, port)| port)
}
