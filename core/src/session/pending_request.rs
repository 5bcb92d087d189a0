//! Requests in flight, and the delivery of their responses to the machine.

use std::sync::Arc;

use super::{CallProgress, CallerKind, Session};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::expiry::ExpirySupport;
use crate::decisions::machine::{Caller, ReplyTo, Request, RequestTimer, Response};
use crate::native::{Done, LoopLane, OnPart, Outcome, Reply};
use crate::process::event_loop::EventLoop;
use crate::process::fork::ProcessLocal;
use crate::process::in_flight::InFlightGuard;
use crate::process::interrupt::Interrupt;
use crate::protocol::{Answer, Claim, Signal};

/// A request in flight. Dropping it without a response tells the machine that none will arrive.
#[derive(Debug)]
pub(crate) struct PendingRequest {
    session: ProcessLocal<Arc<Session>>,
    request_id: u64,
    reply_to: Option<ReplyTo>,
    /// Set if the request is measured.
    timer: Option<RequestTimer>,
    /// The call that sends this request itself, if any. Dropping the request without a response
    /// also removes that call's receiver.
    pub(super) sending_call: Option<u32>,
}

/// An attempt or a release that the caller sends on its own connection.
#[derive(Debug)]
pub(crate) struct CallerRequest {
    pub(crate) pending_request: PendingRequest,
    pub(crate) claim: Arc<Claim>,
    /// For an attempt, whether the claim may join the queue; `None` for a release.
    pub(crate) queue: Option<bool>,
    pub(crate) deadline: Moment,
}

impl PendingRequest {
    pub(super) fn new(
        session: &Arc<Session>,
        request_id: u64,
        reply_to: ReplyTo,
        timer: Option<RequestTimer>,
    ) -> Self {
        let session = ProcessLocal::new(session.clone());
        Self { session, request_id, reply_to: Some(reply_to), timer, sending_call: None }
    }

    /// The request's session; `None` in a forked child.
    pub(super) fn session(&self) -> Option<&Arc<Session>> {
        self.session.get()
    }

    /// Passes the response to the machine.
    pub(crate) fn handle_response(
        mut self,
        response: Result<Response>,
        caller_kind: CallerKind<'_>,
    ) -> CallProgress {
        self.complete(response, caller_kind)
    }

    fn complete(
        &mut self,
        response: Result<Response>,
        caller_kind: CallerKind<'_>,
    ) -> CallProgress {
        let (Some(session), Some(reply_to)) = (self.session.get(), self.reply_to.take()) else {
            return CallProgress::default();
        };
        let (mut state, now) = (session.state(), Moment::now());
        state.requests_in_flight -= 1;
        if let Some(timer) = self.timer {
            state.machine.request_ended(timer, &response, now);
        }
        if !state.take_cancelled(self.request_id) {
            state.machine.handle_response(reply_to, response, &session.servers(), now);
        } else if let ReplyTo::Attempt { claim, .. } = reply_to
            && !matches!(response, Ok(Response::Attempt(Answer::Busy { .. })))
        {
            state.machine.withdraw(claim, response.is_err(), now);
        }
        session.process_output(state, caller_kind)
    }

    /// Sends the request through the engine.
    pub(super) fn send_by_engine(self, request: Request, deadline: Moment) {
        let Some(session) = self.session.get().cloned() else { return };
        // A server that stores expiries keeps an abandoned lock without being asked. A drop-in
        // abandons every lease, and must not wake the engine for that.
        if matches!(request, Request::LetLapse { .. })
            && session.transport.capabilities().expiries == ExpirySupport::Stored
        {
            return drop(self.handle_response(Ok(Response::Done), CallerKind::Engine));
        }
        let handle = session.transport.new_handle();
        if matches!(self.reply_to, Some(ReplyTo::Attempt { .. })) {
            session.state().attempts.insert(self.request_id, handle.clone());
        }
        let has_parts = matches!(request, Request::Extend { .. } | Request::Replicate { .. });
        let on_part = self.reply_to.clone().filter(|_| has_parts).map(|reply_to| {
            let session = ProcessLocal::new(session.clone());
            Arc::new(move |part| {
                let Some(session) = session.get() else { return };
                let mut state = session.state();
                state.machine.handle_response(
                    reply_to.clone(),
                    part,
                    &session.servers(),
                    Moment::now(),
                );
                session.process_output(state, CallerKind::Engine);
            }) as OnPart
        });
        let done =
            move |reply: Reply| drop(self.handle_response(reply.response, CallerKind::Engine));
        session.transport.submit(handle, request, deadline, on_part, Box::new(done));
    }
}

impl Session {
    /// Returns the callback for the response to the withdrawal of a cancelled attempt.
    pub(super) fn on_withdrawal(self: &Arc<Self>, claim: Arc<Claim>) -> Done {
        self.state().requests_in_flight += 1;
        // The machine's request ids are even, so 1 can't collide.
        let pending_request = PendingRequest::new(self, 1, ReplyTo::Cancel { claim }, None);
        let withdrawing = ProcessLocal::new(InFlightGuard::new(self.clone()));
        Box::new(move |reply| {
            pending_request.handle_response(reply.response, CallerKind::Engine);
            drop(withdrawing);
        })
    }

    /// Waits until the server has responded to the withdrawal of every cancelled attempt.
    pub(crate) async fn wait_for_withdrawals(&self) {
        self.withdrawing.wait_until_zero().await;
        self.transport.request(Request::Drain, Moment::NEVER).await;
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        let Some(reply_to) = self.reply_to.take() else { return };
        // In a forked child, the request belongs to the parent.
        let Some(session) = self.session.get() else { return };
        let (mut state, now) = (session.state(), Moment::now());
        state.requests_in_flight -= 1;
        let receiver = self.sending_call.and_then(|call| state.remove_receiver(call));
        if !state.take_cancelled(self.request_id) {
            if let ReplyTo::Attempt { caller: Caller::Call(call), .. } = reply_to {
                // The attempt's connection has already sent the cancel.
                state.machine.drop_attempt(call, now);
            } else {
                let error = Error::unavailable("the request was dropped").maybe_done();
                state.machine.handle_response(reply_to, Err(error), &session.servers(), now);
            }
        }
        session.process_output(state, CallerKind::Engine);
        drop(receiver);
    }
}

impl super::State {
    /// Forgets a request that has ended. Returns whether it was an attempt that the machine had
    /// cancelled.
    fn take_cancelled(&mut self, request_id: u64) -> bool {
        if !self.attempts.is_empty() {
            self.attempts.remove(&request_id);
        }
        let at = self.cancelled_attempts.iter().position(|id| *id == request_id);
        at.map(|at| self.cancelled_attempts.swap_remove(at)).is_some()
    }
}

impl CallerRequest {
    pub(super) fn request(&self) -> Request {
        let claim = self.claim.clone();
        match self.queue {
            Some(queue) => Request::Attempt { claim, queue },
            None => Request::Release { claim },
        }
    }

    /// Sends the request on the calling thread. `stays` is true if the thread will also wait for
    /// the grant.
    pub(super) fn call(&self, stays: bool, interrupt: Option<Interrupt<'_>>) -> Outcome {
        match self.pending_request.session() {
            Some(session) => {
                session.transport.call(self.request(), self.deadline, stays, interrupt)
            }
            None => Err(Error::closed()).into(),
        }
    }

    /// Handles the response to a call's attempt, which named `listener` for its grant message.
    pub(super) fn handle_attempt_response(
        self,
        call: u32,
        response: Result<Response>,
        listener: u32,
        caller_kind: CallerKind<'_>,
    ) -> CallProgress {
        if listener != self.claim.listener
            && let Some(session) = self.pending_request.session()
        {
            session.state().machine.set_listener(call, listener);
        }
        let mut pending_request = self.pending_request;
        let progress = pending_request.complete(response, caller_kind);
        if !progress.has_ended
            && progress.caller_request.is_none()
            && let Some(session) = pending_request.session()
            && session.transport.driver().is_some_and(|driver| !driver.has_listener(listener))
        {
            session.handle_signal(Signal::ListenerLost(listener));
        }
        progress
    }

    /// Sends the attempt through the engine.
    pub(crate) fn attempt_by_engine(self) {
        let request = self.request();
        self.pending_request.send_by_engine(request, self.deadline);
    }

    /// Sends the release for a holder that does not wait for the response. As far as possible
    /// without blocking, it is written before the holder's next request, and before the process
    /// exits.
    pub(super) fn send(self, event_loop: Option<&EventLoop>) {
        let Some(session) = self.pending_request.session.get().cloned() else { return };
        let (claim, deadline) = (self.claim.clone(), self.deadline);
        session.transport.send_release(event_loop, claim, deadline, self.into_done());
    }

    /// Sends the release on an event loop's lane, or through the engine if there is none.
    pub(super) fn release_on(self, lane: Option<Arc<LoopLane>>) {
        match lane {
            Some(lane) => drop(lane.submit(self.request(), self.deadline, self.into_done())),
            None => self.release_by_engine(false),
        }
    }

    /// Sends the release through the engine. `sent` is true if an earlier request got no response.
    pub(crate) fn release_by_engine(self, sent: bool) {
        let claim = self.claim;
        let request =
            if sent { Request::RetryRelease { claim } } else { Request::Release { claim } };
        self.pending_request.send_by_engine(request, self.deadline);
    }

    fn into_done(self) -> Done {
        Box::new(move |reply| {
            drop(self.handle_release_response(reply.response, CallerKind::Engine));
        })
    }

    /// Passes the response to a release to the machine.
    pub(crate) fn handle_release_response(
        self,
        response: Result<Response>,
        caller_kind: CallerKind<'_>,
    ) -> CallProgress {
        self.pending_request.handle_response(response, caller_kind)
    }
}
