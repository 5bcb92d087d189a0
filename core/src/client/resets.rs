//! Resets the connections that are given up with a request that must not arrive late.
//!
//! A protocol says which requests those are: all that can take or prolong a lock. Any other
//! connection closes normally, so that the kernel delivers its releases even after the process has
//! ended.
//!
//! A server skips a waiter whose client has no subscription. So the reset of a subscribed socket is
//! postponed while the client has queued waiters.

use super::{Client, ConnectionEvent, HAS_LANES};
use crate::protocol::{ConnectionId, Failure, Input};

impl Client {
    /// Returns the event that ends a shared connection: a reset if that is needed, or was postponed.
    pub(super) fn end_connection(
        &mut self,
        id: ConnectionId,
        needs_reset: bool,
    ) -> ConnectionEvent {
        let was_postponed = self.postponed_resets.remove(&id).is_some();
        if needs_reset || was_postponed {
            ConnectionEvent::Reset(id)
        } else {
            ConnectionEvent::Close(id)
        }
    }

    /// Carries out the postponed resets if no waiter is queued. Returns the next one of a shared
    /// connection.
    pub(super) fn poll_postponed_reset(&mut self) -> Option<ConnectionEvent> {
        if HAS_LANES {
            self.reset_unneeded_lanes();
        }
        let id = *self.postponed_resets.keys().next()?;
        if self.machine.has_queued_waiters() {
            return None;
        }
        self.handle(Input::Broken(id, Failure::Broken("it was reset".to_owned())), self.now);
        Some(self.end_connection(id, true))
    }
}
