//! Locks on a real API server of Kubernetes, with a namespace for each test.
//!
//! The tests in `slow` wait for leases to run out, so only `make test-kubernetes` runs them. The
//! others depend on no time limit that a busy machine could miss.
#![cfg(all(unix, feature = "kubernetes"))]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod faults;
mod kubelet;
mod locks;
mod manual;
mod released;
mod slow;
mod watches;
mod workloads;

use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use fencelock::ClientOptions;
use fencelock::blocking::{Client, Lease, Lock};
use fencelock_testserver::report::HANG_LIMIT;
use fencelock_testserver::{TestKubernetes, TestNamespace};
use serde_json::{Map, Value, json};

/// A TTL that outlasts every test.
const TTL: Duration = Duration::from_secs(3600);

fn namespace() -> TestNamespace<'static> {
    TestKubernetes::shared().namespace()
}

fn options() -> ClientOptions {
    ClientOptions::new().connect_timeout(HANG_LIMIT).response_timeout(HANG_LIMIT)
}

fn connect(url: &str) -> Client {
    Client::connect_with(url, options()).unwrap()
}

fn lock(client: &Client, name: &str) -> Lock {
    client.lock(name).ttl(TTL)
}

fn eventually(what: &str, mut is: impl FnMut() -> bool) {
    let end = Instant::now() + HANG_LIMIT;
    while !is() {
        assert!(Instant::now() < end, "timed out waiting until: {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

/// Begins to acquire a lock, and returns once its queue has `length` waiters.
fn enqueue(namespace: &TestNamespace<'_>, lock: Lock, length: usize) -> JoinHandle<Lease> {
    let name = lock.name().to_owned();
    let waiting = thread::spawn(move || lock.acquire_timeout(HANG_LIMIT).unwrap());
    eventually("the waiter has joined", || namespace.waiters(&name).len() == length);
    waiting
}

/// Adds as many dead waiters as a queue can have.
fn fill_queue(namespace: &TestNamespace<'_>, lease: &str) {
    let waiter = |number| (format!("waiter.fencelock/dead-{number}"), json!("1"));
    let dead: Map<_, _> = (0..200).map(waiter).collect();
    namespace.patch(lease, &json!({"metadata": {"annotations": dead}}));
}

/// Makes the server's stamps say that a Lease was last changed years ago.
fn backdate(namespace: &TestNamespace<'_>, lease: &str) {
    let count = namespace.lease(lease)["metadata"]["managedFields"].as_array().unwrap().len();
    let step = |at, field, value: &str| json!({"op": "add", "path": format!("/metadata/managedFields/{at}/{field}"), "value": value});
    // The server drops a write that changes only the times.
    let steps =
        |at| [step(at, "time", "2020-01-01T00:00:00Z"), step(at, "manager", &format!("old-{at}"))];
    namespace.patch(lease, &(0..count).flat_map(steps).collect::<Value>());
}
