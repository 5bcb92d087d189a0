//! Calls for languages in which many callers share few threads. A call completes on the calling
//! thread if it can do so quickly, and otherwise reports its result by an event.

use std::ffi::{c_char, c_void};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use std::{io, ptr};

use fencelock::SetEnd;
use fencelock::completion::IfTaken;

use crate::boundary::{Out, run_export};
use crate::callbacks::{pointer, refuse_in_callback};
use crate::cancel::fencelock_cancel;
use crate::client::{Client, fencelock_client};
use crate::codes::FENCELOCK_OK;
use crate::error::{Failure, fencelock_error};
use crate::events::QueuedEvent;
use crate::handle;
use crate::lease::{Lease, fencelock_lease};
use crate::lease_set::{Holding, Leases};
use crate::lock::{AcquireArgs, to_timeout};
use crate::options::fencelock_options;
use crate::queue::{Queue, Started};

/// The whole result of a call in one struct, for languages in which each call into C is slow.
#[repr(C)]
#[derive(Debug)]
pub struct fencelock_outcome {
    /// For an event, one of `FENCELOCK_EVENT_…`; 0 if there is no event.
    pub kind: i32,
    /// For an event, the status of the operation that it reports.
    pub status: i32,
    /// For an event, the `userdata` of the call that began the operation.
    pub userdata: *mut c_void,
    /// A lease that was granted, to be freed with `fencelock_lease_free`; otherwise NULL.
    pub lease: *mut fencelock_lease,
    /// The lease's fencing token.
    pub fence: u64,
    /// A token that ends the wait that has begun, to be freed with `fencelock_cancel_free`;
    /// otherwise NULL.
    pub cancel: *mut fencelock_cancel,
    /// For an event whose status is not `FENCELOCK_OK`, the error, to be freed with
    /// `fencelock_error_free`.
    pub error: *mut fencelock_error,
}

impl fencelock_outcome {
    fn empty() -> Self {
        Self {
            kind: 0,
            status: FENCELOCK_OK,
            userdata: ptr::null_mut(),
            lease: ptr::null_mut(),
            fence: 0,
            cancel: ptr::null_mut(),
            error: ptr::null_mut(),
        }
    }

    fn of_lease(lease: Lease) -> Result<Self, Failure> {
        let fence = lease.inner.fence();
        Ok(Self { fence, lease: handle::hand_out(lease)?, ..Self::empty() })
    }

    fn of_event(event: QueuedEvent) -> Self {
        let (kind, userdata) = (event.kind(), pointer(event.userdata));
        let outcome = match event.what.outcome() {
            Ok(Some(lease)) => Self::of_lease(lease),
            Ok(None) => Ok(Self::empty()),
            Err(failure) => Err(failure),
        };
        let outcome = outcome.unwrap_or_else(|failure| {
            let mut error = ptr::null_mut();
            Self { status: failure.report(&raw mut error), error, ..Self::empty() }
        });
        Self { kind, userdata, ..outcome }
    }
}

/// How many threads of a client may send requests themselves at a time. Further ones share the
/// event queue's connection, which batches many requests into one write.
static MAX_REQUEST_THREADS: LazyLock<usize> =
    LazyLock::new(|| 4 * std::thread::available_parallelism().map_or(1, usize::from));

/// Counts the threads that are currently sending requests themselves.
#[derive(Debug, Default)]
pub(crate) struct RequestLimiter(AtomicUsize);

/// Counts one thread in [`RequestLimiter`] until it is dropped.
pub(crate) struct Permit<'a>(&'a RequestLimiter);

impl RequestLimiter {
    /// Returns a permit, or `None` if the limit is reached.
    pub(crate) fn enter(&self) -> Option<Permit<'_>> {
        let permit = Permit(self);
        (self.0.fetch_add(1, Ordering::Relaxed) < *MAX_REQUEST_THREADS).then_some(permit)
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Waits for a client's next event. Returns `None` after the timeout, or if a signal interrupts.
fn wait(
    client: &Client,
    queue: &Queue,
    timeout: Option<Duration>,
) -> Result<Option<QueuedEvent>, Failure> {
    let until = timeout.and_then(|time| Instant::now().checked_add(time));
    loop {
        if let Some(next) = client.events.next(queue)? {
            return Ok(Some(next));
        }
        let left = until.map(|until| {
            let left = until.saturating_duration_since(Instant::now()).as_micros().div_ceil(1000);
            Duration::from_millis(left.try_into().unwrap_or(u64::MAX))
        });
        match queue.wait(left) {
            Ok(true) => {}
            Ok(false) => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(None),
            Err(error) => return Err(Failure::internal(format!("can't wait for events: {error}"))),
        }
    }
}

/// Acquires a lock on the calling thread if that is quick, and otherwise continues in the
/// background. This is for languages in which many callers share few threads. Blocks for 0.3 s at
/// most. If `may_block` is 0, the call never blocks, and always continues in the background.
///
/// If it succeeds at once, `*outcome` has the lease, and there is no event. Otherwise `*outcome`
/// has a cancel token that ends the wait when it is fired. The result then comes as one event
/// `FENCELOCK_EVENT_ACQUIRE` with this `userdata`. Otherwise as `fencelock_acquire`, but the
/// options' own cancel token is ignored. Any thread.
///
/// Errors: as `fencelock_acquire`. After an error, there is no event.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_acquire_or_begin(
    client: *mut fencelock_client,
    name: *const c_char,
    name_len: usize,
    timeout_ms: u64,
    options: *const fencelock_options,
    may_block: i32,
    userdata: *mut c_void,
    outcome: *mut fencelock_outcome,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_acquire_or_begin", error, || {
        let outcome = Out::new(outcome, "outcome")?;
        let args = AcquireArgs::read(client, name, name_len, options)?;
        let if_taken = IfTaken::Wait(to_timeout(timeout_ms));
        outcome.set(acquire(&args, if_taken, may_block, userdata)?);
        Ok(())
    })
}

/// As `fencelock_acquire_or_begin` with a timeout of 0, for a caller that only asks whether it got
/// the lock. The error for a taken lock names no holder, which saves a request. Any thread.
///
/// Errors: as `fencelock_acquire`, so `FENCELOCK_ACQUIRE_TIMEOUT` if the lock is taken. After an
/// error, there is no event.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_try_acquire_or_begin(
    client: *mut fencelock_client,
    name: *const c_char,
    name_len: usize,
    options: *const fencelock_options,
    may_block: i32,
    userdata: *mut c_void,
    outcome: *mut fencelock_outcome,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_try_acquire_or_begin", error, || {
        let outcome = Out::new(outcome, "outcome")?;
        let args = AcquireArgs::read(client, name, name_len, options)?;
        outcome.set(acquire(&args, IfTaken::Fail, may_block, userdata)?);
        Ok(())
    })
}

/// The shared body of `fencelock_acquire_or_begin` and `fencelock_try_acquire_or_begin`.
fn acquire(
    args: &AcquireArgs,
    if_taken: IfTaken,
    may_block: i32,
    userdata: *mut c_void,
) -> Result<fencelock_outcome, Failure> {
    refuse_in_callback()?;
    let queue = args.client.events.queue()?;
    match queue.acquire_or_begin(args, if_taken, may_block != 0, userdata.expose_provenance())? {
        Started::Done(lease) => fencelock_outcome::of_lease(lease),
        Started::Begun(token) => {
            Ok(fencelock_outcome { cancel: handle::hand_out(token)?, ..fencelock_outcome::empty() })
        }
    }
}

/// The last step of an acquire whose caller may run long after the lease was handed out, as a
/// coroutine or a thread of an interpreter does. Call it when the caller runs, before any other use
/// of the lease. Does not block. Any thread.
///
/// If the acquire may return the lease, `*cancel` is NULL. Otherwise the lease has ended meanwhile,
/// and the acquire continues within its time limit: free the lease. `*cancel` is then a token that
/// ends the wait, to be freed with `fencelock_cancel_free`. The result comes as one event
/// `FENCELOCK_EVENT_ACQUIRE` with this `userdata`.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`; `FENCELOCK_CLOSED` if the lease has ended and its client
/// was closed. After an error, there is no event.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_accept_or_resume(
    lease: *mut fencelock_lease,
    userdata: *mut c_void,
    cancel: *mut *mut fencelock_cancel,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_accept_or_resume", error, || {
        let cancel = Out::new(cancel, "cancel")?;
        let lease = Lease::find(lease)?;
        cancel.set(if lease.inner.accept() {
            ptr::null_mut()
        } else {
            let queue = lease.client.events.queue()?;
            handle::hand_out(queue.resume_late(&lease, userdata.expose_provenance())?)?
        });
        Ok(())
    })
}

/// Releases the lock on the calling thread if the server answers soon, and otherwise continues in
/// the background. Blocks for 0.3 s at most, and not at all if `may_block` is 0. `*done` is 1 if
/// the release is done. If it is 0, the result comes as an event `FENCELOCK_EVENT_RELEASE` with
/// this `userdata`. Otherwise as `fencelock_release`. Any thread.
///
/// Errors: as `fencelock_release`. After an error, there is no event.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_release_or_begin(
    lease: *mut fencelock_lease,
    may_block: i32,
    userdata: *mut c_void,
    done: *mut i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_release_or_begin", error, || {
        end(SetEnd::Release, lease, may_block, userdata, done)
    })
}

/// As `fencelock_release_or_begin`, for the end of a scope. If the lock needs no confirmation
/// (`fencelock_leave`), the call does not block, and `*done` is 1 once the release is sent. Any
/// thread.
///
/// Errors: as `fencelock_leave`. After an error, there is no event.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_leave_or_begin(
    lease: *mut fencelock_lease,
    may_block: i32,
    userdata: *mut c_void,
    done: *mut i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_leave_or_begin", error, || {
        end(SetEnd::Leave, lease, may_block, userdata, done)
    })
}

/// The shared body of `fencelock_release_or_begin` and `fencelock_leave_or_begin`.
fn end(
    how: SetEnd,
    lease: *mut fencelock_lease,
    may_block: i32,
    userdata: *mut c_void,
    done: *mut i32,
) -> Result<(), Failure> {
    let done = Out::new(done, "done")?;
    let holding = Holding::find(lease)?;
    refuse_in_callback()?;
    let queue = holding.client().events.queue()?;
    let may_block = may_block != 0;
    let userdata = userdata.expose_provenance();
    let is_done = match holding.leases_to_release() {
        Leases::Set(set) => queue.end_set(&set.inner, how, may_block, userdata),
        Leases::One(lease) if how == SetEnd::Leave => {
            queue.leave_or_begin(lease, may_block, userdata)
        }
        Leases::One(lease) => queue.release_or_begin(lease, may_block, userdata),
    }?;
    done.set(i32::from(is_done));
    Ok(())
}

/// As `fencelock_next_event`, but waits for an event if there is none: for `timeout_ms` ms at most,
/// `FENCELOCK_FOREVER` is no limit. This is for a thread that does nothing else. `*outcome` has the
/// whole event. Its kind is 0 if the time is over, or if a signal interrupted the wait. Any thread.
///
/// Errors: as `fencelock_next_event`. `FENCELOCK_CLOSED` if the client was closed and all events
/// have been fetched, or if another thread frees the client: the thread can then end.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_wait_event(
    client: *mut fencelock_client,
    timeout_ms: u64,
    outcome: *mut fencelock_outcome,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_wait_event", error, || {
        let outcome = Out::new(outcome, "outcome")?;
        let client = Arc::clone(&*handle::find::<Arc<Client>>(client)?);
        let queue = client.events.queue()?;
        let next = wait(&client, &queue, to_timeout(timeout_ms))?;
        outcome.set(next.map_or_else(fencelock_outcome::empty, fencelock_outcome::of_event));
        Ok(())
    })
}
