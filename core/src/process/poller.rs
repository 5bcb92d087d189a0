//! Reports which sockets of an event loop are ready, through a single epoll or kqueue descriptor.

use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::time::Duration;

pub(super) use mio::Waker;
use mio::event::Event;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use tokio::io::unix::AsyncFd;

use super::event_loop::{EventLoop, MAX_EVENTS, Ready, WAKER};

/// Whether a loop may read a socket without asking the poller first.
pub(super) const MAY_READ_WITHOUT_POLL: bool = true;

/// The readiness events of one poll.
pub(super) type ReadyEvents = Vec<(Token, Ready)>;

#[derive(Debug)]
pub(super) struct Poller(Poll, Events);

impl Poller {
    /// A poller and its waker, for the loop of a Tokio runtime or for another one.
    pub(super) fn new(_of_runtime: bool) -> io::Result<(Self, Waker)> {
        let poll = Poll::new()?;
        let waker = Waker::new(poll.registry(), WAKER)?;
        Ok((Self(poll, Events::with_capacity(MAX_EVENTS)), waker))
    }

    /// Returns the poller's own descriptor, which is readable while events are pending.
    pub(super) fn descriptor(&self) -> RawFd {
        self.0.as_raw_fd()
    }

    /// Takes the readiness events since the last call, without blocking.
    pub(super) fn take(&mut self) -> ReadyEvents {
        let Self(poll, events) = self;
        // This fails only if a signal interrupts it, and then the descriptor stays readable.
        if poll.poll(events, Some(Duration::ZERO)).is_err() {
            return Vec::new();
        }
        let ready = |event: &Event| Ready {
            readable: event.is_readable(),
            writable: event.is_writable(),
            ended: event.is_read_closed() || event.is_error(),
        };
        events.iter().map(|event| (event.token(), ready(event))).collect()
    }

    pub(super) fn watch(&mut self, fd: RawFd, token: Token) -> io::Result<()> {
        self.0.registry().register(&mut SourceFd(&fd), token, Interest::READABLE)
    }

    pub(super) fn watch_writing(&mut self, fd: RawFd, token: Token, on: bool) -> io::Result<()> {
        let interest =
            if on { Interest::READABLE | Interest::WRITABLE } else { Interest::READABLE };
        self.0.registry().reregister(&mut SourceFd(&fd), token, interest)
    }

    pub(super) fn forget(&mut self, fd: RawFd) {
        let _ = self.0.registry().deregister(&mut SourceFd(&fd));
    }
}

/// A loop's registration with its Tokio runtime. Drop it before the loop.
pub(super) struct Watched(AsyncFd<RawFd>);

impl Watched {
    #[expect(deprecated, reason = "what replaces `with_interest` is not in Tokio 1.49")]
    pub(super) fn new(event_loop: &EventLoop) -> io::Result<Self> {
        AsyncFd::with_interest(event_loop.descriptor(), tokio::io::Interest::READABLE).map(Self)
    }

    /// Waits until the loop has work. Returns false if the runtime is shutting down.
    pub(super) async fn wait_for_events(&self) -> bool {
        // Clear readiness before the pass, so that no event during the pass is missed.
        self.0.readable().await.map(|mut ready| ready.clear_ready()).is_ok()
    }
}
