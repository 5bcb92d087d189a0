//! Acquire, renew and release with the async API. The conformance suite tests what all languages
//! share; these tests cover what is specific to Rust, or quickest to check here.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::{Duration, Instant};

use fencelock::{Client, ClientOptions, ErrorKind, Lease, LossReason};

use crate::common::{FAILING_WAIT, LONG_TTL, RENEWED_TTL, Stage, eventually, eventually_async};

async fn client(stage: &Stage) -> Client {
    Client::connect(&stage.url()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_leaves_no_keys_and_fences_grow() {
    let stage = Stage::new();
    let client = client(&stage).await;
    let lock = client.lock("a").ttl(LONG_TTL);
    let first = lock.acquire().await.unwrap();
    assert!(first.is_held() && first.remaining() > LONG_TTL / 2);
    assert!(lock.try_acquire().await.unwrap().is_none());
    let fence = first.fence();
    first.release().await.unwrap();
    assert!(stage.is_clean("a"));
    let second = lock.try_acquire().await.unwrap().unwrap();
    assert!(second.fence() > fence);
    second.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_gets_the_lock_from_the_release() {
    let stage = Stage::new();
    let (a, b) = (client(&stage).await, client(&stage).await);
    let held = a.lock("a").acquire().await.unwrap();
    let fence = held.fence();
    let lock = b.lock("a");
    let waiting = tokio::spawn(async move { lock.acquire().await });
    eventually("a waiter is queued", || stage.waiters("a") == 1);
    held.release().await.unwrap();
    let lease = waiting.await.unwrap().unwrap();
    assert!(lease.is_held() && lease.fence() > fence);
    assert_eq!(stage.waiters("a"), 0);
    lease.release().await.unwrap();
    assert!(stage.is_clean("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewals_are_batched_and_a_lost_lease_does_not_affect_the_others() {
    let stage = Stage::new();
    let client = client(&stage).await;
    let ttl = Duration::from_secs(6);
    // Acquire concurrently. Otherwise, on a slow machine, the renewals would not be due together.
    let acquiring = (0..450).map(|number| {
        let lock = client.lock(format!("l{number}")).ttl(ttl);
        tokio::spawn(async move { lock.acquire().await })
    });
    let acquiring: Vec<_> = acquiring.collect();
    let mut leases = Vec::new();
    for lease in acquiring {
        leases.push(lease.await.unwrap().unwrap());
    }
    stage.query::<u64>("DEL l7");
    stage.query::<u64>("DEL l8");
    stage.query::<u64>("RPUSH l8 not-a-lock");
    let before = stage.script_calls();
    assert_eq!(leases[7].lost().await, LossReason::Refused);
    // After the error, the lease lasts until its deadline. By then the others were renewed twice.
    assert_eq!(leases[8].lost().await, LossReason::Expired);
    let lost: Vec<&str> = leases.iter().filter(|lease| !lease.is_held()).map(Lease::name).collect();
    assert_eq!(lost, ["l7", "l8"]);
    // About 900 renewals in batches, plus a retry every 0.3 s for the one that fails.
    let calls = stage.script_calls() - before;
    assert!(calls < 200, "{calls} calls");
}

/// Requests that tasks start while other tasks are ready to run share one write.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn requests_of_many_tasks_are_sent_together() {
    let stage = Stage::new();
    let client = client(&stage).await;
    let reads = || {
        let stats = stage.query::<String>("INFO stats");
        let reads = stats.lines().find_map(|line| line.strip_prefix("total_reads_processed:"));
        reads.unwrap().parse::<u64>().unwrap()
    };
    let before = reads();
    let tasks: Vec<_> = (0..100)
        .map(|number| {
            let lock = client.lock(format!("t{number}"));
            tokio::spawn(async move {
                for _ in 0..10 {
                    lock.acquire().await.unwrap().release().await.unwrap();
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    let reads = reads() - before;
    // The tasks have sent 2,000 requests.
    assert!(reads < 500, "{reads} reads");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_tasks_of_one_client_take_turns() {
    let stage = Stage::new();
    let client = client(&stage).await;
    let counter = std::sync::Arc::new(std::sync::atomic::AtomicU64::new(0));
    let tasks: Vec<_> = (0..50)
        .map(|_| {
            let (lock, counter) = (client.lock("a"), counter.clone());
            tokio::spawn(async move {
                let lease = lock.acquire().await.unwrap();
                let seen = counter.load(std::sync::atomic::Ordering::SeqCst);
                tokio::task::yield_now().await;
                counter.store(seen + 1, std::sync::atomic::Ordering::SeqCst);
                lease.release().await.unwrap();
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    assert_eq!(counter.load(std::sync::atomic::Ordering::SeqCst), 50);
    assert!(stage.is_clean("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_timed_out_acquire_fails_and_leaves_the_queue() {
    let stage = Stage::new();
    let (a, b) = (client(&stage).await, client(&stage).await);
    let held = a.lock("a").acquire().await.unwrap();
    let error = b.lock("a").acquire().timeout(FAILING_WAIT).await.unwrap_err();
    assert_eq!((error.kind(), error.lock()), (ErrorKind::AcquireTimeout, Some("a")));
    eventually("the queue is empty", || stage.waiters("a") == 0);
    let error = b.lock("a").acquire().timeout(Duration::ZERO).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::AcquireTimeout);
    assert!(held.is_held());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_is_renewed_past_its_ttl() {
    let stage = Stage::new();
    let client = client(&stage).await;
    let lease = client.lock("a").ttl(RENEWED_TTL).acquire().await.unwrap();
    let lost = tokio::time::timeout(RENEWED_TTL, lease.lost()).await;
    assert!(lost.is_err() && lease.is_held());
    lease.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_renewal_a_lease_expires_before_the_servers_copy() {
    let stage = Stage::new();
    let client = client(&stage).await;
    let lock = client.lock("a").ttl(Duration::from_millis(400)).renew(false);
    let lease = lock.acquire().await.unwrap();
    assert_eq!(lease.lost().await, LossReason::Expired);
    assert!(!lease.is_held());
    assert_eq!(lease.remaining(), Duration::ZERO);
    assert_eq!(lease.check().unwrap_err().loss(), Some(LossReason::Expired));
    let error = lease.release().await.unwrap_err();
    assert_eq!((error.kind(), error.loss()), (ErrorKind::Lost, Some(LossReason::Expired)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn max_hold_ends_a_lease_that_is_renewed() {
    let stage = Stage::new();
    let client = client(&stage).await;
    let lock = client.lock("a").ttl(RENEWED_TTL).max_hold(RENEWED_TTL);
    let lease = lock.acquire().await.unwrap();
    assert_eq!(lease.lost().await, LossReason::MaxHold);
    assert_eq!(lease.release().await.unwrap_err().loss(), Some(LossReason::MaxHold));
    let lock = client.lock("b").ttl(LONG_TTL).max_hold(Duration::from_millis(100));
    let lease = lock.acquire().await.unwrap();
    lease.lost().await;
    lease.release().await.unwrap_err();
    eventually("releasing what was lost gives it back early", || stage.is_clean("b"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_key_is_noticed_by_the_renewal() {
    let stage = Stage::new();
    let client = client(&stage).await;
    let lease = client.lock("a").ttl(RENEWED_TTL).acquire().await.unwrap();
    let _: u64 = stage.query("DEL a");
    assert_eq!(lease.lost().await, LossReason::Refused);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_guarded_future_ends_with_the_lease() {
    let stage = Stage::new();
    let client = client(&stage).await;
    let lock = client.lock("a").ttl(LONG_TTL);
    let lease = lock.acquire().await.unwrap();
    assert_eq!(lease.guard(async { 7 }).await.unwrap(), 7);
    let work = async {
        client.force_release("a").await.unwrap();
        std::future::pending::<()>().await;
    };
    let error = lease.guard(work).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_lease_is_released() {
    let stage = Stage::new();
    let client = client(&stage).await;
    drop(client.lock("a").ttl(LONG_TTL).acquire().await.unwrap());
    eventually("the lock is free", || stage.is_clean("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_abandoned_lease_lapses_and_is_not_released() {
    let stage = Stage::new();
    let client = client(&stage).await;
    let lease = client.lock("a").ttl(RENEWED_TTL).acquire().await.unwrap();
    lease.abandon();
    assert!(!lease.is_held());
    drop(lease);
    assert_eq!(stage.query::<u64>("EXISTS a"), 1);
    eventually("the lease lapses", || stage.is_clean("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewing_by_hand_gives_the_full_ttl() {
    let stage = Stage::new();
    let client = client(&stage).await;
    let lock = client.lock("a").ttl(LONG_TTL).renew(false);
    let lease = lock.acquire().await.unwrap();
    // The clock is read so that a stall can only make the gain look greater.
    let old_end = Instant::now() + lease.remaining();
    let pause = Duration::from_millis(300);
    tokio::time::sleep(pause).await;
    lease.renew().await.unwrap();
    let remaining = lease.remaining();
    assert!(Instant::now() + remaining > old_end + pause / 2);
    let _: u64 = stage.query("DEL a");
    assert_eq!(lease.renew().await.unwrap_err().loss(), Some(LossReason::Refused));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inspect_shows_holder_and_waiters_but_no_token() {
    let stage = Stage::new();
    let client = client(&stage).await;
    let free = client.inspect("a").await.unwrap();
    assert!(free.holders.is_empty() && free.holder.is_none());
    let lease = client.lock("a").label("job 7").acquire().await.unwrap();
    let token: String = stage.query("GET a");
    let seen = client.inspect("a").await.unwrap();
    let [holder] = &seen.holders[..] else { panic!("{seen:?}") };
    assert_eq!(seen.holder.as_ref(), Some(holder));
    assert_eq!((holder.fence, holder.label.as_str()), (Some(lease.fence()), "job 7"));
    assert!(!holder.foreign && holder.ttl == Some(Duration::from_secs(10)));
    assert!(!format!("{seen:?} {lease:?} {client:?}").contains(&token[4..]));
    lease.release().await.unwrap();
    let _: () = stage.query("SET a foreign PX 60000");
    let seen = client.inspect("a").await.unwrap();
    assert!(seen.holders.len() == 1 && seen.holders[0].foreign && seen.holders[0].fence.is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prefixes_keep_clients_apart() {
    let stage = Stage::new();
    let one = Client::connect(&format!("{}?prefix=one:", stage.url())).await.unwrap();
    let options = ClientOptions::new().prefix("two:");
    let two = Client::connect_with(&stage.url(), options).await.unwrap();
    let a = one.lock("a").acquire().await.unwrap();
    let b = two.lock("a").acquire().await.unwrap();
    assert_eq!(stage.query::<u64>("EXISTS one:a two:a"), 2);
    let waiting = tokio::spawn({
        let lock = two.lock("a");
        async move { lock.acquire().await }
    });
    eventually("a waiter is queued", || stage.waiters("two:a") == 1);
    b.release().await.unwrap();
    assert!(waiting.await.unwrap().unwrap().is_held(), "messages name the key with its prefix");
    assert!(a.is_held());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closing_releases_and_ends_waits() {
    let stage = Stage::new();
    let (a, b) = (client(&stage).await, client(&stage).await);
    let held = a.lock("a").acquire().await.unwrap();
    let own = b.lock("own").acquire().await.unwrap();
    let waiting = tokio::spawn({
        let lock = b.lock("a");
        async move { lock.acquire().await }
    });
    eventually("a waiter is queued", || stage.waiters("a") == 1);
    b.close().await;
    assert_eq!(waiting.await.unwrap().unwrap_err().kind(), ErrorKind::Closed);
    assert_eq!(own.loss(), Some(LossReason::Closed));
    assert!(stage.is_clean("own"));
    assert_eq!(stage.waiters("a"), 0);
    assert_eq!(b.lock("b").acquire().await.unwrap_err().kind(), ErrorKind::Closed);
    b.close().await;
    assert!(held.is_held());
}

#[tokio::test]
async fn after_a_drop_the_lock_is_free_for_the_next_request() {
    let stage = Stage::new();
    let client = client(&stage).await;
    let lock = client.lock("a").ttl(LONG_TTL);
    for round in 0..100 {
        let lease = lock.try_acquire().await.unwrap();
        assert!(lease.is_some(), "round {round}");
    }
    eventually("the last is free, too", || stage.is_clean("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_graceful_close_lets_holders_finish_and_refuses_new_acquires() {
    let stage = Stage::new();
    let (client, other) = (client(&stage).await, client(&stage).await);
    let held = other.lock("a").acquire().await.unwrap();
    let waiting = tokio::spawn({
        let lock = client.lock("a");
        async move { lock.acquire().await }
    });
    eventually("a waiter is queued", || stage.waiters("a") == 1);
    let ttl = RENEWED_TTL;
    let working = client.lock("work").ttl(ttl).acquire().await.unwrap();
    let closing = tokio::spawn({
        let client = client.clone();
        async move { client.close_within(Duration::MAX).await }
    });
    assert_eq!(waiting.await.unwrap().unwrap_err().kind(), ErrorKind::Closed);
    assert_eq!(client.lock("b").acquire().await.unwrap_err().kind(), ErrorKind::Closed);
    tokio::time::sleep(ttl).await;
    working.check().expect("it is renewed");
    assert!(!closing.is_finished());
    working.release().await.unwrap();
    closing.await.unwrap();
    assert!(stage.is_clean("work"));
    assert!(held.is_held());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_are_released_when_the_grace_period_ends_or_is_cut_short() {
    let stage = Stage::new();
    for cut_short in [false, true] {
        let client = client(&stage).await;
        let lease = client.lock("a").acquire().await.unwrap();
        let grace = Duration::from_millis(if cut_short { 1_000_000 } else { 50 });
        let closing = tokio::spawn({
            let client = client.clone();
            async move { client.close_within(grace).await }
        });
        if cut_short {
            let refused = async || client.lock("b").try_acquire().await.is_err();
            eventually_async("the close has begun", refused).await;
            client.close().await;
        }
        closing.await.unwrap();
        assert_eq!(lease.loss(), Some(LossReason::Closed));
        assert!(stage.is_clean("a"));
    }
}

#[test]
fn the_async_api_works_outside_tokio() {
    let stage = Stage::new();
    let wait = |future: std::pin::Pin<Box<dyn Future<Output = ()>>>| {
        futures_executor::block_on(future);
    };
    let url = stage.url();
    wait(Box::pin(async move {
        let client = Client::connect(&url).await.unwrap();
        let lease = client.lock("a").acquire().await.unwrap();
        assert!(client.lock("a").try_acquire().await.unwrap().is_none());
        lease.renew().await.unwrap();
        lease.release().await.unwrap();
        client.close().await;
    }));
    assert!(stage.is_clean("a"));
}
