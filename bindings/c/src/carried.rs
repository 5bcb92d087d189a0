//! The further leases of an acquire of several locks. The first lease *carries* them: its checks,
//! watches and release cover them, too, until the program takes them by `fencelock_lease_next`.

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
    /// How many leases the program has taken. A watch reads it to skip their losses.
    pub(crate) taken: Arc<AtomicUsize>,
}

#[derive(Default)]
struct State {
    leases: VecDeque<Arc<blocking::Lease>>,
    /// Whether `leases` was filled. It is filled only at the first use of the lease, as the core
    /// needs the leases until the acquire is accepted.
    is_filled: bool,
    /// Whether a release has begun, after which the program gets no more leases.
    is_released: bool,
    /// The set that was formed last, and the value of `taken` at that time.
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

    /// The set of `first` and the carried leases, and how many leases were taken before those.
    /// `None` if no lease is carried.
    pub(crate) fn set(&self, first: &Arc<blocking::Lease>) -> Option<(Arc<Set>, usize)> {
        let mut state = self.state(first);
        let taken = self.taken.load(Ordering::Acquire);
        if !state.leases.is_empty() && state.formed.as_ref().is_none_or(|(_, at)| *at != taken) {
            let leases: Vec<_> = iter::once(first).chain(&state.leases).cloned().collect();
            state.formed = Some((Set::of(&leases), taken));
        }
        state.formed.clone()
    }

    /// Whether the set that was formed last is held, although it may have leases that were taken
    /// since. Without this, a check after each `fencelock_lease_next` would take quadratic time.
    pub(crate) fn is_last_set_held(&self, first: &blocking::Lease) -> bool {
        let formed = self.state(first).formed.clone();
        formed.is_some_and(|(set, _)| set.inner.is_held())
    }
}
