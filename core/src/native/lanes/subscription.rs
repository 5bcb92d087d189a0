//! Which lanes are notified of grants.
//!
//! A lane on which a caller had to wait subscribes to a channel of its own. Its next waiter is then
//! notified without a hop from the engine, which would cost as much as the server's whole part. The
//! engine still sends the heartbeats, and takes the wait over if the lane breaks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use rustc_hash::FxHashMap;

use crate::base::sync::Mutex;
use crate::native::Sink;
use crate::process::fork::ProcessLocal;
use crate::protocol::lane::LaneGroup;
use crate::protocol::{ENGINE, Signal};

/// The last listener number that was assigned. Numbers are unique across all clients and servers.
static LAST_LISTENER: AtomicU32 = AtomicU32::new(0);

/// The confirmed subscriptions of one client.
pub(super) struct Subscriptions {
    sink: Arc<dyn Sink>,
    confirmed: Mutex<FxHashMap<u32, LaneGroup>>,
}

/// One lane's subscription. Dropping it signals the engine to take over the waits that rely on it,
/// so drop it with no mutex held.
pub(super) struct Subscription {
    number: u32,
    is_confirmed: bool,
    of: ProcessLocal<Arc<Subscriptions>>,
    group: LaneGroup,
}

impl Subscriptions {
    pub(super) fn new(sink: Arc<dyn Sink>) -> Self {
        Self { sink, confirmed: Mutex::default() }
    }

    pub(super) fn has_listener(&self, listener: u32) -> bool {
        self.confirmed.lock().contains_key(&listener)
    }

    pub(super) fn begin(self: &Arc<Self>, group: LaneGroup) -> Subscription {
        let number = LAST_LISTENER.fetch_add(1, Ordering::Relaxed) + 1;
        Subscription { number, is_confirmed: false, of: ProcessLocal::new(self.clone()), group }
    }

    /// Reports the listeners of a group that has ended as lost.
    pub(super) fn forget(&self, group: LaneGroup) {
        let lost: Vec<_> = self.confirmed.lock().extract_if(|_, of| *of == group).collect();
        for (listener, _) in lost {
            self.sink.signal(Signal::ListenerLost(listener));
        }
    }
}

impl Subscription {
    pub(super) fn number(&self) -> u32 {
        self.number
    }

    pub(super) fn confirm(&mut self) {
        if let Some(all) = self.of.get() {
            self.is_confirmed = true;
            all.confirmed.lock().insert(self.number, self.group);
        }
    }

    /// The listener that claims may name: the engine's, until the server has confirmed this one.
    pub(super) fn listener(&self) -> u32 {
        if self.is_confirmed { self.number } else { ENGINE }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let Some(all) = self.of.get() else { return };
        // Remove before signalling, so that a claim registered after the signal finds the listener gone.
        let was_confirmed = all.confirmed.lock().remove(&self.number).is_some();
        if was_confirmed {
            all.sink.signal(Signal::ListenerLost(self.number));
        }
    }
}
