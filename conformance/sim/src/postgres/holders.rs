//! Reads the holders and waiters of a lock directly from the tables.

use std::time::Duration;

use super::Postgres;
use crate::deployment::{Entry, LockState};

impl Postgres {
    /// `None` until the pause is over, as holders may still claim their leases back.
    pub(super) fn state_of(&self, name: &str, now: Duration) -> Option<LockState> {
        let server = &self.endpoint.server;
        let (database, clock) = (&server.database, server.clock(now));
        database.boot.filter(|boot| boot.opens <= clock)?;
        let (tables, rows) = (&database.tables, &database.row_locks);
        let holder = |token: &str, label: &str, until: i64| {
            let rest = u64::try_from(until - clock).ok().filter(|rest| *rest > 0)?;
            let until = now + Duration::from_micros(rest);
            Some(Entry::holder(token, label, until))
        };
        let owner = tables.locks.get(name);
        let owner = owner.and_then(|it| holder(it.token.as_deref()?, &it.label, it.until));
        let sharers = tables.sharers.iter().filter(|it| *it.name == *name);
        let is_frozen = rows.updated.contains(name)
            || rows.checked_locks.contains(name)
            || sharers.clone().any(|it| rows.checked_sharers.contains(&it.token));
        let sharers = sharers.filter_map(|it| holder(&it.token, &it.label, it.until));
        let waiters = tables.waiters.iter().filter(|it| *it.name == *name);
        let waiters = waiters.map(|it| Entry::waiter(&it.token, &it.label));
        Some(LockState {
            entries: owner.into_iter().chain(sharers).chain(waiters).collect(),
            is_frozen,
            ..LockState::default()
        })
    }
}
