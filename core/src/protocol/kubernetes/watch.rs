//! Watches a Lease for as long as this client waits for it.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::sync::oneshot;

use super::Leases;
use super::errors::garbled;
use super::locks::{Lock, Watch};
use super::record::Record;
use crate::base::clock::Moment;
use crate::base::error::{ErrorKind, Result};
use crate::base::log::log;
use crate::protocol::tasks::{now, sleep_until, spawn, timeout_at};

/// How long a watch outlasts the poll that it was last wanted until.
const LINGER: Duration = Duration::from_secs(2);
/// How long a watch may take to begin.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest time from one watch of a lock to the next.
const RESTART_PERIOD: Duration = Duration::from_millis(500);
/// The same after a denial. The waiters read the Lease meanwhile, each time that they poll.
const DENIED_PERIOD: Duration = Duration::from_secs(30);

impl Leases {
    /// Makes sure that the lock is watched until a waiter's next poll.
    pub(super) fn keep_watching(self: &Arc<Self>, lock: &Arc<Lock>, poll_at: Moment) {
        let (mut state, until) = (lock.state(), poll_at + LINGER);
        if let Some(watch) = &mut state.watch {
            watch.until = watch.until.max(until);
            return;
        }
        let (stop, stopped) = oneshot::channel();
        state.watch = Some(Watch { _stop: stop, until });
        let (leases, lock) = (self.clone(), lock.clone());
        spawn(async move {
            tokio::select! {
                biased;
                _ = stopped => return,
                () = until_unwanted(&lock) => {}
                () = leases.watch_once(&lock) => {}
            }
            // The next poll reads the Lease, and starts another watch.
            lock.state().watch = None;
            lock.wake();
        });
    }

    /// Runs one watch to its end, and waits until the next one may begin.
    async fn watch_once(&self, lock: &Lock) {
        let (begun, name) = (now(), &lock.name);
        let mut period = RESTART_PERIOD;
        match self.follow(lock).await {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::Denied && !error.is_retryable() => {
                log!(warn, "lock {name:?} can't be watched, so its waiters are slow: {error}");
                period = DENIED_PERIOD;
            }
            Err(error) => log!(debug, "the watch of lock {name:?} has ended: {error}"),
        }
        sleep_until(begun + period).await;
    }

    async fn follow(&self, lock: &Lock) -> Result<()> {
        // Version 0 begins with the current state. The version of a Lease that has not changed for
        // some minutes would be refused with 410, however often it is read again.
        let path = format!(
            "{}?watch=1&resourceVersion=0&fieldSelector=metadata.name%3D{}",
            self.api.leases, lock.object
        );
        let deadline = now() + START_TIMEOUT;
        let started = timeout_at(deadline, self.api.watch(&path, deadline)).await;
        let (mut connection, mut text) = (started.map_err(|_| self.api.silent())??, Vec::new());
        while connection.read_piece(&mut text).await? {
            while let Some(end) = text.iter().position(|&byte| byte == b'\n') {
                let event: Value = serde_json::from_slice(&text[..end]).map_err(|_| garbled())?;
                text.drain(..=end);
                let exists = match event["type"].as_str() {
                    Some("ADDED" | "MODIFIED") => true,
                    Some("DELETED") => false,
                    Some("BOOKMARK") => continue,
                    // An error, such as 410 for a watch that has fallen behind.
                    _ => return Ok(()),
                };
                let record = Arc::new(Record::parse(&event["object"])?);
                lock.observe(exists.then(|| record.clone()), Some(&record.version), None);
            }
        }
        Ok(())
    }
}

async fn until_unwanted(lock: &Lock) {
    loop {
        let until = lock.state().watch.as_ref().map(|watch| watch.until);
        match until.filter(|until| *until > now()) {
            Some(until) => sleep_until(until).await,
            None => return,
        }
    }
}
