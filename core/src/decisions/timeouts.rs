//! The errors of a wait that ends without its lock.

use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use super::group::SHORT_LEASE_ADVICE;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorDetail, ErrorKind, LossReason};
use crate::base::recovery_pause::PAUSE_END_GRACE;
use crate::protocol::{Holder, Inspection, Obstacle, pause_error};

/// How many characters of a label an error shows. Only another library's label can be longer.
const MAX_LABEL_CHARS: usize = 128;
/// How many holders an inspection has at most.
const MAX_HOLDERS: usize = 100;

const REBUILT_ADVICE: &str = "the lock's key was evicted or deleted, and fencelock has rebuilt it; try \
    again, or if the holder is dead, free the lock by `fencelock release` or force_release";

/// Formats a time in seconds, rounded. Formatting a float would add 15 KB to the WebAssembly module.
fn seconds(time: Duration) -> String {
    let step_ms = match time.as_millis() {
        ..100 => 1,
        100..1000 => 10,
        _ => 100,
    };
    let ms = (time.as_micros() + 500 * step_ms) / (1000 * step_ms) * step_ms;
    let text = format!("{}.{:03}", ms / 1000, ms % 1000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

pub(crate) fn timed_out(waited: Duration) -> Error {
    Error::new(
        ErrorKind::AcquireTimeout,
        format!("not acquired in {} s", seconds(waited)),
        "try again, or give a longer timeout",
    )
}

/// The error of a set of `count` locks, whose time was up after it had `taken` some of them.
pub(super) fn set_timed_out(taken: usize, count: usize, waited: Duration, is_try: bool) -> Error {
    let what = format!(
        "not acquired in {} s, which was only enough for {taken} of the set's {count} locks",
        seconds(waited)
    );
    let advice = "acquire the set with a longer timeout, or take fewer locks together";
    Error::new(kind_of_set_timeout(is_try), what, advice)
}

/// As [`set_timed_out`], for a set that had to begin again, as a lease had ended for this `reason`.
pub(super) fn set_ended_early(reason: LossReason, is_try: bool) -> Error {
    let cause = Error::lost(reason);
    let what = format!("not acquired in time, as the set had to begin again: {}", cause.what());
    Error::new(kind_of_set_timeout(is_try), what, SHORT_LEASE_ADVICE)
}

/// A try gets no `AcquireTimeout`, as that would report the set as taken.
fn kind_of_set_timeout(is_try: bool) -> ErrorKind {
    if is_try { ErrorKind::Unavailable } else { ErrorKind::AcquireTimeout }
}

pub(super) fn obstacle_error(obstacle: Obstacle, waited: Duration, now: Moment) -> Error {
    let (why, advice) = match obstacle {
        Obstacle::Lease => return timed_out(waited),
        Obstacle::Endless => (
            ENDLESS,
            "find out who wrote the key: if it is data, give the lock another name; only if it is \
             a lock whose holder is gone, call force_release, which deletes the key",
        ),
        Obstacle::Transaction => (
            "its last holder's transaction is still open, or another waiter is first",
            "wait longer, or end the transaction that has called fencelock.check",
        ),
        Obstacle::Pause(ends) if now > ends + PAUSE_END_GRACE => {
            return Error::unavailable("the server did not answer in time");
        }
        Obstacle::Pause(ends) => {
            let error = pause_error(ends.since(now));
            let what = format!("not acquired in {} s, as {}", seconds(waited), error.what());
            return error.with_message(what);
        }
    };
    let error = Error::new(
        ErrorKind::AcquireTimeout,
        format!("not acquired in {} s, and {why}", seconds(waited)),
        advice,
    );
    match obstacle {
        Obstacle::Transaction => error.with_detail(ErrorDetail::OpenTransaction),
        _ => error,
    }
}

/// The explanation in errors and warnings about a lock without an expiry.
pub(crate) const ENDLESS: &str =
    "its key has no expiry: its holder set no time limit, or the key is not a lock";

/// Adds the lock's holder to the error of a timeout.
pub(super) fn name_holder(error: Error, seen: &Arc<Inspection>) -> Error {
    let Some(holder) = &seen.holder else { return error };
    let mut what = format!("{}; held by {}", error.what(), describe(holder));
    // Writing to a `String` can't fail.
    if let Some(held) = holder.held {
        let _ = write!(what, " for {} s", seconds(held));
    }
    let _ = match seen.holders.len() {
        ..=1 => Ok(()),
        count @ ..MAX_HOLDERS => write!(what, " and by {} more", count - 1),
        count => write!(what, " and by at least {} more", count - 1),
    };
    let _ = match seen.waiters {
        0 => Ok(()),
        1 => write!(what, ", with 1 waiter"),
        count => write!(what, ", with {count} waiters"),
    };
    let error = error.with_message(what).with_inspection(seen.clone());
    if seen.is_rebuilt { error.advise(REBUILT_ADVICE) } else { error }
}

/// A holder's name for a message. A label must not end a log's line, or control a terminal.
fn describe(holder: &Holder) -> String {
    if holder.label.is_empty() {
        let name = if holder.foreign { "another library" } else { "a client without a label" };
        return name.to_owned();
    }
    let mut text = String::new();
    for letter in holder.label.chars().take(MAX_LABEL_CHARS) {
        // The ranges have Unicode's line breaks, and the marks that reverse a text's direction.
        if letter.is_control()
            || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
        {
            text.extend(letter.escape_default());
        } else {
            text.push(letter);
        }
    }
    text
}
