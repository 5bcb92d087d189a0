//! `sql/calls.sql`: the calls of clients.

use super::pause::pause_for;
use super::queue::Room;
use super::{Claim, MAX_ROWS, Result, SECOND, Transaction, slots};
use crate::ms;
use crate::postgres::database::Abort;
use crate::postgres::tables::{Lock, Waiter};

/// A connection's client id, and whether the connection listens.
pub(super) type Requester<'a> = (&'a str, bool);

impl Transaction<'_> {
    pub(super) fn acquire(
        &mut self,
        name: &str,
        claim: &Claim,
        ticket: i64,
        client: Option<Requester<'_>>,
    ) -> Result<String> {
        let (now, until) = (self.now, self.end_of(claim.ttl));
        let is_ready = self.boot.is_some_and(|boot| {
            boot.opens <= now
                && (now..=now + 90 * SECOND).contains(&boot.marked)
                && pause_for(claim.ttl) <= boot.longest
        });
        let is_fast = is_ready && slots(&claim.token).is_none();
        if is_fast && !self.tables.locks.contains_key(name) {
            self.row(name)?;
        }
        if is_fast
            && self.may_mint(name)
            && let Some(lock) = self.tables.locks.get_mut(name)
            && (&lock.token, lock.waiting, lock.sharing) == (&None, 0, 0)
        {
            (lock.fence, lock.until, lock.ttl) = ((lock.fence + 1).max(now), until, claim.ttl);
            (lock.token, lock.label) = (Some(claim.token.clone()), claim.label.clone());
            let answer = format!("{} 0", lock.fence);
            self.keep(claim.ttl);
            return Ok(answer);
        }
        let mut lock = self.row(name)?;
        let Some(opens) = self.opens(claim.ttl, 20_000) else { return Ok("unready".to_owned()) };
        let answer = self.contend(&mut lock, claim, ticket, client, opens)?;
        self.save(lock);
        Ok(answer)
    }

    fn contend(
        &mut self,
        lock: &mut Lock,
        claim: &Claim,
        ticket: i64,
        client: Option<Requester<'_>>,
        opens: i64,
    ) -> Result<String> {
        let (token, ttl) = (&*claim.token, claim.ttl);
        let place = self.tables.waiter(token).map(|waiter| {
            waiter.client = client.map_or_else(|| waiter.client.clone(), |(id, _)| id.into());
            waiter.ticket
        });
        self.admit(lock, &[token])?;
        if let Some(held) = self.confirm(lock, token, ttl) {
            return Ok(held);
        }
        if lock.has_token(token) || self.tables.sharer(token).is_some() {
            return Ok("gone".to_owned());
        }
        if opens == 0 && lock.waiting == 0 && !lock.is_held(self.now) {
            match self.room(lock, token) {
                Room::OtherKind => return Ok(if lock.reading { "kind r" } else { "kind s" }.into()),
                Room::Slot(slot) if self.may_mint(&lock.name) => {
                    self.give(lock, claim, slot)?;
                    return Ok(format!("{} {slot}", lock.fence));
                }
                _ => {}
            }
        }
        if (place, client) == (None, None) && lock.name.ends_with(":done") {
            self.keep(ttl);
        }
        let place = match (place, client) {
            (Some(place), _) => place,
            (None, None) if opens == 0 => return Ok("busy".to_owned()),
            (None, None) => return Ok(format!("paused {}", (opens - self.now) / 1_000)),
            (None, Some(_)) if lock.waiting >= MAX_ROWS => return Ok("full".to_owned()),
            (None, Some((id, _))) => {
                let place = if ticket > 0 { ticket } else { (lock.last + 1).max(self.now) };
                self.join(lock, claim, place, id);
                if ticket > 0 {
                    self.admit(lock, &[token])?;
                    if let Some(held) = self.confirm(lock, token, ttl) {
                        return Ok(held);
                    }
                }
                place
            }
        };
        if let Some(client) = client {
            self.hear(client, ttl);
        }
        Ok(queued(self.rank(lock, token), self.remaining(lock), place, opens))
    }

    fn join(&mut self, lock: &mut Lock, claim: &Claim, ticket: i64, client: &str) {
        let (name, token, label) = (lock.name.clone(), claim.token.clone(), claim.label.clone());
        let waiter = Waiter { name, ticket, token, ttl: claim.ttl, client: client.into(), label };
        let at = self.tables.waiters.partition_point(|other| *other < waiter);
        self.tables.waiters.insert(at, waiter);
        lock.head = if lock.waiting == 0 { ticket } else { lock.head.min(ticket) };
        (lock.waiting, lock.last) = (lock.waiting + 1, lock.last.max(ticket));
    }

    pub(super) fn adopt(
        &mut self,
        name: &str,
        claim: &Claim,
        detached: &str,
        fence: i64,
    ) -> Result<String> {
        let found = self.find_row(name)?;
        let Some(opens) = self.opens(claim.ttl, 20_000) else { return Ok("unready".to_owned()) };
        if opens > 0 {
            return Ok(format!("paused {}", (opens - self.now) / 1_000));
        }
        let Some(mut lock) = found else { return Ok("busy".to_owned()) };
        if self.confirm(&mut lock, &claim.token, claim.ttl).is_none() {
            if !lock.has_token(detached) || lock.fence != fence || lock.until <= self.now {
                return Ok("busy".to_owned());
            }
            if !self.may_mint(name) {
                return Ok("open".to_owned());
            }
            self.give(&mut lock, claim, 0)?;
        }
        self.is_durable = true;
        let answer = format!("{} 0", lock.fence);
        self.save(lock);
        Ok(answer)
    }

    pub(super) fn poll(
        &mut self,
        name: &str,
        tokens: &[&str],
        ttls: &[i64],
        client: Requester<'_>,
    ) -> Result<String> {
        let mut lock = self.row(name)?;
        let longest = ttls.iter().copied().max().unwrap_or(0);
        let Some(opens) = self.opens(longest, 20_000) else { return Ok("unready".to_owned()) };
        self.hear(client, longest);
        self.admit(&mut lock, tokens)?;
        let remaining = self.remaining(&lock);
        let mut answers = Vec::new();
        for (token, &ttl) in tokens.iter().zip(ttls) {
            answers.push(if let Some(waiter) = self.tables.waiter(token) {
                waiter.client = client.0.into();
                let ticket = waiter.ticket;
                queued(self.rank(&lock, token), remaining, ticket, opens)
            } else {
                self.confirm(&mut lock, token, ttl).unwrap_or_else(|| "gone".to_owned())
            });
        }
        self.save(lock);
        Ok(answers.join(","))
    }

    pub(super) fn release(&mut self, name: &str, token: &str, fence: i64) -> Result<&'static str> {
        if !self.database.row_locks.updated.contains(name)
            && let Some(lock) = self.tables.locks.get_mut(name)
            && (lock.fence, lock.waiting) == (fence, 0)
            && lock.has_token(token)
            && lock.until > self.now
        {
            self.is_durable |= lock.ttl > 30_000;
            lock.token = None;
            return Ok("1");
        }
        self.hand_on(name, token, fence)
    }

    fn hand_on(&mut self, name: &str, token: &str, fence: i64) -> Result<&'static str> {
        let found = self.find_row(name)?;
        let (exists, mut lock) = (found.is_some(), found.unwrap_or_default());
        let mut was_held = false;
        if !(lock.has_token(token) && lock.until > self.now) && self.pauses() {
            let has_ended = self.tables.sharer(token).is_some_and(|sharer| sharer.until == 0);
            was_held = lock.has_token(token)
                || fence > lock.fence
                || slots(token).is_some() && lock.token.is_none() && !has_ended;
            lock.waiting -= self.tables.delete_waiter(token);
        }
        let mut has_granted = false;
        if exists {
            was_held |= self.vacate(&mut lock, token);
            has_granted = self.admit(&mut lock, &[])?;
            self.save(lock);
        }
        Ok(match (was_held, has_granted) {
            (false, _) => "0",
            (true, false) => "1",
            (true, true) => "2",
        })
    }

    pub(super) fn cancel(&mut self, name: &str, token: &str) -> Result<()> {
        let Some(mut lock) = self.find_row(name)? else { return Ok(()) };
        lock.waiting -= self.tables.delete_waiter(token);
        self.vacate(&mut lock, token);
        self.admit(&mut lock, &[])?;
        self.save(lock);
        Ok(())
    }

    pub(super) fn extend(
        &mut self,
        names: &[&str],
        tokens: &[&str],
        fences: &[i64],
        ttls: &[i64],
        skips: bool,
    ) -> Result<String> {
        let pause = ttls.iter().copied().map(pause_for).max().unwrap_or(0);
        let Some(opens) = self.opens(pause, 0) else { return Ok("unready".to_owned()) };
        self.keep(ttls.iter().copied().max().unwrap_or(0));
        let mut answer = String::new();
        for (((&name, &token), &fence), &more) in names.iter().zip(tokens).zip(fences).zip(ttls) {
            let (now, end) = (self.now, self.end_of(more));
            let (is_locked, lease) = if slots(token).is_some() {
                let sharer = self.tables.sharer(token);
                (false, sharer.map(|it| (&mut it.until, &mut it.ttl, &mut it.confirmed)))
            } else {
                let lock = self.tables.locks.get_mut(name).filter(|lock| lock.fence == fence);
                let is_locked = lock.is_some() && self.database.row_locks.updated.contains(name);
                let lock = lock.filter(|lock| lock.has_token(token));
                (is_locked, lock.map(|it| (&mut it.until, &mut it.ttl, &mut it.confirmed)))
            };
            answer.push(match lease.filter(|(until, ..)| **until > now) {
                _ if is_locked && skips => '3',
                Some(_) if is_locked => return Err(Abort::RowIsLocked(ms(200))),
                Some((until, ttl, confirmed)) => {
                    (*until, *ttl, *confirmed) = (end.max(*until), more.max(*ttl), opens);
                    '1'
                }
                None if opens > 0 => '2',
                None => '0',
            });
        }
        Ok(answer)
    }

    pub(super) fn force_release(&mut self, name: &str) -> Result<bool> {
        self.is_durable = true;
        let Some(mut lock) = self.find_row(name)? else { return Ok(false) };
        let sharers = self.sharers(&lock).into_iter().filter(|sharer| sharer.until > 0);
        let mut was_held = false;
        for token in lock.token.clone().into_iter().chain(sharers.map(|sharer| sharer.token)) {
            was_held |= self.vacate(&mut lock, &token);
            self.notify("forced", format!("E {token}"));
        }
        lock.forced = lock.fence;
        self.admit(&mut lock, &[])?;
        self.save(lock);
        Ok(was_held)
    }
}

fn queued(rank: usize, remaining: i64, ticket: i64, opens: i64) -> String {
    format!("queued {rank} {remaining} {ticket}{}", if opens > 0 { " paused" } else { "" })
}
