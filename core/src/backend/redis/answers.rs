//! Reads what the server's answers mean (`docs/protocol.md`), and when to ask again. It has no
//! socket.

use std::time::Duration;

use super::protocol::PushMode;
use super::refusal;
use super::resp::{Reply, ServerError};
use crate::backend::poll_times::{at_expiry, heartbeat};
use crate::backend::{
    Answer, Claim, Granted, Mode, Obstacle, Released, not_understood, other_kind, queue_full,
};
use crate::base::clock::{Moment, valid_until};
use crate::base::error::Result;
use crate::base::planted_bug::{self, PlantedBug};

impl Reply {
    /// The text, if the reply is one in UTF-8.
    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Self::Text(bytes) => std::str::from_utf8(bytes).ok(),
            _ => None,
        }
    }

    pub(crate) fn int(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(*number),
            other => other.text()?.parse().ok(),
        }
    }

    pub(super) fn unsigned(&self) -> Option<u64> {
        self.int().and_then(|number| u64::try_from(number).ok())
    }

    pub(super) fn list(&self) -> Option<&[Self]> {
        match self {
            Self::List(parts) => Some(parts),
            _ => None,
        }
    }

    /// The reply, unless it is an error.
    pub(crate) fn into_result(self) -> Result<Self> {
        match self {
            Self::Error(error) => Err(refusal::read(&error)),
            reply => Ok(reply),
        }
    }
}

/// When to look at a claim in the queue again (protocol, "The client's part", 5).
#[derive(Clone, Copy, Debug)]
pub(super) struct Look {
    pub(super) rank: u64,
    /// How long the holder's lease lasts, in ms; −1 without expiry, −2 if nobody holds the lock.
    pub(super) remaining: i64,
    pub(super) foreign: bool,
    pub(super) mode: PushMode,
    /// How much of the heartbeat's tenth is taken off, from 0 to 1.
    pub(super) jitter: f64,
}

impl Look {
    pub(super) fn after(&self, ttl: Duration) -> Duration {
        let mut after = heartbeat(ttl, self.jitter);
        let step = Duration::from_millis(50);
        let rank = u32::try_from(self.rank).unwrap_or(u32::MAX);
        if self.remaining == -2 {
            after = after.min(step.saturating_mul(rank.saturating_add(1)));
        }
        if let Ok(remaining) = u64::try_from(self.remaining)
            && let Some(expiry) = at_expiry(Duration::from_millis(remaining), self.rank)
        {
            after = after.min(expiry);
        }
        let poll = Duration::from_millis(100);
        if self.mode == PushMode::None {
            // No message says that the waiter has come to the head.
            after = after.min(poll.saturating_mul(rank.saturating_add(1)));
        }
        if rank == 0 && self.foreign {
            after = after.min(poll);
        }
        after
    }
}

/// What is known of a request and this client when the answer is read.
#[derive(Clone, Copy, Debug)]
pub struct Exchange {
    /// When the request was sent: the moment before it entered any queue of ours.
    pub sent: Moment,
    /// When the answer came.
    pub now: Moment,
    /// How this client is notified of grants.
    pub mode: PushMode,
    /// How much of the heartbeat's tenth is taken off, from 0 to 1.
    pub jitter: f64,
    /// The number of the engine's connection on which the answer came, from 1 on; 0 if that does
    /// not matter.
    pub connection: u64,
}

impl Exchange {
    /// Until when a lease of this TTL is valid that the answer grants.
    fn valid_until(&self, ttl: Duration) -> Moment {
        let counts_from = if planted_bug::is_active(PlantedBug::DeadlineFromReply) {
            self.now
        } else {
            self.sent
        };
        valid_until(counts_from, ttl)
    }

    fn queued(&self, claim: &Claim, ticket: Option<u64>, look: Look) -> Answer {
        Answer::Queued {
            ticket,
            look_at: self.now + look.after(claim.ttl()),
            granted_until: self.valid_until(claim.ttl()),
            // Only a foreign hold has no end: a lease would have got one just now, by look() in
            // common.lua.
            obstacle: if look.foreign && look.remaining == -1 {
                Obstacle::Endless
            } else {
                Obstacle::Lease
            },
        }
    }

    /// Until when a lock is held that the server keeps for `remaining` ms: −1 without an expiry, and
    /// −2 if the lock is not held.
    fn held_until(&self, remaining: i64) -> Option<Moment> {
        match u64::try_from(remaining) {
            Ok(0) => Some(Moment::PAST),
            Ok(ms) => Some(self.valid_until(Duration::from_millis(ms))),
            Err(_) => (remaining == -1).then_some(Moment::NEVER),
        }
    }

    fn granted(&self, claim: &Claim, grant: Granted) -> Answer {
        Answer::Granted { grant, valid_until: self.valid_until(claim.ttl()) }
    }

    fn look(&self, rank: u64, remaining: i64, foreign: bool) -> Look {
        Look { rank, remaining, foreign, mode: self.mode, jitter: self.jitter }
    }
}

/// Reads the answer to an acquire.
///
/// # Errors
///
/// `Backend` for a full queue, or an answer that can't be parsed.
pub fn read_acquire(claim: &Claim, exchange: Exchange, reply: &Reply) -> Result<Answer> {
    let read = || {
        // If an exclusive lock is held, the answer is the fence alone.
        if let Some(fence) = reply.text() {
            return Some(exchange.granted(claim, Granted::alone(fence.parse().ok()?)));
        }
        let parts = reply.list()?;
        Some(match parts.first()?.text()? {
            "held" => exchange.granted(claim, read_grant(parts)?),
            "fixed" => Answer::Granted {
                grant: Granted::alone(parts.get(1)?.unsigned()?),
                valid_until: exchange.held_until(parts.get(2)?.int()?)?,
            },
            // The next request joins the queue.
            "busy" => Answer::Busy { retry_at: exchange.now },
            "queued" => {
                let rank = parts.get(1)?.unsigned()?;
                let look = exchange.look(rank, parts.get(2)?.int()?, parts.get(3)?.int()? != 0);
                exchange.queued(claim, Some(parts.get(4)?.unsigned()?), look)
            }
            _ => return None,
        })
    };
    match reply.list() {
        Some([word]) if word.text() == Some("full") => return Err(queue_full()),
        Some([word, theirs]) if word.text() == Some("kind") => {
            let theirs = if theirs.text() == Some("r") { Mode::Shared } else { Mode::Slots(0) };
            return Err(other_kind(theirs));
        }
        _ => {}
    }
    read().ok_or_else(|| not_understood("acquire").maybe_done())
}

/// Reads `held <fence> <slot>`.
fn read_grant(parts: &[Reply]) -> Option<Granted> {
    let slot = parts.get(2)?.unsigned()?;
    Some(Granted::new(parts.get(1)?.unsigned()?, u16::try_from(slot).ok()?))
}

/// Reads the answer to a poll, which has one for each of its claims.
///
/// # Errors
///
/// `Backend` for an answer that can't be parsed.
pub fn read_poll(
    claims: &[std::sync::Arc<Claim>],
    exchange: Exchange,
    reply: &Reply,
) -> Result<Vec<Answer>> {
    let read = || {
        let parts = reply.list()?;
        let (remaining, foreign) = (parts.first()?.int()?, parts.get(1)?.int()? != 0);
        let states = parts.get(2..).filter(|states| states.len() == claims.len())?;
        claims
            .iter()
            .zip(states)
            .map(|(claim, state)| {
                let state = state.list()?;
                Some(match state.first()?.text()? {
                    "held" => exchange.granted(claim, read_grant(state)?),
                    "queued" => {
                        let look = exchange.look(state.get(1)?.unsigned()?, remaining, foreign);
                        exchange.queued(claim, None, look)
                    }
                    "gone" => Answer::Gone,
                    _ => return None,
                })
            })
            .collect::<Option<Vec<Answer>>>()
    };
    read().ok_or_else(|| not_understood("poll"))
}

/// Reads the answer to a release.
///
/// # Errors
///
/// `Backend` for an answer that can't be parsed.
pub fn read_release(reply: &Reply) -> Result<Released> {
    match reply.int() {
        Some(0) => Ok(Released::NotHeld),
        Some(1) => Ok(Released::Freed),
        Some(2) => Ok(Released::HandedOn),
        _ => Err(not_understood("release")),
    }
}

/// Reads the answer to an extension: until when the lease is valid now, `None` if the server
/// refused.
///
/// # Errors
///
/// `Backend` for an answer that can't be parsed.
pub fn read_extend(claim: &Claim, exchange: Exchange, reply: &Reply) -> Result<Option<Moment>> {
    if claim.fixed.is_some() {
        return read_expire(exchange, reply);
    }
    match reply.int() {
        Some(0) => Ok(None),
        Some(1) => Ok(Some(exchange.valid_until(claim.ttl()))),
        _ => Err(not_understood("extend")),
    }
}

/// Reads the answer to a request about a lock's expiry: until when the lock is held, `None` if its
/// key has another value.
pub(crate) fn read_expire(exchange: Exchange, reply: &Reply) -> Result<Option<Moment>> {
    let remaining = reply.list().and_then(|parts| parts.first()?.int());
    let remaining = remaining.ok_or_else(|| not_understood("expire").maybe_done())?;
    Ok(exchange.held_until(remaining))
}

/// Reads the answer to a turn: the new fence, and whether a client waits; `None` if the lock is not
/// held.
///
/// # Errors
///
/// `Backend` for an answer that can't be parsed.
pub(crate) fn read_turn(reply: &Reply) -> Result<Option<(u64, bool)>> {
    if let Some(parts) = reply.list() {
        let read = || Some((parts.first()?.unsigned()?, parts.get(1)?.int()? != 0));
        return read().map(Some).ok_or_else(|| not_understood("turn"));
    }
    if reply.int() == Some(0) { Ok(None) } else { Err(not_understood("turn")) }
}

/// Divides the answer to an extension of several leases: one answer for each.
pub(crate) fn each_extended(answer: Result<Reply>, count: usize) -> Vec<Result<Reply>> {
    let error = match answer {
        Ok(answer) if count == 1 => return vec![Ok(answer)],
        Ok(Reply::List(each)) if each.len() == count => {
            return each.into_iter().map(one_extended).collect();
        }
        Ok(_) => not_understood("extend"),
        Err(error) => error,
    };
    vec![Err(error); count]
}

fn one_extended(answer: Reply) -> Result<Reply> {
    // This server had the lease. If the caller repeats the request, it reaches the server that took
    // over.
    let was_replaced = answer.errors().any(ServerError::is_of_another_server);
    answer.into_result().map_err(|error| if was_replaced { error.maybe_done() } else { error })
}
