//! Finds a server for a session.
//!
//! A hung server accepts connections and never replies, and while the others elect a leader, they
//! refuse every handshake. So the client doesn't wait for one server alone: if a server is slow, it
//! also tries the others, again and again, and takes the first that replies.

use std::future::poll_fn;
use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::oneshot;

use super::{HandshakeTimes, Response, Session};
use crate::base::Boxed;
use crate::base::clock::valid_until;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::log::log;
use crate::base::url::Secret;
use crate::protocol::tasks::{self, Stream};
use crate::protocol::zookeeper::connection::{ConnectionState, Event, Ticket};
use crate::protocol::zookeeper::errors;

/// A server has the session timeout divided by this to accept a connection, and twice as long for
/// its handshake. The first TLS handshake of a Java server can take more than a second.
const DIAL_DIVISOR: u32 = 10;
const MIN_DIAL_TIME: Duration = Duration::from_millis(250);
/// The next server is also tried after the session timeout divided by this, within these limits.
const STAGGER_DIVISOR: u32 = 40;
const MIN_STAGGER: Duration = Duration::from_millis(100);
const MAX_STAGGER: Duration = Duration::from_millis(250);
/// The pause between two rounds of trying every server.
pub(super) const PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// The tries in each round if the URL has a single name. They get past the two servers that an
/// ensemble of five can do without.
const TRIES_OF_ONE_NAME: u32 = 3;

/// A connection on which a server has accepted the session.
struct Accepted {
    server: usize,
    stream: Stream,
    connection: ConnectionState<oneshot::Sender<Response>>,
    ticket: Ticket,
    timeout_ms: u64,
    times: HandshakeTimes,
}

/// Why an attempt on one server has failed.
struct AttemptError {
    error: Error,
    /// Whether the server has accepted the connection, and so the handshake has failed.
    is_reachable: bool,
    is_slow: bool,
}

/// How an attempt on one server ends. `None` if the server says that the session has expired.
type AttemptResult = Result<Option<Accepted>, AttemptError>;

/// The attempts to connect, by the index of their server.
struct Attempts<'a> {
    session: &'a Session,
    running: Vec<Option<Boxed<'a, AttemptResult>>>,
    /// The errors since the last failure that callers were notified of.
    errors: Vec<Option<AttemptError>>,
}

impl<'a> Attempts<'a> {
    fn new(session: &'a Session) -> Self {
        let servers = 0..session.ensemble.size();
        let running = servers.clone().map(|_| None).collect();
        Self { session, running, errors: servers.map(|_| None).collect() }
    }

    /// Tries each server that has no running attempt, and then pauses. Breaks with the first
    /// server's decision on the session.
    async fn run_round(&mut self, pause: &mut Duration) -> ControlFlow<Option<Accepted>> {
        let session = self.session;
        for server in session.server_order() {
            if self.running[server].is_none() {
                self.running[server] = Some(Box::pin(session.try_server(server)));
                let has_failed = |attempts: &Self| attempts.running[server].is_none();
                self.run_until(tasks::sleep(session.stagger()), has_failed).await?;
            }
        }
        let has_any_failed = |attempts: &Self| attempts.running.iter().any(Option::is_none);
        self.run_until(std::future::pending(), has_any_failed).await?;
        self.run_until(session.back_off(pause), |_| false).await
    }

    /// Runs the attempts until `timer` ends, or `is_done`. Breaks if one of them succeeds first.
    async fn run_until(
        &mut self,
        timer: impl Future<Output = ()>,
        is_done: impl Fn(&Self) -> bool,
    ) -> ControlFlow<Option<Accepted>> {
        let mut timer = pin!(timer);
        poll_fn(|cx| {
            for server in 0..self.running.len() {
                let polled = self.running[server].as_mut().map(|attempt| attempt.as_mut().poll(cx));
                let Some(Poll::Ready(result)) = polled else { continue };
                self.running[server] = None;
                match result {
                    Ok(accepted) => return Poll::Ready(Break(accepted)),
                    Err(error) => self.handle_error(server, error),
                }
            }
            if is_done(self) {
                Poll::Ready(Continue(()))
            } else {
                timer.as_mut().poll(cx).map(Continue)
            }
        })
        .await
    }

    /// Notes an error. Once every server has failed, so do the callers that wait for a connection.
    fn handle_error(&mut self, server: usize, error: AttemptError) {
        self.errors[server] = Some(error);
        if self.errors.iter().any(Option::is_none) {
            return;
        }
        let errors: Vec<_> = self.errors.iter_mut().filter_map(Option::take).collect();
        let mut state = self.session.state();
        state.failures += 1;
        state.may_serve_soon = errors.iter().any(|one| one.is_reachable || one.is_slow);
        // Prefer a server's refusal to the error that another one is unreachable or silent.
        let best =
            errors.into_iter().max_by_key(|one| (one.is_reachable, !one.error.is_retryable()));
        state.last_failure = best.map(|one| one.error);
        drop(state);
        self.session.connection_changed.notify_waiters();
    }
}

impl Session {
    /// Tries the servers until one accepts the session. `None` if the session has expired, or is
    /// being closed. `pause` is the state of [`back_off`](Self::back_off).
    pub(super) async fn connect(&self, pause: &mut Duration) -> Option<Stream> {
        let mut attempts = Attempts::new(self);
        while !self.state().closing {
            let Break(accepted) = attempts.run_round(pause).await else { continue };
            let accepted = accepted?;
            attempts = Attempts::new(self);
            let server = accepted.server;
            if self.state().last_resumed_on.is_none_or(|last| last == server) {
                return Some(self.adopt(accepted));
            }
            // The leader takes a session's writes only from the server of its last handshake, and a
            // later one is on its way to another server. So repeat this one, with no others.
            drop(accepted);
            match self.try_server(server).await {
                Ok(accepted) => return Some(self.adopt(accepted?)),
                Err(error) => attempts.handle_error(server, error),
            }
        }
        None
    }

    /// Waits before the next connection, with exponential backoff. A caller that needs a connection
    /// shortens the wait.
    pub(super) async fn back_off(&self, pause: &mut Duration) {
        // Leases may have little time left when an election ends.
        let may_have_leases = self.valid_until() > tasks::now();
        let longest = if may_have_leases { self.stagger() } else { MAX_PAUSE };
        tasks::sleep(PAUSE).await;
        let _ = tasks::timeout(longest.min(*pause), self.work.notified()).await;
        *pause = (*pause * 2).min(MAX_PAUSE);
    }

    /// How long a server is tried alone.
    fn stagger(&self) -> Duration {
        (self.state().timeout / STAGGER_DIVISOR).clamp(MIN_STAGGER, MAX_STAGGER)
    }

    /// The indices of all servers, in the order in which to try them.
    fn server_order(&self) -> impl Iterator<Item = usize> + use<> {
        let (size, state) = (self.ensemble.size(), self.state());
        // Clients begin with different servers. The time is hashed, as a host's clock may count in
        // whole milliseconds.
        let scattered = tasks::now().nanos().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        // Try the previous connection's server last, as it may hang.
        let rotation = match state.connection_count {
            0 => scattered + state.failures,
            _ => state.server as u64 + 1,
        };
        let first = usize::try_from(rotation % size as u64).unwrap_or(0);
        (0..size).map(move |step| (first + step) % size)
    }

    /// Tries one of the URL's servers. A name that stands for the whole ensemble is tried again if
    /// the handshake fails at once. The driver takes the next address by itself after one that was
    /// silent, but it can't tell that an answer was not `ZooKeeper`'s.
    async fn try_server(&self, server: usize) -> AttemptResult {
        let mut tries_left = if self.ensemble.is_one_name() { TRIES_OF_ONE_NAME } else { 1 };
        let mut skip = 0;
        loop {
            tries_left -= 1;
            match self.try_address(server, skip).await {
                Err(failed) if tries_left > 0 && failed.is_reachable && !failed.is_slow => {
                    skip += usize::from(failed.error.kind() == ErrorKind::Backend);
                }
                result => return result,
            }
        }
    }

    /// Starts or resumes the session at one address.
    ///
    /// A leader that is cut off reports an expiry that it can't commit. The next leader revives that
    /// session, whose nodes would block their locks for a whole timeout. So an expiry counts only if
    /// the server then starts another session, which takes a commit. That one expires unused.
    async fn try_address(&self, server: usize, skip: usize) -> AttemptResult {
        let ticket = self.state().ticket.clone();
        let accepted = self.open(server, skip, &ticket).await?;
        if accepted.is_none() {
            self.open(server, skip, &Ticket::default()).await?;
        }
        Ok(accepted)
    }

    async fn open(&self, server: usize, skip: usize, ticket: &Ticket) -> AttemptResult {
        let time_limit = (self.state().timeout / DIAL_DIVISOR).max(MIN_DIAL_TIME);
        let deadline = tasks::now() + time_limit;
        let failed = |error, is_reachable| AttemptError {
            error,
            is_reachable,
            is_slow: tasks::now() >= deadline,
        };
        let stream = tasks::connect(self.ensemble.dial(server, skip, deadline)).await;
        let stream = stream.map_err(|error| failed(error, false))?;
        let accepted = tasks::timeout(time_limit * 2, self.handshake(server, stream, ticket)).await;
        let accepted = accepted.unwrap_or_else(|_| Err(self.ensemble.silent(server)));
        accepted.map_err(|error| failed(error, true))
    }

    /// Resumes the `old` session on a new connection, or starts one. `None` if it has expired.
    async fn handshake(
        &self,
        server: usize,
        stream: Stream,
        old: &Ticket,
    ) -> Result<Option<Accepted>> {
        let sent = tasks::now();
        let newest = {
            let mut state = self.state();
            state.last_resumed_on = (old.id != 0).then_some(server).or(state.last_resumed_on);
            // A server refuses a client that has seen newer transactions than it has. If all do so
            // for a whole timeout, the ensemble has lost its data, so stop sending the last id.
            let is_over = sent.since(state.disconnected_at) > state.timeout;
            if is_over { 0 } else { state.newest }
        };
        let login = self.ensemble.url.login.as_ref().map(Secret::reveal);
        let mut connection = ConnectionState::open(old, self.requested_timeout_ms, newest, login);
        // A late handshake would prolong the session, and take it from its next connection.
        stream.set_needs_reset(true);
        stream.write(&connection.take_output());
        let mut welcome = None;
        loop {
            match connection.next_event().map_err(|_| self.ensemble.garbled(server))? {
                Some(Event::Welcome { ticket, timeout_ms }) => {
                    welcome = Some((ticket, timeout_ms));
                    if login.is_none() {
                        break;
                    }
                    stream.write(&connection.take_output());
                }
                Some(Event::LoggedIn(true)) => break,
                Some(Event::LoggedIn(false)) => return Err(errors::login()),
                // A new session can't have expired, so this is not a ZooKeeper.
                Some(_) if old.id == 0 => return Err(self.ensemble.garbled(server)),
                Some(_) => return Ok(None),
                None => {
                    let mut bytes = Vec::new();
                    let read = stream.read(&mut bytes).await;
                    read.map_err(|_| self.ensemble.closed_without_reply_error(server))?;
                    connection.receive(&bytes);
                }
            }
        }
        let Some((ticket, timeout_ms)) = welcome else { return Ok(None) };
        let times = HandshakeTimes { sent, replied: tasks::now() };
        Ok(Some(Accepted { server, stream, connection, ticket, timeout_ms, times }))
    }

    /// Makes a connection the session's own.
    fn adopt(&self, accepted: Accepted) -> Stream {
        let Accepted { server, stream, connection, ticket, timeout_ms, times } = accepted;
        let mut state = self.state();
        state.timeout = Duration::from_millis(timeout_ms);
        if state.ticket.id == 0 {
            let requested_ms = self.requested_timeout_ms;
            if timeout_ms.abs_diff(requested_ms) > requested_ms / 2 {
                log!(info, "ZooKeeper gives a TTL of {timeout_ms} ms instead of {requested_ms} ms");
            }
            state.valid_until = valid_until(times.sent, state.timeout / 2);
        }
        state.ticket = ticket;
        state.connection_count += 1;
        // If this server stops, the others are worth trying.
        state.may_serve_soon = true;
        state.server = server;
        state.handshake_times = times;
        state.connection = Some(connection);
        stream
    }
}
