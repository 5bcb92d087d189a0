//! Servers that evict keys: leases survive under `volatile-*`, and no lock is granted under `allkeys-*`.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use fencelock::blocking::{Client, Lease};
use fencelock::{ErrorKind, Expiry, LockSettings};
use fencelock_testserver::{TestCluster, TestServer};

use crate::common::{LONG_TTL, Stage, eventually, patient};
use crate::default_pause::MEMO;
use crate::either::{Kind, on_both_clients};
use crate::proxy::{self, Action};
use crate::recovery_pause::{periodic_job, take};
use crate::{acl, several, shared_sets};

const LIMIT: &str = "1gb";
pub(crate) const DAY_MS: i64 = 86_400_000;

fn connect(url: &str) -> Client {
    Client::connect_with(url, patient()).unwrap()
}

pub(crate) fn configure(server: &TestServer, name: &str, value: &str) {
    redis::cmd("CONFIG").arg(("SET", name, value)).exec(&mut server.connection()).unwrap();
}

pub(crate) fn set_policy(server: &TestServer, policy: &str) {
    configure(server, "maxmemory", LIMIT);
    configure(server, "maxmemory-policy", policy);
}

fn with_policy(server: TestServer, policy: &str) -> Stage {
    set_policy(&server, policy);
    Stage { server }
}

fn volatile() -> Stage {
    with_policy(TestServer::start(), "volatile-lru")
}

/// Fills the server until it has evicted every key with an expiry, and leaves it full.
fn fill(server: &TestServer) {
    configure(server, "maxmemory", "1");
    eventually("all keys with an expiry are evicted", || {
        let info: String =
            redis::cmd("INFO").arg("keyspace").query(&mut server.connection()).unwrap();
        info.lines().skip(1).all(|database| database.contains(",expires=0,"))
    });
}

pub(crate) fn evict(server: &TestServer) {
    fill(server);
    configure(server, "maxmemory", LIMIT);
}

pub(crate) fn is_free(client: &Client, name: &str) -> bool {
    client.lock(name).try_acquire().unwrap().inspect(|lease| lease.release().unwrap()).is_some()
}

fn take_each_kind(client: &Client) -> Vec<Lease> {
    let (reader, pool) = (client.lock("book").shared(true), client.lock("pool").slots(2));
    let detached = take(client.lock("adopted")).detach(None).unwrap();
    let locks = [
        client.lock("a"),
        client.lock("unrenewed").renew(false),
        client.lock("lingering").linger(Duration::from_millis(5)),
        client.lock("alone").shared(true),
        reader.clone(),
        reader,
        pool.clone(),
        pool,
    ];
    let set = several::set(client, "b c").acquire().unwrap();
    let adopted = client.lock("adopted").ttl(LONG_TTL).adopt(&detached).unwrap();
    // The second set joins the holders of the first.
    let [shared, joined] = [(); 2].map(|()| shared_sets::set(client, "d:r e:2").acquire().unwrap());
    locks.map(take).into_iter().chain(set).chain(shared).chain(joined).chain([adopted]).collect()
}

/// The keys of locks that have no expiry.
fn lasting_keys(stage: &Stage) -> Vec<String> {
    let mut keys: Vec<String> = stage.query("KEYS *");
    keys.retain(|key| !key.ends_with(MEMO));
    keys.retain(|key| stage.query::<i64>(&format!("PTTL {key}")) == -1);
    keys
}

#[test]
fn every_kind_of_lease_outlasts_eviction() {
    // The manual's user can't see the policy.
    for (login, query) in [("", ""), ("app:secret@", ""), ("", "?fence_retention=1h&prefix=p:")] {
        let stage = volatile();
        acl::grant(&stage, "app", &acl::rules(&stage));
        let url = stage.url().replace("//", &format!("//{login}")) + query;
        let (client, rival) = (connect(&url), connect(&url));
        let leases = take_each_kind(&client);
        for lease in &leases {
            evict(&stage.server);
            assert!(!is_free(&rival, lease.name()), "{}", lease.name());
            evict(&stage.server);
            assert!(
                several::set(&rival, &format!("0 {}", lease.name()))
                    .try_acquire()
                    .unwrap()
                    .is_none()
            );
            // A server that stays full evicts a rebuilt key again at once.
            fill(&stage.server);
            lease.renew().unwrap();
            let holders = rival.inspect(lease.name()).unwrap().holders;
            assert!(holders.iter().any(|holder| holder.slot == lease.slot()), "{}", lease.name());
        }
        evict(&stage.server);
        assert!(rival.lock("pool").slots(2).try_acquire().unwrap().is_none());
        for lease in &leases {
            evict(&stage.server);
            lease.release().unwrap();
        }
        client.close();
        assert_eq!(lasting_keys(&stage), [""; 0]);
        assert!(leases.iter().all(|lease| is_free(&rival, lease.name())));
    }
}

#[test]
fn the_release_of_a_shared_set_is_final_and_spares_the_other_holders() {
    let stage = volatile();
    let client = connect(&stage.url());
    let [first, second] = [(); 2].map(|()| shared_sets::set(&client, "a:r b:2").acquire().unwrap());
    evict(&stage.server);
    first.release().unwrap();
    evict(&stage.server);
    assert_eq!(shared_sets::holder_counts(&client, "a b"), [1, 1]);
    second.release().unwrap();
    client.close();
    assert_eq!(lasting_keys(&stage), [""; 0]);
}

#[test]
fn a_lock_that_is_handed_over_outlasts_eviction() {
    let stage = volatile();
    let (client, other) = (connect(&stage.url()), connect(&stage.url()));
    let first = take(client.lock("a"));
    let waiting = std::thread::spawn(move || take(other.lock("a")));
    eventually("a waiter is queued", || stage.waiters("a") == 1);
    first.release().unwrap();
    let second = waiting.join().unwrap();
    evict(&stage.server);
    assert_eq!(client.list("*", 10).unwrap().len(), 1);
    assert!(!is_free(&client, "a"));
    second.release().unwrap();
}

#[test]
fn a_finished_job_stays_done() {
    let stage = volatile();
    let client = connect(&stage.url());
    for job in [take(client.lock("once").once("1", None)), take(periodic_job(&client))] {
        job.mark_done_with(None).unwrap();
        job.release().unwrap();
    }
    client.close();
    evict(&stage.server);
    let later = connect(&stage.url());
    assert!(take(later.lock("once").once("1", None)).is_done());
    assert!(periodic_job(&later).try_acquire().unwrap().is_none());
}

#[test]
fn a_job_that_ends_on_a_full_server_stays_done() {
    for policy in ["volatile-lru", "noeviction"] {
        let stage = with_policy(TestServer::start(), policy);
        let client = connect(&stage.url());
        let jobs = [take(client.lock("once").once("1", None)), take(periodic_job(&client))];
        configure(&stage.server, "maxmemory", "1");
        for job in jobs {
            job.mark_done_with(None).unwrap();
            job.release().unwrap();
        }
        client.close();
        configure(&stage.server, "maxmemory", LIMIT);
        let later = connect(&stage.url());
        assert!(take(later.lock("once").once("1", None)).is_done(), "{policy}");
        assert!(periodic_job(&later).try_acquire().unwrap().is_none(), "{policy}");
    }
}

// Without its memo, a long pause would end early, and the next restart would count as empty.
#[test]
fn the_memo_of_the_recovery_pause_expires_only_where_it_cannot_be_evicted() {
    let stage = Stage::new();
    acl::grant(&stage, "app", &acl::rules(&stage));
    let life_after_connect = |login: &str, prefix: &str| {
        connect(&format!("{}?prefix={prefix}", stage.url().replace("//", login)));
        stage.query::<i64>(&format!("PTTL {prefix}{MEMO}"))
    };
    assert!(life_after_connect("//", "a:") > DAY_MS);
    assert_eq!(life_after_connect("//app:secret@", "hidden:"), -1);
    set_policy(&stage.server, "volatile-lru");
    assert_eq!([life_after_connect("//", "a:"), life_after_connect("//", "b:")], [-1, -1]);
}

#[test]
fn what_a_client_without_the_guard_releases_stays_free() {
    let stage = Stage::new();
    // This client has seen another policy, and sends its scripts without the guard.
    let unguarded = connect(&stage.url());
    set_policy(&stage.server, "volatile-lru");
    let client = connect(&stage.url());
    let reader = client.lock("book").shared(true);
    let leases = [client.lock("a"), client.lock("b"), reader.clone(), reader].map(take);
    assert!(unguarded.release_by_token("a", &leases[0].owner_token(), None).unwrap());
    assert!(unguarded.force_release("b").unwrap() && unguarded.force_release("book").unwrap());

    let first = take(client.lock("c"));
    let waiting = std::thread::spawn(move || take(unguarded.lock("c")));
    eventually("a waiter is queued", || stage.waiters("c") == 1);
    first.release().unwrap();
    waiting.join().unwrap().release().unwrap();
    assert!(["a", "b", "book", "c"].iter().all(|name| is_free(&client, name)));
    assert_eq!(lasting_keys(&stage), [""; 0]);
}

#[test]
fn an_evicted_lease_ends_on_time_and_its_keys_are_swept() {
    let stage = with_policy(TestServer::start_with_clock(), "volatile-ttl");
    let client = connect(&stage.url());
    take_each_kind(&client).iter().for_each(Lease::abandon);
    evict(&stage.server);
    let later = connect(&stage.url());
    stage.server.set_clock(DAY_MS);
    assert!(is_free(&later, "a") && is_free(&later, "book"));
    eventually("only keys with an expiry are left", || {
        is_free(&later, "other") && lasting_keys(&stage).is_empty()
    });
}

#[test]
fn a_step_back_of_the_clock_does_not_prolong_abandoned_readers() {
    let stage = with_policy(TestServer::start_with_clock(), "volatile-lru");
    let client = connect(&stage.url());
    let reader = client.lock("book").shared(true);
    [reader.clone(), reader].map(take).iter().for_each(Lease::abandon);
    stage.server.set_clock(-DAY_MS);
    assert!(!is_free(&client, "book"));
    stage.server.set_clock(-DAY_MS / 2);
    assert!(is_free(&client, "book"));
}

#[test]
fn readers_outlast_evictions_after_a_step_back_of_the_clock() {
    let stage = with_policy(TestServer::start_with_clock(), "volatile-lru");
    let client = connect(&stage.url());
    let reader = client.lock("book").shared(true);
    let readers = [reader.clone(), reader].map(take);
    stage.server.set_clock(-DAY_MS);
    for _ in 0..2 {
        evict(&stage.server);
        assert!(!is_free(&client, "book"));
    }
    several::release(&readers);
    assert!(is_free(&client, "book"));
}

#[test]
fn del_frees_only_the_lock_of_a_drop_in_and_only_if_nothing_was_evicted() {
    let stage = volatile();
    let client = connect(&stage.url());
    let is_freed_by_del = |name: &str, drop_in, slots| {
        let lock =
            client.lock(name).settings(&LockSettings { drop_in, slots, ..LockSettings::default() });
        (0..slots.unwrap_or(1)).for_each(|_| take(lock.clone()).abandon());
        assert!(stage.query::<bool>(&format!("DEL {name}")));
        client.inspect(name).unwrap().holder.is_none() && lock.try_acquire().unwrap().is_some()
    };
    assert!(is_freed_by_del("mutex", true, None) && is_freed_by_del("semaphore", true, Some(2)));
    assert!(!is_freed_by_del("own", false, None));
    evict(&stage.server);
    assert!(!is_freed_by_del("later", true, None));
}

#[test]
fn a_timeout_names_the_command_that_frees_a_rebuilt_lock() {
    let stage = volatile();
    let client = connect(&stage.url());
    let reader = client.lock("book").shared(true);
    let _leases = [client.lock("a"), client.lock("intact"), reader.clone(), reader].map(take);
    stage.query::<()>("DEL a book");
    for (name, is_rebuilt) in [("a", true), ("book", true), ("intact", false)] {
        eventually("the timeout names the holder, and the command if needed", || {
            let error = client.lock(name).acquire_timeout(Duration::from_millis(200)).unwrap_err();
            let text = error.to_string();
            text.contains("held by") && text.contains("`fencelock release`") == is_rebuilt
        });
    }
}

on_both_clients!(connect_fails_on_a_server_that_cannot_keep_a_lock);
fn connect_fails_on_a_server_that_cannot_keep_a_lock(kind: Kind) {
    let stage = with_policy(TestServer::start(), "allkeys-lru");
    let error = kind.connect(&stage.url()).err().unwrap();
    assert_eq!(error.kind(), ErrorKind::Unsupported);
    assert!(error.to_string().contains("maxmemory-policy is allkeys-lru"), "{error}");
    assert!(kind.connect_with(&stage.url(), patient().observer()).is_ok());
}

#[test]
fn connect_fails_on_redis_6_0_also_without_info() {
    const HELLO: &str = "return {'server', 'redis', 'version', '6.0.16', 'mode', 'standalone'}";
    for info in ["return 'redis_version:6.0.16'", "return redis.error_reply('NOPERM no info')"] {
        let stage = Stage::new();
        let port = proxy::start(vec![stage.server.port()], move |words| {
            if words.len() > 1 && words[0] == b"HELLO" {
                return Action::Refuse("NOPROTO this proxy has no RESP3");
            }
            if matches!(&*words[0], b"HELLO" | b"INFO") {
                let reply = if words[0] == b"HELLO" { HELLO } else { info };
                *words = ["EVAL", reply, "0"].map(Vec::from).into();
            }
            Action::Pass(0)
        });
        let error = Client::connect_with(&format!("redis://127.0.0.1:{port}"), patient());
        let error = error.unwrap_err();
        assert!(error.to_string().contains("use Redis 6.2 or later"), "{error}");
    }
}

#[cfg(feature = "redis")]
#[test]
fn a_fenced_write_passes_after_eviction_but_not_after_the_expiry() {
    let stage = with_policy(TestServer::start_with_clock(), "volatile-lru");
    let client = connect(&stage.url());
    let reader = client.lock("book").shared(true);
    let leases = [client.lock("a"), reader.clone(), reader].map(take);
    let commands = [redis::Cmd::incr("n", 1), redis::Cmd::incr("n", 1)];
    let may_write = |lease: &Lease| {
        let fenced = fencelock::fenced::Fenced::with_fence(lease.name(), lease.fence());
        fenced.run(&mut stage.server.connection(), &commands).is_ok()
    };
    evict(&stage.server);
    assert!(leases.iter().all(may_write));
    assert_eq!(stage.query::<u8>("EXISTS a book"), 0);
    stage.server.set_clock(DAY_MS);
    assert!(!leases.iter().any(may_write));
}

#[test]
fn a_server_that_does_not_evict_gets_no_guard() {
    let stage = Stage::new();
    configure(&stage.server, "maxmemory-policy", "volatile-lru");
    let _leases = take_each_kind(&connect(&stage.url()));
    assert_eq!(lasting_keys(&stage), [""; 0]);
}

on_both_clients!(a_server_that_evicts_any_key_grants_no_lock_until_it_is_repaired);
fn a_server_that_evicts_any_key_grants_no_lock_until_it_is_repaired(kind: Kind) {
    let stage = with_policy(TestServer::start(), "allkeys-lru");
    let (client, plain) = (kind.lazy(&stage.url(), patient()).unwrap(), LockSettings::default());
    let fixed = LockSettings { expiry: Some(Expiry::After(LONG_TTL)), ..plain.clone() };
    let drop_in = LockSettings { drop_in: true, ..fixed.clone() };
    // Several rounds also reach the connection of the calling thread.
    for _ in 0..20 {
        client.try_acquire("drop-in", &drop_in).unwrap().unwrap().release().unwrap();
        assert_eq!(client.try_acquire("a", &fixed).err().unwrap().kind(), ErrorKind::Unsupported);
        for refused in
            [client.try_acquire("a", &plain).map(drop), client.acquire("a", &plain).map(drop)]
        {
            let error = refused.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unsupported);
            for words in ["maxmemory-policy is allkeys-lru", "danger_accept_unsafe_server"] {
                assert!(error.to_string().contains(words), "{error}");
            }
        }
    }
    assert!(client.inspect("a").holder.is_none());
    set_policy(&stage.server, "volatile-lru");
    let mut lease = None;
    eventually("the client notices the new policy", || {
        lease = client.try_acquire("a", &plain).ok().flatten();
        lease.is_some()
    });
    evict(&stage.server);
    lease.unwrap().release().unwrap();
}

#[test]
fn an_unsafe_server_can_be_accepted_and_still_serves_holders() {
    let stage = Stage::new();
    let client = connect(&stage.url());
    let job = take(client.lock("job").once("1", None));
    set_policy(&stage.server, "allkeys-lfu");
    stage.query::<()>("CLIENT KILL TYPE pubsub");
    eventually("the client refuses the server", || {
        client.lock("a").try_acquire().is_err_and(|error| error.kind() == ErrorKind::Unsupported)
    });
    job.renew().unwrap();
    job.mark_done_with(None).unwrap();
    job.release().unwrap();
    let by_option = Client::connect_with(&stage.url(), patient().danger_accept_unsafe_server(true));
    assert!(is_free(&by_option.unwrap(), "b"));
    assert!(is_free(&connect(&(stage.url() + "?danger_accept_unsafe_server=true")), "b"));
}

#[test]
fn the_first_attempt_is_refused_on_an_unsafe_server_without_resp3() {
    let stage = with_policy(TestServer::start(), "allkeys-lru");
    let port = proxy::start(vec![stage.server.port()], |words| {
        if words[0] == b"HELLO" { Action::Refuse("ERR unknown command") } else { Action::Pass(0) }
    });
    let client = Client::lazy(&format!("redis://127.0.0.1:{port}"), patient()).unwrap();
    assert_eq!(client.lock("a").try_acquire().unwrap_err().kind(), ErrorKind::Unsupported);
}

#[test]
fn a_proxy_that_hangs_up_at_info_gets_the_guard() {
    let stage = volatile();
    let port = proxy::start(vec![stage.server.port()], |words| {
        if words[0] == b"INFO" {
            *words = vec![b"QUIT".to_vec()];
        }
        Action::Pass(0)
    });
    let client = connect(&format!("redis://127.0.0.1:{port}"));
    let lease = take(client.lock("a"));
    evict(&stage.server);
    lease.release().unwrap();
}

mod ci {
    use super::*;

    fn volatile_cluster() -> TestCluster {
        let cluster = TestCluster::start(2, 0);
        cluster.servers().iter().for_each(|server| set_policy(server, "volatile-lru"));
        cluster
    }

    #[test]
    fn connect_fails_on_a_cluster_that_cannot_keep_a_lock() {
        let cluster = TestCluster::start(2, 0);
        cluster.servers().iter().for_each(|server| set_policy(server, "allkeys-lru"));
        for url in [cluster.url(), cluster.whole_url()] {
            let error = Client::connect_with(&url, patient()).unwrap_err();
            assert!(error.to_string().contains("maxmemory-policy is allkeys-lru"), "{error}");
        }
    }

    // The client asks every 30 s, and this lease is not renewed before.
    #[test]
    fn a_holder_notices_a_new_policy_by_itself() {
        let stage = Stage::new();
        let client = connect(&stage.url());
        let lease = client.lock("a").ttl(Duration::from_secs(3600)).acquire().unwrap();
        set_policy(&stage.server, "volatile-lru");
        let limit = std::time::Instant::now() + Duration::from_secs(60);
        while !stage.query::<bool>("EXISTS {a}:fl:h") {
            assert!(std::time::Instant::now() < limit, "the lease has got no guard");
            std::thread::sleep(Duration::from_millis(100));
        }
        evict(&stage.server);
        assert!(!is_free(&connect(&stage.url()), lease.name()));
    }

    #[test]
    fn leases_outlast_eviction_in_a_cluster() {
        let cluster = volatile_cluster();
        let (client, rival) = (connect(&cluster.url()), connect(&cluster.url()));
        let leases = take_each_kind(&client);
        cluster.servers().iter().for_each(evict);
        assert!(!leases.iter().any(|lease| is_free(&rival, lease.name())));
        cluster.servers().iter().for_each(evict);
        for lease in &leases {
            lease.release().unwrap();
        }
    }

    #[test]
    fn a_release_while_its_slot_moves_is_final() {
        let cluster = volatile_cluster();
        let client = connect(&cluster.url());
        let lease = take(client.lock("a"));
        let slot = cluster.slot_of("a");
        let to = cluster.another_than(slot);
        cluster.begin_move(slot, to);
        lease.release().unwrap();
        // The record must not depend on the client's later cancel, which may never arrive.
        let mut old = cluster.owner_of(slot).connection();
        assert!(redis::cmd("PTTL").arg("{a}:fl:f").query::<i64>(&mut old).unwrap() > 0);
        cluster.move_keys(slot, to);
        cluster.end_move(slot, to);
        take(client.lock("a")).release().unwrap();
    }
}
