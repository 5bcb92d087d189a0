//! The data that the locks protect: one record per lock in a store that checks fences, and one in a
//! store that does not. Every holder reads a version, and writes the next.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use fencelock_conformance::support::boot_nanos;

use crate::event::EventKind;
use crate::log::Log;

/// The fenced and the unfenced store.
#[derive(Debug)]
pub struct Stores<'a> {
    log: &'a Log,
    /// Whether the fenced store checks fences. False only in a negative control.
    checks_fences: bool,
    records: Mutex<HashMap<String, Record>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Record {
    highest: u64,
    version: u64,
    unfenced_version: u64,
}

/// The versions that a holder has read from both stores.
#[derive(Clone, Copy, Debug)]
pub struct Snapshot {
    version: u64,
    unfenced_version: u64,
}

impl<'a> Stores<'a> {
    /// Creates empty stores.
    pub fn new(log: &'a Log, checks_fences: bool) -> Self {
        Self { log, checks_fences, records: Mutex::default() }
    }

    /// Reads a record. Returns `None` if the fenced store has already seen a greater fence.
    pub fn read(&self, lock: &str, fence: u64) -> Option<Snapshot> {
        let mut records = self.records.lock().unwrap_or_else(PoisonError::into_inner);
        let record = records.entry(lock.to_owned()).or_default();
        let accepted = fence >= record.highest || !self.checks_fences;
        record.highest = record.highest.max(fence);
        let seen = Snapshot { version: record.version, unfenced_version: record.unfenced_version };
        // Logged under the mutex, so that the log has the store's own order.
        self.log
            .record_at(boot_nanos(), EventKind::Read { lock: lock.to_owned(), fence, accepted });
        accepted.then_some(seen)
    }

    /// Writes the next version to both stores, and returns whether the fenced one accepted it.
    pub fn write(&self, lock: &str, fence: u64, seen: &mut Snapshot) -> bool {
        let mut records = self.records.lock().unwrap_or_else(PoisonError::into_inner);
        let record = records.entry(lock.to_owned()).or_default();
        let accepted = fence >= record.highest || !self.checks_fences;
        record.highest = record.highest.max(fence);
        let event = EventKind::Write {
            lock: lock.to_owned(),
            fence,
            accepted,
            seen: seen.version,
            version: record.version,
            lost: seen.unfenced_version != record.unfenced_version,
        };
        self.log.record_at(boot_nanos(), event);
        record.unfenced_version += 1;
        seen.unfenced_version = record.unfenced_version;
        if accepted {
            record.version += 1;
            seen.version = record.version;
        }
        accepted
    }
}
