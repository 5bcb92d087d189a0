//! A process that temporarily can't start threads.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use fencelock_conformance::backend::Backend;
use fencelock_conformance::party::Party;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_conformance::support::boot_nanos;
use fencelock_testserver::{create_dir, preload};

use crate::time::{RENEWED_TTL, elapsed_between, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("a_moment_without_threads", without_threads_on_a_server)
        .not_for(NEED_THREADS)
        .on(Backend::Redis),
    Scenario::solo("a_moment_without_threads", without_threads_on_a_file)
        .not_for(NEED_THREADS)
        .on(Backend::File),
];

/// These runtimes abort or hang when they can't start a thread.
const NEED_THREADS: &[&str] = &["go", "go-wasm", "bun", "deno"];

/// The TTL in ms. The fault delays a renewal, and the lease must have time left after that.
const TTL: u64 = 2 * RENEWED_TTL;

/// Starts drivers that can't create threads while a marker file exists in this directory.
struct ThreadLimiter(PathBuf);

impl ThreadLimiter {
    fn new() -> Self {
        let dir = create_dir();
        preload::compile(&dir, "threads", include_str!("threads.c"));
        Self(dir)
    }

    fn party(&self, stage: &Stage, url: &str) -> Party {
        let mut tool = Command::new("env");
        let library = self.0.join("threads.so");
        tool.arg(format!("LD_PRELOAD={}", library.display()));
        tool.arg(format!("FENCELOCK_TEST_NO_THREADS={}", self.0.join("none").display()));
        stage.connect_driver(stage.driver_under(tool, 0), url)
    }

    fn deny(&self) {
        File::create(self.0.join("none")).unwrap();
    }

    fn allow(&self) {
        fs::remove_file(self.0.join("none")).unwrap();
    }
}

impl Drop for ThreadLimiter {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Asserts that without new threads the holder renews, the waiter gets the lock, and timeouts fire.
fn assert_survives_without_threads(
    stage: &Stage,
    url: &str,
    start_fault: impl FnOnce(),
    end_fault: impl FnOnce(),
) {
    let limiter = ThreadLimiter::new();
    let (holder, waiter) = (limiter.party(stage, url), limiter.party(stage, url));
    let lease = holder.acquire("x").ttl(TTL).lease();
    let waiting = waiter.acquire("x").ttl(TTL).start();
    stage.await_queue("x", 1);
    lease.await_renewal();
    // Sent before the fault starts, as a driver may need a thread for each request.
    let (begun, with_timeout) = (boot_nanos(), waiter.acquire("x").ttl(TTL).timeout(1_000).start());
    eventually("the second waiter has joined", || {
        (stage.queue_len("x") == 2 || with_timeout.is_finished()).then_some(())
    });
    limiter.deny();
    start_fault();
    with_timeout.expect_error();
    // The next renewal falls due during the fault.
    std::thread::sleep(millis(TTL * 2 / 5).saturating_sub(elapsed_between(begun, boot_nanos())));
    end_fault();
    limiter.allow();
    lease.await_renewal();
    lease.release().unwrap();
    waiting.lease().release().unwrap();
    stage.await_free("x");
}

/// A reconnect needs a thread to resolve the server's name.
fn without_threads_on_a_server(stage: &Stage) {
    let url = stage.url.replace("127.0.0.1", "localhost");
    let cut = || {
        for kind in ["pubsub", "normal"] {
            stage.redis::<u64>(&["CLIENT", "KILL", "TYPE", kind, "SKIPME", "yes"]);
        }
    };
    assert_survives_without_threads(stage, &url, cut, || {});
}

/// An async caller needs a thread to wait for another process's transaction.
fn without_threads_on_a_file(stage: &Stage) {
    let store = stage.store();
    let execute = |sql| assert_eq!(store.execute(sql, []), 0);
    assert_survives_without_threads(
        stage,
        &stage.url,
        || execute("BEGIN IMMEDIATE"),
        || execute("COMMIT"),
    );
}
