//! Keeps this client's connections to one Redis: opens them, keeps them for the next request, finds
//! out that they are dead, and closes them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use tokio::sync::watch;

use super::answers::Exchange;
use super::command::Command;
use super::idle::IdleConnections;
use super::io::blocking::{BlockingConnection, Failure};
use super::io::connect::Endpoint;
use super::io::event_loop::LoopConnection;
use super::io::socket::Socket;
use super::listeners::{Listener, Listeners};
use super::loops::LoopConnections;
use super::messages::EngineConnection;
use super::primary::FailOvers;
use super::protocol::{Call, PushMode, Speaker};
use super::purpose::Purpose;
use super::refusal::taken_over;
use super::replicas::ReplicatingConnections;
use super::sentinel::Sentinels;
use super::topology::Topology;
use super::wire::{Doubt, Event, Wire, broken};
use crate::backend::withdrawal::Withdrawal;
use crate::backend::withdrawing;
use crate::backend::{Boxed, Claim, Interrupt, Scope, Signal, SignalSink};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::sync::{Mutex, MutexGuard};
use crate::base::tls::handshake::silent_or_unreachable;
use crate::base::url::Address;
use crate::process::engine;
use crate::process::under_way::{Count, Counts, UnderWay};

/// How often a retired socket checks whether it has been replaced.
const RETIRED_CHECK: Duration = Duration::from_millis(250);

/// What all servers of a client have in common.
#[derive(Clone)]
pub(super) struct Common {
    /// The id that names the client to the servers.
    pub(super) client: String,
    pub(super) prefix: String,
    pub(super) connect_timeout: Duration,
    pub(super) sink: SignalSink,
    pub(super) topology: Weak<Topology>,
}

/// The place of a server in its cluster.
pub(super) struct Shard {
    /// The server's number in the cluster, from 1 on.
    pub(super) number: u32,
    /// A hash tag whose slot the server has, if it has any.
    pub(super) tag: Option<String>,
}

/// One Redis, as one client sees it.
pub(crate) struct Server {
    pub(super) me: Weak<Self>,
    pub(super) topology: Weak<Topology>,
    /// The server's number in its cluster; 0 if it belongs to none.
    pub(super) number: u32,
    pub(super) endpoint: Arc<Endpoint>,
    /// The Sentinels that know where the server is, if the URL does not say it.
    pub(super) sentinels: OnceLock<Sentinels>,
    pub(super) fail_overs: FailOvers,
    pub(super) connect_timeout: Duration,
    pub(super) speaker: Arc<Speaker>,
    pub(super) sink: SignalSink,
    listeners: Listeners,
    /// The engine's connection, if it is open, and whether it ever was.
    engine: Mutex<Engine>,
    pub(super) idle: IdleConnections,
    pub(super) loops: LoopConnections,
    /// Whether the server has said that it is of the kind that we expect.
    is_known: AtomicBool,
    pub(super) is_eviction_known: AtomicBool,
    /// Whether a task looks for the server that takes this one's place in a cluster.
    pub(super) awaits_heir: AtomicBool,
    /// When the server last answered, in ns.
    used_at: AtomicU64,
    /// Whether the engine polls, as no messages arrive: that was so on its last connection.
    polls: AtomicBool,
    /// Whether to speak only RESP2.
    resp2: AtomicBool,
    /// Grows when the open connections are not to be relied on any more: see
    /// [`trust`](Self::trust).
    trust: AtomicU64,
    /// When `Signal::Suspect` was last sent because a connection was doubted, in ns.
    doubted_at: AtomicU64,
    /// Why the trust grew last, and the error for the requests that this cuts off.
    last_doubt: Mutex<Option<(Doubt, Error)>>,
    closed: AtomicBool,
    jitter: AtomicU64,
    pub(super) replicating: ReplicatingConnections,
    /// The withdrawals that the server has not answered yet.
    pub(super) withdrawing: Count,
    /// Whether each lease needs a request of its own to be renewed there.
    pub(super) renews_apart: AtomicBool,
    /// The scripts whose text was sent, a bit for each ([`Call::script_bit`]).
    known_scripts: AtomicU64,
}

#[derive(Debug, Default)]
struct Engine {
    current: Option<EngineConnection>,
    /// The outcome of a connection that is being opened: one for all callers that want it.
    opening: Option<watch::Receiver<Option<Result<EngineConnection>>>>,
    was_open: bool,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server").field("endpoint", &self.endpoint).finish_non_exhaustive()
    }
}

impl Counts for Server {
    fn count(&self) -> &Count {
        &self.withdrawing
    }
}

impl Server {
    pub(super) fn new(
        me: &Weak<Self>,
        endpoint: Arc<Endpoint>,
        common: &Common,
        shard: Option<Shard>,
    ) -> Self {
        let Common { client, prefix, connect_timeout, sink, topology } = common.clone();
        let sentinels = OnceLock::new();
        if endpoint.url.sentinel.is_some() {
            let _ = sentinels.set(Sentinels::new(endpoint.clone()));
        }
        let (number, client, mode) = match shard {
            Some(Shard { number, tag: Some(tag) }) => {
                (number, format!("{client}{{{tag}}}"), PushMode::ShardChannel)
            }
            Some(Shard { number, tag: None }) => (number, client, PushMode::None),
            None => (0, client, PushMode::Channel),
        };
        Self {
            me: me.clone(),
            topology,
            number,
            sentinels,
            fail_overs: FailOvers::default(),
            resp2: AtomicBool::new(endpoint.url.resp2),
            endpoint,
            connect_timeout,
            speaker: Arc::new(Speaker { mode, ..Speaker::new(client, prefix) }),
            listeners: Listeners::new(number, sink.clone()),
            sink,
            engine: Mutex::default(),
            idle: IdleConnections::default(),
            loops: LoopConnections::default(),
            is_known: AtomicBool::new(false),
            is_eviction_known: AtomicBool::new(false),
            awaits_heir: AtomicBool::new(false),
            used_at: AtomicU64::new(Moment::now().nanos()),
            polls: AtomicBool::new(false),
            trust: AtomicU64::new(1),
            closed: AtomicBool::new(false),
            jitter: AtomicU64::new(0),
            replicating: ReplicatingConnections::default(),
            withdrawing: Count::default(),
            renews_apart: AtomicBool::new(false),
            known_scripts: AtomicU64::new(0),
            doubted_at: AtomicU64::new(0),
            last_doubt: Mutex::default(),
        }
    }

    /// Whether it is one of several servers that each have a part of the locks.
    pub(super) fn is_of_cluster(&self) -> bool {
        self.number != 0
    }

    pub(super) fn check_open(&self) -> Result<()> {
        if self.closed.load(Ordering::Acquire) { Err(Error::closed()) } else { Ok(()) }
    }

    /// Closes every connection for good, for a client that is being closed.
    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.close_connections(&Error::closed());
        if let Some(sentinels) = self.sentinels() {
            sentinels.close();
        }
    }

    /// Closes every connection that is open now. Callers that wait for an answer get this error.
    fn close_connections(&self, why: &Error) {
        let current = self.engine().current.take();
        if let Some(current) = current {
            current.close(why);
        }
        self.idle.close_all();
        self.replicating.close_all();
        self.loops.close_all(why);
    }
}

impl Server {
    /// The call as it is to be sent. The first time it has the script's text, as to ask whether the
    /// server knows the hash would cost a round trip.
    pub(super) fn with_text_once(&self, mut call: Call) -> Call {
        let bit = call.script_bit();
        // A look is cheaper than a change.
        if self.known_scripts.load(Ordering::Relaxed) & bit == 0 {
            self.known_scripts.fetch_or(bit, Ordering::Relaxed);
            call.command = call.with_source();
        }
        call
    }
}

/// How a connection begins, and when it is not relied on any more.
impl Server {
    /// The commands with which a connection begins: login and database, and between them, for a
    /// server that we don't know yet, the question what it is.
    pub(super) fn login(&self) -> Result<Vec<Command>> {
        let url = &self.endpoint.url;
        // The answer also tells a replica from a primary.
        let has_sentinels = self.sentinels().is_some();
        let asked = has_sentinels || !self.is_known.load(Ordering::Relaxed);
        let by_hello = has_sentinels || self.has_messages();
        Ok(url.first_commands(url.login.command()?, asked, by_hello))
    }

    /// Notes that the server has answered a connection's login, and so is of the expected kind.
    pub(super) fn note_login(&self) {
        self.is_known.store(true, Ordering::Relaxed);
    }

    /// Whether messages may come between answers.
    pub(super) fn has_messages(&self) -> bool {
        !self.resp2.load(Ordering::Relaxed)
    }

    /// A number that each connection remembers. While it stays the same, the connection is relied
    /// on.
    pub(super) fn trust(&self) -> u64 {
        self.trust.load(Ordering::Relaxed)
    }

    /// Closes every connection, because another server has taken over the locks of this one.
    pub(super) fn note_replaced(&self) {
        let trust = self.trust.fetch_add(1, Ordering::Relaxed) + 1;
        self.fail_overs.note(trust);
        self.close_connections(&taken_over());
        self.listeners.forget_others();
        (self.sink)(Signal::Suspect(Scope::Server(self.number)));
        // In a cluster, the map says which servers have the locks now, and `Cluster` does this.
        if let Some(topology) = self.topology.upgrade().filter(|_| !self.is_of_cluster()) {
            topology.release_again();
        }
    }

    /// Has all connections with this trust replaced, as one was found to be of no use. The others
    /// may lead to the same dead end, and each would cost its user a time-out. New ones are opened
    /// by the server's name, which may lead to another server by now.
    pub(super) fn note_doubt(&self, trust: u64, (doubt, cause): (Doubt, Error)) {
        if doubt == Doubt::NoMessages {
            self.resp2.store(true, Ordering::Relaxed);
            return;
        }
        if doubt == Doubt::Sentinel {
            self.sentinels.get_or_init(|| Sentinels::new(self.endpoint.clone()));
            return;
        }
        if let Some(sentinels) = self.sentinels() {
            sentinels.doubt();
        }
        // Locked first, so that a thread that sees the new trust also finds its cause.
        let mut last_doubt = self.last_doubt.lock();
        let next =
            self.trust.compare_exchange(trust, trust + 1, Ordering::Relaxed, Ordering::Relaxed);
        if next.is_ok() {
            *last_doubt = Some((doubt, cause));
            drop(last_doubt);
            tracing::debug!("connections to {} are opened again: {doubt:?}", self.endpoint);
            self.is_known.store(false, Ordering::Relaxed);
            self.idle.close_all();
            self.listen_anew();
            // Waiters and holders must not notice it only at the next heartbeat. This is sent once
            // a second at most: a server that still loads is asked often enough.
            let now = Moment::now();
            let last = Moment::from_nanos(self.doubted_at.swap(now.nanos(), Ordering::Relaxed));
            if now.since(last) >= Duration::from_secs(1) {
                (self.sink)(Signal::Suspect(Scope::Server(self.number)));
            }
        }
    }

    /// Why connections with this trust are replaced; `None` if they are not, or the client closes.
    pub(super) fn doubt_of(&self, trust: u64) -> Option<(Doubt, Error)> {
        let is_replaced = trust != self.trust() && self.check_open().is_ok();
        is_replaced.then(|| self.last_doubt.lock().clone()).flatten()
    }

    /// Keeps a subscribed socket open until the engine has a new connection, and waiters have had
    /// a moment to move there: see [`Doubt::keeps_subscription`].
    pub(super) fn retire(&self, socket: Socket) {
        let (server, end) = (self.me.clone(), Moment::now() + Doubt::RETIRED);
        engine::spawn(async move {
            let mut is_replaced = false;
            while Moment::now() < end {
                tokio::time::sleep(RETIRED_CHECK).await;
                match server.upgrade().filter(|server| server.check_open().is_ok()) {
                    Some(server) if !is_replaced => {
                        is_replaced = server.open_connection().is_some();
                    }
                    _ => break,
                }
            }
            drop(socket);
        });
    }

    /// Opens the engine's connection again, if it was open, so that new waiters are notified by the
    /// server that has the locks.
    fn listen_anew(&self) {
        self.listeners.doubt_engine();
        let was_open = self.engine().current.is_some();
        let Some(me) = self.me.upgrade().filter(|_| was_open) else { return };
        engine::spawn(async move {
            let opened = me.engine_connection(Moment::now() + me.connect_timeout).await;
            if let Err(error) = opened {
                tracing::debug!(
                    "the connection could not be opened, and is tried again when needed: {error}"
                );
            }
        });
    }

    /// Why a connection broke.
    pub(super) fn why_broken<T>(&self, error: &std::io::Error, wire: &Wire<T>) -> Error {
        if let Some(refusal) = wire.refusal() {
            return refusal.clone();
        }
        if let Some(denied) = self.endpoint.tls.as_ref().and_then(|tls| tls.denied(error)) {
            return denied;
        }
        let plain = matches!(self.endpoint.url.address, Address::Tcp { tls: false, .. });
        if !plain || wire.was_answered() {
            return broken(error);
        }
        Error::new(
            ErrorKind::Unavailable,
            format!("{} closed the connection before it answered: {error}", self.endpoint),
            "check that the server runs, and that this is not its TLS port, which needs rediss://",
        )
        .maybe_done()
    }
}

/// How the engine's connection is opened, and what its messages lead to.
impl Server {
    fn engine(&self) -> MutexGuard<'_, Engine> {
        self.engine.lock()
    }

    /// Whether the engine is notified of grants, or polls for them.
    pub(super) fn is_listening(&self) -> bool {
        self.listeners.engine_listens()
            || self.engine().current.as_ref().is_some_and(EngineConnection::is_usable)
    }

    /// The engine's connection, opened if it is not. Opening may take longer than a caller has
    /// time: then the next caller finds it open.
    pub(super) async fn engine_connection(
        self: &Arc<Self>,
        deadline: Moment,
    ) -> Result<Arc<LoopConnection>> {
        let mut had_begun = false;
        match self.opened(deadline, &mut had_begun).await {
            // The connection that broke was begun before this call. That says nothing of the server
            // as it is now.
            Err(error) if had_begun && error.is_retryable() && Moment::now() < deadline => {
                self.opened(deadline, &mut had_begun).await
            }
            opened => opened,
        }
    }

    /// Opens the engine's connection, or waits for the one that is being opened: it `had_begun`
    /// then.
    async fn opened(
        self: &Arc<Self>,
        deadline: Moment,
        had_begun: &mut bool,
    ) -> Result<Arc<LoopConnection>> {
        self.check_open()?;
        let mut opening = {
            let mut engine = self.engine();
            if let Some(current) = engine.current.as_ref().filter(|current| current.is_usable()) {
                return Ok(current.requests.clone());
            }
            if let Some(opening) = &engine.opening {
                *had_begun = true;
                opening.clone()
            } else {
                let (send, opening) = watch::channel(None);
                engine.opening = Some(opening.clone());
                let server = self.clone();
                engine::spawn(async move {
                    send.send_replace(Some(server.open_engine().await));
                });
                opening
            }
        };
        // Opening ends by the same time as a rule, and its error says more.
        let deadline = deadline + Duration::from_millis(20);
        let opened =
            tokio::time::timeout_at(deadline.for_timer(), opening.wait_for(Option::is_some));
        match opened.await {
            Ok(Ok(opened)) => match &*opened {
                Some(Ok(connection)) => Ok(connection.requests.clone()),
                Some(Err(error)) => Err(error.clone().not_done()),
                None => Err(Error::unavailable("the connection was not opened")),
            },
            Ok(Err(_)) => {
                // The task that opened it is gone, so the next caller begins again.
                self.engine().opening = None;
                Err(Error::unavailable("the connection was not opened"))
            }
            Err(_) if self.endpoint.tls.is_some() => Err(silent_or_unreachable("the server")),
            Err(_) => Err(Error::unavailable("the server did not accept the connection in time")),
        }
    }

    async fn open_engine(self: &Arc<Self>) -> Result<EngineConnection> {
        let (broken, again) = {
            let mut engine = self.engine();
            (engine.current.take(), engine.was_open)
        };
        if let Some(broken) = broken {
            broken.give_up();
        }
        let deadline = Moment::now() + self.connect_timeout;
        let open = || self.on_primary(deadline, || EngineConnection::open(self, again, deadline));
        let asked_sentinels = self.sentinels().is_some();
        let opened = match open().await {
            // The same cause may have cut the last connection and this one. Or the server was a
            // Sentinel, which is asked now.
            Err(error)
                if error.is_retryable()
                    && (again || asked_sentinels != self.sentinels().is_some()) =>
            {
                open().await
            }
            opened => opened,
        };
        let opened = opened.and_then(|opened| self.check_open().map(|()| opened));
        let mut engine = self.engine();
        engine.opening = None;
        let mut begins_to_poll = false;
        if let Ok(opened) = &opened {
            let polls = opened.mode == PushMode::None;
            begins_to_poll = !self.polls.swap(polls, Ordering::Relaxed) && polls;
            engine.current = Some(opened.clone());
            engine.was_open = true;
        }
        drop(engine);
        if let Ok(opened) = &opened {
            self.look_for_eviction(&opened.requests);
        }
        if again && opened.is_ok() {
            (self.sink)(Signal::Reconnected);
            // Messages between the two subscriptions went to the old connection. And the server may
            // have forgotten everything, or be another one.
            (self.sink)(Signal::Suspect(Scope::Server(self.number)));
        } else if begins_to_poll {
            // A caller that began to wait before we knew that would wait for a message.
            (self.sink)(Signal::Look(Scope::Server(self.number)));
        }
        opened
    }

    /// How the engine is notified of grants.
    pub(super) fn mode(&self) -> PushMode {
        if self.polls.load(Ordering::Relaxed) { PushMode::None } else { self.speaker.mode }
    }

    /// The engine's connection, if it is open.
    pub(super) fn open_connection(&self) -> Option<EngineConnection> {
        self.engine().current.clone().filter(EngineConnection::is_usable)
    }

    pub(super) fn engines_listener(&self) -> Listener {
        self.listeners.of_engine()
    }

    /// A listener for a caller's connection on which a caller has to wait; `None` if it would be of
    /// no use, or there are enough.
    pub(super) fn another_listener(&self) -> Option<Listener> {
        let told = self.has_messages() && self.mode() != PushMode::None;
        let another = (told && self.is_listening()).then(|| self.listeners.another()).flatten();
        if another.is_some() {
            self.look_whether_replaced();
        }
        another
    }

    /// Whether the listener with this number is notified of grants.
    pub(super) fn hears(&self, listener: u32) -> bool {
        self.listeners.hears(listener)
    }

    /// Reads a message; `None` if it is not for this client.
    pub(super) fn understand(&self, message: &[u8]) -> Option<Signal> {
        let message = self.speaker.read_message(message)?;
        if message.others_may_enter {
            self.admit_others(&message.signal);
        }
        Some(message.signal)
    }

    /// Grants a lock to waiters that may hold it beside its new holder.
    fn admit_others(&self, granted: &Signal) {
        let Signal::Granted { name, .. } = granted else { return };
        let Some(topology) = self.topology.upgrade() else { return };
        let (name, deadline) = (name.clone(), Moment::now() + self.connect_timeout);
        engine::spawn(async move {
            let admit = |server: &Server, _| server.speaker.admit(&name);
            if let Err(error) = topology.call(&name, deadline, admit).await {
                tracing::debug!(
                    "others that may hold the lock, too, were not notified, and poll: {error}"
                );
            }
        });
    }

    /// Passes on what has come. Call it without any mutex, as the receiver may send another
    /// request. Returns whether a caller has to wait now that relies on the engine to be notified
    /// of a grant.
    pub(super) fn tell(&self, event: Event<Purpose>) -> bool {
        match event {
            Event::Answer(purpose, answer) => return purpose.answered(answer),
            Event::Message(message) => {
                if let Some(signal) = self.understand(&message) {
                    (self.sink)(signal);
                }
            }
            Event::SlotMoved => self.note_moved_slot(),
            Event::Subscribed | Event::NotSubscribed(_) => {}
        }
        false
    }
}

/// The connections of callers that block.
impl Server {
    /// A connection that is open, or a new one.
    pub(super) fn blocking_connection(
        self: &Arc<Self>,
        deadline: Moment,
        interrupt: Interrupt<'_>,
    ) -> std::result::Result<BlockingConnection, Failure> {
        self.check_open()?;
        if let Some(connection) = self.idle.take() {
            return Ok(connection);
        }
        let asked_sentinels = self.sentinels().is_some();
        match BlockingConnection::open(self, deadline, interrupt) {
            // The server was a Sentinel, which is asked now where the primary is.
            Err(Failure::Error(_)) if asked_sentinels != self.sentinels().is_some() => {
                BlockingConnection::open(self, deadline, interrupt)
            }
            opened => opened,
        }
    }

    /// Keeps a connection for the next caller, if it is still of use.
    pub(super) fn put_back(&self, connection: BlockingConnection) {
        if let Some((trust, doubt)) = connection.doubt() {
            self.note_doubt(trust, doubt);
        }
        if !connection.is_usable(self) {
            // The other idle connections are broken, too, as a rule: the server closes them, or has
            // restarted. The next caller gets a new one.
            self.idle.close_all();
        } else if self.check_open().is_ok() {
            // A release that had to be sent again is answered after the caller's own request.
            let is_busy = connection.is_busy();
            self.idle.put(connection);
            if is_busy {
                self.have_answers_read();
            }
        }
    }
}

impl Server {
    /// What has to be known to read the answer to a request that was sent at this moment.
    pub(super) fn exchange(&self, sent: Moment) -> Exchange {
        // Steps of the golden ratio are spread evenly, and need no random generator.
        let step = self.jitter.fetch_add(1, Ordering::Relaxed) ^ sent.nanos();
        let jitter = (f64::from(u32::try_from(step & 0xFFFF).unwrap_or(0)) * 0.618_034).fract();
        let now = Moment::now();
        self.used_at.store(now.nanos(), Ordering::Relaxed);
        Exchange { sent, now, mode: self.mode(), jitter, connection: 0 }
    }

    /// Whether the server has answered since then.
    pub(super) fn was_used_since(&self, then: Moment) -> bool {
        self.used_at.load(Ordering::Relaxed) > then.nanos()
    }

    /// Whether the server has ever answered.
    pub(super) fn has_answered(&self) -> bool {
        self.engine().was_open
    }

    /// Closes every connection if nothing was asked for this time. Then nobody waits there, and
    /// only leases with a long TTL are held, whose next renewal connects again.
    pub(super) fn close_if_idle(&self, longest: Duration) {
        let used_at = Moment::from_nanos(self.used_at.load(Ordering::Relaxed));
        if Moment::now().since(used_at) < longest {
            return;
        }
        self.close_connections(&broken("it was idle"));
    }

    /// Withdraws a claim at the server that has its lock now.
    fn withdraw<'a>(&'a self, claim: &'a Claim, deadline: Moment) -> Boxed<'a, Result<()>> {
        Box::pin(async move {
            let topology = self.topology.upgrade().ok_or_else(Error::closed)?;
            topology.withdraw(claim, deadline).await
        })
    }
}

/// Withdraws a claim whose acquire may still be on its way, on a connection that broke.
pub(super) async fn withdraw_again(server: UnderWay<Server>, claim: Arc<Claim>) {
    let schedule = Withdrawal::new(claim.ttl(), true, Moment::now());
    let connected = server.clone();
    withdrawing::withdraw(&claim, schedule, server, |deadline| {
        connected.withdraw(&claim, deadline)
    })
    .await;
}
