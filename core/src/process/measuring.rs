//! Routes the measurements of all clients in this process to listeners and to the binding.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use arc_swap::ArcSwapOption;

use crate::base::log::log;
use crate::base::measurement::{Batch, Kind, Measurement, Series};
use crate::base::sync::Mutex;
use crate::process::fork::{self, ProcessLocal};
use crate::process::signals::with_program_mask;

/// A function that is called with each measurement.
pub(crate) type Listener = Arc<dyn Fn(&Measurement) + Send + Sync>;

/// The flag in `CONSUMERS` for a binding that collects measurements from the batch.
const BINDING_CONSUMER: u8 = 1;
/// The flag in `CONSUMERS` for at least one subscribed listener.
const LISTENER_CONSUMER: u8 = 2;
static CONSUMERS: AtomicU8 = AtomicU8::new(0);

/// A forked child keeps the listeners, and begins with an empty batch: its parent reports its own leases.
static LISTENERS: ArcSwapOption<Vec<Listener>> = ArcSwapOption::const_empty();
static BATCH: ArcSwapOption<ProcessLocal<Mutex<Batch>>> = ArcSwapOption::const_empty();

/// Whether a binding or a listener wants measurements.
pub(crate) fn is_on() -> bool {
    CONSUMERS.load(Ordering::Relaxed) != 0
}

fn with_batch<T>(change: impl FnOnce(&mut Batch) -> T) -> T {
    loop {
        let current = BATCH.load();
        if let Some(batch) = current.as_ref().and_then(|batch| batch.get()) {
            return change(&mut batch.lock());
        }
        fork::watch();
        BATCH.compare_and_swap(&*current, Some(Arc::new(ProcessLocal::new(Mutex::default()))));
    }
}

/// Reports a client's measurements. No mutex may be held, as a listener may use fencelock.
pub(crate) fn report(mut measurements: Vec<Measurement>) {
    let is_kept = CONSUMERS.load(Ordering::Relaxed) & BINDING_CONSUMER != 0;
    let (warning, listeners) = with_batch(|batch| {
        let warning = batch.admit(&mut measurements);
        // Levels are always kept, so that a later listener learns their current value.
        let kept =
            measurements.iter().filter(|one| is_kept || one.instrument().kind() == Kind::Level);
        kept.cloned().for_each(|one| batch.add(one));
        (warning, LISTENERS.load_full())
    });
    if let Some(warning) = warning {
        log!(warn, "{warning}");
    }
    for listener in listeners.iter().flat_map(|listeners| listeners.iter()) {
        with_program_mask(|| call_listener(listener, &measurements));
    }
}

fn call_listener(listener: &Listener, measurements: &[Measurement]) {
    // A listener's panic must not break the callers' locks. The panic hook has already reported it.
    let _ = catch_unwind(AssertUnwindSafe(|| measurements.iter().for_each(&**listener)));
}

/// Calls the listener with every measurement from now on.
pub(crate) fn subscribe(listener: &Listener) {
    // Subscribe under the batch's mutex, so that each change of a level is either in the initial value
    // or reported later, and never both.
    let beginning = with_batch(|batch| {
        let before = LISTENERS.load_full().unwrap_or_default();
        LISTENERS.store(Some(Arc::new(before.iter().chain([listener]).cloned().collect())));
        batch.initial_measurements()
    });
    CONSUMERS.fetch_or(LISTENER_CONSUMER, Ordering::Relaxed);
    call_listener(listener, &beginning);
}

/// Starts or stops buffering measurements for [`take`]. Starting discards what was not taken before.
pub fn keep(is_on: bool) {
    if !is_on {
        CONSUMERS.fetch_and(!BINDING_CONSUMER, Ordering::Relaxed);
    } else if CONSUMERS.load(Ordering::Relaxed) & BINDING_CONSUMER == 0 {
        with_batch(Batch::begin_anew);
        CONSUMERS.fetch_or(BINDING_CONSUMER, Ordering::Relaxed);
    }
}

/// Returns this process's measurements since the last call, and the value of every gauge.
pub fn take() -> Vec<Series> {
    with_batch(Batch::take)
}
