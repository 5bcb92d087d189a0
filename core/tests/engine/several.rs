//! Acquires of several locks. `postgres/sets.rs` runs the shared checks, too.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use fencelock::ErrorKind;
use fencelock::blocking::{Client, Lease, Locks};

use crate::common::{
    FAILING_WAIT, HANG_LIMIT, LONG_TTL, Stage, connect_patiently, eventually, has_own_engine,
};
use crate::proxy::{self, Action};

/// The locks with these names, which are separated by spaces.
pub(crate) fn set(client: &Client, names: &str) -> Locks {
    client.lock_all(names.split(' ').map(|name| client.lock(name).ttl(LONG_TTL).label(name)))
}

pub(crate) fn numbered(client: &Client, count: usize) -> Locks {
    client.lock_all((0..count).map(|number| client.lock(format!("n{number}")).ttl(LONG_TTL)))
}

/// Those of the names whose locks are held.
pub(crate) fn held(client: &Client, names: &str) -> String {
    let is_held = |name: &&str| !client.inspect(name).unwrap().holders.is_empty();
    names.split(' ').filter(is_held).collect::<Vec<_>>().join(" ")
}

pub(crate) fn release(leases: &[Lease]) {
    for lease in leases {
        lease.release().unwrap();
    }
}

pub(crate) fn assert_waits_in_name_order(url: &str) {
    let [client, other] = [(); 2].map(|()| connect_patiently(url).unwrap());
    let taken = set(&other, "c").acquire().unwrap();
    let error = set(&client, "e d c b a").acquire_timeout(Duration::ZERO).unwrap_err();
    assert_eq!((error.kind(), error.lock()), (ErrorKind::AcquireTimeout, Some("c")), "{error}");
    assert_eq!(held(&other, "a b c d e"), "c");
    thread::scope(|scope| {
        let waiting = scope.spawn(|| set(&client, "e d c b a").acquire_timeout(HANG_LIMIT));
        eventually("the set waits", || other.inspect("c").unwrap().waiters == 1);
        assert_eq!(held(&other, "a b c d e"), "a b c");
        release(&taken);
        let leases = waiting.join().unwrap().unwrap();
        assert_eq!(leases.iter().map(Lease::name).collect::<String>(), "edcba");
        for lease in &leases {
            let holder = other.inspect(lease.name()).unwrap().holders.remove(0);
            assert_eq!((holder.fence, &*holder.label), (Some(lease.fence()), lease.name()));
            lease.renew().unwrap();
        }
        release(&leases);
    });
}

pub(crate) fn assert_one_of_two_attempts_wins(url: &str) {
    let clients = [(); 2].map(|()| connect_patiently(url).unwrap());
    let start = &Barrier::new(2);
    for _ in 0..30 {
        let sets = [set(&clients[0], "a c d e"), set(&clients[1], "f e d b")];
        let won: Vec<_> = thread::scope(|scope| {
            let attempts = sets.map(|locks| {
                scope.spawn(move || {
                    start.wait();
                    locks.try_acquire().unwrap()
                })
            });
            attempts.into_iter().filter_map(|attempt| attempt.join().unwrap()).collect()
        });
        assert_eq!(won.len(), 1);
        release(&won[0]);
    }
}

pub(crate) fn assert_failing_attempts_block_no_free_lock(url: &str) {
    let [client, other] = [(); 2].map(|()| connect_patiently(url).unwrap());
    let _taken = set(&other, "z").acquire().unwrap();
    thread::scope(|scope| {
        let failing = scope.spawn(|| {
            (0..50).for_each(|_| assert!(set(&client, "a z").try_acquire().unwrap().is_none()));
        });
        while !failing.is_finished() {
            release(&set(&other, "a").try_acquire().unwrap().unwrap());
        }
    });
}

/// `pause` and `resume` keep the response back until the caller has given up.
pub(crate) fn assert_cancel_frees_all(url: &str, pause: impl Fn(), resume: impl Fn()) {
    let client = connect_patiently(url).unwrap();
    let lock = |name| client.lock(name).ttl(LONG_TTL);
    release(&set(&client, "a b c").acquire().unwrap());
    pause();
    let cancelled = lock("a").and([lock("b"), lock("c")]).acquire_with(None, Some(&mut || true));
    resume();
    assert_eq!(cancelled.unwrap_err().kind(), ErrorKind::Cancelled);
    assert!(set(&client, "b c").try_acquire().unwrap().is_some());
    assert!(set(&client, "a").try_acquire().unwrap().is_some());
}

#[test]
fn a_set_waits_in_name_order() {
    assert_waits_in_name_order(&Stage::new().url());
}

#[test]
fn one_of_two_attempts_wins() {
    assert_one_of_two_attempts_wins(&Stage::new().url());
}

#[test]
fn failing_attempts_block_no_free_lock() {
    assert_failing_attempts_block_no_free_lock(&Stage::new().url());
}

#[test]
fn a_cancel_frees_all_locks_of_the_request() {
    let stage = Stage::new();
    assert_cancel_frees_all(&stage.url(), || stage.server.pause(), || stage.server.resume());
}

#[test]
fn a_dropped_set_is_free_for_the_next_attempt() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    for _ in 0..20 {
        assert!(numbered(&client, 10).try_acquire().unwrap().is_some());
    }
}

#[test]
fn a_large_set_takes_one_request_for_each_part() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let before = stage.script_calls();
    let leases = numbered(&client, 1_200).acquire().unwrap();
    // A login calls a script too, and the client resends a request if the server stalls.
    assert!((3..100).contains(&(stage.script_calls() - before)));
    let mut fences: Vec<_> = leases.iter().map(|lease| (lease.name(), lease.fence())).collect();
    fences.sort_unstable();
    assert_eq!(fences.len(), 1_200);
    assert!(fences.is_sorted_by(|earlier, later| earlier.1 < later.1));
}

#[test]
fn a_set_has_at_most_ten_thousand_locks() {
    if !has_own_engine() {
        return;
    }
    let client = Client::connect("memory:").unwrap();
    let error = numbered(&client, 10_001).acquire().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidArgument);
    assert!(error.to_string().contains("at most 10,000"), "{error}");
    assert_eq!(numbered(&client, 10_000).acquire().unwrap().len(), 10_000);
}

#[test]
fn a_mistake_in_a_set_blames_no_other_lock_and_its_error_stays_short() {
    let client = Client::connect("memory:").unwrap();
    let fail = |last: &str, count: usize| {
        let names = (0..count).map(|number| format!("n{number}")).chain([last.to_owned()]);
        let locks = client.lock_all(names.map(|name| client.lock(name)));
        let error = locks.acquire().unwrap_err();
        assert_eq!(locks.try_acquire().unwrap_err().lock(), error.lock());
        assert_eq!(error.kind(), ErrorKind::InvalidArgument);
        assert!(error.to_string().len() < 700, "{error}");
        error
    };
    assert!(fail(&"x".repeat(600), 1_000).lock().unwrap().starts_with("xxx"));
    assert_eq!(fail("", 1_000).lock(), Some(""));
    assert_eq!(fail("one too many", 10_000).lock(), None);
    let twice = fail("n7", 1_000);
    assert_eq!(twice.lock(), Some("n7"));
    assert!(twice.to_string().contains("to remove duplicates"), "{twice}");
}

#[test]
fn unusual_locks_are_taken_between_the_others() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let lock = |name| client.lock(name).ttl(LONG_TTL);
    let _reader = lock("c").shared(true).acquire().unwrap();
    let unusual = [lock("c").shared(true), lock("f").linger(Duration::from_secs(1))];
    let all = client.lock_all(["a", "b", "d", "e", "g"].map(lock).into_iter().chain(unusual));
    let _leases = all.try_acquire().unwrap().unwrap();
    assert_eq!(held(&client, "a b c d e f g"), "a b c d e f g");
    assert_eq!(client.inspect("c").unwrap().holders.len(), 2);
}

#[test]
fn an_error_names_the_lock_that_the_server_refuses() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    stage.query::<()>("LPUSH b data");
    let alone = set(&client, "b").acquire().unwrap_err();
    let locks = set(&client, "a b c");
    for error in [locks.acquire().unwrap_err(), locks.try_acquire().unwrap_err()] {
        assert_eq!((error.kind(), error.lock()), (alone.kind(), Some("b")), "{error}");
    }
    eventually("the other locks are free", || held(&client, "a c").is_empty());
}

#[test]
fn earlier_locks_are_free_when_the_timeout_is_reported() {
    if !has_own_engine() {
        return;
    }
    let stage = Stage::new();
    let holder = Client::connect(&stage.url()).unwrap();
    let _held = holder.lock("b").acquire().unwrap();
    let port = proxy::start(vec![stage.server.port()], |words| {
        if words[0].starts_with(b"EVAL") && words[3] == b"a" {
            // The latency of a distant server.
            thread::sleep(Duration::from_millis(50));
        }
        Action::Pass(0)
    });
    let client = Client::connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    let both = client.lock_all([client.lock("a"), client.lock("b")]);

    let began = Instant::now();
    let error = both.acquire_timeout(FAILING_WAIT).unwrap_err();
    // The call waits 200 ms for the release, which a busy machine may exceed.
    let has_waited = began.elapsed() >= FAILING_WAIT + Duration::from_millis(200);
    assert!(stage.is_clean("a") || has_waited, "the first lock is still taken");
    assert_eq!((error.kind(), error.lock()), (ErrorKind::AcquireTimeout, Some("b")), "{error}");
}

#[test]
fn an_interrupted_wait_names_a_lock_only_if_there_is_one() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let _held = client.lock("b").acquire().unwrap();
    let both = client.lock("a").and([client.lock("b")]);
    for (lock, name) in [(client.lock("b"), Some("b")), (both, None)] {
        let error = lock.acquire_with(None, Some(&mut || stage.waiters("b") > 0)).unwrap_err();
        assert_eq!((error.kind(), error.lock()), (ErrorKind::Cancelled, name), "{error}");
    }
}
