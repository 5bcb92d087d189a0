//! An acquire that is dropped, at any moment, leaves nothing behind.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use fencelock::Client;

use crate::common::{HANG_LIMIT, LONG_TTL, Stage, eventually, patient};

/// Drops the inner future after the given number of polls.
struct DropAfter<F>(Option<F>, usize);

impl<F: Future + Unpin> Future for DropAfter<F> {
    /// The future's output, if it completed before the drop.
    type Output = Option<F::Output>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if self.1 == 0 {
            self.0 = None;
            return Poll::Ready(None);
        }
        self.1 -= 1;
        let Some(future) = self.0.as_mut() else { return Poll::Ready(None) };
        match Pin::new(future).poll(cx) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending if self.1 == 0 => {
                self.0 = None;
                Poll::Ready(None)
            }
            Poll::Pending => Poll::Pending,
        }
    }
}

/// A lock whose lease would not end by itself within the test.
fn lock(client: &Client) -> fencelock::Lock {
    client.lock("a").ttl(LONG_TTL)
}

/// Waits until the lock has no holder and no waiters.
fn await_clean(stage: &Stage, name: &str) {
    eventually("nothing is left", || stage.is_clean(name));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropping_an_acquire_of_a_free_lock_at_any_await_leaves_it_free() {
    let stage = Stage::new();
    for fresh in [true, false] {
        for polls in 0..12 {
            let client = Client::connect(&stage.url()).await.unwrap();
            if !fresh {
                client.lock("warm").acquire().await.unwrap().release().await.unwrap();
            }
            let acquire = lock(&client).acquire();
            let outcome = DropAfter(Some(acquire), polls).await;
            drop(outcome.transpose().unwrap());
            await_clean(&stage, "a");
            // The lock is usable: no request in flight acquires or releases it.
            let lease = lock(&client).acquire().await.unwrap();
            assert!(lease.is_held());
            lease.release().await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropping_an_acquire_before_its_reply_leaves_the_lock_free() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).await.unwrap();
    lock(&client).acquire().await.unwrap().release().await.unwrap();
    let before = stage.script_calls();
    stage.server.pause();
    let acquire = lock(&client).acquire();
    assert!(tokio::time::timeout(Duration::from_millis(100), acquire).await.is_err());
    stage.server.resume();
    eventually("the acquire was carried out", || stage.script_calls() > before);
    await_clean(&stage, "a");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropping_an_acquire_of_a_held_lock_at_any_await_leaves_the_queue() {
    let stage = Stage::new();
    let holder = Client::connect(&stage.url()).await.unwrap();
    for polls in 0..8 {
        let held = lock(&holder).acquire().await.unwrap();
        let client = Client::connect(&stage.url()).await.unwrap();
        let acquire = lock(&client).acquire();
        let dropping = DropAfter(Some(acquire), polls);
        let outcome = tokio::time::timeout(Duration::from_millis(300), dropping).await;
        assert!(!matches!(outcome, Ok(Some(_))), "it was held by another");
        eventually("the queue is left", || stage.waiters("a") == 0);
        assert!(held.is_held());
        held.release().await.unwrap();
        await_clean(&stage, "a");
    }
}

/// Whether `command` was the last command of a caller's connection. The engine's has a subscription.
fn ran_on_caller_connection(stage: &Stage, command: &str) -> bool {
    stage.connections_that_ran(command).iter().any(|line| line.contains(" sub=0 "))
}

#[tokio::test]
async fn a_dropped_acquire_is_cancelled_on_its_own_connection() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).await.unwrap();
    // The engine sends the requests until the runtime's own connection is open.
    let opening = async {
        while !ran_on_caller_connection(&stage, "evalsha") {
            client.lock("warm").acquire().await.unwrap().release().await.unwrap();
        }
    };
    tokio::time::timeout(HANG_LIMIT, opening).await.unwrap();
    stage.server.pause();
    let mut acquire = lock(&client).acquire();
    let mut nobody = Context::from_waker(Waker::noop());
    assert!(Pin::new(&mut acquire).poll(&mut nobody).is_pending());
    drop(acquire);
    stage.server.resume();
    eventually("it was granted, and is free", || {
        stage.query::<u64>("EXISTS {a}:fl:f") == 1 && stage.is_clean("a")
    });
    // On another connection, the cancel could have overtaken the acquire.
    assert!(ran_on_caller_connection(&stage, "eval"));
}

/// The grant arrives, but the future is dropped before it is polled again.
#[tokio::test]
async fn a_grant_whose_future_is_dropped_is_released() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).await.unwrap();
    let other = client.lock("other");
    other.acquire().await.unwrap().release().await.unwrap();
    for waits in [true, false] {
        let (lock, polls) = (lock(&client), Waker::noop());
        let mut acquire: Pin<Box<dyn Future<Output = bool>>> = if waits {
            Box::pin(async { lock.acquire().await.is_ok() })
        } else {
            Box::pin(async { lock.try_acquire().await.is_ok() })
        };
        // Otherwise the engine could receive the grant before the first poll returns.
        stage.server.pause();
        assert!(acquire.as_mut().poll(&mut Context::from_waker(polls)).is_pending());
        stage.server.resume();
        // Replies arrive in order, so the first acquire's reply is there once these calls return.
        other.acquire().await.unwrap().release().await.unwrap();
        eventually("it was granted", || !stage.is_clean("a"));
        drop(acquire);
        await_clean(&stage, "a");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drops_that_race_grants_lose_nothing() {
    let stage = Stage::new();
    let inside = Arc::new(AtomicUsize::new(0));
    let mut tasks = Vec::new();
    for number in 0..8_u64 {
        let client = Client::connect(&stage.url()).await.unwrap();
        let inside = inside.clone();
        tasks.push(tokio::spawn(async move {
            let mut held = 0;
            for round in 0..=150_u64 {
                let brief = Duration::from_micros((number * 397 + round * 193) % 4000);
                // The last round shows that no dropped acquire blocks the lock.
                let timeout = if round == 150 { HANG_LIMIT } else { brief };
                let acquire = lock(&client).acquire();
                let Ok(lease) = tokio::time::timeout(timeout, acquire).await else { continue };
                let lease = lease.unwrap();
                assert_eq!(
                    inside.fetch_add(1, Ordering::SeqCst),
                    0,
                    "[broken promise] two holders at once"
                );
                tokio::task::yield_now().await;
                inside.fetch_sub(1, Ordering::SeqCst);
                held += 1;
                lease.release().await.unwrap();
            }
            held
        }));
    }
    let mut held = 0;
    for task in tasks {
        held += task.await.unwrap();
    }
    assert!(held > 0, "nobody got the lock at all");
    await_clean(&stage, "a");
}

#[test]
fn a_runtime_that_ends_leaves_nothing() {
    let stage = Stage::new();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = runtime.block_on(Client::connect(&stage.url())).unwrap();
    let lease = runtime.block_on(client.lock("held").acquire()).unwrap();
    stage.server.pause();
    runtime.spawn(lock(&client).acquire());
    // The runtime and its connection end while the acquire is in flight.
    runtime.shutdown_timeout(Duration::from_secs(1));
    stage.server.resume();
    await_clean(&stage, "a");
    assert!(lease.is_held(), "leases are kept by the engine");
    let other = tokio::runtime::Runtime::new().unwrap();
    other.block_on(lease.release()).unwrap();
    await_clean(&stage, "held");
}

/// A cancel whose script the server lacks would run after the lookup of the holder.
#[test]
fn the_first_timeout_on_a_server_does_not_count_itself_as_a_waiter() {
    let stage = Stage::new();
    let client = fencelock::blocking::Client::connect_with(&stage.url(), patient()).unwrap();
    stage.query::<()>("SET taken x");
    let error = client.lock("taken").acquire_timeout(Duration::from_millis(200)).unwrap_err();
    assert!(!error.to_string().contains("1 waiter"), "{error}");
    assert!(!stage.query::<String>("INFO errorstats").contains("NOSCRIPT"));
}
