//! Watches the Leases that this client waits for, follows or holds.
//!
//! A watch needs a connection. So only the first few held locks get their own, which also works
//! under a Role with `resourceNames`, and all further ones share one that selects by a label.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde_json::Value;
use tokio::sync::Semaphore;

use super::Leases;
use super::api::{Call, Verb};
use super::errors::{garbled, refusal};
use super::holder_watch::Cover;
use super::http::Connection;
use super::locks::{Lock, State};
use super::names::{CLIENT, id_of};
use super::record::Record;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::log::log;
use crate::base::percent;
use crate::protocol::Claim;
use crate::protocol::poll_times::window;
use crate::protocol::tasks::{now, sleep, sleep_until, spawn};

/// How many held locks have a watch of their own.
const HOLDER_WATCHES: usize = 8;
/// How long a watch outlasts the poll that it was last wanted until.
const LINGER: Duration = Duration::from_secs(2);
/// How long the start of a watch, or a read for it, may take.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest and the longest time from one start of a watch to the next.
const MIN_RESTART_PERIOD: Duration = Duration::from_millis(500);
const MAX_RESTART_PERIOD: Duration = Duration::from_secs(8);
/// The pause after a denial of a watch that the Role has never permitted. Its callers read the Lease
/// meanwhile.
const DENIED_PAUSE: Duration = Duration::from_secs(60);
/// How long a new watch has to report a Lease. It reports nothing about a missing one.
const FIRST_EVENT_TIME: Duration = Duration::from_millis(500);
/// How long a watch may owe an event before its connection counts as dead.
const MAX_LAG: Duration = Duration::from_secs(3);
/// How often a watch checks whether it lags, and whether it is still wanted.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// How often a Lease is read while its watch doesn't work. client-go always reads so often.
const POLL_PERIOD: Duration = Duration::from_secs(2);

/// What the watches of one client share.
#[derive(Debug)]
pub(super) struct Watching {
    pub(super) holder_slots: Arc<Semaphore>,
    client_id: OnceLock<String>,
    has_shared_watch: AtomicBool,
    has_warned: AtomicBool,
    /// Whether a watch by name, and one by label, has been permitted. A Role with `resourceNames`
    /// permits only the first kind.
    has_watched_by_name: AtomicBool,
    has_watched_by_label: AtomicBool,
}

impl Watching {
    pub(super) fn new() -> Self {
        Self {
            holder_slots: Arc::new(Semaphore::new(HOLDER_WATCHES)),
            client_id: OnceLock::new(),
            has_shared_watch: AtomicBool::new(false),
            has_warned: AtomicBool::new(false),
            has_watched_by_name: AtomicBool::new(false),
            has_watched_by_label: AtomicBool::new(false),
        }
    }

    fn has_watched(&self, selection: Selection<'_>) -> &AtomicBool {
        match selection {
            Selection::One(_) => &self.has_watched_by_name,
            Selection::Taken => &self.has_watched_by_label,
        }
    }

    /// The value of the label [`CLIENT`], which is the id of the first claim that takes a lock.
    pub(super) fn client_id(&self, claim: &Claim) -> &str {
        self.client_id.get_or_init(|| id_of(&claim.token))
    }
}

/// The watch of one Lease, which is restarted for as long as it is wanted.
#[derive(Debug)]
pub(super) struct Watch {
    /// Until when a waiter or a follower relies on the watch.
    until: Moment,
    is_open: bool,
}

/// The Leases that a watch selects.
#[derive(Clone, Copy)]
enum Selection<'a> {
    One(&'a Arc<Lock>),
    /// All that this client has taken last.
    Taken,
}

fn is_denial(error: &Error) -> bool {
    error.kind() == ErrorKind::Denied && !error.is_retryable()
}

impl State {
    /// For how long a view needs no read. A live holder with this TTL renews sooner, and a watch that
    /// works reports that.
    pub(super) fn patience(&self, ttl: Duration) -> Duration {
        let is_open = self.watch.as_ref().is_some_and(|watch| watch.is_open);
        let limit = window(ttl) / 2;
        if is_open && self.unreported_since.is_none() { limit } else { limit.min(POLL_PERIOD) }
    }

    /// Whether a caller that waits can do without a read.
    pub(super) fn is_current(&self, ttl: Duration) -> bool {
        let view = self.view.as_ref().filter(|view| view.is_trusted && self.watch.is_some());
        view.is_some_and(|view| now() < view.seen + self.patience(ttl))
    }

    fn needs_own_watch(&mut self) -> bool {
        matches!(self.cover(), Some(Cover::Own { .. }))
            || self.watch.as_ref().is_some_and(|watch| now() < watch.until)
    }

    fn needs_shared_watch(&mut self) -> bool {
        matches!(self.cover(), Some(Cover::Shared))
    }
}

impl Leases {
    /// Makes sure that the lock is watched until its next poll, and while a holder relies on that.
    pub(super) fn keep_watching(self: &Arc<Self>, lock: &Arc<Lock>, poll_at: Moment) {
        let (mut state, until) = (lock.state(), poll_at + LINGER);
        if let Some(watch) = &mut state.watch {
            watch.until = watch.until.max(until);
            return;
        }
        state.watch = Some(Watch { until, is_open: false });
        let (leases, lock) = (self.clone(), lock.clone());
        spawn(async move {
            leases.watch_while(Selection::One(&lock), || lock.state().needs_own_watch()).await;
            lock.state().watch = None;
        });
    }

    /// Makes sure that the shared watch runs, for as long as a holder relies on it.
    pub(super) fn watch_held_locks(self: &Arc<Self>) {
        if self.watching.has_shared_watch.swap(true, Ordering::Relaxed) {
            return;
        }
        let leases = self.clone();
        spawn(async move {
            let is_wanted = || !leases.locks.filter(State::needs_shared_watch).is_empty();
            leases.watch_while(Selection::Taken, is_wanted).await;
            leases.watching.has_shared_watch.store(false, Ordering::Relaxed);
        });
    }

    async fn watch_while(&self, selection: Selection<'_>, is_wanted: impl Fn() -> bool) {
        let until_unwanted = async {
            while is_wanted() {
                sleep(CHECK_PERIOD).await;
            }
        };
        tokio::select! {
            biased;
            () = until_unwanted => {}
            () = self.watch_with_restarts(selection) => {}
        }
    }

    async fn watch_with_restarts(&self, selection: Selection<'_>) {
        let mut period = Duration::ZERO;
        loop {
            let begun = now();
            // The denial of a watch that has worked may pass, until the backoff has reached its limit.
            let would_last = period == MAX_RESTART_PERIOD
                || !self.watching.has_watched(selection).load(Ordering::Relaxed);
            match self.watch_once(selection).await {
                Ok(()) => {}
                Err(error)
                    if is_denial(&error)
                        && would_last
                        && !self.watching.has_warned.swap(true, Ordering::Relaxed) =>
                {
                    log!(warn, "Leases can't be watched, so changes are noticed late: {error}");
                }
                Err(error) => log!(debug, "a watch of Leases has ended: {error}"),
            }
            if let Selection::One(lock) = selection
                && lock.state().watch.as_mut().is_some_and(|it| std::mem::take(&mut it.is_open))
            {
                // The waiters have to poll sooner now.
                lock.wake();
            }
            let has_lasted = now() > begun + period;
            period = if has_lasted { Duration::ZERO } else { period * 2 };
            period = period.clamp(MIN_RESTART_PERIOD, MAX_RESTART_PERIOD);
            sleep_until(begun + period).await;
        }
    }

    /// Runs one watch until it ends or lags.
    async fn watch_once(&self, selection: Selection<'_>) -> Result<()> {
        let selector = match selection {
            Selection::One(lock) => format!("fieldSelector=metadata.name%3D{}", lock.object),
            Selection::Taken => {
                let id = self.watching.client_id.get().map_or("", String::as_str);
                format!("labelSelector={}%3D{id}", percent::encode(CLIENT))
            }
        };
        // Version 0 begins with the current state. The version of a Lease that has not changed for
        // some minutes would be refused with 410, however often it is read again.
        let path = format!("{}?watch=1&resourceVersion=0&{selector}", self.api.leases);
        let (call, has_watched) =
            (Call::new(Verb::Watch, &path, None), self.watching.has_watched(selection));
        let reply = self.api.call(&call, now() + TIMEOUT).await.inspect_err(|error| {
            if is_denial(error) && !has_watched.load(Ordering::Relaxed) {
                self.api.pause(&call, DENIED_PAUSE);
            }
        })?;
        let connection = reply.events.ok_or_else(|| refusal(reply.status, &reply.body))?;
        has_watched.store(true, Ordering::Relaxed);
        let locks = match selection {
            Selection::One(lock) => {
                lock.state().watch.iter_mut().for_each(|watch| watch.is_open = true);
                vec![lock.clone()]
            }
            Selection::Taken => self.locks.filter(|state| state.cover().is_some()),
        };
        for lock in &locks {
            lock.state().unreported_since = Some(now());
        }
        tokio::select! {
            biased;
            result = self.read_events(connection, selection) => result,
            result = self.until_lagging(locks, selection) => result,
        }
    }

    /// Reads those of `locks` that a new watch doesn't report, and returns once it misses a change.
    async fn until_lagging(&self, locks: Vec<Arc<Lock>>, selection: Selection<'_>) -> Result<()> {
        sleep(FIRST_EVENT_TIME).await;
        for lock in locks {
            if lock.state().unreported_since.is_some() {
                self.read(&lock, now() + TIMEOUT).await?;
                lock.state().unreported_since = None;
            }
        }
        let lags = |state: &State| state.unreported_since.is_some_and(|at| now() > at + MAX_LAG);
        loop {
            sleep(CHECK_PERIOD).await;
            let is_lagging = match selection {
                Selection::One(lock) => lags(&lock.state()),
                Selection::Taken => {
                    !self.locks.filter(|state| state.needs_shared_watch() && lags(state)).is_empty()
                }
            };
            if is_lagging {
                return Ok(());
            }
        }
    }

    async fn read_events(
        &self,
        mut connection: Connection,
        selection: Selection<'_>,
    ) -> Result<()> {
        let mut text = Vec::new();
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
                self.handle_event(selection, &record, exists).await?;
            }
        }
        Ok(())
    }

    async fn handle_event(
        &self,
        selection: Selection<'_>,
        record: &Arc<Record>,
        exists: bool,
    ) -> Result<()> {
        let lock = match selection {
            Selection::One(lock) => Some(lock.clone()),
            Selection::Taken => record.name.as_deref().and_then(|name| self.locks.find(name)),
        };
        let Some(lock) = lock.filter(|lock| lock.object == record.object) else { return Ok(()) };
        if exists || matches!(selection, Selection::One(_)) {
            lock.observe(exists.then(|| record.clone()), Some(&record.version), None);
            return Ok(());
        }
        // A Lease whose label has changed is reported as deleted, too.
        lock.state().distrust();
        if lock.state().cover().is_some() {
            self.read(&lock, now() + TIMEOUT).await?;
        }
        Ok(())
    }
}
