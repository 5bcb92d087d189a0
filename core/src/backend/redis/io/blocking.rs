//! A connection for callers that block: the calling thread writes the request and reads the answer
//! itself. Any hop to another thread would cost more than all else that the client does.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, SendError, sync_channel};
use std::time::Duration;

use super::event_loop::{LoopConnection, Open};
use super::waiting::OwnChannel;
use crate::backend::redis::command::Command;
use crate::backend::redis::io::until;
use crate::backend::redis::protocol::Call;
use crate::backend::redis::purpose::{Purpose, Withdrawing};
use crate::backend::redis::refusal::taken_over;
use crate::backend::redis::resp::Reply;
use crate::backend::redis::server::Server;
use crate::backend::redis::wire::{Doubt, Event, Times, Wire, broken, too_late};
use crate::backend::{Claim, Done, ENGINE, Interrupt, Released};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::process::engine;
use crate::process::interrupt::{INTERRUPT_CHECK, interrupted};

/// A connection that was used within this time is taken for open: no server restarts so quickly.
const JUST_NOW: Duration = Duration::from_millis(5);

/// After this many reads for one answer, we look at the clock: a server may talk without end.
const READS: u32 = 16;

/// A socket has room for so many bytes if all that was written before is answered.
const ROOM: usize = 2048;

/// A connection that one thread at a time uses.
#[derive(Debug)]
pub(in crate::backend::redis) struct BlockingConnection {
    pub(super) open: Open,
    /// [`Server::trust`] when the connection was opened.
    trust: u64,
    /// Set once a caller of this connection had to wait.
    pub(super) own_channel: Option<Box<OwnChannel>>,
    /// When the last request was sent.
    used_at: Moment,
}

/// How an exchange failed.
pub(in crate::backend::redis) enum Failure {
    /// The caller was interrupted, and the answer is still outstanding.
    Interrupted,
    Error(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

impl Failure {
    pub(in crate::backend::redis) fn into_error(self) -> Error {
        match self {
            Self::Interrupted => interrupted(),
            Self::Error(error) => error,
        }
    }
}

impl BlockingConnection {
    /// Opens a connection. The engine does it, so that the caller can be interrupted. If the caller
    /// has gone by then, the connection serves the next one.
    pub(in crate::backend::redis) fn open(
        server: &Arc<Server>,
        deadline: Moment,
        interrupt: Interrupt<'_>,
    ) -> std::result::Result<Self, Failure> {
        let (send, opened) = sync_channel(1);
        let of = server.clone();
        engine::spawn(async move {
            let opened = Self::connect(&of).await;
            if let Err(SendError(Ok(connection))) = send.send(opened) {
                of.put_back(connection);
            }
        });
        // The engine's own limit may come at the same time, and its error says more.
        let last = deadline + Duration::from_millis(20);
        let mut connection = loop {
            match opened.recv_timeout(INTERRUPT_CHECK) {
                Ok(opened) => break opened?,
                Err(RecvTimeoutError::Timeout) if interrupt() => return Err(Failure::Interrupted),
                Err(RecvTimeoutError::Timeout) if Moment::now() < last => {}
                Err(RecvTimeoutError::Timeout) => {
                    let what = format!("{} did not accept the connection in time", server.endpoint);
                    return Err(Error::unavailable(what).into());
                }
                Err(error @ RecvTimeoutError::Disconnected) => {
                    return Err(engine::aborted(&error).into());
                }
            }
        };
        // Only PING is sent until the login is answered: after a login that fails, another user
        // would carry out a request, or it would reach another database.
        if connection.open.wire.is_logging_in() {
            let ping = |wire: &mut Wire<Purpose>, times| {
                wire.command(&Command::new("PING"), times, Purpose::Reader);
            };
            match connection.exchange(server, deadline, interrupt, ping) {
                Err(Failure::Error(error)) if !error.is_ambiguous() => {}
                Err(Failure::Error(error)) => {
                    if let Some((trust, doubt)) = connection.doubt() {
                        server.note_doubt(trust, doubt);
                    }
                    return Err(error.not_done().into());
                }
                answer => drop(answer?),
            }
            server.note_login();
        }
        Ok(connection)
    }

    async fn connect(server: &Server) -> Result<Self> {
        let deadline = Moment::now() + server.connect_timeout;
        let (mut open, trust) = server.on_primary(deadline, || server.begin(deadline)).await?;
        open.socket.set_blocking(Some(INTERRUPT_CHECK)).map_err(broken)?;
        Ok(Self { open, trust, own_channel: None, used_at: Moment::now() })
    }

    /// Whether the connection may be used for a new request.
    pub(in crate::backend::redis) fn is_usable(&self, server: &Server) -> bool {
        self.trust == server.trust() && self.open.wire.is_usable()
    }

    /// Whether the server has closed the connection since it was last used, or has sent something
    /// unasked. To find that out costs a system call, so it is not done for a connection that was
    /// used just now.
    pub(in crate::backend::redis) fn is_ended(&self) -> bool {
        let expects = self.open.wire.is_busy();
        Moment::now().since(self.used_at) > JUST_NOW && self.open.socket.is_ended(expects)
    }

    /// Why the connection is of no use, and its trust: see [`Server::note_doubt`].
    pub(in crate::backend::redis) fn doubt(&self) -> Option<(u64, (Doubt, Error))> {
        Some((self.trust, self.open.wire.doubt_and_cause()?))
    }

    /// The listener that claims which are sent here may name ([`Claim::heard_by`]).
    pub(in crate::backend::redis) fn listener(&self) -> u32 {
        self.own_channel.as_ref().map_or(ENGINE, |channel| channel.listener.number())
    }

    /// Calls a script, and waits for the answer.
    pub(in crate::backend::redis) fn call(
        &mut self,
        server: &Server,
        call: Call,
        deadline: Moment,
        interrupt: Interrupt<'_>,
    ) -> std::result::Result<Reply, Failure> {
        self.exchange(server, deadline, interrupt, |wire, times| {
            wire.call(server.with_text_once(call), times, Purpose::Reader);
        })
    }

    fn exchange(
        &mut self,
        server: &Server,
        deadline: Moment,
        interrupt: Interrupt<'_>,
        put: impl FnOnce(&mut Wire<Purpose>, Times),
    ) -> std::result::Result<Reply, Failure> {
        let times = until(deadline);
        self.used_at = times.sent;
        put(&mut self.open.wire, times);
        for reads in 1_u32.. {
            // There may be more to write after each answer, such as a script's text.
            self.write();
            while let Some(event) = self.open.wire.next_event() {
                if self.open.wire.wants_time() {
                    self.open.wire.tell_time(Moment::now());
                }
                match event {
                    Event::Answer(Purpose::Reader, answer) => {
                        return answer.map_err(Failure::Error);
                    }
                    event => self.take(server, event),
                }
            }
            self.read(server, deadline, interrupt, reads > READS)?;
        }
        Err(too_late().into())
    }

    /// Writes what the wire has to send. A write that fails for good counts as written: the read
    /// after it fails, too, and says why.
    pub(super) fn write(&mut self) {
        let Open { socket, wire } = &mut self.open;
        let bytes = wire.to_write();
        if bytes.is_empty() {
            return;
        }
        match socket.write_all(bytes).and_then(|()| socket.flush()) {
            Err(error) if is_passing(&error) => wire.end(too_late()),
            _ => wire.written(wire.to_write().len()),
        }
    }

    /// Reads what comes next. Looks at the time if nothing has come, or if the server `goes_on` for
    /// long.
    fn read(
        &mut self,
        server: &Server,
        deadline: Moment,
        interrupt: Interrupt<'_>,
        goes_on: bool,
    ) -> std::result::Result<(), Failure> {
        let Open { socket, wire } = &mut self.open;
        match wire.receive(socket) {
            Ok(_) if goes_on => {}
            Ok(_) => return Ok(()),
            Err(error) if !is_passing(&error) => {
                wire.end(server.why_broken(&error, wire));
                return Ok(());
            }
            Err(_) => {}
        }
        if interrupt() {
            return Err(Failure::Interrupted);
        }
        if server.fail_overs.is_behind(self.trust) {
            wire.end(taken_over());
            return Ok(());
        }
        let now = Moment::now();
        let mut is_late = now >= deadline;
        for purpose in wire.expire(now) {
            is_late |= matches!(purpose, Purpose::Reader);
            purpose.answered(Err(too_late()));
        }
        if is_late { Err(too_late().into()) } else { Ok(()) }
    }

    /// Handles an event that the caller does not wait for.
    pub(super) fn take(&mut self, server: &Server, event: Event<Purpose>) {
        match event {
            Event::Subscribed => {
                if let Some(channel) = &mut self.own_channel {
                    channel.listener.begin();
                }
            }
            event => {
                server.tell(event);
            }
        }
    }

    /// Withdraws the claim of an attempt whose answer is outstanding, behind the attempt on this
    /// connection. From here on, the engine looks after the connection.
    pub(in crate::backend::redis) fn withdraw(mut self, server: &Arc<Server>, claim: &Arc<Claim>) {
        let attempt = self.open.wire.last_request();
        let withdrawal = |_| Some(Withdrawing::begin(server.clone(), claim.clone()));
        self.open.wire.abandon(Some(attempt), Moment::now(), withdrawal);
        LoopConnection::hand_to_engine(server, self.open);
    }

    /// Sends a release without waiting for the answer, which the next user of the connection finds
    /// in front of its own. Does not block. After a failure, the connection can't be used.
    pub(in crate::backend::redis) fn send_release(
        &mut self,
        call: Call,
        deadline: Moment,
        done: Done<Released>,
    ) {
        let is_idle = !self.is_busy();
        self.open.wire.call(call, until(deadline), Purpose::Release(done));
        if is_idle && self.open.wire.to_write().len() <= ROOM {
            // To make the socket non-blocking and back would take four system calls.
            self.write();
        } else {
            self.write_at_once();
        }
    }

    fn write_at_once(&mut self) {
        let Open { socket, wire } = &mut self.open;
        if wire.to_write().is_empty() {
            return;
        }
        match socket.at_once(|socket| socket.write_all(wire.to_write())) {
            Ok(()) => wire.written(wire.to_write().len()),
            Err(error) => wire.end(broken(error)),
        }
    }

    /// Whether answers are outstanding.
    pub(in crate::backend::redis) fn is_busy(&self) -> bool {
        self.open.wire.is_busy()
    }

    /// Reads what has come, without waiting for more. The caller has to pass on the result without
    /// any lock held.
    pub(in crate::backend::redis) fn read_what_came(
        &mut self,
        server: &Server,
    ) -> Vec<Event<Purpose>> {
        let Open { socket, wire } = &mut self.open;
        if let Err(error) = socket.at_once(|socket| wire.receive(socket))
            && !is_passing(&error)
        {
            wire.end(server.why_broken(&error, wire));
        }
        let mut events: Vec<_> = std::iter::from_fn(|| wire.next_event()).collect();
        self.write_at_once();
        let Open { wire, .. } = &mut self.open;
        let late = wire.expire(Moment::now()).into_iter();
        events.extend(late.map(|purpose| Event::Answer(purpose, Err(too_late()))));
        events
    }
}

/// Whether a read or a write has only been interrupted, or has taken its time.
pub(super) fn is_passing(error: &io::Error) -> bool {
    use io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
    matches!(error.kind(), Interrupted | TimedOut | WouldBlock)
}
