//! Joins a burst of single releases, as when a program drops many leases.
//!
//! A release that hands a long lease to a waiter can't take part in the `group_commit`: it has to
//! wait for the disk itself. So while a few releases of long leases are in flight, further ones wait,
//! and then share a transaction. Any other request sends them first, which keeps the order of the
//! calls.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::CAPABILITIES;
use super::calls::PostgresService;
use super::connection::silent;
use super::releases::Ending;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::protocol::Released;
use crate::protocol::release::Tries;
use crate::protocol::tasks::{sleep, spawn, timeout_at};

/// How many transactions of long leases may be in flight before releases wait. With one, a few
/// threads that release at the same time would pay a further round trip.
const MAX_IN_FLIGHT: usize = 4;
/// How long a release waits at most, if the server is far away or a row is locked.
const MAX_DELAY: Duration = Duration::from_millis(50);

/// The releases of long leases that are in flight, and those that wait.
#[derive(Default)]
pub(super) struct Gathering {
    in_flight: usize,
    waiting: Vec<Waiting>,
}

struct Waiting {
    ending: Ending,
    deadline: Moment,
    caller: oneshot::Sender<Result<Released>>,
}

/// Counts a transaction as in flight. Its end sends the releases that wait.
struct InFlight(Arc<PostgresService>);

impl InFlight {
    fn begin(service: &Arc<PostgresService>) -> Self {
        service.gathering.lock().in_flight += 1;
        Self(service.clone())
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.gathering.lock().in_flight -= 1;
        self.0.send_gathered();
    }
}

impl PostgresService {
    /// Releases a long lease: at once if few are in flight, and otherwise together with others.
    pub(super) async fn release_in_burst(
        self: &Arc<Self>,
        ending: Ending,
        deadline: Moment,
    ) -> Result<Released> {
        if self.gathering.lock().in_flight < MAX_IN_FLIGHT {
            let _in_flight = InFlight::begin(self);
            return self.release_alone(&ending, Tries::default(), deadline).await;
        }
        let (caller, result) = oneshot::channel();
        let count = {
            let mut gathering = self.gathering.lock();
            gathering.waiting.push(Waiting { ending, deadline, caller });
            gathering.waiting.len()
        };
        if count == CAPABILITIES.max_set_size {
            self.send_gathered();
        } else if count == 1 {
            let service = self.clone();
            spawn(async move {
                sleep(MAX_DELAY).await;
                service.send_gathered();
            });
        }
        match timeout_at(deadline, result).await {
            Ok(result) => result.unwrap_or_else(|_| Err(Error::closed().maybe_done())),
            Err(_) => Err(silent(&self.context.database).maybe_done()),
        }
    }

    /// Sends the releases that wait, if there are any.
    pub(super) fn send_gathered(self: &Arc<Self>) {
        let waiting = std::mem::take(&mut self.gathering.lock().waiting);
        let Some(deadline) = waiting.iter().map(|release| release.deadline).max() else { return };
        let (endings, callers): (Vec<_>, Vec<_>) =
            waiting.into_iter().map(|release| (release.ending, release.caller)).unzip();
        let batch = self.send_batch(endings, deadline);
        let in_flight = InFlight::begin(self);
        let service = self.clone();
        spawn(async move {
            for (caller, result) in callers.into_iter().zip(service.finish_batch(batch).await) {
                // Sending fails if the caller's deadline has passed.
                drop(caller.send(result));
            }
            drop(in_flight);
        });
    }
}
