//! Keeps connections of callers that block while nobody uses them. It also sends releases that
//! nobody waits for, of leases that were dropped. Each goes out on the connection that the caller's
//! next request will take, and so before it. The next user finds the answer in front of its own. If
//! none comes soon, the engine reads it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::io::blocking::BlockingConnection;
use super::server::Server;
use crate::backend::{Claim, Done, Released};
use crate::base::clock::Moment;
use crate::base::sync::{Mutex, MutexGuard};
use crate::process::engine;
use crate::process::event_loop::EventLoop;
use crate::process::runtimes;

/// How many idle connections are kept.
const MOST: usize = 64;
/// The pause before the engine looks for answers that no user has read.
const LOOK: Duration = Duration::from_millis(5);

/// The idle connections, the one that was used last at the end.
#[derive(Debug, Default)]
pub(super) struct IdleConnections {
    connections: Mutex<Vec<BlockingConnection>>,
    /// Whether the engine is about to look for answers that nobody waits for.
    is_looked_at: AtomicBool,
}

impl IdleConnections {
    fn connections(&self) -> MutexGuard<'_, Vec<BlockingConnection>> {
        self.connections.lock()
    }

    pub(super) fn take(&self) -> Option<BlockingConnection> {
        self.connections().pop()
    }

    pub(super) fn put(&self, connection: BlockingConnection) {
        let mut connections = self.connections();
        if connections.len() < MOST {
            connections.push(connection);
        } else {
            // Dropped without the mutex: callbacks that are dropped with the connection may want
            // another one.
            drop(connections);
            drop(connection);
        }
    }

    pub(super) fn close_all(&self) {
        let connections = std::mem::take(&mut *self.connections());
        drop(connections);
    }
}

impl Server {
    /// Sends a release as [`Backend::send_release`](crate::backend::Backend::send_release).
    pub(super) fn send_release(
        self: &Arc<Self>,
        event_loop: Option<&EventLoop>,
        claim: &Claim,
        deadline: Moment,
        done: Done<Released>,
    ) -> Option<Done<Released>> {
        // If the server did not know the script's hash, our second try would come behind the
        // caller's next request. The call is made only if there is a connection, as the text counts
        // as sent from then on.
        let call = || self.with_text_once(self.speaker.release(claim));
        if event_loop.is_some() || tokio::runtime::Handle::try_current().is_ok() {
            let connection = match event_loop {
                Some(event_loop) => self.loops.known_to(event_loop),
                None => runtimes::known_here().and_then(|known| self.loops.known_to(&known)),
            };
            let Some(connection) = connection else { return Some(done) };
            connection.release_now(call(), deadline, done);
            return None;
        }
        let Some(mut connection) = self.idle.take() else { return Some(done) };
        if connection.is_ended() {
            // A release that is lost with its connection may have reached the server. If the server
            // has forgotten the lease, nobody would hear of that.
            self.idle.close_all();
            return Some(done);
        }
        // If it fails the release is repeated, as its answer is lost.
        connection.send_release(call(), deadline, done);
        self.idle.put(connection);
        self.have_answers_read();
        None
    }

    /// Has the engine read the answers that are outstanding on idle connections.
    pub(super) fn have_answers_read(&self) {
        if !self.idle.is_looked_at.swap(true, Ordering::AcqRel)
            && let Some(me) = self.me.upgrade()
        {
            engine::spawn(me.look_for_answers());
        }
    }

    async fn look_for_answers(self: Arc<Self>) {
        loop {
            tokio::time::sleep(LOOK).await;
            // Cleared first: from here on, a sender begins another look, unless this one goes on.
            self.idle.is_looked_at.store(false, Ordering::Release);
            let mut events = Vec::new();
            let mut broken = Vec::new();
            let mut outstanding = false;
            {
                let mut connections = self.idle.connections();
                for at in (0..connections.len()).rev() {
                    if !connections[at].is_busy() {
                        continue;
                    }
                    events.extend(connections[at].read_what_came(&self));
                    if connections[at].is_usable(&self) {
                        outstanding |= connections[at].is_busy();
                    } else {
                        broken.push(connections.swap_remove(at));
                    }
                }
            }
            // Passed on without the mutex: callbacks may want a connection.
            drop(broken);
            for event in events {
                self.tell(event);
            }
            if !outstanding || self.idle.is_looked_at.swap(true, Ordering::AcqRel) {
                return;
            }
        }
    }
}
