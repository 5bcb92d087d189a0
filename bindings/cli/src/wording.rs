//! The wording for locks, holders and waiters that `ls`, `show`, `release`, `top` and `run` share.
//! Times are formatted by `duration`.

use std::time::Duration;

use fencelock::{Holder, Inspection, LastSuccess, Waiter};

use crate::conditions::Transaction;
use crate::duration;
use crate::output::escape_controls;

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

/// The server lists at most this many holders of a lock, and does not count the others.
const MAX_LISTED_HOLDERS: usize = 100;

/// Whether a lock may have more holders than these.
pub(crate) fn may_have_more(holders: &[Holder]) -> bool {
    holders.len() >= MAX_LISTED_HOLDERS
}

/// The line that ends a list of holders if there may be more.
pub(crate) fn describe_unlisted_holders(holders: &[Holder]) -> Option<String> {
    may_have_more(holders)
        .then(|| format!("only {} holders are listed; there may be more", holders.len()))
}

/// Says that a list ends after `count` entries, each of which is a `noun`.
pub(crate) fn describe_partial_list(count: usize, noun: &str) -> String {
    match count {
        1 => format!("only the first {noun} is listed"),
        _ => format!("only the first {count} {noun}s are listed"),
    }
}

/// Returns a lock's row in a list. The `keeper` is shown before the holders, or instead of them.
pub(crate) fn row(lock: &Inspection, keeper: Option<&Transaction>) -> [String; 5] {
    let first = lock.holders.first();
    [
        escape_controls(&lock.name).into_owned(),
        match (first, keeper) {
            (_, None) => holder_summary(&lock.holders),
            (None, Some(keeper)) => keeper.name(),
            (Some(_), Some(keeper)) => {
                format!("{}, {}", keeper.name(), holder_summary(&lock.holders))
            }
        },
        first.and_then(held_for).unwrap_or_default(),
        first.map_or_default(fence),
        lock.waiters.to_string(),
    ]
}

/// The label, or else the id, which is new with each acquire. Scripts count columns, so `kind` is
/// one word.
fn label_or_id(label: &str, kind: &str, id: &str) -> String {
    if label.is_empty() {
        format!("{kind} {}", escape_controls(id))
    } else {
        escape_controls(label).into_owned()
    }
}

pub(crate) fn holder_name(holder: &Holder) -> String {
    if holder.foreign && holder.label.is_empty() {
        return "a client of another library".to_owned();
    }
    // The done marker of a periodic job has its schedule in the label, too.
    let host = LastSuccess::of(holder).map(|last| last.host);
    label_or_id(host.as_ref().unwrap_or(&holder.label), "lease", &holder.id)
}

/// The first holder, and how many others there are; empty if there is none.
pub(crate) fn holder_summary(holders: &[Holder]) -> String {
    match holders {
        [] => String::new(),
        [only] => holder_name(only),
        [first, others @ ..] if may_have_more(holders) => {
            format!("{} and {}+ more", holder_name(first), others.len())
        }
        [first, others @ ..] => format!("{} {}", holder_name(first), and_more(others.len() as u64)),
    }
}

pub(crate) fn waiter_name(waiter: &Waiter) -> String {
    label_or_id(&waiter.label, "acquire", &waiter.id)
}

pub(crate) fn and_more(count: u64) -> String {
    format!("and {count} more")
}

/// Formats a time for a table; an unknown time is empty.
pub(crate) fn time(time: Option<Duration>) -> String {
    time.map_or_default(duration::format_duration)
}

pub(crate) fn fence(holder: &Holder) -> String {
    holder.fence.map_or_default(|fence| fence.to_string())
}

/// Formats how long the holder has held the lock.
pub(crate) fn held_for(holder: &Holder) -> Option<String> {
    holder.held.map(duration::format_duration)
}

pub(crate) fn describe_hold(holder: &Holder) -> String {
    match held_for(holder) {
        Some(time) => format!("{} has held the lock for {time}", holder_name(holder)),
        None => format!("{} holds the lock", holder_name(holder)),
    }
}

pub(crate) fn describe_holder(holder: &Holder) -> String {
    let fence = holder.fence.map_or_default(|fence| format!(", fencing token {fence}"));
    describe_hold(holder) + &fence
}

/// Says why a run did not get its lock. Scripts search for the first words.
pub(crate) fn describe_taken(name: &str, seen: Option<&Inspection>) -> String {
    let Some(seen) = seen else {
        return format!(
            "another client holds the lock {name:?}; to see which: fencelock show {name:?}"
        );
    };
    let time = seen.holders.first().and_then(held_for).map(|time| format!(" for {time}"));
    let waiters = (seen.waiters > 0).then(|| format!("; {}", wait(seen.waiters)));
    // A complete command would need the URL, and the name quoted for the reader's shell.
    let advice = seen.is_rebuilt.then_some(
        "; its key was evicted or deleted, and has been rebuilt; if the holder is dead, free the \
         lock by `fencelock release`",
    );
    format!(
        "another client holds the lock {name:?}: held by {}{}{}{}",
        holder_summary(&seen.holders),
        time.unwrap_or_default(),
        waiters.unwrap_or_default(),
        advice.unwrap_or_default()
    )
}

pub(crate) fn describe_success(last: &LastSuccess) -> String {
    let (age, period) =
        (duration::format_duration(last.age), duration::format_setting(last.period));
    let host = escape_controls(&last.host);
    format!("the job last succeeded on {host}, {age} ago; it is due every {period}")
}

/// Formats the number of waiters. Scripts search for the word "wait", so [`describe_waiter`] avoids
/// it.
pub(crate) fn wait(count: u64) -> String {
    format!("{count} wait")
}

pub(crate) fn describe_waiter(waiter: &Waiter) -> String {
    match waiter.waited {
        Some(time) => {
            format!("{}, in the queue for {}", waiter_name(waiter), duration::format_duration(time))
        }
        None => waiter_name(waiter),
    }
}
