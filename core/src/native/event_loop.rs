//! The socket of an event loop's lane. The loop is asyncio's, Node's, a C program's, or a Tokio
//! runtime's. Its thread writes and reads, and the engine does if the client asks for that.

use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use mio::Token;

use super::deferred::Deferred;
use super::lanes::READ_BYTES;
use super::net::socket::Socket;
use super::session::{Session, State};
use crate::base::clock::Moment;
use crate::base::sync::Mutex;
use crate::process::descriptor::RawFd;
use crate::process::event_loop::{Connection, Ready, SharedLoop};
use crate::protocol::ConnectionId;

/// The most reads per pass, so that a server that never stops sending can't starve the loop's other
/// connections.
const MAX_READS: u32 = 64;

pub(super) struct LoopLane {
    session: Weak<Session>,
    connection: ConnectionId,
    event_loop: Arc<SharedLoop>,
    descriptor: RawFd,
    token: Token,
    /// `None` once the lane is closed. Bytes are taken from the client under this mutex, so that
    /// the threads of one runtime write them in order.
    io: Mutex<Option<Io>>,
    /// Whether the next pass has to read, even without a readiness event.
    is_due: AtomicBool,
}

struct Io {
    socket: Socket,
    /// The bytes that the socket has not accepted yet.
    output: Vec<u8>,
    input: Vec<u8>,
    is_full: bool,
    /// Whether the lane expected nothing when the client last saw it.
    is_idle: bool,
}

impl std::fmt::Debug for LoopLane {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LoopLane").field("descriptor", &self.descriptor).finish_non_exhaustive()
    }
}

impl LoopLane {
    /// Registers a socket with an event loop. Fails if the loop is gone.
    pub(super) fn new(
        session: &Arc<Session>,
        connection: ConnectionId,
        mut socket: Socket,
        event_loop: &Arc<SharedLoop>,
    ) -> io::Result<Arc<Self>> {
        socket.set_blocking(None)?;
        let (descriptor, input) = (socket.raw_descriptor()?, vec![0; READ_BYTES]);
        let io = Io { socket, output: Vec::new(), input, is_full: false, is_idle: false };
        let lane = event_loop.watch(descriptor, |token| {
            Arc::new(Self {
                session: Arc::downgrade(session),
                connection,
                event_loop: event_loop.clone(),
                descriptor,
                token,
                io: Mutex::new(Some(io)),
                is_due: AtomicBool::new(false),
            })
        })?;
        lane.ok_or_else(|| io::Error::other("its event loop has ended"))
    }

    pub(super) fn write(&self) {
        self.serve(Ready::default(), false);
    }

    pub(super) fn write_later(&self) {
        self.event_loop.request_flush();
    }

    /// Runs a pass in the loop's place, and has the client check for late requests.
    pub(super) fn check(&self) {
        self.serve(Ready { readable: true, writable: true, ended: true }, true);
    }

    /// Closes the socket, and discards the bytes that the server has not received.
    pub(super) fn reset(&self) {
        self.reset_on_close();
        self.close();
    }

    pub(super) fn reset_on_close(&self) {
        if let Some(io) = &*self.io.lock() {
            io.socket.reset_on_close();
        }
    }

    pub(super) fn close(&self) {
        if let Some(io) = self.io.lock().take() {
            self.event_loop.forget(self.descriptor, self.token);
            drop(io);
        }
    }

    /// Reads and writes as far as the socket is ready. Returns whether anything was received.
    fn serve(&self, ready: Ready, is_check: bool) -> bool {
        let Some(session) = self.session.upgrade() else { return false };
        session.serve(|deferred| {
            let mut io = self.io.lock();
            let Some(io) = &mut *io else { return false };
            if io.is_full && ready.writable {
                self.write_output(io);
            }
            let has_received = ready.readable && self.read(&session, io, ready.ended, deferred);
            if is_check || !has_received {
                session.step(deferred, |state, now| {
                    if is_check {
                        state.client.check_lane(self.connection, now);
                    }
                    self.take_output(io, state);
                });
            }
            if !io.is_full {
                self.write_output(io);
            }
            has_received
        })
    }

    /// Passes the available bytes to the client. Returns whether it got any, or an error.
    fn read(
        &self,
        session: &Arc<Session>,
        io: &mut Io,
        ended: bool,
        deferred: &mut Deferred,
    ) -> bool {
        let mut has_received = false;
        for _ in 0..MAX_READS {
            let read = match io.socket.read(&mut io.input) {
                Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return has_received,
                read => read,
            };
            has_received = true;
            session.step(deferred, |state, now| {
                match &read {
                    Ok(count) => {
                        state.client.lane_received(self.connection, &io.input[..*count], now);
                    }
                    Err(error) => {
                        let failure = session.dialer.diagnose(error);
                        state.client.lane_broken(self.connection, failure, now);
                    }
                }
                self.take_output(io, state);
            });
            // A read that does not fill the buffer has drained the socket. Only the end of the
            // stream may follow it.
            if !read.is_ok_and(|count| count == READ_BYTES || ended || io.socket.reads_by_record())
            {
                return true;
            }
        }
        self.schedule_pass();
        has_received
    }

    fn take_output(&self, io: &mut Io, state: &mut State) {
        // Requests that stay in the client can still be bundled.
        if !io.is_full {
            state.client.transmit_lane(self.connection, &mut io.output);
        }
        io.is_idle = state.client.is_lane_idle(self.connection);
    }

    /// Writes as much as the socket accepts without blocking.
    fn write_output(&self, io: &mut Io) {
        let is_full = loop {
            if io.output.is_empty() && !io.socket.has_unsent_bytes() {
                break false;
            }
            match io.socket.write(&io.output) {
                Ok(count) => drop(io.output.drain(..count)),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break true,
                // The next read fails too, and reports the error.
                Err(_) => {
                    io.output.clear();
                    self.schedule_pass();
                    break false;
                }
            }
        };
        if is_full != io.is_full {
            io.is_full = is_full;
            self.event_loop.watch_writing(self.descriptor, self.token, is_full);
        }
    }

    fn schedule_pass(&self) {
        self.is_due.store(true, Ordering::Release);
        self.event_loop.wake();
    }
}

impl Connection for LoopLane {
    fn run_pass(&self, ready: Ready) -> bool {
        let is_due =
            self.is_due.load(Ordering::Relaxed) && self.is_due.swap(false, Ordering::AcqRel);
        self.serve(Ready { readable: ready.readable || is_due, ..ready }, false)
    }

    fn is_idle(&self) -> bool {
        self.io.lock().as_ref().is_none_or(|io| io.is_idle && !io.is_full)
    }

    fn flush(&self) {
        self.write();
    }

    fn loop_ended(&self) {
        let Some(session) = self.session.upgrade() else { return };
        let abandon =
            |state: &mut State, now: Moment| state.client.lane_abandoned(self.connection, now);
        session.serve(|deferred| session.step(deferred, abandon));
        self.write();
    }
}
