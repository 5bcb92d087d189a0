//! The functions that acquire a lock.

use std::ffi::{c_char, c_void};
use std::sync::Arc;
use std::time::Duration;

use fencelock::{Error, blocking};

use crate::boundary::{Out, name_text, run_export};
use crate::callbacks::refuse_in_callback;
use crate::client::{Client, fencelock_client};
use crate::codes::FENCELOCK_FOREVER;
use crate::error::{Failure, fencelock_error};
use crate::handle;
use crate::lease::{Lease, fencelock_lease};
use crate::options::{Settings, fencelock_options};

/// The validated arguments of an acquire.
pub(crate) struct AcquireArgs {
    pub(crate) client: Arc<Client>,
    pub(crate) lock: blocking::Lock,
    settings: Settings,
}

impl AcquireArgs {
    pub(crate) fn read(
        client: *mut fencelock_client,
        name: *const c_char,
        name_len: usize,
        options: *const fencelock_options,
    ) -> Result<Self, Failure> {
        Self::new(client, name_text(name, name_len, "name")?, Settings::of(options)?)
    }

    pub(crate) fn new(
        client: *mut fencelock_client,
        name: &str,
        settings: Settings,
    ) -> Result<Self, Failure> {
        let client = Arc::clone(&*handle::find::<Arc<Client>>(client)?);
        let lock = settings.apply_to(client.inner.lock(name));
        Ok(Self { client, lock, settings })
    }

    /// Wraps the lease that this acquire was granted.
    pub(crate) fn lease(&self, granted: blocking::Lease) -> Lease {
        Lease::new(granted, &self.client, self.lock.sole_name().is_none())
    }

    /// Runs a blocking acquire, which the cancel token of the options can interrupt.
    pub(crate) fn run_blocking<T>(
        &self,
        call: impl FnOnce(Option<&mut (dyn FnMut() -> bool + Send)>) -> Result<T, Error>,
    ) -> Result<T, Failure> {
        refuse_in_callback()?;
        let result = match &self.settings.cancel {
            None => call(None),
            Some(cancel) if cancel.is_fired() => {
                return Err(Failure::cancelled(self.lock.sole_name()));
            }
            Some(cancel) => call(Some(&mut || cancel.is_fired())),
        };
        Ok(result?)
    }
}

pub(crate) fn to_timeout(timeout_ms: u64) -> Option<Duration> {
    (timeout_ms != FENCELOCK_FOREVER).then(|| Duration::from_millis(timeout_ms))
}

/// Acquires a lock, and waits in the queue for `timeout_ms` ms at most. 0 makes one attempt,
/// `FENCELOCK_FOREVER` is no limit. Blocks for so long. Locks are not reentrant: a thread that
/// already holds the lock would wait for itself. A recovery pause of Redis can add up to 1.2 s, once.
///
/// `name` is UTF-8 of `name_len` bytes, 1 to 512 with the client's prefix, and needs no NUL.
/// For a C string, `name_len` may be `FENCELOCK_AUTO_LENGTH`.
/// `options` may be NULL for the defaults, and may be freed or changed after the call. On success,
/// free `*lease` with `fencelock_lease_free`. Any thread.
///
/// Errors: `FENCELOCK_ACQUIRE_TIMEOUT`, `FENCELOCK_UNAVAILABLE`, `FENCELOCK_DENIED`,
/// `FENCELOCK_CANCELLED`, `FENCELOCK_CLOSED`, `FENCELOCK_INVALID_ARGUMENT`, `FENCELOCK_BACKEND`;
/// `FENCELOCK_WOULD_DEADLOCK` from a callback. After an error, nothing is left behind.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_acquire(
    client: *mut fencelock_client,
    name: *const c_char,
    name_len: usize,
    timeout_ms: u64,
    options: *const fencelock_options,
    lease: *mut *mut fencelock_lease,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_acquire", error, || {
        let lease = Out::new(lease, "lease")?;
        let args = AcquireArgs::read(client, name, name_len, options)?;
        let timeout = to_timeout(timeout_ms);
        let taken = args.run_blocking(|interrupt| args.lock.acquire_with(timeout, interrupt))?;
        lease.set(handle::hand_out(args.lease(taken))?);
        Ok(())
    })
}

/// Acquires a lock if it is free at this moment. If another client holds the lock or waits for it,
/// the call succeeds with NULL in `*lease`. Blocks for a round trip to the server, which
/// `fencelock_options_set_try_within_ms` limits. Otherwise as `fencelock_acquire`. Any thread.
///
/// Errors: as `fencelock_acquire`, except `FENCELOCK_ACQUIRE_TIMEOUT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_try_acquire(
    client: *mut fencelock_client,
    name: *const c_char,
    name_len: usize,
    options: *const fencelock_options,
    lease: *mut *mut fencelock_lease,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_try_acquire", error, || {
        let lease = Out::new(lease, "lease")?;
        let args = AcquireArgs::read(client, name, name_len, options)?;
        let within = args.settings.try_within;
        let taken = args.run_blocking(|interrupt| args.lock.try_acquire_with(within, interrupt))?;
        lease.set(match taken {
            None => std::ptr::null_mut(),
            Some(taken) => handle::hand_out(args.lease(taken))?,
        });
        Ok(())
    })
}

/// Begins to acquire a lock, and returns at once. The result comes as one event
/// `FENCELOCK_EVENT_ACQUIRE` with this `userdata` from `fencelock_next_event`. The cancel token of
/// the options ends the wait. Otherwise as `fencelock_acquire`; a timeout of 0 makes one attempt.
/// Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, `FENCELOCK_CLOSED`, `FENCELOCK_INTERNAL`. After an error,
/// there is no event.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_begin_acquire(
    client: *mut fencelock_client,
    name: *const c_char,
    name_len: usize,
    timeout_ms: u64,
    options: *const fencelock_options,
    userdata: *mut c_void,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_begin_acquire", error, || {
        let args = AcquireArgs::read(client, name, name_len, options)?;
        let queue = args.client.events.queue()?;
        let cancel = args.settings.cancel.clone();
        queue.acquire(
            &args.client,
            &args.lock,
            to_timeout(timeout_ms),
            cancel,
            userdata.expose_provenance(),
        )
    })
}
