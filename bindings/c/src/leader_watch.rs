//! Follows the leader of an election, which is the holder of its lock.

use std::ffi::{c_char, c_void};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use fencelock::Inspection;

use crate::boundary::{Out, name_text, run_export};
use crate::callbacks::refuse_in_callback;
use crate::cancel::fencelock_cancel;
use crate::client::{Client, fencelock_client};
use crate::codes::FENCELOCK_EVENT_LEADER;
use crate::error::{Failure, fencelock_error};
use crate::events::Delivery;
use crate::handle::{self, Kind, Registry};
use crate::inspection::fencelock_inspection;
use crate::options::find_cancel_token;

/// Reports each change of a lock's holder, such as the leader of an election.
#[derive(Debug)]
pub struct fencelock_leader_watch {
    _opaque: [u8; 0],
}

struct LeaderWatch {
    client: Arc<Client>,
    name: String,
    /// The state that was reported last.
    last: Arc<ArcSwapOption<Inspection>>,
}

impl LeaderWatch {
    /// Returns the id of the leader that was reported last, which is empty if nobody led.
    fn known(&self) -> Option<String> {
        let last = self.last.load_full()?;
        Some(last.holder.as_ref().map_or_default(|leader| leader.id.clone()))
    }
}

impl Kind for LeaderWatch {
    type Opaque = fencelock_leader_watch;
    const NUMBER: u64 = 10;
    const NAME: &'static str = "fencelock_leader_watch";

    fn registry() -> &'static Registry<Self> {
        static WATCHES: Registry<LeaderWatch> = Registry::new();
        &WATCHES
    }
}

/// Makes a watch that follows the holder of a lock, without joining its queue. Nothing is sent yet.
/// `name` is as with `fencelock_acquire`, and is checked by the first wait. Free `*watch` with
/// `fencelock_leader_watch_free`. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_leader_watch_new(
    client: *mut fencelock_client,
    name: *const c_char,
    name_len: usize,
    watch: *mut *mut fencelock_leader_watch,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_leader_watch_new", error, || {
        let watch = Out::new(watch, "watch")?;
        let client = Arc::clone(&*handle::find::<Arc<Client>>(client)?);
        let name = name_text(name, name_len, "name")?.to_owned();
        watch.set(handle::hand_out(LeaderWatch { client, name, last: Arc::default() })?);
        Ok(())
    })
}

/// Blocks until the leader differs from the one that was reported last. The first call reports the
/// present state. The leader is the inspection's holder 0, and without a holder, nobody leads. Free
/// `*inspection` with `fencelock_inspection_free`.
///
/// The client asks the server every 250 ms, so it can miss a shorter term. An outage does not end
/// the wait, but `cancel` does, which may be NULL. The next call then reports the change. Any
/// thread.
///
/// Errors: `FENCELOCK_CANCELLED`, `FENCELOCK_CLOSED`, `FENCELOCK_INVALID_ARGUMENT`,
/// `FENCELOCK_DENIED`, `FENCELOCK_BACKEND`; `FENCELOCK_WOULD_DEADLOCK` from a callback.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_leader_watch_next(
    watch: *mut fencelock_leader_watch,
    cancel: *mut fencelock_cancel,
    inspection: *mut *mut fencelock_inspection,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_leader_watch_next", error, || {
        let inspection = Out::new(inspection, "inspection")?;
        let (watch, cancel) = (handle::find::<LeaderWatch>(watch)?, find_cancel_token(cancel)?);
        refuse_in_callback()?;
        let (client, name, known) = (&watch.client.inner, &watch.name, watch.known());
        let seen = match cancel {
            None => client.await_change_with(name, known.as_deref(), None)?,
            Some(cancel) if cancel.is_fired() => return Err(Failure::cancelled(Some(name))),
            Some(cancel) => {
                client.await_change_with(name, known.as_deref(), Some(&mut || cancel.is_fired()))?
            }
        };
        inspection.set(handle::hand_out(seen.clone())?);
        watch.last.store(Some(Arc::new(seen)));
        Ok(())
    })
}

/// As `fencelock_leader_watch_next`, but returns at once. The result comes as one event
/// `FENCELOCK_EVENT_LEADER` with this `userdata`. When that event's outcome was a success,
/// `fencelock_leader_watch_last` gives the new state. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, `FENCELOCK_CLOSED`, `FENCELOCK_INTERNAL`. After an error,
/// there is no event.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_leader_watch_begin_next(
    watch: *mut fencelock_leader_watch,
    cancel: *mut fencelock_cancel,
    userdata: *mut c_void,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_leader_watch_begin_next", error, || {
        let (watch, cancel) = (handle::find::<LeaderWatch>(watch)?, find_cancel_token(cancel)?);
        let (queue, last) = (watch.client.events.queue()?, watch.last.clone());
        let userdata = userdata.expose_provenance();
        let call = queue.register(FENCELOCK_EVENT_LEADER, Some(&watch.name), userdata, cancel);
        let done = call.callback(|seen| Delivery::new(move || last.store(Some(Arc::new(seen)))));
        let known = watch.known();
        call.start(watch.client.inner.begin_await_change(&watch.name, known.as_deref(), done))
    })
}

/// Gives the state that the watch has reported last; NULL before the first one. Free `*inspection`
/// with `fencelock_inspection_free`. Sends no request. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_leader_watch_last(
    watch: *const fencelock_leader_watch,
    inspection: *mut *mut fencelock_inspection,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_leader_watch_last", error, || {
        let inspection = Out::new(inspection, "inspection")?;
        inspection.set(match handle::find::<LeaderWatch>(watch)?.last.load_full() {
            None => std::ptr::null_mut(),
            Some(last) => handle::hand_out(Inspection::clone(&last))?,
        });
        Ok(())
    })
}

/// Frees a watch; NULL does nothing. A wait that has begun continues until its token is fired. Any
/// thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_leader_watch_free(watch: *mut fencelock_leader_watch) -> i32 {
    run_export("fencelock_leader_watch_free", std::ptr::null_mut(), || {
        handle::free::<LeaderWatch>(watch)
    })
}
