//! Buffers fencelock's log records until the host takes them.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU32, Ordering};

use fencelock::log_forwarder::{Fields, Forwarder, rank};
use serde_json::json;
use tracing::Level;

/// The least severe rank that the host gets: 1 errors, to 5 everything.
static MAX_RANK: AtomicU32 = AtomicU32::new(2);

thread_local! {
    static LINES: RefCell<Vec<(u32, String)>> = const { RefCell::new(Vec::new()) };
}

/// The maximum number of buffered records; further ones are dropped.
const MAX_RECORDS: usize = 1000;

/// Installs the subscriber that buffers records.
pub(crate) fn begin() {
    let sink = |level: Level, message: String, fields: Fields| {
        let text = json!({ "message": message, "fields": fields }).to_string();
        LINES.with_borrow_mut(|lines| {
            if lines.len() < MAX_RECORDS {
                lines.push((rank(level), text));
            }
        });
    };
    Forwarder { max_rank: &MAX_RANK, sink }.install();
}

/// Sets the lowest severity that is forwarded to the host.
pub(crate) fn forward(rank: u32) {
    MAX_RANK.store(rank, Ordering::Relaxed);
}

/// Takes the buffered records, each with its rank.
pub(crate) fn take() -> Vec<(u32, String)> {
    LINES.take()
}
