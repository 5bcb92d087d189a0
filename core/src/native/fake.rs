//! A scripted backend, for testing how the engine handles responses and signals.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;

use super::connection::Dialer;
use super::session::{Backend, Session};
use crate::Client;
use crate::HANG_LIMIT;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::expiry::ExpirySupport;
use crate::base::options::ClientOptions;
use crate::base::token::Token;
use crate::client::{LockDefaults, Settings};
use crate::process::exit::ProcessClient;
use crate::protocol::factory::AnyProtocol;
use crate::protocol::{
    Answer, Capabilities, ConnectionId, Event, FenceRefresh, Input, Protocol, Released, Request,
    RequestId, Response, Signal,
};

/// A request that the engine sent to the backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recorded {
    Attempt(Token, u64),
    Poll(Token),
    Withdraw(Token),
    Release(Token),
    Extend(Token),
}

/// The scripted responses, used in order. A request stays pending until there is one for it.
#[derive(Debug, Default)]
struct Responses {
    attempts: VecDeque<Result<Answer>>,
    polls: VecDeque<Result<Answer>>,
    extensions: VecDeque<Option<Moment>>,
    releases_stay_open: bool,
}

/// The test's end of a fake backend.
pub(crate) struct FakeBackend {
    client: Client,
    pub(super) session: Arc<Session>,
    pub(crate) recorded: mpsc::UnboundedReceiver<Recorded>,
    responses: Arc<Mutex<Responses>>,
    waker: Waker,
}

struct FakeProtocol {
    recorded: mpsc::UnboundedSender<Recorded>,
    responses: Arc<Mutex<Responses>>,
    open: Vec<(RequestId, Request)>,
    events: VecDeque<Event>,
}

impl std::fmt::Debug for FakeProtocol {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Fake")
    }
}

impl FakeBackend {
    pub(crate) fn new() -> Self {
        let (send, recorded) = mpsc::unbounded_channel();
        let responses: Arc<Mutex<Responses>> = Arc::default();
        let mut waker_slot = None;
        let session = Session::new(|waker, _| {
            let fake = FakeProtocol {
                recorded: send,
                responses: responses.clone(),
                open: Vec::new(),
                events: VecDeque::new(),
            };
            waker_slot = Some(waker);
            let options = ClientOptions::new().response_timeout(HANG_LIMIT);
            let settings = Settings::new(
                "fake".to_owned(),
                LockDefaults::default(),
                &options,
                fake.capabilities(),
            );
            let protocol = AnyProtocol::Other(Box::new(fake));
            Backend { settings, protocol, store: None, dialer: Dialer::default() }
        });
        session.start_task().unwrap();
        // A call without a scripted response would wait for ever. Closing the client fails it.
        let hung = Arc::downgrade(&session);
        tokio::spawn(async move {
            tokio::time::sleep(2 * HANG_LIMIT).await;
            if let Some(session) = hung.upgrade() {
                session.close_without_waiting();
            }
        });
        let client = Client::lazy("redis://localhost", ClientOptions::new()).unwrap();
        client.shared.replace_session(session.clone());
        Self { client, session, recorded, responses, waker: waker_slot.unwrap() }
    }

    /// Waits until the client has handled the responses to all its requests.
    pub(crate) async fn await_answered(&self) {
        let give_up = Instant::now() + HANG_LIMIT;
        while self.session.state().client.has_requests() {
            assert!(Instant::now() < give_up, "a request has no scripted response");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Returns a client that uses this backend.
    pub(crate) fn client(&self) -> Client {
        self.client.clone()
    }

    pub(crate) fn push_attempt_response(&self, response: Result<Answer>) {
        self.responses.lock().unwrap().attempts.push_back(response);
        self.waker.wake_by_ref();
    }

    pub(crate) fn push_poll_response(&self, response: Result<Answer>) {
        self.responses.lock().unwrap().polls.push_back(response);
        self.waker.wake_by_ref();
    }

    pub(crate) fn push_extend_response(&self, until: Option<Moment>) {
        self.responses.lock().unwrap().extensions.push_back(until);
        self.waker.wake_by_ref();
    }

    /// Sets whether releases stay pending. By default they succeed at once.
    pub(crate) fn leave_releases_open(&self, open: bool) {
        self.responses.lock().unwrap().releases_stay_open = open;
        self.waker.wake_by_ref();
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.session.handle_signal(signal);
    }

    /// Waits for the next request that the engine sends to the fake backend.
    pub(crate) async fn next(&mut self) -> Recorded {
        let next = tokio::time::timeout(HANG_LIMIT, self.recorded.recv()).await;
        next.expect("no request was sent").unwrap()
    }

    /// Whether the test has read every request sent so far.
    pub(crate) fn has_no_unread_requests(&mut self) -> bool {
        self.recorded.try_recv().is_err()
    }
}

impl Responses {
    /// The response to a request, once the test has given it.
    fn response_to(&mut self, request: &Request) -> Option<Result<Response>> {
        Some(match request {
            Request::Attempt { .. } => self.attempts.pop_front()?.map(Response::Attempt),
            Request::Poll { claims } => {
                self.polls.pop_front()?.map(|response| Response::Poll(vec![response; claims.len()]))
            }
            Request::Release { .. } | Request::RetryRelease { .. } if self.releases_stay_open => {
                return None;
            }
            Request::Release { .. } | Request::RetryRelease { .. } => {
                Ok(Response::Released(Released::Freed))
            }
            Request::Extend { claims } if self.extensions.len() < claims.len() => return None,
            Request::Extend { claims } => {
                let until = self.extensions.drain(..claims.len()).map(Ok);
                Ok(Response::Extended(claims.iter().cloned().zip(until).collect()))
            }
            Request::FenceRefresh { .. } => Ok(Response::FenceRefresh(Some(FenceRefresh {
                fence: 1,
                wanted: false,
                connection: 1,
            }))),
            Request::Inspect { .. } => Err(Error::unavailable("a fake has nothing to show")),
            _ => Ok(Response::Done),
        })
    }
}

impl Protocol for FakeProtocol {
    fn capabilities(&self) -> Capabilities {
        let (expiries, check_options) = (ExpirySupport::Lease, |_: &_| Ok(()));
        Capabilities {
            name: "fake",
            lingers: true,
            expiries,
            inspects_in_bulk: false,
            expires_leases: true,
            max_set_size: 1,
            check_options,
        }
    }

    fn submit(&mut self, id: RequestId, request: Request, _: Moment, _: Moment) {
        let recorded = match &request {
            Request::Attempt { claim, .. } => vec![Recorded::Attempt(claim.token, claim.ticket)],
            Request::Poll { claims } => {
                claims.iter().map(|claim| Recorded::Poll(claim.token)).collect()
            }
            Request::Withdraw { claim } => vec![Recorded::Withdraw(claim.token)],
            Request::Release { claim } | Request::RetryRelease { claim } => {
                vec![Recorded::Release(claim.token)]
            }
            Request::Extend { claims } => {
                claims.iter().map(|claim| Recorded::Extend(claim.token)).collect()
            }
            _ => Vec::new(),
        };
        for entry in recorded {
            // The test may have ended, and dropped the receiver.
            let _ = self.recorded.send(entry);
        }
        self.open.push((id, request));
    }

    fn cancel(&mut self, id: RequestId, _: Moment) {
        self.open.retain(|(open, _)| *open != id);
        self.events.push_back(Event::Response { id, response: Ok(Response::Done), is_last: true });
    }

    fn handle(&mut self, input: Input<'_>, _: Moment) {
        self.events.extend(matches!(input, Input::Shutdown { .. }).then_some(Event::Closed));
    }

    fn poll_event(&mut self, _: Moment) -> Option<Event> {
        let mut responses = self.responses.lock().unwrap();
        let mut open = self.open.iter().enumerate();
        let Some((at, response)) =
            open.find_map(|(at, (_, request))| Some((at, responses.response_to(request)?)))
        else {
            return self.events.pop_front();
        };
        Some(Event::Response { id: self.open.remove(at).0, response, is_last: true })
    }

    fn poll_transmit(&mut self, _: &mut Vec<u8>) -> Option<ConnectionId> {
        None
    }

    fn poll_timeout(&self) -> Moment {
        Moment::NEVER
    }
}
