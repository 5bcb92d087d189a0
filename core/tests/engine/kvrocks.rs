//! Locks on a real Kvrocks with its default settings. `FENCELOCK_KVROCKS` names the program.
#![expect(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use fencelock::blocking;
use fencelock::portable::LockSettings;

use crate::common::{RENEWED_TTL, eventually};
use crate::either::{Kind, on_both_clients};
use crate::holders::assert_sharers_keep_their_details;

const MISSING: &str = "set FENCELOCK_KVROCKS=\"$(scripts/setup/tool.sh kvrocks)/bin/kvrocks\"";

struct Kvrocks {
    process: Child,
    folder: PathBuf,
    url: String,
}

impl Kvrocks {
    fn start() -> Self {
        let program = std::env::var_os("FENCELOCK_KVROCKS").expect(MISSING);
        let port = fencelock_testserver::reserve_port();
        let folder = fencelock_testserver::create_dir();
        let mut command = Command::new(program);
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--dir"]).arg(&folder);
        command.stdout(Stdio::null());
        let process = fencelock_testserver::start_child(command).expect(MISSING);
        let mut server = Self { process, folder, url: format!("redis://127.0.0.1:{port}") };
        eventually("Kvrocks answers", || {
            assert_eq!(server.process.try_wait().unwrap(), None, "Kvrocks has ended");
            server.send::<String>(&["PING"]).is_ok()
        });
        server
    }

    fn send<T: redis::FromRedisValue>(&self, words: &[&str]) -> redis::RedisResult<T> {
        let mut connection = redis::Client::open(&*self.url)?.get_connection()?;
        redis::cmd(words[0]).arg(&words[1..]).query(&mut connection)
    }
}

impl Drop for Kvrocks {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.process.kill().and_then(|()| self.process.wait());
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

on_both_clients!(a_lease_is_renewed_and_waiters_are_served_in_order, ignore = "make test-all");
fn a_lease_is_renewed_and_waiters_are_served_in_order(kind: Kind) {
    let (server, ttl) = (Kvrocks::start(), RENEWED_TTL);
    let settings = LockSettings { ttl: Some(ttl), ..LockSettings::default() };
    let client = kind.connect(&server.url).unwrap();
    let lease = client.acquire("a", &settings).unwrap();
    let (end, mut fences) = (Instant::now() + ttl, vec![lease.fence()]);
    let waiters = [1, 2, 3].map(|count| {
        let (other, settings) = (kind.connect(&server.url).unwrap(), settings.clone());
        let waiter = thread::spawn(move || {
            let lease = other.acquire("a", &settings).unwrap();
            (lease.fence(), lease.release().unwrap()).0
        });
        eventually("the waiter is in the queue", || client.inspect("a").waiters == count);
        waiter
    });
    eventually("the TTL has passed", || Instant::now() > end);
    lease.release().unwrap();
    fences.extend(waiters.map(|waiter| waiter.join().unwrap()));
    assert!(fences.is_sorted_by(|a, b| a < b), "[broken promise] {fences:?}");
}

on_both_clients!(readers_and_slot_holders_share_a_lock, ignore = "make test-all");
fn readers_and_slot_holders_share_a_lock(kind: Kind) {
    let server = Kvrocks::start();
    let client = kind.connect(&server.url).unwrap();
    assert_sharers_keep_their_details(&client);
    let slot = LockSettings { slots: Some(2), ..LockSettings::default() };
    let leases = [(); 3].map(|()| client.try_acquire("two", &slot).unwrap());
    assert_eq!(leases.each_ref().map(Option::is_some), [true, true, false]);
}

on_both_clients!(a_holder_learns_of_a_forced_release, ignore = "make test-all");
fn a_holder_learns_of_a_forced_release(kind: Kind) {
    let server = Kvrocks::start();
    let settings = LockSettings { ttl: Some(Duration::from_secs(300)), ..LockSettings::default() };
    let client = kind.connect(&server.url).unwrap();
    let lease = client.acquire("a", &settings).unwrap();
    let operator = blocking::Client::connect(&server.url).unwrap();
    assert_eq!(operator.list("*", 10).unwrap()[0].name, "a");
    assert!(operator.force_release("a").unwrap());
    eventually("the holder learns of it", || !lease.is_held());
}

#[test]
#[ignore = "make test-all"]
fn both_clients_exclude_each_other_in_both_protocols() {
    let (server, count) = (Kvrocks::start(), AtomicU64::new(0));
    thread::scope(|scope| {
        for kind in [Kind::Native, Kind::Portable] {
            for query in ["", "?protocol=2"] {
                let client = kind.connect(&format!("{}{query}", server.url)).unwrap();
                let count = &count;
                scope.spawn(move || {
                    for _ in 0..10 {
                        let lease = client.acquire("a", &LockSettings::default()).unwrap();
                        let before = count.load(Ordering::SeqCst);
                        assert_eq!(client.inspect("a").holders[0].fence, Some(lease.fence()));
                        count.store(before + 1, Ordering::SeqCst);
                        lease.release().unwrap();
                    }
                });
            }
        }
    });
    assert_eq!(count.into_inner(), 40, "[broken promise] an update was lost");
}

// A client may join the queue as a listener before it finds out that Kvrocks' scripts can't count listeners.
on_both_clients!(a_waiter_that_expects_a_message_fails_no_other_call, ignore = "make test-all");
fn a_waiter_that_expects_a_message_fails_no_other_call(kind: Kind) {
    let server = Kvrocks::start();
    let (seconds, _): (u64, u64) = server.send(&["TIME"]).unwrap();
    let (token, heartbeat) = ("fl1-AAAAAAAAAAAAAAAAAAAAAA", format!("{}000 1", seconds + 30));
    server.send::<u64>(&["ZADD", "{a}:fl:q", "1", token]).unwrap();
    server.send::<u64>(&["HSET", "{a}:fl:w", token, "gone 1000 P ", "@gone", &heartbeat]).unwrap();
    let client = kind.connect(&server.url).unwrap();
    assert!(client.try_acquire("a", &LockSettings::default()).unwrap().is_some());
}
