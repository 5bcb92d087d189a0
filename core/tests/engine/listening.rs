//! Callers that receive grant notifications on their own connections.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Instant;

use fencelock::ErrorKind;
use fencelock::blocking::{Client, Lease};

use crate::common::{
    FAILING_WAIT, HANG_LIMIT, LONG_TTL, Stage, eventually, eventually_async, has_own_engine,
    is_caller_id,
};

type Waiting = JoinHandle<fencelock::Result<Lease>>;

fn spawn_waiter(client: &Client) -> Waiting {
    let lock = client.lock("a").ttl(LONG_TTL);
    std::thread::spawn(move || lock.acquire())
}

/// Makes `a` hold the lock and `b` wait for it.
fn contended(stage: &Stage, a: &Client, b: &Client) -> (Lease, Waiting) {
    let held = a.lock("a").ttl(LONG_TTL).acquire().unwrap();
    let waiting = spawn_waiter(b);
    eventually("a waiter is queued", || stage.waiters("a") == 1);
    (held, waiting)
}

/// Releases the lock, and lets the waiter acquire and release it.
fn hand_over(held: &Lease, waiting: Waiting) {
    held.release().unwrap();
    waiting.join().unwrap().unwrap().release().unwrap();
}

/// Returns a server and two clients. The second has waited once, so its connection is subscribed.
fn stage() -> (Stage, Client, Client) {
    let stage = Stage::new();
    let (a, b) = (Client::connect(&stage.url()).unwrap(), Client::connect(&stage.url()).unwrap());
    stage.await_caller_connection(&b);
    let held = a.lock("a").acquire().unwrap();
    let waiting = spawn_waiter(&b);
    eventually("its connection listens", || stage.caller_channels() == 1);
    assert!(!stage.is_waiter_subscribed_directly(), "the first wait is the engine's");
    hand_over(&held, waiting);
    (stage, a, b)
}

#[test]
fn the_second_wait_is_notified_only_on_the_callers_connection() {
    let (stage, a, b) = stage();
    for _ in 0..3 {
        let (held, waiting) = contended(&stage, &a, &b);
        assert!(stage.is_waiter_subscribed_directly());
        let (lease, calls) = stage.count_script_calls(|| {
            held.release().unwrap();
            waiting.join().unwrap().unwrap()
        });
        assert_eq!(calls, 1, "the message, not a poll");
        lease.check().unwrap();
        lease.release().unwrap();
    }
    assert!(stage.is_clean("a"));
}

#[test]
fn the_engine_goes_on_with_a_wait_whose_connection_breaks() {
    let (stage, a, b) = stage();
    let (held, waiting) = contended(&stage, &a, &b);
    assert!(stage.is_waiter_subscribed_directly());
    let connections: String = stage.query("CLIENT LIST TYPE pubsub");
    let id = |line: &str| line.split(['=', ' ']).nth(1).and_then(|id| id.parse::<u64>().ok());
    // The engines connected first, so the highest id is the caller's connection.
    let last = connections.lines().filter_map(id).max().unwrap();
    let _: u64 = stage.query(&format!("CLIENT KILL ID {last}"));
    eventually(
        "the engine waits in its place",
        || matches!(&stage.listeners()[..], [one] if !is_caller_id(one)),
    );
    hand_over(&held, waiting);
    eventually("nothing is left", || stage.is_clean("a"));
}

#[test]
fn every_connection_may_break_at_once() {
    let (stage, a, b) = stage();
    for _ in 0..5 {
        let (held, waiting) = contended(&stage, &a, &b);
        let _: u64 = stage.query("CLIENT KILL TYPE pubsub");
        let _: u64 = stage.query("CLIENT KILL TYPE normal");
        hand_over(&held, waiting);
    }
    eventually("nothing is left", || stage.is_clean("a"));
}

#[test]
fn an_acquire_on_a_listening_connection_that_the_server_closed_is_repeated() {
    let (stage, a, b) = stage();
    let held = a.lock("a").acquire().unwrap();
    let _: u64 = stage.query("CLIENT KILL TYPE pubsub");
    let waiting = spawn_waiter(&b);
    eventually("a waiter is queued", || stage.waiters("a") == 1);
    hand_over(&held, waiting);
    eventually("nothing is left", || stage.is_clean("a"));
}

#[test]
fn the_engine_ends_a_wait_that_it_does_not_listen_for() {
    if !has_own_engine() {
        return;
    }
    let (stage, a, b) = stage();
    // Another library's release sends no notification, so the engine gets the lock by polling.
    let _: () = stage.query("SET a foreign PX 60000 NX");
    let waiting = spawn_waiter(&b);
    eventually("a waiter is queued", || stage.waiters("a") == 1);
    assert!(stage.is_waiter_subscribed_directly());
    let _: u64 = stage.query("DEL a");
    waiting.join().unwrap().unwrap().release().unwrap();
    // The wait times out.
    let held = a.lock("a").acquire().unwrap();
    let late = b.lock("a").acquire_timeout(FAILING_WAIT).unwrap_err();
    assert_eq!(late.kind(), ErrorKind::AcquireTimeout);
    // The wait is interrupted.
    let stop = Arc::new(AtomicBool::new(false));
    let waiting = std::thread::spawn({
        let (lock, stop) = (b.lock("a"), stop.clone());
        move || lock.acquire_with(None, Some(&mut || stop.load(Ordering::Relaxed))).map(drop)
    });
    eventually("a waiter is queued", || stage.waiters("a") == 1);
    stop.store(true, Ordering::Relaxed);
    assert_eq!(waiting.join().unwrap().unwrap_err().kind(), ErrorKind::Cancelled);
    eventually("the queue is left", || stage.waiters("a") == 0);
    // The client is closed.
    let waiting = spawn_waiter(&b);
    eventually("a waiter is queued", || stage.waiters("a") == 1);
    b.close();
    assert_eq!(waiting.join().unwrap().unwrap_err().kind(), ErrorKind::Closed);
    held.release().unwrap();
    eventually("nothing is left", || stage.is_clean("a") && stage.caller_channels() == 0);
}

#[test]
fn only_a_few_waiting_threads_subscribe_and_all_are_served_in_order() {
    let (stage, a, b) = stage();
    for round in 0..3 {
        let held = a.lock("a").ttl(LONG_TTL).acquire().unwrap();
        let served = Arc::new(Mutex::new(Vec::new()));
        let most = Arc::new(AtomicU64::new(0));
        let threads: Vec<_> = (0..20)
            .map(|number| {
                let (lock, served, most) =
                    (b.lock("a").ttl(LONG_TTL), served.clone(), most.clone());
                let thread = std::thread::spawn(move || {
                    let lease = lock.acquire().unwrap();
                    assert_eq!(
                        most.fetch_add(1, Ordering::SeqCst),
                        0,
                        "[broken promise] two holders at once"
                    );
                    served.lock().unwrap().push(number);
                    most.fetch_sub(1, Ordering::SeqCst);
                    lease.release().unwrap();
                });
                eventually("a waiter is queued", || stage.waiters("a") == number + 1);
                thread
            })
            .collect();
        let own = stage.listeners().iter().filter(|client| is_caller_id(client)).count();
        assert!(own <= 4, "{own} in round {round}");
        assert!(round > 0 || own > 0, "the subscribed connection is not used");
        held.release().unwrap();
        for thread in threads {
            thread.join().unwrap();
        }
        assert_eq!(*served.lock().unwrap(), (0..20).collect::<Vec<u64>>());
    }
    assert!(stage.is_clean("a"));
}

#[test]
fn a_server_that_refuses_subscriptions_to_callers_is_served_by_the_engine() {
    let stage = Stage::new();
    let (a, b) = (Client::connect(&stage.url()).unwrap(), Client::connect(&stage.url()).unwrap());
    let channels: Vec<String> = stage.query("PUBSUB CHANNELS fl:c:*");
    assert_eq!(channels.len(), 3, "one of each, and one for all");
    let allowed: Vec<String> = channels.iter().map(|channel| format!("&{channel}")).collect();
    let _: () = stage.query(&format!("ACL SETUSER default resetchannels {}", allowed.join(" ")));
    for _ in 0..3 {
        let (held, waiting) = contended(&stage, &a, &b);
        assert!(!stage.is_waiter_subscribed_directly());
        hand_over(&held, waiting);
    }
    assert!(stage.is_clean("a"));
}

#[test]
fn after_its_first_wait_a_runtime_receives_grants_on_its_connection() {
    let stage = Stage::new();
    let url = stage.url();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let a = fencelock::Client::connect(&url).await.unwrap();
        let b = fencelock::Client::connect(&url).await.unwrap();
        for breaks in [false, true, false] {
            // The runtime's connection opens in the background, and subscribes after its first wait.
            let end = Instant::now() + HANG_LIMIT;
            let mut own = false;
            while !own {
                assert!(Instant::now() < end, "its connection does not listen");
                let held = a.lock("a").acquire().await.unwrap();
                let lock = b.lock("a");
                let waiting = tokio::spawn(async move { lock.acquire().await });
                eventually_async("a waiter is queued", async || stage.waiters("a") == 1).await;
                own = stage.is_waiter_subscribed_directly();
                if own && breaks {
                    let _: u64 = stage.query("CLIENT KILL TYPE pubsub");
                }
                held.release().await.unwrap();
                waiting.await.unwrap().unwrap().release().await.unwrap();
            }
        }
        a.close().await;
        b.close().await;
    });
    drop(runtime);
    eventually("nothing is left", || stage.is_clean("a") && stage.caller_channels() == 0);
}
