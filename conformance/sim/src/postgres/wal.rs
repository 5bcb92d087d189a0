//! The write-ahead log: the recent states of the logged tables.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use super::tables::Tables;
use crate::ms;

/// How long an asynchronous commit may take to reach the disk: three times `wal_writer_delay`.
pub(super) const MAX_FLUSH_DELAY: Duration = ms(600);
/// How far a replica may be behind.
pub(super) const MAX_REPLICA_LAG: Duration = ms(3_000);

#[derive(Debug)]
pub(super) struct Wal {
    /// The time of each commit, and the state after it. Only the first is older than any lag.
    commits: VecDeque<(Duration, Rc<Tables>)>,
    /// The commits up to this moment are surely on disk.
    flushed: Duration,
}

impl Wal {
    /// Starts a log whose first state is on disk, and on the replica.
    pub(super) fn new(tables: Rc<Tables>) -> Self {
        Self { commits: [(Duration::ZERO, tables)].into(), flushed: Duration::ZERO }
    }

    pub(super) fn append(&mut self, now: Duration, tables: &Rc<Tables>) {
        if self.commits.back().is_none_or(|(_, last)| !Rc::ptr_eq(last, tables)) {
            self.commits.push_back((now, tables.clone()));
        }
        while self.commits.get(1).is_some_and(|(at, _)| *at + MAX_REPLICA_LAG < now) {
            self.commits.pop_front();
        }
    }

    pub(super) fn flush(&mut self, now: Duration) {
        self.flushed = now;
    }

    pub(super) fn flushed(&self) -> Duration {
        self.flushed
    }

    /// Drops the commits after a moment, and returns the state that remains.
    pub(super) fn truncate(&mut self, end: Duration) -> Rc<Tables> {
        let count = self.commits.partition_point(|(at, _)| *at <= end).max(1);
        self.commits.truncate(count);
        self.commits[count - 1].1.clone()
    }
}
