//! Performs the I/O for a [`Protocol`], independently of the backend.
//!
//! A [`Driver`] runs its protocol in one task of the engine (`task.rs`), on connections that all
//! callers share. `lanes/` has the connections that threads and event loops use by themselves, and
//! `calls.rs` chooses between the two. `net/` opens sockets.

mod calls;
mod connection;
mod credentials;
mod lanes;
pub(crate) mod net;
mod task;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;

use tokio::sync::Notify;

pub(crate) use self::calls::Outcome;
pub(crate) use self::connection::Dialer;
pub(crate) use self::credentials::Refresher;
use self::lanes::Lanes;
pub(crate) use self::lanes::{ListenResult, LoopLane, WaitingThread};
use self::task::Io;
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::base::log::deferred;
use crate::base::sync::Mutex;
use crate::process::in_flight::{Count, HasInFlightCount, InFlightGuard};
use crate::process::{engine, exit};
use crate::protocol::lane::{LaneEnd, LaneGroup, LaneReport};
use crate::protocol::{
    Capabilities, Claim, ENGINE, Protocol, Request, RequestId, Response, ServerStatus, Signal,
};

/// Receives a driver's signals on behalf of its client. The methods may be called on any thread.
pub(crate) trait Sink: Send + Sync {
    /// Handles a signal. Called with no mutex held.
    fn signal(&self, signal: Signal);

    /// Returns the callback for the withdrawal of a cancelled attempt, which retries the withdrawal if
    /// it fails. A lane may be locked, so this method must not use the driver.
    fn on_withdrawal(&self, claim: Arc<Claim>) -> Done;
}

/// The last response to a request.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) response: Result<Response>,
    /// Whether a lane has passed the request on to the shared connection. The grant of a queued
    /// claim is then reported there, whichever listener the claim named.
    pub(crate) is_redirected: bool,
}

impl From<Result<Response>> for Reply {
    fn from(response: Result<Response>) -> Self {
        Self { response, is_redirected: false }
    }
}

/// The callback for a reply, called with no mutex held. It is dropped if its attempt is cancelled.
pub(crate) type Done = Box<dyn FnOnce(Reply) + Send>;

/// The callback for each part of a response except the last.
pub(crate) type OnPart = Arc<dyn Fn(Result<Response>) + Send + Sync>;

/// A protocol together with its I/O. Dropping the driver shuts the protocol down.
#[derive(Debug)]
pub(crate) struct Driver {
    shared: Arc<Shared>,
    pub(crate) capabilities: Capabilities,
}

/// What callers share with the task. The mutexes are locked in the order of the fields.
struct Shared {
    io: Mutex<Io>,
    /// No callback runs and no socket is used while this mutex is held.
    protocol: Mutex<Box<dyn Protocol>>,
    lanes: Lanes,
    inbox: Mutex<Inbox>,
    last_request: AtomicU64,
    wake: Arc<Notify>,
    dialer: Dialer,
    sink: Arc<dyn Sink>,
    /// 1 while the protocol is shutting down. Process exit waits for it to reach 0.
    closing: Count,
}

#[derive(Default)]
struct Inbox {
    commands: Vec<Command>,
    /// Whether the driver's task has been spawned and has not stopped.
    is_running: bool,
    is_shut_down: bool,
}

/// A request for the shared connection.
pub(crate) struct Submission {
    pub(crate) id: RequestId,
    pub(crate) request: Request,
    pub(crate) deadline: Moment,
    pub(crate) on_part: Option<OnPart>,
    pub(crate) done: Done,
}

enum Command {
    Submit(Submission),
    /// Cancels an attempt. `is_unread` is true if a response that has already arrived is discarded.
    Cancel {
        id: RequestId,
        withdrawn: Done,
        is_unread: bool,
    },
    Shutdown {
        until: Moment,
        closing: InFlightGuard<Shared>,
    },
}

/// An event from a connection, buffered until no mutex is held.
enum Delivery {
    Reply(Done, Result<Response>),
    Part(OnPart, Result<Response>),
    /// A request that a lane passes on to the shared connection.
    Redirect(Done, Request, Moment),
    Signal(Signal),
    Report(LaneGroup, LaneReport),
    EndLanes(LaneGroup, LaneEnd),
    /// A value whose destructor runs callbacks.
    Drop(Box<dyn Send>),
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

impl HasInFlightCount for Shared {
    fn count(&self) -> &Count {
        &self.closing
    }
}

struct NotifyWaker(Arc<Notify>);

impl std::task::Wake for NotifyWaker {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl Shared {
    fn next_id(&self) -> RequestId {
        self.last_request.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn submit(self: &Arc<Self>, request: Request, deadline: Moment, done: Done) -> RequestId {
        let id = self.next_id();
        self.send(Command::Submit(Submission { id, request, deadline, on_part: None, done }));
        id
    }

    /// Passes a command to the task, in the order of these calls.
    fn send(self: &Arc<Self>, command: Command) {
        let mut inbox = self.inbox.lock();
        inbox.commands.push(command);
        if std::mem::replace(&mut inbox.is_running, true) {
            drop(inbox);
            return self.wake.notify_one();
        }
        drop(inbox);
        match engine::handle() {
            Ok(engine) => drop(engine.spawn(task::run(self.clone()))),
            Err(error) => {
                let mut inbox = self.inbox.lock();
                inbox.is_running = false;
                let commands = std::mem::take(&mut inbox.commands);
                drop(inbox);
                for command in commands {
                    if let Command::Submit(Submission { request, done, .. }) = command {
                        done(request.failed(error.clone()).into());
                    }
                }
            }
        }
    }

    fn deliver_all(self: &Arc<Self>, deliveries: Vec<Delivery>) {
        for delivery in deliveries {
            self.deliver(delivery);
        }
    }

    fn deliver(self: &Arc<Self>, delivery: Delivery) {
        match delivery {
            Delivery::Reply(done, response) => done(response.into()),
            Delivery::Part(on_part, response) => on_part(response),
            Delivery::Redirect(done, mut request, deadline) => {
                // Have the grant sent to the engine: the claim's own lane has closed, or is
                // subscribed at another server.
                if let Request::Attempt { claim, .. } = &mut request {
                    Arc::make_mut(claim).listener = ENGINE;
                }
                let redirected = |reply| done(Reply { is_redirected: true, ..reply });
                self.submit(request, deadline, Box::new(redirected));
            }
            Delivery::Signal(signal) => {
                if signal == Signal::Reconnected {
                    self.lanes.close_retired();
                }
                self.sink.signal(signal);
            }
            Delivery::Report(group, report) => {
                // Waking the engine for each release would cost more than the release.
                let has_effects = !matches!(report, LaneReport::Released(_));
                deferred(|| {
                    if let Some(lanes) = self.protocol.lock().lanes() {
                        lanes.report(group, report, Moment::now());
                    }
                });
                if has_effects {
                    self.wake.notify_one();
                }
            }
            Delivery::EndLanes(group, end) => self.lanes.end(group, &end),
            Delivery::Drop(value) => drop(value),
        }
    }
}

impl Driver {
    /// Makes a driver, which starts with its first request.
    ///
    /// A protocol whose state can change from outside keeps the waker, and uses it to be polled
    /// again.
    pub(crate) fn new(
        protocol: impl FnOnce(Waker) -> Box<dyn Protocol>,
        dialer: Dialer,
        sink: Arc<dyn Sink>,
    ) -> Self {
        let wake = Arc::new(Notify::new());
        let mut protocol = protocol(Waker::from(Arc::new(NotifyWaker(wake.clone()))));
        let capabilities = protocol.capabilities();
        let shared = Arc::new(Shared {
            io: Mutex::default(),
            lanes: Lanes::new(protocol.lanes().is_some(), sink.clone()),
            protocol: Mutex::new(protocol),
            inbox: Mutex::default(),
            last_request: AtomicU64::new(0),
            wake,
            dialer,
            sink,
            closing: Count::default(),
        });
        exit::wait_at_exit(&shared);
        Self { shared, capabilities }
    }

    /// Returns the id for a [`Submission`].
    pub(crate) fn next_id(&self) -> RequestId {
        self.shared.next_id()
    }

    /// Starts a request on the shared connection. Its callbacks run on the engine's thread.
    pub(crate) fn submit(&self, submission: Submission) {
        self.shared.send(Command::Submit(submission));
    }

    /// Cancels a submitted attempt, unless its response has already arrived.
    pub(crate) fn cancel(&self, id: RequestId, claim: Arc<Claim>) {
        let withdrawn = self.shared.sink.on_withdrawal(claim);
        self.shared.send(Command::Cancel { id, withdrawn, is_unread: false });
    }

    pub(crate) fn status(&self, lock: &str) -> ServerStatus {
        self.shared.protocol.lock().status(lock)
    }

    /// Writes the submitted requests now, for a process that exits before the task runs again.
    pub(crate) fn flush(&self) {
        deferred(|| task::flush(&self.shared));
    }

    /// Closes every connection, once the in-flight withdrawals have completed, or at `until`.
    pub(crate) fn shut_down(&self, until: Moment) -> impl Future<Output = ()> + Send + use<> {
        let shared = self.shared.clone();
        if !std::mem::replace(&mut shared.inbox.lock().is_shut_down, true) {
            shared.send(Command::Shutdown { until, closing: InFlightGuard::new(shared.clone()) });
        }
        async move { shared.closing.wait_until_zero().await }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // A client that was never used starts no engine.
        if self.shared.inbox.lock().is_running {
            drop(self.shut_down(Moment::NEVER));
        }
    }
}
