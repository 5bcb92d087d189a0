//! Calls on several leases at once. JavaScript refers to a set by number, as it does to a lease.

use fencelock::{LeaseSet, LossReason, LossWatch, SetEnd, blocking, completion};
use fencelock_bridge::Outcome;
use napi::bindgen_prelude::Float64Array;
use napi_derive::napi;

use crate::error::Failure;
use crate::options::{millis, number, to_millis};
use crate::port::{NodeOutcome, Port};

/// A set of leases as the port stores it: the core's set, its leases' numbers and its loss watch.
#[derive(Debug)]
pub(crate) struct PortSet {
    pub(crate) set: LeaseSet,
    /// The numbers of its leases, by their indexes in the set.
    pub(crate) leases: Vec<u32>,
    watch: Option<LossWatch>,
}

#[napi]
impl Port {
    /// Returns the leases that were acquired with this one. Each has three numbers: its own, its
    /// fencing token, and the ms that it waited.
    #[napi(catch_unwind)]
    pub fn take_others(&self, lease: u32) -> Float64Array {
        let take = |first: &blocking::Lease| std::iter::from_fn(|| first.take_other()).collect();
        let others: Vec<_> = self.lease(lease, take).unwrap_or_default();
        let describe = |other: blocking::Lease| {
            let fence = number(other.fence());
            let waited = to_millis(other.waited());
            [self.add(other).into(), fence, waited]
        };
        Float64Array::new(others.into_iter().flat_map(describe).collect())
    }

    /// Makes a set of these leases, and returns its number. The leases' own numbers stay valid.
    #[napi(catch_unwind)]
    pub fn form_set(&self, leases: &[u32]) -> u32 {
        let is_known = |lease: &u32| self.lease(*lease, |_| ()).is_some();
        let leases: Vec<_> = leases.iter().copied().filter(is_known).collect();
        let set = self.leases(&leases, |members| LeaseSet::new(members));
        self.add_set(PortSet { set, leases, watch: None })
    }

    /// Frees a set's number. Its leases stay as they are.
    #[napi(catch_unwind)]
    pub fn forget_set(&self, set: u32) {
        drop(self.take_set(set));
    }

    /// Returns the set's first loss, or the error of a set whose leases were all released.
    #[napi(catch_unwind)]
    pub fn check_set(&self, set: u32) -> Option<Failure> {
        self.set(set, |held| held.set.check().err().map(Failure::from))?
    }

    /// How many ms all leases of a set last without renewal.
    #[napi(catch_unwind)]
    pub fn set_remaining(&self, set: u32) -> f64 {
        self.set(set, |held| to_millis(held.set.remaining())).unwrap_or(0.0)
    }

    /// The number of each lost lease of a set, with the reason. That includes the losses that a
    /// release has found.
    #[napi(catch_unwind)]
    pub fn set_losses(&self, set: u32) -> Vec<(u32, &'static str)> {
        let losses = |held: &mut PortSet| {
            let describe = |(at, reason): (usize, LossReason)| (held.leases[at], reason.name());
            held.set.losses().into_iter().map(describe).collect()
        };
        self.set(set, losses).unwrap_or_default()
    }

    /// The owner tokens of a set's leases, which are secrets.
    #[napi(catch_unwind)]
    pub fn owner_tokens(&self, set: u32) -> Vec<String> {
        let tokens = |held: &mut PortSet| {
            self.leases(&held.leases, |members| members.map(blocking::Lease::owner_token).collect())
        };
        self.set(set, tokens).unwrap_or_default()
    }

    /// Reports the reason of each loss to JavaScript, as an outcome with the set's number, until
    /// the set's release begins. The watch does not keep the event loop alive.
    #[napi(catch_unwind)]
    pub fn watch_set(&self, set: u32) {
        let outcomes = self.outcomes().clone();
        let lost = move |_, reason| outcomes.send((set, Ok(Outcome::Ended(Some(reason)))));
        self.set(set, |held| held.watch = Some(held.set.watch(lost)));
    }

    /// Releases the leases of a set that are not released yet. With `ends_scope`, it waits only for
    /// the locks that have `confirmRelease`. The outcome arrives within `limit` ms, if that is
    /// given. An outcome without error frees the numbers of the set and of its leases.
    #[napi(catch_unwind)]
    pub fn begin_release_set(&self, set: u32, ends_scope: bool, limit: Option<f64>) -> u32 {
        let end = if ends_scope { SetEnd::Leave } else { SetEnd::Release };
        self.begin_with(|number, event_loop| {
            let done = || {
                let released = move |()| Outcome::Custom(NodeOutcome::SetReleased(set));
                self.outcomes().callback(number, released)
            };
            let begin = |held: &mut PortSet| {
                held.set.begin_release(Some(event_loop), end, limit.map(millis), done())
            };
            if let Some(result) = self.set(set, begin).ok_or_else(|| completion::released(""))? {
                done()(result);
            }
            Ok(None)
        })
    }

    /// As `discard` for each lease of a set. It also frees the set's number.
    #[napi(catch_unwind)]
    pub fn discard_set(&self, set: u32) {
        for lease in self.take_set(set).into_iter().flat_map(|held| held.leases) {
            self.discard(lease);
        }
    }
}
