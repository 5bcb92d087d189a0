//! The runner's handle to a lease in a driver.
#![expect(
    clippy::panic,
    reason = "a scenario whose request fails has nothing better to do than to fail"
)]

use std::sync::Arc;
use std::time::Duration;

use fencelock_testserver::report::HANG_LIMIT;

use crate::driver::Driver;
use crate::history::{Claim, ClaimHandle, History, HoldMode};
use crate::line::{DriverError, Fields, Response};
use crate::party::AcquireBuilder;
use crate::stage::eventually;
use crate::support::boot_nanos;

/// A lease that a driver holds.
#[derive(Clone, Debug)]
pub struct Lease {
    /// The fencing token, or 0 for another library's lease.
    pub fence: u64,
    /// How many replicas acknowledged the grant.
    pub replicas: u64,
    /// The semaphore slot that was granted.
    pub slot: u64,
    /// How long the acquire waited, as the client reports it.
    pub waited: Duration,
    /// When the acquire returned, in ns on the boot clock.
    pub at: u64,
    driver: Arc<Driver>,
    id: String,
    claim: ClaimHandle,
}

/// A release that is in progress.
#[derive(Debug)]
pub struct PendingRelease {
    lease: Lease,
    request: u64,
    /// When the claim ends: as the request is sent, unless the driver reports the exact time.
    claim_end: u64,
}

/// A lease's loss, as its holder reported it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The reason's name.
    pub reason: String,
    /// When the holder was notified, in ns on the boot clock.
    pub at: u64,
}

impl Lease {
    /// Parses the response to an `acquire`, and records the claim.
    pub(crate) fn read(
        driver: &Arc<Driver>,
        history: &History,
        lock: &str,
        id: &str,
        fields: &Fields,
        sharing: HoldMode,
    ) -> Self {
        let number = |key| {
            let number = fields.number(key);
            number.unwrap_or_else(|problem| panic!("{}: {problem}", driver.name()))
        };
        let fence = fields.get("fence").map(|_| number("fence"));
        let at = number("at");
        let party = driver.name().to_owned();
        let slot = fields.number("slot").unwrap_or(0);
        let sharing = if let HoldMode::Slot(_) = sharing { HoldMode::Slot(slot) } else { sharing };
        let claim = Claim { party, fence, from: at, until: at + number("remaining"), sharing };
        Self {
            fence: fence.unwrap_or(0),
            replicas: fields.number("replicas").unwrap_or(0),
            slot,
            waited: Duration::from_nanos(fields.number("waited").unwrap_or(0)),
            at,
            driver: driver.clone(),
            id: id.to_owned(),
            claim: history.record(lock, claim),
        }
    }

    /// Returns the fields that name this lease in a request.
    pub fn fields(&self) -> Fields {
        Fields::default().with("lease", &self.id)
    }

    fn call(&self, op: &str) -> Response {
        self.driver.call(op, &self.fields())
    }

    /// Returns whether the client still considers the lease held, and updates the claim to match.
    pub fn is_held(&self) -> bool {
        let fields = self.driver.call_ok("held", &self.fields());
        let at = fields.number("at").unwrap_or_default();
        let held = fields.get("held") == Some("1");
        if held {
            let remaining = fields.number("remaining").unwrap_or_default();
            self.claim.extend_to(at + remaining);
        } else {
            self.claim.end(at);
        }
        held
    }

    /// Waits for the next background renewal, and asserts that the lease is held until then.
    #[track_caller]
    pub fn await_renewal(&self) {
        // Two readings of one deadline differ slightly, and a renewal adds seconds.
        const MIN_EXTENSION_NS: u64 = 1_000_000_000;
        let deadline = || {
            assert!(self.is_held(), "the lease was lost");
            self.claimed_until()
        };
        let renewed = deadline() + MIN_EXTENSION_NS;
        eventually("the lease is renewed", || (deadline() > renewed).then_some(()));
    }

    /// Calls the lease's `check`.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn check(&self) -> Result<(), DriverError> {
        self.call("check").map(drop)
    }

    /// Starts a `check` without waiting for its result.
    pub fn start_check(&self) -> PendingCheck {
        let request = self.driver.send("check", &self.fields());
        PendingCheck { lease: self.clone(), request }
    }

    /// Returns the end of the recorded claim, in ns on the boot clock.
    pub fn claimed_until(&self) -> u64 {
        self.claim.until()
    }

    /// Renews the lease.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn renew(&self) -> Result<(), DriverError> {
        self.call("renew").map(drop)
    }

    /// Starts a release without waiting for its result.
    pub fn start_release(&self) -> PendingRelease {
        self.start_ending("release")
    }

    fn start_ending(&self, op: &str) -> PendingRelease {
        let claim_end = boot_nanos();
        PendingRelease {
            lease: self.clone(),
            request: self.driver.send(op, &self.fields()),
            claim_end,
        }
    }

    /// Exits the lease's scope, such as Python's `with` block.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn leave(&self) -> Result<(), DriverError> {
        self.start_ending("leave").outcome()
    }

    /// Releases the lease.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn release(&self) -> Result<(), DriverError> {
        self.start_release().outcome()
    }

    /// Releases a lease whose TTL is so short that it may have expired. Any other error panics.
    pub fn release_unless_expired(&self) {
        let deadline = self.claimed_until();
        if let Err(error) = self.release() {
            let is_late = error.loss() == Some("expired") || error.kind == "unavailable";
            assert!(is_late && boot_nanos() >= deadline, "{error:?}");
        }
    }

    /// Detaches the lease for `keep` ms, and returns its text.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn detach(&self, keep: u64) -> Result<String, DriverError> {
        let response = self.driver.call("detach", &self.fields().with("keep", keep))?;
        self.claim.end(response.number("at").unwrap_or_default());
        Ok(response.get("text").unwrap_or_default().to_owned())
    }

    /// Drops the lease without an explicit release.
    pub fn discard(&self) {
        self.claim.end(boot_nanos());
        self.driver.call_ok("drop", &self.fields());
    }

    /// Waits until the driver reports the lease as lost.
    pub fn lost(&self) -> Loss {
        let loss = self.loss_within(HANG_LIMIT);
        loss.unwrap_or_else(|| {
            panic!("{} {}: no loss was reported", self.driver.failure_prefix(), self.driver.name())
        })
    }

    /// Waits up to `limit` for the driver to report the lease as lost.
    pub fn loss_within(&self, limit: Duration) -> Option<Loss> {
        let fields = self.driver.await_event("lost", &self.id, limit)?;
        let at = fields.number("at").unwrap_or_default();
        self.claim.end(at);
        Some(Loss { reason: fields.get("reason").unwrap_or_default().to_owned(), at })
    }

    /// Forks the holder's process. The child acquires the lock that `acquire` describes.
    pub fn fork(&self, acquire: &AcquireBuilder) -> Fields {
        let fields = acquire.to_fields().with("lease", &self.id);
        self.driver.call_ok("fork", &fields)
    }
}

impl Drop for Lease {
    /// Records a loss that a failing scenario has not read, as the claim ended with it.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.loss_within(Duration::ZERO);
        }
    }
}

/// A `check` that is in progress.
#[derive(Debug)]
pub struct PendingCheck {
    lease: Lease,
    request: u64,
}

impl PendingCheck {
    /// Waits for the result of the check.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn outcome(self) -> Result<(), DriverError> {
        self.lease.driver.response(self.request).map(drop)
    }
}

impl PendingRelease {
    /// Waits for the release to finish.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn outcome(mut self) -> Result<(), DriverError> {
        let response = self.lease.driver.response(self.request);
        let at = response.as_ref().ok().and_then(|fields| fields.number("at").ok());
        self.claim_end = at.unwrap_or(self.claim_end);
        response.map(drop)
    }
}

impl Drop for PendingRelease {
    /// Ends the claim here, so that it also ends if the scenario fails before it has the response.
    fn drop(&mut self) {
        self.lease.claim.end(self.claim_end);
    }
}
