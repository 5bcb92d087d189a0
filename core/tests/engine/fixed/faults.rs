//! Locks with a fixed expiry on a Redis that is slow, away, full, replicated or restrictive.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use fencelock::TokenAction::{Add, Check, Release, Set};
use fencelock::{ErrorDetail, ErrorKind, Expiry, LockSettings};
use fencelock_testserver::TestCluster;

use super::{HOUR, MINUTE, chosen, endless, finish, fixed, minutes_left, queue, set, take};
use crate::common::{Stage, eventually};
use crate::either::{Client, Kind, on_both_clients};
use crate::proxy::{self, Fate};

/// Sends every kind of request that is about a fixed expiry.
fn whole_life(client: &Client) {
    let token = take(client, "a", &endless());
    for action in [set(HOUR), Add(60_000), Check, Set(Expiry::Never)] {
        assert!(client.act("a", &token, action).unwrap().is_some());
    }
    let waiter = queue(client, "a", &chosen("job", fixed(HOUR)), 1);
    client.act("a", &token, Release).unwrap().unwrap();
    finish(waiter).abandon();
    assert_eq!(minutes_left(client, "a"), 60);
    client.act("a", "job", Release).unwrap().unwrap();
}

on_both_clients!(the_documented_permissions_suffice);
fn the_documented_permissions_suffice(kind: Kind) {
    let stage = Stage::new();
    crate::acl::grant(&stage, "app", &crate::acl::rules(&stage));
    let url = format!("redis://app:secret@127.0.0.1:{}", stage.server.port());
    let client = kind.connect(&url).unwrap();
    whole_life(&client);
    stage.ask::<()>("ACL SETUSER app resetkeys ~other");
    let error = client.try_acquire("a", &fixed(HOUR)).err().unwrap();
    assert_eq!(error.detail(), Some(ErrorDetail::NoPermission), "{error}");
    let refused = kind.connect(&url.replace("secret", "wrong")).err().unwrap();
    assert_eq!((refused.kind(), refused.detail()), (ErrorKind::Denied, None));
}

on_both_clients!(it_works_in_a_cluster);
fn it_works_in_a_cluster(kind: Kind) {
    let cluster = TestCluster::start(3, 0);
    whole_life(&kind.connect(&cluster.url()).unwrap());
}

on_both_clients!(replicas_have_the_true_expiry);
fn replicas_have_the_true_expiry(kind: Kind) {
    let (primary, replica) = (Stage::new(), Stage::new());
    replica.ask::<()>(&format!("REPLICAOF 127.0.0.1 {}", primary.server.port()));
    eventually("the replica is in step", || primary.ask::<u32>("WAIT 1 100") == 1);
    let client = kind.connect(&format!("{}?min_replicas=1", primary.url())).unwrap();
    whole_life(&client);
    let token = take(&client, "a", &endless());
    assert_eq!(replica.ask::<i64>("PTTL a"), -1);
    client.act("a", &token, set(HOUR)).unwrap();
    assert!(replica.ask::<i64>("TTL a") > 3500);
    replica.server.pause();
    let error = client.try_acquire("b", &endless()).err().unwrap();
    assert!(error.to_string().contains("only 0 of 1 replicas"), "{error}");
    eventually("a lock that no replica has is released", || primary.is_clean("b"));
    replica.server.resume();
}

on_both_clients!(a_full_server_takes_claims_and_changes);
fn a_full_server_takes_claims_and_changes(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    whole_life(&client);
    let token = take(&client, "a", &fixed(MINUTE));
    let waiter = queue(&client, "a", &fixed(HOUR), 1);
    stage.ask::<()>("CONFIG SET maxmemory 1");
    assert!(client.act("a", &token, Set(Expiry::Never)).unwrap().is_some());
    client.act("a", &token, Release).unwrap();
    finish(waiter).abandon();
    assert_eq!(minutes_left(&client, "a"), 60);
}

on_both_clients!(a_short_timeout_does_not_hurry_the_server);
fn a_short_timeout_does_not_hurry_the_server(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    let renewed = LockSettings { outage: Some(Duration::ZERO), ..LockSettings::default() };
    for (name, settings) in [("a", fixed(HOUR)), ("b", renewed)] {
        let acquire = || {
            stage.ask::<()>("CLIENT PAUSE 400");
            client.acquire_within(name, &settings, Some(Duration::from_millis(1)))
        };
        let _lease = acquire().unwrap();
        assert_eq!(acquire().err().unwrap().kind(), ErrorKind::AcquireTimeout);
    }
}

on_both_clients!(calls_outlast_an_outage);
fn calls_outlast_an_outage(kind: Kind) {
    let stage = Stage::new();
    let is_down = Arc::new(AtomicBool::new(false));
    let refusals = Arc::new(Mutex::new(0));
    let (down, refused) = (is_down.clone(), refusals.clone());
    let port = proxy::start(vec![stage.server.port()], move |words| {
        if words[0].starts_with(b"EVAL") && down.load(Ordering::Relaxed) {
            *refused.lock().unwrap() += 1;
            return Fate::Refuse("BUSY Redis is busy running a script");
        }
        Fate::Pass(0)
    });
    let client = kind.connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    let outlasts = |call: &(dyn Fn() + Sync)| {
        *refusals.lock().unwrap() = 0;
        is_down.store(true, Ordering::Relaxed);
        thread::scope(|threads| {
            threads.spawn(call);
            eventually("the call is retried", || *refusals.lock().unwrap() > 5);
            is_down.store(false, Ordering::Relaxed);
        });
    };
    let patient = LockSettings { outage: Some(MINUTE), ..chosen("job", fixed(HOUR)) };
    outlasts(&|| drop(take(&client, "a", &patient)));
    outlasts(&|| assert!(client.act("a", "job", set(2 * HOUR)).unwrap().is_some()));
    assert_eq!(minutes_left(&client, "a"), 120);
}

on_both_clients!(late_copies_of_requests_change_nothing);
fn late_copies_of_requests_change_nothing(kind: Kind) {
    let stage = Stage::new();
    let sent = Arc::new(Mutex::new(Vec::new()));
    let log = sent.clone();
    let port = proxy::start(vec![stage.server.port()], move |words| {
        if words[0].starts_with(b"EVAL") && words.contains(&b"job".to_vec()) {
            log.lock().unwrap().push(words.clone());
        }
        Fate::Pass(0)
    });
    let client = kind.connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    take(&client, "a", &chosen("job", fixed(MINUTE)));
    client.act("a", "job", set(2 * MINUTE)).unwrap();
    let earlier = sent.lock().unwrap().clone();
    client.act("a", "job", set(HOUR)).unwrap();
    assert!(earlier.len() >= 2);
    for words in earlier {
        let mut command = redis::Cmd::new();
        command.arg(words).exec(&mut stage.server.connection()).unwrap();
        assert_eq!(minutes_left(&client, "a"), 60, "[broken promise] an extension was cut");
    }
}

#[test]
fn a_cancelled_attempt_leaves_no_lock_without_an_expiry() {
    let stage = Stage::new();
    let client = fencelock::blocking::Client::connect(&stage.url()).unwrap();
    let lock = client.lock("a").settings(&chosen("job", endless()));
    let fence = lock.acquire().unwrap().fence();
    eventually("a dropped lease is released", || stage.is_clean("a"));
    stage.server.pause();
    let error = lock.acquire_with(None, Some(&mut || true)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Cancelled);
    stage.server.resume();
    let was_taken = || !stage.ask::<String>("GET {a}:fl:f").starts_with(&fence.to_string());
    eventually("the attempt is carried out and undone", || was_taken() && stage.is_clean("a"));
}

on_both_clients!(a_late_cancel_of_the_attempt_leaves_the_lock_alone);
fn a_late_cancel_of_the_attempt_leaves_the_lock_alone(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    let first = take(&client, "a", &fixed(HOUR));
    // This wait ends with a cancel, so the server knows that script from here on.
    assert!(client.acquire_within("a", &fixed(HOUR), Some(Duration::from_millis(300))).is_err());
    let waiter = queue(&client, "a", &fixed(HOUR), 1);
    let [attempt]: [String; 1] = stage.ask("ZRANGE {a}:fl:q 0 -1");
    let channel = format!("fl:c:{}", stage.listeners()[0]);
    client.act("a", &first, Release).unwrap();
    let token = finish(waiter).abandon();
    // A client cancels a grant for which nobody waits, as after a message that came twice.
    let before = stage.calls();
    let mut publish = redis::cmd("PUBLISH");
    publish.arg(channel).arg(format!("G {attempt} 1 10000 a"));
    publish.exec(&mut stage.server.connection()).unwrap();
    eventually("the cancel is sent", || stage.calls() > before);
    assert!(client.act("a", &token, Check).unwrap().is_some(), "[broken promise] it was freed");
}
