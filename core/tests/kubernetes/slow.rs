//! Tests that wait for leases to run out.

use std::time::{Duration, Instant};

use fencelock::ErrorKind;

use crate::{HANG_LIMIT, connect, enqueue, eventually, fill_queue, lock, namespace};

/// The default of client-go.
const DURATION: Duration = Duration::from_secs(15);

#[test]
fn neither_we_nor_kube_scheduler_take_the_others_lock() {
    let namespace = namespace();
    let (cluster, client) = (namespace.cluster, connect(&namespace.url()));
    let ours = client.lock("shared").ttl(DURATION).acquire().unwrap();
    let identity = namespace.holder("shared");
    let options = ["--leader-elect-retry-period=500ms"];
    let mut scheduler = cluster.start_scheduler(&namespace.name, "shared", &options);
    eventually("the scheduler campaigns", || {
        cluster.log("kube-scheduler").contains("acquire leader lease")
    });
    let end = Instant::now() + DURATION * 4 / 3;
    eventually("we have held the lock for longer than one lease", || {
        assert!(ours.is_held() && namespace.holder("shared") == identity);
        Instant::now() > end
    });

    ours.release().unwrap();
    let holder = || client.inspect("shared").unwrap().holder;
    eventually("the scheduler leads", || holder().is_some_and(|holder| holder.foreign));
    let theirs = namespace.holder("shared");
    let error = lock(&client, "shared").acquire_timeout(DURATION * 2).unwrap_err();
    assert_eq!((error.kind(), namespace.holder("shared")), (ErrorKind::AcquireTimeout, theirs));

    eventually("the queue is empty", || namespace.waiters("shared").is_empty());
    let waiting = enqueue(&namespace, lock(&client, "shared"), 1);
    assert!(scheduler.try_wait().unwrap().is_none(), "{}", cluster.log("kube-scheduler"));
    let killed = Instant::now();
    scheduler.kill().unwrap();
    scheduler.wait().unwrap();
    assert!(waiting.join().unwrap().fence() > ours.fence());
    assert!(killed.elapsed() > DURATION * 2 / 3, "its lease was cut short");
}

#[test]
fn single_attempts_of_new_clients_get_a_dead_holders_lock() {
    let namespace = namespace();
    let begun = Instant::now();
    let dead = connect(&namespace.url()).lock("a").ttl(Duration::from_secs(3)).renew(false);
    dead.acquire_timeout(HANG_LIMIT).unwrap().abandon();
    eventually("a new client gets the lock", || {
        std::thread::sleep(Duration::from_millis(300));
        lock(&connect(&namespace.url()), "a").try_acquire().unwrap().is_some()
    });
    assert!(begun.elapsed() > Duration::from_secs(3 + 9));
}

#[test]
fn a_waiter_that_has_watched_a_dead_holder_for_longer_passes_no_earlier_one() {
    let namespace = namespace();
    let dead = connect(&namespace.url()).lock("a").ttl(Duration::from_secs(8)).renew(false);
    dead.acquire_timeout(HANG_LIMIT).unwrap().abandon();
    let watcher = connect(&namespace.url());
    assert!(lock(&watcher, "a").try_acquire().unwrap().is_none());
    // Longer than the grace that the second waiter leaves to the first.
    std::thread::sleep(Duration::from_secs(3));
    let _first = enqueue(&namespace, lock(&connect(&namespace.url()), "a").label("first"), 1);
    let _second = enqueue(&namespace, lock(&watcher, "a").label("second"), 2);
    let label = || watcher.inspect("a").unwrap().holders.pop().map(|holder| holder.label);
    eventually("a waiter has the lock", || matches!(label().as_deref(), Some("first" | "second")));
    assert_eq!(label().unwrap(), "first");
}

#[test]
fn a_queue_that_is_full_again_rejects_new_waiters() {
    let namespace = namespace();
    let client = connect(&namespace.url());
    let _lease = lock(&client, "a").acquire().unwrap();
    let wait = || {
        fill_queue(&namespace, "a");
        // A new client reads the Lease. One that watches it may not have seen the full queue yet.
        lock(&connect(&namespace.url()), "a").acquire_timeout(Duration::from_secs(5)).unwrap_err()
    };
    assert_eq!(wait().kind(), ErrorKind::AcquireTimeout);
    let error = wait();
    assert!(error.to_string().contains("200 waiters"), "{error}");
}
