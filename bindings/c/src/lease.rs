//! Leases: their accessors, renewal, release, and notification of a loss.

use std::ffi::c_void;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use fencelock::{blocking, completion, fork_generation};

use crate::boundary::{Out, run_export};
use crate::callbacks::{Callback, callbacks, fencelock_lost_callback, refuse_in_callback};
use crate::client::Client;
use crate::error::{Failure, fencelock_error, loss_code};
use crate::handle::{self, Kind, Registry};

/// One holding of a lock, from its grant until it is released or lost. It is renewed in the
/// background.
#[derive(Debug)]
pub struct fencelock_lease {
    _opaque: [u8; 0],
}

pub(crate) struct Lease {
    pub(crate) inner: Arc<blocking::Lease>,
    pub(crate) client: Arc<Client>,
    /// Whether the lease came from an event loop, whose connection then also sends its release.
    of_loop: bool,
    generation: u64,
    /// Whether the lease was detached, so that the end of its scope has nothing to do.
    detached: AtomicBool,
    /// Whether the lease's handle still exists: after it was freed, no callback may run.
    pub(crate) wanted: Arc<AtomicBool>,
    watches: Mutex<Vec<completion::Operation>>,
    callbacks: Mutex<Vec<u64>>,
}

impl Lease {
    pub(crate) fn new(inner: blocking::Lease, client: &Arc<Client>) -> Self {
        Self {
            inner: Arc::new(inner),
            client: client.clone(),
            of_loop: false,
            generation: fork_generation(),
            detached: AtomicBool::new(false),
            wanted: Arc::new(AtomicBool::new(true)),
            watches: Mutex::default(),
            callbacks: Mutex::default(),
        }
    }

    pub(crate) fn of_loop(inner: blocking::Lease, client: &Arc<Client>) -> Self {
        Self { of_loop: true, ..Self::new(inner, client) }
    }

    pub(crate) fn set_detached(&self) {
        self.detached.store(true, Ordering::Release);
    }

    pub(crate) fn is_detached(&self) -> bool {
        self.detached.load(Ordering::Acquire)
    }

    /// Adds an item to one of this lease's lists. A forked child skips that, as the list may be
    /// locked.
    fn keep<T>(&self, list: &Mutex<Vec<T>>, item: T) {
        if self.generation == fork_generation() {
            list.lock().unwrap_or_else(PoisonError::into_inner).push(item);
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
        self.wanted.store(false, Ordering::Release);
        if self.generation == fork_generation() {
            let mut numbers = self.callbacks.lock().unwrap_or_else(PoisonError::into_inner);
            let numbers = std::mem::take(&mut *numbers);
            for number in numbers {
                callbacks().unregister(number);
            }
            if self.of_loop
                && let Ok(queue) = self.client.events.queue()
            {
                queue.give_back(&self.inner);
            }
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
        fence.set(handle::find::<Lease>(lease)?.inner.fence());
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
        let waited = handle::find::<Lease>(lease)?.inner.waited().as_nanos().div_ceil(1000);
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
        replicas.set(handle::find::<Lease>(lease)?.inner.replicas());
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
        slot.set(handle::find::<Lease>(lease)?.inner.slot().into());
        Ok(())
    })
}

/// Gives the lease of the next lock that was acquired together with this one
/// (`fencelock_options_add_lock`), in the order of the calls. NULL if none is left. It is a lease
/// of its own, and has to be freed like any other. Leases that the program does not take end when
/// this one is freed. Any thread.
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
        let lease = handle::find::<Lease>(lease)?;
        next.set(match lease.inner.take_other() {
            None => std::ptr::null_mut(),
            Some(other) => {
                let other = Lease::new(other, &lease.client);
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
        done.set(i32::from(handle::find::<Lease>(lease)?.inner.is_done()));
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
        let lease = handle::find::<Lease>(lease)?;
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
        held.set(i32::from(handle::find::<Lease>(lease)?.inner.is_held()));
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
        let remaining = handle::find::<Lease>(lease)?.inner.remaining().as_millis();
        remaining_ms.set(u64::try_from(remaining).unwrap_or(u64::MAX));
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
        reason.set(loss_code(handle::find::<Lease>(lease)?.inner.loss()));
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
    run_export("fencelock_lease_check", error, || {
        Ok(handle::find::<Lease>(lease)?.inner.check()?)
    })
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
        let lease = handle::find::<Lease>(lease)?;
        refuse_in_callback()?;
        Ok(lease.inner.renew()?)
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
        let lease = handle::find::<Lease>(lease)?;
        refuse_in_callback()?;
        Ok(lease.inner.release()?)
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
        let lease = handle::find::<Lease>(lease)?;
        refuse_in_callback()?;
        if lease.is_detached() { Ok(()) } else { Ok(lease.inner.leave()?) }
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
        let lease = handle::find::<Lease>(lease)?;
        lease.client.events.queue()?.release(&lease.inner, userdata.expose_provenance())
    })
}

/// Reports the loss of this lease as an event `FENCELOCK_EVENT_LOST` with this `userdata` from
/// `fencelock_next_event`. The event comes at most once, and not after the lease was released or
/// freed. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, `FENCELOCK_INTERNAL`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_watch(
    lease: *mut fencelock_lease,
    userdata: *mut c_void,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_watch", error, || {
        let lease = handle::find::<Lease>(lease)?;
        let watch = lease.client.events.queue()?.watch(&lease, userdata.expose_provenance());
        lease.keep(&lease.watches, watch);
        Ok(())
    })
}

/// Calls back once if this lease is lost, with `userdata` and one of `FENCELOCK_LOSS_…`. Callbacks
/// run one at a time, on a thread of fencelock that does nothing else. They may block, and may call
/// every function that does not block. After a release, there is no callback. When
/// `fencelock_lease_free` has returned, no callback runs any more, unless `fencelock_lease_free`
/// was called from the callback itself. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`; `FENCELOCK_INTERNAL` if no thread can be started.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_on_lost(
    lease: *mut fencelock_lease,
    callback: fencelock_lost_callback,
    userdata: *mut c_void,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_on_lost", error, || {
        let function = callback.ok_or_else(|| Failure::invalid("callback is NULL"))?;
        let lease = handle::find::<Lease>(lease)?;
        let callbacks = callbacks();
        callbacks.start()?;
        let number =
            callbacks.register(Callback { function, userdata: userdata.expose_provenance() });
        lease.keep(&lease.callbacks, number);
        if !lease.wanted.load(Ordering::Acquire) {
            // Another thread freed the lease meanwhile, and may have missed this callback.
            callbacks.unregister(number);
        }
        let watch =
            lease.inner.begin_watch(move |reason| callbacks.handle_lease_end(number, reason));
        lease.keep(&lease.watches, watch);
        Ok(())
    })
}

/// Stops the renewal without a release. The lock stays taken until its TTL is over. This is for
/// languages whose garbage collector finds a lease that the program did not release, but may still
/// rely on. The lease still has to be freed. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_abandon(
    lease: *mut fencelock_lease,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_abandon", error, || {
        handle::find::<Lease>(lease)?.inner.abandon();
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
        let lease = handle::find::<Lease>(lease)?;
        refuse_in_callback()?;
        Ok(lease.inner.abandon_for(Duration::from_millis(keep))?)
    })
}

/// Frees a lease; NULL does nothing. A lease that was not released is released now. The release is
/// sent before the next request of this thread, and its result is not reported. If a callback of
/// this lease is running, the call waits for it. Otherwise it does not block. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_free(lease: *mut fencelock_lease) -> i32 {
    run_export("fencelock_lease_free", std::ptr::null_mut(), || handle::free::<Lease>(lease))
}
