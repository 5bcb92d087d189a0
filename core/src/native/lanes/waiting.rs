//! A thread waits on its own lane, and reads the message that ends its wait.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Duration;

use super::thread::ThreadLane;
use crate::base::clock::Moment;
use crate::native::Shared;
use crate::native::net::socket::is_transient;
use crate::process::descriptor::{
    AsFd, AsRawFd, BorrowedFd, PipeReader, PipeWriter, pipe, wait_readable,
};
use crate::process::fork::{Inherited, ProcessLocal, are_descriptors_closed};
use crate::protocol::Signal;
use crate::protocol::lane::LaneEvent;

/// A subscribed lane while its thread waits for a grant.
pub(crate) struct WaitingThread {
    shared: ProcessLocal<Arc<Shared>>,
    wake_pipe: Arc<WakePipe>,
    /// `None` once the lane has broken.
    lane: Option<ThreadLane>,
}

/// What has ended a [`WaitingThread::listen`].
#[derive(Debug)]
pub(crate) enum ListenResult {
    Signal(Signal),
    /// Another thread has used the waker.
    WakeUp,
    /// The timeout passed, or an operating system signal interrupted the wait.
    Nothing,
}

impl WaitingThread {
    /// Lets a thread wait on its lane. If that is not possible, the lane is put back.
    pub(in crate::native) fn new(shared: &Arc<Shared>, mut lane: ThreadLane) -> Option<Self> {
        if lane.open.subscription.is_none()
            && shared.delivers_grants(lane.open.group.id)
            && let Ok(wake_pipe) = WakePipe::new()
        {
            lane.open.subscribe(shared);
            lane.wake_pipe = Some(Arc::new(wake_pipe));
            lane.write(shared);
        }
        let Some(wake_pipe) = lane.wake_pipe.clone() else {
            shared.put_back(lane);
            return None;
        };
        Some(Self { shared: ProcessLocal::new(shared.clone()), wake_pipe, lane: Some(lane) })
    }

    /// A waker that ends a [`listen`](Self::listen) from another thread.
    pub(crate) fn waker(&self) -> Waker {
        self.wake_pipe.clone().into()
    }

    /// Waits for a message, a wake-up or an operating system signal, for at most `within`. After an
    /// error, no more messages arrive.
    pub(crate) fn listen(&mut self, within: Option<Duration>) -> io::Result<ListenResult> {
        let heard = self.try_listen(within);
        if heard.is_err() {
            self.lane = None;
        }
        heard
    }

    fn try_listen(&mut self, within: Option<Duration>) -> io::Result<ListenResult> {
        let (Some(shared), Some(lane)) = (self.shared.get(), &mut self.lane) else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        loop {
            lane.write(shared);
            while let Some(event) = lane.open.lane.poll_event(Moment::now()) {
                match event {
                    LaneEvent::Signal(signal) => return Ok(ListenResult::Signal(signal)),
                    event => lane.deliver(shared, event),
                }
            }
            if !lane.open.lane.is_usable() {
                return Err(io::ErrorKind::NotConnected.into());
            }
            if !lane.open.socket.has_read_ahead() {
                match self.wake_pipe.wait(lane.open.socket.descriptor()?, within) {
                    Ok(Readable { socket: false, wake_pipe: false }) => {
                        return Ok(ListenResult::Nothing);
                    }
                    Ok(Readable { wake_pipe: true, .. }) => return Ok(ListenResult::WakeUp),
                    Ok(Readable { socket: true, .. }) => {}
                    // Return, so that the caller can check for an interrupt immediately.
                    Err(error) if is_transient(&error) => return Ok(ListenResult::Nothing),
                    Err(error) => return Err(error),
                }
            }
            lane.read(shared);
        }
    }
}

impl Drop for WaitingThread {
    fn drop(&mut self) {
        match (self.shared.get(), self.lane.take()) {
            (Some(shared), Some(lane)) => shared.put_back(lane),
            // In a forked child, leak the lane: dropping it would run the parent's callbacks.
            (_, lane) => std::mem::forget(lane),
        }
    }
}

/// A pipe by which another thread wakes a thread that is blocked on its lane.
#[derive(Debug)]
pub(super) struct WakePipe(ProcessLocal<Pipe>);

#[derive(Debug)]
struct Pipe {
    reader: PipeReader,
    writer: PipeWriter,
    _inherited: [Inherited; 2],
}

impl Wake for WakePipe {
    fn wake(self: Arc<Self>) {
        if let Some(pipe) = self.0.get() {
            // The pipe can't be full: each wait drains it, and is woken only once.
            let _ = (&pipe.writer).write(&[1]);
        }
    }
}

/// Whether the socket and the wake pipe are readable.
struct Readable {
    socket: bool,
    wake_pipe: bool,
}

impl WakePipe {
    fn new() -> io::Result<Self> {
        let (reader, writer) = pipe()?;
        let inherited = [reader.as_raw_fd(), writer.as_raw_fd()].map(Inherited::register);
        Ok(Self(ProcessLocal::new(Pipe { reader, writer, _inherited: inherited })))
    }

    /// Waits until the socket is readable or the pipe is woken, for at most `within`.
    fn wait(&self, socket: BorrowedFd<'_>, within: Option<Duration>) -> io::Result<Readable> {
        let Some(pipe) = self.0.get() else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        let [socket, wake_pipe] = wait_readable([socket, pipe.reader.as_fd()], within)?;
        // If the program has closed all descriptors, their numbers may belong to other files by now.
        if are_descriptors_closed() {
            return Err(io::ErrorKind::NotConnected.into());
        }
        if wake_pipe {
            let _ = (&pipe.reader).read(&mut [0; 16]);
        }
        Ok(Readable { socket, wake_pipe })
    }
}
