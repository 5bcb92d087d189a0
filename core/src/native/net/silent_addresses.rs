//! Remembers the addresses that have accepted a connection and never answered, so that a name's
//! other addresses are tried first. A `ZooKeeper` without a majority behaves so, as does a hung
//! server, or a proxy without a backend.
//!
//! An address that answers keeps its place, as all connections of a client should reach one server.

use std::hash::BuildHasher;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use rustc_hash::FxBuildHasher;

const CAPACITY: usize = 64;

/// The hashes of the latest silent addresses, as a ring. A mutex could stay locked in a forked
/// child.
static SILENT: [AtomicU64; CAPACITY] = [const { AtomicU64::new(0) }; CAPACITY];
/// How many addresses were ever written to [`SILENT`].
static COUNT: AtomicUsize = AtomicUsize::new(0);

fn hash(address: SocketAddr) -> u64 {
    FxBuildHasher.hash_one((address.ip(), address.port()))
}

/// Moves the silent addresses to the end, and the one that was silent most recently to the very end.
pub(super) fn move_to_end(addresses: &mut [SocketAddr]) {
    let count = COUNT.load(Ordering::Relaxed);
    addresses.sort_by_cached_key(|&address| {
        let hash = hash(address);
        let mut entries = count.saturating_sub(CAPACITY)..count;
        entries.rfind(|entry| SILENT[entry % CAPACITY].load(Ordering::Relaxed) == hash)
    });
}

/// Notes an address as silent if it is dropped before the server has answered.
#[derive(Debug, Default)]
pub(crate) struct FirstAnswer(Option<SocketAddr>);

impl FirstAnswer {
    pub(crate) fn expect_from(address: Option<SocketAddr>) -> Self {
        Self(address)
    }

    pub(crate) fn mark_received(&mut self) {
        self.0 = None;
    }
}

impl Drop for FirstAnswer {
    fn drop(&mut self) {
        if let Some(address) = self.0 {
            let entry = COUNT.fetch_add(1, Ordering::Relaxed);
            SILENT[entry % CAPACITY].store(hash(address), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_is_tried_until_one_answers() {
        let all = [1, 2, 3].map(|host| SocketAddr::from(([127, 0, 9, host], 1)));
        let try_first = |answers: bool| {
            let mut addresses = all;
            move_to_end(&mut addresses);
            let mut answer = FirstAnswer::expect_from(Some(addresses[0]));
            if answers {
                answer.mark_received();
            }
            addresses[0]
        };
        let tried = [false, false, false, false, true, true].map(try_first);
        assert_eq!(tried, [0, 1, 2, 0, 1, 1].map(|index| all[index]));
    }
}
