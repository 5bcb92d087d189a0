//! Has the engine notified of grants: by messages between the answers (RESP3), or, if the server
//! speaks only RESP2, by messages on a second connection.

use std::collections::VecDeque;
use std::sync::Arc;

use super::command::Command;
use super::io::event_loop::LoopConnection;
use super::protocol::{PushMode, channel};
use super::resp::Reply;
use super::server::Server;
use super::slots;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::sync::Mutex;
use crate::process::event_loop::SharedLoop;
use crate::process::runtimes;

/// How many slots are watched at most. Waiters in another slot notice at their next heartbeat.
const WATCHED: usize = 100;

/// Finds out whether a script can send messages to this client.
const HEARS: &str = include_str!("lua/hears.lua");
/// Hash tags whose slots are far apart. If several servers have equal parts of the slots, no server
/// has both.
const FAR_APART: [&str; 2] = ["2", "0"];

/// The engine's connection, with the one on which its messages come.
#[derive(Clone, Debug)]
pub(super) struct EngineConnection {
    pub(super) requests: Arc<LoopConnection>,
    /// The connection for messages, if they don't come on the other one.
    messages: Option<Arc<LoopConnection>>,
    pub(super) mode: PushMode,
    /// The channels by which slots of a cluster are watched, the last one last.
    watched: Arc<Mutex<VecDeque<String>>>,
}

impl EngineConnection {
    /// Opens the engine's connection, and finds out whether messages arrive. All that takes one
    /// round trip besides opening the socket. Call it on the engine. `again` if there was a
    /// connection before: then a missing permission for messages is no reason to lose the leases.
    pub(super) async fn open(server: &Arc<Server>, again: bool, deadline: Moment) -> Result<Self> {
        let event_loop = runtimes::here().ok_or_else(|| {
            Error::unavailable("this process has no descriptor left for a connection")
        })?;
        if server.speaker.mode == PushMode::None {
            return Ok(Self::over(server, open(server, &event_loop.shared, deadline).await?));
        }
        if server.has_messages() {
            let opened = Self::over(server, open(server, &event_loop.shared, deadline).await?);
            let requests = opened.requests.clone();
            let listening = match opened.listen(server, deadline).await {
                Err(error)
                    if again && error.kind() == ErrorKind::Denied && requests.is_usable() =>
                {
                    tracing::warn!(
                        "no messages come from {}, so waiters poll: {error}",
                        server.endpoint
                    );
                    Ok(Self { mode: PushMode::None, ..Self::over(server, requests) })
                }
                listening => listening,
            };
            // If the server has refused RESP3, this connection is of no use any more.
            if server.has_messages() {
                return listening;
            }
        }
        let opened = Self::over(server, open(server, &event_loop.shared, deadline).await?);
        opened.listen_apart(server, &event_loop.shared, deadline).await
    }

    fn over(server: &Server, requests: Arc<LoopConnection>) -> Self {
        let watched = Arc::default();
        Self { requests, messages: None, mode: server.speaker.mode, watched }
    }

    async fn listen(self, server: &Arc<Server>, deadline: Moment) -> Result<Self> {
        let (listener, speaker) = (server.engines_listener(), &server.speaker);
        let listening = self.requests.listen(listener, false, speaker, deadline);
        let heard = self.is_heard(server, deadline);
        let (listening, heard) = tokio::join!(listening, heard);
        // This answer comes first, as it says why the connection is closed, if it is.
        let heard = heard?;
        let heard = understood(listening)?.is_some() && heard;
        Ok(self.with_mode(server, heard))
    }

    /// Listens by a second connection that is for messages alone.
    async fn listen_apart(
        mut self,
        server: &Arc<Server>,
        event_loop: &Arc<SharedLoop>,
        deadline: Moment,
    ) -> Result<Self> {
        let messages = open(server, event_loop, deadline).await?;
        let (listener, speaker) = (server.engines_listener(), &server.speaker);
        let listening = messages.listen(listener, true, speaker, deadline).await;
        if understood(listening)?.is_none() {
            return Ok(self.with_mode(server, false));
        }
        self.messages = Some(messages);
        let heard = self.is_heard(server, deadline).await?;
        Ok(self.with_mode(server, heard))
    }

    /// Finds out by a try whether messages arrive: behind some proxies they do not. A user without
    /// the permission to publish, or to ask for listeners, gets that error here, as the scripts
    /// would ignore it.
    async fn is_heard(&self, server: &Server, deadline: Moment) -> Result<bool> {
        let (channel, messages) = (channel(&server.speaker.client), server.speaker.messages());
        let mut publish = Command::new(messages.publish);
        publish.arg(&channel).arg("T");
        let mut listeners = Command::new("PUBSUB");
        listeners.arg(messages.count).arg(&channel);
        let published = self.requests.command(&publish, deadline);
        let counted = self.requests.command(&listeners, deadline);
        // All requests are sent before we wait for the first answer.
        let by_scripts: Vec<_> =
            server.far_keys().iter().map(|key| self.by_script(server, key, deadline)).collect();
        let (published, counted) = tokio::join!(published, counted);
        let (published, counted) = (understood(published)?, understood(counted)?);
        let mut heard = matches!(published, Some(Reply::Int(1..))) && counted.is_some();
        for by_script in by_scripts {
            // An error of this script says nothing of the scripts for locks.
            heard &= by_script.await.ok() != Some(Reply::Int(0));
        }
        Ok(heard)
    }

    /// Has a script send a message that is for this key's server.
    fn by_script(
        &self,
        server: &Server,
        key: &str,
        deadline: Moment,
    ) -> impl Future<Output = Result<Reply>> + Send + use<> {
        let messages = server.speaker.messages();
        let mut script = Command::new("EVAL");
        script.arg(HEARS).arg("1").arg(key).arg(messages.count).arg(messages.publish);
        script.arg(channel(&server.speaker.client));
        self.requests.command(&script, deadline)
    }

    fn with_mode(self, server: &Server, heard: bool) -> Self {
        // A connection that broke meanwhile says nothing about the server; it is replaced soon.
        if !heard && self.requests.is_usable() {
            tracing::warn!(
                "{} does not deliver messages, so the first waiter of each queue polls",
                server.endpoint
            );
        }
        Self { mode: if heard { self.mode } else { PushMode::None }, ..self }
    }

    /// Has the server notify us when the slot of this key goes to another server: waiters for its
    /// lock would get no more messages from this one.
    pub(super) fn watch_slot_of(&self, key: &str, deadline: Moment) {
        if self.mode != PushMode::ShardChannel {
            return;
        }
        let channel = slots::channel_beside(key);
        let mut watched = self.watched.lock();
        if watched.contains(&channel) {
            return;
        }
        let dropped = if watched.len() >= WATCHED { watched.pop_front() } else { None };
        watched.push_back(channel.clone());
        drop(watched);
        self.messages.as_ref().unwrap_or(&self.requests).watch_slot(&channel, dropped, deadline);
    }

    /// Forgets which slots are watched, as one has gone to another server and may come back.
    pub(super) fn forget_watched(&self) {
        self.watched.lock().clear();
    }

    /// Whether both connections may be used for new requests.
    pub(super) fn is_usable(&self) -> bool {
        self.requests.is_usable()
            && self.messages.as_ref().is_none_or(|messages| messages.is_usable())
    }

    /// Ends both connections, as one of them is not usable. Callers that wait for an answer get
    /// the cause.
    pub(super) fn give_up(&self) {
        let both = || std::iter::once(&self.requests).chain(&self.messages);
        let why = both().find_map(|connection| connection.why_unusable());
        let why = why.unwrap_or_else(super::wire::unexpected_answer);
        both().for_each(|connection| connection.give_way(why.clone()));
    }

    /// Closes both connections. Callers that wait for an answer get this error.
    pub(super) fn close(&self, why: &Error) {
        self.requests.close(why.clone());
        if let Some(messages) = &self.messages {
            messages.close(why.clone());
        }
    }
}

impl Server {
    /// Keys that may be on other servers than our channel, if one address stands for several
    /// servers.
    fn far_keys(&self) -> Vec<String> {
        let tags = if self.speaker.mode == PushMode::ShardChannel {
            let topology = self.topology.upgrade();
            let cluster = topology.as_ref().and_then(|topology| topology.cluster());
            cluster.and_then(|cluster| cluster.another_tag(self)).into_iter().collect()
        } else {
            FAR_APART.map(str::to_owned).to_vec()
        };
        tags.iter().map(|tag| format!("{}fl:c:{{{tag}}}", self.speaker.prefix())).collect()
    }
}

async fn open(
    server: &Arc<Server>,
    event_loop: &Arc<SharedLoop>,
    deadline: Moment,
) -> Result<Arc<LoopConnection>> {
    let opened = LoopConnection::open(server, event_loop, deadline).await?;
    opened.ok_or_else(|| Error::unavailable("the connection could not be opened"))
}

/// The answer to a command; `None` if the server, or a proxy before it, does not know the command.
fn understood<T>(answer: Result<T>) -> Result<Option<T>> {
    match answer {
        Ok(answer) => Ok(Some(answer)),
        Err(error) if error.kind() == ErrorKind::Backend => Ok(None),
        Err(error) => Err(error),
    }
}
