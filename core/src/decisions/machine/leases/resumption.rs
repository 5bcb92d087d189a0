//! The last step of an acquire. Its caller may run long after the grant, as an event loop can be
//! blocked and a process stopped. So the caller accepts its lease when it runs again. If the lease
//! is only an offer, or has ended meanwhile, the caller resumes the acquire instead.

use super::{Error, Leases, Machine, Moment, PlantedBug, planted_bug};
use crate::decisions::machine::attempts::{Caller, Hearing};
use crate::decisions::machine::meter::{Aside, Wait};
use crate::decisions::machine::phases::{Earlier, Phase, Phases};
use crate::decisions::machine::wishes::{Terms, Wish};
use crate::decisions::machine::{Granted, Patience, released};

/// What is needed to resume an acquire. Its first lease has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::decisions::machine) struct Origin {
    patience: Patience,
    since: Moment,
    tries: bool,
    /// As [`Phases::is_last`].
    is_last: bool,
    /// The wait that led to an offer. It is measured at the claim.
    wait: Aside<Option<Wait>>,
}

impl Leases {
    /// Prepares a lease for the caller of this acquire, and returns its grant.
    pub(in crate::decisions::machine) fn deliver(
        &mut self,
        lease: u32,
        wish: &Wish,
    ) -> Option<Granted> {
        let lease = self.all.get_mut(&lease)?;
        let Wish { patience, since, tries, .. } = *wish;
        if patience.waits() || wish.lock.options.expiry.is_some() {
            let is_last = wish.phases.as_ref().is_some_and(|phases| phases.is_last);
            let wait = Aside(wish.wait.0.filter(|_| lease.is_offer));
            lease.origin = Some(Origin { patience, since, tries, is_last, wait });
        }
        Some(lease.grant)
    }

    /// Notes the place that a lease's caller had in the queue.
    pub(in crate::decisions::machine) fn set_ticket(&mut self, lease: u32, ticket: u64) {
        if let Some(lease) = self.all.get_mut(&lease) {
            lease.ticket = ticket;
        }
    }

    /// Makes a new lease an offer. An offer is never confirmed, and its loss is not reported.
    pub(in crate::decisions::machine) fn make_offer(&mut self, lease: u32) {
        if let Some(lease) = self.all.get_mut(&lease) {
            lease.is_offer = true;
            self.schedule.stop_renewing(&lease.claim.token);
        }
    }

    /// Forgets an offer without a release. Returns whether one of its requests may still reach the
    /// server.
    pub(in crate::decisions::machine) fn remove_offer(&mut self, lease: u32) -> bool {
        self.all.remove(&lease).is_some_and(|offer| {
            self.schedule.remove(&offer.claim.token);
            offer.straggler
        })
    }
}

impl Machine {
    /// Whether the acquire may return this lease to its caller, who runs now. If not, call
    /// [`resume`](Self::resume).
    pub(crate) fn accept(&mut self, lease: u32, now: Moment) -> bool {
        let Some(found) = self.leases.all.get(&lease) else { return true };
        if found.origin.is_none() {
            return true;
        }
        if found.is_offer || planted_bug::is_active(PlantedBug::EndedLeaseAccepted) {
            return !found.is_offer;
        }
        if found.others.is_empty() {
            // The common case needs no second lookup.
            let is_held = found.is_held() && self.leases.state(found).overdue(now).is_none();
            return is_held || self.is_held(lease, now);
        }
        let others = found.others.clone();
        std::iter::once(lease).chain(others).all(|lease| self.is_held(lease, now))
    }

    /// Notes that the lease's acquire has returned, and can't be resumed any more.
    pub(crate) fn end_acquire(&mut self, lease: u32) {
        if let Some(found) = self.leases.all.get_mut(&lease) {
            found.origin = None;
        }
    }

    /// Continues the acquire whose lease was not accepted, as a new call that ends as an acquire
    /// does. The lease's number is void from here on.
    pub(crate) fn resume(&mut self, lease: u32, call: u32, hearing: Hearing, now: Moment) {
        self.now = now;
        let Some(first) = self.leases.all.get_mut(&lease) else {
            return self.fail(call, released(""));
        };
        let Some(Origin { patience, since, tries, is_last, wait }) = first.origin.take() else {
            let advice = "resume only a lease that accept has refused";
            let error = Error::invalid("the lease's acquire has returned", advice);
            let error = error.at(&first.claim.name);
            return self.fail(call, error);
        };
        let (lock, is_offer) = (first.lock.clone(), first.is_offer);
        let leases: Vec<u32> = std::iter::once(lease).chain(first.others.drain(..)).collect();
        let in_order = (0..leases.len()).filter_map(|taken| leases.get(lock.number_after(taken)));
        let earlier = in_order.map(|&lease| self.take_back(lease)).collect();

        let mut wish = Wish::new(lock, Terms { hearing, ..Terms::new(patience, tries, since) }, 0);
        let has_time = wish.has_time(now);
        let tries_first = wish.lock.options.tries_first() || !has_time;
        let phase = if tries_first { Phase::Try } else { Phase::Wait };
        wish.phases = Some(Box::new(Phases::new(phase, earlier, !has_time && !is_offer)));
        wish.wait = wait;
        if is_last && !is_offer {
            self.tell(Caller::Call(call), &wish, Ok(None));
        } else {
            self.wish(Caller::Call(call), wish);
        }
    }

    /// Takes a lease back from the host. An offer is kept for its claim, and any other is released.
    fn take_back(&mut self, number: u32) -> Earlier {
        let is_held = self.is_held(number, self.now);
        let Some(lease) = self.leases.all.get_mut(&number) else { return Earlier::default() };
        let ticket = lease.ticket;
        if is_held && lease.is_offer {
            return Earlier { offer: Some(number), ticket };
        }
        lease.is_known = false;
        if !is_held && lease.part.is_none() {
            // The server has a lease for a little longer than its client believes.
            self.release_unawaited(number);
        }
        self.release_unwanted(number);
        Earlier { offer: None, ticket }
    }

    /// Ends the part of this client in a lock with a fixed expiry, which the server owns from here
    /// on.
    pub(super) fn leave_to_server(&mut self, number: u32) {
        let Some(lease) = self.leases.all.get_mut(&number) else { return };
        let Some(claim) = lease.claim.sparing(lease.grant.fence) else { return };
        // The schedule would remember the token until the expiry, which may never come.
        self.leases.schedule.remove(&claim.token);
        if std::mem::take(&mut lease.straggler) {
            // After a release, a late request of the attempt would take the lock for nobody.
            self.withdraw(claim.into(), true, self.now);
        }
    }
}
