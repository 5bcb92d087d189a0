//! `memory:` URLs: locks in the memory of this process, for tests.
//!
//! The rules are those of the [`ledger`], over plain maps. A request is served as it is submitted,
//! so this protocol opens no connection and sets no timer.

mod maps;
mod stores;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

#[cfg(feature = "model")]
pub(crate) use self::maps::Maps;
pub(crate) use self::stores::Stores;
use super::ledger::{self, Client};
use super::{
    Capabilities, Claim, ConnectionId, Event, Input, Protocol, Request, RequestId, Response,
};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::options::ClientOptions;

/// One client of a store in memory.
#[derive(Debug)]
pub(crate) struct MemoryProtocol {
    stores: Arc<Stores>,
    /// The store's name.
    name: String,
    client: Arc<Client>,
    waker: Waker,
    /// The responses that the driver has yet to take.
    responses: VecDeque<Unread>,
    state: State,
}

#[derive(Debug)]
struct Unread {
    id: RequestId,
    response: Result<Response>,
    /// The claim of an attempt, which can still be cancelled.
    attempt: Option<Arc<Claim>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    /// The client has left the store, and [`Event::Closed`] is due.
    Closing,
    Closed,
}

impl MemoryProtocol {
    /// Makes the client with this id, for the store with this name. It joins the store with its
    /// first request.
    ///
    /// When the client gets a signal, `waker` is woken from within the call that has caused it,
    /// which may be this client's own or another's. So the waker must only schedule a
    /// [`poll_event`](Protocol::poll_event).
    pub(crate) fn new(
        stores: Arc<Stores>,
        name: &str,
        options: &ClientOptions,
        client: String,
        waker: Waker,
    ) -> Self {
        let (name, client) = (name.to_owned(), Arc::new(Client::new(client, options)));
        Self { stores, name, client, waker, responses: VecDeque::new(), state: State::Open }
    }

    fn serve(&self, request: &Request, now: Moment) -> Result<Response> {
        let response = match self.state {
            State::Open => self.stores.serve(&self.name, &self.client, &self.waker, request, now),
            State::Closing | State::Closed => Err(Error::closed()),
        };
        response.or_else(|error| request.failed(error))
    }
}

impl Protocol for MemoryProtocol {
    fn capabilities(&self) -> Capabilities {
        ledger::capabilities("memory")
    }

    fn submit(&mut self, id: RequestId, request: Request, _deadline: Moment, now: Moment) {
        let response = self.serve(&request, now);
        let attempt = match request {
            Request::Attempt { claim, .. } => Some(claim),
            _ => None,
        };
        self.responses.push_back(Unread { id, response, attempt });
    }

    fn cancel(&mut self, id: RequestId, now: Moment) {
        let Some(index) = self.responses.iter().position(|unread| unread.id == id) else { return };
        if let Some(claim) = self.responses[index].attempt.take() {
            self.responses[index].response = self.serve(&Request::Withdraw { claim }, now);
        }
    }

    fn handle(&mut self, input: Input<'_>, _now: Moment) {
        if matches!(input, Input::Shutdown { .. }) && self.state == State::Open {
            self.stores.leave(&self.name, &self.client);
            self.state = State::Closing;
        }
    }

    fn poll_event(&mut self, _now: Moment) -> Option<Event> {
        // Responses come first: a waiter must know that it is in the queue before its grant.
        if let Some(Unread { id, response, .. }) = self.responses.pop_front() {
            return Some(Event::Response { id, response, is_last: true });
        }
        match self.state {
            State::Open => self.stores.take_signal(&self.name, &self.client).map(Event::Signal),
            State::Closing => {
                self.state = State::Closed;
                Some(Event::Closed)
            }
            State::Closed => None,
        }
    }

    fn poll_transmit(&mut self, _out: &mut Vec<u8>) -> Option<ConnectionId> {
        None
    }

    fn poll_timeout(&self) -> Moment {
        Moment::NEVER
    }
}

impl Drop for MemoryProtocol {
    fn drop(&mut self) {
        self.stores.leave(&self.name, &self.client);
    }
}
