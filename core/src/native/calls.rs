//! Sends a request for a task or a thread: on the caller's own connection (a lane) if there is one,
//! otherwise on the shared connection.

use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};

use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::lanes::{LoopLane, ThreadReply, WaitingThread};
use super::{Command, Done, Driver, Reply, Shared};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::process::event_loop::EventLoop;
use crate::process::interrupt::{INTERRUPT_CHECK, Interrupt, interrupted};
use crate::process::{engine, fork, runtimes};
use crate::protocol::{Answer, Claim, ENGINE, Request, RequestId, Response};

/// The outcome of a thread's request.
pub(crate) struct Outcome {
    pub(crate) response: Result<Response>,
    /// The listener that is notified of the grant, if a claim is queued.
    pub(crate) listener: u32,
    /// The connection on which the thread can wait for that grant.
    pub(crate) waits_on: Option<WaitingThread>,
}

impl From<Result<Response>> for Outcome {
    fn from(response: Result<Response>) -> Self {
        Self { response, listener: ENGINE, waits_on: None }
    }
}

/// Cancels an attempt if it is dropped before its caller has taken the response.
struct CancelOnDrop<'a> {
    shared: &'a Arc<Shared>,
    lane: Option<Arc<LoopLane>>,
    id: RequestId,
    /// `None` once the response was taken, and for other requests.
    claim: Option<Arc<Claim>>,
    generation: u64,
}

impl<'a> CancelOnDrop<'a> {
    fn submit(
        shared: &'a Arc<Shared>,
        lane: Option<Arc<LoopLane>>,
        request: Request,
        deadline: Moment,
        done: Done,
    ) -> Self {
        let claim = match &request {
            Request::Attempt { claim, .. } => Some(claim.clone()),
            _ => None,
        };
        let id = match &lane {
            Some(lane) => lane.submit(request, deadline, done),
            None => shared.submit(request, deadline, done),
        };
        Self { shared, lane, id, claim, generation: fork::generation() }
    }
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        // A forked child must not cancel the attempt, which belongs to its parent.
        let Some(claim) = self.claim.take().filter(|_| self.generation == fork::generation())
        else {
            return;
        };
        if self.lane.as_ref().is_some_and(|lane| lane.cancel(self.id)) {
            return;
        }
        let withdrawn = self.shared.sink.on_withdrawal(claim);
        match self.lane {
            Some(_) => withdrawn(Err(unread_response_error()).into()),
            None => self.shared.send(Command::Cancel { id: self.id, withdrawn, is_unread: true }),
        }
    }
}

/// The error for an attempt whose response was never read. That response may have been a grant.
pub(super) fn unread_response_error() -> Error {
    Error::unavailable("an attempt was cancelled after its response").maybe_done()
}

/// The error of a request whose callback was dropped.
fn dropped_callback_error() -> Error {
    Error::unavailable("the connection was closed with its runtime").maybe_done()
}

impl Driver {
    /// Whether callers may have connections of their own.
    pub(crate) fn has_lanes(&self) -> bool {
        self.shared.lanes.are_supported
    }

    /// The open lane of an event loop to the server of this lock. If there is none, a busy
    /// client opens one in the background.
    pub(crate) fn lane_of(&self, event_loop: &EventLoop, lock: &str) -> Option<Arc<LoopLane>> {
        let lane = self.shared.loop_lane(event_loop, lock)?;
        self.shared.lanes.can_preserve_order().then_some(lane)
    }

    /// Like [`lane_of`](Self::lane_of), for the current Tokio runtime.
    fn current_runtime_lane(&self, lock: &str) -> Option<Arc<LoopLane>> {
        let event_loop = self.has_lanes().then(runtimes::here)??;
        if event_loop.is_engine_loop { None } else { self.lane_of(&event_loop, lock) }
    }

    /// The listener that a claim may name if its caller is a task of the current Tokio runtime.
    pub(crate) fn current_runtime_listener(&self, lock: &str) -> u32 {
        let lanes = &self.shared.lanes;
        let lane = self
            .shared
            .lane_group(lock)
            .and_then(|group| lanes.of_loop(group, &*runtimes::current_if_exists()?));
        lane.filter(|_| lanes.can_preserve_order()).map_or(ENGINE, |lane| lane.listener())
    }

    /// Whether this listener is notified of grants.
    pub(crate) fn has_listener(&self, listener: u32) -> bool {
        listener == ENGINE || self.shared.lanes.has_listener(listener)
    }

    /// Polls the lanes of callers' event loops, which may be blocked. Never returns.
    pub(crate) async fn poll_caller_lanes(&self) {
        self.shared.lanes.poll_loop_lanes().await;
    }

    /// Sends a request with a single-part response, from any executor. Dropping the future cancels
    /// an attempt.
    pub(crate) async fn request(&self, request: Request, deadline: Moment) -> Reply {
        let lane = match &request {
            Request::Attempt { claim, .. } | Request::Release { claim } => {
                self.current_runtime_lane(&claim.name)
            }
            _ => None,
        };
        let is_attempt = matches!(request, Request::Attempt { .. });
        let (send, receive) = oneshot::channel();
        // The caller may have dropped the receiver.
        let done = Box::new(move |reply| drop(send.send(reply)));
        let mut cancel = CancelOnDrop::submit(&self.shared, lane, request, deadline, done);
        let reply = receive.await;
        cancel.claim = None;
        reply.unwrap_or_else(|_| {
            // A lane withdraws its attempts when its runtime ends, so their tokens can't be retried.
            let error = dropped_callback_error();
            Err(if is_attempt { error.permanent() } else { error }).into()
        })
    }

    /// Sends an attempt or a release, and blocks the calling thread until the response. `waits_for_grant` is
    /// true if this thread will also wait for the grant.
    ///
    /// Returns `Cancelled` if `interrupt` returns true. An attempt is then withdrawn; a release may
    /// or may not be executed.
    pub(crate) fn call(
        &self,
        request: Request,
        deadline: Moment,
        waits_for_grant: bool,
        interrupt: Interrupt<'_>,
    ) -> Outcome {
        let shared = &self.shared;
        let waits_for_grant =
            waits_for_grant && matches!(request, Request::Attempt { queue: true, .. });
        let lane = shared.lanes.can_preserve_order().then(|| shared.idle_lane(&request));
        let Some(mut lane) = lane.flatten() else {
            return self.call_shared(request, deadline, interrupt).into();
        };
        let listener = if waits_for_grant { lane.listener() } else { ENGINE };
        let request = match request {
            Request::Attempt { claim, queue: true } if listener != ENGINE => {
                let claim = Arc::new(Claim { listener, ..Claim::clone(&claim) });
                Request::Attempt { claim, queue: true }
            }
            request => request,
        };
        match lane.exchange(shared, request, deadline, interrupt) {
            ThreadReply::Response(response @ Ok(Response::Attempt(Answer::Queued { .. })))
                if waits_for_grant =>
            {
                Outcome { response, listener, waits_on: WaitingThread::new(shared, lane) }
            }
            ThreadReply::Response(response) => {
                shared.put_back(lane);
                Outcome { response, listener, waits_on: None }
            }
            ThreadReply::Redirect(request) => {
                shared.put_back(lane);
                self.call_shared(request, deadline, interrupt).into()
            }
            ThreadReply::Interrupted(id) => {
                lane.abandon(shared, id);
                Err(interrupted()).into()
            }
        }
    }

    fn call_shared(
        &self,
        request: Request,
        deadline: Moment,
        interrupt: Interrupt<'_>,
    ) -> Result<Response> {
        let (send, receive) = sync_channel(1);
        // The caller may have dropped the receiver.
        let done = Box::new(move |reply: Reply| drop(send.send(reply.response)));
        let mut cancel = CancelOnDrop::submit(&self.shared, None, request, deadline, done);
        let response = loop {
            match receive.recv_timeout(INTERRUPT_CHECK) {
                Ok(response) => break response,
                Err(RecvTimeoutError::Disconnected) => break Err(dropped_callback_error()),
                Err(RecvTimeoutError::Timeout) if interrupt() => return Err(interrupted()),
                Err(RecvTimeoutError::Timeout) if Moment::now() < deadline + engine::OVERDUE => {}
                Err(RecvTimeoutError::Timeout) => {
                    break Err(engine::engine_stalled_error().maybe_done());
                }
            }
        };
        // Only an interrupt cancels the attempt. After an error, the machine may retry with the same
        // token, and a cancel would free the lock that the retry gets.
        cancel.claim = None;
        response
    }

    /// Sends a release for a caller that does not wait for the response, and never blocks. The
    /// caller's next request follows the release on the same connection.
    pub(crate) fn send_release(
        &self,
        event_loop: Option<&EventLoop>,
        claim: Arc<Claim>,
        deadline: Moment,
        done: Done,
    ) {
        let (shared, name) = (&self.shared, claim.name.clone());
        let request = Request::Release { claim };
        if event_loop.is_some() || Handle::try_current().is_ok() {
            let here = event_loop.is_none().then(runtimes::current_if_exists).flatten();
            let event_loop = event_loop.or(here.as_deref()).filter(|of| !of.is_engine_loop);
            if let Some(lane) = event_loop.and_then(|of| shared.loop_lane(of, &name)) {
                return lane.submit_unawaited(request, deadline, done);
            }
        } else if let Some(lane) = shared.idle_lane(&request) {
            return lane.submit_unawaited(shared, request, deadline, done);
        }
        let in_flight = shared.lanes.shared_releases.clone();
        let done = move |reply| {
            drop(in_flight);
            done(reply);
        };
        shared.submit(request, deadline, Box::new(done));
        // The process may end before the engine's thread runs again.
        if self.has_lanes() {
            self.flush();
        }
    }
}
