//! Asks a server whether it may evict locks.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::command::Command;
use super::eviction::{warn_of, warn_of_hazard};
use super::io::event_loop::LoopConnection;
use super::server::Server;
use crate::base::clock::Moment;
use crate::process::engine;

impl Server {
    /// Warns if the server may evict locks, or grant one twice. Only the first call asks the server.
    pub(super) fn look_for_eviction(self: &Arc<Self>, connection: &Arc<LoopConnection>) {
        if self.is_eviction_known.swap(true, Ordering::Relaxed) {
            return;
        }
        let (server, connection) = (self.clone(), connection.clone());
        engine::spawn(async move {
            let deadline = Moment::now() + server.connect_timeout;
            let mut info = Command::new("INFO");
            // Without the permission to ask, there is no warning.
            let Ok(said) = connection.command(&info, deadline).await else { return };
            if said.text().is_some_and(|info| warn_of(&server.endpoint, info))
                && let Ok(said) = connection.command(info.arg("crdt"), deadline).await
            {
                warn_of_hazard(&server.endpoint, said.text().unwrap_or_default());
            }
        });
    }
}
