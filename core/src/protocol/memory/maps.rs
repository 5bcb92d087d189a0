//! The tables of a store in memory. A lock without holders and waiters takes no memory.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use rustc_hash::FxHashMap;

use crate::base::error::{Error, Result};
use crate::base::token::Token;
use crate::protocol::ledger::{LeaseRow, SharerSummary, Tables, WaiterRow, WaiterVisitor};

#[derive(Debug, Default)]
pub(crate) struct Maps {
    locks: FxHashMap<String, Lock>,
    /// The greatest fence of any lock, so that a free lock needs no entry.
    pub(super) last_fence: Option<i64>,
}

#[derive(Debug, Default)]
struct Lock {
    owner: Option<LeaseRow>,
    sharers: FxHashMap<Token, LeaseRow>,
    queue: VecDeque<WaiterRow>,
    /// The ticket of each waiter, by which it is found in the queue.
    tickets: FxHashMap<Token, i64>,
    heartbeats: FxHashMap<String, Heartbeat>,
}

#[derive(Debug, Default)]
struct Heartbeat {
    until: i64,
    waiters: usize,
}

impl Lock {
    /// Returns how many waiters are ahead of this position.
    fn rank(&self, ticket: i64, token: &Token) -> usize {
        self.queue.partition_point(|waiter| (waiter.ticket, &waiter.token) < (ticket, token))
    }

    fn remove_waiter(&mut self, token: &Token) -> Option<()> {
        let ticket = self.tickets.remove(token)?;
        let client = self.queue.remove(self.rank(ticket, token))?.client;
        let heartbeat = self.heartbeats.get_mut(&client)?;
        heartbeat.waiters -= 1;
        if heartbeat.waiters == 0 {
            self.heartbeats.remove(&client);
        }
        Some(())
    }
}

impl Maps {
    /// Makes empty tables, whose fences are greater than `last_fence`.
    pub(super) fn after(last_fence: Option<i64>) -> Self {
        Self { locks: FxHashMap::default(), last_fence }
    }

    fn entry(&mut self, name: &str) -> &mut Lock {
        self.locks.entry(name.to_owned()).or_default()
    }

    /// Removes a row of a lock, and the lock with its last row. Returns whether the row existed.
    fn remove<T>(&mut self, name: &str, remove: impl FnOnce(&mut Lock) -> Option<T>) -> bool {
        let Some(lock) = self.locks.get_mut(name) else { return false };
        let was_there = remove(lock).is_some();
        if lock.owner.is_none() && lock.sharers.is_empty() && lock.queue.is_empty() {
            self.locks.remove(name);
        }
        was_there
    }

    fn sharers(&self, name: &str) -> impl Iterator<Item = &LeaseRow> + Clone {
        self.locks.get(name).into_iter().flat_map(|lock| lock.sharers.values())
    }
}

impl Tables<Error> for Maps {
    fn last_fence(&self, _name: &str) -> Result<Option<i64>> {
        Ok(self.last_fence)
    }

    fn set_fence(&mut self, name: &str, fence: i64) -> Result<()> {
        self.last_fence = self.last_fence.max(Some(fence));
        if let Some(owner) = self.locks.get_mut(name).and_then(|lock| lock.owner.as_mut()) {
            owner.fence = fence;
        }
        Ok(())
    }

    fn owner(&self, name: &str) -> Result<Option<LeaseRow>> {
        Ok(self.locks.get(name).and_then(|lock| lock.owner.clone()))
    }

    fn put_owner(&mut self, name: &str, lease: LeaseRow) -> Result<()> {
        self.last_fence = self.last_fence.max(Some(lease.fence));
        self.entry(name).owner = Some(lease);
        Ok(())
    }

    fn remove_owner(&mut self, name: &str) -> Result<()> {
        self.remove(name, |lock| lock.owner.take());
        Ok(())
    }

    fn sharer(&self, name: &str, token: &Token) -> Result<Option<LeaseRow>> {
        Ok(self.locks.get(name).and_then(|lock| lock.sharers.get(token).cloned()))
    }

    fn put_sharer(&mut self, name: &str, lease: LeaseRow) -> Result<()> {
        self.entry(name).sharers.insert(lease.token, lease);
        Ok(())
    }

    fn remove_sharer(&mut self, name: &str, token: &Token) -> Result<()> {
        self.remove(name, |lock| lock.sharers.remove(token));
        Ok(())
    }

    fn visit_sharers(
        &self,
        name: &str,
        visit: &mut dyn FnMut(&LeaseRow) -> ControlFlow<()>,
    ) -> Result<()> {
        let _ = self.sharers(name).try_for_each(visit);
        Ok(())
    }

    fn count_sharers(&self, name: &str) -> Result<u64> {
        Ok(self.locks.get(name).map_or(0, |lock| lock.sharers.len() as u64))
    }

    fn visit_slots(&self, name: &str, visit: &mut dyn FnMut(u16)) -> Result<()> {
        self.sharers(name).for_each(|lease| visit(lease.slot));
        Ok(())
    }

    fn summarize_sharers(&self, name: &str, most: u16) -> Result<Option<SharerSummary>> {
        let ends = self.sharers(name).take(most.into()).map(|lease| lease.until);
        // Leases in memory name no process, as they end with the store.
        let summarize =
            |(first_end, last_end)| SharerSummary { first_end, last_end, processes: Vec::new() };
        Ok(ends.clone().min().zip(ends.max()).map(summarize))
    }

    fn ticket(&self, name: &str, token: &Token) -> Result<Option<i64>> {
        Ok(self.locks.get(name).and_then(|lock| lock.tickets.get(token).copied()))
    }

    fn last_ticket(&self, name: &str) -> Result<Option<i64>> {
        Ok(self.locks.get(name).and_then(|lock| lock.queue.back()).map(|last| last.ticket))
    }

    fn count_waiters(&self, name: &str) -> Result<u64> {
        let count = self.locks.get(name).map_or(0, |lock| lock.queue.len());
        Ok(u64::try_from(count).unwrap_or(u64::MAX))
    }

    fn add_waiter(&mut self, name: &str, waiter: WaiterRow, heard: i64) -> Result<()> {
        let lock = self.entry(name);
        let heartbeat = lock.heartbeats.entry(waiter.client.clone()).or_default();
        *heartbeat = Heartbeat { until: heard, waiters: heartbeat.waiters + 1 };
        lock.tickets.insert(waiter.token, waiter.ticket);
        lock.queue.insert(lock.rank(waiter.ticket, &waiter.token), waiter);
        Ok(())
    }

    fn remove_waiter(&mut self, name: &str, token: &Token) -> Result<bool> {
        Ok(self.remove(name, |lock| lock.remove_waiter(token)))
    }

    fn visit_waiters(&self, name: &str, visit: WaiterVisitor<'_>) -> Result<()> {
        let Some(lock) = self.locks.get(name) else { return Ok(()) };
        let _ = lock.queue.iter().try_for_each(|waiter| {
            visit(waiter, lock.heartbeats.get(&waiter.client).map_or(0, |heard| heard.until))
        });
        Ok(())
    }

    fn waiter_processes_ahead(
        &self,
        name: &str,
        ticket: i64,
        token: &Token,
    ) -> Result<Vec<String>> {
        let Some(lock) = self.locks.get(name) else { return Ok(Vec::new()) };
        let before = lock.queue.range(..lock.rank(ticket, token)).rev().take(64);
        Ok(before.map(|waiter| waiter.process.clone()).collect())
    }

    fn heartbeat_deadline(&self, name: &str, client: &str) -> Result<Option<i64>> {
        let heartbeat = self.locks.get(name).and_then(|lock| lock.heartbeats.get(client));
        Ok(heartbeat.map(|heartbeat| heartbeat.until))
    }

    fn set_heartbeat_deadline(&mut self, name: &str, client: &str, heard: i64) -> Result<()> {
        let heartbeat = self.locks.get_mut(name).and_then(|lock| lock.heartbeats.get_mut(client));
        if let Some(heartbeat) = heartbeat {
            heartbeat.until = heard;
        }
        Ok(())
    }

    fn names(&self) -> Result<Vec<String>> {
        Ok(self.locks.keys().cloned().collect())
    }
}
