//! Keeps the connections that callers' event loops have to a server. The engine's own is elsewhere.

use std::sync::Arc;
use std::time::Duration;

use rustc_hash::FxHashMap;

use super::io::event_loop::LoopConnection;
use super::server::Server;
use crate::base::clock::Moment;
use crate::base::error::Error;
use crate::base::sync::{Mutex, MutexGuard};
use crate::process::engine;
use crate::process::event_loop::{Connection, EventLoop, Ready};

/// After a connection was opened for a loop, the next is opened this much later at the earliest,
/// so that a server that refuses us is not flooded; meanwhile the engine's connection serves.
const PAUSE: Duration = Duration::from_secs(1);

/// Connections of one client, by the loops' numbers.
#[derive(Debug, Default)]
pub(super) struct LoopConnections(Mutex<FxHashMap<u64, Known>>);

#[derive(Debug)]
struct Known {
    /// The loop's connection; `None` while it is being opened, or if that failed.
    connection: Option<Arc<LoopConnection>>,
    not_before: Moment,
}

impl Known {
    fn is_open(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.is_usable())
    }
}

impl LoopConnections {
    fn known(&self) -> MutexGuard<'_, FxHashMap<u64, Known>> {
        self.0.lock()
    }

    /// The loop's connection, if it is open; if not, it is opened in the background.
    pub(super) fn get(
        &self,
        server: &Arc<Server>,
        event_loop: &EventLoop,
    ) -> Option<Arc<LoopConnection>> {
        let id = event_loop.shared.id;
        if let Some(known) = self.known().get(&id) {
            if known.is_open() {
                return known.connection.clone();
            }
            if Moment::now() < known.not_before {
                return None;
            }
        }
        engine::spawn(self.open(server, event_loop));
        None
    }

    /// The loop's connection, if it is open.
    pub(super) fn known_to(&self, event_loop: &EventLoop) -> Option<Arc<LoopConnection>> {
        let known = self.known();
        let known = known.get(&event_loop.shared.id).filter(|known| known.is_open())?;
        known.connection.clone()
    }

    /// Opens a connection for the loop.
    pub(super) fn open(
        &self,
        server: &Arc<Server>,
        event_loop: &EventLoop,
    ) -> impl Future<Output = ()> + Send + 'static + use<> {
        let (server, shared) = (server.clone(), event_loop.shared.clone());
        let deadline = Moment::now() + server.connect_timeout;
        // No other connection is begun while this one may be under way.
        let opening = Known { connection: None, not_before: deadline.max(Moment::now() + PAUSE) };
        let mut known = self.known();
        // The entries of loops that have gone are removed when a new one comes.
        let now = Moment::now();
        let is_gone = |_: &u64, known: &mut Known| !known.is_open() && now >= known.not_before;
        let mut gone: Vec<_> = known.extract_if(is_gone).map(|(_, known)| known).collect();
        gone.extend(known.insert(shared.id, opening));
        drop(known);
        async move {
            // Dropped without the mutex: their requests fail, and a callback may ask for a
            // connection.
            drop(gone);
            if server.check_open().is_err() {
                return;
            }
            let open = || LoopConnection::open(&server, &shared, deadline);
            let connection = match server.on_primary(deadline, open).await {
                Ok(connection) => connection,
                Err(error) => {
                    tracing::debug!("an event loop has no connection of its own: {error}");
                    None
                }
            };
            let opened = Known { connection, not_before: Moment::now() + PAUSE };
            let mut known = server.loops.known();
            // A connection that another call opened meanwhile may be in use already.
            if !known.get(&shared.id).is_some_and(Known::is_open) {
                known.insert(shared.id, opened);
            }
            drop(known);
            if server.check_open().is_err() {
                server.loops.close_all(&Error::closed());
            }
        }
    }

    /// Takes a turn for each connection, in place of its loop. Returns whether answers are
    /// outstanding.
    pub(super) fn turn(&self) -> bool {
        let known: Vec<_> =
            self.known().values().filter_map(|known| known.connection.clone()).collect();
        for connection in &known {
            connection.turn(Ready { readable: true, writable: true, ended: false });
        }
        known.iter().any(|connection| connection.is_busy())
    }

    /// Removes the entry of a loop that is gone.
    pub(super) fn forget(&self, event_loop: u64) {
        let gone = self.known().remove(&event_loop);
        // Dropped without the mutex: a callback that is dropped with it may ask for a connection.
        drop(gone);
    }

    /// Closes all connections. Callers that wait for an answer get this error.
    pub(super) fn close_all(&self, why: &Error) {
        let known = std::mem::take(&mut *self.known());
        for connection in known.into_values().filter_map(|known| known.connection) {
            connection.close(why.clone());
        }
    }
}
