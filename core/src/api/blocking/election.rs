//! Leader election, for a thread.

use std::time::Duration;

use super::{Lease, Lock};
use crate::base::error::Result;
use crate::process::engine;
use crate::protocol::Holder;

/// As [`crate::Election`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until `campaign` is called"]
pub struct Election(pub(super) crate::Election);

impl Election {
    /// As [`crate::Election::group`].
    pub fn group(self, group: impl AsRef<str>) -> Self {
        Self(self.0.group(group))
    }

    /// As [`crate::Election::label`].
    pub fn label(self, label: impl Into<String>) -> Self {
        Self(self.0.label(label))
    }

    /// As [`crate::Election::ttl`].
    pub fn ttl(self, ttl: Duration) -> Self {
        Self(self.0.ttl(ttl))
    }

    /// As [`crate::Election::outlast_outage`].
    pub fn outlast_outage(self, outlast: bool) -> Self {
        Self(self.0.outlast_outage(outlast))
    }

    /// As [`crate::Election::watch`].
    pub fn watch(&self) -> LeaderWatch {
        LeaderWatch(self.0.watch())
    }

    /// Blocks until this candidate leads, without limit; as [`crate::Election::campaign`].
    ///
    /// # Errors
    ///
    /// As [`Lock::acquire`].
    pub fn campaign(&self) -> Result<Lease> {
        Lock(self.0.lock.clone()).acquire()
    }

    /// As [`crate::Election::leader`].
    ///
    /// # Errors
    ///
    /// As [`crate::Election::leader`].
    pub fn leader(&self) -> Result<Option<Holder>> {
        let election = self.0.clone();
        engine::block_on(async move { election.leader().await })?
    }
}

/// As [`crate::LeaderWatch`].
#[derive(Debug)]
#[must_use = "nothing happens until `changed` is called"]
pub struct LeaderWatch(crate::LeaderWatch);

impl LeaderWatch {
    /// As [`crate::LeaderWatch::changed`].
    ///
    /// # Errors
    ///
    /// As [`crate::LeaderWatch::changed`].
    pub fn changed(&mut self) -> Result<Option<Holder>> {
        let seen = engine::block_on_with(self.0.begin()?, None)?;
        Ok(self.0.record(seen))
    }
}
