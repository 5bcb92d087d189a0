//! An acquire of several locks gives the program only the first lock's lease. That lease *carries*
//! the others: its checks, watches and release cover them, too, until the program takes them out
//! with `fencelock_lease_next`.

use std::collections::VecDeque;
use std::iter;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fencelock::blocking;

use crate::lease_set::Set;

/// The leases that a first lease carries.
#[derive(Default)]
pub(crate) struct Carried {
    state: Mutex<State>,
    /// How many leases the program has taken out. A loss watch of the first lease reads this count,
    /// so that it doesn't report the losses of those leases.
    pub(crate) taken: Arc<AtomicUsize>,
}

#[derive(Default)]
struct State {
    leases: VecDeque<Arc<blocking::Lease>>,
    /// Whether the other leases were moved from the core's first lease into `leases`. That happens
    /// only at the first use, as the core needs them until the acquire is accepted.
    is_filled: bool,
    /// Whether a release has begun, after which the program gets no more leases.
    is_released: bool,
    /// The cached result of [`Carried::set`]. It is out of date once `taken` differs from its
    /// count.
    formed: Option<(Arc<Set>, usize)>,
}

impl Carried {
    fn state(&self, first: &blocking::Lease) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if !std::mem::replace(&mut state.is_filled, true) {
            state.leases = iter::from_fn(|| first.take_other()).map(Arc::new).collect();
        }
        state
    }

    /// Hands the next lease to the program.
    pub(crate) fn take(&self, first: &blocking::Lease) -> Option<Arc<blocking::Lease>> {
        let mut state = self.state(first);
        if state.is_released {
            return None;
        }
        let next = state.leases.pop_front()?;
        self.taken.fetch_add(1, Ordering::AcqRel);
        if state.leases.is_empty() {
            state.formed = None;
        }
        Some(next)
    }

    /// Makes [`take`](Self::take) return nothing from now on.
    pub(crate) fn stop_handing_out(&self, first: &blocking::Lease) {
        self.state(first).is_released = true;
    }

    pub(crate) fn to_vec(&self, first: &blocking::Lease) -> Vec<Arc<blocking::Lease>> {
        self.state(first).leases.iter().cloned().collect()
    }

    /// Returns one set of `first` and the leases that it still carries, or `None` if it carries
    /// none. The number is the value of `taken` when the set was built. From it, a loss watch works
    /// out which members the program has taken out since.
    pub(crate) fn set(&self, first: &Arc<blocking::Lease>) -> Option<(Arc<Set>, usize)> {
        let mut state = self.state(first);
        let taken = self.taken.load(Ordering::Acquire);
        if !state.leases.is_empty() && state.formed.as_ref().is_none_or(|(_, at)| *at != taken) {
            let leases: Vec<_> = iter::once(first).chain(&state.leases).cloned().collect();
            state.formed = Some((Set::of(&leases), taken));
        }
        state.formed.clone()
    }

    /// Whether the cached set is held. It may still include leases that the program has taken out,
    /// so only `true` is conclusive. Rebuilding the set for a check after each
    /// `fencelock_lease_next` would take quadratic time.
    pub(crate) fn is_last_set_held(&self, first: &blocking::Lease) -> bool {
        let formed = self.state(first).formed.clone();
        formed.is_some_and(|(set, _)| set.inner.is_held())
    }
}
