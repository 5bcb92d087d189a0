//! Counts with callgrind the instructions of a pair: an uncontended acquire and its release. A debug
//! build takes several times as many as a release build, but both grow together. The bounds are the
//! current counts plus 5 %. If you save instructions, lower them.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::env;
use std::fs;
use std::process::Command;
use std::time::Duration;

use fencelock::{Client, ClientOptions, blocking};
use fencelock_testserver::TestServer;

/// Tells a run under callgrind what to do: `MODE PAIRS URL`.
const WORK: &str = "FENCELOCK_INSTRUCTIONS";

/// Makes the pairs that the other tests count.
#[test]
#[ignore = "the others run it under callgrind"]
fn pairs() {
    let work = env::var(WORK).unwrap();
    let [mode, pairs, url] = work.split(' ').collect::<Vec<_>>()[..] else { panic!("{work}") };
    let pairs: u64 = pairs.parse().unwrap();
    // Everything is about thirty times slower under callgrind.
    let options = ClientOptions::new().response_timeout(Duration::from_secs(60));
    if mode == "blocking" {
        let lock = blocking::Client::connect_with(url, options).unwrap().lock("a");
        (0..pairs).for_each(|_| lock.acquire().unwrap().release().unwrap());
    } else {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let lock = Client::connect_with(url, options).await.unwrap().lock("a");
            for _ in 0..pairs {
                lock.acquire().await.unwrap().release().await.unwrap();
            }
        });
    }
}

/// Returns the instruction count of a process that runs `pairs` pairs.
fn count_instructions(mode: &str, pairs: u64) -> u64 {
    let server = TestServer::start();
    let name = format!("fencelock-{mode}-{pairs}-{}.callgrind", std::process::id());
    let file = env::temp_dir().join(name);
    let done = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind"])
        .arg(format!("--callgrind-out-file={}", file.display()))
        .arg(env::current_exe().unwrap())
        .args(["--ignored", "--exact", "pairs"])
        .env(WORK, format!("{mode} {pairs} {}", server.url()))
        .output()
        .unwrap();
    assert!(done.status.success(), "{done:?}");
    let found = fs::read_to_string(&file).unwrap();
    fs::remove_file(file).unwrap();
    let total = found.lines().find_map(|line| line.strip_prefix("summary: ")).unwrap();
    total.parse().unwrap()
}

fn instructions_per_pair(mode: &str) -> u64 {
    // The subtraction removes the cost of startup and exit.
    (count_instructions(mode, 300) - count_instructions(mode, 100)) / 200
}

#[test]
#[cfg_attr(not(target_arch = "x86_64"), ignore = "the bound is x86-64's")]
fn a_blocking_pair_takes_few_instructions() {
    let count = instructions_per_pair("blocking");
    assert!(count <= 130_100, "{count}");
}

#[test]
#[cfg_attr(not(target_arch = "x86_64"), ignore = "the bound is x86-64's")]
fn an_async_pair_takes_few_instructions() {
    let count = instructions_per_pair("async");
    assert!(count <= 228_100, "{count}");
}
