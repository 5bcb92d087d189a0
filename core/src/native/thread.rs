//! The socket of a lane that one thread at a time borrows, and uses with blocking calls.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use super::connection::Dialer;
use super::lanes::READ_BYTES;
use super::net::socket::{Socket, is_transient};
use super::session::{Session, State};
use super::wake_pipe::WakePipe;
use crate::base::clock::Moment;
use crate::client::Duty;
use crate::process::interrupt::INTERRUPT_CHECK;
use crate::protocol::{ConnectionId, Failure};

/// After this many reads in a row, the clock is checked: a server may never stop sending.
const MAX_READS: u32 = 16;

pub(super) struct ThreadLane {
    connection: ConnectionId,
    socket: Socket,
    duty: Duty,
    /// The bytes to write before the duty.
    output: Vec<u8>,
    input: Vec<u8>,
    /// The number of reads since the last check, in this loan.
    reads: u32,
    /// Wakes the thread while it listens. It is made for the first wait.
    wake_pipe: Option<Arc<WakePipe>>,
}

/// The result of a duty.
pub(super) enum Progress {
    Written,
    /// No bytes have come.
    Quiet,
    Received(usize),
    Broken(Failure),
}

impl ThreadLane {
    pub(super) fn new(connection: ConnectionId, mut socket: Socket) -> io::Result<Box<Self>> {
        socket.set_blocking(Some(INTERRUPT_CHECK))?;
        let (duty, output, input) = (Duty::Check, Vec::new(), vec![0; READ_BYTES]);
        Ok(Box::new(Self { connection, socket, duty, output, input, reads: 0, wake_pipe: None }))
    }

    /// Gets the next duty. If there is none, the socket is put back.
    pub(super) fn next_duty(
        mut self: Box<Self>,
        state: &mut State,
        now: Moment,
    ) -> Option<Box<Self>> {
        if let Some(duty) = state.client.poll_lane(self.connection, &mut self.output, now) {
            self.duty = duty;
            return Some(self);
        }
        self.reads = 0;
        state.sockets.threads.insert(self.connection, self);
        None
    }

    /// Makes the socket's close discard the bytes that the server has not received.
    pub(super) fn reset_on_close(&self) {
        self.socket.reset_on_close();
    }

    pub(super) fn is_listening(&self) -> bool {
        self.duty == Duty::Listen
    }

    pub(super) fn awaits_response(&self) -> bool {
        self.duty == Duty::Read
    }

    /// Returns the waker that ends the duty from another thread, if it needs one.
    pub(super) fn waker(&mut self) -> Option<Waker> {
        if !self.is_listening() {
            return None;
        }
        if self.wake_pipe.is_none() {
            self.wake_pipe = WakePipe::new().ok().map(Arc::new);
        }
        self.wake_pipe.clone().map(Waker::from)
    }

    /// Performs the duty. `limit` returns how long the thread may listen.
    pub(super) fn perform(
        &mut self,
        dialer: &Dialer,
        limit: impl FnOnce() -> Option<Duration>,
    ) -> Progress {
        let read = match (self.write(), self.duty) {
            (Ok(()), Duty::Write { .. }) => return Progress::Written,
            // After any other error the read fails, too, and may bring the server's reason.
            (Err(error), duty) if is_transient(&error) || duty != Duty::Read => {
                return Progress::Broken(dialer.diagnose(&error));
            }
            (_, Duty::Check) if !self.socket.is_readable() => return Progress::Quiet,
            (_, Duty::Check) => self.socket.without_blocking(|socket| socket.read(&mut self.input)),
            (_, Duty::Listen) => self.listen(limit()),
            _ => self.socket.read(&mut self.input),
        };
        match read {
            Ok(0) => Progress::Broken(dialer.diagnose(&io::ErrorKind::UnexpectedEof.into())),
            Ok(count) => Progress::Received(count),
            Err(error) if is_transient(&error) => Progress::Quiet,
            Err(error) => Progress::Broken(dialer.diagnose(&error)),
        }
    }

    fn write(&mut self) -> io::Result<()> {
        if self.output.is_empty() {
            return Ok(());
        }
        let write =
            |socket: &mut Socket| socket.write_all(&self.output).and_then(|()| socket.flush());
        // Making the socket non-blocking and back takes four system calls.
        let written = match self.duty {
            Duty::Check | Duty::Write { is_small: false } => self.socket.without_blocking(write),
            _ => write(&mut self.socket),
        };
        self.output.clear();
        written
    }

    /// Reads once the socket is readable. A wake-up, a signal or the limit end the wait before.
    fn listen(&mut self, limit: Option<Duration>) -> io::Result<usize> {
        let pipe = self.wake_pipe.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        if !self.socket.has_read_ahead() && !pipe.wait(self.socket.descriptor()?, limit)? {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.socket.read(&mut self.input)
    }

    /// Whether it is time to look at the clock, and for an interrupt.
    pub(super) fn needs_check(&self, progress: &Progress) -> bool {
        matches!(progress, Progress::Quiet) || self.reads >= MAX_READS
    }

    /// Reports the result of a duty, and returns the lane if it has another one.
    pub(super) fn report(
        mut self: Box<Self>,
        session: &Arc<Session>,
        progress: Progress,
    ) -> Option<Box<Self>> {
        let needs_check = self.needs_check(&progress);
        self.reads = if needs_check { 0 } else { self.reads + 1 };
        let report = |state: &mut State, now| {
            match progress {
                Progress::Received(count) => {
                    state.client.lane_received(self.connection, &self.input[..count], now);
                }
                Progress::Broken(failure) => {
                    state.client.lane_broken(self.connection, failure, now);
                }
                Progress::Written | Progress::Quiet => {}
            }
            if needs_check {
                state.client.check_lane(self.connection, now);
            }
            self.next_duty(state, now)
        };
        session.serve(|deferred| session.step(deferred, report))
    }

    /// Performs the remaining duties of a loan that has no blocking ones.
    pub(super) fn finish(self: Box<Self>, session: &Arc<Session>) {
        let mut next = Some(self);
        while let Some(mut lane) = next {
            let progress = lane.perform(&session.dialer, || None);
            next = lane.report(session, progress);
        }
    }

    /// Ends the loan of a call that no longer blocks.
    pub(super) fn give_back(self: Box<Self>, session: &Arc<Session>) {
        let give_back = |state: &mut State, now| {
            state.client.stop_waiting_on(self.connection);
            self.next_duty(state, now)
        };
        if let Some(lane) = session.serve(|deferred| session.step(deferred, give_back)) {
            lane.finish(session);
        }
    }
}
