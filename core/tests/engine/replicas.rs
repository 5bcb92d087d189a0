//! `min_replicas` while the only replica is paused. Since Redis 7.2, WAIT covers only the writes of its
//! own connection.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;

use fencelock::blocking::{Client, Lock};
use fencelock_testserver::TestServer;

use crate::common::{LONG_TTL, await_replica, await_too_few_replicas};
use crate::proxy::{self, Action};

fn query<T: redis::FromRedisValue>(server: &TestServer, words: &str) -> T {
    let mut words = words.split(' ');
    let mut command = redis::cmd(words.next().unwrap());
    command.arg(words.collect::<Vec<_>>());
    command.query(&mut server.connection()).unwrap()
}

/// Starts a primary and its replica, and waits until the replica is in step.
fn primary_with_replica() -> (TestServer, TestServer) {
    let (primary, replica) = (TestServer::start(), TestServer::start());
    let _: () = query(&replica, &format!("REPLICAOF 127.0.0.1 {}", primary.port()));
    await_replica(&primary);
    (primary, replica)
}

/// Asserts that no lock is granted while the replica is paused, after `disturb` has run.
fn assert_none_is_granted(disturb: impl Fn(&TestServer, &Client)) {
    let (primary, replica) = primary_with_replica();
    let (client, other) =
        (Client::connect(&primary.url()).unwrap(), Client::connect(&primary.url()).unwrap());
    let lock = |name: &str| client.lock(name).min_replicas(1);
    let locks: [Lock; 3] = [lock("a"), lock("b").shared(true), lock("c").slots(3)];
    for lock in &locks {
        assert_eq!(lock.acquire().unwrap().replicas(), 1);
    }
    // These leases are longer, so our acquires don't extend the expiry of the locks' keys.
    let longer = |lock: Lock| lock.ttl(LONG_TTL).acquire().unwrap();
    let others = [longer(other.lock("b").shared(true)), longer(other.lock("c").slots(3))];
    disturb(&primary, &other);
    await_replica(&primary);
    replica.pause();
    for lock in &locks {
        await_too_few_replicas("0 of 1", || Ok(lock.try_acquire()?.is_some()));
    }
    replica.resume();
    for lock in &locks {
        assert_eq!(lock.acquire().unwrap().replicas(), 1);
    }
    drop(others);
}

#[test]
fn without_a_replica_that_answers_no_lock_is_granted() {
    assert_none_is_granted(|_, _| {});
}

#[test]
fn without_a_replica_no_lock_is_granted_after_scripts_are_evicted() {
    assert_none_is_granted(|primary, _| query(primary, "SCRIPT FLUSH"));
    // The server evicts scripts that were sent by EVAL once it has 500 others.
    assert_none_is_granted(|primary, _| {
        let mut connection = primary.connection();
        for number in 0..600 {
            redis::cmd("EVAL").arg(format!("--{number}")).arg(0).exec(&mut connection).unwrap();
        }
    });
}

// A retry after NOSCRIPT would come behind WAIT. Before Redis 7.2, WAIT covers the writes of all
// connections, so only the commands themselves show the fault there.
#[test]
fn the_renewal_before_wait_is_sent_with_its_source() {
    let (primary, _replica) = primary_with_replica();
    let (record, commands) = mpsc::channel();
    let port = proxy::start(vec![primary.port()], move |words| {
        let name = String::from_utf8_lossy(&words[0]).into_owned();
        if ["EVAL", "EVALSHA", "WAIT"].contains(&&*name) {
            let _ = record.send(name);
        }
        Action::Pass(0)
    });
    let client = Client::connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    let _lease = client.lock("a").min_replicas(1).acquire().unwrap();
    let commands: Vec<_> = commands.try_iter().collect();
    let wait = commands.iter().position(|name| name == "WAIT").unwrap();
    assert_eq!(commands[wait - 1], "EVAL", "{commands:?}");
}

#[test]
fn a_wait_for_replicas_is_retried_after_a_mismatched_reply() {
    let (primary, _replica) = primary_with_replica();
    let is_first = AtomicBool::new(true);
    let port = proxy::start(vec![primary.port()], move |words| {
        match &*words[0] {
            b"HELLO" => return Action::Refuse("ERR unknown command 'HELLO'"),
            b"WAIT" if is_first.swap(false, Ordering::Relaxed) => *words = vec![b"PING".to_vec()],
            _ => {}
        }
        Action::Pass(0)
    });
    let client = Client::connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    assert_eq!(client.lock("a").min_replicas(1).acquire().unwrap().replicas(), 1);
}

#[test]
fn a_set_counts_only_when_a_replica_has_all_its_locks() {
    let (primary, replica) = primary_with_replica();
    let client = Client::connect(&primary.url()).unwrap();
    let locks = client.lock_all(["a", "b", "c"].map(|name| client.lock(name).min_replicas(1)));
    replica.pause();
    await_too_few_replicas("0 of 1", || Ok(locks.try_acquire()?.is_some()));
    replica.resume();
    let leases = locks.acquire().unwrap();
    assert!(leases.iter().all(|lease| lease.replicas() == 1));
    assert_eq!(query::<u32>(&replica, "EXISTS a b c"), 3);
}
