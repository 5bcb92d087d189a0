//! Acquires of locks that belong to different clients, which may be in different instances.

use std::time::Duration;

use super::{Client, Lock};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::client::{AcquireParams, wait_limit};
use crate::decisions::attempt::WaitLimit;
use crate::decisions::group::{GroupAcquire, Step};
use crate::decisions::lock_order::{Member, SortKey, check_count, order};

/// Gives a host the steps of one acquire of several locks.
#[derive(Debug)]
pub struct Group(GroupAcquire);

impl Client {
    /// A text that identifies a lock to a [`Group`].
    pub fn identify(&self, lock: &Lock) -> String {
        let (server, prefix) = (self.server(), self.prefix());
        format!("{} {} {server}{prefix}{}", server.len(), prefix.len(), lock.name)
    }
}

/// Parses the result of [`Client::identify`] into the lock's sort key and name.
fn parse_identity(identity: &str) -> Option<(SortKey, Member<'_>)> {
    let (server, rest) = identity.split_once(' ')?;
    let (prefix, rest) = rest.split_once(' ')?;
    let (server, key) = rest.split_at_checked(server.parse().ok()?)?;
    // The permits of a semaphore always belong to one client.
    let member = Member { name: key.get(prefix.parse().ok()?..)?, is_permit: false };
    Some(((key.to_owned(), server.to_owned()), member))
}

impl Group {
    /// Begins an acquire of the locks with these [identities](Client::identify). `wait` is as for
    /// [`Client::acquire`].
    ///
    /// # Errors
    ///
    /// `InvalidArgument` if a lock is named twice, or there are too many.
    pub fn new(identities: &[String], wait: Option<Duration>, now: Moment) -> Result<Self> {
        let members: Option<Vec<_>> =
            identities.iter().map(|identity| parse_identity(identity)).collect();
        let members = members.ok_or_else(Error::closed)?;
        check_count(members.iter().map(|(_, member)| *member))?;
        let order = order(members.into_iter())?;
        Ok(Self(GroupAcquire::new(order, AcquireParams::new(wait_limit(wait), false, now))))
    }

    /// Returns the next step. `are_held` says whether all leases taken so far are still held.
    ///
    /// # Errors
    ///
    /// `Lost` if a lease has ended in several rounds. The host then releases the others.
    pub fn step(&mut self, are_held: bool, now: Moment) -> Result<Step> {
        self.0.step(are_held, now)
    }

    /// The `wait` for the lock of a [`Step::Take`].
    pub fn wait(&self, now: Moment) -> Option<Duration> {
        let params = self.0.params();
        match params.wait_limit {
            WaitLimit::Once(_) => Some(Duration::ZERO),
            WaitLimit::For(time) => Some(time.saturating_sub(now.since(params.since))),
            WaitLimit::Forever => None,
        }
    }

    /// Whether the caller, who runs now, gets the leases. If not, release them, and take the next
    /// [step](Self::step).
    pub fn accept(&mut self, are_held: bool, now: Moment) -> bool {
        let is_accepted = self.0.accepts(are_held);
        if !is_accepted {
            self.0.restart(now);
        }
        is_accepted
    }
}
