//! A scope over several locks in a driver, whose body runs until the scenario ends it.
#![expect(
    clippy::panic,
    reason = "a scenario whose request fails has nothing better to do than to fail"
)]

use fencelock_testserver::report::HANG_LIMIT;

use crate::line::{DriverError, Fields};
use crate::party::Party;
use crate::stage::eventually;

/// An open scope, made by [`Party::set_scope`]. Its leases are not part of the history.
#[derive(Debug)]
pub struct SetScope {
    pub(crate) party: Party,
    pub(crate) id: String,
    pub(crate) request: u64,
}

impl SetScope {
    /// Waits until the body runs.
    pub(crate) fn await_start(self) -> Self {
        let driver = self.party.driver();
        eventually("the scope's body runs", || {
            let started = driver.await_event("working", &self.id, std::time::Duration::ZERO);
            let has_failed = started.is_none() && driver.has_response(self.request);
            assert!(!has_failed, "{}: set_scope: {:?}", driver.name(), self.outcome());
            started
        });
        self
    }

    /// Returns the fields that name this set in a request.
    pub fn fields(&self) -> Fields {
        Fields::default().with("set", &self.id)
    }

    fn member(&self, index: usize) -> Fields {
        Fields::default().with("lease", format!("{}.{index}", self.id))
    }

    /// Whether the client considers the lease at this index held.
    pub fn is_member_held(&self, index: usize) -> bool {
        self.party.driver().call_ok("held", &self.member(index)).get("held") == Some("1")
    }

    /// Releases only the lease at this index.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn release_member(&self, index: usize) -> Result<(), DriverError> {
        self.party.driver().call("release", &self.member(index)).map(drop)
    }

    /// Checks the set.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn check(&self) -> Result<(), DriverError> {
        self.party.driver().call("check_set", &self.fields()).map(drop)
    }

    /// Releases the set while the body runs.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn release(&self) -> Result<(), DriverError> {
        self.party.driver().call("release_set", &self.fields()).map(drop)
    }

    /// Waits for the set's notice that this lock is lost, and returns the reason.
    pub fn lost(&self, lock: &str) -> String {
        let wanted = [("set", &*self.id), ("lock", lock)];
        let event = self.party.driver().await_event_with("set_lost", &wanted, HANG_LIMIT);
        let event = event.unwrap_or_else(|| panic!("a hang: the set got no notice about {lock}"));
        event.get("reason").unwrap_or_default().to_owned()
    }

    /// Makes the body return.
    pub fn finish(&self) -> &Self {
        self.party.driver().call_ok("finish", &Fields::default().with("lease", &self.id));
        self
    }

    /// Makes the body throw.
    pub fn fail(&self) -> &Self {
        let fields = Fields::default().with("lease", &self.id).with("failed", 1);
        self.party.driver().call_ok("finish", &fields);
        self
    }

    /// Waits until the scope has ended.
    ///
    /// # Errors
    ///
    /// Returns the error that the scope has thrown.
    pub fn outcome(&self) -> Result<(), DriverError> {
        self.party.driver().response(self.request).map(drop)
    }
}
