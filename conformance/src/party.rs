//! A driver with a client, and what can be asked of it.
#![expect(
    clippy::panic,
    reason = "a scenario whose request fails has nothing better to do than to fail"
)]

use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use crate::driver::{Driver, LIMIT};
use crate::history::{Claim, History, Sharing};
use crate::kit::boot_nanos;
use crate::lease::Lease;
use crate::line::{Answer, Fault, Fields};

/// One client in one driver.
#[derive(Clone, Debug)]
pub struct Party {
    driver: Arc<Driver>,
    history: History,
}

/// An acquire that is being put together.
#[derive(Clone, Debug)]
#[must_use = "nothing is sent yet"]
pub struct Wish {
    party: Party,
    lock: String,
    fields: Fields,
}

/// An acquire under way.
#[derive(Clone, Debug)]
pub struct Waiting {
    party: Party,
    lock: String,
    id: String,
    request: u64,
    sharing: Sharing,
}

impl Party {
    /// Connects a driver's client.
    ///
    /// # Errors
    ///
    /// What `connect` says.
    pub fn connect(
        driver: Arc<Driver>,
        history: &History,
        options: &Fields,
    ) -> Result<Self, Fault> {
        let party = Self { driver, history: history.clone() };
        let fields = options.clone().with("client", "c");
        party.driver.call("connect", &fields).map(|_| party)
    }

    /// The process.
    pub fn driver(&self) -> &Driver {
        &self.driver
    }

    /// Begins an acquire of this lock.
    pub fn acquire(&self, lock: &str) -> Wish {
        Wish {
            party: self.clone(),
            lock: lock.to_owned(),
            fields: Fields::default().with("client", "c").with("name", lock),
        }
    }

    /// What a lock looks like.
    pub fn inspect(&self, lock: &str) -> Fields {
        let fields = Fields::default().with("client", "c").with("name", lock);
        self.driver.must("inspect", &fields)
    }

    /// Takes a lock away from whoever holds it; whether anybody did.
    ///
    /// # Errors
    ///
    /// What the driver said.
    pub fn force_release(&self, lock: &str) -> Result<bool, Fault> {
        let fields = Fields::default().with("client", "c").with("name", lock);
        let answer = self.driver.call("force_release", &fields)?;
        Ok(answer.get("was_held") == Some("1"))
    }

    /// Kills the process (SIGKILL) and returns when it is gone: it claims nothing from then on.
    pub fn kill(&self) {
        self.history.end_all(self.driver.name(), boot_nanos());
        self.driver.kill();
    }

    /// Ends the program; gives its exit status.
    pub fn exit(&self) -> ExitStatus {
        self.history.end_all(self.driver.name(), boot_nanos());
        self.driver.must("exit", &Fields::default());
        let status = self.driver.ended(LIMIT);
        status.unwrap_or_else(|| panic!("[timing] {} does not exit", self.driver.name()))
    }

    /// Closes the client.
    pub fn close(&self) {
        self.history.end_all(self.driver.name(), boot_nanos());
        self.driver.must("close", &Fields::default().with("client", "c"));
    }
}

impl Wish {
    pub(crate) fn into_fields(self) -> Fields {
        self.fields
    }

    fn with(mut self, key: &str, value: impl std::fmt::Display) -> Self {
        self.fields = self.fields.with(key, value);
        self
    }

    /// The TTL in ms.
    pub fn ttl(self, ms: u64) -> Self {
        self.with("ttl", ms)
    }

    /// No renewal.
    pub fn unrenewed(self) -> Self {
        self.with("renew", 0)
    }

    /// The longest time to hold, in ms.
    pub fn max_hold(self, ms: u64) -> Self {
        self.with("max_hold", ms)
    }

    /// How long it may stay with the client once another one waits, in ms.
    pub fn linger(self, ms: u64) -> Self {
        self.with("linger", ms)
    }

    /// The end of its scope waits for no answer.
    pub fn unconfirmed(self) -> Self {
        self.with("confirm_release", 0)
    }

    /// How many replicas must have it.
    pub fn min_replicas(self, count: u32) -> Self {
        self.with("min_replicas", count)
    }

    /// Others may hold it, too.
    pub fn shared(self) -> Self {
        self.with("shared", 1)
    }

    /// So many may hold it at a time.
    pub fn slots(self, count: u32) -> Self {
        self.with("slots", count)
    }

    /// A text for observers.
    pub fn label(self, label: &str) -> Self {
        self.with("label", label)
    }

    /// The group under which it is measured.
    pub fn group(self, group: &str) -> Self {
        self.with("group", group)
    }

    /// How long to wait, in ms.
    pub fn timeout(self, ms: u64) -> Self {
        self.with("timeout", ms)
    }

    /// Its loss need not be told: in some languages whoever is to hear of it keeps the lease.
    pub fn unwatched(self) -> Self {
        self.with("unwatched", 1)
    }

    /// A cancel may follow.
    pub fn cancellable(self) -> Self {
        self.with("cancellable", 1)
    }

    fn send(self, op: &str) -> Waiting {
        let id = next_id();
        let sharing = if self.fields.get("shared").is_some() {
            Sharing::Reads
        } else if self.fields.get("slots").is_some() {
            Sharing::Slot(0)
        } else {
            Sharing::No
        };
        let request = self.party.driver.send(op, &self.fields.with("lease", &id));
        Waiting { party: self.party, lock: self.lock, id, request, sharing }
    }

    /// Takes this lock and another one: both or none.
    ///
    /// # Errors
    ///
    /// What the driver said.
    pub fn together_with(self, other: &str) -> Result<[Lease; 2], Fault> {
        self.start_together_with(other).outcome()
    }

    /// Begins to take this lock and another one.
    pub fn start_together_with(self, other: &str) -> Both {
        let ids = [next_id(), next_id()];
        let fields = self.fields.clone().with("with", other);
        let fields = fields.with("lease", &ids[0]).with("other", &ids[1]);
        let request = self.party.driver.send("together", &fields);
        Both { party: self.party, locks: [self.lock, other.to_owned()], ids, request }
    }

    /// Begins to do a job with the lock's name, once for this tick.
    pub fn once(self, tick: &str) -> Once {
        let id = next_id();
        let fields = self.fields.with("tick", tick).with("lease", &id);
        Once { request: self.party.driver.send("once", &fields), party: self.party, id }
    }

    /// Begins to wait for the lock.
    pub fn start(self) -> Waiting {
        self.send("acquire")
    }

    /// Takes the lock.
    pub fn lease(self) -> Lease {
        self.start().lease()
    }

    /// Fails to take the lock.
    pub fn fault(self) -> Fault {
        self.start().fault()
    }

    /// Takes the lock if it is free.
    pub fn attempt(self) -> Option<Lease> {
        let waiting = self.send("try");
        match waiting.answer() {
            Ok(fields) if fields.get("busy").is_some() => None,
            Ok(fields) => Some(waiting.had(&fields)),
            Err(fault) => panic!("{}: try: {fault:?}", waiting.party.driver.name()),
        }
    }

    /// Fails to take the lock without waiting for it.
    pub fn attempt_fault(self) -> Fault {
        self.send("try").fault()
    }

    /// Begins to take and give back the lock so often.
    pub fn sections(self, n: u64) -> Sections {
        let request = self.party.driver.send("sections", &self.fields.with("n", n));
        Sections { party: self.party, lock: self.lock, request }
    }
}

/// A name for a lease that no other one has.
fn next_id() -> String {
    static LAST: AtomicU64 = AtomicU64::new(0);
    format!("l{}", LAST.fetch_add(1, Ordering::Relaxed))
}

/// Two locks that are taken together, under way.
#[derive(Debug)]
pub struct Both {
    party: Party,
    locks: [String; 2],
    ids: [String; 2],
    request: u64,
}

impl Both {
    /// Whether that is over.
    pub fn is_over(&self) -> bool {
        self.party.driver.has_answered(self.request)
    }

    /// Waits for the end.
    ///
    /// # Errors
    ///
    /// What the driver said.
    pub fn outcome(self) -> Result<[Lease; 2], Fault> {
        let Party { driver, history } = &self.party;
        driver.answer(self.request)?;
        Ok([0, 1].map(|at| {
            let held = driver.must("held", &Fields::default().with("lease", &self.ids[at]));
            Lease::read(driver, history, &self.locks[at], &self.ids[at], &held, Sharing::No)
        }))
    }
}

/// A job that runs once, wanted or under way.
#[derive(Debug)]
pub struct Once {
    party: Party,
    id: String,
    request: u64,
}

impl Once {
    /// Waits until the job has begun here; its fence.
    pub fn working(&self) -> u64 {
        let begun = self.party.driver.event("working", &self.id, LIMIT);
        let fence = begun.as_ref().and_then(|fields| fields.number("fence").ok());
        let driver = &self.party.driver;
        fence.unwrap_or_else(|| {
            panic!("{} {}: the job does not begin", driver.silence(), driver.name())
        })
    }

    /// Whether the caller was told how it went.
    pub fn is_over(&self) -> bool {
        self.party.driver.has_answered(self.request)
    }

    /// Has the job end.
    pub fn finish(&self) {
        self.party.driver.must("finish", &Fields::default().with("lease", &self.id));
    }

    /// Has the job fail.
    pub fn fail(&self) {
        let fields = Fields::default().with("lease", &self.id).with("failed", 1);
        self.party.driver.must("finish", &fields);
    }

    /// Waits until the caller is told whether the job ran here.
    ///
    /// # Errors
    ///
    /// What the driver said.
    pub fn ran(&self) -> Result<bool, Fault> {
        Ok(self.party.driver.answer(self.request)?.get("ran") == Some("1"))
    }
}

/// Many short leases in a row, under way.
#[derive(Debug)]
pub struct Sections {
    party: Party,
    lock: String,
    request: u64,
}

impl Sections {
    /// Whether they are done.
    pub fn is_over(&self) -> bool {
        self.party.driver.has_answered(self.request)
    }

    /// Waits until they are done, and notes every claim.
    pub fn finish(self) {
        let name = self.party.driver.name();
        // Thousands of sections take the JVM 2 s of processor time, which a dozen scenarios share.
        let early = self.party.driver.answer_within(self.request, 2 * LIMIT);
        let fields = match early.unwrap_or_else(|| self.party.driver.answer(self.request)) {
            Ok(fields) => fields,
            Err(fault) => panic!("{name}: sections: {fault:?}"),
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
                sharing: Sharing::No,
            };
            self.party.history.note(&self.lock, claim);
        }
    }
}

impl Waiting {
    fn answer(&self) -> Answer {
        self.party.driver.answer(self.request)
    }

    fn had(&self, fields: &Fields) -> Lease {
        let (driver, history) = (&self.party.driver, &self.party.history);
        Lease::read(driver, history, &self.lock, &self.id, fields, self.sharing)
    }

    /// Waits for the end.
    ///
    /// # Errors
    ///
    /// What the driver said.
    pub fn outcome(&self) -> Result<Lease, Fault> {
        self.answer().map(|fields| self.had(&fields))
    }

    /// Waits for the lease.
    pub fn lease(&self) -> Lease {
        let outcome = self.outcome();
        outcome.unwrap_or_else(|fault| panic!("{}: acquire: {fault:?}", self.party.driver.name()))
    }

    /// Waits for the failure.
    pub fn fault(&self) -> Fault {
        match self.outcome() {
            Ok(lease) => panic!("{}: acquire: {lease:?}", self.party.driver.name()),
            Err(fault) => fault,
        }
    }

    /// Whether the wait is over.
    pub fn is_over(&self) -> bool {
        self.party.driver.has_answered(self.request)
    }

    /// Cancels the wait, in whatever way the language has.
    pub fn cancel(&self) {
        let fields = Fields::default().with("request", self.request);
        self.party.driver.send("cancel", &fields);
    }
}

impl Drop for Waiting {
    /// Records a grant that a failing scenario has not read. A waiter that was wrongly let in would
    /// otherwise show only as a timeout, such as that of a wait for the queue to grow.
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        let unread = self.party.driver.answer_within(self.request, Duration::ZERO);
        let is_grant = |fields: &Fields| {
            let has_fence = fields.get("fence").is_none() || fields.number("fence").is_ok();
            has_fence && fields.number("at").is_ok() && fields.number("remaining").is_ok()
        };
        if let Some(grant) = unread.and_then(Result::ok).filter(is_grant) {
            self.had(&grant);
        }
    }
}
