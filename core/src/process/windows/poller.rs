//! Reports which sockets of an event loop are ready. Windows has no descriptor that stands for
//! several, as epoll's does. So an engine task watches each socket, records its readiness, and
//! notifies the loop. The loop then reads and writes, as it does on Unix.

use std::io::{self, Read, Write};
use std::ops::Deref;
use std::sync::Arc;

use mio::Token;
use rustc_hash::FxHashMap;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::{Notify, oneshot};

use super::descriptor::{AsRawFd, BorrowedFd, PipeReader, PipeWriter, RawFd, pipe};
use super::engine::{self, AbortOnDrop};
use super::event_loop::{EventLoop, Ready, WAKER};
use crate::base::sync::Mutex;

/// Whether a loop may read a socket without asking the poller first. A socket's task waits until
/// its event is taken.
pub(super) const MAY_READ_WITHOUT_POLL: bool = false;

/// The readiness events of one poll. Their sockets are watched again when this is dropped.
#[derive(Debug, Default)]
pub(super) struct ReadyEvents {
    events: Vec<(Token, Ready)>,
    paused: Vec<oneshot::Sender<()>>,
}

impl Deref for ReadyEvents {
    type Target = [(Token, Ready)];

    fn deref(&self) -> &Self::Target {
        &self.events
    }
}

/// The channel that notifies a loop to run a pass.
#[derive(Debug)]
enum Notifier {
    Task(Notify),
    Sockets(PipeReader, PipeWriter),
}

/// The events that the loop has not taken yet. If there are any, the loop has been notified.
#[derive(Debug)]
struct PendingEvents {
    untaken: Mutex<ReadyEvents>,
    notifier: Notifier,
}

impl PendingEvents {
    fn add(&self, event: (Token, Ready), paused: Option<oneshot::Sender<()>>) {
        let mut untaken = self.untaken.lock();
        let is_first = untaken.is_empty();
        if event.0 != WAKER || untaken.iter().all(|(token, _)| *token != WAKER) {
            untaken.events.push(event);
        }
        untaken.paused.extend(paused);
        drop(untaken);
        match &self.notifier {
            _ if !is_first => {}
            Notifier::Task(task) => task.notify_one(),
            // Ignore a failed write: if the socket is full, the reader already has a notification.
            Notifier::Sockets(_, writer) => drop((&*writer).write(&[1])),
        }
    }
}

#[derive(Debug)]
pub(super) struct Waker(Arc<PendingEvents>);

impl Waker {
    #[expect(clippy::unnecessary_wraps, reason = "it can fail on Unix")]
    pub(super) fn wake(&self) -> io::Result<()> {
        self.0.add((WAKER, Ready::default()), None);
        Ok(())
    }
}

#[derive(Debug)]
pub(super) struct Poller {
    pending: Arc<PendingEvents>,
    tasks: FxHashMap<RawFd, AbortOnDrop<()>>,
}

impl Poller {
    /// A poller and its waker, for the loop of a Tokio runtime or for another one.
    pub(super) fn new(for_current_runtime: bool) -> io::Result<(Self, Waker)> {
        let notifier = if for_current_runtime {
            Notifier::Task(Notify::new())
        } else {
            pipe().map(|(reader, writer)| Notifier::Sockets(reader, writer))?
        };
        let pending = Arc::new(PendingEvents { untaken: Mutex::default(), notifier });
        Ok((Self { pending: pending.clone(), tasks: FxHashMap::default() }, Waker(pending)))
    }

    /// The socket that is readable when something has happened. A runtime's loop has none.
    pub(super) fn descriptor(&self) -> RawFd {
        match &self.pending.notifier {
            Notifier::Task(_) => RawFd::MAX,
            Notifier::Sockets(reader, _) => reader.as_raw_fd(),
        }
    }

    /// Takes the readiness events since the last call, without blocking.
    pub(super) fn take(&mut self) -> ReadyEvents {
        // Drain the notification first, so that an event added from here on notifies again.
        if let Notifier::Sockets(reader, _) = &self.pending.notifier {
            drop((&*reader).read(&mut [0; 64]));
        }
        std::mem::take(&mut self.pending.untaken.lock())
    }

    pub(super) fn watch(&mut self, fd: RawFd, token: Token) -> io::Result<()> {
        self.watch_writing(fd, token, false)
    }

    #[expect(unsafe_code, reason = "a loop knows its sockets by their numbers")]
    pub(super) fn watch_writing(&mut self, fd: RawFd, token: Token, on: bool) -> io::Result<()> {
        let interest =
            if on { Interest::READABLE | Interest::WRITABLE } else { Interest::READABLE };
        // Tokio wants to own what it watches, so it gets a second handle of the socket.
        // SAFETY: a connection keeps its socket open until it has called `forget`.
        let socket = unsafe { BorrowedFd::borrow_raw(fd) }.try_clone_to_owned()?;
        let engine = engine::handle().map_err(io::Error::other)?;
        let task = engine.spawn(watch_socket(socket.into(), interest, token, self.pending.clone()));
        self.tasks.insert(fd, AbortOnDrop(task));
        Ok(())
    }

    pub(super) fn forget(&mut self, fd: RawFd) {
        self.tasks.remove(&fd);
    }
}

/// Reports a socket's readiness to its loop. If this fails, the affected requests time out.
async fn watch_socket(
    socket: std::net::TcpStream,
    interest: Interest,
    token: Token,
    pending: Arc<PendingEvents>,
) {
    let Ok(socket) = TcpStream::from_std(socket) else { return };
    while let Ok(ready) = socket.ready(interest).await {
        let ready = Ready {
            readable: ready.is_readable(),
            writable: ready.is_writable(),
            ended: ready.is_read_closed(),
        };
        let (paused, handled) = oneshot::channel();
        pending.add((token, ready), Some(paused));
        let _ = handled.await;
        // Tokio asks the system again only after a read or write that would block. If
        // something is left to read, the system says so at once.
        let _ = socket.try_io(interest, || Err::<(), _>(io::ErrorKind::WouldBlock.into()));
    }
}

/// A loop's registration with its Tokio runtime.
pub(super) struct Watched(Arc<PendingEvents>);

impl Watched {
    pub(super) fn new(event_loop: &EventLoop) -> io::Result<Self> {
        let pending = event_loop.shared.waker.get().map(|waker| Self(waker.0.clone()));
        pending.ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    /// Waits until the loop has work. Returns false if the loop does not belong to a runtime.
    pub(super) async fn wait_for_events(&self) -> bool {
        let Notifier::Task(task) = &self.0.notifier else { return false };
        task.notified().await;
        true
    }
}
