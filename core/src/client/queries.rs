//! Queries: the requests that the client makes without the machine, as nothing has to be decided about
//! them. They connect, inspect, list, or release by force.

use std::time::Duration;

use super::requests::Receiver;
use super::send::{Outgoing, Route, Sender};
use super::{Client, Outcome};
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::ids::CallId;
use crate::protocol::{Protocol, Released, Request, Response, release_outcome, why};

/// Limits the retries of a query, so that it ends in a program that blocks all the time.
const MAX_RETRIES: u8 = 3;

/// The request of a whole call, or one step of a listing.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) struct Query {
    request: Request,
    timeout: Duration,
    retries: u8,
    /// Whether the host was blocked since the request was sent, so that a failure says nothing about
    /// the server.
    was_blocked: bool,
    pub(super) is_for_listing: bool,
}

impl Query {
    pub(super) fn new(request: Request, timeout: Duration) -> Self {
        Self { request, timeout, retries: 0, was_blocked: false, is_for_listing: false }
    }

    pub(super) fn for_listing(request: Request, timeout: Duration) -> Self {
        Self { is_for_listing: true, ..Self::new(request, timeout) }
    }

    /// Whether the query is all of a call that inspects one lock.
    pub(super) fn is_inspection(&self) -> bool {
        matches!(self.request, Request::Inspect { .. }) && !self.is_for_listing
    }

    fn should_retry(&self, response: &Result<Response>) -> bool {
        // A second release by force could end the lease of the next holder.
        (self.is_for_listing || matches!(self.request, Request::Connect | Request::Inspect { .. }))
            && self.was_blocked
            && self.retries < MAX_RETRIES
            && response.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable)
    }

    fn outcome(&self, response: Result<Response>) -> Result<Outcome> {
        let outcome = match (&self.request, response) {
            (Request::Connect, Ok(_)) => Ok(Outcome::Done),
            (Request::Inspect { .. }, Ok(Response::Inspection(seen))) => {
                Ok(Outcome::Inspection(seen.into()))
            }
            (Request::Inspect { .. }, response) => Err(why(response)),
            (Request::ForceRelease { .. }, response) => release_outcome(response)
                .map(|how| Outcome::Held((how != Released::NotHeld).then_some(Duration::ZERO))),
            (_, response) => response.map(|response| Outcome::Response(response.into())),
        };
        outcome.map_err(|error| self.name_lock(error))
    }

    fn name_lock(&self, error: Error) -> Error {
        match self.request.lock() {
            Some(name) => error.at(name),
            None => error,
        }
    }
}

impl Client {
    pub(super) fn query(&mut self, call: CallId, query: Query) -> Result<()> {
        self.machine.check_open().map_err(|error| query.name_lock(error))?;
        self.send_query(call, query);
        Ok(())
    }

    fn send_query(&mut self, call: CallId, query: Query) {
        let outgoing = Outgoing {
            id: self.requests.next_query_id(),
            request: query.request.clone(),
            deadline: self.now + query.timeout,
            sender: Sender::Background,
        };
        let receiver = Receiver::Query(call, query.into());
        self.requests.insert(outgoing.id, receiver, outgoing.sender, false);
        self.send(outgoing, Route::Background);
    }

    pub(super) fn handle_query_response(
        &mut self,
        call: CallId,
        query: Query,
        response: Result<Response>,
    ) {
        if query.should_retry(&response) && !self.is_closing() {
            let query = Query { retries: query.retries + 1, was_blocked: false, ..query };
            return self.query_retries.push((call, query));
        }
        if let Some(lock) = query.request.lock() {
            let servers = |lock: &str| self.protocol.status(lock);
            self.machine.note_host_response(lock, &response, &servers, self.now);
        }
        if query.is_for_listing {
            self.continue_listing(call, response.map_err(|error| query.name_lock(error)));
        } else {
            self.end_call(call, query.outcome(response));
        }
    }

    /// Sends one of the queries that are to be retried. Returns false if there is none.
    pub(super) fn retry_queries(&mut self) -> bool {
        self.query_retries.pop().map(|(call, query)| self.send_query(call, query)).is_some()
    }

    /// Notes that the host's thread was blocked. A query that then fails is retried, if that is safe.
    pub(crate) fn note_block(&mut self) {
        for request in self.requests.all_mut() {
            if let Receiver::Query(_, query) = &mut request.receiver {
                query.was_blocked = true;
            }
        }
    }
}
