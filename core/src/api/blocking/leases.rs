//! The blocking [`Leases`].

use std::fmt;
use std::ops::Deref;
use std::time::Duration;

use super::Lease;
use crate::api::lease_set::LeaseSet;
use crate::api::leases::Losses;
use crate::base::error::{LossReason, Result};
use crate::client::SetEnd;
use crate::fenced::Fenced;
use crate::process::engine;
use crate::process::signals::SignalMask;

/// Several leases as one: the blocking form of [`crate::Leases`].
///
/// A loss does not stop the thread, so [`check`](Self::check) the set between steps. To release one
/// lease before the others, call `leases[index].release()`.
///
/// ```
/// # fn main() -> fencelock::Result<()> {
/// # let client = fencelock::blocking::Client::connect("memory:")?;
/// let items = client.lock_all([client.lock("item-1"), client.lock("item-2")]);
/// let leases = items.acquire()?;
/// for lease in &leases {
///     leases.check()?; // fails if any lease was lost
///     println!("writing {} with fence {}", lease.name(), lease.fence());
/// }
/// leases.release()?;
/// # Ok(()) }
/// ```
#[must_use = "dropping it releases the locks: keep it in a variable, as in `let _leases = …`"]
pub struct Leases {
    leases: Vec<Lease>,
    set: LeaseSet,
}

impl Leases {
    /// As [`crate::Leases::is_held`].
    pub fn is_held(&self) -> bool {
        self.set.is_held()
    }

    /// As [`crate::Leases::remaining`].
    pub fn remaining(&self) -> Duration {
        self.set.remaining()
    }

    /// As [`crate::Leases::loss`].
    pub fn loss(&self) -> Option<LossReason> {
        self.check().err()?.loss()
    }

    /// As [`crate::Leases::check`].
    ///
    /// # Errors
    ///
    /// As [`crate::Leases::check`].
    pub fn check(&self) -> Result<()> {
        self.set.check()
    }

    /// Calls back for each lease that is or was lost, with its lock's name, on the engine's thread.
    /// The callback must not block. It gets no loss that the set's release finds. It runs with the
    /// signal mask that this thread has now.
    pub fn on_lost(&self, mut call: impl FnMut(&str, LossReason) + Send + 'static) {
        let names: Vec<_> =
            self.iter().map(|lease| lease.0.handle.info.claim.name.clone()).collect();
        let mut losses = Losses::of(&self.set);
        let mask = SignalMask::current();
        engine::spawn(async move {
            while let Some((index, reason)) = losses.next().await {
                mask.run_without_sigpipe(|| call(&names[index], reason));
            }
        });
    }

    /// As [`crate::Leases::release`], but takes a reference, so that a second release gets an error.
    ///
    /// # Errors
    ///
    /// As [`crate::Leases::release`].
    pub fn release(&self) -> Result<()> {
        self.set.release_with(SetEnd::Release, None)
    }

    /// As [`crate::Leases::leave`].
    ///
    /// # Errors
    ///
    /// As [`crate::Leases::leave`].
    pub fn leave(&self) -> Result<()> {
        self.set.release_with(SetEnd::Leave, None)
    }

    /// As [`crate::Leases::fenced`].
    pub fn fenced(&self) -> Fenced<'_> {
        Fenced::by_set(&self.set)
    }

    /// As [`crate::Leases::into_vec`].
    pub fn into_vec(mut self) -> Vec<Lease> {
        self.set = LeaseSet::default();
        std::mem::take(&mut self.leases)
    }
}

/// The leases may come from several acquires, and from several clients.
impl From<Vec<Lease>> for Leases {
    fn from(leases: Vec<Lease>) -> Self {
        Self { set: LeaseSet::new(&leases), leases }
    }
}

impl Deref for Leases {
    type Target = [Lease];

    fn deref(&self) -> &[Lease] {
        &self.leases
    }
}

/// Ends the set, as [`into_vec`](Leases::into_vec) does.
impl IntoIterator for Leases {
    type Item = Lease;
    type IntoIter = std::vec::IntoIter<Lease>;

    fn into_iter(self) -> Self::IntoIter {
        self.into_vec().into_iter()
    }
}

impl<'a> IntoIterator for &'a Leases {
    type Item = &'a Lease;
    type IntoIter = std::slice::Iter<'a, Lease>;

    fn into_iter(self) -> Self::IntoIter {
        self.leases.iter()
    }
}

impl fmt::Debug for Leases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.leases.fmt(f)
    }
}

impl Drop for Leases {
    fn drop(&mut self) {
        self.set.give_back(None);
    }
}
