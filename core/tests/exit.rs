//! A program that calls `exit` finishes its releases. It begins no others while another thread
//! could still write. C's tests have the programs without other threads.

#![expect(
    clippy::unwrap_used,
    clippy::exit,
    reason = "a test fails by panicking; and this one ends"
)]

mod common;

use std::process::{Command, Output, exit};
use std::time::Duration;

use crate::common::{HANG_LIMIT, LONG_TTL, Stage, eventually};
use fencelock::blocking::Client;

const URL: &str = "FENCELOCK_EXIT_TEST";

/// Runs a test of this file in a child process.
fn output_of(test: &str, stage: &Stage) -> Output {
    let mut program = Command::new(std::env::current_exe().unwrap());
    program.args([test, "--exact", "--nocapture"]).env(URL, stage.url());
    program.output().unwrap()
}

/// As [`output_of`], and returns the exit code.
fn run_alone(test: &str, stage: &Stage) -> Option<i32> {
    output_of(test, stage).status.code()
}

#[test]
fn exit_beside_a_thread_frees_only_what_was_released() {
    if let Ok(url) = std::env::var(URL) {
        let client = Client::connect(&url).unwrap();
        let _held = client.lock("held").ttl(LONG_TTL).acquire().unwrap();
        drop(client.lock("dropped").ttl(LONG_TTL).acquire().unwrap());
        drop(
            client
                .lock("lingering")
                .ttl(LONG_TTL)
                .linger(Duration::from_secs(1))
                .acquire()
                .unwrap(),
        );
        // The runner may run its only test on the main thread.
        std::thread::spawn(std::thread::park);
        exit(3);
    }
    let stage = Stage::new();
    assert_eq!(run_alone("exit_beside_a_thread_frees_only_what_was_released", &stage), Some(3));
    eventually("the locks are free", || stage.is_clean("dropped") && stage.is_clean("lingering"));
    assert!(!stage.is_clean("held"));
}

#[test]
fn exit_says_how_many_locks_it_leaves() {
    if let Ok(url) = std::env::var(URL) {
        let client = Client::connect(&url).unwrap();
        let [held, released] =
            ["a", "b"].map(|name| client.lock(name).ttl(LONG_TTL).acquire().unwrap());
        std::mem::forget(held);
        let mut admin = redis::Client::open(url).unwrap().get_connection().unwrap();
        redis::cmd("CLIENT").arg(&["PAUSE", "300000", "WRITE"]).exec(&mut admin).unwrap();
        std::thread::spawn(move || released.release());
        eventually("the release is in flight", || {
            let clients: String = redis::cmd("INFO").arg("clients").query(&mut admin).unwrap();
            !clients.contains("blocked_clients:0")
        });
        exit(3);
    }
    let stage = Stage::new();
    let errors = output_of("exit_says_how_many_locks_it_leaves", &stage).stderr;
    let errors = String::from_utf8_lossy(&errors);
    assert!(errors.contains("confirmed the release of 1 lock"), "{errors}");
}

#[test]
fn exit_from_a_loss_callback_frees_only_what_was_released() {
    if let Ok(url) = std::env::var(URL) {
        let client = Client::connect(&url).unwrap();
        let [_held, dropped] =
            ["held", "a"].map(|name| client.lock(name).ttl(LONG_TTL).acquire().unwrap());
        let lost = client.lock("b").max_hold(Duration::from_millis(50)).acquire().unwrap();
        // The callback runs on the engine's thread, which is needed to close clients at exit.
        lost.on_lost(|_| {
            drop(dropped);
            exit(4)
        });
        std::thread::sleep(HANG_LIMIT);
        exit(5);
    }
    let stage = Stage::new();
    assert_eq!(
        run_alone("exit_from_a_loss_callback_frees_only_what_was_released", &stage),
        Some(4)
    );
    eventually("the lock is free", || stage.is_clean("a"));
    assert!(!stage.is_clean("held"));
}

/// The server runs the acquire only after the program has dropped the client that would read the reply.
#[test]
fn exit_right_after_a_cancelled_acquire_leaves_no_lock() {
    if let Ok(url) = std::env::var(URL) {
        let client = Client::connect(&url).unwrap();
        client.lock("a").ttl(LONG_TTL).acquire().unwrap().release().unwrap();
        let mut other = redis::Client::open(url).unwrap().get_connection().unwrap();
        redis::cmd("CLIENT").arg(&["PAUSE", "300000", "WRITE"]).exec(&mut other).unwrap();
        let given_up = client.lock("a").ttl(LONG_TTL).acquire_with(None, Some(&mut || true));
        drop(client);
        redis::cmd("CLIENT").arg("UNPAUSE").exec(&mut other).unwrap();
        exit(if given_up.is_err() { 6 } else { 7 });
    }
    let stage = Stage::new();
    let status = run_alone("exit_right_after_a_cancelled_acquire_leaves_no_lock", &stage);
    assert_eq!(status, Some(6));
    eventually("the lock is free", || stage.is_clean("a"));
}
