//! Deletes the Leases that fencelock has created, once nobody has used them for an hour.
//!
//! Only new Leases can pile up, so the clients that create one do this work. They delete those of
//! other clients too, as the process of a scheduled job does not live for an hour.

use std::sync::Arc;
use std::time::Duration;

use super::api::{Call, Verb};
use super::names::{TIDY_AFTER, is_object_name};
use super::record::Record;
use super::{Leases, patches};
use crate::base::clock::Moment;
use crate::base::error::{ErrorKind, Result};
use crate::base::log::log;
use crate::base::sync::Mutex;
use crate::protocol::tasks::{InFlightGuard, now, sleep, spawn};

/// How long a Lease stays after its last lease has ended. The next one has greater fences, unless
/// the server's clock is set back by as much.
pub(super) const UNUSED_TIME: Duration = Duration::from_secs(3600);
/// The time between two sweeps of one client.
const PERIOD: Duration = Duration::from_mins(30);
const TIMEOUT: Duration = Duration::from_secs(10);
/// How many deletions a closing client waits for: more than a scheduled job creates Leases.
const DELETIONS_BEFORE_CLOSE: usize = 4;
/// The pause before each further deletion.
const PAUSE: Duration = Duration::from_millis(50);

/// When the client last created a Lease; `None` while it does not tidy.
#[derive(Debug, Default)]
pub(super) struct Tidying(Mutex<Option<Moment>>);

pub(super) fn is_unused(record: &Record, time: Duration) -> bool {
    record.touched.is_some_and(|touched| touched + record.duration() + UNUSED_TIME < time)
}

impl Leases {
    /// Sweeps now, and then periodically until the Lease that was just created may have been deleted.
    pub(super) fn tidy_soon(self: &Arc<Self>) {
        if self.tidying.0.lock().replace(now()).is_some() {
            return;
        }
        let (leases, mut guard) = (self.clone(), Some(self.background.guard()));
        spawn(async move {
            loop {
                match leases.sweep(guard.take()).await {
                    Err(error) if error.kind() == ErrorKind::Denied && !error.is_retryable() => {
                        log!(warn, "unused Leases can't be deleted: {error}");
                    }
                    Err(error) => log!(debug, "unused Leases were not deleted: {error}"),
                    Ok(()) => {}
                }
                let is_over = |created: &mut Moment| now() > *created + UNUSED_TIME + PERIOD;
                if leases.tidying.0.lock().take_if(is_over).is_some() {
                    return;
                }
                sleep(PERIOD).await;
            }
        });
    }

    async fn sweep(&self, mut guard: Option<InFlightGuard>) -> Result<()> {
        // The label keeps the many done markers that are still valid out of the list.
        let selector = format!("{TIDY_AFTER}<{}", self.api.time().as_secs());
        let (mut deleted, mut next) = (0, Some(String::new()));
        while let Some(from) = next {
            let records;
            (records, next) = self.list(&selector, &from, now() + TIMEOUT).await?;
            for record in records {
                if !is_unused(&record, self.api.time()) || !is_object_name(&record.object) {
                    continue;
                }
                if deleted >= DELETIONS_BEFORE_CLOSE {
                    drop(guard.take());
                    sleep(PAUSE).await;
                }
                deleted += 1;
                let (path, options) = (self.path_of(&record.object), patches::delete(&record));
                // A 404 or a 409 means that another client has deleted or used the Lease meanwhile.
                let call = Call::new(Verb::Delete, &path, Some(options));
                self.api.call(&call, now() + TIMEOUT).await?;
            }
        }
        Ok(())
    }
}
