//! Counts the work of a unit test's thread, so that tests of growth need no clock.
//!
//! A *step* is the comparison of two moments, or an entry that a `Numbered` visits or moves. Nearly
//! every scan of waiters, leases or jobs takes such steps, and every copy of them allocates.
#![expect(unsafe_code, reason = "an allocator has no safe interface")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::cmp::Ordering;

use super::clock::Moment;

thread_local! {
    static STEPS: Cell<usize> = const { Cell::new(0) };
    static BYTES: Cell<usize> = const { Cell::new(0) };
}

pub(crate) fn count_steps(steps: usize) {
    STEPS.set(STEPS.get() + steps);
}

/// Returns the steps that `work` takes, and the bytes that it allocates.
pub(crate) fn cost_of(work: impl FnOnce()) -> [usize; 2] {
    let before = [STEPS.get(), BYTES.get()];
    work();
    [STEPS.get() - before[0], BYTES.get() - before[1]]
}

/// Checks that an item costs at most twice as much among 2,000 as among 250, which leaves room for
/// deeper trees. `work` gets the number of items.
#[track_caller]
pub(crate) fn assert_linear(work: impl Fn(u32)) {
    let [few, many] =
        [250, 2000].map(|count| cost_of(|| work(count)).map(|cost| cost.div_ceil(count as usize)));
    let is_linear = many[0] <= 2 * few[0] && many[1] <= 2 * few[1];
    assert!(is_linear, "an item's steps and bytes grow from {few:?} to {many:?}");
}

impl Ord for Moment {
    fn cmp(&self, other: &Self) -> Ordering {
        count_steps(1);
        self.nanos().cmp(&other.nanos())
    }
}

impl PartialOrd for Moment {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

struct Counting;

// SAFETY: each method forwards its arguments unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        BYTES.set(BYTES.get().wrapping_add(layout.size()));
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract of `GlobalAlloc::dealloc`.
        unsafe { System.dealloc(at, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;
