//! Reads the queues of the locks during a run, so that the log says when a request had joined one.
//!
//! The time at which a worker sent a request does not say that: a busy machine can delay the
//! request for any time on its way to the server.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use fencelock::ClientOptions;
use fencelock::blocking::Client;

use crate::event::EventKind;
use crate::log::Log;
use crate::worker::LINGERING_LOCK;

/// The pause between two rounds over all locks.
const INTERVAL: Duration = Duration::from_millis(40);

/// Logs the first sighting of each waiter, whose label is its lease's name, until `stop` is set.
pub(crate) fn observe(client: &Client, locks: &[String], log: &Log, stop: &AtomicBool) {
    let mut seen = HashSet::new();
    while !stop.load(Ordering::Relaxed) {
        for lock in locks.iter().filter(|lock| *lock != LINGERING_LOCK) {
            // Errors are caused by faults, and the order is only checked between faults.
            for waiter in client.waiters(lock).unwrap_or_default() {
                if seen.insert(waiter.label.clone()) {
                    log.record(EventKind::Queued { lease: waiter.label });
                }
            }
        }
        thread::sleep(INTERVAL);
    }
}

/// Creates the observer's client, which connects at its first request.
pub(crate) fn client(url: &str) -> Result<Client, String> {
    Client::lazy(url, ClientOptions::default()).map_err(|error| format!("no observer: {error}"))
}
