//! A client in a driver process, and the lock operations that scenarios call on it.
#![expect(
    clippy::panic,
    reason = "a scenario whose request fails has nothing better to do than to fail"
)]

use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use fencelock_testserver::report::HANG_LIMIT;

use crate::driver::Driver;
use crate::history::{Claim, History, HoldMode};
use crate::lease::Lease;
use crate::line::{DriverError, Fields, Response};
use crate::set_scope::SetScope;
use crate::stage::eventually;
use crate::support::boot_nanos;

/// The TTL and the response timeout, in ms, unless a scenario sets them. Even a lease's first renewal
/// comes after [`HANG_LIMIT`], so a client that wrongly waits for one of these fails its scenario.
pub const MINUTES: u64 = 300_000;

/// Sets `key` to [`MINUTES`], unless it has a value.
fn or_minutes(fields: &Fields, key: &str) -> Fields {
    let fields = fields.clone();
    if fields.get(key).is_some() { fields } else { fields.with(key, MINUTES) }
}

/// One client in one driver.
#[derive(Clone, Debug)]
pub struct Party {
    driver: Arc<Driver>,
    /// The client's name in its driver.
    client: String,
    history: History,
}

/// A builder for an acquire request.
#[derive(Clone, Debug)]
#[must_use = "nothing is sent yet"]
pub struct AcquireBuilder {
    party: Party,
    lock: String,
    fields: Fields,
    /// Whether the TTL is left to the product, instead of being [`MINUTES`].
    has_default_ttl: bool,
}

/// An acquire that is in progress.
#[derive(Clone, Debug)]
pub struct PendingAcquire {
    party: Party,
    lock: String,
    id: String,
    request: u64,
    sharing: HoldMode,
}

impl Party {
    /// Connects a driver's client.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn connect(
        driver: Arc<Driver>,
        history: &History,
        options: &Fields,
    ) -> Result<Self, DriverError> {
        Self::connect_as("c".to_owned(), driver, history, options)
    }

    /// Connects one of several clients of a driver.
    pub(crate) fn connect_as(
        client: String,
        driver: Arc<Driver>,
        history: &History,
        options: &Fields,
    ) -> Result<Self, DriverError> {
        let party = Self { driver, client, history: history.clone() };
        let fields = or_minutes(options, "response_timeout").with("client", &party.client);
        party.driver.call("connect", &fields).map(|_| party)
    }

    /// Returns the client's process.
    pub fn driver(&self) -> &Driver {
        &self.driver
    }

    /// Returns a builder for an acquire of this lock.
    pub fn acquire(&self, lock: &str) -> AcquireBuilder {
        AcquireBuilder {
            party: self.clone(),
            lock: lock.to_owned(),
            fields: Fields::default().with("client", &self.client).with("name", lock),
            has_default_ttl: false,
        }
    }

    /// Opens the language's scope over these locks, and waits until its body runs.
    pub fn set_scope(&self, locks: &[impl std::borrow::Borrow<str>]) -> SetScope {
        self.set_scope_with_ttl(locks, MINUTES)
    }

    /// As [`set_scope`](Self::set_scope), with a TTL in ms.
    pub fn set_scope_with_ttl(
        &self,
        locks: &[impl std::borrow::Borrow<str>],
        ttl: u64,
    ) -> SetScope {
        let id = next_id();
        let fields = Fields::default().with("client", &self.client).with("set", &id);
        let fields = fields.with("names", locks.join(",")).with("ttl", ttl);
        let request = self.driver.send("set_scope", &fields);
        SetScope { party: self.clone(), id, request }.await_start()
    }

    /// Begins to follow an election. Returns the fields that name the watch in `changed`.
    pub fn watch(&self, election: &str) -> Fields {
        let watch = Fields::default().with("watch", next_id());
        let fields = watch.clone().with("client", &self.client).with("name", election);
        self.driver.call_ok("watch", &fields);
        watch
    }

    /// Returns the driver's response to `inspect`.
    pub fn inspect(&self, lock: &str) -> Fields {
        let fields = Fields::default().with("client", &self.client).with("name", lock);
        self.driver.call_ok("inspect", &fields)
    }

    /// Lists locks by a pattern and a limit, or by the defaults, each as `NAME,WAITERS,LABEL`.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn list(&self, wanted: Option<(&str, usize)>) -> Result<Vec<String>, DriverError> {
        let mut fields = Fields::default().with("client", &self.client);
        if let Some((pattern, limit)) = wanted {
            fields = fields.with("pattern", pattern).with("limit", limit);
        }
        let response = self.driver.call("list", &fields)?;
        let locks = response.text("locks").map_err(DriverError::usage)?;
        Ok(locks.split_terminator(';').map(str::to_owned).collect())
    }

    /// Takes a lock away from its holder, and returns whether it had one.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn force_release(&self, lock: &str) -> Result<bool, DriverError> {
        let fields = Fields::default().with("client", &self.client).with("name", lock);
        let response = self.driver.call("force_release", &fields)?;
        Ok(response.get("was_held") == Some("1"))
    }

    /// Ends the client's claims, kills its process with SIGKILL, and waits for it to exit.
    pub fn kill(&self) {
        self.history.end_all(self.driver.name(), boot_nanos());
        self.driver.kill();
    }

    /// Makes the process exit normally, and returns its exit status.
    pub fn exit(&self) -> ExitStatus {
        self.history.end_all(self.driver.name(), boot_nanos());
        self.driver.call_ok("exit", &Fields::default());
        let status = self.driver.await_exit(HANG_LIMIT);
        status.unwrap_or_else(|| panic!("{} did not exit", self.driver.name()))
    }

    /// Closes the client.
    pub fn close(&self) {
        self.history.end_all(self.driver.name(), boot_nanos());
        self.driver.call_ok("close", &Fields::default().with("client", &self.client));
    }
}

impl AcquireBuilder {
    pub(crate) fn to_fields(&self) -> Fields {
        if self.has_default_ttl { self.fields.clone() } else { or_minutes(&self.fields, "ttl") }
    }

    fn with(mut self, key: &str, value: impl std::fmt::Display) -> Self {
        self.fields = self.fields.with(key, value);
        self
    }

    /// Sets the TTL, in ms.
    pub fn ttl(self, ms: u64) -> Self {
        self.with("ttl", ms)
    }

    /// Gives no TTL, so that the product's default applies.
    pub fn default_ttl(self) -> Self {
        Self { has_default_ttl: true, ..self }
    }

    /// Turns automatic renewal off.
    pub fn unrenewed(self) -> Self {
        self.with("renew", 0)
    }

    /// Sets the maximum hold time, in ms.
    pub fn max_hold(self, ms: u64) -> Self {
        self.with("max_hold", ms)
    }

    /// Sets how long the client may keep the lock once another client waits, in ms.
    pub fn linger(self, ms: u64) -> Self {
        self.with("linger", ms)
    }

    /// Makes the end of the lease's scope return without waiting for the release's response.
    pub fn unconfirmed(self) -> Self {
        self.with("confirm_release", 0)
    }

    /// Acquires by the call that runs a function under the lock, in Go and async Rust. `leave` then
    /// ends that function. The other languages need no such call for a scope.
    pub fn scoped(self) -> Self {
        self.with("scoped", 1)
    }

    /// Sets how many replicas must acknowledge the grant.
    pub fn min_replicas(self, count: u32) -> Self {
        self.with("min_replicas", count)
    }

    /// Requests a shared lease.
    pub fn shared(self) -> Self {
        self.with("shared", 1)
    }

    /// Makes the lock a semaphore with `count` slots.
    pub fn slots(self, count: u32) -> Self {
        self.with("slots", count)
    }

    /// Sets the label that `inspect` shows.
    pub fn label(self, label: &str) -> Self {
        self.with("label", label)
    }

    /// Sets the group under which metrics are recorded.
    pub fn group(self, group: &str) -> Self {
        self.with("group", group)
    }

    /// Sets the acquire timeout, in ms.
    pub fn timeout(self, ms: u64) -> Self {
        self.with("timeout", ms)
    }

    /// Registers no loss callback, because in some languages the callback keeps the lease alive.
    pub fn unwatched(self) -> Self {
        self.with("unwatched", 1)
    }

    /// Prepares the driver for a [`PendingAcquire::cancel`].
    pub fn cancellable(self) -> Self {
        self.with("cancellable", 1)
    }

    fn send(self, op: &str) -> PendingAcquire {
        let id = next_id();
        let sharing = if self.fields.get("shared").is_some() {
            HoldMode::Shared
        } else if self.fields.get("slots").is_some() {
            HoldMode::Slot(0)
        } else {
            HoldMode::Exclusive
        };
        let request = self.party.driver.send(op, &self.to_fields().with("lease", &id));
        PendingAcquire { party: self.party, lock: self.lock, id, request, sharing }
    }

    /// Acquires this lock and `other`: both or neither.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn together_with(self, other: &str) -> Result<[Lease; 2], DriverError> {
        self.start_together_with(other).outcome()
    }

    /// Starts to acquire this lock and `other`.
    pub fn start_together_with(self, other: &str) -> PendingAcquireBoth {
        let ids = [next_id(), next_id()];
        let fields = self.to_fields().with("with", other);
        let fields = fields.with("lease", &ids[0]).with("other", &ids[1]);
        let request = self.party.driver.send("together", &fields);
        PendingAcquireBoth { party: self.party, locks: [self.lock, other.to_owned()], ids, request }
    }

    /// Starts to acquire and release a set of `n` locks, named as this one with a number from 0 on.
    /// Returns a function that waits for the result.
    pub fn start_set_section(self, n: usize) -> impl FnOnce() -> Result<(), DriverError> {
        let request = self.party.driver.send("set_section", &self.to_fields().with("n", n));
        move || self.party.driver.response(request).map(drop)
    }

    /// Starts a job that runs once per tick, named after the lock.
    pub fn once(self, tick: &str) -> OnceCall {
        self.with("tick", tick).start_job()
    }

    /// Starts a job that runs once in each period, in ms, if the job is due.
    pub fn every(self, period: u64) -> OnceCall {
        self.with("every", period).start_job()
    }

    fn start_job(self) -> OnceCall {
        let id = next_id();
        let fields = self.to_fields().with("lease", &id);
        OnceCall { request: self.party.driver.send("once", &fields), party: self.party, id }
    }

    /// Takes over the detached lease of this lock that has this text.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn adopt(self, text: &str) -> Result<Lease, DriverError> {
        self.with("text", text).send("adopt").outcome()
    }

    /// Starts a campaign in the election that has the lock's name.
    pub fn campaign(self, outlasts_outage: bool) -> PendingAcquire {
        self.with("outlast_outage", u8::from(outlasts_outage)).send("campaign")
    }

    /// Starts the acquire without waiting for its result.
    pub fn start(self) -> PendingAcquire {
        self.send("acquire")
    }

    /// Acquires the lock, and panics if that fails.
    pub fn lease(self) -> Lease {
        self.start().lease()
    }

    /// Runs an acquire that must fail, and returns its error.
    pub fn expect_error(self) -> DriverError {
        self.start().expect_error()
    }

    /// Runs an acquire that must fail within a timeout of `ms`, and returns the error that the server's
    /// response caused. The timeout also limits the wait for that response, so an acquire that got
    /// none is followed by another.
    pub fn error_with_timeout(self, ms: u64) -> DriverError {
        let acquire = self.timeout(ms);
        eventually("the server responds before the timeout", || {
            Some(acquire.clone().expect_error()).filter(|error| !error.is_unanswered())
        })
    }

    /// Tries to acquire the lock without waiting. Returns `None` if it is taken.
    pub fn attempt(self) -> Option<Lease> {
        let waiting = self.send("try");
        match waiting.response() {
            Ok(fields) if fields.get("busy").is_some() => None,
            Ok(fields) => Some(waiting.record_lease(&fields)),
            Err(error) => panic!("{}: try: {error:?}", waiting.party.driver.name()),
        }
    }

    /// Runs a `try` that must fail, and returns its error.
    pub fn attempt_error(self) -> DriverError {
        self.send("try").expect_error()
    }

    /// Starts a loop that acquires and releases the lock `n` times.
    pub fn sections(self, n: u64) -> SectionLoop {
        let request = self.party.driver.send("sections", &self.to_fields().with("n", n));
        SectionLoop { party: self.party, lock: self.lock, request }
    }
}

/// Returns a unique lease id.
fn next_id() -> String {
    static LAST: AtomicU64 = AtomicU64::new(0);
    format!("l{}", LAST.fetch_add(1, Ordering::Relaxed))
}

/// An acquire of two locks that is in progress.
#[derive(Debug)]
pub struct PendingAcquireBoth {
    party: Party,
    locks: [String; 2],
    ids: [String; 2],
    request: u64,
}

impl PendingAcquireBoth {
    /// Whether the acquire has finished.
    pub fn is_finished(&self) -> bool {
        self.party.driver.has_response(self.request)
    }

    /// Waits for both leases.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn outcome(self) -> Result<[Lease; 2], DriverError> {
        let Party { driver, history, .. } = &self.party;
        driver.response(self.request)?;
        Ok([0, 1].map(|at| {
            let held = driver.call_ok("held", &Fields::default().with("lease", &self.ids[at]));
            Lease::read(driver, history, &self.locks[at], &self.ids[at], &held, HoldMode::Exclusive)
        }))
    }
}

/// A `once` call, whose job may be waiting or running.
#[derive(Debug)]
pub struct OnceCall {
    party: Party,
    id: String,
    request: u64,
}

impl OnceCall {
    /// Waits until the job has started in this driver, and returns its fencing token.
    pub fn await_start(&self) -> u64 {
        let begun = self.party.driver.await_event("working", &self.id, HANG_LIMIT);
        let fence = begun.as_ref().and_then(|fields| fields.number("fence").ok());
        let driver = &self.party.driver;
        fence.unwrap_or_else(|| {
            panic!("{} {}: the job did not start", driver.failure_prefix(), driver.name())
        })
    }

    /// Waits until the job has started, or the call has returned without running it: then `None`.
    pub fn started_or_skipped(self) -> Option<Self> {
        let has_started = eventually("the job starts or is skipped", || {
            let started = self.party.driver.await_event("working", &self.id, Duration::ZERO);
            started.map(|_| true).or_else(|| self.is_finished().then_some(false))
        });
        if !has_started {
            assert_eq!(self.ran(), Ok(false));
        }
        has_started.then_some(self)
    }

    /// Whether the call has returned.
    pub fn is_finished(&self) -> bool {
        self.party.driver.has_response(self.request)
    }

    /// Makes the job succeed.
    pub fn finish(&self) {
        self.party.driver.call_ok("finish", &Fields::default().with("lease", &self.id));
    }

    /// Makes the job fail.
    pub fn fail(&self) {
        let fields = Fields::default().with("lease", &self.id).with("failed", 1);
        self.party.driver.call_ok("finish", &fields);
    }

    /// Waits for the call to return, and returns whether the job ran in this driver.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn ran(&self) -> Result<bool, DriverError> {
        Ok(self.party.driver.response(self.request)?.get("ran") == Some("1"))
    }
}

/// A running loop of short critical sections.
#[derive(Debug)]
pub struct SectionLoop {
    party: Party,
    lock: String,
    request: u64,
}

impl SectionLoop {
    /// Whether the loop has finished.
    pub fn is_finished(&self) -> bool {
        self.party.driver.has_response(self.request)
    }

    /// Waits for the loop to finish, and records every claim.
    pub fn finish(self) {
        let name = self.party.driver.name();
        let fields = match self.party.driver.response(self.request) {
            Ok(fields) => fields,
            Err(error) => panic!("{name}: sections: {error:?}"),
        };
        for span in fields.get("spans").unwrap_or_default().split(',') {
            let parts: Option<Vec<u64>> = span.split(':').map(|part| part.parse().ok()).collect();
            let Some([fence, from, until]) = parts.as_deref() else {
                panic!("{name}: not a span: {span:?}");
            };
            let claim = Claim {
                party: name.to_owned(),
                fence: Some(*fence).filter(|&fence| fence != 0),
                from: *from,
                until: *until,
                sharing: HoldMode::Exclusive,
            };
            self.party.history.record(&self.lock, claim);
        }
    }
}

impl PendingAcquire {
    fn response(&self) -> Response {
        self.party.driver.response(self.request)
    }

    fn record_lease(&self, fields: &Fields) -> Lease {
        let (driver, history) = (&self.party.driver, &self.party.history);
        Lease::read(driver, history, &self.lock, &self.id, fields, self.sharing)
    }

    /// Waits for the acquire to finish.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn outcome(&self) -> Result<Lease, DriverError> {
        self.response().map(|fields| self.record_lease(&fields))
    }

    /// Waits for the lease, and panics if the acquire fails.
    pub fn lease(&self) -> Lease {
        let outcome = self.outcome();
        outcome.unwrap_or_else(|error| panic!("{}: acquire: {error:?}", self.party.driver.name()))
    }

    /// Waits for the error, and panics if the acquire succeeds.
    pub fn expect_error(&self) -> DriverError {
        match self.outcome() {
            Ok(lease) => panic!("{}: acquire: {lease:?}", self.party.driver.name()),
            Err(error) => error,
        }
    }

    /// Whether the acquire has finished.
    pub fn is_finished(&self) -> bool {
        self.party.driver.has_response(self.request)
    }

    /// Cancels the acquire with the language's own mechanism.
    pub fn cancel(&self) {
        let fields = Fields::default().with("request", self.request);
        self.party.driver.send("cancel", &fields);
    }
}

impl Drop for PendingAcquire {
    /// Records a grant that a failing scenario has not read. A wrongly granted lock would otherwise
    /// show only as a timeout, such as that of a wait for the queue to grow.
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        let unread = self.party.driver.response_within(self.request, Duration::ZERO);
        let is_grant = |fields: &Fields| {
            let has_fence = fields.get("fence").is_none() || fields.number("fence").is_ok();
            has_fence && fields.number("at").is_ok() && fields.number("remaining").is_ok()
        };
        if let Some(grant) = unread.and_then(Result::ok).filter(is_grant) {
            self.record_lease(&grant);
        }
    }
}
