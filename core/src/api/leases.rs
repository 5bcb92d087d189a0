//! Several leases that are held, checked and released as one.

use std::fmt;
use std::future::{Future, pending};
use std::ops::Deref;
use std::time::Duration;

use tokio::sync::mpsc;

use super::lease::Lease;
use super::lease_set::{LeaseSet, LossWatch};
use crate::base::error::{Error, LossReason, Result};
use crate::client::SetEnd;
use crate::native::Caller;

/// Several leases as one: the result of [`Locks::acquire`](crate::Locks::acquire).
///
/// The set is held until its first lease is lost. The others stay held until the set is released
/// or dropped, so work that is still running keeps them. The set derefs to a slice of its leases,
/// each with its own [`fence`](Lease::fence).
///
/// Dropping the set releases its leases together, without waiting for the responses.
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> fencelock::Result<()> {
/// # async fn transfer(_from: u64, _to: u64) {}
/// let client = fencelock::Client::connect("memory:").await?;
/// let accounts = client.lock_all([client.lock("account-1"), client.lock("account-2")]);
///
/// let leases = accounts.acquire().await?;
/// leases.guard(transfer(leases[0].fence(), leases[1].fence())).await?;
/// leases.release().await?;
/// # Ok(()) }
/// ```
#[must_use = "dropping it releases the locks: keep it in a variable, as in `let _leases = …`"]
pub struct Leases {
    leases: Vec<Lease>,
    pub(crate) set: LeaseSet,
}

impl Leases {
    /// Whether [`check`](Self::check) succeeds.
    pub fn is_held(&self) -> bool {
        self.set.is_held()
    }

    /// The time until the first lease ends if none is renewed; zero if the set is not held.
    pub fn remaining(&self) -> Duration {
        self.set.remaining()
    }

    /// The reason for the set's first loss; `None` if no lease was lost.
    pub fn loss(&self) -> Option<LossReason> {
        self.check().err()?.loss()
    }

    /// Fails unless every lease that the program has not released is held. This sends no request,
    /// and its time does not depend on the size of the set. An empty set is always held.
    ///
    /// # Errors
    ///
    /// `Lost` with the lock of the set's first loss, even if that lease was released since.
    /// `NotHeld` if all leases were released.
    pub fn check(&self) -> Result<()> {
        self.set.check()
    }

    /// Waits until the first lease is lost, and returns the reason. [`check`](Self::check) then
    /// names the lock. After the set's release, this future never completes.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future changes nothing.
    pub fn lost(&self) -> impl Future<Output = LossReason> + Send + 'static {
        let mut losses = Losses::of(&self.set);
        async move {
            match losses.next().await {
                Some((_, reason)) => reason,
                None => pending().await,
            }
        }
    }

    /// Runs a future for as long as no lease is lost.
    ///
    /// # Errors
    ///
    /// `Lost` with the lock, if a lease is lost first; the future is then dropped. The other leases
    /// stay held.
    ///
    /// # Cancel safety
    ///
    /// Dropping the outer future drops the inner one. The leases stay as they are.
    pub async fn guard<F: Future>(&self, future: F) -> Result<F::Output> {
        let mut losses = Losses::of(&self.set);
        tokio::select! {
            biased;
            Some((index, reason)) = losses.next() => Err(Error::lost(reason).at(self[index].name())),
            output = future => Ok(output),
        }
    }

    /// Releases the leases that are left, and waits for the responses. That takes one request for
    /// many locks of a server. One failed release stops no other.
    ///
    /// # Errors
    ///
    /// `Lost` for the set's first loss, also one that the release finds. Otherwise the first error
    /// of [`Lease::release`], or `NotHeld` if all leases were released before.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped early, the releases continue in the background.
    pub async fn release(self) -> Result<()> {
        self.set.release(SetEnd::Release).await
    }

    /// Ends the set as the end of a scope does. This is a [`release`](Self::release) that waits only
    /// for the locks with [`confirm_release`](crate::Lock::confirm_release).
    ///
    /// # Errors
    ///
    /// As [`release`](Self::release), but never `NotHeld`.
    ///
    /// # Cancel safety
    ///
    /// As [`release`](Self::release).
    pub async fn leave(self) -> Result<()> {
        self.set.release(SetEnd::Leave).await
    }

    /// Releases the lease at this index before the others. The set then stands for the rest, and
    /// the indexes stay as they are.
    ///
    /// # Errors
    ///
    /// As [`Lease::release`], and `NotHeld` if the lease was released before.
    ///
    /// # Panics
    ///
    /// If the index is out of bounds.
    ///
    /// # Cancel safety
    ///
    /// As [`Lease::release`], once the future was polled.
    pub async fn release_at(&self, index: usize) -> Result<()> {
        let lease = &self[index];
        match lease.begin_release(Caller::Task, None)? {
            Some(call) => lease.end_release(call.await),
            None => Ok(()),
        }
    }

    /// Ends the set, and returns its leases as they are. Each is then released or lost by itself.
    pub fn into_vec(mut self) -> Vec<Lease> {
        self.set = LeaseSet::default();
        std::mem::take(&mut self.leases)
    }
}

/// The leases may come from several acquires, and from several clients.
impl From<Vec<Lease>> for Leases {
    fn from(leases: Vec<Lease>) -> Self {
        Self { set: LeaseSet::of(leases.iter()), leases }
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

/// Hands the losses in a set to a task, beginning with those so far.
pub(crate) struct Losses {
    receiver: mpsc::UnboundedReceiver<(usize, LossReason)>,
    _watch: LossWatch,
}

impl Losses {
    pub(crate) fn of(set: &LeaseSet) -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        let watch = set.watch(move |index, reason| {
            // The receiver may have been dropped.
            let _ = sender.send((index, reason));
        });
        Self { receiver, _watch: watch }
    }

    /// Waits for the index and the reason of the next loss; `None` if no more can follow.
    pub(crate) async fn next(&mut self) -> Option<(usize, LossReason)> {
        self.receiver.recv().await
    }
}
