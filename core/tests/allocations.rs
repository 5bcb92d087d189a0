//! Counts the allocations of a pair: an uncontended acquire and its release. The bounds are the current
//! counts. If you save allocations, lower them here and in `docs/performance.md`.
#![expect(unsafe_code, reason = "an allocator has no safe interface")]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicU64, Ordering};

use fencelock::{Client, blocking};
use fencelock_testserver::TestServer;

/// Counts the allocations of all threads, including the engine's.
struct Counting;

static COUNT: AtomicU64 = AtomicU64::new(0);
static BYTES: AtomicU64 = AtomicU64::new(0);

fn count(size: usize) {
    COUNT.fetch_add(1, Ordering::Relaxed);
    BYTES.fetch_add(size as u64, Ordering::Relaxed);
}

// SAFETY: each method forwards its arguments unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract of `GlobalAlloc::dealloc`.
        unsafe { System.dealloc(at, layout) }
    }

    unsafe fn realloc(&self, at: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::realloc`.
        unsafe { System.realloc(at, layout, size) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Enough pairs that the allocations of the engine's timers are negligible.
const PAIRS: u64 = 1000;

/// Allocations and bytes so far.
fn totals() -> [u64; 2] {
    [&COUNT, &BYTES].map(|counter| counter.load(Ordering::Relaxed))
}

/// Average allocations and bytes per pair since `before`.
fn average_since(before: [u64; 2]) -> [u64; 2] {
    let after = totals();
    [0, 1].map(|which| (after[which] - before[which]) / PAIRS)
}

fn blocking_pair(url: &str) -> [u64; 2] {
    let lock = blocking::Client::connect(url).unwrap().lock("a");
    let pair = || lock.acquire().unwrap().release().unwrap();
    pair();
    let before = totals();
    (0..PAIRS).for_each(|_| pair());
    average_since(before)
}

async fn async_pair(url: &str) -> [u64; 2] {
    let lock = Client::connect(url).await.unwrap().lock("a");
    let pair = async || lock.acquire().await.unwrap().release().await.unwrap();
    pair().await;
    let before = totals();
    for _ in 0..PAIRS {
        pair().await;
    }
    average_since(before)
}

// This file has only one test, as the allocations of a parallel test would be counted too.
#[test]
fn a_pair_allocates_little() {
    let server = TestServer::start();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let found = [blocking_pair(&server.url()), runtime.block_on(async_pair(&server.url()))];
    // Count and bytes, blocking and async.
    let bounds = [[10, 1666], [21, 3930]];
    let within = |(found, bound): (&u64, &u64)| found <= bound;
    let all = found.as_flattened().iter().zip(bounds.as_flattened()).all(within);
    assert!(all, "{found:?}, and {bounds:?} is allowed");
}
