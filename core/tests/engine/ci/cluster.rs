//! Locks on the servers of a cluster, while slots move and servers are replaced.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use fencelock::blocking::{Client, Lease};
use fencelock::{ClientOptions, Error, ErrorKind, LockSettings, LossReason};
use fencelock_testserver::{TestCluster, TestServer};

use crate::common::{FAILING_WAIT, HANG_LIMIT, LONG_TTL, eventually};
use crate::{several, shared_sets};

fn connect(url: &str) -> Client {
    Client::connect(url).unwrap()
}

fn take(client: &Client, name: &str) -> Lease {
    client.lock(name).ttl(LONG_TTL).acquire_timeout(HANG_LIMIT).unwrap()
}

fn add_all_slots(server: &TestServer) {
    let mut add = redis::cmd("CLUSTER");
    let add = add.arg("ADDSLOTS").arg((0..16_384).collect::<Vec<_>>());
    add.exec(&mut server.connection()).unwrap();
}

#[test]
fn locks_are_taken_and_handed_on_wherever_their_slots_are() {
    let cluster = TestCluster::start(3, 0);
    for url in
        [cluster.url(), cluster.whole_url(), cluster.url().replace("redis:", "redis+cluster:")]
    {
        let (one, other) = (connect(&url), connect(&url));
        for name in ["a", "b", "c", "d", "x{a}"] {
            let lease = take(&one, name);
            assert!(other.lock(name).try_acquire().unwrap().is_none());
            std::thread::scope(|scope| {
                let waiting = scope.spawn(|| take(&other, name));
                eventually("a waiter is queued", || one.inspect(name).unwrap().waiters == 1);
                lease.release().unwrap();
                let next = waiting.join().unwrap();
                assert!(next.fence() > lease.fence());
                next.renew().unwrap();
                next.release().unwrap();
            });
        }
    }
}

#[test]
fn a_client_can_connect_before_slots_are_assigned() {
    let server = TestServer::start_with(&["--cluster-enabled", "yes"]);
    let client = connect(&server.url());
    assert!(client.lock("a").acquire_timeout(Duration::from_millis(200)).is_err());
    let waiting = std::thread::spawn(move || take(&client, "a").release());
    add_all_slots(&server);
    waiting.join().unwrap().unwrap();
}

#[test]
fn a_seed_that_has_left_the_cluster_is_ignored() {
    let (cluster, removed) =
        (TestCluster::start(1, 0), TestServer::start_with(&["--cluster-enabled", "yes"]));
    let url =
        format!("redis://127.0.0.1:{},127.0.0.1:{}", removed.port(), cluster.servers()[0].port());
    for _ in 0..8 {
        take(&connect(&url), "a").release().unwrap();
    }
}

#[test]
fn a_lease_is_renewed_in_every_phase_of_a_slot_migration() {
    let cluster = TestCluster::start(2, 0);
    let slot = cluster.slot_of("a");
    let target = cluster.another_than(slot);
    let (holder, other) = (connect(&cluster.url()), connect(&cluster.url()));
    let lease = take(&holder, "a");
    let fence = lease.fence();
    cluster.begin_move(slot, target);
    lease.renew().unwrap();
    // A new waiter retries until the migration has ended.
    let waiting = std::thread::spawn(move || take(&other, "a").fence());
    // Move one of the lock's keys first, and then the rest.
    let mut source = cluster.owner_of(slot).connection();
    let mut migrate = redis::cmd("MIGRATE");
    migrate.arg("127.0.0.1").arg(target.port()).arg("a").arg(0).arg(60_000);
    migrate.exec(&mut source).unwrap();
    lease.renew().unwrap();
    cluster.move_keys(slot, target);
    lease.renew().unwrap();
    cluster.end_move(slot, target);
    lease.renew().unwrap();
    lease.release().unwrap();
    assert!(waiting.join().unwrap() > fence);
}

#[test]
fn a_waiter_follows_a_migrated_slot() {
    let cluster = TestCluster::start(2, 0);
    let (holder, other) = (connect(&cluster.url()), connect(&cluster.url()));
    for name in ["a", "x{b}"] {
        let lease = take(&holder, name);
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| take(&other, name));
            eventually("a waiter is queued", || holder.inspect(name).unwrap().waiters == 1);
            let slot = cluster.slot_of(name);
            // Move the slot away, back, and away again.
            for _ in 0..3 {
                cluster.move_slot(slot, cluster.another_than(slot));
                // Redis 6 has no shard channels, so the waiter polls instead of subscribing.
                if cluster.servers()[0].is_redis_6() {
                    continue;
                }
                let channel =
                    format!("fl:c:slot{{{}}}", name.trim_start_matches("x{").trim_end_matches('}'));
                let mut count = redis::cmd("PUBSUB");
                let count = count.arg("SHARDNUMSUB").arg(channel);
                eventually("it waits there", || {
                    let said: (String, u32) =
                        count.query(&mut cluster.owner_of(slot).connection()).unwrap();
                    said.1 == 1
                });
                eventually("it is in the queue", || holder.inspect(name).unwrap().waiters == 1);
            }
            let mut owner = cluster.owner_of(slot).connection();
            lease.release().unwrap();
            // A release passes over a waiter that it can't notify, and leaves the lock free.
            let is_granted: bool = redis::Cmd::exists(name).query(&mut owner).unwrap();
            assert!(is_granted || cluster.servers()[0].is_redis_6());
            waiting.join().unwrap().release().unwrap();
        });
    }
}

#[test]
fn a_lock_is_released_while_its_slot_moves() {
    let cluster = TestCluster::start(2, 0);
    let slot = cluster.slot_of("a");
    let target = cluster.another_than(slot);
    let client = connect(&cluster.url());
    let leases = [take(&client, "a"), take(&client, "x{a}")];
    cluster.begin_move(slot, target);
    leases[0].release().unwrap();
    cluster.move_keys(slot, target);
    leases[1].release().unwrap();
    cluster.end_move(slot, target);
    assert!(client.lock("a").try_acquire().unwrap().is_some());
    assert!(client.lock("x{a}").try_acquire().unwrap().is_some());
}

/// While a slot moves, a script may not even check whether a migrated key exists.
#[test]
fn a_lock_with_a_queue_is_released_while_its_slot_moves() {
    let cluster = TestCluster::start(2, 0);
    let (holder, other) = (connect(&cluster.url()), connect(&cluster.url()));
    let shared = |client: &Client, name: &str| {
        client.lock(name).ttl(LONG_TTL).shared(true).acquire().unwrap()
    };
    let slots =
        |client: &Client, name: &str| client.lock(name).ttl(LONG_TTL).slots(3).acquire().unwrap();
    let take_all: [(&str, Vec<Lease>); 3] = [
        ("a", vec![take(&holder, "a")]),
        ("b", vec![shared(&holder, "b"), shared(&other, "b")]),
        ("c", vec![slots(&holder, "c"), slots(&other, "c")]),
    ];
    for (name, leases) in take_all {
        let slot = cluster.slot_of(name);
        let target = cluster.another_than(slot);
        std::thread::scope(|scope| {
            // A semaphore can't also be acquired as an exclusive lock.
            let next = || if name == "c" { other.lock(name).slots(1) } else { other.lock(name) };
            let waiting = scope.spawn(move || next().acquire_timeout(HANG_LIMIT));
            eventually("a waiter is queued", || holder.inspect(name).unwrap().waiters == 1);
            // A dead waiter at the head keeps the release script off its fast path.
            let mut join = redis::cmd("ZADD");
            join.arg(format!("{{{name}}}:fl:q")).arg(0).arg("dead");
            join.exec(&mut cluster.owner_of(slot).connection()).unwrap();
            cluster.begin_move(slot, target);
            for lease in leases {
                lease.release().unwrap();
            }
            cluster.move_keys(slot, target);
            cluster.end_move(slot, target);
            waiting.join().unwrap().unwrap().release().unwrap();
        });
    }
}

#[test]
fn a_replica_that_takes_over_is_followed_by_holder_and_waiters() {
    let cluster = TestCluster::start(3, 1);
    cluster.ignore_silence();
    let slot = cluster.slot_of("a");
    let (holder, other) = (connect(&cluster.url()), connect(&cluster.url()));
    let lease = holder.lock("a").ttl(LONG_TTL).min_replicas(1).acquire().unwrap();
    assert_eq!(lease.replicas(), 1);
    let waiting = std::thread::spawn(move || {
        let next = take(&other, "a");
        (next.fence(), next.release())
    });
    eventually("a waiter is queued", || holder.inspect("a").unwrap().waiters == 1);
    let old = cluster.owner_of(slot);
    cluster.fail_over(slot);
    // Redis 6 keeps the old primary paused for 10 s, in which it confirms no write as a replica.
    if cluster.servers()[0].is_redis_6() {
        eventually("the old primary is a replica", || {
            let info = redis::cmd("INFO").query::<String>(&mut old.connection());
            info.unwrap().contains("role:slave")
        });
        redis::cmd("CLIENT").arg("UNPAUSE").exec(&mut old.connection()).unwrap();
    }
    lease.renew().unwrap();
    cluster.await_replicas();
    cluster.owner_of(slot).kill();
    cluster.notice_silence();
    lease.renew().unwrap_or_else(|error| assert!(error.is_retryable(), "{error}"));
    eventually("it waits there, too", || holder.inspect("a").is_ok_and(|lock| lock.waiters == 1));
    let fence = lease.fence();
    lease.release().unwrap();
    let (next, released) = waiting.join().unwrap();
    assert!(next > fence);
    released.unwrap();
}

#[test]
fn a_lease_missing_on_the_new_primary_is_lost_as_failed_over() {
    let cluster = TestCluster::start(3, 1);
    cluster.ignore_silence();
    let slot = cluster.slot_of("a");
    // With a pause, the client would restore its lease.
    let client = connect(&format!("{}?recovery_pause=0", cluster.url()));
    drop(take(&client, "a"));
    cluster.await_replicas();
    let primary = cluster.owner_of(slot);
    let replica = cluster.replica_of(slot);
    replica.pause();
    // Otherwise the replica would read the buffered writes when it resumes.
    let mut cut = redis::cmd("CLIENT");
    cut.arg("KILL").arg("TYPE").arg("REPLICA").exec(&mut primary.connection()).unwrap();
    let lease = take(&client, "a");
    primary.kill();
    replica.resume();
    cluster.notice_silence();
    let (send, lost) = std::sync::mpsc::channel();
    lease.on_lost(move |reason| send.send(reason).unwrap());
    assert_eq!(lost.recv_timeout(HANG_LIMIT).unwrap(), LossReason::FailedOver);
    assert!(take(&client, "a").fence() > lease.fence());
}

#[test]
fn a_try_finds_a_primary_that_took_over_while_its_client_was_idle() {
    let cluster = TestCluster::start(1, 1);
    cluster.ignore_silence();
    let [unused, used] = [(); 2].map(|()| connect(&cluster.whole_url()));
    take(&used, "a").release().unwrap();
    let slot = cluster.slot_of("a");
    let old = cluster.owner_of(slot);
    cluster.fail_over(slot);
    old.kill();
    for client in [unused, used] {
        client.lock("a").ttl(LONG_TTL).try_acquire().unwrap().unwrap().release().unwrap();
    }
}

/// The first acquire doesn't need the engine, so the engine is still connecting when the server
/// closes all connections.
#[test]
fn a_renewal_outlives_a_connection_that_breaks_while_it_is_opened() {
    let cluster = TestCluster::start(1, 0);
    let mut admin = cluster.servers()[0].connection();
    for _ in 0..300 {
        let client = connect(&cluster.url());
        let lease = take(&client, "a");
        redis::cmd("CLIENT").arg("KILL").arg("TYPE").arg("normal").exec(&mut admin).unwrap();
        lease.renew().unwrap();
        lease.release().unwrap();
    }
}

#[test]
fn a_password_may_change_while_a_lease_is_held() {
    let cluster = TestCluster::start(1, 0);
    let mut admin = cluster.servers()[0].connection();
    let dir = fencelock_testserver::create_dir();
    let file = dir.join("password");
    // The client reads the file in the background, and must not find it half written.
    let store = |password: &str| {
        std::fs::write(dir.join("next"), format!("{password}\n")).unwrap();
        std::fs::rename(dir.join("next"), &file).unwrap();
    };
    let change = |admin: &mut redis::Connection, password: &str| {
        let mut set = redis::cmd("CONFIG");
        set.arg("SET").arg("requirepass").arg(password).exec(admin).unwrap();
        redis::cmd("CLIENT").arg("KILL").arg("USER").arg("default").exec(admin).unwrap();
    };
    store("first");
    change(&mut admin, "first");
    let url = format!("{}?password_file={}", cluster.url(), file.display());
    let client = connect(&url);
    let lease = take(&client, "a");
    store("second");
    change(&mut admin, "second");
    lease.renew().unwrap();
    lease.release().unwrap();
    // A waiter does not give up when the server has the next password before the file.
    change(&mut admin, "third");
    let waiting = std::thread::spawn(move || take(&client, "a").release());
    eventually("it is refused", || {
        let mut log = redis::cmd("ACL");
        let refused: Vec<redis::Value> = log.arg("LOG").query(&mut admin).unwrap();
        !refused.is_empty()
    });
    store("third");
    waiting.join().unwrap().unwrap();
    let wrong = Client::connect(&cluster.url().replace("//", "//:first@")).unwrap_err();
    assert_eq!(wrong.kind(), ErrorKind::Denied, "{wrong}");
    std::fs::remove_dir_all(dir).unwrap();
}

#[test]
fn a_database_number_works_only_if_the_cluster_has_that_database() {
    let serve = |arguments: &[&str]| {
        let server = TestServer::start_with(arguments);
        add_all_slots(&server);
        server
    };
    let third = |server: &TestServer| server.url().replace("/0", "/3");
    let sharded = ["--cluster-enabled", "yes"];
    let server = serve(&sharded);
    let error = Client::connect(&third(&server)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Backend, "{error}");
    assert!(error.to_string().contains("database"), "{error}");

    let mut about = redis::cmd("INFO");
    let about: String = about.arg("server").query(&mut server.connection()).unwrap();
    if about.contains("valkey_version:9") {
        let server = serve(&[sharded, ["--cluster-databases", "4"]].concat());
        let lease = take(&connect(&third(&server)), "a");
        assert!(connect(&server.url()).lock("a").try_acquire().unwrap().is_some());
        assert!(connect(&third(&server)).lock("a").try_acquire().unwrap().is_none());
        lease.release().unwrap();
    }
}

#[test]
fn errors_explain_a_misconfigured_cluster() {
    let refused = |url: &str| -> Error {
        let soon = ClientOptions::new().response_timeout(FAILING_WAIT);
        let lock = Client::connect_with(url, soon).map(|client| client.lock("a"));
        lock.and_then(|lock| lock.try_acquire().map(drop)).unwrap_err()
    };
    let assert_error = |error: &Error, kind: ErrorKind, words: &[&str]| {
        assert_eq!(error.kind(), kind, "{error}");
        for word in words {
            assert!(error.to_string().contains(word), "{word:?} is missing: {error}");
        }
    };
    let alone = TestServer::start_with(&["--cluster-enabled", "yes"]);
    assert_error(
        &refused(&alone.url()),
        ErrorKind::Unavailable,
        &["the slot of this lock", "CLUSTER INFO"],
    );
    let several = format!("redis://127.0.0.1:{},127.0.0.1:{}", alone.port(), alone.port());
    assert_error(&refused(&several), ErrorKind::Unavailable, &["the slot of this lock"]);
    let (one, other) = (TestServer::start(), TestServer::start());
    let several = format!("redis://127.0.0.1:{},127.0.0.1:{}", one.port(), other.port());
    assert_error(&refused(&several), ErrorKind::InvalidArgument, &["is a single server"]);
    let cluster = one.url().replace("redis:", "redis+cluster:");
    let error = refused(&cluster);
    assert_error(&error, ErrorKind::Backend, &["cluster support disabled", "leave +cluster out"]);
    // A retry at the connect timeout would replace this error by a timeout.
    assert!(!error.is_retryable());
}

#[test]
fn addresses_that_cannot_be_reached_may_be_mapped() {
    let cluster = TestCluster::start(1, 0);
    let server = &cluster.servers()[0];
    let mut announce = redis::cmd("CONFIG");
    announce.arg("SET").arg("cluster-announce-ip").arg("127.9.9.9");
    announce.exec(&mut server.connection()).unwrap();
    eventually("it announces that", || {
        let mut nodes = redis::cmd("CLUSTER");
        let said: String = nodes.arg("NODES").query(&mut server.connection()).unwrap();
        said.contains("127.9.9.9")
    });
    let port = server.port();
    let client = connect(&cluster.url());
    let error = client.lock("a").try_acquire().unwrap_err();
    assert!(
        error.to_string().contains("127.9.9.9") && error.to_string().contains("announced="),
        "{error}"
    );
    let mapped = format!("{}?announced=127.9.9.9:{port}=127.0.0.1:{port}", cluster.url());
    take(&connect(&mapped), "a").release().unwrap();
}

#[test]
fn a_client_connects_only_to_the_servers_of_its_locks() {
    let cluster = TestCluster::start(3, 0);
    let slot = cluster.slot_of("a");
    let client = connect(&cluster.url());
    take(&client, "a").release().unwrap();
    let connected = |server: &TestServer| {
        let mut list = redis::cmd("CLIENT");
        let list: String = list.arg("LIST").query(&mut server.connection()).unwrap();
        list.lines().count() - 1
    };
    let owner = cluster.owner_of(slot).port();
    eventually("nobody else is connected to", || {
        cluster.servers().iter().all(|server| (connected(server) > 0) == (server.port() == owner))
    });
}

#[test]
fn a_set_is_atomic_in_one_slot_and_works_across_slots() {
    let cluster = TestCluster::start(3, 0);
    several::assert_waits_in_name_order(&format!("{}?prefix=%7Bp%7D", cluster.url()));
    let client = connect(&cluster.url());
    let _taken = take(&client, "{t}b");
    assert!(several::set(&client, "{t}a {t}b").try_acquire().unwrap().is_none());
    let mut owner = cluster.owner_of(cluster.slot_of("t")).connection();
    let recorded: Vec<String> = redis::Cmd::keys("*:flt:f").query(&mut owner).unwrap();
    assert!(recorded.contains(&"{t}b:flt:f".into()) && !recorded.contains(&"{t}a:flt:f".into()));

    let _leases = several::set(&client, "a b c d {t}a").acquire().unwrap();
    assert_eq!(several::held(&client, "a b c d {t}a"), "a b c d {t}a");
}

#[test]
fn a_set_of_readers_and_slots_works_in_one_hash_slot_and_across_them() {
    let cluster = TestCluster::start(3, 0);
    shared_sets::assert_mixed_set_waits_in_name_order(&format!("{}?prefix=%7Bp%7D", cluster.url()));
    shared_sets::assert_mixed_set_waits_in_name_order(&cluster.url());
}

#[test]
fn permits_take_one_request_although_their_collector_has_another_hash_slot() {
    let cluster = TestCluster::start(3, 0);
    let client = connect(&cluster.url());
    let mut owner = cluster.owner_of(cluster.slot_of("pool")).connection();
    let mut script_calls = || {
        let stats: String = redis::cmd("INFO").arg("commandstats").query(&mut owner).unwrap();
        crate::common::script_calls_in(&stats)
    };
    let before = script_calls();
    let permits = shared_sets::permits(&client, 300, 300);
    let drop_in = LockSettings {
        ttl: Some(LONG_TTL),
        outage: Some(Duration::ZERO),
        ..LockSettings::default()
    };
    let collector = client.lock("collector").settings(&drop_in);
    let leases = client.lock_all([collector].into_iter().chain(permits)).acquire();
    leases.unwrap().release().unwrap();
    // A login calls scripts too, and the client resends a request if the server stalls.
    assert!(script_calls() - before < 100);
}
