//! Reports the losses of a lease or a set, by events or by callbacks.

use std::ffi::c_void;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fencelock::{LossReason, LossWatch, completion, fork_generation};

use crate::boundary::run_export;
use crate::callbacks::{
    Callback, LossFunction, callbacks, fencelock_each_lost_callback, fencelock_lost_callback,
};
use crate::error::{Failure, fencelock_error};
use crate::events::Loss;
use crate::lease::fencelock_lease;
use crate::lease_set::{Holding, Member, Set};

/// Which losses of a handle are reported.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Report {
    First,
    Each,
}

/// A registration with the core, which lasts until it is dropped.
#[expect(dead_code, reason = "the fields are only dropped")]
enum Watch {
    Lease(completion::Operation),
    /// The watch of a set. It keeps the core's set alive, as dropping that would end the reports.
    Set(LossWatch, Arc<Set>),
}

/// The watches and callbacks of one handle.
pub(crate) struct Listeners {
    generation: u64,
    /// Whether the handle still exists: after it was freed, no loss may be reported.
    wanted: Arc<AtomicBool>,
    watches: Mutex<Vec<Watch>>,
    callbacks: Mutex<Vec<u64>>,
}

impl Listeners {
    pub(crate) fn new() -> Self {
        Self {
            generation: fork_generation(),
            wanted: Arc::new(AtomicBool::new(true)),
            watches: Mutex::default(),
            callbacks: Mutex::default(),
        }
    }

    /// Whether the handle was made in this process, and not in the parent of a fork.
    pub(crate) fn is_of_this_process(&self) -> bool {
        self.generation == fork_generation()
    }

    /// Locks `watches` or `callbacks`. A forked child gets `None`, as a thread of the parent may
    /// have held the mutex at the fork.
    fn open<'a, T>(&self, list: &'a Mutex<Vec<T>>) -> Option<MutexGuard<'a, Vec<T>>> {
        self.is_of_this_process().then(|| list.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn keep<T>(&self, list: &Mutex<Vec<T>>, item: T) {
        if let Some(mut list) = self.open(list) {
            list.push(item);
        }
    }

    /// Ends all reports, and waits for a callback that is running.
    pub(crate) fn end(&self) {
        self.wanted.store(false, Ordering::Release);
        let numbers = self.open(&self.callbacks).map(|mut numbers| std::mem::take(&mut *numbers));
        for number in numbers.into_iter().flatten() {
            callbacks().unregister(number);
        }
    }
}

/// Calls `lost` for the losses of a handle, on the thread that notices them.
fn watch(
    holding: &Holding,
    report: Report,
    lost: impl Fn(&Member, LossReason) + Send + Sync + 'static,
) {
    let (set, carrier) = match holding {
        Holding::Joined(joined) => (joined.set.clone(), None),
        Holding::Lease(lease) => {
            let carried = lease.carried();
            let Some((set, skipped)) = carried.and_then(|carried| carried.set(&lease.inner)) else {
                let member = Member::of(&lease.inner);
                let watch = lease.inner.begin_watch(move |reason| {
                    if let Some(reason) = reason {
                        lost(&member, reason);
                    }
                });
                return lease.listeners.keep(&lease.listeners.watches, Watch::Lease(watch));
            };
            (set, carried.map(|carried| (carried.taken.clone(), skipped)))
        }
    };
    let members = set.members.clone();
    let has_reported = AtomicBool::new(false);
    let watch = set.inner.watch(move |index, reason| {
        // Skip the leases that the program has taken out with `fencelock_lease_next` since the set
        // was built. They leave in order, so they start at index 1, behind the first lease.
        let was_taken = carrier.as_ref().is_some_and(|(taken, skipped)| {
            (1..=taken.load(Ordering::Acquire) - skipped).contains(&index)
        });
        if !was_taken && (report == Report::Each || !has_reported.swap(true, Ordering::AcqRel)) {
            lost(&members[index], reason);
        }
    });
    let listeners = holding.listeners();
    listeners.keep(&listeners.watches, Watch::Set(watch, set));
}

fn report_by_events(
    lease: *mut fencelock_lease,
    report: Report,
    userdata: *mut c_void,
) -> Result<(), Failure> {
    let holding = Holding::find(lease)?;
    let send = holding.client().events.queue()?.loss_sender(userdata.expose_provenance());
    let wanted = holding.listeners().wanted.clone();
    watch(&holding, report, move |member, reason| {
        send(Loss { member: member.clone(), reason, wanted: wanted.clone() });
    });
    Ok(())
}

fn report_by_callback(
    lease: *mut fencelock_lease,
    report: Report,
    function: Option<LossFunction>,
    userdata: *mut c_void,
) -> Result<(), Failure> {
    let function = function.ok_or_else(|| Failure::invalid("callback is NULL"))?;
    let holding = Holding::find(lease)?;
    let listeners = holding.listeners();
    let callbacks = callbacks();
    callbacks.start()?;
    let number = callbacks.register(Callback { function, userdata: userdata.expose_provenance() });
    listeners.keep(&listeners.callbacks, number);
    if !listeners.wanted.load(Ordering::Acquire) {
        // Another thread freed the lease meanwhile, and may have missed this callback.
        callbacks.unregister(number);
    }
    watch(&holding, report, move |member, reason| {
        callbacks.schedule(number, member.name.clone(), reason);
    });
    Ok(())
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
    run_export("fencelock_lease_watch", error, || report_by_events(lease, Report::First, userdata))
}

/// As `fencelock_lease_watch`, but a lease that stands for several locks gives an event for each
/// one that is lost. `fencelock_error_lock` of the event's error names it. Any thread.
///
/// Errors: as `fencelock_lease_watch`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_watch_each(
    lease: *mut fencelock_lease,
    userdata: *mut c_void,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_watch_each", error, || {
        report_by_events(lease, Report::Each, userdata)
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
        report_by_callback(lease, Report::First, callback.map(LossFunction::Plain), userdata)
    })
}

/// As `fencelock_lease_on_lost`, but a lease that stands for several locks calls back for each one
/// that is lost, with its name. Any thread.
///
/// Errors: as `fencelock_lease_on_lost`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_on_each_lost(
    lease: *mut fencelock_lease,
    callback: fencelock_each_lost_callback,
    userdata: *mut c_void,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_on_each_lost", error, || {
        report_by_callback(lease, Report::Each, callback.map(LossFunction::WithName), userdata)
    })
}
