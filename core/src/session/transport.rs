//! Sends a session's requests to a protocol and its driver, or directly to the file store.

use std::sync::Arc;

use tokio::sync::Notify;

use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::base::panics::caught;
use crate::embedded::Store;
use crate::native::{Done, Driver, LoopLane, OnPart, Outcome, Reply, Submission};
use crate::process::engine;
use crate::process::event_loop::EventLoop;
use crate::process::interrupt::Interrupt;
use crate::protocol::{Capabilities, Claim, ENGINE, Request, RequestId, Response, ServerStatus};

#[derive(Debug)]
pub(crate) enum Transport {
    Protocol(Driver),
    File(Arc<Store>),
}

/// Identifies a request before it is submitted, so that it can be cancelled.
#[derive(Clone, Debug)]
pub(super) enum RequestHandle {
    Protocol(RequestId),
    File(Arc<Notify>),
}

impl Transport {
    pub(crate) fn capabilities(&self) -> Capabilities {
        match self {
            Self::Protocol(driver) => driver.capabilities,
            Self::File(store) => store.capabilities(),
        }
    }

    pub(super) fn status(&self, lock: &str) -> ServerStatus {
        match self {
            Self::Protocol(driver) => driver.status(lock),
            Self::File(store) => store.status(),
        }
    }

    pub(crate) fn driver(&self) -> Option<&Driver> {
        match self {
            Self::Protocol(driver) => Some(driver),
            Self::File(_) => None,
        }
    }

    /// Whether a thread can send its own requests, without the engine.
    pub(crate) fn serves_threads(&self) -> bool {
        self.driver().is_none_or(Driver::has_lanes)
    }

    pub(super) fn lane_of(&self, event_loop: &EventLoop, lock: &str) -> Option<Arc<LoopLane>> {
        self.driver()?.lane_of(event_loop, lock)
    }

    /// The listener that a claim may name if its caller is a task of this thread's runtime.
    pub(super) fn listener_here(&self, lock: &str) -> u32 {
        self.driver().map_or(ENGINE, |driver| driver.current_runtime_listener(lock))
    }

    /// Makes a request on any executor. Dropping the future cancels an attempt.
    pub(crate) async fn request(&self, request: Request, deadline: Moment) -> Reply {
        match self {
            Self::Protocol(driver) => driver.request(request, deadline).await,
            // Box the file store's future, so that it does not enlarge the future of every network
            // request.
            Self::File(store) => Box::pin(store.request(request, deadline)).await.into(),
        }
    }

    /// Makes an attempt or a release on the calling thread, as [`Driver::call`] does.
    pub(super) fn call(
        &self,
        request: Request,
        deadline: Moment,
        stays: bool,
        interrupt: Option<Interrupt<'_>>,
    ) -> Outcome {
        let mut never = || false;
        let interrupt: Interrupt<'_> = match interrupt {
            Some(interrupt) => &mut *interrupt,
            None => &mut never,
        };
        match self {
            Self::Protocol(driver) => driver.call(request, deadline, stays, interrupt),
            Self::File(store) => store.execute(&request, deadline, interrupt).into(),
        }
    }

    pub(super) fn new_handle(&self) -> RequestHandle {
        match self {
            Self::Protocol(driver) => RequestHandle::Protocol(driver.next_id()),
            Self::File(_) => RequestHandle::File(Arc::default()),
        }
    }

    /// Sends a request through the engine.
    pub(super) fn submit(
        &self,
        handle: RequestHandle,
        request: Request,
        deadline: Moment,
        on_part: Option<OnPart>,
        done: Done,
    ) {
        match (self, handle) {
            (Self::Protocol(driver), RequestHandle::Protocol(id)) => {
                driver.submit(Submission { id, request, deadline, on_part, done });
            }
            (Self::File(store), RequestHandle::File(cancelled)) => {
                let response = respond(store.clone(), request, deadline);
                engine::spawn(async move {
                    tokio::select! {
                        biased;
                        response = response => done(response.into()),
                        () = cancelled.notified() => {}
                    }
                });
            }
            _ => debug_assert!(false, "the ticket is of another transport"),
        }
    }

    /// Cancels a submitted attempt, and drops its callback, unless its response has come.
    pub(super) fn cancel(&self, handle: RequestHandle, claim: Arc<Claim>) {
        match (handle, self.driver()) {
            (RequestHandle::Protocol(id), Some(driver)) => driver.cancel(id, claim),
            (RequestHandle::Protocol(_), None) => {}
            (RequestHandle::File(cancelled), _) => cancelled.notify_one(),
        }
    }

    /// Sends a release without blocking, before anything that its caller sends next.
    pub(super) fn send_release(
        &self,
        event_loop: Option<&EventLoop>,
        claim: Arc<Claim>,
        deadline: Moment,
        done: Done,
    ) {
        match self {
            Self::Protocol(driver) => driver.send_release(event_loop, claim, deadline, done),
            Self::File(store) => {
                let response = respond(store.clone(), Request::Release { claim }, deadline);
                engine::begin(async move { done(response.await.into()) });
            }
        }
    }

    /// Closes the connections, after waiting for pending withdrawals up to `until`.
    pub(super) async fn close(&self, until: Moment) {
        match self {
            Self::Protocol(driver) => driver.shut_down(until).await,
            Self::File(store) => store.close(),
        }
    }
}

/// Runs a request on the file store. A panic becomes an error, or the caller would wait for ever.
async fn respond(store: Arc<Store>, request: Request, deadline: Moment) -> Result<Response> {
    let response = caught(store.request(request.clone(), deadline)).await;
    response.and_then(|response| response).or_else(|error| request.failed(error))
}
