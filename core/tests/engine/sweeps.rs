//! The keys that the eviction guard keeps without an expiry go away after their leases have ended.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use fencelock::blocking::{Client, Lease};
use fencelock_testserver::{TestCluster, TestServer};

use crate::common::{Stage, eventually, patient};
use crate::eviction::{DAY_MS, configure, is_free, set_policy};
use crate::recovery_pause::take;
use crate::{acl, several};

fn connect(url: &str) -> Client {
    Client::connect_with(url, patient()).unwrap()
}

/// Leaves leases to expire, as throttles and killed holders do.
fn abandon(url: &str, count: usize) {
    let client = connect(url);
    several::numbered(&client, count).acquire().unwrap().iter().for_each(Lease::abandon);
    client.close();
}

/// How many of a server's keys list leases, or say when a lease ends.
fn guard_keys(server: &TestServer) -> usize {
    let keys: Vec<String> = redis::Cmd::keys("*").query(&mut server.connection()).unwrap();
    keys.iter().filter(|key| key.ends_with(":fl:h") || key.ends_with("held:fl:w")).count()
}

/// Sets a memory limit that the server meets only without most of its keys.
fn fill(server: &TestServer, empty_bytes: u64) {
    let limit = empty_bytes + (used_memory(server) - empty_bytes) / 4;
    configure(server, "maxmemory", &limit.to_string());
    // The server first evicts the keys that have an expiry, a few in each step.
    eventually("the server is full", || !accepts_writes(server));
}

fn used_memory(server: &TestServer) -> u64 {
    let info: redis::InfoDict = redis::cmd("INFO").query(&mut server.connection()).unwrap();
    info.get("used_memory").unwrap()
}

fn accepts_writes(server: &TestServer) -> bool {
    redis::Cmd::set("{a}page", "x").exec(&mut server.connection()).is_ok()
}

/// The leases that fill a server. Their keys outweigh what the scripts and connections need.
const MANY: usize = 10_000;

mod ci {
    use super::*;

    #[test]
    fn any_client_makes_room_on_a_full_server() {
        // The manual's user can't see the policy, so only that user has the guard in the last case.
        for (policy, login, query) in [
            ("volatile-lru", "", ""),
            ("volatile-lru", "", "?prefix=other:"),
            ("noeviction", "app:secret@", ""),
        ] {
            let stage = Stage { server: TestServer::start_with_clock() };
            set_policy(&stage.server, policy);
            // The server's histogram for each command would take up the room that the sweep makes.
            if !stage.server.is_redis_6() {
                configure(&stage.server, "latency-tracking", "no");
            }
            acl::grant(&stage, "app", &acl::rules(&stage));
            let empty_bytes = used_memory(&stage.server);
            abandon(&stage.url().replace("//", &format!("//{login}")), MANY);
            stage.server.set_clock(DAY_MS);
            fill(&stage.server, empty_bytes);

            let client = connect(&(stage.url() + query));
            eventually("a lock is granted", || client.lock("a").try_acquire().is_ok());
            // A client that has connected to a full Redis 8 lists its first lease in another ledger than
            // it uses at the release. Like any entry, that one is swept after the lease's end.
            stage.server.set_clock(2 * DAY_MS);
            eventually("the server is empty", || {
                client.lock("a").try_acquire().is_ok() && guard_keys(&stage.server) == 0
            });
            eventually("the program can write", || accepts_writes(&stage.server));
        }
    }

    #[test]
    fn a_lock_in_one_slot_sweeps_the_whole_node() {
        let cluster = TestCluster::start(2, 0);
        cluster.servers().iter().for_each(|server| set_policy(server, "volatile-lru"));
        let client = connect(&cluster.url());
        let held = take(client.lock("held"));
        for tick in 0..300 {
            let keep = Some(std::time::Duration::from_secs(1));
            let job = take(client.lock("job").once(&tick.to_string(), keep));
            job.mark_done_with(None).unwrap();
            job.release().unwrap();
        }
        let later = connect(&cluster.url());
        assert_ne!(
            cluster.owner_of(cluster.slot_of("a")).port(),
            cluster.owner_of(cluster.slot_of("b")).port()
        );
        eventually("only the held lock has a guard", || {
            assert!(is_free(&later, "a") && is_free(&later, "b"));
            cluster.servers().iter().map(guard_keys).sum::<usize>() == 2
        });
        assert!(!is_free(&later, held.name()));
    }
}

#[test]
fn one_attempt_sweeps_a_ledger_and_spares_held_leases() {
    let stage = Stage { server: TestServer::start_with_clock() };
    set_policy(&stage.server, "volatile-lru");
    abandon(&stage.url(), 1200);
    stage.server.set_clock(DAY_MS);
    let client = connect(&stage.url());
    let held = take(client.lock("held"));
    eventually("only the held lock has a guard", || guard_keys(&stage.server) == 2);
    crate::eviction::evict(&stage.server);
    assert!(!is_free(&client, held.name()));
}

#[test]
fn the_leases_of_a_client_without_a_watermark_are_swept_and_keep_their_records() {
    let stage = Stage { server: TestServer::start_with_clock() };
    set_policy(&stage.server, "volatile-lru");
    // The proof that a watermark serves all locks needs a subscription.
    stage.query::<()>("ACL SETUSER app on >secret ~* resetchannels +@all");
    abandon(&stage.url().replace("//", "//app:secret@"), 10);
    let records: Vec<String> = stage.query("KEYS *:fl:f");
    stage.server.set_clock(DAY_MS);
    let client = connect(&stage.url());
    eventually("the ledger is empty", || is_free(&client, "a") && guard_keys(&stage.server) == 0);
    assert!(stage.query::<i64>(&format!("PTTL {}", records[0])) > DAY_MS);
}

#[test]
fn a_thread_with_its_own_connection_sweeps_too() {
    let stage = Stage { server: TestServer::start_with_clock() };
    set_policy(&stage.server, "volatile-lru");
    let client = connect(&stage.url());
    stage.await_caller_connection(&client);
    abandon(&stage.url(), 10);
    stage.server.set_clock(DAY_MS);
    eventually("the ledger is empty", || is_free(&client, "a") && guard_keys(&stage.server) == 0);
}
