//! What observers see of waiters and of times, on each backend.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::thread;
use std::time::{Duration, Instant};

use fencelock::ErrorKind;
use fencelock::blocking::Client;
use fencelock_testserver::{TestEnsemble, TestPostgres};

use crate::common::{HANG_LIMIT, Stage, eventually};

/// `ZooKeeper` knows the time of a grant only to within a second, so the gap must be longer.
const GAP: Duration = Duration::from_millis(1200);
/// `ZooKeeper`'s clock has whole ms.
const ROUNDING: Duration = Duration::from_millis(2);

fn await_waiters(client: &Client, count: u64) {
    eventually("the waiters are queued", || client.inspect("a").unwrap().waiters == count);
}

/// Asserts that something began after `earliest`, and at least `least` ago.
#[track_caller]
fn assert_age(age: Option<Duration>, least: Duration, earliest: Instant) {
    let (age, most) = (age.unwrap(), earliest.elapsed() + ROUNDING);
    assert!((least..=most).contains(&age), "{age:?} is not from {least:?} to {most:?}");
}

fn assert_wait_and_hold_times(url: &str) {
    let client = Client::connect(url).unwrap();
    let holder = || client.inspect("a").unwrap().holder.unwrap();
    let wait = |label: &str| {
        let lock = client.lock("a").label(label);
        thread::spawn(move || lock.acquire_timeout(HANG_LIMIT).unwrap())
    };
    assert_eq!(client.waiters("a").unwrap(), []);
    assert_eq!(client.waiters("").unwrap_err().kind(), ErrorKind::InvalidArgument);
    let begun = Instant::now();
    let (held, _other) = (client.lock("a").acquire().unwrap(), client.lock("b").acquire().unwrap());
    let first = wait("ann \0 é\n");
    await_waiters(&client, 1);
    // The test measures elapsed time, so it has to sleep.
    thread::sleep(GAP);
    let later = Instant::now();
    let second = wait("");
    await_waiters(&client, 2);

    let [ann, bob] = <[_; 2]>::try_from(client.waiters("a").unwrap()).unwrap();
    assert_eq!(ann.label, "ann \0 é\n");
    assert!(bob.label.ends_with(&format!(" pid={}", std::process::id())), "{bob:?}");
    assert_age(ann.waited, GAP, begun);
    assert_age(bob.waited, Duration::ZERO, later);
    assert_age(holder().held, GAP, begun);
    let listed = client.list("*", 10).unwrap();
    let counts: Vec<_> = listed.iter().map(|lock| (&*lock.name, lock.waiters)).collect();
    assert_eq!(counts, [("a", 2), ("b", 0)]);
    assert_age(listed[1].holders[0].held, GAP, begun);

    let handed_on = Instant::now();
    held.release().unwrap();
    let held = first.join().unwrap();
    assert_eq!(holder().id, ann.id);
    assert_age(holder().held, Duration::ZERO, handed_on);
    assert_eq!(client.waiters("a").unwrap().iter().map(|w| &w.id).collect::<Vec<_>>(), [&bob.id]);
    held.release().unwrap();
    second.join().unwrap().release().unwrap();
}

#[test]
fn on_redis() {
    assert_wait_and_hold_times(&Stage::new().url());
}

#[test]
fn on_postgres() {
    assert_wait_and_hold_times(&TestPostgres::start_with(&[]).url());
}

#[test]
fn on_zookeeper() {
    assert_wait_and_hold_times(&TestEnsemble::start(1, 2000).url());
}

#[test]
fn in_memory() {
    assert_wait_and_hold_times("memory:waiters");
}

#[test]
fn at_most_100_living_waiters_are_listed() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let held = client.lock("a").acquire().unwrap();
    let lock = client.lock("a");
    let waiting = thread::spawn(move || lock.acquire_timeout(HANG_LIMIT).unwrap());
    await_waiters(&client, 1);
    let (_, ticket): (String, f64) = stage.query("ZRANGE {a}:fl:q 0 0 WITHSCORES");
    let mut join = redis::pipe();
    join.cmd("HSET").arg("{a}:fl:w").arg("@client").arg("99999999999999 150");
    for number in 1..=300 {
        // The first 150 have no heartbeat, and take no place in the list.
        let client = if number > 150 { "client" } else { "dead" };
        join.cmd("ZADD").arg("{a}:fl:q").arg(ticket + f64::from(number)).arg(number);
        join.cmd("HSET").arg("{a}:fl:w").arg(number).arg(format!("{client} 30000 F job {number}"));
    }
    join.exec(&mut stage.server.connection()).unwrap();

    let waiters = client.waiters("a").unwrap();
    assert_eq!((waiters.len(), &*waiters[99].label), (100, "job 249"));
    assert!(waiters.iter().all(|waiter| waiter.waited.is_some()));
    held.release().unwrap();
    waiting.join().unwrap().release().unwrap();
}

#[test]
fn a_former_lock_whose_key_holds_other_data_hides_no_lock() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    client.lock("former").acquire().unwrap().release().unwrap();
    let mut hash = redis::cmd("HSET");
    hash.arg("former").arg("a").arg(1).exec(&mut stage.server.connection()).unwrap();
    let _lease = client.lock("held").acquire().unwrap();
    let names: Vec<_> = client.list("*", 10).unwrap().into_iter().map(|lock| lock.name).collect();
    assert_eq!(names, ["held"]);
}
