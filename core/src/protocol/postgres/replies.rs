//! Parses the server's replies and notifications, and computes when a waiter polls next.

use std::sync::Arc;
use std::time::Duration;

use super::statements::{BRIEF_TTL, unescaped};
use super::wire::Row;
use crate::base::clock::{Moment, valid_until};
use crate::base::error::{Error, LossReason, Result};
use crate::base::token::Token;
use crate::protocol::poll_times::{at_expiry, heartbeat};
use crate::protocol::tasks::now;
use crate::protocol::times::elapsed;
use crate::protocol::{
    Answer, Claim, Granted, Holder, Inspection, Mode, Obstacle, Released, Scope, Signal, Waiter,
    mode_conflict, pause_error, queue_full,
};

/// The first waiter's poll interval while only a writer's transaction blocks it.
const POLL_BEHIND_WRITER: Duration = Duration::from_millis(20);
/// The first waiter's poll interval if its connection gets no notifications.
const POLL_WITHOUT_PUSH: Duration = Duration::from_millis(100);

/// The reply to a call.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) rows: Vec<Row>,
    /// Whether the connection is notified of grants.
    pub(super) push: bool,
}

impl Reply {
    /// Returns the first column of the first row, which is all that most calls return.
    pub(super) fn text(&self) -> &str {
        self.rows.first().and_then(|row| row.first()?.as_deref()).unwrap_or_default()
    }

    /// Whether the reply to a client's first acquire says that `tidy()` is due.
    pub(super) fn is_tidying_due(&self) -> bool {
        self.rows.first().and_then(|row| row.get(1)?.as_deref()) == Some("t")
    }
}

pub(super) fn unparsable_reply(what: &str) -> Error {
    crate::protocol::unparsable_reply(what)
        .advise("check that nobody has changed the functions of the schema fencelock")
}

/// Parses a claim's state from the reply to an acquire or a poll that was sent at `sent`.
pub(super) fn read_claim_status(
    text: &str,
    claim: &Claim,
    sent: Moment,
    push: bool,
) -> Result<Answer> {
    let (now, until) = (now(), valid_until(sent, claim.ttl()));
    let queued = |rank: &str, remaining: &str, ticket: &str, obstacle| {
        let after = poll_delay(claim, rank.parse().ok()?, remaining.parse().ok()?, push);
        let ticket = Some(ticket.parse().ok()?);
        Some(Answer::Queued { ticket, poll_at: now + after, granted_until: until, obstacle })
    };
    let answer = match text.split(' ').collect::<Vec<_>>()[..] {
        // Let the caller retry at once: its next request joins the queue.
        ["busy"] => Some(Answer::Busy { retry_at: now }),
        ["paused", ms] => return Err(pause_error(pause_left(ms))),
        ["gone"] => Some(Answer::Gone),
        ["open"] => {
            let what = "a transaction of the process that detached the lease is still open";
            return Err(Error::unavailable(what).advise("adopt the lease when that has ended"));
        }
        ["full"] => return Err(queue_full()),
        ["kind", "r"] => return Err(mode_conflict(Mode::Shared)),
        ["kind", _] => return Err(mode_conflict(Mode::Slots(0))),
        ["queued", rank, remaining, ticket, "paused"] => {
            queued(rank, remaining, ticket, Obstacle::Pause(now + pause_left(remaining)))
        }
        ["queued", rank, "0", ticket] => queued(rank, "0", ticket, Obstacle::Transaction),
        ["queued", rank, remaining, ticket] => queued(rank, remaining, ticket, Obstacle::Lease),
        [fence, slot] => {
            read_grant(fence, slot).map(|grant| Answer::Granted { grant, valid_until: until })
        }
        _ => None,
    };
    answer.ok_or_else(|| unparsable_reply("acquire"))
}

/// Reads how long the recovery pause lasts at most. A waiter's reply may have a longer lease's time.
fn pause_left(ms: &str) -> Duration {
    const MAX_MS: u64 = 30_000;
    Duration::from_millis(ms.parse().unwrap_or(MAX_MS).min(MAX_MS))
}

fn read_grant(fence: &str, slot: &str) -> Option<Granted> {
    Some(Granted::new(fence.parse().ok()?, slot.parse().ok()?))
}

/// Returns the time until a waiter's next poll.
fn poll_delay(claim: &Claim, rank: u32, remaining_ms: u64, push: bool) -> Duration {
    // A token is random, and so spreads the heartbeats of different waiters.
    let jitter = f64::from(claim.token.as_bytes()[4] % 16) / 16.0;
    let by_rank = |each: Duration| each.saturating_mul(rank.saturating_add(1));
    let expiry = match remaining_ms {
        0 => Some(by_rank(POLL_BEHIND_WRITER)),
        ms => at_expiry(Duration::from_millis(ms), rank.into()),
    };
    let polled = (!push).then(|| by_rank(POLL_WITHOUT_PUSH));
    expiry.into_iter().chain(polled).fold(heartbeat(claim.ttl(), jitter), Duration::min)
}

pub(super) fn read_release(text: &[u8]) -> Result<Released> {
    match text {
        b"0" => Ok(Released::NotHeld),
        b"1" => Ok(Released::Freed),
        b"2" => Ok(Released::HandedOn),
        _ => Err(unparsable_reply("release")),
    }
}

pub(super) fn read_inspect(name: &str, rows: &[Row]) -> Result<Inspection> {
    let holder = |row: &Row| {
        let value = |column: usize| row.get(column)?.as_deref();
        let [id, fence, ttl, remaining, slot, label, now] = [1, 2, 3, 4, 5, 6, 7].map(value);
        let fence = fence?.parse().ok()?;
        // A done marker has no TTL.
        let ttl = ttl?.parse().ok().filter(|&ttl| ttl > 0).map(Duration::from_millis);
        let remaining = remaining?.parse().ok().map(Duration::from_millis);
        Some(Holder {
            id: id?.to_owned(),
            foreign: false,
            fence: Some(fence),
            ttl,
            // After a step back of the server's clock, the next call cuts the lease to its TTL.
            remaining: remaining.map(|remaining| remaining.min(ttl.unwrap_or(Duration::MAX))),
            held: elapsed(fence, now?.parse().ok()?),
            label: unescaped(label?),
            slot: slot?.parse().ok()?,
            seen_at: now?.parse().ok(),
        })
    };
    let waiters = rows.first().and_then(|row| row.first()?.as_ref()?.parse().ok());
    let waiters = waiters.ok_or_else(|| unparsable_reply("inspect"))?;
    Ok(Inspection::new(name.to_owned(), rows.iter().filter_map(holder).collect(), waiters))
}

/// Reads the reply to `inspect_all` of these names.
pub(super) fn read_inspections(names: &[Arc<str>], reply: &Reply) -> Result<Vec<Inspection>> {
    let read = |rows: &[Row]| {
        let number = rows.first().and_then(|row| row.last()?.as_ref()?.parse::<usize>().ok());
        let name = number.and_then(|number| names.get(number.checked_sub(1)?));
        read_inspect(name.ok_or_else(|| unparsable_reply("inspect"))?, rows)
    };
    reply.rows.chunk_by(|a, b| a.last() == b.last()).map(read).collect()
}

pub(super) fn read_waiters(reply: &Reply) -> Result<Vec<Waiter>> {
    let waiter = |row: &Row| {
        let [Some(id), Some(label), Some(ticket), Some(now)] = &row[..] else { return None };
        let waited = elapsed(ticket.parse().ok()?, now.parse().ok()?);
        Some(Waiter { id: id.clone(), label: unescaped(label), waited })
    };
    reply.rows.iter().map(waiter).collect::<Option<_>>().ok_or_else(|| unparsable_reply("waiters"))
}

/// A notification from the server.
pub(super) enum Notification {
    Signal(Signal),
    /// A lock was handed to a waiter's claim. A grant that `needs_confirmation` may not be on disk or
    /// on the synchronous replica yet.
    Granted {
        claim: Claim,
        grant: Granted,
        needs_confirmation: bool,
    },
}

/// Parses a notification for a client with this prefix. Any role can send a notification, so it
/// affects a claim only if it has that claim's token.
pub(super) fn read_message(text: &str, prefix: &str) -> Option<Notification> {
    // A repair has found that leases were lost. Holders renew theirs, and so reclaim them.
    if text == "R" {
        return Some(Notification::Signal(Signal::Suspect(Scope::All)));
    }
    let parts: Vec<_> = text.splitn(6, ' ').collect();
    let token = Token::parse(parts.get(1)?.as_bytes())?;
    let name = |key| unescaped(key).strip_prefix(prefix).map(str::to_owned);
    Some(match parts[..] {
        ["E", _] => Notification::Signal(Signal::Ended { token, reason: LossReason::Refused }),
        ["L", _, "0", _, _, key] => Notification::Signal(Signal::Poll(Scope::Lock(name(key)?))),
        [kind @ ("G" | "L"), _, fence, slot, ttl, key] => {
            let claim = Claim::new(name(key)?.into(), token, ttl.parse().ok()?, "".into());
            // A schema before version 7 announces a long lease with `G`, too.
            let needs_confirmation = kind == "L" || claim.ttl() > BRIEF_TTL;
            Notification::Granted { claim, grant: read_grant(fence, slot)?, needs_confirmation }
        }
        _ => return None,
    })
}
