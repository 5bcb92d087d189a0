//! Counts the allocations of a pair: an uncontended acquire and its release. The bounds are the current
//! counts. If you save allocations, lower them here and in `bench/results/other.md`.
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

/// The median of this many pairs leaves out the engine's timers, and the pairs that ran while a
/// connection was still opening.
const PAIRS: usize = 1000;

/// Allocations and bytes so far.
fn totals() -> [u64; 2] {
    [&COUNT, &BYTES].map(|counter| counter.load(Ordering::Relaxed))
}

/// Returns the median allocations and bytes of a pair, given the totals after each.
fn median(totals: &[[u64; 2]]) -> [u64; 2] {
    [0, 1].map(|which| {
        let mut steps: Vec<_> =
            totals.windows(2).map(|two| two[1][which] - two[0][which]).collect();
        steps.sort_unstable();
        steps[steps.len() / 2]
    })
}

fn blocking_pair(url: &str) -> [u64; 2] {
    let lock = blocking::Client::connect(url).unwrap().lock("a");
    let mut after_each = Vec::with_capacity(PAIRS);
    for _ in 0..PAIRS {
        lock.acquire().unwrap().release().unwrap();
        after_each.push(totals());
    }
    median(&after_each)
}

async fn async_pair(url: &str) -> [u64; 2] {
    let lock = Client::connect(url).await.unwrap().lock("a");
    let mut after_each = Vec::with_capacity(PAIRS);
    for _ in 0..PAIRS {
        lock.acquire().await.unwrap().release().await.unwrap();
        after_each.push(totals());
    }
    median(&after_each)
}

// This file has only one test, as the allocations of a parallel test would be counted too.
#[test]
fn a_pair_allocates_little() {
    let server = TestServer::start();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let found = [blocking_pair(&server.url()), runtime.block_on(async_pair(&server.url()))];
    // Count and bytes, blocking and async.
    let bounds = [[7, 1560], [10, 2200]];
    let within = |(found, bound): (&u64, &u64)| found <= bound;
    let all = found.as_flattened().iter().zip(bounds.as_flattened()).all(within);
    assert!(all, "{found:?}, and {bounds:?} is allowed");
}
