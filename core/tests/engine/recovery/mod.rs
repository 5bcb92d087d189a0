//! How the native and the portable client get over errors, stalls and restarts of Redis. Each test
//! runs for each [`Kind`] of client.
#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod clients;
mod host;
mod late_acquires;
mod relay;

use std::cell::RefCell;
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fencelock::{ClientOptions, ErrorKind, Pem};
use fencelock_testserver::{TestCluster, TestServer};

use self::clients::{Client, Kind};
use self::relay::Relay;
use crate::common::{
    HANG_LIMIT, LONG_TTL, RENEWED_TTL, Stage, assert_holds_for, closed_address, eventually,
};
use crate::proxy::{self, Action};

/// Longer than any test waits, so that no lock becomes free by itself.
const TTL: Duration = LONG_TTL;

macro_rules! for_each_client {
    ($($test:ident),* $(,)?) => {$(
        mod $test {
            #[test]
            fn blocking() { super::$test(super::Kind::Blocking) }
            #[test]
            fn tokio() { super::$test(super::Kind::Tokio) }
            #[test]
            fn portable() { super::$test(super::Kind::Portable) }
        }
    )*};
}

for_each_client!(
    client_recovers_from_a_server_that_refuses_its_self_test,
    acquire_that_fails_half_way_is_withdrawn,
    denied_release_is_retried_until_it_is_allowed,
    proxy_error_after_a_grant_is_withdrawn,
    release_is_retried_after_any_error,
    release_and_try_acquire_outlive_one_proxy_error,
    expired_login_is_replaced,
    replica_is_named_as_the_cause,
    waiter_keeps_its_place_while_its_connection_is_replaced,
    waiter_keeps_its_place_with_resp2,
    refused_connection_is_not_ambiguous,
    tls_to_a_plain_port_is_named,
    pem_of_the_wrong_kind_is_named,
);

/// Tests that take much processor time.
mod ci {
    use super::*;

    for_each_client!(
        connect_needs_no_particular_server_of_a_cluster,
        leases_outlive_another_server_of_a_cluster_without_new_connections,
    );
}

fn is_script(words: &[Vec<u8>], lock: &str) -> bool {
    words[0].starts_with(b"EVAL") && words[3] == lock.as_bytes()
}

fn connect_as_app(kind: Kind, stage: &Stage) -> Client {
    stage.query::<()>("ACL SETUSER app on >secret ~* &* +@all");
    kind.connect_warm(stage, &format!("redis://app:secret@127.0.0.1:{}", stage.server.port()))
}

/// MASTERDOWN stands in for LOADING, as the test can end it.
fn client_recovers_from_a_server_that_refuses_its_self_test(kind: Kind) {
    let (stage, primary) = (Stage::new(), TestServer::start());
    let client = kind.connect(&stage.url()).unwrap();
    let lease = client.acquire("held", TTL).unwrap();
    primary.pause();
    stage.query::<()>("CONFIG SET replica-serve-stale-data no");
    stage.query::<()>(&format!("REPLICAOF 127.0.0.1 {}", primary.port()));
    stage.query::<u64>("CLIENT KILL TYPE pubsub");
    eventually("the client has reconnected", || {
        stage.query::<String>("INFO errorstats").contains("MASTERDOWN")
    });
    stage.query::<()>("REPLICAOF NO ONE");
    client.acquire("free", TTL).unwrap().release().unwrap();
    lease.release().unwrap();
}

fn acquire_that_fails_half_way_is_withdrawn(kind: Kind) {
    let stage = Stage::new();
    let client = connect_as_app(kind, &stage);
    stage.query::<()>("ACL SETUSER app -exists");
    let errors = [client.acquire("a", TTL).err(), client.try_acquire("b", TTL).err()];
    for error in errors.map(Option::unwrap) {
        assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
    }
    eventually("both locks are free", || stage.is_clean("a") && stage.is_clean("b"));
}

fn denied_release_is_retried_until_it_is_allowed(kind: Kind) {
    let stage = Stage::new();
    let client = connect_as_app(kind, &stage);
    for denied in ["-exists", "-@scripting"] {
        let lease = client.acquire("a", TTL).unwrap();
        stage.query::<()>(&format!("ACL SETUSER app {denied}"));
        assert_eq!(lease.release().unwrap_err().kind(), ErrorKind::Denied);
        for _ in 0..2 {
            stage.query::<()>("ACL LOG RESET");
            eventually("the release is retried", || {
                !stage.query::<Vec<redis::Value>>("ACL LOG").is_empty()
            });
        }
        stage.query::<()>("ACL SETUSER app +@all");
        eventually("the lock is free", || stage.is_clean("a"));
    }
}

/// Errors with which a proxy may answer a request that it has passed on.
const PROXY_ERRORS: [&str; 12] = [
    "upstream failure",
    "TRYAGAIN backend lost",
    "CLUSTERDOWN no backend",
    "LOADING the dataset",
    "MASTERDOWN no link",
    "BUSY running a script",
    "READONLY replica",
    "OOM no memory",
    "NOREPLICAS too few",
    "NOPERM not allowed",
    "NOAUTH no login",
    "ERR max number of clients reached",
];

/// Yields `PROXY_ERRORS`, and then redirects to a closed port.
fn proxy_errors() -> impl Iterator<Item = &'static str> {
    let redirect = |kind| &*format!("{kind} 15495 {}", closed_address()).leak();
    PROXY_ERRORS.into_iter().chain(["MOVED", "ASK"].into_iter().map(redirect))
}

/// Starts a proxy that runs the scripts for the lock `a`, and answers with `error` if `fails` says so.
fn fail_after_running(
    stage: &Stage,
    error: &'static str,
    fails: impl Fn(&[Vec<u8>]) -> bool + Send + Sync + 'static,
) -> String {
    let upstream = Mutex::new(stage.server.connection());
    let port = proxy::start(vec![stage.server.port()], move |words| {
        if !is_script(words, "a") || !fails(words) {
            return Action::Pass(0);
        }
        let reply = redis::Cmd::new().arg(&*words).exec(&mut *upstream.lock().unwrap());
        // The only error is NOSCRIPT.
        if reply.is_ok() { Action::Refuse(error) } else { Action::Pass(0) }
    });
    format!("redis://127.0.0.1:{port}")
}

fn proxy_error_after_a_grant_is_withdrawn(kind: Kind) {
    let stage = Stage::new();
    for message in proxy_errors() {
        // An acquire has five keys, and a cancel seven.
        let url = fail_after_running(&stage, message, |words| words[2] == b"5");
        let client = kind.connect_warm(&stage, &url);
        let error = client.try_acquire("a", TTL).err().unwrap();
        assert!(error.is_ambiguous(), "{message}: {error}");
        let has_own_words = message.starts_with("NOAUTH") || message.starts_with("ERR max");
        assert!(has_own_words || error.to_string().contains(message), "{error}");
        eventually(message, || stage.is_clean("a"));
    }
}

fn release_is_retried_after_any_error(kind: Kind) {
    let stage = Stage::new();
    for message in proxy_errors() {
        let fails = Arc::new(AtomicBool::new(false));
        let armed = fails.clone();
        let url =
            fail_after_running(&stage, message, move |_| armed.swap(false, Ordering::Relaxed));
        let client = kind.connect_warm(&stage, &url);
        client.acquire("a", TTL).unwrap().release().unwrap();
        let lease = client.acquire("a", TTL).unwrap();
        fails.store(true, Ordering::Relaxed);
        lease.release().unwrap_or_else(|error| panic!("{message}: {error}"));
        assert!(!fails.load(Ordering::Relaxed) && stage.is_clean("a"), "{message}");
    }
}

fn release_and_try_acquire_outlive_one_proxy_error(kind: Kind) {
    let (stage, scripts) = (Stage::new(), AtomicU32::new(0));
    let port = proxy::start(vec![stage.server.port()], move |words| {
        // Refuse the first acquire and the first release. `EVALSHA` isn't counted, as it may get NOSCRIPT.
        let has_text = words[0] == b"EVAL" && is_script(words, "a");
        if has_text && scripts.fetch_add(1, Ordering::Relaxed) % 2 == 0 {
            Action::Refuse("ERR Script attempted to access a non local key in a cluster node")
        } else {
            Action::Pass(0)
        }
    });
    let client = kind.connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    client.try_acquire("a", TTL).unwrap().unwrap().release().unwrap();
    assert!(stage.is_clean("a"));
}

fn expired_login_is_replaced(kind: Kind) {
    // The proxy serves each connection on a thread of its own.
    thread_local!(static PASSWORD: RefCell<Vec<u8>> = RefCell::default());
    let stage = Stage::new();
    let file = fencelock_testserver::create_dir().join("password");
    std::fs::write(&file, "first").unwrap();
    let valid = file.clone();
    let port = proxy::start(vec![stage.server.port()], move |words| {
        if words[0] == b"AUTH" {
            PASSWORD.set(words.pop().unwrap());
            *words = vec![b"PING".to_vec()];
        }
        if PASSWORD.with_borrow(|password| std::fs::read(&valid).is_ok_and(|is| is == *password)) {
            Action::Pass(0)
        } else {
            Action::Refuse("NOAUTH Authentication required.")
        }
    });
    let url = format!("redis://127.0.0.1:{port}?password_file={}", file.display());
    let client = kind.connect(&url).unwrap();
    let lease = client.acquire("a", TTL).unwrap();
    std::fs::write(&file, "second").unwrap();
    let other = client.try_acquire("b", TTL).unwrap().unwrap();
    std::fs::write(&file, "third").unwrap();
    lease.release().unwrap();
    other.release().unwrap();
    assert!(stage.is_clean("a") && stage.is_clean("b"));
    std::fs::remove_dir_all(file.parent().unwrap()).unwrap();
}

fn replica_is_named_as_the_cause(kind: Kind) {
    let (stage, primary) = (Stage::new(), TestServer::start());
    stage.query::<()>(&format!("REPLICAOF 127.0.0.1 {}", primary.port()));
    // The proxy handles one request at a time, so others are outstanding at the first refusal.
    let port = proxy::start(vec![stage.server.port()], |_| Action::Pass(0));
    // A call waits for several reconnects, on the engine thread that all tests share, so it gets
    // the hang limit. `client/send/tests.rs` tests the calls that time out, in simulated time.
    let options = ClientOptions::new().response_timeout(HANG_LIMIT);
    let client = kind.connect_with(&format!("redis://127.0.0.1:{port}"), options).unwrap();
    std::thread::scope(|scope| {
        for number in 0..16 {
            let client = &client;
            scope.spawn(move || {
                for _ in 0..5 {
                    let error = client.try_acquire(&format!("job-{number}"), TTL).err().unwrap();
                    assert!(error.to_string().contains("READONLY"), "{error}");
                }
            });
        }
    });
}

fn waiter_keeps_its_place_while_its_connection_is_replaced(kind: Kind) {
    waiter_keeps_its_place(kind, "");
}

fn waiter_keeps_its_place_with_resp2(kind: Kind) {
    waiter_keeps_its_place(kind, "?protocol=2");
}

fn waiter_keeps_its_place(kind: Kind, query: &str) {
    // After one wait, a native caller listens on its own connection.
    for has_waited in [false, true] {
        let stage = Stage::new();
        let relay = Relay::start(stage.server.port());
        let first = kind.connect_warm(&stage, &(relay.url() + query));
        let [holder, second] = [(); 2].map(|()| Kind::Blocking.connect(&stage.url()).unwrap());
        let fence_of = |client: &Client, name| {
            let lease = client.acquire(name, TTL).unwrap();
            let fence = lease.fence();
            lease.release().unwrap();
            fence
        };
        std::thread::scope(|scope| {
            fence_of(&first, "other");
            if has_waited {
                let held = holder.acquire("a", TTL).unwrap();
                let waiting = scope.spawn(|| fence_of(&first, "a"));
                eventually("the first waits", || stage.waiters("a") == 1);
                held.release().unwrap();
                waiting.join().unwrap();
            }
            let held = holder.acquire("a", TTL).unwrap();
            let early = scope.spawn(|| fence_of(&first, "a"));
            eventually("the first waits", || stage.waiters("a") == 1);
            let late = scope.spawn(|| fence_of(&second, "a"));
            eventually("the second waits", || stage.waiters("a") == 2);
            fence_of(&first, "other");
            let before = relay.accepted();
            relay.hold_from(Some(0));
            scope.spawn(|| fence_of(&first, "other"));
            eventually("the silent connection is replaced", || relay.accepted() > before);
            // After this round trip, the server has seen the end of a connection that was closed.
            stage.waiters("a");
            held.release().unwrap();
            relay.hold_from(None);
            assert!(early.join().unwrap() < late.join().unwrap(), "has waited: {has_waited}");
        });
        eventually("the replaced connections are closed", || {
            let channels: Vec<String> = stage.query("PUBSUB CHANNELS fl:c:*");
            let count =
                |channel| stage.query::<(String, u64)>(&format!("PUBSUB NUMSUB {channel}")).1;
            channels.iter().all(|channel| channel == "fl:c:forced" || count(channel) <= 1)
        });
    }
}

/// Returns lock names whose slots are on other servers than `server`.
fn locks_on_other_servers(cluster: &TestCluster, server: &TestServer) -> Vec<String> {
    let names = (0..12).map(|number| format!("job-{number}"));
    names.filter(|name| cluster.owner_of(cluster.slot_of(name)).port() != server.port()).collect()
}

fn connect_needs_no_particular_server_of_a_cluster(kind: Kind) {
    let cluster = TestCluster::start(3, 0);
    let (silent, other) = (cluster.owner_of(0), cluster.another_than(0));
    let name = locks_on_other_servers(&cluster, silent).remove(0);
    silent.pause();
    let client = kind.connect(&other.url()).unwrap();
    client.acquire(&name, TTL).unwrap().release().unwrap();
}

fn leases_outlive_another_server_of_a_cluster_without_new_connections(kind: Kind) {
    let cluster = TestCluster::start(3, 0);
    let ports: Vec<_> = cluster.servers().iter().map(TestServer::port).collect();
    let relays: Vec<_> = ports.iter().map(|&port| Relay::start(port)).collect();
    let mapped = |(port, relay): (_, &Relay)| format!("127.0.0.1:{port}=127.0.0.1:{}", relay.port);
    let announced: Vec<_> = ports.iter().zip(&relays).map(mapped).collect();
    let url = format!("{}?announced={}", relays[1].url(), announced.join(","));
    let client = kind.connect(&url).unwrap();
    let healthy = locks_on_other_servers(&cluster, &cluster.servers()[0]);
    let names = (0..12).map(|number| format!("job-{number}"));
    let leases: Vec<_> =
        names.map(|name| (client.acquire(&name, RENEWED_TTL).unwrap(), name)).collect();
    let stay_held = |time, all| {
        let watched = || leases.iter().filter(|(_, name)| all || healthy.contains(name));
        assert_holds_for(time, || watched().all(|(lease, _)| lease.is_held()));
    };
    // After one round of renewals, the client has a connection to each server.
    stay_held(RENEWED_TTL / 2, true);
    for relay in &relays {
        relay.hold_from(Some(relay.accepted()));
    }
    relays[0].cut();
    stay_held(RENEWED_TTL, false);
}

fn refused_connection_is_not_ambiguous(kind: Kind) {
    let hosts = format!("{},{}", closed_address(), closed_address());
    let options = || ClientOptions::new().connect_timeout(Duration::from_millis(500));
    for scheme in ["redis", "redis+sentinel", "redis+cluster"] {
        let error = kind.connect_with(&format!("{scheme}://{hosts}"), options()).err().unwrap();
        assert!(error.kind() == ErrorKind::Unavailable && !error.is_ambiguous(), "{error}");
    }
}

fn tls_to_a_plain_port_is_named(kind: Kind) {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("rediss://{}", silent.local_addr().unwrap());
    let options = ClientOptions::new().connect_timeout(Duration::from_secs(1));
    let error = kind.connect_with(&url, options.danger_accept_invalid_certs(true)).err().unwrap();
    assert!(error.to_string().contains("TLS port"), "{error}");
}

fn pem_of_the_wrong_kind_is_named(kind: Kind) {
    let pem = |label| Pem::text(format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n"));
    let (cert, key) = (|| pem("CERTIFICATE"), || pem("PRIVATE KEY"));
    let unchecked = || ClientOptions::new().danger_accept_invalid_certs(true);
    for (options, what) in [
        (ClientOptions::new().tls_ca(key()), "tls_ca: the text has no certificate"),
        (unchecked().tls_cert(key()).tls_key(key()), "tls_cert: the text has no certificate"),
        (unchecked().tls_cert(cert()).tls_key(cert()), "tls_key: the text has no private key"),
    ] {
        let url = format!("rediss://{}", closed_address());
        let error = kind.connect_with(&url, options).err().unwrap();
        assert_eq!(error.kind(), ErrorKind::InvalidArgument, "{error}");
        assert!(error.to_string().contains(what), "{error}");
    }
}

/// A process that exits writes its releases, and reads no answer.
#[test]
fn portable_client_needs_no_answer_to_release_at_its_close() {
    let stage = Stage::new();
    let client = Kind::Portable.connect(&stage.url()).unwrap();
    client.acquire("a", TTL).unwrap().release().unwrap();
    let _lease = client.acquire("a", TTL).unwrap();
    stage.query::<()>("SCRIPT FLUSH");
    let Client::Portable(host) = &client else { unreachable!() };
    host.call(|client, call, now| client.close(call, Duration::ZERO, now)).unwrap();
    assert!(stage.is_clean("a"));
    assert!(!stage.query::<String>("INFO errorstats").contains("NOSCRIPT"));
}

/// After a normal close, the kernel would go on retransmitting the acquire.
#[test]
fn connection_of_a_failed_acquire_is_reset() {
    for (kind, has_lane) in [(Kind::Blocking, false), (Kind::Blocking, true), (Kind::Tokio, true)] {
        let stage = Stage::new();
        let relay = Relay::start(stage.server.port());
        let client = if has_lane {
            kind.connect_warm(&stage, &relay.url())
        } else {
            kind.connect(&relay.url()).unwrap()
        };
        let open = usize::from(has_lane)..relay.accepted();
        relay.hold_from(Some(0));
        assert!(client.try_acquire("a", Duration::from_secs(2)).is_err());
        drop(client);
        eventually("the connection is reset", || relay.resets().iter().any(|of| open.contains(of)));
    }
}

/// A reset would discard the release, which nothing retries once the process has ended.
#[test]
fn connection_of_a_failed_release_is_closed_normally() {
    for (kind, has_lane) in [(Kind::Blocking, false), (Kind::Blocking, true), (Kind::Tokio, true)] {
        let stage = Stage::new();
        let relay = Relay::start(stage.server.port());
        let client = if has_lane {
            kind.connect_warm(&stage, &relay.url())
        } else {
            kind.connect(&relay.url()).unwrap()
        };
        let lease = client.acquire("a", LONG_TTL).unwrap();
        let open = relay.accepted();
        relay.hold(0..open);
        // The result depends on how soon the retry gets its new connection.
        drop(lease.release());
        eventually("the connections end", || (0..open).all(|number| relay.has_ended(number)));
        assert!(relay.resets().iter().all(|number| *number >= open), "{:?}", relay.resets());
    }
}
