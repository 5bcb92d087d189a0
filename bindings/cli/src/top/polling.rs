//! Polls the server, with pauses that keep its load low.
//!
//! One thread lists all locks, which takes seconds if there are many. Another thread refreshes the
//! locks that are on the screen.
//!
//! The LONGEST column shows how long a lock's oldest waiter has waited. `top` knows this value only
//! for the locks on the screen and the 256 locks with the most waiters.

use std::cmp::Reverse;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use fencelock::blocking::Client;
use fencelock::{Error, Inspection, Waiter};

use super::{UiEvent, ViewOptions};
use crate::conditions::{ConditionWatcher, Conditions};
use crate::forcing::release_shown;
use crate::lock_commands::{self, live_waiters};

/// The pause after a poll, as a multiple of the poll's duration.
const PAUSE_FACTOR: u32 = 19;
/// A listing reads the queues of at most this many locks. Others are read when they are on screen.
const MAX_QUEUES: usize = 256;
/// The number of concurrent requests, which hides the latency of a distant server.
const CONCURRENCY: usize = 8;
/// The interval at which the locks on the screen are checked for stale snapshots.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// A lock at one moment.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) lock: Inspection,
    /// The first waiters; `None` if they were not requested.
    pub(super) queue: Option<Vec<Waiter>>,
    /// When the request for this snapshot began.
    pub(super) at: Instant,
}

impl Snapshot {
    pub(super) fn longest_wait(&self) -> Option<Duration> {
        self.queue.iter().flatten().filter_map(|waiter| waiter.waited).max()
    }
}

pub(super) enum Report {
    /// All locks that were in use at this moment.
    Listing(Vec<Snapshot>, Box<Conditions>, Instant),
    Refresh(Vec<Snapshot>),
    ListFailed(Error),
    RefreshFailed(Error),
    /// The message about the result of a release by force.
    ReleaseResult(String),
}

pub(super) struct Poller {
    client: Client,
    events: Sender<UiEvent>,
    /// The names of the locks on the screen whose snapshots are stale.
    stale: Arc<Mutex<Vec<String>>>,
}

impl Poller {
    pub(super) fn begin(client: &Client, options: &ViewOptions, events: Sender<UiEvent>) -> Self {
        let stale = Arc::<Mutex<Vec<String>>>::default();
        let (lister, all) = (client.clone(), options.clone());
        let mut watch = ConditionWatcher::new();
        spawn_poll_loop(options.interval, events.clone(), move || {
            Some(list(&lister, &all, &mut watch).map_err(Report::ListFailed))
        });
        let (refresher, wanted) = (client.clone(), stale.clone());
        spawn_poll_loop(REFRESH_INTERVAL, events.clone(), move || {
            let names = std::mem::take(&mut *wanted.lock().unwrap_or_else(PoisonError::into_inner));
            let snapshots = || {
                map_concurrently(&names, |name| take_snapshot(&refresher, name))
                    .map(Report::Refresh)
            };
            (!names.is_empty()).then(|| snapshots().map_err(Report::RefreshFailed))
        });
        Self { client: client.clone(), events, stale }
    }

    /// Schedules a refresh of these locks.
    pub(super) fn request_refresh(&self, names: Vec<String>) {
        *self.stale.lock().unwrap_or_else(PoisonError::into_inner) = names;
    }

    /// Releases the lock by force on a new thread, if the holders that were `shown` still have it.
    pub(super) fn release(&self, shown: Inspection) {
        let (client, events) = (self.client.clone(), self.events.clone());
        thread::spawn(move || {
            // The receiver is gone if the user has quit.
            let _ = events.send(UiEvent::Server(Report::ReleaseResult(release(&client, &shown))));
            if let Ok(snapshot) = take_snapshot(&client, &shown.name) {
                let _ = events.send(UiEvent::Server(Report::Refresh(vec![snapshot])));
            }
        });
    }
}

fn release(client: &Client, shown: &Inspection) -> String {
    match client.inspect(&shown.name).map(|now| release_shown(client, shown, now)) {
        Ok(Ok(forced)) => forced.message(),
        Ok(Err(error)) if error.is_ambiguous() => format!("perhaps released: {error}"),
        Ok(Err(error)) | Err(error) => format!("not released: {error}"),
    }
}

/// Spawns a thread that calls `request` repeatedly, and sends its reports.
fn spawn_poll_loop(
    interval: Duration,
    events: Sender<UiEvent>,
    mut request: impl FnMut() -> Option<Result<Report, Report>> + Send + 'static,
) {
    thread::spawn(move || {
        let mut pace = Pace::default();
        loop {
            let (begun, mut pause) = (Instant::now(), interval);
            if let Some(found) = request() {
                pause = pause.max(pace.pause_after(begun.elapsed(), found.is_ok()));
                if events.send(UiEvent::Server(found.unwrap_or_else(|failure| failure))).is_err() {
                    return;
                }
            }
            thread::sleep(pause);
        }
    });
}

/// Computes the pause between polls. It stores the duration of the last successful poll.
#[derive(Default)]
struct Pace(Option<Duration>);

impl Pace {
    fn pause_after(&mut self, took: Duration, has_succeeded: bool) -> Duration {
        if !has_succeeded {
            // A failed poll only waited, and users want to see soon that the server is back.
            return took.max(Duration::from_secs(1));
        }
        // Use the faster of the last two polls, so that one stall doesn't leave the screen stale.
        PAUSE_FACTOR * self.0.replace(took).map_or(took, |before| before.min(took))
    }
}

fn list(
    client: &Client,
    options: &ViewOptions,
    watch: &mut ConditionWatcher,
) -> Result<Report, Error> {
    let at = Instant::now();
    let conditions = watch.poll(client);
    let found = lock_commands::list(client, &options.pattern, options.limit, &conditions)?;
    let mut snapshots: Vec<_> =
        found.into_iter().map(|lock| Snapshot { lock, queue: None, at }).collect();
    let mut wanted: Vec<_> =
        snapshots.iter_mut().filter(|snapshot| snapshot.lock.waiters > 0).collect();
    wanted.sort_by_key(|snapshot| Reverse(snapshot.lock.waiters));
    wanted.truncate(MAX_QUEUES);
    // A long listing is stale by now, so each queue is read together with its holders.
    let fresh = map_concurrently(&wanted, |listed| take_snapshot(client, &listed.lock.name))?;
    for (listed, snapshot) in wanted.into_iter().zip(fresh) {
        *listed = snapshot;
    }
    Ok(Report::Listing(snapshots, Box::new(conditions), at))
}

fn take_snapshot(client: &Client, name: &str) -> Result<Snapshot, Error> {
    let (at, mut lock) = (Instant::now(), client.inspect(name)?);
    let queue =
        (lock.waiters > 0).then(|| live_waiters(client, name, &mut lock.waiters)).transpose()?;
    Ok(Snapshot { lock, queue, at })
}

/// Runs `request` for all items concurrently, and returns the results in the items' order.
fn map_concurrently<Item: Sync, Response: Send>(
    items: &[Item],
    request: impl Fn(&Item) -> Result<Response, Error> + Sync,
) -> Result<Vec<Response>, Error> {
    thread::scope(|scope| {
        let shares = items.chunks(items.len().div_ceil(CONCURRENCY).max(1));
        let threads: Vec<_> = shares
            .map(|share| scope.spawn(|| share.iter().map(&request).collect::<Result<Vec<_>, _>>()))
            .collect();
        let mut responses = Vec::new();
        for thread in threads {
            responses
                .extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(responses)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_after_two_slow_polls_but_not_after_one() {
        let (mut pace, ms) = (Pace::default(), Duration::from_millis);
        assert_eq!(pace.pause_after(ms(10), true), ms(190));
        assert_eq!(pace.pause_after(ms(3000), true), ms(190));
        assert_eq!(pace.pause_after(ms(2000), true), ms(38_000));
        assert_eq!(pace.pause_after(ms(5000), false), ms(5000));
    }
}
