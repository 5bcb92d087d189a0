//! What holders can rely on while they hold a lock: their details stay visible, and they learn of a loss.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use fencelock::portable::LockSettings;
use fencelock::{ClientOptions, blocking};
use fencelock_testserver::{TestCluster, TestServer};

use crate::common::{RENEWED_TTL, Stage, assert_holds_for, connect_patiently, eventually, patient};
use crate::either::{Client, Kind, Lease, on_both_clients};

/// A lease of this TTL is not renewed before `eventually` gives up.
const LONG: Option<Duration> = Some(Duration::from_secs(300));

fn labelled(label: &str, settings: &LockSettings) -> LockSettings {
    LockSettings { label: Some(label.to_owned()), ..settings.clone() }
}

/// Has two readers and two slot holders outlast their TTL, and checks what `inspect` shows of them.
pub(crate) fn assert_sharers_keep_their_details(client: &Client) {
    let ttl = RENEWED_TTL;
    let reader = LockSettings { ttl: Some(ttl), shared: true, ..LockSettings::default() };
    let slot = LockSettings { ttl: Some(ttl), slots: Some(3), ..LockSettings::default() };
    let hold = |name, settings| {
        (name, ["a", "b"].map(|label| client.acquire(name, &labelled(label, settings)).unwrap()))
    };
    let locks = [hold("book", &reader), hold("pool", &slot)];
    // The details are stored for the TTL and one second more.
    let outlasted = ttl + Duration::from_millis(1500);
    assert_holds_for(outlasted, || locks.iter().flat_map(|(_, leases)| leases).all(Lease::is_held));
    for (name, leases) in locks {
        let mut holders = client.inspect(name).holders;
        holders.sort_by_key(|holder| holder.fence);
        let shown: Vec<_> = holders.iter().map(|holder| (&*holder.label, holder.fence)).collect();
        assert_eq!(shown, [("a", Some(leases[0].fence())), ("b", Some(leases[1].fence()))]);
        assert!(holders.iter().all(|holder| holder.held >= Some(outlasted)), "{holders:?}");
    }
}

on_both_clients!(sharers_keep_label_fence_and_age_beyond_their_ttl);
fn sharers_keep_label_fence_and_age_beyond_their_ttl(kind: Kind) {
    let stage = Stage::new();
    assert_sharers_keep_their_details(&kind.connect(&stage.url()).unwrap());
}

on_both_clients!(a_sharer_that_gets_its_slot_by_polling_keeps_its_label);
fn a_sharer_that_gets_its_slot_by_polling_keeps_its_label(kind: Kind) {
    let server = TestServer::start_with(&["--rename-command", "SUBSCRIBE", ""]);
    let client = kind.connect(&server.url()).unwrap();
    let slot = LockSettings { ttl: LONG, slots: Some(2), ..LockSettings::default() };
    let [first, _second] =
        ["a", "b"].map(|label| client.acquire("pool", &labelled(label, &slot)).unwrap());
    let _third = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| client.acquire("pool", &labelled("c", &slot)).unwrap());
        eventually("the third waits", || client.inspect("pool").waiters == 1);
        first.release().unwrap();
        waiting.join().unwrap()
    });
    let holders = client.inspect("pool").holders;
    let mut labels: Vec<_> = holders.iter().map(|holder| &*holder.label).collect();
    labels.sort_unstable();
    assert_eq!(labels, ["b", "c"]);
}

/// A server that evicts keys can drop the details of a shared lock that is still held.
#[test]
fn recreated_details_expire_with_the_lock() {
    let stage = Stage::new();
    let client = blocking::Client::connect(&stage.url()).unwrap();
    let read = |seconds| client.lock("a").shared(true).ttl(Duration::from_secs(seconds)).acquire();
    let _long = [read(300).unwrap(), read(300).unwrap()];
    stage.query::<u64>("DEL {a}:fl:i");
    let _short = read(30).unwrap();
    assert!(stage.query::<i64>("PTTL {a}:fl:i") > 200_000);
}

fn lazy(kind: Kind, url: &str) -> Client {
    kind.lazy(url, ClientOptions::new()).unwrap()
}

on_both_clients!(a_lazy_holder_learns_that_the_server_restarted);
fn a_lazy_holder_learns_that_the_server_restarted(kind: Kind) {
    let server = TestServer::start();
    let plain = LockSettings { ttl: LONG, ..LockSettings::default() };
    let lingering = LockSettings { linger: Some(Duration::from_millis(50)), ..plain.clone() };
    let leases = [
        lazy(kind, &server.url_without_pause()).acquire("a", &plain).unwrap(),
        lazy(kind, &server.url_without_pause()).try_acquire("b", &plain).unwrap().unwrap(),
        lazy(kind, &server.url_without_pause()).try_acquire("c", &lingering).unwrap().unwrap(),
    ];
    server.restart();
    for (number, lease) in leases.iter().enumerate() {
        eventually(&format!("holder {number} learns of its loss"), || !lease.is_held());
    }
}

on_both_clients!(a_lease_without_renewal_is_lost_after_an_outage);
fn a_lease_without_renewal_is_lost_after_an_outage(kind: Kind) {
    let server = TestServer::start();
    let settings = LockSettings { ttl: LONG, renew: Some(false), ..LockSettings::default() };
    let lease = lazy(kind, &server.url_without_pause()).acquire("a", &settings).unwrap();
    server.kill();
    // The outage outlasts the client's first attempt to confirm the lease.
    std::thread::sleep(Duration::from_secs(1));
    server.restart();
    eventually("the holder learns of its loss", || !lease.is_held());
}

on_both_clients!(a_lazy_holder_learns_of_a_forced_release);
fn a_lazy_holder_learns_of_a_forced_release(kind: Kind) {
    let (server, cluster) = (TestServer::start(), TestCluster::start(1, 1));
    let plain = LockSettings { ttl: LONG, ..LockSettings::default() };
    for (url, settings) in [
        (server.url(), plain.clone()),
        (server.url(), LockSettings { renew: Some(false), ..plain.clone() }),
        (cluster.url(), plain.clone()),
        (cluster.url(), LockSettings { min_replicas: Some(1), ..plain.clone() }),
    ] {
        let operator = blocking::Client::connect(&url).unwrap();
        let client = lazy(kind, &url);
        let lease = client.try_acquire("a", &settings).unwrap().unwrap();
        assert!(operator.force_release("a").unwrap());
        eventually(&format!("the holder on {url} learns of it: {settings:?}"), || !lease.is_held());
    }
}

#[test]
fn a_lazy_holder_that_waits_for_replicas_listens() {
    let (primary, replica) = (Stage::new(), Stage::new());
    replica.query::<String>(&format!("REPLICAOF 127.0.0.1 {}", primary.server.port()));
    eventually("the replica follows", || {
        primary.query::<String>("INFO replication").contains("state=online")
    });
    let settings = LockSettings { ttl: LONG, min_replicas: Some(1), ..LockSettings::default() };
    let _lease = lazy(Kind::Native, &primary.url()).acquire("a", &settings).unwrap();
    eventually("the holder listens", || {
        primary.query::<(String, u64)>("PUBSUB NUMSUB fl:c:forced").1 == 1
    });
}

on_both_clients!(a_client_that_lost_its_connection_while_idle_learns_of_the_next_loss);
fn a_client_that_lost_its_connection_while_idle_learns_of_the_next_loss(kind: Kind) {
    let server = TestServer::start();
    let client = kind.connect(&server.url_without_pause()).unwrap();
    server.restart();
    let settings = LockSettings { ttl: LONG, ..LockSettings::default() };
    let mut lease = None;
    eventually("the client gets the lock", || {
        lease = client.try_acquire("a", &settings).ok().flatten();
        lease.is_some()
    });
    server.restart();
    eventually("the holder learns of its loss", || !lease.as_ref().unwrap().is_held());
}

#[test]
fn a_lazy_holder_of_a_file_learns_of_a_forced_release() {
    let folder = fencelock_testserver::create_dir();
    let url = format!("file:{}/locks.db", folder.display());
    let settings = LockSettings { ttl: LONG, ..LockSettings::default() };
    let client = Kind::Native.lazy(&url, patient()).unwrap();
    let lease = client.try_acquire("a", &settings).unwrap().unwrap();
    assert!(connect_patiently(&url).unwrap().force_release("a").unwrap());
    eventually("the holder learns of it", || !lease.is_held());
    std::fs::remove_dir_all(folder).unwrap();
}
