//! `sql/upkeep.sql`: functions that look at locks, and clean up.

use fencelock::model::postgres::Row;
use sha2::{Digest, Sha256};

use super::{HOUR, Result, Transaction};
use crate::postgres::tables::Tidying;

/// The id by which `inspect` shows a holder.
pub(crate) fn holder_id(token: &str) -> String {
    let hash = Sha256::digest(token);
    format!("{:08x}", u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]))
}

impl Transaction<'_> {
    /// The rows of `inspect()`, each followed by the clock.
    pub(super) fn inspect(&self, name: &str) -> Vec<Row> {
        let lock = self.tables.locks.get(name).cloned().unwrap_or_default();
        let row = |holder: [Option<String>; 6]| {
            [&[Some(lock.waiting.to_string())], &holder[..], &[Some(self.now.to_string())]].concat()
        };
        let holder = |token: &str, [fence, ttl, until, slot]: [i64; 4], label: &str| {
            let id = holder_id(token);
            let [fence, ttl, remaining, slot] =
                [fence, ttl, (until - self.now) / 1_000, slot].map(|number| number.to_string());
            row([id, fence, ttl, remaining, slot, label.to_owned()].map(Some))
        };
        let owner = lock.token.iter().filter(|_| lock.until > self.now);
        let owner = owner.map(|it| holder(it, [lock.fence, lock.ttl, lock.until, 0], &lock.label));
        let sharers = self.sharers(&lock).into_iter().filter(|it| it.until > self.now).take(100);
        let sharers =
            sharers.map(|it| holder(&it.token, [it.fence, it.ttl, it.until, it.slot], &it.label));
        let rows: Vec<Row> = owner.chain(sharers).collect();
        if rows.is_empty() { vec![row(Default::default())] } else { rows }
    }

    pub(super) fn due_tidying(&self) -> Option<Tidying> {
        self.tables.tidying.filter(|round| !(self.now..=self.now + HOUR).contains(&round.due))
    }

    pub(super) fn tidy(&mut self) -> Result<bool> {
        let Some(Tidying { mut floor, .. }) = self.due_tidying().filter(|_| !self.pauses()) else {
            return Ok(false);
        };
        let old = self.now - HOUR;
        // The real function takes one call for each 500 locks.
        for (name, mut lock) in self.tables.locks.clone() {
            let is_in_use = lock.fence >= old || lock.token.is_some() && lock.until >= old;
            if is_in_use || self.database.row_locks.updated.contains(&name) {
                continue;
            }
            if lock.sharing > 0 {
                self.sweep(&mut lock);
            }
            let has_granted = self.admit(&mut lock, &[])?;
            if !has_granted && (lock.waiting, lock.sharing) == (0, 0) && self.may_mint(&name) {
                self.tables.locks.remove(&name);
                floor = floor.max(lock.fence);
            } else {
                self.save(lock);
            }
        }
        self.tables.clients.retain(|_, client| client.heard >= old);
        self.tables.tidying = Some(Tidying { due: self.now + HOUR, floor });
        Ok(false)
    }
}
