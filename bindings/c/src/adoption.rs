//! Passes a lease to another process: one detaches it, and the other adopts it.

use std::ffi::{c_char, c_void};
use std::time::Duration;

use fencelock::completion::oneshot;
use fencelock::detached_name;

use crate::boundary::{self, Out, run_export};
use crate::buffer::{Buffer, fencelock_buffer};
use crate::callbacks::refuse_in_callback;
use crate::client::fencelock_client;
use crate::codes::FENCELOCK_EVENT_DETACH;
use crate::error::{Failure, fencelock_error};
use crate::events::Delivery;
use crate::handle;
use crate::lease::{Lease, fencelock_lease};
use crate::lock::AcquireArgs;
use crate::options::{Settings, fencelock_options};

fn to_keep(keep_ms: u64) -> Option<Duration> {
    (keep_ms != 0).then(|| Duration::from_millis(keep_ms))
}

/// Ends the lease in this process, and gives a text by which another process takes it over:
/// `fencelock_adopt`. The lock stays taken in between, for `keep_ms` at most: 50 ms to 24 h, and
/// never less than the TTL, which 0 stands for. The text is a secret, and has only letters, digits
/// and `-_.`. Free it with `fencelock_buffer_free`.
///
/// Afterwards the lease is as if released: no loss is reported, and `fencelock_leave` does nothing.
/// It still has to be freed. Blocks for the response timeout at most (5 s by default). Any thread.
///
/// Errors: `FENCELOCK_LOST`, `FENCELOCK_NOT_HELD`. The lease is still held after
/// `FENCELOCK_INVALID_ARGUMENT`, and after `FENCELOCK_UNSUPPORTED`: on `ZooKeeper`, and for a lock
/// that is shared, has slots, lingers or runs a job once. After `FENCELOCK_UNAVAILABLE`, the lock is
/// released in the background. `FENCELOCK_WOULD_DEADLOCK` from a callback.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_detach(
    lease: *mut fencelock_lease,
    keep_ms: u64,
    text: *mut *mut fencelock_buffer,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_detach", error, || {
        let text = Out::new(text, "text")?;
        let lease = Lease::find(lease)?;
        refuse_in_callback()?;
        // `blocking::Lease::detach` would not say whether a failure has ended the lease.
        let (sender, receiver) = oneshot();
        let done = move |outcome| sender.send(outcome);
        let _operation = lease.end_alone(|lease| lease.begin_detach(to_keep(keep_ms), done))?;
        lease.set_detached();
        let outcome = receiver.recv().map_err(|_| Failure::internal("the detach was dropped"))?;
        text.set(Buffer::hand_out(outcome?)?);
        Ok(())
    })
}

/// Begins to detach the lease, and returns at once. From then on, the lease is not held. The result
/// comes as one event `FENCELOCK_EVENT_DETACH` with this `userdata`. `*text` is set now, and can be
/// read when that event's outcome was a success; free it in any case. Otherwise as
/// `fencelock_lease_detach`. Any thread.
///
/// Errors: `FENCELOCK_LOST`, `FENCELOCK_NOT_HELD`, `FENCELOCK_INVALID_ARGUMENT`,
/// `FENCELOCK_UNSUPPORTED`. There is no event then, and the lease is unchanged.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_begin_detach(
    lease: *mut fencelock_lease,
    keep_ms: u64,
    userdata: *mut c_void,
    text: *mut *mut fencelock_buffer,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_begin_detach", error, || {
        let text = Out::new(text, "text")?;
        let lease = Lease::find(lease)?;
        let (queue, buffer) = (lease.client.events.queue()?, Buffer::default());
        let (filled, userdata) = (buffer.clone(), userdata.expose_provenance());
        let call = queue.register(FENCELOCK_EVENT_DETACH, Some(lease.inner.name()), userdata, None);
        let done = call.callback(|text: String| Delivery::new(move || filled.fill(text.into())));
        call.start(lease.end_alone(|lease| lease.begin_detach(to_keep(keep_ms), done)))?;
        lease.set_detached();
        text.set(handle::hand_out(buffer)?);
        Ok(())
    })
}

/// Gives the name of the lock, without the prefix, whose lease a text of `fencelock_lease_detach`
/// stands for. Free `*name` with `fencelock_buffer_free`. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also for any other text.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_detached_name(
    text: *const c_char,
    text_len: usize,
    name: *mut *mut fencelock_buffer,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_detached_name", error, || {
        let name = Out::new(name, "name")?;
        name.set(Buffer::hand_out(detached_name(boundary::text(text, text_len, "text")?)?)?);
        Ok(())
    })
}

/// Takes over the lease that `fencelock_lease_detach` has turned into this text. The new lease has
/// a greater fencing token, and a text works only once. No waiter gets the lock in between.
/// `options` and `*lease` are as with `fencelock_acquire`. Blocks for the response timeout at most
/// (5 s by default). Any thread.
///
/// Errors: `FENCELOCK_LOST` if the lease has ended, or was adopted before.
/// `FENCELOCK_INVALID_ARGUMENT` for a damaged text, or one from a client with another prefix.
/// `FENCELOCK_UNSUPPORTED` as `fencelock_lease_detach`. Otherwise as `fencelock_try_acquire`: after
/// `FENCELOCK_UNAVAILABLE`, call again with the same text.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_adopt(
    client: *mut fencelock_client,
    text: *const c_char,
    text_len: usize,
    options: *const fencelock_options,
    lease: *mut *mut fencelock_lease,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_adopt", error, || {
        let lease = Out::new(lease, "lease")?;
        let (text, mut settings) =
            (boundary::text(text, text_len, "text")?, Settings::of(options)?);
        settings.lock.adopt = Some(text.as_bytes().into());
        let args = AcquireArgs::new(client, &detached_name(text)?, settings)?;
        let taken = args.run_blocking(|interrupt| args.lock.acquire_with(None, interrupt))?;
        lease.set(handle::hand_out(args.lease(taken))?);
        Ok(())
    })
}
