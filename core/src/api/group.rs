//! Acquires of several locks. Locks of one client are combined into one, and locks of
//! different clients are acquired step by step here. The rules are in [`crate::decisions::group`].

use std::sync::Arc;

use super::description::LockDescription;
use super::lease::Lease;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::client::{AcquireParams, group_order};
use crate::decisions::group::{GroupAcquire, Step};

/// An acquire of locks of different clients. It restarts if a lease ends before the caller resumes.
#[derive(Clone)]
pub(crate) struct Group {
    first: Arc<LockDescription>,
    steps: GroupAcquire,
}

impl Group {
    /// Takes all locks again.
    pub(super) async fn resume(mut self) -> Result<Option<Lease>> {
        self.steps.restart(Moment::now());
        self.run().await
    }

    /// Runs the steps of the group's acquire. A lease is released by dropping it.
    async fn run(mut self) -> Result<Option<Lease>> {
        let mut leases: Vec<Option<Lease>> = all(&self.first).map(|_| None).collect();
        let mut taken = 0;
        loop {
            // A loss matters only at the end, and a check at each step would take quadratic time.
            let are_held = taken < leases.len() || leases.iter().flatten().all(Lease::is_held);
            match self.steps.step(are_held, Moment::now())? {
                Step::Take(at) => {
                    let lock = at.checked_sub(1).map_or(&self.first, |at| &self.first.others[at]);
                    let lease = lock.acquire_alone(self.steps.params()).await;
                    leases[at] = lease.map_err(|error| error.at(&lock.lock.name))?;
                    if leases[at].is_none() {
                        return Ok(None);
                    }
                    taken += 1;
                }
                Step::Release => {
                    leases.fill_with(|| None);
                    taken = 0;
                }
                Step::Done => break,
            }
        }
        let mut leases = leases.into_iter().flatten();
        let mut lease = leases.next();
        if let Some(lease) = &mut lease {
            *lease.others.lock() = leases.collect();
            lease.group = (!self.steps.accepts(false)).then(|| Box::new(self));
        }
        Ok(lease)
    }
}

/// The locks that are taken together, in the order in which they were given.
pub(crate) fn all(first: &LockDescription) -> impl Iterator<Item = &LockDescription> + Clone {
    std::iter::once(first).chain(first.others.iter().map(|other| &**other))
}

fn order(first: &LockDescription) -> Result<Vec<usize>> {
    group_order(all(first).map(|lock| (&*lock.shared.settings, &*lock.lock)))
}

/// Rejects locks that can't be acquired together, before anything is sent.
pub(crate) fn check(first: &LockDescription) -> Result<()> {
    all(first).try_for_each(|lock| lock.check().map_err(|error| error.at(&lock.lock.name)))?;
    order(first).map(drop)
}

fn has_one_client(first: &LockDescription) -> bool {
    all(first).all(|lock| Arc::ptr_eq(&lock.shared, &first.shared))
}

/// Whether one client has to take these locks. Only a client can claim several offers together.
pub(crate) fn needs_one_client(first: &LockDescription) -> bool {
    has_one_client(first) || first.lock.options.waits_for_offer()
}

/// Describes several locks as one lock of their client.
pub(crate) fn join(first: &LockDescription) -> Result<LockDescription> {
    if !has_one_client(first) {
        let what = "the locks of a drop-in belong to different clients";
        return Err(Error::invalid(what, "take them by one client").about_set());
    }
    let others = first.others.iter().map(|other| other.lock.clone()).collect();
    let mut joined = first.clone();
    joined.lock = Arc::new(first.lock.and(others, order(first)?));
    joined.others.clear();
    Ok(joined)
}

/// Acquires the locks one by one. If one fails, the earlier ones are released.
pub(crate) async fn acquire(
    first: &Arc<LockDescription>,
    params: AcquireParams,
) -> Result<Option<Lease>> {
    let steps = GroupAcquire::new(order(first)?, params);
    Group { first: first.clone(), steps }.run().await
}
