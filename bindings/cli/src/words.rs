//! What the program calls locks, holders and waiters: `ls`, `show`, `release`, `top` and `run`
//! take their words from here. They and `doctor` take their times from `duration`.

use std::time::Duration;

use fencelock::{Holder, Inspection, Waiter};

use crate::conditions::Transaction;
use crate::duration;
use crate::output::visible;

pub(crate) const NAME: &str = "NAME";
pub(crate) const HOLDER: &str = "HOLDER";
pub(crate) const FOR: &str = "FOR";
pub(crate) const FENCE: &str = "FENCE";
pub(crate) const WAIT: &str = "WAIT";
pub(crate) const LONGEST: &str = "LONGEST";
pub(crate) const CHANGED: &str = "CHANGED";
pub(crate) const WAITER: &str = "WAITER";
pub(crate) const REMAINING: &str = "REMAINING";

/// The headings of [`row`]. Scripts read `ls`, so they stay as they are.
pub(crate) const HEADINGS: [&str; 5] = [NAME, HOLDER, FOR, FENCE, WAIT];

pub(crate) const NOBODY_HOLDS: &str = "nobody holds the lock";
pub(crate) const NOBODY_HELD: &str = "nobody held the lock";
pub(crate) const RELEASE_QUESTION: &str = "Release the lock by force?";

/// What a list tells of a lock. The `keeper` is named beside its holders, or in their place.
pub(crate) fn row(lock: &Inspection, keeper: Option<&Transaction>) -> [String; 5] {
    let first = lock.holders.first();
    [
        visible(&lock.name).into_owned(),
        match (first, keeper) {
            (_, None) => who_all(&lock.holders),
            (None, Some(keeper)) => keeper.name(),
            (Some(_), Some(keeper)) => format!("{}, {}", keeper.name(), who_all(&lock.holders)),
        },
        first.and_then(held_for).unwrap_or_default(),
        first.map(fence).unwrap_or_default(),
        lock.waiters.to_string(),
    ]
}

/// The label, or else the id, which is new with each acquire. Scripts count columns, so `kind` is
/// one word.
fn named(label: &str, kind: &str, id: &str) -> String {
    if label.is_empty() { format!("{kind} {}", visible(id)) } else { visible(label).into_owned() }
}

pub(crate) fn who(holder: &Holder) -> String {
    if holder.foreign && holder.label.is_empty() {
        return "a client of another library".to_owned();
    }
    named(&holder.label, "lease", &holder.id)
}

/// The first holder, and how many others there are; empty if there is none.
pub(crate) fn who_all(holders: &[Holder]) -> String {
    match holders {
        [] => String::new(),
        [only] => who(only),
        [first, others @ ..] => format!("{} {}", who(first), and_more(others.len() as u64)),
    }
}

pub(crate) fn who_waits(waiter: &Waiter) -> String {
    named(&waiter.label, "acquire", &waiter.id)
}

pub(crate) fn and_more(count: u64) -> String {
    format!("and {count} more")
}

/// A time in a table, where one that is not known is left out.
pub(crate) fn time(time: Option<Duration>) -> String {
    time.map(duration::shown).unwrap_or_default()
}

pub(crate) fn fence(holder: &Holder) -> String {
    holder.fence.map(|fence| fence.to_string()).unwrap_or_default()
}

/// For how long somebody has had a lock.
pub(crate) fn held_for(holder: &Holder) -> Option<String> {
    holder.held.map(duration::shown)
}

pub(crate) fn has_it(holder: &Holder) -> String {
    match held_for(holder) {
        Some(time) => format!("{} has held the lock for {time}", who(holder)),
        None => format!("{} holds the lock", who(holder)),
    }
}

pub(crate) fn described(holder: &Holder) -> String {
    let fence = holder.fence.map(|fence| format!(", fencing token {fence}")).unwrap_or_default();
    has_it(holder) + &fence
}

/// The number of waiters. Scripts look for its last word, so [`in_queue`] does without that.
pub(crate) fn wait(count: u64) -> String {
    format!("{count} wait")
}

pub(crate) fn in_queue(waiter: &Waiter) -> String {
    match waiter.waited {
        Some(time) => format!("{}, in the queue for {}", who_waits(waiter), duration::shown(time)),
        None => who_waits(waiter),
    }
}
