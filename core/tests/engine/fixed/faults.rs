//! Locks with a fixed expiry on a Redis that is slow, down, full, replicated or restricted by ACLs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use fencelock::TokenAction::{Add, Check, Release, Set};
use fencelock::{ErrorDetail, ErrorKind, Expiry, LockSettings};
use fencelock_testserver::TestCluster;

use super::{HOUR, MINUTE, endless, finish, fixed, minutes_left, queue, set, take, with_token};
use crate::common::{Stage, await_replica, await_too_few_replicas, eventually, has_own_engine};
use crate::either::{Client, Kind, on_both_clients};
use crate::proxy::{self, Action};

/// Sends every kind of request that is about a fixed expiry.
fn run_lifecycle(client: &Client) {
    let token = client.acquire("a", &endless()).unwrap().abandon();
    for action in [set(HOUR), Add(60_000), Check, Set(Expiry::Never)] {
        assert!(client.act("a", &token, action).unwrap().is_some());
    }
    let waiter = queue(client, "a", &with_token("job", fixed(HOUR)), 1);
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
    run_lifecycle(&client);
    stage.query::<()>("ACL SETUSER app resetkeys ~other");
    let error = client.try_acquire("a", &fixed(HOUR)).err().unwrap();
    assert_eq!(error.detail(), Some(ErrorDetail::NoPermission), "{error}");
    let refused = kind.connect(&url.replace("secret", "wrong")).err().unwrap();
    assert_eq!((refused.kind(), refused.detail()), (ErrorKind::Denied, None));
}

on_both_clients!(replicas_have_the_true_expiry);
fn replicas_have_the_true_expiry(kind: Kind) {
    let (primary, replica) = (Stage::new(), Stage::new());
    replica.query::<()>(&format!("REPLICAOF 127.0.0.1 {}", primary.server.port()));
    await_replica(&primary.server);
    let client = kind.connect(&format!("{}?min_replicas=1", primary.url())).unwrap();
    run_lifecycle(&client);
    let token = client.acquire("a", &endless()).unwrap().abandon();
    assert_eq!(replica.query::<i64>("PTTL a"), -1);
    client.act("a", &token, set(HOUR)).unwrap();
    assert!(replica.query::<i64>("TTL a") > 3500);
    replica.server.pause();
    await_too_few_replicas("0 of 1", || Ok(client.try_acquire("b", &endless())?.is_some()));
    eventually("a lock that no replica has is released", || primary.is_clean("b"));
    replica.server.resume();
}

on_both_clients!(a_server_without_memory_accepts_claims_and_expiry_changes);
fn a_server_without_memory_accepts_claims_and_expiry_changes(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    run_lifecycle(&client);
    let token = take(&client, "a", &fixed(MINUTE));
    let waiter = queue(&client, "a", &fixed(HOUR), 1);
    stage.query::<()>("CONFIG SET maxmemory 1");
    assert!(client.act("a", &token, Set(Expiry::Never)).unwrap().is_some());
    client.act("a", &token, Release).unwrap();
    finish(waiter).abandon();
    assert_eq!(minutes_left(&client, "a"), 60);
}

on_both_clients!(a_short_acquire_timeout_still_waits_for_the_servers_reply);
fn a_short_acquire_timeout_still_waits_for_the_servers_reply(kind: Kind) {
    if !has_own_engine() {
        return;
    }
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    let renewed = LockSettings { outage: Some(Duration::ZERO), ..LockSettings::default() };
    for (name, settings) in [("a", fixed(HOUR)), ("b", renewed)] {
        let acquire = || {
            stage.query::<()>("CLIENT PAUSE 400");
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
            return Action::Refuse("BUSY Redis is busy running a script");
        }
        Action::Pass(0)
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
    let patient = LockSettings { outage: Some(MINUTE), ..with_token("job", fixed(HOUR)) };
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
        Action::Pass(0)
    });
    let client = kind.connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    take(&client, "a", &with_token("job", fixed(MINUTE)));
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

on_both_clients!(a_late_copy_of_the_acquire_does_not_revive_an_expired_lock);
fn a_late_copy_of_the_acquire_does_not_revive_an_expired_lock(kind: Kind) {
    let stage = Stage::new();
    let delayed = Arc::new(Mutex::new(Vec::new()));
    let first = delayed.clone();
    let port = proxy::start(vec![stage.server.port()], move |words| {
        let mut first = first.lock().unwrap();
        if first.is_empty() && words.iter().any(|word| word.starts_with(b"-- acquire_fixed")) {
            first.clone_from(words);
            return Action::Refuse("upstream failure");
        }
        // Here only a cancel has this key. It would free the second grant before the test sees it.
        let is_cancel = words.contains(&b"{a}:fl:i".to_vec());
        if is_cancel {
            Action::Refuse("BUSY Redis is busy running a script")
        } else {
            Action::Pass(0)
        }
    });
    let client = kind.connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    let token = take(&client, "a", &fixed(HOUR));
    for action in [Check, set(HOUR)] {
        assert!(client.act("a", &token, action).unwrap().is_some());
    }
    assert!(stage.query::<bool>("DEL a"));
    redis::Cmd::new().arg(&*delayed.lock().unwrap()).exec(&mut stage.server.connection()).unwrap();
    assert_eq!(stage.query::<String>("GET a"), token);
    for action in [Check, set(HOUR)] {
        assert!(client.act("a", &token, action).unwrap().is_none(), "[broken promise] it is back");
    }
}

#[test]
fn a_cancelled_attempt_leaves_no_lock_without_an_expiry() {
    let stage = Stage::new();
    let client = fencelock::blocking::Client::connect(&stage.url()).unwrap();
    let lock = client.lock("a").settings(&endless());
    let fence = lock.acquire().unwrap().fence();
    eventually("a dropped lease is released", || stage.is_clean("a"));
    stage.server.pause();
    let error = lock.acquire_with(None, Some(&mut || true)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Cancelled);
    stage.server.resume();
    let was_taken = || !stage.query::<String>("GET {a}:fl:f").starts_with(&fence.to_string());
    eventually("the attempt is carried out and undone", || was_taken() && stage.is_clean("a"));
}

on_both_clients!(a_late_cancel_of_the_attempt_leaves_the_lock_alone);
fn a_late_cancel_of_the_attempt_leaves_the_lock_alone(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    let first = take(&client, "a", &fixed(HOUR));
    // This wait ends with a cancel, which loads the cancel script.
    assert!(client.acquire_within("a", &fixed(HOUR), Some(Duration::from_millis(300))).is_err());
    let waiter = queue(&client, "a", &fixed(HOUR), 1);
    let [attempt]: [String; 1] = stage.query("ZRANGE {a}:fl:q 0 -1");
    let channel = format!("fl:c:{}", stage.listeners()[0]);
    client.act("a", &first, Release).unwrap();
    let token = finish(waiter).abandon();
    // A client cancels a grant that has no waiter, such as a duplicate message.
    let before = stage.script_calls();
    let mut publish = redis::cmd("PUBLISH");
    publish.arg(channel).arg(format!("G {attempt} 1 10000 a"));
    publish.exec(&mut stage.server.connection()).unwrap();
    eventually("the cancel is sent", || stage.script_calls() > before);
    assert!(client.act("a", &token, Check).unwrap().is_some(), "[broken promise] it was freed");
}

/// Imitates redis-py releasing the lock `a` by its token, and acquiring it again with the same token.
fn take_with_the_same_token(server: &mut redis::Connection, settings: &LockSettings) {
    let mut commands = redis::pipe();
    commands.del("a").cmd("SET").arg(&["a", "job", "NX"]);
    if let Some(Expiry::After(time)) = settings.expiry {
        commands.arg("EX").arg(time.as_secs());
    }
    commands.exec(server).unwrap();
}

on_both_clients!(a_retry_leaves_a_later_lock_with_the_same_token_alone);
fn a_retry_leaves_a_later_lock_with_the_same_token_alone(kind: Kind) {
    for settings in [fixed(HOUR), endless()].map(|settings| with_token("job", settings)) {
        let stage = Stage::new();
        let (server, theirs) = (Mutex::new(Some(stage.server.connection())), settings.clone());
        let port = proxy::start(vec![stage.server.port()], move |words| {
            let is_acquire = words[0] == b"EVAL" && words.contains(&b"job".to_vec());
            let Some(mut server) = server.lock().unwrap().take_if(|_| is_acquire) else {
                return Action::Pass(0);
            };
            redis::Cmd::new().arg(&*words).exec(&mut server).unwrap();
            take_with_the_same_token(&mut server, &theirs);
            Action::Refuse("upstream failure")
        });
        let client = kind.connect(&format!("redis://127.0.0.1:{port}")).unwrap();
        let lease = client.try_acquire("a", &settings).unwrap();
        assert!(lease.is_none(), "[broken promise] two holders");
        // Closing waits for the reply to the cancel.
        client.close();
        assert!(stage.query::<bool>("EXISTS a"), "[broken promise] the lock was freed");
    }
}

#[test]
fn an_unaccepted_grant_is_undone_unless_another_holder_has_replaced_it() {
    for (settings, is_replaced) in [(fixed(HOUR), false), (fixed(HOUR), true), (endless(), true)] {
        let (stage, settings) = (Stage::new(), with_token("job", settings));
        let client = Kind::Native.connect(&stage.url()).unwrap();
        let unseen = client.begin(&["a"], &settings, None).unwrap().grant().unwrap().unwrap();
        if is_replaced {
            take_with_the_same_token(&mut stage.server.connection(), &settings);
        }
        drop(unseen);
        client.close();
        assert_eq!(stage.query::<bool>("EXISTS a"), is_replaced, "[broken promise] {settings:?}");
    }
}

/// Tests that take much processor time.
mod ci {
    use super::*;

    on_both_clients!(a_lease_with_a_chosen_token_is_released);
    fn a_lease_with_a_chosen_token_is_released(kind: Kind) {
        let stage = Stage::new();
        let client = kind.connect(&stage.url()).unwrap();
        // Some of these requests cross a millisecond of the server's clock.
        for settings in [fixed(HOUR), endless()].iter().cycle().take(400) {
            let lease = client.try_acquire("a", &with_token("job", settings.clone())).unwrap();
            lease.unwrap().release().unwrap();
        }
    }

    on_both_clients!(a_fixed_expiry_works_in_a_cluster);
    fn a_fixed_expiry_works_in_a_cluster(kind: Kind) {
        let cluster = TestCluster::start(3, 0);
        run_lifecycle(&kind.connect(&cluster.url()).unwrap());
    }
}
