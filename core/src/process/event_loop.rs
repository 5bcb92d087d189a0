//! Integrates with the event loop of another language. The loop watches one descriptor, and calls
//! [`EventLoop::run_pass`] for one *pass* over its connections when that is readable.
//!
//! The loop's own thread writes and reads its connections: a hop to the engine's thread and back
//! would take longer than the server does.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use mio::Token;
use rustc_hash::FxHashMap;

use crate::base::ids::LoopId;
use crate::base::sync::{Mutex, MutexGuard};
use crate::process::descriptor::{BorrowedFd, RawFd, wait_readable};
use crate::process::engine;
use crate::process::fork::{self, Inherited, ProcessLocal};
use crate::process::poller::{MAY_READ_WITHOUT_POLL, Poller, ReadyEvents, Waker};

/// The most events that one pass takes from the poller. The rest stay for the next pass.
pub(super) const MAX_EVENTS: usize = 64;
pub(super) const WAKER: Token = Token(0);
/// With up to this many connections, a pass reads each of them directly. With more, it first asks
/// the poller which of them are readable.
const MAX_DIRECT_READS: usize = 4;
/// How long a loop has to flush batched requests before the engine does.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(5);

/// One event loop. When it is dropped, its connections are closed, and the engine withdraws the
/// claims of attempts that were in flight on them. Those acquires fail with `Unavailable`.
#[derive(Debug)]
pub struct EventLoop {
    descriptor: RawFd,
    _inherited: Inherited,
    /// Whether this is the loop of the engine's own runtime.
    pub(crate) is_engine_loop: bool,
    pub(crate) shared: Arc<SharedLoop>,
}

/// The state of a loop that its connections and the engine share.
#[derive(Debug)]
pub(crate) struct SharedLoop {
    /// The loop's number in this process.
    pub(crate) id: LoopId,
    poll: ProcessLocal<Mutex<Poller>>,
    pub(super) waker: ProcessLocal<Waker>,
    connections: Mutex<Connections>,
    unsent: AtomicBool,
    /// Tells a runtime's loop to flush. Other loops check for unsent requests themselves
    /// ([`EventLoop::take_unsent`]).
    flusher: Option<Flusher>,
    /// Whether `waker` was used since the last pass.
    woken: AtomicBool,
    /// Whether an engine task is scheduled to flush unsent requests.
    is_flush_scheduled: AtomicBool,
}

#[derive(Debug, Default)]
struct Connections {
    by_token: FxHashMap<Token, Weak<dyn Connection>>,
    last: usize,
    closed: bool,
}

struct Flusher(Box<dyn Fn() + Send + Sync>);

impl std::fmt::Debug for Flusher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Flusher")
    }
}

/// What a connection is ready for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ready {
    pub(crate) readable: bool,
    pub(crate) writable: bool,
    /// Whether the peer has closed its side of the connection.
    pub(crate) ended: bool,
}

/// A connection that a loop's thread writes and reads.
pub(crate) trait Connection: std::fmt::Debug + Send + Sync {
    /// Writes and reads as far as the connection is ready. Returns whether anything was received.
    fn run_pass(&self, ready: Ready) -> bool;

    /// Whether the connection expects no response or message, and has nothing left to write.
    fn is_idle(&self) -> bool;

    /// Sends the batched requests.
    fn flush(&self);

    /// Called when the loop is dropped, after which there are no more passes.
    fn loop_ended(&self);
}

impl EventLoop {
    /// Creates a loop without connections.
    ///
    /// # Errors
    ///
    /// The operating system's error, if no descriptor is available.
    pub fn new() -> io::Result<Self> {
        Self::with(None, false)
    }

    /// The loop of the Tokio runtime that this is called on. `flusher` is called, on any thread,
    /// when requests are to be sent soon by [`flush`](Self::flush).
    pub(crate) fn for_current_runtime(
        flusher: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<Self> {
        Self::with(Some(Flusher(Box::new(flusher))), engine::is_here())
    }

    fn with(flusher: Option<Flusher>, is_engine_loop: bool) -> io::Result<Self> {
        static LAST: AtomicU32 = AtomicU32::new(0);
        fork::watch();
        let (poll, waker) = Poller::new(flusher.is_some())?;
        let descriptor = poll.descriptor();
        let shared = SharedLoop {
            id: LoopId(LAST.fetch_add(1, Ordering::Relaxed)),
            poll: ProcessLocal::new(Mutex::new(poll)),
            waker: ProcessLocal::new(waker),
            connections: Mutex::default(),
            unsent: AtomicBool::new(false),
            flusher,
            woken: AtomicBool::new(false),
            is_flush_scheduled: AtomicBool::new(false),
        };
        Ok(Self {
            descriptor,
            _inherited: Inherited::register(descriptor),
            is_engine_loop,
            shared: Arc::new(shared),
        })
    }

    /// The descriptor to watch. It is readable when there is something to do.
    pub fn descriptor(&self) -> RawFd {
        self.descriptor
    }

    /// Waits until the descriptor is readable, for at most `within`. Returns whether it is.
    ///
    /// # Errors
    ///
    /// The operating system's error, such as `Interrupted` after a signal.
    #[expect(unsafe_code, reason = "the loop knows its descriptor by its number")]
    pub fn wait(&self, within: Option<Duration>) -> io::Result<bool> {
        // SAFETY: the descriptor is open for as long as the loop lives, and is only polled.
        let descriptor = unsafe { BorrowedFd::borrow_raw(self.descriptor) };
        wait_readable([descriptor], within).map(|[readable]| readable)
    }

    /// A function that makes the descriptor readable. It may be called on any thread.
    pub fn waker(&self) -> impl Fn() + Send + Sync + 'static + use<> {
        let shared = self.shared.clone();
        move || shared.wake()
    }

    /// Processes all ready I/O without blocking. Callbacks of operations are called here. In a
    /// forked child, a pass does nothing.
    pub fn run_pass(&self) {
        if !self.shared.belongs_to_this_process() {
            return;
        }
        // Most passes are caused by a response, so reading directly saves a call to the poller.
        let woken = self.shared.woken.swap(false, Ordering::AcqRel);
        let readable = Ready { readable: true, ..Ready::default() };
        let (mut has_received, mut may_miss_events) = (false, false);
        let all = self.shared.all();
        if MAY_READ_WITHOUT_POLL && all.len() <= MAX_DIRECT_READS {
            for connection in all {
                has_received |= connection.run_pass(readable);
                // Unconsumed events keep the descriptor readable, but a Tokio runtime is notified of
                // each event only once. It would miss that a socket is writable again, or was closed
                // after a response. An idle connection finds that out with its next request.
                may_miss_events |= self.shared.flusher.is_some() && !connection.is_idle();
            }
        }
        if has_received && !woken && !may_miss_events {
            return;
        }
        let events = self.shared.ready();
        if events.len() == MAX_EVENTS {
            self.shared.wake();
        }
        for &(token, ready) in &*events {
            if token == WAKER {
                for connection in self.shared.all() {
                    connection.run_pass(Ready::default());
                }
            } else if let Some(connection) = self.shared.connection(token) {
                connection.run_pass(ready);
            }
        }
    }

    /// Whether requests were batched. If so, call [`flush`](Self::flush) once the loop has run its
    /// ready tasks. Returns true once per flush.
    pub fn take_unsent(&self) -> bool {
        // A load is cheaper than a swap.
        self.shared.unsent.load(Ordering::Relaxed)
            && self.shared.unsent.swap(false, Ordering::AcqRel)
    }

    /// Sends the batched requests.
    pub fn flush(&self) {
        if self.shared.belongs_to_this_process() {
            for connection in self.shared.all() {
                connection.flush();
            }
        }
    }
}

impl Drop for EventLoop {
    fn drop(&mut self) {
        if !self.shared.belongs_to_this_process() {
            // Another thread may have held the mutex at the fork.
            return;
        }
        let connections = {
            let mut connections = self.shared.connections();
            connections.closed = true;
            std::mem::take(&mut connections.by_token)
        };
        for connection in connections.into_values().filter_map(|known| known.upgrade()) {
            connection.loop_ended();
        }
    }
}

impl SharedLoop {
    fn belongs_to_this_process(&self) -> bool {
        self.poll.get().is_some()
    }

    /// `None` in a forked child: another thread may have held the mutex at the fork.
    fn poll(&self) -> Option<MutexGuard<'_, Poller>> {
        Some(self.poll.get()?.lock())
    }

    /// Takes the readiness events since the last call.
    fn ready(&self) -> ReadyEvents {
        self.poll().map_or_default(|mut poll| poll.take())
    }

    fn connections(&self) -> MutexGuard<'_, Connections> {
        self.connections.lock()
    }

    fn connection(&self, token: Token) -> Option<Arc<dyn Connection>> {
        self.connections().by_token.get(&token)?.upgrade()
    }

    fn all(&self) -> Vec<Arc<dyn Connection>> {
        self.connections().by_token.values().filter_map(Weak::upgrade).collect()
    }

    /// Wakes the event loop, so that it polls its connections.
    pub(crate) fn wake(&self) {
        if let Some(waker) = self.waker.get() {
            self.woken.store(true, Ordering::Release);
            // An error would mean that the counter is full, and then the descriptor is readable
            // anyway.
            let _ = waker.wake();
        }
    }

    /// Schedules the engine to flush the batched requests, in case the loop is blocked. Call it after
    /// setting `unsent`: either the scheduled task sees that flag, or a new task is started.
    fn flush_soon(self: &Arc<Self>) {
        if self.is_flush_scheduled.swap(true, Ordering::AcqRel) {
            return;
        }
        let shared = self.clone();
        engine::spawn(async move {
            tokio::time::sleep(FLUSH_TIMEOUT).await;
            // Clear the flag first, so that a request batched from here on schedules another task.
            shared.is_flush_scheduled.swap(false, Ordering::AcqRel);
            if shared.unsent.load(Ordering::Acquire) {
                for connection in shared.all() {
                    connection.flush();
                }
            }
        });
    }

    /// Asks the loop to flush soon. If the loop has no flusher, call this on the loop's thread, or
    /// before a pass.
    pub(crate) fn request_flush(self: &Arc<Self>) {
        match &self.flusher {
            None => self.unsent.store(true, Ordering::Relaxed),
            Some(flusher) => {
                if !self.unsent.swap(true, Ordering::AcqRel) {
                    (flusher.0)();
                }
            }
        }
        self.flush_soon();
    }

    /// Watches a socket; `None` if the loop is gone.
    pub(crate) fn watch<C: Connection + 'static>(
        &self,
        fd: RawFd,
        connection: impl FnOnce(Token) -> Arc<C>,
    ) -> io::Result<Option<Arc<C>>> {
        let mut connections = self.connections();
        let Some(mut poll) = self.poll().filter(|_| !connections.closed) else {
            return Ok(None);
        };
        connections.last += 1;
        let token = Token(connections.last);
        poll.watch(fd, token)?;
        let connection = connection(token);
        let known: Weak<C> = Arc::downgrade(&connection);
        connections.by_token.insert(token, known);
        Ok(Some(connection))
    }

    /// Starts or stops watching a full socket for writability.
    pub(crate) fn watch_writing(&self, fd: RawFd, token: Token, writing: bool) {
        if let Some(mut poll) = self.poll() {
            // If this fails, the affected requests time out.
            let _ = poll.watch_writing(fd, token, writing);
        }
    }

    /// Stops watching a socket. Call this before the socket is closed.
    pub(crate) fn forget(&self, fd: RawFd, token: Token) {
        if let Some(mut poll) = self.poll() {
            poll.forget(fd);
            drop(poll);
            self.connections().by_token.remove(&token);
        }
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::io::Write;
    use std::net::Shutdown;
    use std::os::fd::AsRawFd;
    use std::os::unix::net::UnixStream;
    use std::time::Instant;

    use super::*;

    /// A connection that always receives something, and records all readiness that it was given.
    #[derive(Debug, Default)]
    struct Busy(Mutex<Ready>);

    impl Connection for Busy {
        fn run_pass(&self, ready: Ready) -> bool {
            let mut known = self.0.lock();
            known.writable |= ready.writable;
            known.ended |= ready.ended;
            ready.readable
        }

        fn is_idle(&self) -> bool {
            false
        }

        fn flush(&self) {}

        fn loop_ended(&self) {}
    }

    fn watch(event_loop: &EventLoop, socket: &UnixStream) -> (Arc<Busy>, Token) {
        let mut token = WAKER;
        let busy = event_loop.shared.watch(socket.as_raw_fd(), |given| {
            token = given;
            Arc::new(Busy::default())
        });
        (busy.unwrap().unwrap(), token)
    }

    #[test]
    fn a_runtime_sees_writability_in_the_same_pass_as_a_response() {
        let event_loop = EventLoop::for_current_runtime(|| {}).unwrap();
        let (socket, mut server) = UnixStream::pair().unwrap();
        let (busy, token) = watch(&event_loop, &socket);
        event_loop.shared.watch_writing(socket.as_raw_fd(), token, true);
        server.write_all(b"an answer").unwrap();
        event_loop.run_pass();
        assert!(busy.0.lock().writable, "nothing would tell it a second time");
    }

    #[test]
    fn a_runtime_sees_a_close_in_the_same_pass_as_a_response() {
        let event_loop = EventLoop::for_current_runtime(|| {}).unwrap();
        let (socket, mut server) = UnixStream::pair().unwrap();
        let (busy, _) = watch(&event_loop, &socket);
        server.write_all(b"an answer").unwrap();
        server.shutdown(Shutdown::Both).unwrap();
        event_loop.run_pass();
        assert!(busy.0.lock().ended, "its other requests would wait for their deadlines");
    }

    #[tokio::test]
    async fn a_runtime_handles_more_events_than_fit_in_one_pass() {
        let event_loop = crate::process::runtimes::here().unwrap();
        let sockets: Vec<_> = (0..3 * MAX_EVENTS).map(|_| UnixStream::pair().unwrap()).collect();
        let busy: Vec<_> = sockets.iter().map(|(socket, _)| watch(&event_loop, socket).0).collect();
        for (_, server) in &sockets {
            server.shutdown(Shutdown::Both).unwrap();
        }
        let began = Instant::now();
        while !busy.iter().all(|busy| busy.0.lock().ended) {
            assert!(began.elapsed() < crate::HANG_LIMIT, "some sockets were forgotten");
            tokio::task::yield_now().await;
        }
    }
}
