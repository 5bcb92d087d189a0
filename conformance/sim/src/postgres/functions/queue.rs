//! `sql/queue.sql`: the steps that the calls are made of.

use super::pause::BRIEF;
use super::{Claim, MAX_ROWS, Result, SECOND, Transaction, count, slots};
use crate::ms;
use crate::postgres::database::Abort;
use crate::postgres::tables::{Client, Lock, Sharer, Waiter};

/// Whether a token may join the sharers of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Room {
    Slot(i64),
    Full,
    OtherKind,
}

impl Transaction<'_> {
    /// `row(name, false)`.
    pub(super) fn find_row(&mut self, name: &str) -> Result<Option<Lock>> {
        if self.database.row_locks.updated.contains(name) {
            return Err(Abort::RowIsLocked(ms(500)));
        }
        let Some(lock) = self.tables.locks.get_mut(name) else { return Ok(None) };
        if lock.token.is_some() && lock.ttl > 0 {
            lock.until = lock.until.min(self.now + lock.ttl * 1_000);
        }
        Ok(Some(lock.clone()))
    }

    /// `row(name, true)`.
    pub(super) fn row(&mut self, name: &str) -> Result<Lock> {
        Ok(self.find_row(name)?.unwrap_or_else(|| {
            let fence = self.tables.tidying.map_or(0, |tidying| tidying.floor);
            let lock = Lock { name: name.into(), fence, ..Lock::default() };
            self.save(lock.clone());
            lock
        }))
    }

    pub(super) fn save(&mut self, lock: Lock) {
        self.tables.locks.insert(lock.name.clone(), lock);
    }

    pub(super) fn may_mint(&self, name: &str) -> bool {
        let row_locks = &self.database.row_locks;
        !row_locks.checked_locks.contains(name) && !row_locks.updated.contains(name)
    }

    pub(super) fn sharers(&self, lock: &Lock) -> Vec<Sharer> {
        let sharers = self.tables.sharers.iter();
        sharers.filter(|it| it.name == lock.name && it.fence >= lock.low).cloned().collect()
    }

    pub(super) fn insert_sharer(&mut self, new: Sharer) -> Result<()> {
        let is_duplicate = self.tables.sharer(&new.token).is_some();
        let sharers = &mut self.tables.sharers;
        match sharers.binary_search_by_key(&(&new.name, new.fence), |it| (&it.name, it.fence)) {
            Err(at) if !is_duplicate => sharers.insert(at, new),
            _ => return Err(Abort::Duplicate),
        }
        Ok(())
    }

    fn queue<'a>(&'a self, lock: &'a Lock) -> impl Iterator<Item = &'a Waiter> {
        self.tables.waiters.iter().filter(|it| it.name == lock.name && it.ticket >= lock.head)
    }

    /// The position of a token in `front()`, or the length of that list.
    pub(super) fn rank(&self, lock: &Lock, token: &str) -> usize {
        self.queue(lock).take(32).position(|waiter| *waiter.token == *token).unwrap_or(32)
    }

    pub(super) fn sweep(&mut self, lock: &mut Lock) {
        let (now, checked) = (self.now, &self.database.row_locks.checked_sharers);
        self.tables.sharers.retain_mut(|sharer| {
            if sharer.name != lock.name || sharer.fence < lock.low {
                return true;
            }
            let has_ended = sharer.until <= now;
            sharer.until = if has_ended { 0 } else { sharer.until.min(now + sharer.ttl * 1_000) };
            !has_ended || checked.contains(&sharer.token)
        });
        let sharers = self.sharers(lock);
        lock.sharing = count(&sharers);
        lock.low = sharers.first().map_or(lock.fence, |sharer| sharer.fence);
    }

    fn shared_until(&mut self, lock: &Lock) -> Option<i64> {
        let mut sharers = self.tables.sharers.iter_mut();
        let oldest = sharers
            .find(|it| it.name == lock.name && it.fence >= lock.low && it.until > self.now)?;
        oldest.until = oldest.until.min(self.now + oldest.ttl * 1_000);
        Some(oldest.until)
    }

    pub(super) fn room(&mut self, lock: &mut Lock, token: &str) -> Room {
        let (slots, now) = (slots(token), self.now);
        if lock.sharing == 0 || slots == Some(0) && lock.reading && lock.sharing < MAX_ROWS {
            return Room::Slot(0);
        }
        let mut sharers = self.sharers(lock);
        let Some(slots) = slots.filter(|&slots| (slots == 0) == lock.reading) else {
            if !sharers.iter().any(|sharer| sharer.fence == lock.low && sharer.until > now) {
                self.sweep(lock);
            }
            if lock.sharing <= 0 {
                return Room::Slot(0);
            }
            return self.shared_until(lock).and(slots).map_or(Room::Full, |_| Room::OtherKind);
        };
        lock.sharing = count(&sharers);
        if sharers.iter().any(|it| it.until <= now || it.until > self.end_of(it.ttl)) {
            self.sweep(lock);
            sharers = self.sharers(lock);
        }
        if lock.sharing >= if slots == 0 { MAX_ROWS } else { slots } {
            return Room::Full;
        }
        let is_free = |slot: &i64| slots == 0 || sharers.iter().all(|it| it.slot != *slot);
        (0..=lock.sharing).find(is_free).map_or(Room::Full, Room::Slot)
    }

    pub(super) fn give(&mut self, lock: &mut Lock, claim: &Claim, slot: i64) -> Result<()> {
        self.keep(claim.ttl);
        lock.fence = (lock.fence + 1).max(self.now);
        let (token, ttl, label) = (claim.token.clone(), claim.ttl, claim.label.clone());
        let until = self.end_of(ttl);
        let Some(slots) = slots(&token) else {
            *lock = Lock { token: Some(token), until, ttl, label, confirmed: 0, ..lock.clone() };
            return Ok(());
        };
        let (name, fence) = (lock.name.clone(), lock.fence);
        self.insert_sharer(Sharer { name, fence, token, slot, until, ttl, label, confirmed: 0 })?;
        if lock.sharing == 0 {
            lock.low = fence;
        }
        (lock.token, lock.sharing, lock.reading) = (None, lock.sharing + 1, slots == 0);
        Ok(())
    }

    /// Returns the row of a client whose waiters count as alive.
    fn live_client(&self, id: &str) -> Option<Client> {
        let has_session = self.database.advisory_locks.get(id).is_some_and(|&pid| pid != self.pid);
        self.tables.clients.get(id).copied().filter(|client| {
            (self.now..=self.now + 60 * SECOND).contains(&client.heard)
                && (!client.push || client.pid == self.pid || has_session)
        })
    }

    /// Returns whether a waiter was granted the lock.
    pub(super) fn admit(&mut self, lock: &mut Lock, mine: &[&str]) -> Result<bool> {
        if lock.waiting == 0 || lock.is_held(self.now) || self.opens(0, 0) != Some(0) {
            return Ok(false);
        }
        lock.token = None;
        let mut has_granted = false;
        while lock.token.is_none() && lock.waiting > 0 {
            let first = self.queue(lock).next().cloned();
            let Some(Waiter { name, ticket, token, ttl, client, label }) = first else {
                lock.waiting = 0;
                break;
            };
            lock.head = ticket;
            let is_mine = mine.contains(&&*token);
            let live = self.live_client(&client);
            if !is_mine && live.is_some_and(|client| !client.push) {
                break;
            }
            if is_mine || live.is_some() {
                let (Room::Slot(slot), true) = (self.room(lock, &token), self.may_mint(&name))
                else {
                    if mine.is_empty() && self.remaining(lock) == 0 {
                        self.notify(&client, format!("L {token} 0 0 0 {name}"));
                    }
                    break;
                };
                self.give(lock, &Claim { token: token.clone(), ttl, label }, slot)?;
                has_granted = true;
                if !is_mine {
                    let kind = if ttl > BRIEF { "L" } else { "G" };
                    self.notify(
                        &client,
                        format!("{kind} {token} {} {slot} {ttl} {name}", lock.fence),
                    );
                }
            }
            self.tables.delete_waiter(&token);
            lock.waiting -= 1;
        }
        Ok(has_granted)
    }

    pub(super) fn remaining(&mut self, lock: &Lock) -> i64 {
        let ends = if lock.token.is_some() {
            Some(lock.until)
        } else if lock.sharing <= 0 {
            None
        } else if lock.reading {
            self.shared_until(lock)
        } else {
            self.sharers(lock).iter().map(|sharer| sharer.until).min()
        };
        let ends = ends.max(self.opens(0, 0)).unwrap_or(0).max(self.now);
        (ends - self.now + 999) / 1_000
    }

    pub(super) fn confirm(&mut self, lock: &mut Lock, token: &str, ttl: i64) -> Option<String> {
        let (now, until) = (self.now, self.end_of(ttl));
        if !lock.has_token(token) && (slots(token).is_none() || lock.sharing == 0) || self.pauses()
        {
            return None;
        }
        let held = if lock.has_token(token) && lock.until > now {
            lock.until = lock.until.max(until);
            format!("{} 0", lock.fence)
        } else {
            let sharer = self.tables.sharer(token).filter(|sharer| sharer.until > now)?;
            sharer.until = sharer.until.max(until);
            format!("{} {}", sharer.fence, sharer.slot)
        };
        self.keep(ttl);
        Some(held)
    }

    /// Returns whether the lease was still valid.
    pub(super) fn vacate(&mut self, lock: &mut Lock, token: &str) -> bool {
        if lock.has_token(token) {
            self.keep(lock.ttl);
            lock.token = None;
            return lock.until > self.now;
        }
        let stays = self.database.row_locks.checked_sharers.contains(token) || self.pauses();
        let Some(sharer) = self.tables.sharer(token) else { return false };
        let (fence, ttl, until) = (sharer.fence, sharer.ttl, std::mem::take(&mut sharer.until));
        self.keep(ttl);
        if !stays {
            self.tables.sharers.retain(|sharer| *sharer.token != *token);
            lock.sharing -= 1;
            if fence == lock.low {
                lock.low = self.sharers(lock).first().map_or(lock.fence, |next| next.fence);
            }
        }
        until > self.now
    }

    pub(super) fn hear(&mut self, (id, push): (&str, bool), ttl: i64) {
        let (now, span) = (self.now, ttl.clamp(3_000, 30_000) * 1_000);
        let new = Client { heard: now + span, push, pid: self.pid };
        let client = self.tables.clients.entry(id.into()).or_insert(new);
        if !(now + span * 9 / 10..=now + 30 * SECOND).contains(&client.heard) {
            client.heard = client.heard.clamp(now + span, now + 30 * SECOND);
        }
    }
}
