//! Servers that differ from Redis in one respect, imitated by a proxy in front of a real Redis.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::{Arc, Mutex};

use fencelock::portable::LockSettings;
use fencelock_testserver::{TestCluster, TestServer};

use crate::common::{eventually, is_alone};
use crate::either::{Kind, on_both_clients};
use crate::proxy::{self, Action};

/// Makes `TIME` return two numbers to a script, as Dragonfly does.
const TIME_AS_NUMBERS: &[u8] = b"local real = redis
local redis = setmetatable({call = function(name, ...)
  local reply = real.call(name, ...)
  return name == 'TIME' and {tonumber(reply[1]), 7} or reply
end}, {__index = real})
";

on_both_clients!(a_lock_is_granted_where_time_returns_numbers);
fn a_lock_is_granted_where_time_returns_numbers(kind: Kind) {
    let server = TestServer::start();
    let port = proxy::start(vec![server.port()], |words| {
        match &*words[0] {
            b"EVAL" => words[1] = [TIME_AS_NUMBERS, &words[1]].concat(),
            // The client then sends the script's text.
            b"EVALSHA" => words[1] = vec![b'0'; 40],
            _ => {}
        }
        Action::Pass(0)
    });
    let client = kind.connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    let reader = LockSettings { shared: true, ..LockSettings::default() };
    for (name, settings) in [("a", LockSettings::default()), ("b", reader)] {
        let lease = client.try_acquire(name, &settings).unwrap().unwrap();
        assert!(lease.fence() > 10_u64.pow(15) && lease.fence() % 1_000_000 < 10);
        lease.release().unwrap();
    }
}

#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    /// Collects the lines of the whole process, so the test must have its own.
    pub(crate) fn capture() -> Self {
        let log = Self::default();
        let writer = log.clone();
        tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).init();
        log
    }

    pub(crate) fn count(&self, words: &str) -> usize {
        String::from_utf8_lossy(&self.0.lock().unwrap()).matches(words).count()
    }
}

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn servers_that_can_grant_a_lock_twice_are_named_in_a_warning() {
    if !is_alone("other_servers::servers_that_can_grant_a_lock_twice_are_named_in_a_warning") {
        return;
    }
    let (server, log) = (TestServer::start(), Log::capture());
    for kind in [Kind::Native, Kind::Portable] {
        for (section, line, warning) in [
            ("server", "garnet_version:1.0.50", "Garnet"),
            ("replication", "role:active-replica", "KeyDB"),
            ("crdt", "crdt_config_version:1", "Active-Active"),
        ] {
            let port = proxy::start(vec![server.port()], move |words| {
                if words[0] == b"INFO" {
                    let is_asked =
                        words.get(1).map_or(section != "crdt", |it| it == section.as_bytes());
                    // KeyDB reports its eviction policy, and the others don't.
                    let policy =
                        if warning == "KeyDB" { "maxmemory_policy:noeviction" } else { "" };
                    let info = format!("{policy}\r\n{}\r\n", if is_asked { line } else { "" });
                    *words = vec![b"ECHO".to_vec(), info.into_bytes()];
                }
                Action::Pass(0)
            });
            log.0.lock().unwrap().clear();
            let error = kind.connect(&format!("redis://127.0.0.1:{port}")).err().unwrap();
            assert!(error.to_string().contains(warning), "{error}");
            eventually(&format!("{kind:?} warns of {warning}"), || {
                String::from_utf8_lossy(&log.0.lock().unwrap()).contains(warning)
            });
        }
    }
}

on_both_clients!(a_cluster_without_host_names_is_reached_by_its_addresses);
fn a_cluster_without_host_names_is_reached_by_its_addresses(kind: Kind) {
    let cluster = TestCluster::start(2, 0);
    for server in cluster.servers() {
        let mut set = redis::cmd("CONFIG");
        set.arg(&["SET", "cluster-preferred-endpoint-type", "hostname"]);
        // Redis 6.2 has no such setting, and always announces an address.
        assert!(set.exec(&mut server.connection()).is_ok() || server.is_redis_6());
    }
    let client = kind.connect(&cluster.url()).unwrap();
    let take = |name| client.try_acquire(name, &LockSettings::default()).unwrap().unwrap();
    // These names are on different servers.
    take("a").release().unwrap();
    take("b").release().unwrap();
    // The old server then answers `MOVED 15495 ?:PORT`.
    let slot = cluster.slot_of("a");
    cluster.move_slot(slot, cluster.another_than(slot));
    take("a").release().unwrap();
}
