//! Sets with readers and slots. The functions `assert_*` suit every store that has such locks.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use fencelock::blocking::{Client, Lease, Lock, Locks};
use fencelock::{ErrorKind, LockSettings};

use crate::acl;
use crate::common::{HANG_LIMIT, LONG_TTL, Stage, connect_patiently, eventually};
use crate::proxy::{self, Action};

/// The locks that are separated by spaces: `a` is a writer, `a:r` a reader, and `a:3` one of three slots.
pub(crate) fn set(client: &Client, locks: &str) -> Locks {
    client.lock_all(locks.split(' ').map(|text| {
        let (name, mode) = text.split_once(':').unwrap_or((text, ""));
        let lock = client.lock(name).ttl(LONG_TTL).label(format!("of {name}"));
        match mode {
            "" => lock,
            "r" => lock.shared(true),
            slots => lock.slots(slots.parse().unwrap()),
        }
    }))
}

/// Several slots of the semaphore `pool`, as a drop-in requests them.
pub(crate) fn permits(client: &Client, count: usize, limit: u32) -> Vec<Lock> {
    let settings = LockSettings {
        slots: Some(limit),
        ttl: Some(LONG_TTL),
        outage: Some(Duration::ZERO),
        ..LockSettings::default()
    };
    vec![client.lock("pool").settings(&settings); count]
}

/// How many holders each of these locks has.
pub(crate) fn holder_counts(client: &Client, names: &str) -> Vec<usize> {
    names.split(' ').map(|name| client.inspect(name).unwrap().holders.len()).collect()
}

pub(crate) fn assert_mixed_set_waits_in_name_order(url: &str) {
    let [client, other] = [(); 2].map(|()| connect_patiently(url).unwrap());
    let _beside = set(&other, "b:r c:2 d:2").acquire().unwrap();
    let last_slot = set(&other, "d:2").acquire().unwrap();
    let mixed = set(&client, "f e:r d:2 c:2 b:r a");
    let error = mixed.acquire_timeout(Duration::ZERO).unwrap_err();
    assert_eq!((error.kind(), error.lock()), (ErrorKind::AcquireTimeout, Some("d")), "{error}");
    let counts = || holder_counts(&other, "a b c d e f");
    eventually("the failed attempt holds nothing", || counts() == [0, 1, 1, 2, 0, 0]);
    let leases = thread::scope(|scope| {
        let waiting = scope.spawn(|| mixed.acquire_timeout(HANG_LIMIT));
        eventually("the set waits", || other.inspect("d").unwrap().waiters == 1);
        assert_eq!(counts(), [1, 2, 2, 2, 0, 0]);
        last_slot.release().unwrap();
        waiting.join().unwrap().unwrap()
    });
    for lease in &leases {
        let holders = other.inspect(lease.name()).unwrap().holders;
        let own = holders.iter().find(|holder| holder.fence == Some(lease.fence())).unwrap();
        assert_eq!((own.slot, &*own.label), (lease.slot(), &*format!("of {}", lease.name())));
        lease.renew().unwrap();
    }
    leases.release().unwrap();
    assert_eq!(counts(), [0, 1, 1, 1, 0, 0]);
}

pub(crate) fn assert_readers_pass_no_waiting_writer(url: &str) {
    let [client, other] = [(); 2].map(|()| connect_patiently(url).unwrap());
    let readers = set(&client, "a:r b:r c:r");
    let reading = readers.acquire().unwrap();
    thread::scope(|scope| {
        let writer = scope.spawn(|| set(&other, "b").acquire_timeout(HANG_LIMIT));
        eventually("the writer waits", || client.inspect("b").unwrap().waiters == 1);
        assert!(readers.try_acquire().unwrap().is_none());
        let later = scope.spawn(|| readers.acquire_timeout(HANG_LIMIT));
        eventually("the readers wait", || client.inspect("b").unwrap().waiters == 2);
        reading.release().unwrap();
        let writing = writer.join().unwrap().unwrap();
        eventually("the readers have their first lock", || {
            holder_counts(&client, "a b c") == [1, 1, 0]
        });
        writing.release().unwrap();
        later.join().unwrap().unwrap().release().unwrap();
    });
}

pub(crate) fn assert_permits_are_taken_together_or_not_at_all(url: &str) {
    let client = connect_patiently(url).unwrap();
    let try_permits = |count| client.lock_all(permits(&client, count, 7)).try_acquire().unwrap();
    let first = try_permits(3).unwrap();
    assert!(try_permits(5).is_none());
    let second = try_permits(4).unwrap();
    let mut slots: Vec<_> = first.iter().chain(second.iter()).map(Lease::slot).collect();
    slots.sort_unstable();
    assert_eq!(slots, [0, 1, 2, 3, 4, 5, 6]);
    first.release().unwrap();
    assert_eq!(holder_counts(&client, "pool"), [4]);
}

pub(crate) fn assert_error_names_the_lock_in_another_mode(url: &str) {
    let client = connect_patiently(url).unwrap();
    let _slot = set(&client, "b:2").acquire().unwrap();
    let readers = set(&client, "a:r b:r c:r");
    for error in [readers.acquire().unwrap_err(), readers.try_acquire().unwrap_err()] {
        assert_eq!(
            (error.kind(), error.lock()),
            (ErrorKind::InvalidArgument, Some("b")),
            "{error}"
        );
    }
    eventually("the other locks are free", || holder_counts(&client, "a c") == [0, 0]);
}

/// Runs a check on Redis, as its default user and as the manual's, and on a file.
fn on_redis_and_a_file(check: fn(&str)) {
    check(&Stage::new().url());
    let stage = Stage::new();
    acl::grant(&stage, "app", &acl::rules(&stage));
    check(&(stage.url().replace("//", "//app:secret@") + "?fence_retention=1h&prefix=p:"));
    let folder = fencelock_testserver::create_dir();
    check(&format!("file:{}/locks.db", folder.display()));
    std::fs::remove_dir_all(folder).unwrap();
}

#[test]
fn a_mixed_set_waits_in_name_order() {
    on_redis_and_a_file(assert_mixed_set_waits_in_name_order);
}

#[test]
fn readers_pass_no_waiting_writer() {
    on_redis_and_a_file(assert_readers_pass_no_waiting_writer);
}

#[test]
fn permits_are_taken_together_or_not_at_all() {
    on_redis_and_a_file(assert_permits_are_taken_together_or_not_at_all);
}

#[test]
fn an_error_names_the_lock_that_is_held_in_another_mode() {
    on_redis_and_a_file(assert_error_names_the_lock_in_another_mode);
}

#[test]
fn a_set_takes_one_request_and_its_release_another() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let _beside = set(&client, "b:r c:2").acquire().unwrap();
    let all_permits = client.lock_all(permits(&client, 25, 100));
    for locks in [set(&client, "a:r b:r"), set(&client, "a b:r c:2 d e:3 f:r"), all_permits] {
        assert_eq!(stage.usual_script_calls(|| locks.acquire().unwrap().release().unwrap()), 2);
    }
}

#[test]
fn a_large_set_takes_one_request_for_each_part() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let reader = |number| client.lock(format!("n{number}")).shared(true).ttl(LONG_TTL);
    let before = stage.script_calls();
    client.lock_all((0..1_200).map(reader)).acquire().unwrap().release().unwrap();
    // A login calls a script too, and the client resends a request if the server stalls.
    assert!((6..100).contains(&(stage.script_calls() - before)));
    assert_eq!(client.list("*", 10).unwrap().len(), 0);
}

#[test]
fn a_cancel_frees_all_locks_of_the_request() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let _beside = set(&client, "b:r c:2").acquire().unwrap();
    let lock = |name| client.lock(name).ttl(LONG_TTL);
    let mixed = lock("a").and([lock("b").shared(true), lock("c").slots(2)]);
    stage.server.pause();
    let cancelled = mixed.acquire_with(None, Some(&mut || true));
    stage.server.resume();
    assert_eq!(cancelled.unwrap_err().kind(), ErrorKind::Cancelled);
    // A single attempt waits for the withdrawals that are in its way.
    set(&client, "a c:2").try_acquire().unwrap().unwrap().release().unwrap();
    eventually("only the earlier holders are left", || {
        holder_counts(&client, "a b c") == [0, 1, 1]
    });
}

#[test]
fn a_set_whose_reply_is_lost_leaves_no_holder_behind() {
    let stage = Stage::new();
    let server = stage.server.url();
    let has_failed = AtomicBool::new(false);
    let port = proxy::start(vec![stage.server.port()], move |words| {
        let is_set = words[0] == b"EVAL" && words[1].starts_with(b"-- acquire_shared_set");
        if !is_set || has_failed.swap(true, Ordering::Relaxed) {
            return Action::Pass(0);
        }
        let mut connection = redis::Client::open(&*server).unwrap().get_connection().unwrap();
        redis::cmd("EVAL").arg(&words[1..]).exec(&mut connection).unwrap();
        Action::Refuse("ERR upstream failure")
    });
    let client = connect_patiently(&format!("redis://127.0.0.1:{port}")).unwrap();
    let leases = set(&client, "a:r b:r c:3").acquire_timeout(HANG_LIMIT).unwrap();
    eventually("each lock has one holder", || holder_counts(&client, "a b c") == [1, 1, 1]);
    leases.release().unwrap();
    assert_eq!(holder_counts(&client, "a b c"), [0, 0, 0]);
}
