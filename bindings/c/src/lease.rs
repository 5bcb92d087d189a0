//! Leases: their accessors, renewal and release.

use std::ffi::c_void;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use fencelock::completion::oneshot;
use fencelock::{Error, SetEnd, blocking};

use crate::boundary::{Out, run_export};
use crate::callbacks::refuse_in_callback;
use crate::carried::Carried;
use crate::client::Client;
use crate::error::{Failure, fencelock_error, loss_code};
use crate::handle::{self, HandleRef, Kind, Registry};
use crate::lease_set::{Holding, Joined, Leases, Set};
use crate::losses::Listeners;

/// One holding of a lock, from its grant until it is released or lost. It is renewed in the
/// background.
///
/// A lease can also stand for several locks: see `fencelock_options_add_lock` and
/// `fencelock_lease_join`.
#[derive(Debug)]
pub struct fencelock_lease {
    _opaque: [u8; 0],
}

pub(crate) struct Lease {
    pub(crate) inner: Arc<blocking::Lease>,
    pub(crate) client: Arc<Client>,
    /// Whether the lease came from an event loop, whose connection then also sends its release.
    of_loop: bool,
    /// Whether the lease was detached, so that the end of its scope has nothing to do.
    detached: AtomicBool,
    /// Set once a garbage collector has given the lease up, so that freeing it releases nothing. It
    /// includes the carried leases.
    forgotten: OnceLock<Vec<fencelock::ForgottenLease>>,
    /// Set on the first lease of an acquire of several locks. That lease *carries* the others: its
    /// checks and its release cover them, until `fencelock_lease_next` hands them to the program.
    carried: Option<Box<Carried>>,
    pub(crate) listeners: Listeners,
}

impl Lease {
    /// `is_first_of_several` says whether the acquire has taken further locks.
    pub(crate) fn new(
        inner: impl Into<Arc<blocking::Lease>>,
        client: &Arc<Client>,
        is_first_of_several: bool,
    ) -> Self {
        Self {
            inner: inner.into(),
            client: client.clone(),
            of_loop: false,
            detached: AtomicBool::new(false),
            forgotten: OnceLock::new(),
            carried: is_first_of_several.then(Box::default),
            listeners: Listeners::new(),
        }
    }

    /// Marks the lease as one that came from an event loop.
    pub(crate) fn of_loop(self) -> Self {
        Self { of_loop: true, ..self }
    }

    /// Resolves the handle of a lease, and refuses that of a set from `fencelock_lease_join`.
    pub(crate) fn find(handle: *const fencelock_lease) -> Result<HandleRef<Self>, Failure> {
        if handle::is_of_kind::<Joined>(handle) {
            return Err(Failure::invalid("this call takes no set; pass one of its leases"));
        }
        handle::find(handle)
    }

    /// The lock's name; `None` for the first lease of several locks.
    pub(crate) fn sole_name(&self) -> Option<&str> {
        self.carried.is_none().then(|| self.inner.name())
    }

    pub(crate) fn set_detached(&self) {
        self.detached.store(true, Ordering::Release);
    }

    pub(crate) fn is_detached(&self) -> bool {
        self.detached.load(Ordering::Acquire)
    }

    /// The leases that this one carries. A forked child gets `None`, as a thread of the parent may
    /// have held their mutex at the fork. In the child, this lease counts as lost anyway.
    pub(crate) fn carried(&self) -> Option<&Carried> {
        self.carried.as_deref().filter(|_| self.listeners.is_of_this_process())
    }

    /// The set of this lease and those that it carries; `None` if it carries none.
    pub(crate) fn carried_set(&self) -> Option<Arc<Set>> {
        self.carried()?.set(&self.inner).map(|(set, _)| set)
    }

    /// Checks the lease for a write that presents only its own fencing token. Such a write would pass
    /// although another lock of its acquire is lost.
    pub(crate) fn check_for_one_token(&self) -> Result<(), Failure> {
        self.check()?;
        if self.carried_set().is_some() {
            return Err(Failure::unsupported(
                "the lease holds several locks, and this write can check only one; take the others \
                 out with fencelock_lease_next, and write under the lock that protects the data",
            ));
        }
        Ok(())
    }

    /// This lease, followed by those that it carries.
    pub(crate) fn with_carried(&self) -> impl Iterator<Item = Arc<blocking::Lease>> + use<> {
        let carried = self.carried().map(|carried| carried.to_vec(&self.inner));
        std::iter::once(self.inner.clone()).chain(carried.into_iter().flatten())
    }

    /// Makes `fencelock_lease_next` give no more leases, as the carried ones are about to be
    /// released with this one.
    pub(crate) fn stop_handing_out(&self) {
        if let Some(carried) = self.carried() {
            carried.stop_handing_out(&self.inner);
        }
    }

    /// Checks this lease and those that it carries.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.carried().is_some_and(|carried| carried.is_last_set_held(&self.inner))
            && self.inner.is_held()
        {
            return Ok(());
        }
        self.carried_set().map_or_else(|| self.inner.check(), |set| set.inner.check())
    }

    pub(crate) fn is_held(&self) -> bool {
        if self.carried().is_some() { self.check().is_ok() } else { self.inner.is_held() }
    }

    /// Runs `end`, which acts on this lease only. If this lease is no longer held afterwards, the
    /// leases that it carries are released, too. If this lease or one of those was lost before, the
    /// call returns that loss and does not run `end`.
    pub(crate) fn end_alone<T>(
        &self,
        end: impl FnOnce(&blocking::Lease) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let Some(set) = self.carried_set() else { return end(&self.inner) };
        set.inner.check()?;
        let result = end(&self.inner);
        if !self.inner.is_held() {
            self.stop_handing_out();
            set.inner.give_back(None);
        }
        result
    }

    /// Renews this lease and those that it carries, all at the same time.
    fn renew(&self) -> Result<(), Failure> {
        let Some(set) = self.carried_set() else { return Ok(self.inner.renew()?) };
        set.inner.check()?;
        let mut renewals = Vec::new();
        for lease in self.with_carried() {
            let (sender, receiver) = oneshot();
            renewals.push((lease.begin_renew(move |outcome| sender.send(outcome))?, receiver));
        }
        let mut result = Ok(());
        for (_operation, receiver) in renewals {
            let outcome =
                receiver.recv().map_err(|_| Failure::internal("a renewal was dropped"))?;
            result = result.and(outcome);
        }
        Ok(set.inner.check().and(result)?)
    }

    /// Releases this lease and those that it carries, without waiting for a response.
    fn give_back(&self) {
        let uses_loop = self.of_loop && self.listeners.is_of_this_process();
        let queue = uses_loop.then(|| self.client.events.queue().ok()).flatten();
        let event_loop = queue.as_ref().map(|queue| queue.event_loop());
        self.stop_handing_out();
        match (self.carried_set(), event_loop) {
            (Some(set), _) => set.inner.give_back(event_loop),
            (None, Some(event_loop)) => self.inner.give_back_by(event_loop),
            (None, None) => self.inner.give_back(),
        }
    }
}

impl Kind for Lease {
    type Opaque = fencelock_lease;
    const NUMBER: u64 = 4;
    const NAME: &'static str = "fencelock_lease";

    fn registry() -> &'static Registry<Self> {
        static LEASES: Registry<Lease> = Registry::new();
        &LEASES
    }

    fn retire(&self) {
        self.listeners.end();
        // Dropping a plain lease releases it. An explicit release is needed only to send it through
        // the lease's event loop, or to release the carried leases together with it.
        if (self.of_loop || self.carried.is_some()) && self.forgotten.get().is_none() {
            self.give_back();
        }
    }
}

/// The fencing token. It is larger than that of every earlier lease of this lock, and below 2^53.
/// Pass it to the resource with each write, and let the resource reject smaller ones. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_fence(
    lease: *const fencelock_lease,
    fence: *mut u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_fence", error, || {
        let fence = Out::new(fence, "fence")?;
        fence.set(Lease::find(lease)?.inner.fence());
        Ok(())
    })
}

/// The time that the acquire spent in the queue, in microseconds. 0 if the first attempt got the
/// lock. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_waited_us(
    lease: *const fencelock_lease,
    waited_us: *mut u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_waited_us", error, || {
        let waited_us = Out::new(waited_us, "waited_us")?;
        let waited = Lease::find(lease)?.inner.waited().as_nanos().div_ceil(1000);
        waited_us.set(u64::try_from(waited).unwrap_or(u64::MAX));
        Ok(())
    })
}

/// How many replicas had the lease when the lock was acquired, if
/// `fencelock_options_set_min_replicas` required some. Otherwise 0. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_replicas(
    lease: *const fencelock_lease,
    replicas: *mut u32,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_replicas", error, || {
        let replicas = Out::new(replicas, "replicas")?;
        replicas.set(Lease::find(lease)?.inner.replicas());
        Ok(())
    })
}

/// The lease's slot, from 0 on, which no other holder has at this time. 0 for a lock without slots.
/// Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_slot(
    lease: *const fencelock_lease,
    slot: *mut u32,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_slot", error, || {
        let slot = Out::new(slot, "slot")?;
        slot.set(Lease::find(lease)?.inner.slot().into());
        Ok(())
    })
}

/// Gives the lease of the next lock that was acquired together with this one
/// (`fencelock_options_add_lock`), in the order of the calls. NULL if none is left. It is a lease
/// of its own, and has to be freed like any other. The checks and the release of `lease` no longer
/// cover it; to cover both, make a set with `fencelock_lease_join`. Leases that the program does
/// not take end with this one. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_next(
    lease: *mut fencelock_lease,
    next: *mut *mut fencelock_lease,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_next", error, || {
        let next = Out::new(next, "next")?;
        let lease = Lease::find(lease)?;
        next.set(match lease.carried().and_then(|carried| carried.take(&lease.inner)) {
            None => std::ptr::null_mut(),
            Some(other) => {
                let other = Lease::new(other, &lease.client, false);
                handle::hand_out(Lease { of_loop: lease.of_loop, ..other })?
            }
        });
        Ok(())
    })
}

/// Whether the job of this lease (`fencelock_options_set_once`) was done before: 1 or 0. If so,
/// only release the lease, which may not hold the lock. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_is_done(
    lease: *const fencelock_lease,
    done: *mut i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_is_done", error, || {
        let done = Out::new(done, "done")?;
        done.set(i32::from(Lease::find(lease)?.inner.is_done()));
        Ok(())
    })
}

/// Marks the job of this lease as done, so that no host does it again for this tick or period.
/// Call it before you release the lease. Blocks until the server has confirmed it; if the server
/// does not answer, for as long as the lease lasts. Any thread.
///
/// Errors: `FENCELOCK_LOST`, `FENCELOCK_NOT_HELD`; `FENCELOCK_UNAVAILABLE` if the job could not be
/// marked, and another host may do it again; `FENCELOCK_INVALID_ARGUMENT`, also for a lease without
/// such a job; `FENCELOCK_WOULD_DEADLOCK` from a callback.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_mark_done(
    lease: *mut fencelock_lease,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_mark_done", error, || {
        let lease = Lease::find(lease)?;
        refuse_in_callback()?;
        Ok(lease.inner.mark_done_with(None)?)
    })
}

/// Whether the lock is held at this moment: 1 or 0. The call reads the clock, and sends no request.
/// Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`. A lost or released lease is no error here; for that, see
/// `fencelock_lease_check`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_is_held(
    lease: *const fencelock_lease,
    held: *mut i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_is_held", error, || {
        let held = Out::new(held, "held")?;
        held.set(i32::from(Holding::find(lease)?.is_held()));
        Ok(())
    })
}

/// The time until the lease ends if it is not renewed, in whole ms; 0 if it is not held. Any
/// thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_remaining_ms(
    lease: *const fencelock_lease,
    remaining_ms: *mut u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_remaining_ms", error, || {
        let remaining_ms = Out::new(remaining_ms, "remaining_ms")?;
        let remaining = match Holding::find(lease)?.leases() {
            Leases::One(lease) => lease.inner.remaining(),
            Leases::Set(set) => set.inner.remaining(),
        };
        remaining_ms.set(u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX));
        Ok(())
    })
}

/// Why the lease was lost: one of `FENCELOCK_LOSS_…`, `FENCELOCK_LOSS_NONE` if it was not. Any
/// thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_lost_reason(
    lease: *const fencelock_lease,
    reason: *mut i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_lost_reason", error, || {
        let reason = Out::new(reason, "reason")?;
        reason.set(loss_code(Holding::find(lease)?.loss()));
        Ok(())
    })
}

/// Succeeds while the lock is held. Call it before each step of the protected work. The call sends
/// no request. Any thread.
///
/// Errors: `FENCELOCK_LOST`, `FENCELOCK_NOT_HELD` after a release, `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_check(
    lease: *const fencelock_lease,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_check", error, || Ok(Holding::find(lease)?.check()?))
}

/// Renews the lease now, for its full TTL. Blocks for the response timeout at most (5 s by
/// default). Any thread.
///
/// Errors: `FENCELOCK_LOST` if the server refused or the lease has ended. `FENCELOCK_UNAVAILABLE`
/// if the server could not be reached: the lease is still held until its deadline.
/// `FENCELOCK_NOT_HELD`, `FENCELOCK_INVALID_ARGUMENT`; `FENCELOCK_WOULD_DEADLOCK` from a callback.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_renew(
    lease: *mut fencelock_lease,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_renew", error, || {
        let lease = Lease::find(lease)?;
        refuse_in_callback()?;
        lease.renew()
    })
}

/// Releases the lock, and hands it to the first waiter if there is one. Blocks for the response
/// timeout at most (5 s by default, never longer than the TTL). The lease still has to be freed.
/// Any thread.
///
/// Errors: `FENCELOCK_LOST` if the lease was no longer held. `FENCELOCK_UNAVAILABLE` if the server
/// did not confirm the release, which is then repeated in the background until the lease ends.
/// `FENCELOCK_NOT_HELD` if the lease was released before; `FENCELOCK_INVALID_ARGUMENT`;
/// `FENCELOCK_WOULD_DEADLOCK` from a callback.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_release(
    lease: *mut fencelock_lease,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_release", error, || {
        let holding = Holding::find(lease)?;
        refuse_in_callback()?;
        Ok(match holding.leases_to_release() {
            Leases::One(lease) => lease.inner.release(),
            Leases::Set(set) => set.inner.release_with(SetEnd::Release, None),
        }?)
    })
}

/// Ends the lease's scope. That is `fencelock_release`, unless
/// `fencelock_options_set_confirm_release` has turned off the wait for the reply. Then the release
/// is sent, and repeated in the background until the server has it. After
/// `fencelock_lease_detach`, the call does nothing. The lease still has to be freed. Any thread.
///
/// Errors: as `fencelock_release`. Without the wait, `FENCELOCK_LOST` only for a loss that the
/// client knows of, and never `FENCELOCK_UNAVAILABLE`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_leave(
    lease: *mut fencelock_lease,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_leave", error, || {
        let holding = Holding::find(lease)?;
        refuse_in_callback()?;
        Ok(match holding.leases_to_release() {
            Leases::One(lease) if lease.is_detached() => Ok(()),
            Leases::One(lease) => lease.inner.leave(),
            Leases::Set(set) => set.inner.release_with(SetEnd::Leave, None),
        }?)
    })
}

/// Begins to release the lock, and returns at once. From then on, the lease is not held. The result
/// comes as an event `FENCELOCK_EVENT_RELEASE` with this `userdata` from `fencelock_next_event`.
/// The lease may be freed before that. Any thread.
///
/// Errors: `FENCELOCK_NOT_HELD` if it was released before, `FENCELOCK_LOST` in a forked child,
/// `FENCELOCK_INVALID_ARGUMENT`. There is no event then.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_begin_release(
    lease: *mut fencelock_lease,
    userdata: *mut c_void,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_begin_release", error, || {
        let holding = Holding::find(lease)?;
        let queue = holding.client().events.queue()?;
        let userdata = userdata.expose_provenance();
        match holding.leases_to_release() {
            Leases::One(lease) => queue.release(&lease.inner, userdata),
            Leases::Set(set) => queue.release_set(&set.inner, userdata),
        }
    })
}

/// Releases the lock without waiting for the response, as `fencelock_lease_free` does. The release
/// is sent before the next request of this thread, and its result is not reported. For a lease that
/// has ended, the call does nothing. The lease still has to be freed. Does not block. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_release_nowait(
    lease: *mut fencelock_lease,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_release_nowait", error, || {
        match Holding::find(lease)? {
            Holding::Lease(lease) => lease.give_back(),
            Holding::Joined(joined) => joined.set.inner.give_back(None),
        }
        Ok(())
    })
}

/// Stops the renewal without a release. The lock stays taken until its TTL is over. The lease
/// still has to be freed. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_abandon(
    lease: *mut fencelock_lease,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_abandon", error, || {
        let lease = Lease::find(lease)?;
        lease.stop_handing_out();
        match lease.forgotten.get() {
            Some(forgotten) => forgotten.iter().for_each(fencelock::ForgottenLease::end_work),
            None => lease.with_carried().for_each(|each| each.abandon()),
        }
        Ok(())
    })
}

/// Gives up a lease that a garbage collector has found. The program did not release it, and may still
/// be working under it. So a renewed lease stays held until its client closes, and a warning is logged.
/// A lease without renewal expires. The lease still has to be freed. Any thread.
///
/// The lease of an acquire that could wait is left to expire once its own client waits for the lock. It
/// also is if you call `fencelock_lease_abandon` afterwards, to report that the thread or request which
/// acquired it has ended. That call leaves any other forgotten lease as it is.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_forget(
    lease: *mut fencelock_lease,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_forget", error, || {
        let lease = Lease::find(lease)?;
        lease.stop_handing_out();
        lease.forgotten.get_or_init(|| lease.with_carried().filter_map(|it| it.forget()).collect());
        Ok(())
    })
}

/// Ends the lease, and leaves the lock taken for `keep` ms from now on, 24 h at most. The lock
/// stays taken even if the process ends. This is for a job that must not begin again sooner. The
/// lock never becomes free before the lease would have ended. On `ZooKeeper` it becomes free
/// exactly then. Blocks for the response timeout at most (5 s by default). The lease still has to
/// be freed. Any thread.
///
/// Errors: `FENCELOCK_LOST`, `FENCELOCK_NOT_HELD`. `FENCELOCK_UNAVAILABLE` if the server could not
/// be reached: the lock then stays taken until the lease's deadline. `FENCELOCK_INVALID_ARGUMENT`;
/// `FENCELOCK_WOULD_DEADLOCK` from a callback.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_abandon_for(
    lease: *mut fencelock_lease,
    keep: u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_abandon_for", error, || {
        let lease = Lease::find(lease)?;
        refuse_in_callback()?;
        Ok(lease.end_alone(|lease| lease.abandon_for(Duration::from_millis(keep)))?)
    })
}

/// Frees a lease; NULL does nothing. A lease that was not released is released now. The release is
/// sent before the next request of this thread, and its result is not reported. If a callback of
/// this lease is running, the call waits for it. Otherwise it does not block. Freeing a set
/// from `fencelock_lease_join` releases nothing. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_free(lease: *mut fencelock_lease) -> i32 {
    run_export("fencelock_lease_free", std::ptr::null_mut(), || {
        if handle::is_of_kind::<Joined>(lease) {
            return handle::free::<Joined>(lease);
        }
        handle::free::<Lease>(lease)
    })
}
