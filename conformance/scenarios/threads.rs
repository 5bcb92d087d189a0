//! A process that temporarily can't start threads.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use fencelock_conformance::backend::Backend;
use fencelock_conformance::party::Party;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_conformance::support::boot_nanos;
use fencelock_testserver::report::assert_within;
use fencelock_testserver::{create_dir, preload};

use crate::{SLACK, elapsed_between, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("a_moment_without_threads", without_threads_on_a_server).on(Backend::Redis),
    Scenario::solo("a_moment_without_threads", without_threads_on_a_file).on(Backend::File),
];

/// The TTL in ms, chosen so that renewals fall due while no thread can be started.
const TTL: u64 = 6_000;

/// Starts drivers that can't create threads while a marker file exists in this directory.
struct ThreadLimiter(PathBuf);

impl ThreadLimiter {
    fn new() -> Self {
        Self(create_dir())
    }

    fn party(&self, stage: &Stage, url: &str) -> Party {
        let mut tool = Command::new("env");
        let library = preload::compile(&self.0, "threads", include_str!("threads.c"));
        tool.arg(format!("LD_PRELOAD={}", library.display()));
        tool.arg(format!("FENCELOCK_TEST_NO_THREADS={}", self.0.join("none").display()));
        stage.connect_driver(stage.driver_under(tool, 0), url)
    }

    /// Waits for Tokio's idle threads to exit, which takes 10 s. Reusing one would hide the fault.
    fn await_no_idle_threads(party: &Party) {
        let tasks = format!("/proc/{}/task", party.driver().pid());
        eventually("the idle threads have ended", || {
            let names = fs::read_dir(&tasks)
                .unwrap()
                .flatten()
                .map(|task| fs::read_to_string(task.path().join("comm")).unwrap_or_default());
            (!names.into_iter().any(|name| name.starts_with("tokio"))).then_some(())
        });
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
    // These runtimes abort or hang when they can't start a thread.
    if ["go", "go-wasm", "bun", "deno"].contains(&stage.language(0)) {
        return;
    }
    let limiter = ThreadLimiter::new();
    let (holder, waiter) = (limiter.party(stage, url), limiter.party(stage, url));
    let lease = holder.acquire("x").ttl(TTL).lease();
    let waiting = waiter.acquire("x").ttl(TTL).start();
    stage.await_queue("x", 1);
    for party in [&holder, &waiter] {
        ThreadLimiter::await_no_idle_threads(party);
    }
    // Sent before the fault starts, as a driver may need a thread for each request.
    let (begun, with_timeout) = (boot_nanos(), waiter.acquire("x").ttl(TTL).timeout(1_000).start());
    stage.await_queue("x", 2);
    limiter.deny();
    start_fault();
    with_timeout.expect_error();
    let took = elapsed_between(begun, boot_nanos());
    assert_within(took, millis(1_000) + SLACK);
    while elapsed_between(begun, boot_nanos()) < millis(TTL / 2) {
        std::thread::sleep(millis(5));
    }
    end_fault();
    limiter.allow();
    while elapsed_between(begun, boot_nanos()) < millis(TTL + TTL / 3) {
        assert!(lease.is_held(), "the lease was no longer renewed");
        std::thread::sleep(millis(5));
    }
    lease.release().unwrap();
    waiting.lease().release().unwrap();
    stage.assert_nothing_left("x");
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
