//! A released name leaves nothing on Redis after two minutes, and the watermark keeps its fences
//! from falling.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fencelock::TokenAction::{Release, Set};
use fencelock::{Expiry, LockSettings, blocking};
use fencelock_testserver::{TestCluster, TestServer};

use crate::acl;
use crate::common::{Stage, eventually};
use crate::either::{Client, Kind, on_both_clients};
use crate::proxy::{self, Action};

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;
const HOUR: Duration = Duration::from_secs(3600);
const WATERMARK: &str = "watermark:fl:w";

/// The server's keys, without the memo of the recovery pause.
fn keys(server: &TestServer) -> Vec<String> {
    let mut keys: Vec<String> = redis::Cmd::keys("*").query(&mut server.connection()).unwrap();
    keys.retain(|key| !key.ends_with("}pause:fl:w"));
    keys
}

/// For how many ms the server keeps a key: -1 for ever, and -2 if it is missing.
fn life_ms(server: &TestServer, key: &str) -> i64 {
    redis::cmd("PTTL").arg(key).query(&mut server.connection()).unwrap()
}

fn record_life_ms(server: &TestServer, name: &str) -> i64 {
    life_ms(server, &format!("{{{name}}}:fl:f"))
}

#[track_caller]
fn assert_record_lasts(server: &TestServer, name: &str, expected_ms: i64) {
    let life = record_life_ms(server, name);
    assert!((life - expected_ms).abs() <= MINUTE_MS, "{name}: {life}, not {expected_ms}");
}

/// Acquires and releases a lock, and returns its fence.
fn pair(client: &blocking::Client, name: &str) -> u64 {
    let lease = client.lock(name).acquire().unwrap();
    lease.release().unwrap();
    lease.fence()
}

/// A lock of each kind, with a TTL or expiry that is much longer than a record's retention.
fn kinds_of_locks() -> [(&'static str, LockSettings); 7] {
    let long = || LockSettings { ttl: Some(HOUR), ..LockSettings::default() };
    let fixed = |expiry| LockSettings { expiry: Some(expiry), ..LockSettings::default() };
    let chosen = LockSettings { token: Some(b"mine"[..].into()), ..fixed(Expiry::Never) };
    [
        ("exclusive", long()),
        ("reader", LockSettings { shared: true, ..long() }),
        ("slot", LockSettings { slots: Some(2), ..long() }),
        ("lingering", LockSettings { linger: Some(Duration::from_millis(1)), ..long() }),
        ("fixed", fixed(Expiry::After(HOUR))),
        ("endless", fixed(Expiry::Never)),
        ("chosen", chosen),
    ]
}

/// Acquires each kind of lock, with two holders where that is possible, and releases it. Returns the
/// least and the greatest fence of each.
fn use_each_kind(server: &TestServer, client: &Client) -> Vec<(u64, u64)> {
    let use_one = |(name, settings): (&str, LockSettings)| {
        let holders = if settings.shared || settings.slots.is_some() { 2 } else { 1 };
        let leases: Vec<_> =
            (0..holders).map(|_| client.acquire(name, &settings).unwrap()).collect();
        let (lock, record) = (life_ms(server, name), record_life_ms(server, name));
        let outlasts = if lock == -1 { record == -1 } else { record > lock + MINUTE_MS };
        assert!(outlasts, "{name}: the lock lasts {lock} ms, and its record {record} ms");
        let fences = (leases[0].fence(), leases[holders - 1].fence());
        for lease in leases {
            lease.release().unwrap();
        }
        eventually("the lock is free", || life_ms(server, name) == -2);
        fences
    };
    kinds_of_locks().map(use_one).into()
}

on_both_clients!(fences_grow_after_the_records_have_expired_and_the_clock_has_stepped_back);
fn fences_grow_after_the_records_have_expired_and_the_clock_has_stepped_back(kind: Kind) {
    let server = TestServer::start_with_clock();
    let client = kind.connect(&server.url()).unwrap();
    let mut last = use_each_kind(&server, &client);
    for hours_back in [0, 1] {
        // The clock is an hour behind in the second round, so the fences are ahead of it.
        server.set_clock(2 * MINUTE_MS + 1 - hours_back * HOUR_MS);
        eventually("only the watermark is left", || keys(&server) == [WATERMARK]);
        // Reading a key removes it for good, so that it can't return when the clock steps back.
        for (name, _) in kinds_of_locks() {
            assert_eq!(record_life_ms(&server, name), -2);
        }
        server.set_clock(-(hours_back + 1) * HOUR_MS);
        let next = use_each_kind(&server, &client);
        for ((least, _), (_, greatest)) in next.iter().zip(&last) {
            assert!(least > greatest, "[broken promise] the fence {least} follows {greatest}");
        }
        last = next;
    }
    assert!(life_ms(&server, WATERMARK) > 7 * DAY_MS + HOUR_MS, "it is ahead of the clock");
}

on_both_clients!(the_retention_of_the_url_holds_for_each_kind_of_lock);
fn the_retention_of_the_url_holds_for_each_kind_of_lock(kind: Kind) {
    let server = TestServer::start();
    let client = kind.connect(&format!("{}?fence_retention=3d", server.url())).unwrap();
    use_each_kind(&server, &client);
    for (name, _) in kinds_of_locks() {
        assert_record_lasts(&server, name, 3 * DAY_MS);
    }
    assert!(life_ms(&server, WATERMARK) > 0);
}

#[test]
fn each_way_to_free_a_lock_shortens_its_record() {
    for (query, retention_ms) in [("", 2 * MINUTE_MS), ("?fence_retention=10m", 10 * MINUTE_MS)] {
        let server = TestServer::start();
        let url = format!("{}{query}", server.url());
        let (client, other) =
            (Kind::Native.connect(&url).unwrap(), blocking::Client::connect(&url));
        let other = other.unwrap();
        let long = LockSettings { ttl: Some(HOUR), ..LockSettings::default() };
        let endless = LockSettings { expiry: Some(Expiry::Never), ..LockSettings::default() };

        client.acquire("forced", &endless).unwrap().abandon();
        assert!(other.force_release("forced").unwrap());

        let token = client.acquire("by-token", &long).unwrap().abandon();
        client.act("by-token", &token, Set(Expiry::Never)).unwrap();
        assert_eq!(record_life_ms(&server, "by-token"), -1);
        client.act("by-token", &token, Release).unwrap();

        let first = other.lock("handed-on").acquire().unwrap();
        let waiter = client.begin(&["handed-on"], &long, Some(HOUR)).unwrap();
        eventually("the waiter is queued", || client.inspect("handed-on").waiters == 1);
        first.release().unwrap();
        let second = waiter.finish().unwrap().unwrap();
        assert_record_lasts(&server, "handed-on", HOUR_MS + retention_ms);
        second.release().unwrap();

        for name in ["forced", "by-token", "handed-on"] {
            assert_record_lasts(&server, name, retention_ms);
        }
    }
}

#[test]
fn a_renewed_lease_keeps_its_record() {
    let server = TestServer::start_with_clock();
    let client = blocking::Client::connect(&server.url()).unwrap();
    let lock = |name| client.lock(name).ttl(HOUR);
    let leases = [lock("a"), lock("b").shared(true), lock("b").shared(true)]
        .map(|lock| lock.acquire().unwrap());
    for minutes in [50, 100, 150] {
        server.set_clock(minutes * MINUTE_MS);
        for lease in &leases {
            lease.renew().unwrap();
        }
        assert_eq!(client.list("*", 10).unwrap().len(), 2);
        assert_eq!(client.inspect("a").unwrap().holders[0].fence, Some(leases[0].fence()));
    }
}

#[test]
fn the_documented_key_patterns_allow_the_watermark() {
    let stage = Stage::new();
    let mut rules = acl::rules(&stage);
    rules.retain(|rule| rule != "~*");
    rules.extend(["~app:*", "~{app:*"].map(str::to_owned));
    acl::grant(&stage, "app", &rules);
    let url = format!("redis://app:secret@127.0.0.1:{}?prefix=app:", stage.server.port());
    pair(&blocking::Client::connect(&url).unwrap(), "a");
    assert_record_lasts(&stage.server, "app:a", 2 * MINUTE_MS);
    assert!(life_ms(&stage.server, "app:watermark:fl:w") > 0);
}

#[test]
fn a_user_without_the_watermark_keeps_a_record_for_each_name() {
    let cluster = TestCluster::start(1, 0);
    let single = TestServer::start();
    for server in [&single, &cluster.servers()[0]] {
        let user = "SETUSER app on >secret &* +@all ~order-* ~{order-*";
        let user: Vec<_> = user.split(' ').collect();
        redis::cmd("ACL").arg(user).exec(&mut server.connection()).unwrap();
        let url = format!("redis://app:secret@127.0.0.1:{}", server.port());
        let client = blocking::Client::connect(&url).unwrap();
        // The refusal of this lock's own key must not be taken for that of the watermark.
        assert_eq!(
            client.lock("other").acquire().unwrap_err().kind(),
            fencelock::ErrorKind::Denied
        );
        assert!(pair(&client, "order-1") < pair(&client, "order-1"));
        assert_eq!(keys(server), ["{order-1}:fl:f"]);
        assert_record_lasts(server, "order-1", 7 * DAY_MS);
    }
}

#[test]
fn a_cluster_has_a_watermark_in_each_slot_that_moves_with_the_slot() {
    let cluster = TestCluster::start(2, 0);
    let client = blocking::Client::connect(&format!("{}?prefix=app:", cluster.url())).unwrap();
    let slot = cluster.slot_of("x");
    pair(&client, "{x}1");
    pair(&client, "{x}2");
    let owner = cluster.owner_of(slot);
    let watermarks: Vec<_> =
        keys(owner).into_iter().filter(|key| key.ends_with(WATERMARK)).collect();
    let [watermark] = &watermarks[..] else { panic!("{watermarks:?}") };
    assert!(life_ms(owner, "app:{x}1:flt:f") <= 2 * MINUTE_MS);
    let ahead = pair(&client, "{x}3") + 3_600_000_000;
    redis::cmd("SET").arg(watermark).arg(ahead).exec(&mut owner.connection()).unwrap();
    cluster.move_slot(slot, cluster.another_than(slot));
    assert_eq!(pair(&client, "{x}4"), ahead + 1);
    assert!(pair(&client, "{y}1") < ahead);
}

/// The proxy passes for one server: it shows the client's address, and forwards `HELLO` and
/// subscriptions.
#[test]
fn a_proxy_that_routes_by_the_first_key_gets_no_watermark() {
    let servers = [TestServer::start(), TestServer::start()];
    let port = proxy::start(servers.iter().map(TestServer::port).collect(), |words| {
        match &*words[0] {
            b"CLIENT" => Action::ShowAddress,
            // The test of messages uses the hash tags 0 and 2, which both stay on the first server.
            b"EVAL" | b"EVALSHA" => Action::Pass(usize::from(words[3].contains(&b'1'))),
            _ => Action::Pass(0),
        }
    });
    for (query, retention_ms) in [("", 7 * DAY_MS), ("?fence_retention=5m", 5 * MINUTE_MS)] {
        let client =
            blocking::Client::connect(&format!("redis://127.0.0.1:{port}{query}")).unwrap();
        for (server, name) in servers.iter().zip(["a0", "a1"]) {
            pair(&client, name);
            assert_eq!(keys(server), [format!("{{{name}}}:fl:f")]);
            assert_record_lasts(server, name, retention_ms);
        }
    }
}

#[test]
fn locks_keep_working_when_a_hosted_server_gets_shards() {
    let (server, has_shards) = (TestServer::start(), Arc::new(AtomicBool::new(false)));
    let refuses = has_shards.clone();
    let port = proxy::start(vec![server.port()], move |words| {
        if refuses.load(Ordering::SeqCst) && words.iter().any(|word| word == WATERMARK.as_bytes()) {
            return Action::Refuse("CROSSSLOT Keys in request don't hash to the same slot");
        }
        Action::Pass(0)
    });
    let client = blocking::Client::connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    let held = client.lock("a").acquire().unwrap();
    assert_record_lasts(&server, "a", 2 * MINUTE_MS);
    has_shards.store(true, Ordering::SeqCst);
    held.release().unwrap();
    assert!(pair(&client, "a") > held.fence());
    assert_record_lasts(&server, "a", 7 * DAY_MS);
}

#[test]
fn an_unreadable_watermark_counts_as_absent() {
    let stage = Stage::new();
    let client = blocking::Client::connect(&stage.url()).unwrap();
    let mut last = 0;
    for garbage in ["SET watermark:fl:w x", "SET watermark:fl:w 9e15", "RPUSH watermark:fl:w x"] {
        stage.query::<redis::Value>("DEL watermark:fl:w");
        stage.query::<redis::Value>(garbage);
        let fence = pair(&client, "a");
        assert!((last + 1..9 * 10_u64.pow(15)).contains(&fence), "{garbage}");
        assert_eq!(stage.query::<u64>("GET watermark:fl:w"), fence);
        last = fence;
    }
}
