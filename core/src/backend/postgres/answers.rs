//! Reads what the server's answers and messages mean, and when to ask again. It has no socket.

use std::sync::Arc;
use std::time::Duration;

use super::statements::unescaped;
use super::wire::Row;
use crate::backend::poll_times::{at_expiry, heartbeat};
use crate::backend::times::elapsed;
use crate::backend::{
    Answer, Claim, Granted, Holder, Inspection, Mode, Obstacle, Released, Scope, Signal, Waiter,
    other_kind, queue_full,
};
use crate::base::clock::{Moment, valid_until};
use crate::base::error::{Error, LossReason, Result};
use crate::base::token::Token;

/// How often the first waiter asks while only a writer's transaction is in its way.
const BEHIND_WRITER: Duration = Duration::from_millis(20);
/// How often the first waiter asks if no message can reach it.
const WITHOUT_PUSH: Duration = Duration::from_millis(100);

/// The answer to a call.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) rows: Vec<Row>,
    /// Whether the connection is notified of grants.
    pub(super) push: bool,
}

impl Reply {
    /// The first value, which is all that most calls return.
    pub(super) fn text(&self) -> &str {
        self.rows.first().and_then(|row| row.first()?.as_deref()).unwrap_or_default()
    }
}

pub(super) fn not_understood(what: &str) -> Error {
    crate::backend::not_understood(what)
        .advise("check that nobody has changed the functions of the schema fencelock")
}

/// Reads how a claim stands, from the answer to an acquire or a poll that was sent then.
pub(super) fn read_standing(text: &str, claim: &Claim, sent: Moment, push: bool) -> Result<Answer> {
    let (now, until) = (Moment::now(), valid_until(sent, claim.ttl()));
    let queued = |rank: &str, remaining: &str, ticket: &str, obstacle| {
        let after = look_after(claim, rank.parse().ok()?, remaining.parse().ok()?, push);
        let ticket = Some(ticket.parse().ok()?);
        Some(Answer::Queued { ticket, look_at: now + after, granted_until: until, obstacle })
    };
    let answer = match text.split(' ').collect::<Vec<_>>()[..] {
        // The next request joins the queue.
        ["busy"] => Some(Answer::Busy { retry_at: now }),
        ["paused", ms] => return Err(paused(ms)),
        ["gone"] => Some(Answer::Gone),
        ["full"] => return Err(queue_full()),
        ["kind", "r"] => return Err(other_kind(Mode::Shared)),
        ["kind", _] => return Err(other_kind(Mode::Slots(0))),
        ["queued", rank, remaining, ticket, "paused"] => {
            queued(rank, remaining, ticket, Obstacle::Pause)
        }
        ["queued", rank, "0", ticket] => queued(rank, "0", ticket, Obstacle::Transaction),
        ["queued", rank, remaining, ticket] => queued(rank, remaining, ticket, Obstacle::Lease),
        [fence, slot] => {
            read_grant(fence, slot).map(|grant| Answer::Granted { grant, valid_until: until })
        }
        _ => None,
    };
    answer.ok_or_else(|| not_understood("acquire"))
}

/// To say that the lock is taken would have every host skip a job that none runs.
fn paused(ms: &str) -> Error {
    Error::unavailable(format!(
        "the server has recovered from a crash or a fail-over, and grants no lock for another {ms} ms"
    ))
    .advise("try again then, or wait for the lock: holders claim their leases back meanwhile")
}

fn read_grant(fence: &str, slot: &str) -> Option<Granted> {
    Some(Granted::new(fence.parse().ok()?, slot.parse().ok()?))
}

/// How long until a waiter asks by itself.
fn look_after(claim: &Claim, rank: u32, remaining_ms: u64, push: bool) -> Duration {
    // A token is random, and so spreads the heartbeats of different waiters.
    let jitter = f64::from(claim.token.as_bytes()[4] % 16) / 16.0;
    let in_turn = |each: Duration| each.saturating_mul(rank.saturating_add(1));
    let expiry = match remaining_ms {
        0 => Some(in_turn(BEHIND_WRITER)),
        ms => at_expiry(Duration::from_millis(ms), rank.into()),
    };
    let polled = (!push).then(|| in_turn(WITHOUT_PUSH));
    expiry.into_iter().chain(polled).fold(heartbeat(claim.ttl(), jitter), Duration::min)
}

pub(super) fn read_release(reply: &Reply) -> Result<Released> {
    match reply.text() {
        "0" => Ok(Released::NotHeld),
        "1" => Ok(Released::Freed),
        "2" => Ok(Released::HandedOn),
        _ => Err(not_understood("release")),
    }
}

pub(super) fn read_inspect(name: &str, rows: &[Row]) -> Result<Inspection> {
    let holder = |row: &Row| {
        let value = |column: usize| row.get(column)?.as_deref();
        let [id, fence, ttl, remaining, slot, label, now] = [1, 2, 3, 4, 5, 6, 7].map(value);
        let fence = fence?.parse().ok()?;
        Some(Holder {
            id: id?.to_owned(),
            foreign: false,
            fence: Some(fence),
            // The mark that `done` makes has none.
            ttl: ttl?.parse().ok().filter(|&ttl| ttl > 0).map(Duration::from_millis),
            remaining: remaining?.parse().ok().map(Duration::from_millis),
            held: elapsed(fence, now?.parse().ok()?),
            label: unescaped(label?),
            slot: slot?.parse().ok()?,
        })
    };
    let waiters = rows.first().and_then(|row| row.first()?.as_ref()?.parse().ok());
    let waiters = waiters.ok_or_else(|| not_understood("inspect"))?;
    Ok(Inspection::new(name.to_owned(), rows.iter().filter_map(holder).collect(), waiters))
}

/// Reads the answer to `inspect_together` of these names.
pub(super) fn read_inspections(names: &[Arc<str>], reply: &Reply) -> Result<Vec<Inspection>> {
    let read = |rows: &[Row]| {
        let number = rows.first().and_then(|row| row.last()?.as_ref()?.parse::<usize>().ok());
        let name = number.and_then(|number| names.get(number.checked_sub(1)?));
        read_inspect(name.ok_or_else(|| not_understood("inspect"))?, rows)
    };
    reply.rows.chunk_by(|a, b| a.last() == b.last()).map(read).collect()
}

pub(super) fn read_waiters(reply: &Reply) -> Result<Vec<Waiter>> {
    let waiter = |row: &Row| {
        let [Some(id), Some(label), Some(ticket), Some(now)] = &row[..] else { return None };
        let waited = elapsed(ticket.parse().ok()?, now.parse().ok()?);
        Some(Waiter { id: id.clone(), label: unescaped(label), waited })
    };
    reply.rows.iter().map(waiter).collect::<Option<_>>().ok_or_else(|| not_understood("waiters"))
}

/// Reads a message for a client with this prefix, and the TTL if it is about a grant. Any role can
/// send one, so it changes a claim only with that claim's token.
pub(super) fn read_message(text: &str, prefix: &str) -> Option<(Signal, Duration)> {
    // A repair has found leases forgotten. Holders renew theirs, and so claim them back.
    if text == "R" {
        return Some((Signal::Suspect(Scope::All), Duration::ZERO));
    }
    let parts: Vec<_> = text.splitn(6, ' ').collect();
    let token = Token::parse(parts.get(1)?.as_bytes())?;
    let name = |key| unescaped(key).strip_prefix(prefix).map(str::to_owned);
    Some(match parts[..] {
        ["E", _] => (Signal::Ended { token, reason: LossReason::Refused }, Duration::ZERO),
        ["L", _, _, _, _, key] => (Signal::Look(Scope::Lock(name(key)?)), Duration::ZERO),
        ["G", _, fence, slot, ttl, key] => {
            let granted =
                Signal::Granted { name: name(key)?, token, grant: read_grant(fence, slot)? };
            (granted, Duration::from_millis(ttl.parse().ok()?))
        }
        _ => return None,
    })
}
