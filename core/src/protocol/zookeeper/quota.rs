//! Limits how many nodes belong to one session.
//!
//! When a session ends, the ensemble logs the paths of all its nodes in one transaction. A server
//! can't read a transaction larger than its `jute.maxbuffer` plus as much again (1 MB each by
//! default): its followers disconnect, and with that transaction in its log it never starts again.
//! So a client with many locks uses several sessions.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::session::Session;
use crate::protocol::Mode;

/// The limit for the encoded paths of a session's nodes, in bytes. It is an eighth of what a server
/// reads by default, as that limit may be set lower.
pub(super) const MAX_SESSION_BYTES: usize = 250_000;
/// The maximum size of a claim's node name in bytes, including the slash and the length prefix.
const MAX_NAME_BYTES: usize = 76;

/// The bytes that a claim has reserved in a session. Dropping it returns them.
#[derive(Debug)]
pub(super) struct SessionQuota {
    pub(super) session: Arc<Session>,
    bytes: usize,
}

/// The bytes that all claims have reserved in a session.
#[derive(Debug, Default)]
pub(super) struct ReservedBytes(AtomicUsize);

impl ReservedBytes {
    pub(super) fn is_zero(&self) -> bool {
        self.0.load(Ordering::Acquire) == 0
    }

    fn add(&self, bytes: usize) -> bool {
        let more = |taken| Some(taken + bytes).filter(|&sum| sum <= MAX_SESSION_BYTES);
        self.0.try_update(Ordering::AcqRel, Ordering::Acquire, more).is_ok()
    }
}

/// Returns how many bytes a claim on the lock at this path has to reserve.
pub(super) fn bytes_needed(lock: &str, mode: Mode) -> usize {
    let nodes = if matches!(mode, Mode::Slots(_)) { 2 } else { 1 };
    nodes * (lock.len() + MAX_NAME_BYTES)
}

impl SessionQuota {
    /// Reserves this many bytes in a session; `None` if it has fewer left.
    pub(super) fn take(session: &Arc<Session>, bytes: usize) -> Option<Self> {
        session.reserved.add(bytes).then(|| Self { session: session.clone(), bytes })
    }

    /// Reserves bytes for the first claim of a new session, which succeeds however long the path
    /// is.
    pub(super) fn first(session: Arc<Session>, bytes: usize) -> Self {
        session.reserved.0.fetch_add(bytes, Ordering::AcqRel);
        Self { session, bytes }
    }
}

impl Drop for SessionQuota {
    fn drop(&mut self) {
        self.session.reserved.0.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::token::Token;
    use crate::base::url::Layout;
    use crate::protocol::zookeeper::names::slot_node;

    #[test]
    fn a_session_never_has_more_than_a_server_reads() {
        let taken = ReservedBytes::default();
        let count = (0..9_999)
            .take_while(|_| taken.add(bytes_needed("/app/order-1001", Mode::Shared)))
            .count();
        assert!((2_500..3_500).contains(&count), "{count}");
        for layout in [Layout::Curator, Layout::CuratorReadWrite, Layout::Kazoo] {
            for mode in [Mode::Exclusive, Mode::Shared, Mode::Slots(1024)] {
                let begun = layout.node_prefix(&Token::generate().unwrap().wanting(mode));
                // Add one byte for the slash, ten for the sequence number, and four for the length.
                assert!(begun.len() + 15 <= MAX_NAME_BYTES, "{begun}");
            }
        }
        assert!(slot_node("", 1023).len() + 4 <= MAX_NAME_BYTES);
    }
}
