//! A worker repeatedly acquires a lock through a driver, reads and writes the protected data, and
//! releases or abandons the lease.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use fastrand::Rng;
use fencelock_conformance::driver::Driver;
use fencelock_conformance::history::HoldMode;
use fencelock_conformance::line::{Fields, Response};
use fencelock_conformance::support::boot_nanos;

use crate::event::EventKind;
use crate::log::Log;
use crate::records::{Records, Update, Writer};
use crate::seat::{Reply, Seat, await_response, call_driver};
use crate::store::{Snapshot, Stores};

/// The TTLs that workers choose from, in ms.
const TTLS: [u64; 3] = [500, 800, 1500];
/// The longest TTL, in ms.
pub const LONGEST_TTL: u64 = 1500;
/// The name of the lock that is mostly acquired shared.
pub const SHARED_LOCK: &str = "read-by-many";
/// The name of the lock that is mostly used as a semaphore.
pub const SEMAPHORE_LOCK: &str = "with-slots";
/// The name of the lock that lingers in clients, and so is not served in FIFO order.
pub const LINGERING_LOCK: &str = "kept-by-a-client";
/// The lease duration that a worker assumes if it ignores expiry.
const FOREVER: u64 = u64::MAX / 4;

/// The state that all workers share.
#[derive(Debug)]
pub struct WorkerContext<'a> {
    /// The run's log.
    pub log: &'a Log,
    /// The data that the locks protect.
    pub stores: &'a Stores<'a>,
    /// The protected rows in `PostgreSQL`, if that is the backend.
    pub records: Option<&'a Records<'a>>,
    /// The locks' names. The first one is the most contended.
    pub locks: &'a [String],
    /// Set when the workers must stop.
    pub stop: &'a AtomicBool,
    /// A negative control: workers never renew, and assume that a lease is valid until they release
    /// it.
    pub ignores_expiry: bool,
}

/// One caller of a driver's client.
#[derive(Debug)]
pub struct Worker<'a> {
    context: &'a WorkerContext<'a>,
    seat: &'a Seat,
    name: String,
    /// Whether this worker may cancel. Python can interrupt only its main thread, which serves one
    /// wait.
    may_cancel: bool,
    rng: Rng,
}

/// A lease that a worker holds.
struct HeldLease<'d> {
    driver: &'d Arc<Driver>,
    lock: String,
    id: String,
    fence: u64,
    renew: bool,
    sharing: HoldMode,
    /// Whether the lease has no loss callback. In some languages a callback keeps a dropped lease
    /// alive.
    is_unwatched: bool,
}

/// The driver has exited, which ends the round early.
struct DriverExited;

fn sleep_ms(ms: u64) {
    thread::sleep(Duration::from_millis(ms));
}

impl<'a> Worker<'a> {
    /// Creates a worker with its own random number generator.
    pub fn new(
        context: &'a WorkerContext<'a>,
        seat: &'a Seat,
        name: String,
        may_cancel: bool,
        rng: Rng,
    ) -> Self {
        Self { context, seat, name, may_cancel, rng }
    }

    /// Runs rounds until the run is over.
    pub fn run(mut self) {
        let mut writer = self.context.records.map(Records::writer);
        while !self.context.stop.load(Ordering::Relaxed) {
            let Some(driver) = self.seat.driver(self.context.log, self.context.stop) else {
                return;
            };
            // If the driver has exited, the seat replaces it in the next round.
            let _ = self.run_round(&driver, writer.as_mut());
            self.record_losses(&driver);
        }
    }

    fn record(&self, kind: EventKind) {
        self.context.log.record(kind);
    }

    fn record_losses(&self, driver: &Driver) {
        for (event, fields) in driver.take_events() {
            let (lease, at) = (fields.text("lease"), fields.number("at"));
            if let ("lost", Ok(lease), Ok(at)) = (event.as_str(), lease, at) {
                let reason = fields.get("reason").unwrap_or_default().to_owned();
                if reason == "forked" {
                    // This event comes from a forked child, which shares its parent's output.
                    continue;
                }
                self.context.log.record_at(at, EventKind::Lost { lease: lease.to_owned(), reason });
            }
        }
    }

    /// Returns the response in a reply. A driver that hangs is logged and killed.
    fn unwrap_reply(
        &self,
        driver: &Driver,
        op: &str,
        reply: Reply,
    ) -> Result<Response, DriverExited> {
        match reply {
            Reply::Received(outcome) => Ok(outcome),
            Reply::Gone => Err(DriverExited),
            Reply::Hung => {
                self.record(EventKind::Hung { worker: self.name.clone(), op: op.to_owned() });
                self.seat.kill(driver);
                Err(DriverExited)
            }
        }
    }

    fn call(&self, driver: &Driver, op: &str, fields: &Fields) -> Result<Response, DriverExited> {
        let reply = call_driver(driver, op, fields, Duration::ZERO);
        self.unwrap_reply(driver, op, reply)
    }

    fn run_round(
        &mut self,
        driver: &Arc<Driver>,
        writer: Option<&mut Writer<'_>>,
    ) -> Result<(), DriverExited> {
        let Some(held_lease) = self.acquire(driver)? else { return Ok(()) };
        let writer = writer.filter(|_| held_lease.sharing == HoldMode::Exclusive);
        let update = writer
            .and_then(|writer| Some((writer.read(&held_lease.lock, held_lease.fence)?, writer)));
        self.hold(&held_lease)?;
        if self.seat.fork.swap(false, Ordering::Relaxed) {
            self.fork(&held_lease)?;
        }
        match update {
            Some((update, writer)) => self.end_lease_and_update(&held_lease, writer, update),
            None => self.end_lease(&held_lease),
        }
    }

    /// Releases after the commit, which is correct, or wrongly before the commit or before the
    /// write.
    fn end_lease_and_update(
        &mut self,
        held_lease: &HeldLease<'_>,
        writer: &mut Writer<'_>,
        mut update: Update,
    ) -> Result<(), DriverExited> {
        let outcome;
        match self.rng.u32(..100) {
            0..60 => {
                writer.write(&mut update);
                writer.commit(&update);
                return self.end_lease(held_lease);
            }
            60..80 => {
                writer.write(&mut update);
                outcome = self.end_lease(held_lease);
                sleep_ms(self.rng.u64(..20));
            }
            _ => {
                outcome = self.end_lease(held_lease);
                sleep_ms(self.rng.u64(..400));
                writer.write(&mut update);
            }
        }
        writer.commit(&update);
        outcome
    }

    #[expect(clippy::too_many_lines, reason = "a branch for each way to acquire")]
    fn acquire<'d>(
        &mut self,
        driver: &'d Arc<Driver>,
    ) -> Result<Option<HeldLease<'d>>, DriverExited> {
        static LAST: AtomicU64 = AtomicU64::new(0);
        let locks = self.context.locks;
        let lock = if self.rng.bool() {
            locks[0].clone()
        } else {
            self.rng.choice(locks).map_or_else(String::new, Clone::clone)
        };
        let ttl = TTLS[self.rng.usize(..TTLS.len())];
        let renew = !self.context.ignores_expiry && self.rng.u32(..100) < 80;
        let (is_try, cancel) = match self.rng.u32(..100) {
            0..15 => (true, false),
            15..25 => (false, self.may_cancel),
            _ => (false, false),
        };
        let timeout = *self.rng.choice(&[30, 300, 3000, 8000]).unwrap_or(&3000);
        // With a dot before the number, a driver would take this for a lease of a set.
        let id = format!("{}_{}", self.name, LAST.fetch_add(1, Ordering::Relaxed));
        let mut fields = Fields::default()
            .with("client", "c")
            .with("lease", &id)
            .with("name", &lock)
            .with("ttl", ttl)
            .with("renew", u8::from(renew));
        let is_unwatched = self.rng.u32(..100) < 15;
        if is_unwatched {
            fields = fields.with("unwatched", 1);
        }
        if lock != LINGERING_LOCK {
            // The observer recognises the request in the queue by this label.
            fields = fields.with("label", &id);
        }
        let mode = self.choose_mode(&lock);
        fields = match mode {
            HoldMode::Exclusive if lock == LINGERING_LOCK && renew && self.rng.u32(..4) > 0 => {
                fields.with("linger", self.rng.choice(&[2, 20]).unwrap_or(&20))
            }
            HoldMode::Exclusive => fields,
            HoldMode::Shared => fields.with("shared", 1),
            HoldMode::Slot(count) => fields.with("slots", count),
        };
        let op = if is_try { "try" } else { "acquire" };
        if !is_try {
            fields = fields.with("timeout", timeout);
        }
        if cancel {
            fields = fields.with("cancellable", 1);
        }
        self.record(EventKind::Request {
            worker: self.name.clone(),
            lock: lock.clone(),
            waits: !is_try,
        });
        let request = driver.send(op, &fields);
        if cancel {
            sleep_ms(self.rng.u64(..60));
            driver.send("cancel", &Fields::default().with("request", request));
        }
        let reply = await_response(driver, request, Duration::from_millis(timeout));
        let refused = |kind: &str| {
            self.record(EventKind::Refused { worker: self.name.clone(), kind: kind.to_owned() });
        };
        match self.unwrap_reply(driver, op, reply) {
            Err(DriverExited) => {
                refused("gone");
                Err(DriverExited)
            }
            Ok(Err(fault)) => {
                refused(&fault.kind);
                if matches!(fault.kind.as_str(), "usage" | "internal" | "invalid_argument") {
                    let op = format!("{op}: {}", fault.message());
                    self.record(EventKind::Hung { worker: self.name.clone(), op });
                }
                // Back off, so that failing workers leave CPU time to the others during an outage.
                sleep_ms(self.rng.u64(..40));
                Ok(None)
            }
            Ok(Ok(response)) if response.get("busy").is_some() => {
                refused("busy");
                Ok(None)
            }
            Ok(Ok(response)) => {
                let number = |key| response.number(key).unwrap_or_default();
                let sharing = match mode {
                    HoldMode::Slot(count) => {
                        let slot = number("slot");
                        self.record(EventKind::Slot { lease: id.clone(), slot, count });
                        HoldMode::Slot(slot)
                    }
                    other => other,
                };
                let remaining =
                    if self.context.ignores_expiry { FOREVER } else { number("remaining") };
                let event = EventKind::Grant {
                    worker: self.name.clone(),
                    lock: lock.clone(),
                    lease: id.clone(),
                    driver: driver.name().to_owned(),
                    fence: number("fence"),
                    remaining,
                    ttl: if self.context.ignores_expiry { FOREVER } else { ttl * 1_000_000 },
                    renew,
                    sharing,
                };
                self.context.log.record_at(number("at"), event);
                Ok(Some(HeldLease {
                    driver,
                    lock,
                    id,
                    fence: number("fence"),
                    renew,
                    sharing,
                    is_unwatched,
                }))
            }
        }
    }

    /// Chooses the mode of an acquire. The shared lock and the semaphore are exclusive one time in
    /// four.
    fn choose_mode(&mut self, lock: &str) -> HoldMode {
        let alone = self.rng.u32(..4) == 0;
        match lock {
            SHARED_LOCK if !alone => HoldMode::Shared,
            SEMAPHORE_LOCK if !alone => HoldMode::Slot(self.rng.u64(2..5)),
            _ => HoldMode::Exclusive,
        }
    }

    /// Checks whether the lease is held, as every holder should before each step.
    fn is_held(&self, held_lease: &HeldLease<'_>) -> Result<bool, DriverExited> {
        let fields = Fields::default().with("lease", &held_lease.id);
        let Ok(response) = self.call(held_lease.driver, "held", &fields)? else { return Ok(false) };
        if self.context.ignores_expiry {
            return Ok(true);
        }
        let number = |key| response.number(key).unwrap_or_default();
        let (held, lease) = (number("held") == 1, held_lease.id.clone());
        let event = if held {
            EventKind::Held { lease, remaining: number("remaining") }
        } else {
            EventKind::NotHeld { lease }
        };
        self.context.log.record_at(number("at"), event);
        Ok(held)
    }

    /// Reads the protected record, and writes it a few times.
    fn hold(&mut self, held_lease: &HeldLease<'_>) -> Result<(), DriverExited> {
        let (writes, longest) = match self.rng.u32(..100) {
            0..60 => (1, 3),
            60..92 => (2, 30),
            _ => (6, 100),
        };
        if held_lease.sharing != HoldMode::Exclusive {
            // Shared holders don't write, so they only check their lease.
            for _ in 0..writes {
                sleep_ms(self.rng.u64(..=longest));
                if !self.is_held(held_lease)? {
                    break;
                }
            }
            return Ok(());
        }
        let Some(mut seen) = self.context.stores.read(&held_lease.lock, held_lease.fence) else {
            return Ok(());
        };
        if self.context.ignores_expiry && self.rng.u32(..10) == 0 {
            // Work past the longest TTL, as a fault rarely suspends a process between read and
            // write.
            sleep_ms(TTLS[TTLS.len() - 1] + 500);
        }
        for _ in 0..writes {
            sleep_ms(self.rng.u64(..=longest));
            if !self.write(held_lease, &mut seen)? {
                break;
            }
        }
        Ok(())
    }

    fn write(
        &mut self,
        held_lease: &HeldLease<'_>,
        seen: &mut Snapshot,
    ) -> Result<bool, DriverExited> {
        if !self.is_held(held_lease)? {
            return Ok(false);
        }
        // A round trip to the driver delays the write if the process is suspended after its check.
        if self.rng.bool() {
            let _ = self.call(held_lease.driver, "hello", &Fields::default())?;
        }
        Ok(self.context.stores.write(&held_lease.lock, held_lease.fence, seen))
    }

    /// Forks the driver. The child must not hold the parent's lease, and acquires a lock of its
    /// own.
    fn fork(&mut self, held_lease: &HeldLease<'_>) -> Result<(), DriverExited> {
        let fields = Fields::default()
            .with("client", "c")
            .with("lease", &held_lease.id)
            .with("name", format!("fork-{}", self.name))
            .with("ttl", 1000)
            .with("timeout", 5000);
        let reply = call_driver(held_lease.driver, "fork", &fields, Duration::from_secs(5));
        let outcome = self.unwrap_reply(held_lease.driver, "fork", reply)?;
        let holds_lease = |child: &Fields| child.get("held") != Some("0");
        if let Some(child) = outcome.ok().filter(holds_lease) {
            let what = format!("a forked child of {} has its parent's lease:{child}", self.name);
            self.record(EventKind::Broken { what });
        }
        Ok(())
    }

    fn end_lease(&mut self, held_lease: &HeldLease<'_>) -> Result<(), DriverExited> {
        let how = self.rng.u32(..100);
        let fields = Fields::default().with("lease", &held_lease.id);
        // A garbage collector doesn't end a renewed lease, as its work may go on.
        let ends_if_dropped =
            !held_lease.renew || self.seat.language.capabilities.contains(&"drop");
        if !held_lease.renew && how < 40 && !self.context.ignores_expiry {
            self.await_expiry(held_lease)?;
        } else if how < 50 || !held_lease.is_unwatched || !ends_if_dropped {
            self.finish(held_lease, "release", &fields)?;
            // Drivers that allow a second release keep the lease until it is dropped.
            if self.seat.language.capabilities.contains(&"release_twice") {
                let _ = self.call(held_lease.driver, "drop", &fields)?;
            }
            return Ok(());
        }
        self.finish(held_lease, "drop", &fields)
    }

    fn finish(
        &self,
        held_lease: &HeldLease<'_>,
        how: &str,
        fields: &Fields,
    ) -> Result<(), DriverExited> {
        let begun = boot_nanos();
        let outcome = self.call(held_lease.driver, how, fields);
        let at = match &outcome {
            // A worker that ignores expiry claims the lock until the call returns.
            Ok(_) if self.context.ignores_expiry => boot_nanos(),
            Ok(Ok(response)) => response.number("at").unwrap_or(begun),
            _ => begun,
        };
        self.context
            .log
            .record_at(at, EventKind::End { lease: held_lease.id.clone(), how: how.to_owned() });
        outcome.map(drop)
    }

    /// Waits for the lease to expire.
    fn await_expiry(&mut self, held_lease: &HeldLease<'_>) -> Result<(), DriverExited> {
        while self.is_held(held_lease)? {
            sleep_ms(20);
        }
        Ok(())
    }
}
