//! Runs a client's requests on the file store, outside the client's mutex.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use super::deferred::Errand;
use super::session::{Caller, Session};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::panics::caught;
use crate::process::engine;
use crate::process::interrupt::Interrupt;
use crate::protocol::{
    Capabilities, ConnectionId, Event, Input, Protocol, Request, RequestId, Response,
};

/// A request that the store has to run.
pub(super) struct Execution {
    pub(super) id: RequestId,
    pub(super) request: Request,
    pub(super) deadline: Moment,
}

impl Execution {
    /// Runs the request on the calling thread, and returns the next errand of its call. Fails with
    /// `Cancelled` if it was interrupted while the store was busy, and so has changed nothing.
    pub(super) fn block(
        &self,
        session: &Arc<Session>,
        interrupt: Interrupt<'_>,
    ) -> Result<Option<Errand>> {
        let store = session.store.as_ref().ok_or_else(Error::closed)?;
        match store.execute(&self.request, self.deadline, interrupt) {
            Err(error) if error.kind() == ErrorKind::Cancelled => Err(error),
            response => Ok(respond(session, self.id, response, Caller::Thread { stays: true })),
        }
    }

    /// Runs the request on the engine. If it `begins_here`, this thread tries it first, without
    /// blocking: that is faster, and it then precedes the caller's next request.
    pub(super) fn spawn(self, session: &Arc<Session>, begins_here: bool) {
        let (Self { id, request, deadline }, session) = (self, session.clone());
        let task = async move {
            let Some(store) = &session.store else { return };
            // A panic becomes an error, or the caller would wait for ever.
            let mut running = pin!(caught(store.request(request.clone(), deadline)));
            // A transaction runs only within the poll that returns its response.
            let response = poll_fn(|cx| {
                let is_attempt = matches!(request, Request::Attempt { .. });
                if is_attempt && session.state().client.is_cancelled(id) {
                    return Poll::Ready(Ok(Ok(Response::Done)));
                }
                running.as_mut().poll(cx)
            });
            let response = response.await.unwrap_or_else(|error| request.failed(error));
            respond(&session, id, response, Caller::Background);
        };
        if begins_here { engine::begin(task) } else { engine::spawn(task) }
    }
}

fn respond(
    session: &Arc<Session>,
    id: RequestId,
    response: Result<Response>,
    caller: Caller<'_>,
) -> Option<Errand> {
    let handle = |state: &mut super::session::State, route, now| {
        state.client.handle_executed(id, response, route, now);
    };
    session.update_for(caller, handle).1
}

/// Takes a protocol's place in the client of a file store. It gets no requests.
#[derive(Debug)]
pub(super) struct NoProtocol {
    pub(super) capabilities: Capabilities,
    pub(super) is_shut_down: bool,
}

impl Protocol for NoProtocol {
    fn capabilities(&self) -> Capabilities {
        self.capabilities
    }

    fn submit(&mut self, _: RequestId, _: Request, _: Moment, _: Moment) {}

    fn cancel(&mut self, _: RequestId, _: Moment) {}

    fn handle(&mut self, input: Input<'_>, _: Moment) {
        self.is_shut_down |= matches!(input, Input::Shutdown { .. });
    }

    fn poll_event(&mut self, _: Moment) -> Option<Event> {
        std::mem::take(&mut self.is_shut_down).then_some(Event::Closed)
    }

    fn poll_transmit(&mut self, _: &mut Vec<u8>) -> Option<ConnectionId> {
        None
    }

    fn poll_timeout(&self) -> Moment {
        Moment::NEVER
    }
}
