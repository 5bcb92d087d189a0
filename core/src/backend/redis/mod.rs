//! Redis and Valkey (`docs/protocol.md`).
//!
//! `protocol` makes the requests, and `answers` reads what comes back. `wire` is one connection
//! without I/O, and `io` moves its bytes. `server` has the connections to one server, and
//! `topology` knows which server has a lock. This file serves the engine by them.

pub(crate) mod answers;
mod cluster;
#[cfg(test)]
#[cfg(unix)]
mod cluster_tests;
pub(crate) mod command;
mod evicting;
pub(crate) mod eviction;
pub(crate) mod extension;
mod idle;
pub(crate) mod inspection;
pub(crate) mod introduction;
mod io;
mod listeners;
mod listing;
mod login;
mod loops;
mod mark;
mod messages;
#[cfg(test)]
#[cfg(unix)]
mod messages_tests;
mod moves;
mod primary;
mod probe;
pub(crate) mod protocol;
mod purpose;
mod recent_releases;
mod redis_cli;
pub(crate) mod refusal;
mod renewals;
mod replicas;
pub(crate) mod replication;
mod request;
mod requests;
pub(crate) mod resp;
pub(crate) mod scripts;
pub(crate) mod sentinel;
mod server;
pub(crate) mod slots;
mod topology;
pub(crate) mod wire;

use std::sync::{Arc, Weak};

pub use self::eviction::{Eviction, Hazard, eviction, evicts, hazard};
use self::io::blocking::Failure;
pub(crate) use self::io::connect::Endpoint;
use self::io::waiting;
use self::server::{Common, Server};
use self::topology::Topology;
use super::release::Tries;
use super::{
    Answer, Attempted, Backend, Boxed, Claim, Direct, Done, ENGINE, ExpiryRequest, Inspection,
    Interrupt, Pipeline, Queueing, Released, Replicated, SignalSink, Turn, Waiter,
};
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::base::expiry::ExpirySupport;
use crate::base::options::ClientOptions;
use crate::process::event_loop::EventLoop;
use crate::process::{engine, runtimes};

/// One Redis, or several that know which of them has a lock.
pub(crate) struct RedisBackend {
    topology: Arc<Topology>,
}

impl std::fmt::Debug for RedisBackend {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RedisBackend")
            .field("endpoint", &self.topology.named.endpoint)
            .finish_non_exhaustive()
    }
}

impl RedisBackend {
    pub(crate) fn new(
        endpoint: Arc<Endpoint>,
        options: &ClientOptions,
        client: String,
        sink: SignalSink,
    ) -> Self {
        let prefix = options.prefix.clone().unwrap_or_default();
        let common = Common {
            client,
            prefix,
            connect_timeout: options.connect_timeout,
            sink,
            topology: Weak::new(),
        };
        Self { topology: Topology::new(endpoint, common) }
    }

    /// The server that has a lock, if it is known without asking.
    fn server(&self, lock: &str) -> Option<Arc<Server>> {
        self.topology.known_server(lock)
    }
}

impl Backend for RedisBackend {
    fn server_of(&self, lock: &str) -> u32 {
        self.topology.cluster().map_or(0, |cluster| cluster.number_of(lock))
    }

    fn listening(&self, lock: &str) -> bool {
        let Some(server) = self.server(lock) else { return false };
        if !server.is_listening() && self.topology.cluster().is_some() {
            // We connect to a server of a cluster now at the latest, so that its holders are
            // notified of a forced release.
            listen_in_background(server);
            return false;
        }
        server.is_listening()
    }

    fn reports_losses(&self, lock: &str) -> bool {
        self.server(lock).is_some_and(|server| server.is_listening())
    }

    fn listen<'a>(&'a self, lock: Option<&'a str>, deadline: Moment) -> Boxed<'a, Result<()>> {
        Box::pin(async move {
            match lock {
                Some(lock) => self.topology.listen(lock, deadline).await,
                None => self.topology.connect(deadline).await,
            }
        })
    }

    fn attempt<'a>(
        &'a self,
        claim: &'a Arc<Claim>,
        queue: bool,
        deadline: Moment,
    ) -> Boxed<'a, Result<Answer>> {
        Box::pin(self.topology.attempt(claim, queue, deadline))
    }

    fn poll<'a>(
        &'a self,
        claims: &'a [Arc<Claim>],
        deadline: Moment,
    ) -> Boxed<'a, Result<Vec<Answer>>> {
        Box::pin(async move {
            let name = claims.first().map_or("", |claim| &claim.name);
            let poll = |server: &Server, _| server.speaker.poll(claims);
            let (reply, exchange) = self.topology.call(name, deadline, poll).await?;
            answers::read_poll(claims, exchange, &reply)
        })
    }

    fn withdraw<'a>(&'a self, claim: &'a Claim, deadline: Moment) -> Boxed<'a, Result<()>> {
        Box::pin(self.topology.withdraw(claim, deadline))
    }

    fn release<'a>(
        &'a self,
        claim: &'a Claim,
        sent: bool,
        deadline: Moment,
    ) -> Boxed<'a, Result<Released>> {
        Box::pin(self.topology.release(claim, sent, deadline))
    }

    fn note_waiting(&self, lock: &str) {
        if let Some(cluster) = self.topology.cluster() {
            cluster.watch_slot_of(lock);
        }
    }

    fn note_released(&self, claim: &Arc<Claim>) {
        if self.topology.has_replicas() {
            self.topology.recent_releases.note(claim, Moment::now());
        }
    }

    fn force_release<'a>(&'a self, name: &'a str, deadline: Moment) -> Boxed<'a, Result<bool>> {
        Box::pin(async move {
            let force_release = |server: &Server, _| server.speaker.force_release(name);
            let (reply, _) = self.topology.call(name, deadline, force_release).await?;
            Ok(answers::read_release(&reply)? != Released::NotHeld)
        })
    }

    fn release_holder<'a>(
        &'a self,
        name: &'a str,
        holder: &'a str,
        deadline: Moment,
    ) -> Boxed<'a, Result<bool>> {
        Box::pin(async move {
            let release = |server: &Server, _| server.speaker.release_holder(name, holder);
            let (reply, _) = self.topology.call(name, deadline, release).await?;
            Ok(answers::read_release(&reply)? != Released::NotHeld)
        })
    }

    fn expiry_support(&self) -> ExpirySupport {
        ExpirySupport::Stored
    }

    fn expire<'a>(
        &'a self,
        request: &'a ExpiryRequest,
        deadline: Moment,
    ) -> Boxed<'a, Result<Option<Moment>>> {
        Box::pin(async move {
            let expire = |server: &Server, is_split| server.speaker.expire(request, is_split);
            let (reply, exchange) = self.topology.call(&request.name, deadline, expire).await?;
            answers::read_expire(exchange, &reply)
        })
    }

    fn send_release(
        &self,
        event_loop: Option<&EventLoop>,
        claim: &Claim,
        deadline: Moment,
        done: Done<Released>,
    ) -> Option<Done<Released>> {
        match self.server(&claim.name) {
            Some(server) => server.send_release(event_loop, claim, deadline, done),
            None => Some(done),
        }
    }

    fn extend<'a>(
        &'a self,
        claims: &'a [Arc<Claim>],
        deadline: Moment,
    ) -> Boxed<'a, Vec<Result<Option<Moment>>>> {
        Box::pin(self.topology.extend(claims, deadline))
    }

    fn why_refused(&self, lock: &str, confirmed: Moment) -> LossReason {
        let server = self.server(lock);
        if server.is_some_and(|server| server.fail_overs.was_since(confirmed)) {
            LossReason::FailedOver
        } else {
            LossReason::Refused
        }
    }

    fn replicate<'a>(
        &'a self,
        claims: &'a [Arc<Claim>],
        wanted: u32,
        deadline: Moment,
    ) -> Boxed<'a, Vec<Result<Replicated>>> {
        // These renewals have connections of their own, which get no messages about losses.
        let servers = claims.iter().filter_map(|claim| self.server(&claim.name));
        servers.filter(|server| !server.is_listening()).for_each(listen_in_background);
        Box::pin(self.topology.replicate(claims, wanted, deadline))
    }

    fn lets_linger(&self) -> bool {
        true
    }

    fn turn<'a>(&'a self, claim: &'a Claim, deadline: Moment) -> Boxed<'a, Result<Option<Turn>>> {
        Box::pin(self.topology.turn(claim, deadline))
    }

    fn inspect<'a>(&'a self, name: &'a str, deadline: Moment) -> Boxed<'a, Result<Inspection>> {
        Box::pin(self.topology.inspect(name, deadline))
    }

    fn waiters<'a>(&'a self, name: &'a str, deadline: Moment) -> Boxed<'a, Result<Vec<Waiter>>> {
        Box::pin(self.topology.waiters(name, deadline))
    }

    fn info(&self, deadline: Moment) -> Boxed<'_, Result<Vec<(String, String)>>> {
        Box::pin(self.topology.info(deadline))
    }

    fn names(&self, deadline: Moment) -> Boxed<'_, Result<Vec<String>>> {
        Box::pin(self.topology.names(deadline))
    }

    fn direct(&self) -> Option<&dyn Direct> {
        Some(self)
    }

    fn until_withdrawn(&self) -> Boxed<'_, ()> {
        Box::pin(async move {
            for server in self.topology.servers() {
                server.withdrawing.none().await;
            }
        })
    }

    fn turn_for_callers(&self) -> Boxed<'_, ()> {
        Box::pin(self.topology.turn_for_callers())
    }

    fn close(&self) {
        for server in self.topology.servers() {
            server.close();
        }
    }

    fn listener(&self, lock: &str) -> u32 {
        let connection = self.server(lock).and_then(|server| server.connection_here());
        connection.map_or(ENGINE, |connection| connection.listener())
    }

    fn hears(&self, listener: u32) -> bool {
        listener == ENGINE || self.topology.servers().iter().any(|server| server.hears(listener))
    }

    fn pipeline(&self, event_loop: &EventLoop, lock: &str) -> Option<Arc<dyn Pipeline>> {
        let server = self.server(lock)?;
        let connection = server.loops.get(&server, event_loop)?;
        Some(connection)
    }

    fn open_here(&self) -> Boxed<'static, ()> {
        match runtimes::here() {
            Some(event_loop) if !event_loop.is_engines => self.open_pipeline(&event_loop),
            _ => Box::pin(std::future::ready(())),
        }
    }

    fn open_pipeline(&self, event_loop: &EventLoop) -> Boxed<'static, ()> {
        // We connect to a cluster's servers when their locks are used.
        match self.topology.cluster() {
            Some(_) => Box::pin(std::future::ready(())),
            None => Box::pin(self.topology.named.loops.open(&self.topology.named, event_loop)),
        }
    }
}

/// Each request takes a connection that the caller has for itself meanwhile. If that leads to the
/// wrong server, or the right one is not known, the engine sends the request.
impl Direct for RedisBackend {
    fn attempt(
        &self,
        claim: &Claim,
        queueing: Queueing,
        deadline: Moment,
        interrupt: Interrupt<'_>,
    ) -> Attempted {
        if let Some(server) = self.server(&claim.name) {
            let attempted = attempt_directly(&server, claim, queueing, deadline, interrupt);
            if !self.is_elsewhere(&attempted.answer, &server) {
                return attempted;
            }
        }
        let queue = queueing != Queueing::No;
        let (topology, claim) = (self.topology.clone(), Arc::new(claim.clone()));
        let attempt = async move { topology.attempt(&claim, queue, deadline).await };
        engine::block_on_with(attempt, Some(interrupt)).into()
    }

    fn release(
        &self,
        claim: &Claim,
        deadline: Moment,
        interrupt: Interrupt<'_>,
    ) -> Result<Released> {
        if let Some(server) = self.server(&claim.name) {
            let released = release_directly(&server, claim, deadline, interrupt);
            if !self.is_elsewhere(&released, &server) {
                return released;
            }
        }
        let (topology, claim) = (self.topology.clone(), claim.clone());
        let release = async move { topology.release(&claim, false, deadline).await };
        engine::block_on_with(release, Some(interrupt))
    }
}

impl RedisBackend {
    /// Whether an answer says that another server has the lock. Also notes what it says of the
    /// cluster.
    fn is_elsewhere<T>(&self, answer: &Result<T>, asked: &Server) -> bool {
        let elsewhere = |error: &Error| self.topology.note_failure(error, Some(asked)).is_some();
        answer.as_ref().is_err_and(elsewhere)
    }
}

/// Opens the engine's connection to a server. If that fails, the next request that needs it says why.
fn listen_in_background(server: Arc<Server>) {
    engine::spawn(async move {
        let deadline = Moment::now() + server.connect_timeout;
        drop(server.engine_connection(deadline).await);
    });
}

/// Tries to get the lock on a connection that the calling thread has for itself meanwhile.
fn attempt_directly(
    server: &Arc<Server>,
    claim: &Claim,
    queueing: Queueing,
    deadline: Moment,
    interrupt: Interrupt<'_>,
) -> Attempted {
    let (queue, stays) = (queueing != Queueing::No, queueing == Queueing::Thread);
    let mut connection = match server.blocking_connection(deadline, interrupt) {
        Ok(connection) => connection,
        Err(failure) => return Err(failure.into_error()).into(),
    };
    let listener = if stays { connection.listener() } else { ENGINE };
    let named = (listener != ENGINE).then(|| Claim { heard_by: listener, ..claim.clone() });
    let call = server.speaker.acquire(named.as_ref().unwrap_or(claim), queue, server.mode());
    let sent = Moment::now();
    let answer = match connection.call(server, call, deadline, interrupt) {
        Ok(reply) => answers::read_acquire(claim, server.exchange(sent), &reply),
        Err(failure @ Failure::Interrupted) => {
            connection.withdraw(server, &Arc::new(claim.clone()));
            return Err(failure.into_error()).into();
        }
        Err(failure) => Err(failure.into_error()),
    };
    let waits_on = if stays && matches!(answer, Ok(Answer::Queued { .. })) {
        waiting::wait_on(server, connection)
    } else {
        server.put_back(connection);
        None
    };
    Attempted { answer, listener, waits_on }
}

/// Releases the lock on a connection that the calling thread has for itself meanwhile. If the
/// answer is lost, the release is sent again.
fn release_directly(
    server: &Arc<Server>,
    claim: &Claim,
    deadline: Moment,
    interrupt: Interrupt<'_>,
) -> Result<Released> {
    let mut once = || {
        let mut open = || server.blocking_connection(deadline, interrupt);
        let mut connection = open().map_err(Failure::into_error)?;
        if connection.is_ended() {
            // A release that is lost with its connection may have reached the server. If the server
            // has forgotten the lease, its holder would not be notified.
            server.idle.close_all();
            connection = open().map_err(Failure::into_error)?;
        }
        let answer = connection.call(server, server.speaker.release(claim), deadline, interrupt);
        match answer {
            // The answer is outstanding, and must not be taken for that to the next request.
            Err(Failure::Interrupted) => drop(connection),
            _ => server.put_back(connection),
        }
        answer.map_err(Failure::into_error)
    };
    let mut answer = once();
    let mut tries = Tries::default();
    while tries.again(&answer) {
        answer = once();
    }
    tries.read(answer.and_then(|reply| answers::read_release(&reply)))
}
