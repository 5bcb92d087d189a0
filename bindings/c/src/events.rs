//! Events for an event loop: each client has a queue, and a descriptor that is readable while the
//! queue has an event.

use std::ffi::c_void;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use fencelock::LossReason;
use fencelock_bridge::PerProcess;

use crate::boundary::{Out, run_export};
use crate::callbacks::pointer;
use crate::cancel::Cancel;
use crate::client::{Client, fencelock_client};
use crate::codes::{FENCELOCK_EVENT_ACQUIRE, FENCELOCK_EVENT_LOST, FENCELOCK_EVENT_RELEASE};
use crate::error::{Failure, fencelock_error};
use crate::handle::{self, Kind, Registry};
use crate::lease::{Lease, fencelock_lease};
use crate::lease_set::Member;
use crate::queue::Queue;

/// An event for an event loop.
#[derive(Debug)]
pub struct fencelock_event {
    _opaque: [u8; 0],
}

/// An event in a client's queue, with the `userdata` of the call that it belongs to.
pub(crate) struct QueuedEvent {
    pub(crate) userdata: usize,
    pub(crate) what: Payload,
    /// The token that ends an acquire, which is resumed if its lease can't be accepted.
    pub(crate) cancel: Option<Arc<Cancel>>,
}

pub(crate) enum Payload {
    Acquired(Result<Lease, Failure>),
    Released(Result<(), Failure>),
    Lost(Loss),
    /// The end of a call whose result goes into a handle; `kind` is one of `FENCELOCK_EVENT_…`.
    Finished {
        kind: i32,
        outcome: Result<Delivery, Failure>,
    },
}

/// Stores a call's result in its handle. That happens when the program takes the event's outcome, so
/// that a result which loses against a cancel changes nothing.
pub(crate) struct Delivery(Box<dyn FnOnce() + Send>);

impl Delivery {
    pub(crate) fn new(store: impl FnOnce() + Send + 'static) -> Self {
        Self(Box::new(store))
    }
}

/// The loss of a lease that the program may have freed since.
pub(crate) struct Loss {
    pub(crate) member: Member,
    pub(crate) reason: LossReason,
    pub(crate) wanted: Arc<AtomicBool>,
}

/// A client's event queue, which is created at its first use.
pub(crate) struct Events {
    queue: PerProcess<Queue>,
    /// Whether the client was closed: operations that have begun still report their outcome.
    client_closed: AtomicBool,
    /// Whether the client's handle was freed.
    client_freed: AtomicBool,
}

impl Events {
    pub(crate) const fn new() -> Self {
        Self {
            queue: PerProcess::new(),
            client_closed: AtomicBool::new(false),
            client_freed: AtomicBool::new(false),
        }
    }

    fn is_client_freed(&self) -> bool {
        self.client_freed.load(Ordering::Acquire)
    }

    /// Marks the client as closed, and wakes the reader of its events.
    pub(crate) fn end(&self) {
        self.client_closed.store(true, Ordering::Release);
        if let Some(queue) = self.queue.get() {
            queue.wake();
        }
    }

    /// Whether the client was closed, so that its reader of events may have stopped.
    pub(crate) fn has_ended(&self) -> bool {
        self.client_closed.load(Ordering::Acquire)
    }

    /// Returns the next event, if any. Fails if the client is closed and no more events can arrive.
    pub(crate) fn next(&self, queue: &Queue) -> Result<Option<QueuedEvent>, Failure> {
        let is_over = || self.is_client_freed() || self.has_ended() && queue.poll_idle();
        loop {
            // Check this before reading, so that an outcome that arrives meanwhile is in the queue.
            let was_over = is_over();
            let next = queue.next();
            // Check again: reading may have resumed an acquire, or consumed the wake-up for the end.
            if next.is_some() || !is_over() {
                return Ok(next);
            }
            if was_over {
                return Err(Failure::closed("the client was closed: it has no more events"));
            }
        }
    }

    pub(crate) fn queue(&self) -> Result<Arc<Queue>, Failure> {
        if self.is_client_freed() {
            return Err(Failure::invalid("the client was freed, so it has no more events"));
        }
        self.queue.get_or_try(Queue::new)
    }

    /// Cancels the running operations, and drops the events that were not fetched.
    pub(crate) fn close(&self) {
        self.client_freed.store(true, Ordering::Release);
        if let Some(queue) = self.queue.take() {
            queue.give_up();
            // Threads that wait for events have to see that no more will come.
            queue.wake();
        }
    }
}

impl QueuedEvent {
    /// Creates the event's handle for C.
    pub(crate) fn hand_out(self) -> Result<*mut fencelock_event, Failure> {
        let (kind, userdata) = (self.kind(), self.userdata);
        handle::hand_out(EventState { kind, userdata, what: Mutex::new(Some(self.what)) })
    }

    pub(crate) fn is_wanted(&self) -> bool {
        match &self.what {
            Payload::Lost(loss) => loss.wanted.load(Ordering::Acquire),
            Payload::Acquired(_) | Payload::Released(_) | Payload::Finished { .. } => true,
        }
    }

    pub(crate) fn kind(&self) -> i32 {
        match self.what {
            Payload::Acquired(_) => FENCELOCK_EVENT_ACQUIRE,
            Payload::Released(_) => FENCELOCK_EVENT_RELEASE,
            Payload::Lost(_) => FENCELOCK_EVENT_LOST,
            Payload::Finished { kind, .. } => kind,
        }
    }
}

impl Payload {
    /// Converts the event to the result of the equivalent blocking call; an acquire yields its
    /// lease.
    pub(crate) fn outcome(self) -> Result<Option<Lease>, Failure> {
        match self {
            Self::Acquired(outcome) => outcome.map(Some),
            Self::Released(outcome) => outcome.map(|()| None),
            Self::Lost(loss) => Err(loss.to_failure()),
            Self::Finished { outcome, .. } => {
                outcome?.0();
                Ok(None)
            }
        }
    }
}

impl Loss {
    /// Returns the core's error while the lease still reports its loss, and a generic one otherwise.
    fn to_failure(&self) -> Failure {
        let lease = self.member.lease.upgrade();
        let error =
            lease.and_then(|lease| lease.check().err()).filter(|error| error.loss().is_some());
        error.map_or_else(|| Failure::lost(&self.member.name, self.reason), Failure::from)
    }
}

/// The value behind a `fencelock_event` handle. Its payload is `None` once the outcome was taken.
struct EventState {
    kind: i32,
    userdata: usize,
    what: Mutex<Option<Payload>>,
}

impl Kind for EventState {
    type Opaque = fencelock_event;
    const NUMBER: u64 = 5;
    const NAME: &'static str = "fencelock_event";

    fn registry() -> &'static Registry<Self> {
        static EVENTS: Registry<EventState> = Registry::new();
        &EVENTS
    }
}

/// Takes the next event of a client, without blocking: NULL in `*event` if there is none. Call it
/// when the client's descriptor is readable, once or until it gives none. On success, free `*event`
/// with `fencelock_event_free`. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`; `FENCELOCK_INTERNAL` if there are no more descriptors.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_next_event(
    client: *mut fencelock_client,
    event: *mut *mut fencelock_event,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_next_event", error, || {
        let event = Out::new(event, "event")?;
        let next = handle::find::<Arc<Client>>(client)?.events.queue()?.next();
        event.set(match next {
            None => std::ptr::null_mut(),
            Some(next) => next.hand_out()?,
        });
        Ok(())
    })
}

/// The kind of the event: one of `FENCELOCK_EVENT_…`. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_event_kind(
    event: *const fencelock_event,
    kind: *mut i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_event_kind", error, || {
        let kind = Out::new(kind, "kind")?;
        kind.set(handle::find::<EventState>(event)?.kind);
        Ok(())
    })
}

/// The `userdata` of the call that the event is about. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_event_userdata(
    event: *const fencelock_event,
    userdata: *mut *mut c_void,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_event_userdata", error, || {
        let userdata = Out::new(userdata, "userdata")?;
        userdata.set(pointer(handle::find::<EventState>(event)?.userdata));
        Ok(())
    })
}

/// Returns the status of the operation that the event reports, and gets its lease. It can be called
/// once for each event.
///
/// `FENCELOCK_EVENT_ACQUIRE`: as `fencelock_acquire`; on success, free `*lease` with
/// `fencelock_lease_free`. `FENCELOCK_EVENT_RELEASE`: as `fencelock_release`.
/// `FENCELOCK_EVENT_LOST`: `FENCELOCK_LOST`, with the reason in the error.
/// `FENCELOCK_EVENT_DETACH`: as `fencelock_lease_detach`. `FENCELOCK_EVENT_LEADER`: as
/// `fencelock_leader_watch_next`. Except for an acquire, `lease` may be NULL, and is not written to.
/// A lease that the program does not take is released when the event is freed. Any thread.
///
/// Errors: those of the call; `FENCELOCK_INVALID_ARGUMENT` also if the outcome was taken before.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_event_outcome(
    event: *mut fencelock_event,
    lease: *mut *mut fencelock_lease,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_event_outcome", error, || {
        let event = handle::find::<EventState>(event)?;
        let lease = match event.kind {
            FENCELOCK_EVENT_ACQUIRE => Some(Out::new(lease, "lease")?),
            _ => None,
        };
        // Don't block on the mutex: a fork may have left it locked.
        let what = event.what.try_lock().ok().and_then(|mut what| what.take());
        let what = what.ok_or_else(|| Failure::invalid("the event's outcome was taken before"))?;
        if let (Some(taken), Some(lease)) = (what.outcome()?, lease) {
            lease.set(handle::hand_out(taken)?);
        }
        Ok(())
    })
}

/// Frees an event; NULL does nothing. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_event_free(event: *mut fencelock_event) -> i32 {
    run_export("fencelock_event_free", std::ptr::null_mut(), || handle::free::<EventState>(event))
}
