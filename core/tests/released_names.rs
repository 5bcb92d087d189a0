//! Checks that released names leave nothing in a client's memory, nor on a `ZooKeeper` server.
//! Each test runs alone, as the allocations of a parallel test would be counted too.
#![expect(unsafe_code, reason = "an allocator has no safe interface")]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod common;

use std::alloc::{GlobalAlloc, Layout, System};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use fencelock::blocking::Client;
use fencelock_testserver::{TestEnsemble, TestPostgres};

use crate::common::{HANG_LIMIT, eventually, is_alone};

/// Counts the bytes that all threads have allocated and not freed.
struct Counting;

static LIVE_BYTES: AtomicUsize = AtomicUsize::new(0);

// SAFETY: each method forwards its arguments unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        LIVE_BYTES.fetch_add(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        LIVE_BYTES.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::dealloc`.
        unsafe { System.dealloc(at, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

const WARM_UP: usize = 20;
const NAMES: usize = 120;
/// Names are long, so that a map of them outweighs the buffers that grow by chance.
const NAME_BYTES: usize = 500;

/// Locks each name once, taking turns among the kinds of locks. Some names also get a waiter.
fn lock_each(client: &Client, numbers: Range<usize>) {
    for number in numbers {
        let lock = client.lock(format!("{number:0NAME_BYTES$}"));
        match number % 4 {
            0 => lock.acquire().unwrap().release().unwrap(),
            1 => lock.shared(true).acquire().unwrap().release().unwrap(),
            2 => drop(lock.slots(2).acquire().unwrap()),
            _ => std::thread::scope(|scope| {
                let lease = lock.acquire().unwrap();
                scope.spawn(|| lock.acquire().unwrap().release().unwrap());
                eventually("a caller waits", || client.inspect(lease.name()).unwrap().waiters == 1);
                lease.release().unwrap();
            }),
        }
    }
}

fn assert_memory_stays(url: &str) {
    let client = Client::connect(url).unwrap();
    lock_each(&client, 0..WARM_UP);
    // The limit is what the bare names of one kind would take; a map of them takes more. It has to
    // allow for the tables of waits, which keep the capacity of their busiest moment.
    let limit = LIVE_BYTES.load(Ordering::Relaxed) + NAMES / 4 * NAME_BYTES;
    lock_each(&client, WARM_UP..WARM_UP + NAMES);
    // Some clean-up follows a release in the background, up to a TTL of 10 s later.
    let give_up = Instant::now() + HANG_LIMIT;
    while let Some(excess) = LIVE_BYTES.load(Ordering::Relaxed).checked_sub(limit) {
        assert!(Instant::now() < give_up, "{url} keeps {excess} bytes above the limit");
        std::thread::sleep(Duration::from_millis(10));
    }
    client.close();
}

fn count_nodes(ensemble: &TestEnsemble) -> usize {
    let mut server = TcpStream::connect(("127.0.0.1", ensemble.port(0))).unwrap();
    server.write_all(b"srvr").unwrap();
    let mut report = String::new();
    server.read_to_string(&mut report).unwrap();
    report.lines().find_map(|line| line.strip_prefix("Node count: ")).unwrap().parse().unwrap()
}

#[test]
fn nothing_stays_without_a_server() {
    if !is_alone("nothing_stays_without_a_server") {
        return;
    }
    assert_memory_stays("memory:");
    let folder = std::env::temp_dir().join(format!("fl-names-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    assert_memory_stays(&format!("file:{}/locks.db", folder.display()));
    std::fs::remove_dir_all(folder).unwrap();
}

#[test]
fn nothing_stays_in_a_client_of_postgres() {
    if is_alone("nothing_stays_in_a_client_of_postgres") {
        assert_memory_stays(&TestPostgres::start().url());
    }
}

#[test]
fn nothing_stays_on_zookeeper_or_in_its_client() {
    if !is_alone("nothing_stays_on_zookeeper_or_in_its_client") {
        return;
    }
    // SAFETY: this is the only test of its process, and the harness only waits for it.
    unsafe { std::env::set_var("JAVA_TOOL_OPTIONS", "-Dznode.container.checkIntervalMs=100") };
    let ensemble = TestEnsemble::start(1, 500);
    let before = count_nodes(&ensemble);
    assert_memory_stays(&ensemble.url());
    eventually("only the node of the fences is new", || count_nodes(&ensemble) == before + 1);
}
