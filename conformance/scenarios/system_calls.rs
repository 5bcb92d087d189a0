//! Counts, with strace, the system calls of a *pair*: an uncontended acquire and its release.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use fencelock_conformance::backend::Backend;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;

pub(crate) const ALL: &[Scenario] =
    &[Scenario::solo("a_pair_makes_few_system_calls", a_pair_makes_few_system_calls)
        .on(Backend::Redis)];

/// Enough pairs that one-time and timer-driven calls average less than half a call per pair.
const PAIRS: u64 = 200;
/// Longer than the scenario even on a slow machine, so that no renewal is counted.
const TTL: u64 = 300_000;

/// Returns how often a pair may make this system call. These are the current counts: after an
/// optimization, lower them here and in `docs/performance.md`.
#[expect(clippy::match_same_arms, reason = "each has a reason of its own")]
fn allowed(language: &str, call: &str) -> u64 {
    match (language, call) {
        // These use the runtime's own sockets, so only the number of writes is under our control.
        ("node-wasm" | "go-wasm" | "bun" | "deno", "write") => 2,
        ("node-wasm" | "go-wasm" | "bun" | "deno", _) => u32::MAX.into(),
        // Go's poller is edge-triggered. If the context can be cancelled, the response is awaited
        // there, and the binding must read once more to learn that nothing else has arrived.
        ("go", "recvfrom") => 4,
        // Two round trips.
        (_, "sendto" | "recvfrom") => 2,
        // If strace makes the requests slow, each first checks that its connection is still open.
        (_, "peek") => 2,
        // Generates the owner token.
        (_, "getrandom") => 1,
        // The caller's event loop waits for the response, and polls once more before it resumes the
        // woken task. Node's loop polls first, and then waits if it must.
        ("rust-async" | "python-aio" | "node", "epoll_wait") => 4,
        // These runtimes park and wake threads unpredictably.
        ("go" | "jvm", _) => 100,
        // Python's own `get_running_loop`, up to 3.11.
        ("python-aio", "getpid") => 2,
        _ => 0,
    }
}

/// Counts the system calls in an strace log, by name. A `recvfrom` that only peeks is a `peek`.
fn counts(log: &Path) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    let log = fs::read_to_string(log).unwrap();
    for line in log.lines() {
        // A line has a thread id and a call with its arguments, or the rest of an interrupted call.
        let call = line.split_whitespace().nth(1).and_then(|call| call.split_once('('));
        let name = match call {
            Some(("epoll_pwait" | "epoll_pwait2", _)) => "epoll_wait",
            Some((name, _)) => name,
            None => continue,
        };
        *counts.entry(name.to_owned()).or_default() += 1;
    }
    // The flags of an interrupted call are on a later line than its name.
    let peeks = log.matches("MSG_PEEK").count() as u64;
    counts.entry("recvfrom".to_owned()).and_modify(|reads| *reads -= peeks);
    counts.insert("peek".to_owned(), peeks);
    counts
}

fn log_file(stage: &Stage) -> PathBuf {
    env::temp_dir().join(format!("fencelock-strace-{}-{}", stage.language(0), std::process::id()))
}

fn a_pair_makes_few_system_calls(stage: &Stage) {
    // TLS makes other calls, and with event loops uses a varying number of threads.
    if stage.url.starts_with("rediss") {
        return;
    }
    let log = log_file(stage);
    let mut strace = Command::new("strace");
    // Ignore fstat: the engine calls it every few ms to check that it still owns its descriptors.
    strace.args(["-f", "-qq", "-s0", "-esignal=none", "-etrace=!newfstatat,fstat", "-o"]).arg(&log);
    // strace slows every system call, and the JVM unpacks the native library in 30,000 writes.
    let party = stage.connect_driver(stage.slow_driver_under(strace, 0), &stage.url);
    party.acquire("x").ttl(TTL).sections(20).finish();
    let before = counts(&log);
    party.acquire("x").ttl(TTL).sections(PAIRS).finish();
    let mut made = counts(&log);
    fs::remove_file(&log).unwrap();
    for (call, count) in before {
        made.entry(call).and_modify(|made| *made -= count);
    }
    for calls in [["sendto", "write"], ["recvfrom", "read"]] {
        let seen = calls.iter().any(|call| made.contains_key(*call));
        assert!(seen, "strace should have recorded one of the calls: {made:?}");
    }
    made.retain(|call, count| *count > allowed(stage.language(0), call) * PAIRS + PAIRS / 2);
    // On a busy machine, a caller stops waiting for a late response, and reads it in a later call.
    assert!(made.is_empty(), "[timing] too many system calls in {PAIRS} pairs: {made:?}");
}
