//! A moment in which a process can start no thread.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use fencelock_conformance::backend::Backend;
use fencelock_conformance::kit::boot_nanos;
use fencelock_conformance::party::Party;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_testserver::report::assert_within;
use fencelock_testserver::{create_dir, preload};

use crate::{SLACK, between, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("a_moment_without_threads", without_threads_on_a_server).on(Backend::Redis),
    Scenario::solo("a_moment_without_threads", without_threads_on_a_file).on(Backend::File),
];

/// Two renewals of it fall due while there are no threads.
const TTL: u64 = 6_000;

/// Drivers that can start no thread while a file is there.
struct Threads(PathBuf);

impl Threads {
    fn new() -> Self {
        Self(create_dir())
    }

    fn party(&self, stage: &Stage, url: &str) -> Party {
        let mut tool = Command::new("env");
        let library = preload::compile(&self.0, "threads", include_str!("threads.c"));
        tool.arg(format!("LD_PRELOAD={}", library.display()));
        tool.arg(format!("FENCELOCK_TEST_NO_THREADS={}", self.0.join("none").display()));
        stage.party_of(stage.driver_under(tool, 0), url)
    }

    /// Returns when Tokio has ended the threads that it keeps for 10 s: one of them would do.
    fn await_none_idle(party: &Party) {
        let tasks = format!("/proc/{}/task", party.driver().pid());
        eventually("the idle threads have ended", || {
            let names = fs::read_dir(&tasks)
                .unwrap()
                .flatten()
                .map(|task| fs::read_to_string(task.path().join("comm")).unwrap_or_default());
            (!names.into_iter().any(|name| name.starts_with("tokio"))).then_some(())
        });
    }

    fn end(&self) {
        File::create(self.0.join("none")).unwrap();
    }

    fn begin_again(&self) {
        fs::remove_file(self.0.join("none")).unwrap();
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Who holds goes on, who waits gets the lock, and a caller's limit holds.
fn is_outlived(stage: &Stage, url: &str, disturb: impl FnOnce(), calm: impl FnOnce()) {
    // These runtimes themselves end a process, or stand still, when they can start no thread.
    if ["go", "go-wasm", "bun", "deno"].contains(&stage.language(0)) {
        return;
    }
    let threads = Threads::new();
    let (holder, waiter) = (threads.party(stage, url), threads.party(stage, url));
    let lease = holder.acquire("x").ttl(TTL).lease();
    let waiting = waiter.acquire("x").ttl(TTL).start();
    stage.await_queue("x", 1);
    for party in [&holder, &waiter] {
        Threads::await_none_idle(party);
    }
    // Drivers may need a thread for each request.
    let (begun, limited) = (boot_nanos(), waiter.acquire("x").ttl(TTL).timeout(1_000).start());
    stage.await_queue("x", 2);
    threads.end();
    disturb();
    limited.fault();
    let took = between(begun, boot_nanos());
    assert_within(took, millis(1_000) + SLACK);
    while between(begun, boot_nanos()) < millis(TTL / 2) {
        std::thread::sleep(millis(5));
    }
    calm();
    threads.begin_again();
    while between(begun, boot_nanos()) < millis(TTL + TTL / 3) {
        assert!(lease.is_held(), "it was renewed no more");
        std::thread::sleep(millis(5));
    }
    lease.release().unwrap();
    waiting.lease().release().unwrap();
    stage.nothing_left("x");
}

/// To find the server anew by its name takes a thread.
fn without_threads_on_a_server(stage: &Stage) {
    let url = stage.url.replace("127.0.0.1", "localhost");
    let cut = || {
        for kind in ["pubsub", "normal"] {
            stage.redis::<u64>(&["CLIENT", "KILL", "TYPE", kind, "SKIPME", "yes"]);
        }
    };
    is_outlived(stage, &url, cut, || {});
}

/// To wait for somebody else's transaction takes a thread, where the caller must not block.
fn without_threads_on_a_file(stage: &Stage) {
    let store = stage.store();
    let say = |sql| assert_eq!(store.change(sql, []), 0);
    is_outlived(stage, &stage.url, || say("BEGIN IMMEDIATE"), || say("COMMIT"));
}
