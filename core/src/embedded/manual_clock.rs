//! A store whose clocks a test sets by hand, and that no other process uses.
//! `conformance/reference` runs random operations on it and compares the results. Only with the
//! feature `model`.

use std::path::Path;
use std::time::Duration;

use rustc_hash::FxHashSet;

use super::boot_clock::BootClock;
use super::connection::StoreConnection;
use super::store_file;
use super::tables::SqlTables;
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::base::token::Token;
use crate::protocol::Released;
use crate::protocol::ledger::{
    AcquireRequest, ClaimStatus, Grant, HolderRecord, Ledger, Requester,
};
use crate::protocol::memory::Maps;

/// A store with clocks that are set by [`set_clock`](Self::set_clock).
#[derive(Debug)]
pub struct ManualClockStore {
    storage: Storage,
    now: u64,
    micros: u64,
}

#[derive(Debug)]
enum Storage {
    Memory(Maps),
    File(StoreConnection),
}

/// Runs a transaction on either storage; also returns the grants that other waiters got in it. A
/// closure could take only one of the two ledgers' types.
macro_rules! transact {
    ($store:ident, |$ledger:ident| $work:expr) => {{
        let (now, micros, no_dead_processes) = ($store.now, $store.micros, FxHashSet::default());
        match &mut $store.storage {
            Storage::Memory(maps) => {
                let mut $ledger = Ledger::new(maps, now, micros, &no_dead_processes);
                $work.map(|value| (value, $ledger.granted))
            }
            Storage::File(open) => open
                .transact(soon(), |connection| {
                    let mut tables = SqlTables(connection);
                    let mut $ledger = Ledger::new(&mut tables, now, micros, &no_dead_processes);
                    $work.map(|value| (value, $ledger.granted))
                })
                .map_err(|fault| fault.into_error(STORE_NAME)),
        }
    }};
}

const STORE_NAME: &str = "the store";

fn soon() -> Moment {
    Moment::now() + Duration::from_secs(10)
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

impl ManualClockStore {
    /// Makes a store with the tables of `memory:`.
    pub fn in_memory() -> Self {
        Self { storage: Storage::Memory(Maps::default()), now: 0, micros: 0 }
    }

    /// Opens a store in this file, which is made if it is not there.
    ///
    /// # Errors
    ///
    /// The same errors as when a client opens a store.
    pub fn in_file(path: &Path) -> Result<Self> {
        let ready = store_file::prepare(path, false, false, soon())?;
        let open = StoreConnection::open_file(&ready.path, STORE_NAME, &BootClock::read(), soon());
        let open = open.map_err(|fault| fault.into_error(STORE_NAME))?;
        Ok(Self { storage: Storage::File(open), now: 0, micros: 0 })
    }

    /// Sets the store's clocks: ns since the machine started, and µs since 1970.
    pub fn set_clock(&mut self, now: u64, micros: u64) {
        (self.now, self.micros) = (now, micros);
    }

    /// Deletes all locks.
    ///
    /// # Errors
    ///
    /// `Backend` if the store fails. The same holds for every other operation of this type.
    pub fn forget(&mut self) -> Result<()> {
        let Storage::File(open) = &self.storage else {
            self.storage = Storage::Memory(Maps::default());
            return Ok(());
        };
        let work = |connection: &rusqlite::Connection| {
            Ok(connection.execute_batch(
                "DELETE FROM lock; DELETE FROM sharer; DELETE FROM waiter; DELETE FROM client",
            )?)
        };
        open.transact(soon(), work).map_err(|fault| fault.into_error(STORE_NAME))
    }

    /// Takes the lock if it is free. Otherwise joins its queue if `queue` is true.
    ///
    /// # Errors
    ///
    /// See [`forget`](Self::forget).
    pub fn acquire(
        &mut self,
        request: AcquireRequest<'_>,
        queue: bool,
        client: &str,
        window: Duration,
    ) -> Result<(ClaimStatus, Vec<Grant>)> {
        let requester = Requester { client, process: "" };
        transact!(self, |ledger| ledger.acquire(request, queue, requester, nanos(window)))
    }

    /// A client's heartbeat for its waiters.
    ///
    /// # Errors
    ///
    /// See [`forget`](Self::forget).
    pub fn poll(
        &mut self,
        name: &str,
        client: &str,
        window: Duration,
        waiters: &[(Token, u64)],
    ) -> Result<(Vec<ClaimStatus>, Vec<Grant>)> {
        let requester = Requester { client, process: "" };
        transact!(self, |ledger| ledger.poll(name, requester, nanos(window), waiters))
    }

    /// Releases the lock.
    ///
    /// # Errors
    ///
    /// See [`forget`](Self::forget).
    pub fn release(&mut self, name: &str, token: &Token) -> Result<(Released, Vec<Grant>)> {
        transact!(self, |ledger| ledger.release(name, token))
    }

    /// Withdraws a claim. Returns whether it was in the queue, and whether it held the lock.
    ///
    /// # Errors
    ///
    /// See [`forget`](Self::forget).
    pub fn cancel(&mut self, name: &str, token: &Token) -> Result<((bool, bool), Vec<Grant>)> {
        transact!(self, |ledger| ledger.cancel(name, token))
    }

    /// Renews a lease; false if it is not held.
    ///
    /// # Errors
    ///
    /// See [`forget`](Self::forget).
    pub fn extend(&mut self, name: &str, token: &Token, ttl_ms: u64) -> Result<bool> {
        Ok(transact!(self, |ledger| ledger.extend(name, token, ttl_ms))?.0)
    }

    /// The holders, and the number of waiters.
    ///
    /// # Errors
    ///
    /// See [`forget`](Self::forget).
    pub fn inspect(&mut self, name: &str) -> Result<(Vec<HolderRecord>, u64)> {
        Ok(transact!(self, |ledger| ledger.inspect(name))?.0)
    }
}
