//! Keeps background work running. Panics come from bugs, from callbacks, and from Tokio if the
//! process may start no more threads.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::base::log::log;
use crate::base::panics::panicked;

/// Runs `work`, and logs a panic. One failing request or callback must not stop other renewals.
pub(crate) fn log_panic(work: impl FnOnce()) {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(work)) {
        log!(error, "{}", panicked(&*panic));
    }
}
