//! Opens connections to the primary that the Sentinels name, and closes them after a fail-over.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

use super::command::Command;
use super::introduction::Introduction;
use super::io::connect::connect;
use super::io::event_loop::Open;
use super::io::until;
use super::refusal;
use super::sentinel::{Primary, Sentinels};
use super::server::Server;
use super::wire::{Doubt, Wire};
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::process::engine;

const ANNOUNCED: &str = "check that the server runs; if its announced address can't be reached \
    from here (containers, NAT), or has no TLS, map it: ?announced=10.0.0.5:6379=localhost:7001";

/// What we know of the last fail-over.
#[derive(Debug, Default)]
pub(super) struct FailOvers {
    /// Notified at each fail-over.
    news: Notify,
    /// When we learned of the last fail-over; 0 if there was none.
    last: AtomicU64,
    /// Connections with a lower [`Server::trust`] lead to the server that was the primary before.
    trusted_since: AtomicU64,
}

impl FailOvers {
    /// Notes a fail-over. Connections with a lower trust lead to the server before it.
    pub(super) fn note(&self, trust: u64) {
        self.last.store(Moment::now().nanos(), Ordering::Relaxed);
        self.trusted_since.store(trust, Ordering::Relaxed);
        self.news.notify_waiters();
    }

    /// Whether a connection with this trust leads to a server that is not the primary any more.
    pub(super) fn is_behind(&self, trust: u64) -> bool {
        trust < self.trusted_since.load(Ordering::Relaxed)
    }

    /// Whether there was a fail-over since then.
    pub(super) fn was_since(&self, then: Moment) -> bool {
        let last = self.last.load(Ordering::Relaxed);
        last != 0 && last >= then.nanos()
    }
}

impl Server {
    pub(super) fn sentinels(&self) -> Option<&Sentinels> {
        self.sentinels.get()
    }

    /// Where the primary is; `None` if there are no Sentinels to ask.
    pub(super) async fn primary(&self, deadline: Moment) -> Result<Option<Primary>> {
        let Some(sentinels) = self.sentinels() else { return Ok(None) };
        sentinels.listen_to_all(&self.me);
        let (primary, moved) = sentinels.primary(deadline).await?;
        if moved {
            self.fail_over();
        }
        Ok(Some(primary))
    }

    /// Does something with the primary, and begins again if another server takes over meanwhile.
    pub(super) async fn on_primary<T, F: Future<Output = Result<T>> + Send>(
        &self,
        deadline: Moment,
        open: impl Fn() -> F + Send,
    ) -> Result<T> {
        loop {
            self.primary(deadline).await?;
            let moved = self.fail_overs.news.notified();
            tokio::select! {
                biased;
                opened = open() => return opened,
                () = moved => {}
            }
            if Moment::now() >= deadline {
                return Err(refusal::taken_over().not_done());
            }
        }
    }

    /// Connects, and begins to log in. Also returns the connection's [`trust`](Self::trust).
    pub(super) async fn begin(&self, deadline: Moment) -> Result<(Open, u64)> {
        let trust = self.trust();
        let primary = self.primary(deadline).await?;
        let login = self.login()?;
        let socket = match connect(&self.endpoint, primary.as_ref(), deadline).await {
            Ok(socket) => socket,
            Err(error) => {
                if let Some(sentinels) = self.sentinels() {
                    sentinels.doubt();
                }
                let is_announced =
                    (primary.is_some() || self.is_of_cluster()) && !self.has_answered();
                return Err(if is_announced { error.advise(ANNOUNCED) } else { error });
            }
        };
        let mut wire = Wire::new(&login, socket.round_trip, until(deadline));
        if self.endpoint.url.login.may_change() {
            wire.expect_new_password();
        }
        if primary.is_some() {
            wire.insist_on_primary();
        } else if self.is_of_cluster() {
            wire.expect_shard();
        }
        Ok((Open { socket, wire }, trust))
    }

    /// Looks whether the engine's connection leads to a server that was replaced: nobody knows that
    /// until the server is asked. It is called when a caller waits for the first time on a
    /// connection, and the engine's is to be notified, too.
    pub(super) fn look_whether_replaced(&self) {
        // Sentinels notify us of that, and so do the servers of a cluster.
        let is_told = self.sentinels().is_some() || self.is_of_cluster();
        let Some(server) = self.me.upgrade().filter(|_| !is_told) else { return };
        engine::spawn(async move {
            let (trust, deadline) = (server.trust(), Moment::now() + server.connect_timeout);
            let Ok(connection) = server.engine_connection(deadline).await else { return };
            let said = connection.command(&Command::new("HELLO"), deadline).await;
            if said.is_ok_and(|said| Introduction::read(&said).role == Some("replica")) {
                server.note_doubt(trust, (Doubt::AnotherServer, refusal::taken_over()));
            }
        });
    }

    /// Notes that this server has just taken over from another one.
    pub(super) fn note_take_over(&self) {
        self.fail_overs.note(0);
    }

    /// Closes the connections, as another server has taken over as the primary. What the old one
    /// says does not count any more, though it may go on for a while as if nothing had happened.
    pub(super) fn fail_over(&self) {
        tracing::info!("another server took over as the primary of {}", self.endpoint);
        self.note_replaced();
    }
}
