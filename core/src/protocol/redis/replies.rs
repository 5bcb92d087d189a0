//! Parses the replies of the scripts (`protocol/redis/README.md`), and computes when a waiter
//! polls next.

use std::time::Duration;

use super::errors;
use super::protocol::{PushMode, requested_ms};
use super::resp::{Reply, ServerError};
use crate::base::clock::{Moment, valid_until};
use crate::base::error::Result;
use crate::base::expiry::Expiry;
use crate::base::token::Token;
use crate::protocol::poll_times::{at_expiry, heartbeat};
use crate::protocol::{
    Answer, Claim, ExpiryRequest, Granted, Mode, Obstacle, Released, Response, SetAnswer,
    mode_conflict, queue_full, unparsable_reply,
};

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
            Self::Error(error) => Err(errors::read(&error)),
            reply => Ok(reply),
        }
    }
}

/// The inputs that decide when a queued claim polls next (`protocol/redis/README.md`, "The client's part",
/// 5).
#[derive(Clone, Copy, Debug)]
pub(super) struct PollTiming {
    pub(super) rank: u64,
    /// How long the holder's lease lasts, in ms; −1 without expiry, −2 if nobody holds the lock.
    pub(super) remaining: i64,
    pub(super) foreign: bool,
    pub(super) mode: PushMode,
    /// Between 0 and 1: shortens the heartbeat interval by up to 10 %.
    pub(super) jitter: f64,
}

impl PollTiming {
    /// Returns the time until the next poll. The polls that stand in for a message are at least
    /// `pause` apart.
    pub(super) fn after(&self, ttl: Duration, pause: Duration) -> Duration {
        let mut after = heartbeat(ttl, self.jitter);
        let step = Duration::from_millis(50);
        let rank = u32::try_from(self.rank).unwrap_or(u32::MAX);
        if self.remaining == -2 {
            // With messages, a lock is free only for a moment. Without, it awaits the head's poll.
            let pause = if self.mode == PushMode::None { pause } else { Duration::ZERO };
            after = after.min(step.saturating_mul(rank.saturating_add(1)).max(pause));
        }
        if let Ok(remaining) = u64::try_from(self.remaining)
            && let Some(expiry) = at_expiry(Duration::from_millis(remaining), self.rank)
        {
            after = after.min(expiry);
        }
        let poll = Duration::from_millis(100);
        if self.mode == PushMode::None {
            // No message says that the waiter has come to the head.
            after = after.min(poll.saturating_mul(rank.saturating_add(1)).max(pause));
        }
        if rank == 0 && self.foreign {
            after = after.min(poll.max(pause));
        }
        after
    }
}

/// The context in which a reply is parsed: its request's times, and the client's settings.
#[derive(Clone, Copy, Debug)]
pub struct Exchange {
    /// When the request was sent: the moment before it entered any queue of ours.
    pub sent: Moment,
    /// When the reply came.
    pub now: Moment,
    /// How this client is notified of grants.
    pub mode: PushMode,
    /// Between 0 and 1: shortens the heartbeat interval by up to 10 %.
    pub jitter: f64,
    /// The number of the engine's connection on which the reply came, from 1 on; 0 if that does
    /// not matter.
    pub connection: u64,
}

impl Exchange {
    /// Derives the jitter from `step`, which differs for each exchange. Multiples of the golden
    /// ratio are spread evenly, and need no random generator.
    pub(crate) fn new(sent: Moment, now: Moment, mode: PushMode, step: u64) -> Self {
        let jitter = (f64::from(u32::try_from(step & 0xFFFF).unwrap_or(0)) * 0.618_034).fract();
        Self { sent, now, mode, jitter, connection: 0 }
    }

    /// Returns the end of a lease with this TTL that the reply grants.
    fn valid_until(&self, ttl: Duration) -> Moment {
        valid_until(self.sent, ttl)
    }

    fn queued(&self, claim: &Claim, ticket: Option<u64>, timing: PollTiming) -> Answer {
        let pause = claim.pace.map_or(Duration::ZERO, |pace| pace.pause(self.now));
        Answer::Queued {
            ticket,
            poll_at: self.now + timing.after(claim.ttl(), pause),
            granted_until: self.valid_until(claim.ttl()),
            // Only a foreign holder can lack an expiry: cap_and_read_ttl() in common.lua has just
            // given one to any lease.
            obstacle: if timing.foreign && timing.remaining == -1 {
                Obstacle::Endless
            } else {
                Obstacle::Lease
            },
        }
    }

    /// Until when a lock is held that the server keeps for `remaining` ms: −1 without an expiry,
    /// and −2 if the lock is not held.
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

    fn poll_timing(&self, rank: u64, remaining: i64, foreign: bool) -> PollTiming {
        PollTiming { rank, remaining, foreign, mode: self.mode, jitter: self.jitter }
    }
}

/// Reads the reply to an attempt, with or without its further claims.
#[inline]
pub(super) fn read_attempt(claim: &Claim, exchange: Exchange, reply: &Reply) -> Result<Response> {
    let count = 1 + claim.further_claims().len();
    let read_grant = |pair: &[Reply]| {
        Some((Granted::alone(pair.first()?.unsigned()?), exchange.held_until(pair.get(1)?.int()?)?))
    };
    let answer = match reply.list().filter(|_| count > 1) {
        Some([word, index]) if word.text() == Some("taken") => {
            let index = index.int().and_then(|index| usize::try_from(index).ok());
            index.filter(|&index| index < count).map(SetAnswer::Taken)
        }
        Some([word, first, step]) if word.text() == Some("quick") => {
            read_quick_grants(claim, exchange, first, step).map(SetAnswer::Granted)
        }
        Some([word, grants @ ..]) if word.text() == Some("set") => {
            let grants: Option<Vec<_>> = grants.chunks(2).map(read_grant).collect();
            grants.filter(|grants| (1..=count).contains(&grants.len())).map(SetAnswer::Granted)
        }
        Some([word, grants @ ..]) if word.text() == Some("holders") => {
            read_shared_grants(claim, exchange, grants).map(SetAnswer::Granted)
        }
        _ => return read_acquire(claim, exchange, reply).map(Response::Attempt),
    };
    answer.map(Response::Set).ok_or_else(|| unparsable_reply("acquire").maybe_done())
}

/// Reads the grants of a set whose locks all have the TTL or the fixed expiry of the first claim.
fn read_quick_grants(
    claim: &Claim,
    exchange: Exchange,
    first_fence: &Reply,
    step: &Reply,
) -> Option<Vec<(Granted, Moment)>> {
    let first_fence = first_fence.unsigned()?;
    let step = step.unsigned()?.min(1);
    let until = exchange.valid_until(Duration::from_millis(requested_ms(claim)));
    let grant = |index: u64| (Granted::alone(first_fence + index * step), until);
    Some((0..=claim.further_claims().len() as u64).map(grant).collect())
}

/// Reads the fence and the slot of each claim that a set with readers or slots was granted.
fn read_shared_grants(
    first: &Claim,
    exchange: Exchange,
    grants: &[Reply],
) -> Option<Vec<(Granted, Moment)>> {
    let mut claims = first.all_claims();
    let read = |pair| Some((read_grant(pair)?, exchange.valid_until(claims.next()?.ttl())));
    grants.chunks(2).map(read).collect::<Option<Vec<_>>>().filter(|grants| !grants.is_empty())
}

/// Reads the reply to an acquire.
///
/// # Errors
///
/// `Backend` for a full queue, or a reply that can't be parsed.
pub fn read_acquire(claim: &Claim, exchange: Exchange, reply: &Reply) -> Result<Answer> {
    let read = || {
        // If an exclusive lock is held, the reply is the fence alone.
        if let Some(fence) = reply.text() {
            return Some(exchange.granted(claim, Granted::alone(fence.parse().ok()?)));
        }
        let parts = reply.list()?;
        Some(match parts.first()?.text()? {
            "held" => exchange.granted(claim, read_grant(&parts[1..])?),
            "fixed" => Answer::Granted {
                grant: Granted::alone(parts.get(1)?.unsigned()?),
                valid_until: exchange.held_until(parts.get(2)?.int()?)?,
            },
            // The next request joins the queue.
            "busy" => Answer::Busy { retry_at: exchange.now },
            "queued" => {
                let rank = parts.get(1)?.unsigned()?;
                let timing =
                    exchange.poll_timing(rank, parts.get(2)?.int()?, parts.get(3)?.int()? != 0);
                exchange.queued(claim, Some(parts.get(4)?.unsigned()?), timing)
            }
            _ => return None,
        })
    };
    match reply.list() {
        Some([word]) if word.text() == Some("full") => return Err(queue_full()),
        Some([word, theirs]) if word.text() == Some("kind") => {
            let theirs = if theirs.text() == Some("r") { Mode::Shared } else { Mode::Slots(0) };
            return Err(mode_conflict(theirs));
        }
        _ => {}
    }
    read().ok_or_else(|| unparsable_reply("acquire").maybe_done())
}

/// Reads `<fence> <slot>`.
fn read_grant(parts: &[Reply]) -> Option<Granted> {
    let slot = parts.get(1)?.unsigned()?;
    Some(Granted::new(parts.first()?.unsigned()?, u16::try_from(slot).ok()?))
}

/// Reads the reply to a poll, which has one for each of its claims.
///
/// # Errors
///
/// `Backend` for a reply that can't be parsed.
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
                    "held" => exchange.granted(claim, read_grant(&state[1..])?),
                    "queued" => {
                        let timing =
                            exchange.poll_timing(state.get(1)?.unsigned()?, remaining, foreign);
                        exchange.queued(claim, None, timing)
                    }
                    "gone" => Answer::Gone,
                    _ => return None,
                })
            })
            .collect::<Option<Vec<Answer>>>()
    };
    read().ok_or_else(|| unparsable_reply("poll"))
}

/// Reads from a poll's reply which other claim of the client is first in the queue.
pub(super) fn read_first_in_queue(reply: &Reply) -> Option<Token> {
    let states = reply.list()?.get(2..)?.iter().filter_map(Reply::list);
    let mut queued = states.filter(|state| state.first().and_then(Reply::text) == Some("queued"));
    Token::parse(queued.next()?.get(2)?.text()?.as_bytes())
}

/// Reads the reply to a release.
///
/// # Errors
///
/// `Backend` for a reply that can't be parsed.
pub fn read_release(reply: &Reply) -> Result<Released> {
    match reply.int() {
        Some(0) => Ok(Released::NotHeld),
        Some(1) => Ok(Released::Freed),
        Some(2) => Ok(Released::HandedOn),
        _ => Err(unparsable_reply("release")),
    }
}

/// Reads the reply to a renewal: until when the lease is valid now, `None` if the server
/// refused.
///
/// # Errors
///
/// `Backend` for a reply that can't be parsed.
pub fn read_extend(claim: &Claim, exchange: Exchange, reply: &Reply) -> Result<Option<Moment>> {
    if claim.fixed.is_some() {
        return read_expire(exchange, reply);
    }
    match reply.int() {
        Some(0) => Ok(None),
        Some(1) => Ok(Some(exchange.valid_until(claim.ttl()))),
        _ if is_restored(claim, reply) => Ok(Some(exchange.valid_until(claim.ttl()))),
        _ => Err(unparsable_reply("extend")),
    }
}

/// Whether the reply to a renewal says that the server had lost the lease, and has it back.
pub(super) fn is_restored(claim: &Claim, reply: &Reply) -> bool {
    claim.grant.is_some() && reply.int() == Some(2)
}

/// Reads the reply to a request about a lock's expiry: until when the lock is held, `None` if its
/// key has another value.
pub(crate) fn read_expire(exchange: Exchange, reply: &Reply) -> Result<Option<Moment>> {
    Ok(exchange.held_until(number_of_expire(reply)?))
}

/// Reads the limit for a release by value; `None` if the lock's key has another value.
pub(crate) fn read_release_limit(reply: &Reply) -> Result<Option<u64>> {
    Ok(number_of_expire(reply)?.try_into().ok())
}

/// Reads the reply to a request about the expiries of several locks, as one response for each.
pub(super) fn read_expire_set(
    requests: &[std::sync::Arc<ExpiryRequest>],
    exchange: Exchange,
    reply: &Reply,
) -> Result<Response> {
    let pairs = numbers_of_expire_set(reply).filter(|pairs| pairs.len() == requests.len());
    let pairs = pairs.ok_or_else(|| unparsable_reply("expire").maybe_done())?;
    let each = requests.iter().zip(pairs).map(|(request, (before, answer))| {
        Ok(match exchange.held_until(answer) {
            _ if request.reads_limit() => Response::Limit(answer.try_into().ok()),
            Some(until) if request.change.sets_expiry() => {
                let left = u64::try_from(before).map(Duration::from_millis);
                Response::Changed { until, before: left.map_or(Expiry::Never, Expiry::After) }
            }
            until => Response::Expiry(until),
        })
    });
    Ok(Response::Each(each.collect()))
}

/// For each lock of `expire_set.lua`: the ms that it had left, and the answer of `expire.lua`.
pub(super) fn numbers_of_expire_set(reply: &Reply) -> Option<Vec<(i64, i64)>> {
    reply.list()?.chunks(2).map(|pair| Some((pair.first()?.int()?, pair.get(1)?.int()?))).collect()
}

pub(super) fn number_of_expire(reply: &Reply) -> Result<i64> {
    let number = reply.list().and_then(|parts| parts.first()?.int());
    number.ok_or_else(|| unparsable_reply("expire").maybe_done())
}

/// Reads the reply to a fence refresh: the new fence, and whether a client waits; `None` if the
/// lock is not held.
///
/// # Errors
///
/// `Backend` for a reply that can't be parsed.
pub(crate) fn read_fence_refresh(reply: &Reply) -> Result<Option<(u64, bool)>> {
    if let Some(parts) = reply.list() {
        let read = || Some((parts.first()?.unsigned()?, parts.get(1)?.int()? != 0));
        return read().map(Some).ok_or_else(|| unparsable_reply("refresh_fence"));
    }
    if reply.int() == Some(0) { Ok(None) } else { Err(unparsable_reply("refresh_fence")) }
}

/// Splits the reply to a batch of renewals into one result for each lease.
pub(crate) fn split_renewals(reply: Result<Reply>, count: usize) -> Vec<Result<Reply>> {
    let error = match reply {
        Ok(reply) if count == 1 => return vec![Ok(reply)],
        Ok(Reply::List(each)) if each.len() == count => {
            return each.into_iter().map(renewal_result).collect();
        }
        Ok(_) => unparsable_reply("extend"),
        Err(error) => error,
    };
    vec![Err(error); count]
}

fn renewal_result(reply: Reply) -> Result<Reply> {
    // The server had the lease, but has been replaced. An ambiguous error makes the caller retry,
    // and reach the new primary.
    let was_replaced = reply.errors().any(ServerError::is_wrong_server);
    reply.into_result().map_err(|error| if was_replaced { error.maybe_done() } else { error })
}
