//! Takes several locks at once: all of them, or none.

use std::sync::Arc;

use super::LockDescription;
use super::calls::{ONCE, Patience, acquire_one};
use super::lease::Lease;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::decisions::machine::Terms;
use crate::decisions::order::{self, check_count};

/// An acquire of several locks, which is repeated if one of them ends before its caller resumes.
#[derive(Clone)]
pub(crate) struct Group {
    first: Arc<LockDescription>,
    patience: Patience,
    since: Moment,
}

impl Group {
    /// Takes all locks again. After the time limit, it makes one last attempt.
    pub(super) async fn resume(self) -> Result<Option<Lease>> {
        let now = Moment::now();
        if now < self.patience.until(self.since) {
            acquire(&self.first, self.patience, self.since).await
        } else {
            acquire(&self.first, ONCE, now).await
        }
    }
}

/// The locks that are taken together, in the order in which they were given.
pub(crate) fn all(first: &LockDescription) -> impl Iterator<Item = &LockDescription> {
    std::iter::once(first).chain(first.others.iter().map(|other| &**other))
}

fn order(first: &LockDescription) -> Result<Vec<usize>> {
    let place = |lock: &LockDescription| {
        (format!("{}{}", lock.shared.prefix(), lock.lock.name), lock.shared.target.to_string())
    };
    order::order(all(first).map(|lock| (place(lock), &*lock.lock.name)))
}

/// Refuses what can't be taken together, before anything is sent.
pub(crate) fn check(first: &LockDescription) -> Result<()> {
    check_count(1 + first.others.len())?;
    for lock in all(first) {
        lock.check()?;
    }
    first.lock.check_together(first.others.iter().map(|other| &*other.lock))?;
    order(first).map(drop)
}

/// Describes several locks that wait for offers as one lock of the machine, which claims the offers
/// together.
pub(crate) fn join_fixed(first: &LockDescription) -> Result<LockDescription> {
    if !all(first).all(|lock| Arc::ptr_eq(&lock.shared, &first.shared)) {
        let what = "the locks of a drop-in belong to different clients";
        return Err(Error::invalid(what, "take them by one client"));
    }
    let others = first.others.iter().map(|other| other.lock.clone()).collect();
    let mut joined = first.clone();
    joined.lock = Arc::new(first.lock.and(others, order(first)?));
    joined.others.clear();
    Ok(joined)
}

/// Takes one after the other. If one can't be had, those before are released.
pub(crate) async fn acquire(
    first: &Arc<LockDescription>,
    patience: Patience,
    since: Moment,
) -> Result<Option<Lease>> {
    let locks: Vec<_> = std::iter::once(first).chain(&first.others).collect();
    let order = order(first)?;
    loop {
        let mut leases: Vec<_> = locks.iter().map(|_| None).collect();
        for &at in &order {
            let lease =
                acquire_one(locks[at], Terms::new(patience, !patience.waits(), since)).await;
            let Some(lease) = lease.map_err(|error| error.at(&locks[at].lock.name))? else {
                return Ok(None);
            };
            leases[at] = Some(lease);
        }
        // One may have been lost while we waited for another: all are taken anew then.
        if leases.iter().flatten().all(Lease::is_held) {
            let mut leases = leases.into_iter().flatten();
            let mut lease = leases.next();
            if let Some(lease) = &mut lease {
                *lease.others.lock() = leases.collect();
                let group = || Box::new(Group { first: first.clone(), patience, since });
                lease.group = patience.waits().then(group);
            }
            return Ok(lease);
        }
    }
}

impl Lease {
    /// The lease of the next lock that was taken together with this one's, in the order in which they were
    /// given. Those that nobody takes end with this one.
    pub(crate) fn take_other(&self) -> Option<Self> {
        let other = self.others.lock().pop_front();
        other.or_else(|| self.next_in_machine())
    }

    pub(crate) fn and_others(self) -> Vec<Self> {
        let others: Vec<_> = std::iter::from_fn(|| self.take_other()).collect();
        std::iter::once(self).chain(others).collect()
    }
}
