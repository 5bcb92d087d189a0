//! A periodic job's marker is replaced in one step.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use fencelock::LockSettings;
use fencelock::blocking::{Client, Lease};

use crate::common::{LONG_TTL, Stage, eventually, patient};

const MARKER: &str = "GET job:every:done";

fn await_run(client: &Client) -> Lease {
    let settings = LockSettings { every: Some(Duration::from_secs(1)), ..LockSettings::default() };
    let (lock, mut lease) = (client.lock("job").ttl(LONG_TTL).settings(&settings), None);
    eventually("the job is due", || {
        lease = lock.try_acquire().unwrap();
        lease.is_some()
    });
    lease.unwrap()
}

/// Returns a client whose job has succeeded once, and the lease of its second run.
fn second_run(stage: &Stage) -> (Client, Lease) {
    let client = Client::connect_with(&stage.url(), patient()).unwrap();
    let first = await_run(&client);
    first.mark_done_with(None).unwrap();
    first.release().unwrap();
    let second = await_run(&client);
    (client, second)
}

#[test]
fn a_full_server_replaces_the_marker_and_publishes_nothing() {
    let stage = Stage::new();
    let (_client, lease) = second_run(&stage);
    let before: String = stage.query(MARKER);
    stage.query::<()>("CONFIG SET maxmemory 1");
    stage.query::<()>("CONFIG RESETSTAT");
    lease.mark_done_with(None).unwrap();
    assert_ne!(stage.query::<String>(MARKER), before);
    // A new connection tests its own channel by PUBLISH.
    let stats: String = stage.query("INFO commandstats");
    assert!(!stats.contains("cmdstat_publish") || stats.contains("cmdstat_subscribe"), "{stats}");
}

#[test]
fn a_failed_write_keeps_the_last_success() {
    let stage = Stage::new();
    let (_client, lease) = second_run(&stage);
    let before: String = stage.query(MARKER);
    stage.query::<()>("ACL SETUSER default -set");
    lease.mark_done_with(None).unwrap_err();
    assert_eq!(stage.query::<String>(MARKER), before);
}
