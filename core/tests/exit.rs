//! A program that calls `exit` leaves no lock behind. The conformance suite tests a return from
//! `main`, in every language.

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
fn exit_releases_leases_that_are_never_dropped() {
    if let Ok(url) = std::env::var(URL) {
        let client = Client::connect(&url).unwrap();
        std::mem::forget(client.lock("a").ttl(LONG_TTL).acquire().unwrap());
        exit(3);
    }
    let stage = Stage::new();
    assert_eq!(run_alone("exit_releases_leases_that_are_never_dropped", &stage), Some(3));
    eventually("the lock is free", || stage.is_clean("a"));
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
    assert!(errors.contains("confirmed the release of 2 locks"), "{errors}");
}

#[test]
fn exit_from_a_loss_callback_releases_other_leases() {
    if let Ok(url) = std::env::var(URL) {
        let client = Client::connect(&url).unwrap();
        let _other = client.lock("a").ttl(LONG_TTL).acquire().unwrap();
        let lost = client.lock("b").max_hold(Duration::from_millis(50)).acquire().unwrap();
        // The callback runs on the engine's thread, which is needed to close clients at exit.
        lost.on_lost(|_| exit(4));
        std::thread::sleep(HANG_LIMIT);
        exit(5);
    }
    let stage = Stage::new();
    assert_eq!(run_alone("exit_from_a_loss_callback_releases_other_leases", &stage), Some(4));
    eventually("the lock is free", || stage.is_clean("a"));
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
