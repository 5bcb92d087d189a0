//! The rules that compare what callers were told with what the servers have. They look at the
//! servers' data several times a second, so each promise of time is checked as a bound.

mod acquires;
mod backing;
mod bounds;
mod leftovers;
pub(crate) mod periodic;
mod progress;
pub(crate) mod sets;

use std::rc::Rc;
use std::time::Duration;

pub(crate) use self::acquires::{Acquires, End};
pub(crate) use self::backing::{
    Backing, end_on_server, is_granted_again, is_on_server, note_restoration,
};
pub(crate) use self::bounds::{PROMPT, heartbeat};
use crate::ms;
use crate::world::Context;

/// The time between two looks. It is shorter than any TTL, so a look sees each lease that expires.
pub(crate) const LOOK_INTERVAL: Duration = ms(200);

/// Checks the locks that are due for a look.
pub(crate) fn look(cx: &mut Context<'_>) {
    for lock in cx.history.acquires.take_due_locks(cx.io.now) {
        look_at(&lock, cx);
    }
    periodic::check_last_success(cx);
}

/// Checks one lock.
pub(crate) fn look_at(lock: &Rc<str>, cx: &mut Context<'_>) {
    let state = cx.deployment.lock_state(lock, cx.io.now);
    progress::check(lock, state.as_ref(), cx);
    leftovers::check(lock, state.as_ref(), cx);
    if let Some(state) = &state {
        backing::check(lock, state, cx);
    }
}

/// Notes what may last too briefly for the next look: the rivals of single attempts, and the first
/// moment of a waiter in its queue. Call it whenever the servers have acted.
pub(crate) fn glance(cx: &mut Context<'_>) {
    progress::note_rivals_and_places(cx);
    periodic::note_holders(cx);
    if periodic::is_marking(cx) {
        periodic::check_last_success(cx);
    }
}
