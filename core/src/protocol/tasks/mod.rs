//! Runs a backend's `async fn`s as a [`Protocol`], without a thread, a socket or a clock.
//!
//! [`Tasks`] polls its futures inside the calls of its driver. While it does, they may use the
//! functions of this module, and Tokio's channels, which need no runtime. A run is deterministic if
//! every `select!` is `biased` and every map has a fixed order.

mod executor;
mod in_flight;
mod join;
mod stream;
#[cfg(test)]
mod tests;
mod time;
mod withdraw;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use self::executor::{Executor, TaskId, log_panic};
pub(crate) use self::executor::{now, signal, spawn};
pub(crate) use self::in_flight::{InFlight, InFlightGuard};
pub(crate) use self::join::join_all;
pub(crate) use self::stream::{Stream, connect};
pub(crate) use self::time::{Sleep, sleep, sleep_until, timeout, timeout_at, yield_now};
pub(crate) use self::withdraw::withdraw;
use super::withdrawal::Withdrawal;
use super::{
    Capabilities, Claim, ConnectionId, Event, Input, Protocol, Request, RequestId, Response,
};
use crate::base::Boxed;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::ids::ServerId;

/// A backend that is written as sequential code.
pub(crate) trait Service: std::fmt::Debug + Send + Sync + 'static {
    /// Whether the server renews many leases by one request.
    const BATCHES_RENEWALS: bool = true;

    fn capabilities(&self) -> Capabilities;

    /// As [`Protocol::allows_spare`].
    fn allows_spare(&self) -> bool {
        false
    }

    /// Divides a request into at least one part. The parts are served concurrently, and the response
    /// to each is delivered as soon as it is known.
    fn split(&self, request: Request) -> Vec<Request> {
        vec![request]
    }

    /// Serves a request, and returns by its deadline.
    ///
    /// The future of a cancelled attempt is dropped. It must then withdraw its claim in the
    /// background, behind the attempt.
    fn call(
        self: Arc<Self>,
        request: Request,
        deadline: Moment,
    ) -> Boxed<'static, Result<Response>>;

    /// Ends the server's sessions. Runs after [`Request::Drain`]; when it returns, all other tasks
    /// are dropped, and all connections closed.
    fn close(self: Arc<Self>) -> Boxed<'static, ()>;
}

/// Adapts a [`Service`] to the [`Protocol`] trait, by running its calls as tasks.
#[derive(Debug)]
pub(crate) struct Tasks<S> {
    service: Arc<S>,
    executor: Executor,
    /// The requests without a response, and the tasks that serve them.
    requests: BTreeMap<RequestId, (TaskId, Request)>,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Open,
    /// The service is being shut down by the task with this id.
    Closing(TaskId),
    /// [`Event::Closed`] is still to be reported.
    Ending,
    Closed,
}

impl<S: Service> Tasks<S> {
    pub(crate) fn new(service: Arc<S>) -> Self {
        let requests = BTreeMap::new();
        Self { service, executor: Executor::default(), requests, phase: Phase::Open }
    }

    fn run(&mut self, now: Moment) {
        self.executor.run(now);
        if matches!(self.phase, Phase::Closing(task) if !self.executor.is_running(task)) {
            self.phase = Phase::Ending;
            for (id, (task, request)) in std::mem::take(&mut self.requests) {
                if self.executor.is_running(task) {
                    self.executor.respond(id, request.failed(Error::closed()));
                }
            }
            self.executor.abort_all();
        }
    }
}

impl<S: Service> Protocol for Tasks<S> {
    fn capabilities(&self) -> Capabilities {
        self.service.capabilities()
    }

    fn submit(&mut self, id: RequestId, request: Request, deadline: Moment, now: Moment) {
        if self.phase != Phase::Open {
            return self.executor.respond(id, request.failed(Error::closed()));
        }
        let (service, parts) = (self.service.clone(), self.service.split(request.clone()));
        let task = self.executor.spawn(Box::pin(async move {
            let (service, left) = (&service, &AtomicUsize::new(parts.len()));
            let serve = |part: Request| async move {
                // Even a panic must count as a response, or the caller would wait for ever.
                let call = async { service.clone().call(part.clone(), deadline).await };
                let response =
                    crate::base::panics::caught(call).await.and_then(|response| response);
                let is_last = left.fetch_sub(1, Ordering::Relaxed) == 1;
                executor::respond(id, response.or_else(|error| part.failed(error)), is_last);
            };
            join_all(parts.into_iter().map(serve)).await;
        }));
        self.requests.insert(id, (task, request));
        self.run(now);
    }

    fn cancel(&mut self, id: RequestId, now: Moment) {
        let Some((task, request)) = self.requests.get(&id).cloned() else { return };
        if !self.executor.abort(task, now) {
            return;
        }
        if let Request::Attempt { claim, .. } = request {
            // The dropped attempt withdraws its claim in the background, and reports nothing. The response
            // to this request shows when the claim is gone.
            let deadline = Withdrawal::new(claim.ttl(), false, now).deadline(now);
            self.submit(id, Request::Withdraw { claim }, deadline, now);
        } else {
            self.executor.respond(id, Ok(Response::Done));
        }
        self.run(now);
    }

    fn handle(&mut self, input: Input<'_>, now: Moment) {
        match input {
            Input::Connected { connection, .. } => self.executor.streams().connected(connection),
            Input::Received(id, bytes) => self.executor.streams().received(id, bytes),
            Input::TlsStarted(id, handshake) => self.executor.streams().tls_started(id, handshake),
            Input::PeerUser(id, user) => self.executor.streams().peer_identified(id, user),
            Input::Broken(id, failure) => self.executor.streams().broken(id, failure),
            Input::Timeout => self.executor.fire_timers(now),
            Input::Shutdown { until } if self.phase == Phase::Open => {
                let service = self.service.clone();
                let shutdown = async move {
                    // The connections close whether or not the withdrawals were answered.
                    drop(timeout_at(until, service.clone().call(Request::Drain, until)).await);
                    service.close().await;
                };
                self.phase = Phase::Closing(self.executor.spawn(Box::pin(log_panic(shutdown))));
            }
            Input::Closing | Input::Shutdown { .. } => {}
        }
        self.run(now);
    }

    fn poll_event(&mut self, _now: Moment) -> Option<Event> {
        let event = self.executor.next_event();
        match &event {
            Some(Event::Response { id, is_last: true, .. }) => drop(self.requests.remove(id)),
            None if self.phase == Phase::Ending && self.executor.streams().is_empty() => {
                self.phase = Phase::Closed;
                return Some(Event::Closed);
            }
            _ => {}
        }
        event
    }

    fn poll_transmit(&mut self, out: &mut Vec<u8>) -> Option<ConnectionId> {
        self.executor.streams().poll_transmit(out)
    }

    fn poll_timeout(&self) -> Moment {
        self.executor.next_timer()
    }

    fn allows_spare(&self, _: ServerId) -> bool {
        self.service.allows_spare()
    }

    fn batches_renewal(&self, _: &Claim) -> bool {
        S::BATCHES_RENEWALS
    }
}
