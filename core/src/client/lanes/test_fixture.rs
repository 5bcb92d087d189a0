//! The fixture of the tests of lanes and of order: a client on a backend that a test scripts.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::expiry::ExpirySupport;
use crate::base::ids::{CallId, LeaseId, ListenerId, LoopId};
use crate::base::options::{ClientOptions, LockOptions};
use crate::base::sync::Mutex;
use crate::base::token::Token;
use crate::client::flow::Sizes;
use crate::client::lanes::{Duty, LaneUser};
use crate::client::{
    AcquireParams, Client, Command, Lock, LockDefaults, Outcome, Output, Route, Settings,
    TokenRequest, Tokens,
};
use crate::decisions::attempt::WaitLimit;
use crate::protocol::factory::AnyProtocol;
use crate::protocol::lane::{
    Connected, Lane, LaneEvent, LaneGroup, LaneReport, LaneSource, Ticket,
};
use crate::protocol::{
    Address, Answer, Capabilities, ConnectionId, Dial, Event, Failure, Granted, Input, Obstacle,
    Protocol, Request, RequestId, Response,
};

pub(crate) const LANE: ConnectionId = ConnectionId(7);
pub(crate) const THREAD: Route = Route::Thread { stays: true };
pub(crate) const LOOP: Route = Route::Loop(Some(LoopId(1)));
pub(crate) const BUSY: Response = Response::Attempt(Answer::Busy { retry_at: Moment::NEVER });

/// What the client has sent, and what the test has scripted.
#[derive(Debug, Default)]
pub(crate) struct Script {
    pub(crate) shared: Vec<(RequestId, Request)>,
    pub(crate) on_lane: VecDeque<(RequestId, Request)>,
    pub(crate) cancelled: Vec<Ticket>,
    unwritten: bool,
    is_broken: bool,
    pub(crate) events: VecDeque<Event>,
    lane_events: VecDeque<LaneEvent>,
}

/// The protocol, and its only lane.
#[derive(Clone, Debug, Default)]
struct Backend(Arc<Mutex<Script>>);

impl Protocol for Backend {
    fn capabilities(&self) -> Capabilities {
        let (expiries, check_options) = (ExpirySupport::Lease, |_: &_| Ok(()));
        Capabilities {
            name: "",
            lingers: false,
            expiries,
            inspects_in_bulk: false,
            expires_leases: true,
            max_set_size: 10,
            check_options,
        }
    }

    fn submit(&mut self, id: RequestId, request: Request, _: Moment, _: Moment) {
        self.0.lock().shared.push((id, request));
    }

    fn cancel(&mut self, _: RequestId, _: Moment) {}

    fn handle(&mut self, _: Input<'_>, _: Moment) {}

    fn poll_event(&mut self, _: Moment) -> Option<Event> {
        self.0.lock().events.pop_front()
    }

    fn poll_transmit(&mut self, _: &mut Vec<u8>) -> Option<ConnectionId> {
        None
    }

    fn poll_timeout(&self) -> Moment {
        Moment::NEVER
    }

    fn lanes(&mut self) -> Option<&mut dyn LaneSource> {
        Some(self)
    }
}

impl LaneSource for Backend {
    fn group(&mut self, _: Option<&str>) -> Option<LaneGroup> {
        Some(LaneGroup(1))
    }

    fn dial(&self, _: LaneGroup, _: Moment) -> Option<Dial> {
        let (to, name) = (Address::Socket(String::new()), String::new());
        Some(Dial { to, name, tls: false, deadline: Moment::NEVER, skip: 0, probes_often: false })
    }

    fn next_connection(&mut self) -> ConnectionId {
        LANE
    }

    fn open(&self, _: LaneGroup, _: Connected, _: Moment) -> Result<Box<dyn Lane>> {
        Ok(Box::new(self.clone()))
    }

    fn delivers_grants(&self, _: LaneGroup) -> bool {
        true
    }

    fn report(&mut self, _: LaneGroup, _: LaneReport, _: Moment) {}
}

impl Lane for Backend {
    fn submit(&mut self, id: RequestId, request: Request, _: Moment, _: Moment) -> Ticket {
        let mut script = self.0.lock();
        script.on_lane.push_back((id, request));
        script.unwritten = true;
        id
    }

    fn cancel(&mut self, ticket: Ticket, _: Moment) {
        let mut script = self.0.lock();
        script.cancelled.push(ticket);
        script.unwritten = true;
    }

    fn subscribe(&mut self, _: ListenerId, _: Moment) {
        self.0.lock().lane_events.push_back(LaneEvent::Subscribed);
    }

    fn receive(&mut self, bytes: &mut &[u8]) {
        *bytes = &[];
    }

    fn transmit(&mut self, out: &mut Vec<u8>) {
        out.extend(std::mem::take(&mut self.0.lock().unwritten).then_some(0));
    }

    fn broken(&mut self, _: Failure) {
        self.0.lock().is_broken = true;
    }

    fn end(&mut self, _: Error) {}

    fn expire(&mut self, _: Moment) {}

    fn poll_event(&mut self, _: Moment) -> Option<LaneEvent> {
        self.0.lock().lane_events.pop_front()
    }

    fn poll_timeout(&self) -> Moment {
        Moment::NEVER
    }

    fn next_silence_check(&self) -> Moment {
        Moment::NEVER
    }

    fn is_busy(&self) -> bool {
        !self.0.lock().on_lane.is_empty()
    }

    fn is_usable(&self) -> bool {
        !self.has_ended()
    }

    fn has_ended(&self) -> bool {
        self.0.lock().is_broken
    }
}

/// A client with one open lane.
pub(crate) struct Test {
    pub(crate) client: Client,
    pub(crate) script: Arc<Mutex<Script>>,
    pub(crate) now: Moment,
    last_call: CallId,
}

impl Test {
    pub(crate) fn new(user: LaneUser) -> Self {
        let (backend, now) = (Backend::default(), Moment::from_nanos(1));
        let settings = Settings::new(
            String::new(),
            LockDefaults::default(),
            &ClientOptions::new(),
            backend.capabilities(),
        );
        let (script, protocol) = (backend.0.clone(), AnyProtocol::Other(Box::new(backend)));
        let mut client = Client::new(settings.into(), protocol, Tokens::draw(), "".into(), now);
        (0..3).for_each(|_| client.count_miss(LaneGroup(1), user));
        client.lane_connected(LANE, Connected { round_trip: Duration::ZERO, endpoints: None }, now);
        let mut test = Self { client, script, now, last_call: CallId(0) };
        assert_eq!(test.duty(), None);
        test.outputs();
        test
    }

    pub(crate) fn start(&mut self, command: Command<'_>, route: Route) -> CallId {
        self.last_call.0 += 1;
        self.client.start(self.last_call, command, route, self.now).unwrap();
        self.last_call
    }

    pub(crate) fn acquire(&mut self, route: Route) -> CallId {
        let lock = Arc::new(Lock::single("a".into(), LockOptions::default()));
        let params = AcquireParams::new(WaitLimit::Forever, false, self.now);
        self.start(Command::Acquire(&lock, params), route)
    }

    pub(crate) fn duty(&mut self) -> Option<Duty> {
        self.client.poll_lane(LANE, &mut Vec::new(), self.now)
    }

    /// Runs the protocol, and returns the client's outputs.
    pub(crate) fn outputs(&mut self) -> Vec<Output> {
        assert!(self.client.poll_protocol(self.now).is_none());
        std::iter::from_fn(|| self.client.poll_output()).collect()
    }

    /// Responds to the oldest request on the lane, and returns that request.
    pub(crate) fn respond(&mut self, response: Response) -> Request {
        let (id, request) = self.script.lock().on_lane.pop_front().unwrap();
        self.script.lock().lane_events.push_back(LaneEvent::Response(id, Ok(response)));
        self.client.lane_received(LANE, b" ", self.now);
        request
    }

    pub(crate) fn respond_queued(&mut self) -> Request {
        let (later, obstacle) = (self.now + Duration::from_secs(3), Obstacle::Lease);
        let queued =
            Answer::Queued { ticket: Some(5), poll_at: later, granted_until: later, obstacle };
        self.respond(Response::Attempt(queued))
    }

    pub(crate) fn lease(&mut self, route: Route) -> LeaseId {
        self.acquire(route);
        self.duty();
        let valid_until = self.now + Duration::from_secs(10);
        self.respond(Response::Attempt(Answer::Granted { grant: Granted::alone(1), valid_until }));
        self.duty();
        let Some(Output::Ended(_, Ok(Outcome::Lease(lease)))) = self.outputs().pop() else {
            unreachable!("the lock was granted")
        };
        lease
    }

    pub(crate) fn advance(&mut self, millis: u64) -> Vec<Output> {
        self.now = self.now + Duration::from_millis(millis);
        if self.client.poll_timeout() <= self.now {
            self.client.handle_timeout(self.now);
        }
        self.outputs()
    }

    pub(crate) fn shared(&mut self) -> Vec<Request> {
        self.outputs();
        self.script.lock().shared.iter().map(|(_, request)| request.clone()).collect()
    }
}

/// Starts a release by token, which on this backend is one request that a lane can take.
pub(crate) fn release_by_token(test: &mut Test) {
    let token = Token::from_bits(1);
    let request = TokenRequest::for_lease("a", str::from_utf8(token.as_bytes()).unwrap(), None);
    test.start(Command::ByToken(request.unwrap()), LOOP);
}

/// Starts a renewal by token, which takes the shared connection.
pub(crate) fn renew_by_token(test: &mut Test) {
    let token = Token::from_bits(1);
    let ttl = Some(Duration::from_secs(10));
    let request = TokenRequest::for_lease("a", str::from_utf8(token.as_bytes()).unwrap(), ttl);
    test.start(Command::ByToken(request.unwrap()), LOOP);
}

/// Starts an event loop's command while its lane can't take a request yet.
pub(crate) fn start_before_lane_is_ready(test: &mut Test, command: Command<'_>) {
    let ready = std::mem::take(&mut test.client.lanes.ready);
    test.start(command, LOOP);
    test.client.lanes.ready = ready;
}

/// Returns the client of a drop-in, whose window has room for one request.
pub(crate) fn with_small_window() -> Test {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    test.client.flow.sizes = Sizes { uncounted: 0, min: 1, initial: 1, max: 1 };
    test.client.order.note_drop_in();
    test
}

pub(crate) fn try_each(test: &mut Test, names: &[&str]) {
    for &name in names {
        let lock = Arc::new(Lock::single(name.into(), LockOptions::default()));
        let params = AcquireParams::new(WaitLimit::Once(Duration::from_secs(1)), true, test.now);
        test.start(Command::Acquire(&lock, params), LOOP);
    }
}
