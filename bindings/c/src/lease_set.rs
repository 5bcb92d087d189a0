//! Several leases behind one `fencelock_lease`: a set that the program has joined, or the first
//! lease of an acquire with those that it still carries.

use std::sync::{Arc, Weak};

use fencelock::{Error, LeaseSet, LossReason, blocking};

use crate::boundary::{Out, array, run_export};
use crate::client::Client;
use crate::error::{Failure, fencelock_error};
use crate::handle::{self, HandleRef, Kind, Registry};
use crate::lease::{Lease, fencelock_lease};
use crate::losses::Listeners;

/// The largest `count` that `fencelock_lease_join` accepts. The limit turns a garbage count into an
/// error, before the array is read.
const MAX_LEASES: usize = 1 << 24;

/// A lease of a set. The reference is weak, as freeing the lease's own handle has to release it.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) lease: Weak<blocking::Lease>,
    pub(crate) name: Arc<str>,
}

impl Member {
    pub(crate) fn of(lease: &Arc<blocking::Lease>) -> Self {
        Self { lease: Arc::downgrade(lease), name: lease.name().into() }
    }
}

/// The core's set, and the lease that each of its indexes stands for.
pub(crate) struct Set {
    pub(crate) inner: LeaseSet,
    pub(crate) members: Arc<[Member]>,
}

impl Set {
    pub(crate) fn of(leases: &[Arc<blocking::Lease>]) -> Arc<Self> {
        let inner = LeaseSet::new(leases.iter().map(|lease| &**lease));
        Arc::new(Self { inner, members: leases.iter().map(Member::of).collect() })
    }
}

/// The value behind a handle from `fencelock_lease_join`.
pub(crate) struct Joined {
    pub(crate) set: Arc<Set>,
    /// The client of the first lease, whose queue gets the set's events.
    client: Arc<Client>,
    listeners: Listeners,
}

impl Kind for Joined {
    type Opaque = fencelock_lease;
    const NUMBER: u64 = 0;
    const NAME: &'static str = "fencelock_lease";

    fn registry() -> &'static Registry<Self> {
        static SETS: Registry<Joined> = Registry::new();
        &SETS
    }

    fn retire(&self) {
        self.listeners.end();
    }
}

/// What a `fencelock_lease` handle refers to, for the calls that take a lease or a set.
pub(crate) enum Holding {
    Lease(HandleRef<Lease>),
    Joined(HandleRef<Joined>),
}

/// The leases that a check or a release of a handle covers at this moment.
pub(crate) enum Leases<'a> {
    One(&'a Lease),
    Set(Arc<Set>),
}

impl Holding {
    pub(crate) fn find(handle: *const fencelock_lease) -> Result<Self, Failure> {
        if handle::is_of_kind::<Joined>(handle) {
            return handle::find(handle).map(Self::Joined);
        }
        handle::find(handle).map(Self::Lease)
    }

    pub(crate) fn client(&self) -> &Client {
        match self {
            Self::Lease(lease) => &lease.client,
            Self::Joined(joined) => &joined.client,
        }
    }

    pub(crate) fn listeners(&self) -> &Listeners {
        match self {
            Self::Lease(lease) => &lease.listeners,
            Self::Joined(joined) => &joined.listeners,
        }
    }

    pub(crate) fn leases(&self) -> Leases<'_> {
        match self {
            // Detaching a lease, to pass it to another process, has released those that it carried.
            Self::Lease(lease) if lease.is_detached() => Leases::One(lease),
            Self::Lease(lease) => lease.carried_set().map_or(Leases::One(lease), Leases::Set),
            Self::Joined(joined) => Leases::Set(joined.set.clone()),
        }
    }

    /// As [`leases`](Self::leases), for a call that releases them.
    pub(crate) fn leases_to_release(&self) -> Leases<'_> {
        if let Self::Lease(lease) = self {
            lease.stop_handing_out();
        }
        self.leases()
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        match self {
            Self::Lease(lease) => lease.check(),
            Self::Joined(joined) => joined.set.inner.check(),
        }
    }

    pub(crate) fn is_held(&self) -> bool {
        match self {
            Self::Lease(lease) => lease.is_held(),
            Self::Joined(joined) => joined.set.inner.is_held(),
        }
    }

    pub(crate) fn loss(&self) -> Option<LossReason> {
        self.check().err()?.loss()
    }
}

/// Joins `count` leases, at least one, into a set. They may belong to different clients. `*set` is
/// a `fencelock_lease` that stands for all of them in these calls:
///
/// - `fencelock_lease_check`, `fencelock_lease_is_held`, `fencelock_lease_lost_reason` and
///   `fencelock_lease_remaining_ms`. The set is held while each lease that the program has not
///   released is held. It reports its first loss, even if that lease was released since.
/// - `fencelock_lease_watch`, `fencelock_lease_watch_each`, `fencelock_lease_on_lost` and
///   `fencelock_lease_on_each_lost`.
/// - `fencelock_release`, `fencelock_leave` and their other forms. They release the leases that are
///   left, in batches, and one failure stops no other release. The result is the first loss, or
///   else the first other error. If no lease is left, a release gives `FENCELOCK_NOT_HELD`, and
///   `fencelock_leave` succeeds.
/// - `fencelock_fenced_call`, its packed form, and `fencelock_fenced_check`.
///
/// Other calls refuse a set. Its events come from the client of the first lease.
///
/// The set only refers to its leases. Each can still be released alone, and has to be freed.
/// Freeing the set with `fencelock_lease_free` releases nothing. Does not block. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if one of the leases is a set.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_join(
    leases: *const *mut fencelock_lease,
    count: usize,
    set: *mut *mut fencelock_lease,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_join", error, || {
        let set = Out::new(set, "set")?;
        let handles = array(leases, count, "leases", MAX_LEASES)?;
        let first = handles
            .first()
            .ok_or_else(|| Failure::invalid("count is 0; give at least one lease"))?;
        let client = Lease::find(*first)?.client.clone();
        let mut members = Vec::with_capacity(count);
        for handle in handles {
            members.extend(Lease::find(*handle)?.with_carried());
        }
        let joined = Joined { set: Set::of(&members), client, listeners: Listeners::new() };
        set.set(handle::hand_out(joined)?);
        Ok(())
    })
}
