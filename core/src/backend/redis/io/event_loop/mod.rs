//! A connection that an event loop's thread writes and reads. The loop is asyncio's, Node's, a C
//! program's, or a Tokio runtime's, the engine's among them. While answers are outstanding,
//! requests are gathered until the loop has run what is ready.

mod requests;
mod unawaited;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use mio::Token;
use tokio::sync::oneshot;

use self::unawaited::Unawaited;
use super::socket::Socket;
use crate::backend::Claim;
use crate::backend::redis::command::Command;
use crate::backend::redis::io::until;
use crate::backend::redis::listeners::Listener;
use crate::backend::redis::purpose::Purpose;
use crate::backend::redis::server::{Server, withdraw_again};
use crate::backend::redis::wire::{Doubt, Event, RequestId, Times, Wire, broken, too_late};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::sync::{Mutex, MutexGuard};
use crate::process::descriptor::RawFd;
use crate::process::engine;
use crate::process::event_loop::{Connection, Ready, SharedLoop};
use crate::process::runtimes;
use crate::process::under_way::UnderWay;

/// After this many reads, other connections of the loop have their turn: a server may talk without
/// end.
const READS: u32 = 64;

/// A connection of one event loop.
pub(in crate::backend::redis) struct LoopConnection {
    me: Weak<Self>,
    server: Weak<Server>,
    /// [`Server::trust`] when the connection was opened.
    trust: u64,
    event_loop: Arc<SharedLoop>,
    descriptor: RawFd,
    token: Token,
    state: Mutex<State>,
    /// Whether to look at the clock at the next turn, as the time of a request may be over.
    due: AtomicBool,
}

#[derive(Debug)]
struct State {
    /// The open connection; `None` once it broke or was closed.
    open: Option<Open>,
    /// Why the connection broke or was closed.
    closed: Option<Error>,
    /// Whether the socket has no room.
    full: bool,
    /// The next moment at which `due` is set.
    alarm: Moment,
    /// Receives messages about grants. It is set once a caller of this connection had to wait, and
    /// always for the engine's connection.
    listener: Option<Listener>,
    /// Notifies the caller that waits until the connection listens.
    subscribing: Option<oneshot::Sender<Result<()>>>,
    unawaited: Unawaited,
    /// Keeps the connection alive until its last answer, once its owner has gone.
    kept: Option<Arc<LoopConnection>>,
}

/// An open socket, and the requests on it.
#[derive(Debug)]
pub(in crate::backend::redis) struct Open {
    pub(in crate::backend::redis) socket: Socket,
    pub(in crate::backend::redis) wire: Wire<Purpose>,
}

/// What a turn has found, to be passed on once the state is unlocked.
#[derive(Default)]
struct News {
    /// The events, in the order in which the server sent them.
    events: Vec<Event<Purpose>>,
    /// Why the connection is of no use any more, if it is.
    doubt: Option<(Doubt, Error)>,
    dropped: Vec<Listener>,
    /// Whether a subscribed socket stays open when the connection ends ([`Server::retire`]).
    retires: bool,
}

impl std::fmt::Debug for LoopConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LoopConnection")
            .field("descriptor", &self.descriptor)
            .finish_non_exhaustive()
    }
}

impl LoopConnection {
    /// The connection's number among those of its loop, from 1 on.
    pub(in crate::backend::redis) fn number(&self) -> u64 {
        self.token.0 as u64
    }

    /// Connects, and logs in: requests may be sent behind that. Runs on the engine. `None` if the
    /// loop is gone.
    pub(in crate::backend::redis) async fn open(
        server: &Arc<Server>,
        event_loop: &Arc<SharedLoop>,
        deadline: Moment,
    ) -> Result<Option<Arc<Self>>> {
        let (Open { socket, mut wire }, trust) = server.begin(deadline).await?;
        // Only PING is sent until the login is answered: after a login that fails, another user
        // would carry out a request, or it would reach another database.
        let logged_in = wire.is_busy().then(|| {
            let (send, answer) = oneshot::channel();
            wire.command(&Command::new("PING"), until(deadline), Purpose::Task(send));
            answer
        });
        let connection = Self::over(server, Open { socket, wire }, trust, event_loop)?;
        if let Some(answer) = logged_in {
            let is_closed = || connection.as_ref().is_some_and(|open| open.state().open.is_none());
            // PING may be refused, but then the server has accepted our login.
            if let Ok(Err(error)) = answer.await
                && (error.is_ambiguous() || is_closed())
            {
                return Err(error);
            }
            server.note_login();
        }
        Ok(connection)
    }

    /// Has a loop look after a connection; `None` if the loop is gone.
    fn over(
        server: &Arc<Server>,
        mut open: Open,
        trust: u64,
        event_loop: &Arc<SharedLoop>,
    ) -> Result<Option<Arc<Self>>> {
        open.socket.set_blocking(None).map_err(broken)?;
        let descriptor = open.socket.raw_descriptor().map_err(broken)?;
        // A call in a cluster is about one slot. A proxy that mishandles RESP3 may also close the
        // connection at a command that it does not know.
        if !server.is_of_cluster()
            && server.has_messages()
            && let Some(address) = open.socket.own_address()
        {
            open.wire.begin_bundling(address);
        }
        let state = State {
            open: Some(open),
            closed: None,
            full: false,
            alarm: Moment::NEVER,
            listener: None,
            subscribing: None,
            unawaited: Unawaited::default(),
            kept: None,
        };
        let watched = event_loop.watch(descriptor, |token| {
            Arc::new_cyclic(|me| Self {
                me: me.clone(),
                server: Arc::downgrade(server),
                trust,
                event_loop: event_loop.clone(),
                descriptor,
                token,
                state: Mutex::new(state),
                due: AtomicBool::new(false),
            })
        });
        let connection = watched.map_err(broken)?;
        if let Some(connection) = &connection {
            let mut state = connection.state();
            connection.write(&mut state);
            connection.look_at_deadlines(&mut state);
        }
        Ok(connection)
    }

    /// Hands a connection without an owner to the engine, which reads the outstanding answers and
    /// then closes it.
    pub(super) fn hand_to_engine(server: &Arc<Server>, open: Open) {
        let server = server.clone();
        engine::spawn(async move {
            let Some(event_loop) = runtimes::here() else { return };
            // If no loop can look after the connection, it is dropped, and that wakes the waiting
            // callers.
            if let Ok(Some(connection)) = Self::over(&server, open, 0, &event_loop.shared) {
                let mut news = News::default();
                let mut state = connection.state();
                state.kept = Some(connection.clone());
                connection.take_events(&mut state, &mut news);
                drop(state);
                connection.hand_on(news);
            }
        });
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Whether the connection may be used for a new request.
    pub(in crate::backend::redis) fn is_usable(&self) -> bool {
        let trusted = self.server.upgrade().is_some_and(|server| server.trust() == self.trust);
        trusted && self.state().open.as_ref().is_some_and(|open| open.wire.is_usable())
    }

    /// Whether answers are outstanding.
    pub(in crate::backend::redis) fn is_busy(&self) -> bool {
        self.state().open.as_ref().is_some_and(|open| open.wire.is_busy())
    }

    /// Sends a request; a failure shows at the next turn. `None` if the connection is closed:
    /// waiting callers get the error.
    fn request<R>(
        &self,
        state: &mut State,
        times: Times,
        purpose: Purpose,
        put: impl FnOnce(&mut Wire<Purpose>, Purpose) -> R,
    ) -> Option<R> {
        let alone = state.is_alone();
        if let Some(open) = &mut state.open {
            let put = put(&mut open.wire, purpose);
            let next = times.deadline.min(open.wire.silent_at());
            self.send(state, alone, next);
            return Some(put);
        }
        // The connection broke just now, and takes no turns any more.
        let why = state.closed.clone().unwrap_or_else(|| broken("it was closed"));
        engine::spawn(async move {
            purpose.answered(Err(why));
        });
        None
    }

    /// Sends what was put on the wire. If it is there `alone`, it is written now, otherwise
    /// gathered.
    fn send(&self, state: &mut State, alone: bool, deadline: Moment) {
        if alone {
            self.write(state);
        } else {
            self.event_loop.gather();
        }
        if deadline < state.alarm {
            self.set_alarm(state, deadline);
        }
    }

    fn write_if_there_is_room(&self, state: &mut State) {
        let unsent = state.open.as_ref().is_some_and(|open| !open.wire.to_write().is_empty());
        if unsent && !state.full {
            self.write(state);
        }
    }

    fn set_alarm(&self, state: &mut State, at: Moment) {
        state.alarm = at;
        let me = self.me.clone();
        engine::spawn(async move {
            while Moment::now() < at {
                tokio::time::sleep_until(at.for_timer()).await;
            }
            if let Some(me) = me.upgrade() {
                me.ring();
            }
        });
    }

    /// Has the loop look at the connection, whether it is readable or not.
    fn ring(&self) {
        self.due.store(true, Ordering::Release);
        self.event_loop.wake();
    }

    /// Writes as much as the socket takes now.
    fn write(&self, state: &mut State) {
        let Some(Open { socket, wire }) = &mut state.open else { return };
        wire.bundle();
        let full = loop {
            let bytes = wire.to_write();
            if bytes.is_empty() && !socket.is_behind() {
                break false;
            }
            match io::Write::write(socket, bytes) {
                Ok(count) => wire.written(count),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break true,
                // Reading fails, too, and notifies all callers.
                Err(_) => {
                    self.ring();
                    break false;
                }
            }
        };
        if full != state.full {
            state.full = full;
            self.event_loop.watch_writing(self.descriptor, self.token, full);
        }
    }

    /// Reads what has come.
    fn read(&self, state: &mut State, ended: bool, news: &mut News) {
        let mut more = true;
        let mut reads = 0;
        while more {
            reads += 1;
            if reads > READS {
                return self.ring();
            }
            let Some(Open { socket, wire }) = &mut state.open else { return };
            // A read that does not fill the buffer has taken all there was. Only the end of the
            // connection may follow it.
            more = match wire.receive(socket) {
                Ok(full) => full || ended || socket.is_by_records(),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => true,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => false,
                Err(error) => {
                    wire.end(match self.server.upgrade() {
                        Some(server) => server.why_broken(&error, wire),
                        None => broken(error),
                    });
                    false
                }
            };
            self.take_events(state, news);
        }
    }

    /// Takes the events of what was read, in the order in which the server sent them.
    fn take_events(&self, state: &mut State, news: &mut News) {
        let Some(Open { wire, .. }) = &mut state.open else { return };
        while let Some(event) = wire.next_event() {
            match event {
                Event::Answer(..) | Event::Message(_) | Event::SlotMoved => news.events.push(event),
                Event::Subscribed => {
                    if let Some(listener) = &mut state.listener {
                        listener.begin();
                    }
                    if let Some(subscribing) = state.subscribing.take() {
                        let _ = subscribing.send(Ok(()));
                    }
                }
                Event::NotSubscribed(error) => {
                    tracing::debug!("a connection can't subscribe to messages: {error}");
                    if let Some(subscribing) = state.subscribing.take() {
                        let _ = subscribing.send(Err(error));
                    }
                }
            }
        }
        if wire.wants_time() {
            wire.tell_time(Moment::now());
        }
        news.doubt = wire.doubt_and_cause();
        if !wire.is_awaited() && (!wire.is_usable() || state.kept.is_some()) {
            news.retires |=
                wire.why_ended().is_none() && wire.doubt().is_some_and(Doubt::keeps_subscription);
            self.close_socket(state, news);
        }
    }

    /// Closes the socket, if it is open.
    fn close_socket(&self, state: &mut State, news: &mut News) {
        if let Some(open) = state.open.take() {
            self.event_loop.forget(self.descriptor, self.token);
            state.closed = open.wire.why_unusable();
            if news.retires
                && state.listener.is_some()
                && let Some(server) = self.server.upgrade()
            {
                server.retire(open.socket);
            }
        }
        state.subscribing = None;
        state.kept = None;
        news.dropped.extend(state.listener.take());
    }

    /// Ends the requests whose time is over.
    fn look_at_the_clock(&self, state: &mut State, news: &mut News) {
        let now = Moment::now();
        let Some(open) = &mut state.open else { return };
        let late = open.wire.expire(now).into_iter();
        news.events.extend(late.map(|purpose| Event::Answer(purpose, Err(too_late()))));
        self.take_events(state, news);
        if state.alarm <= now {
            state.alarm = Moment::NEVER;
            self.look_at_deadlines(state);
        }
    }

    fn look_at_deadlines(&self, state: &mut State) {
        let next = state.open.as_ref().map_or(Moment::NEVER, |open| open.wire.next_deadline());
        if next < state.alarm {
            self.set_alarm(state, next);
        }
    }

    /// Passes on what a turn has found. Call it without the state locked.
    fn hand_on(&self, news: News) {
        if news.events.is_empty() && news.doubt.is_none() {
            return;
        }
        let server = self.server.upgrade();
        if let (Some(server), Some(doubt)) = (&server, news.doubt) {
            server.note_doubt(self.trust, doubt);
        }
        let mut has_to_wait = false;
        for event in news.events {
            match (&server, event) {
                (Some(server), event) => has_to_wait |= server.tell(event),
                (None, Event::Answer(purpose, answer)) => {
                    purpose.answered(answer);
                }
                (None, _) => {}
            }
        }
        if let Some(server) = server.filter(|_| has_to_wait) {
            self.begin_listening(&server);
        }
    }

    /// Withdraws the claim of an attempt that was given up, behind it on this connection. Returns
    /// false if the attempt was answered already.
    pub(in crate::backend::redis) fn withdraw_attempt(&self, request: RequestId) -> bool {
        let mut dropped = Vec::new();
        let mut state = self.state();
        let Some(open) = &mut state.open else { return false };
        let withdrawal = |purpose: Purpose| purpose.withdrawal(&mut dropped);
        let found = open.wire.abandon(Some(request), Moment::now(), withdrawal);
        self.write(&mut state);
        self.look_at_deadlines(&mut state);
        drop(state);
        // Dropped without the state locked, as a callback may send another request.
        drop(dropped);
        found
    }

    /// Withdraws a claim by the engine's connection, as its attempt was answered or its connection
    /// broke.
    pub(in crate::backend::redis) fn withdraw_elsewhere(&self, claim: &Arc<Claim>) {
        // Without the server, there is no connection left to withdraw it by.
        if let Some(server) = self.server.upgrade() {
            engine::spawn(withdraw_again(UnderWay::new(server), claim.clone()));
        }
    }

    /// Closes the connection. Callers that wait for an answer get this error.
    pub(in crate::backend::redis) fn close(&self, why: Error) {
        self.end(why, false);
    }

    /// The same, for a connection that another one replaces.
    pub(in crate::backend::redis) fn give_way(&self, why: Error) {
        self.end(why, self.servers_doubt().is_some_and(|(doubt, _)| doubt.keeps_subscription()));
    }

    /// Why the server's connections are replaced, if this is one of them.
    fn servers_doubt(&self) -> Option<(Doubt, Error)> {
        self.server.upgrade()?.doubt_of(self.trust)
    }

    /// Why the connection may not be used for a new request, if that is known.
    pub(in crate::backend::redis) fn why_unusable(&self) -> Option<Error> {
        let state = self.state();
        let own = state.open.as_ref().map_or(state.closed.clone(), |open| open.wire.why_unusable());
        drop(state);
        own.or_else(|| Some(self.servers_doubt()?.1))
    }

    fn end(&self, why: Error, retires: bool) {
        let mut news = News { retires, ..News::default() };
        {
            let mut state = self.state();
            if let Some(open) = &mut state.open {
                open.wire.end(why);
            }
            self.take_events(&mut state, &mut news);
        }
        news.doubt = None;
        self.hand_on(news);
    }
}

impl Connection for LoopConnection {
    fn turn(&self, ready: Ready) -> bool {
        let mut news = News::default();
        {
            let mut state = self.state();
            let due = self.due.load(Ordering::Relaxed) && self.due.swap(false, Ordering::AcqRel);
            if ready.writable {
                self.write(&mut state);
            }
            if ready.readable || due {
                self.read(&mut state, ready.ended, &mut news);
            }
            if due {
                self.look_at_the_clock(&mut state, &mut news);
            }
            self.write_if_there_is_room(&mut state);
        }
        let heard = !news.events.is_empty();
        self.hand_on(news);
        heard
    }

    fn is_idle(&self) -> bool {
        let state = self.state();
        let is_busy = state.open.as_ref().is_some_and(|open| open.wire.is_busy());
        !is_busy && !state.full && state.listener.is_none()
    }

    fn flush(&self) {
        self.write_if_there_is_room(&mut self.state());
    }

    /// Withdraws the claims of attempts that are under way, each behind its attempt. The engine
    /// keeps the connection until the server has answered.
    fn loop_ended(&self) {
        let mut dropped = Vec::new();
        let mut news = News::default();
        let mut state = self.state();
        let Some(mut open) = state.open.take() else { return };
        self.event_loop.forget(self.descriptor, self.token);
        self.close_socket(&mut state, &mut news);
        drop(state);
        open.wire.abandon(None, Moment::now(), |purpose: Purpose| purpose.withdrawal(&mut dropped));
        let Some(server) = self.server.upgrade() else { return };
        // The server's entry for the loop goes, too, as it keeps descriptors open.
        server.loops.forget(self.event_loop.id);
        if open.wire.is_awaited() {
            Self::hand_to_engine(&server, open);
        }
    }
}

impl Drop for LoopConnection {
    fn drop(&mut self) {
        // Either its loop gets a new connection, or the client is gone.
        self.give_way(self.servers_doubt().map_or_else(Error::closed, |(_, why)| why));
    }
}
