//! The rules for lanes, on a backend that a test scripts.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::{Duty, LaneOutput, LaneUser};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::expiry::{ExpirySupport, TokenAction};
use crate::base::ids::{CallId, LeaseId, ListenerId, LoopId};
use crate::base::options::{ClientOptions, LockOptions};
use crate::base::sync::Mutex;
use crate::base::token::Token;
use crate::client::flow::Sizes;
use crate::client::{
    AcquireParams, Client, Command, Lock, LockDefaults, Outcome, Output, Route, Settings,
    TokenRequest, TokenSetRequest, Tokens,
};
use crate::decisions::attempt::WaitLimit;
use crate::protocol::factory::AnyProtocol;
use crate::protocol::lane::{
    Closing, Connected, Lane, LaneEnd, LaneEvent, LaneGroup, LaneReport, LaneSource, Ticket,
};
use crate::protocol::{
    Address, Answer, Capabilities, ConnectionId, Dial, ENGINE, Event, Failure, Granted, Input,
    Obstacle, Protocol, Released, Request, RequestId, Response,
};

const LANE: ConnectionId = ConnectionId(7);
const THREAD: Route = Route::Thread { stays: true };
const LOOP: Route = Route::Loop(Some(LoopId(1)));

/// What the client has sent, and what the test has scripted.
#[derive(Debug, Default)]
struct Script {
    shared: Vec<(RequestId, Request)>,
    on_lane: VecDeque<(RequestId, Request)>,
    cancelled: Vec<Ticket>,
    unwritten: bool,
    is_broken: bool,
    events: VecDeque<Event>,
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
        Some(Dial { to, name, tls: false, deadline: Moment::NEVER, skip: 0 })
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
struct Test {
    client: Client,
    script: Arc<Mutex<Script>>,
    now: Moment,
    last_call: CallId,
}

impl Test {
    fn new(user: LaneUser) -> Self {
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
        client.lane_connected(LANE, Connected { round_trip: Duration::ZERO, local: None }, now);
        let mut test = Self { client, script, now, last_call: CallId(0) };
        assert_eq!(test.duty(), None);
        test.outputs();
        test
    }

    fn start(&mut self, command: Command<'_>, route: Route) -> CallId {
        self.last_call.0 += 1;
        self.client.start(self.last_call, command, route, self.now).unwrap();
        self.last_call
    }

    fn acquire(&mut self, route: Route) -> CallId {
        let lock = Arc::new(Lock::single("a".into(), LockOptions::default()));
        let params = AcquireParams::new(WaitLimit::Forever, false, self.now);
        self.start(Command::Acquire(&lock, params), route)
    }

    fn duty(&mut self) -> Option<Duty> {
        self.client.poll_lane(LANE, &mut Vec::new(), self.now)
    }

    /// Runs the protocol, and returns the client's outputs.
    fn outputs(&mut self) -> Vec<Output> {
        assert!(self.client.poll_protocol(self.now).is_none());
        std::iter::from_fn(|| self.client.poll_output()).collect()
    }

    /// Responds to the oldest request on the lane, and returns that request.
    fn respond(&mut self, response: Response) -> Request {
        let (id, request) = self.script.lock().on_lane.pop_front().unwrap();
        self.script.lock().lane_events.push_back(LaneEvent::Response(id, Ok(response)));
        self.client.lane_received(LANE, b" ", self.now);
        request
    }

    fn respond_queued(&mut self) -> Request {
        let (later, obstacle) = (self.now + Duration::from_secs(3), Obstacle::Lease);
        let queued =
            Answer::Queued { ticket: Some(5), poll_at: later, granted_until: later, obstacle };
        self.respond(Response::Attempt(queued))
    }

    fn lease(&mut self, route: Route) -> LeaseId {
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

    fn advance(&mut self, millis: u64) -> Vec<Output> {
        self.now = self.now + Duration::from_millis(millis);
        if self.client.poll_timeout() <= self.now {
            self.client.handle_timeout(self.now);
        }
        self.outputs()
    }

    fn shared(&mut self) -> Vec<Request> {
        self.outputs();
        self.script.lock().shared.iter().map(|(_, request)| request.clone()).collect()
    }
}

fn listener_of(request: &Request) -> Option<ListenerId> {
    if let Request::Attempt { claim, .. } = request { Some(claim.listener) } else { None }
}

#[test]
fn a_waiting_thread_keeps_its_lane_and_its_next_wait_names_it() {
    let mut test = Test::new(LaneUser::Thread);
    for listener in [ENGINE, LANE.into()] {
        test.acquire(THREAD);
        assert_eq!(test.duty(), Some(Duty::Read));
        assert_eq!(listener_of(&test.respond_queued()), Some(listener));
        assert_eq!(test.duty(), Some(Duty::Listen));
        test.client.stop_waiting_on(LANE);
        assert_eq!(test.duty(), None);
    }
    test.acquire(Route::Thread { stays: false });
    assert_eq!(test.duty(), Some(Duty::Read));
    assert_eq!(listener_of(&test.respond_queued()), Some(ENGINE), "nobody would read the grant");
    assert_eq!(test.duty(), None);
}

#[test]
fn a_waiter_whose_listener_ended_before_its_response_moves_to_the_shared_connection() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    let first = test.acquire(LOOP);
    test.respond_queued();
    test.client.cancel(first, Route::Background, test.now);
    test.acquire(LOOP);
    let end = LaneEnd { why: Error::closed(), how: Closing::Finish };
    test.script.lock().events.push_back(Event::EndLanes(LaneGroup(1), end));
    assert!(test.shared().iter().all(|request| listener_of(request).is_none()));
    assert_eq!(listener_of(&test.respond_queued()), Some(LANE.into()));
    let joins = |request: &Request| matches!(request, Request::Attempt { claim, .. } if (claim.ticket, claim.listener) == (5, ENGINE));
    assert!(test.shared().iter().any(joins));
}

#[test]
fn an_attempt_is_withdrawn_on_its_lane_after_its_thread_has_left() {
    let mut test = Test::new(LaneUser::Thread);
    let call = test.acquire(Route::Thread { stays: false });
    assert_eq!(test.duty(), Some(Duty::Read));
    test.client.stop_waiting_on(LANE);
    assert_eq!(test.duty(), None);
    test.outputs();
    test.client.cancel(call, Route::Background, test.now);
    assert!(matches!(
        test.outputs()[..],
        [Output::Lane(LANE, LaneOutput::Lend { for_call: false })]
    ));
    assert_eq!(test.duty(), Some(Duty::Write { is_small: true }));
    assert_eq!(test.script.lock().cancelled.len(), 1);
    assert!(test.shared().is_empty());
}

#[test]
fn a_thread_that_has_left_its_lane_returns_to_it_or_waits_on_the_shared_connection() {
    let mut test = Test::new(LaneUser::Thread);
    let first = test.acquire(THREAD);
    test.client.stop_waiting_on(LANE);
    while test.duty().is_some() {}
    test.client.resume_waiting(first, test.now);
    assert_eq!(test.duty(), Some(Duty::Read));
    test.respond_queued();
    assert_eq!(test.duty(), Some(Duty::Listen));
    test.client.stop_waiting_on(LANE);
    while test.duty().is_some() {}

    let second = test.acquire(THREAD);
    test.client.stop_waiting_on(LANE);
    while test.duty().is_some() {}
    assert_eq!(listener_of(&test.respond_queued()), Some(LANE.into()));
    test.client.resume_waiting(second, test.now);
    assert_eq!(test.duty(), None);
    assert!(test.shared().iter().any(|request| listener_of(request) == Some(ENGINE)));
}

#[test]
fn no_attempt_takes_a_lane_while_it_could_overtake_a_release() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    let lease = test.lease(LOOP);
    test.client.drop_lease(lease, Route::Leaving(None), test.now);
    test.acquire(LOOP);
    assert!(matches!(test.shared()[..], [Request::Release { .. }, Request::Attempt { .. }]));
    let (id, response) = (test.script.lock().shared[0].0, Ok(Response::Released(Released::Freed)));
    test.script.lock().events.push_back(Event::Response { id, response, is_last: true });
    test.outputs();
    // An attempt at the same lock would wait for the one on the shared connection.
    let lock = Arc::new(Lock::single("b".into(), LockOptions::default()));
    let params = AcquireParams::new(WaitLimit::Forever, false, test.now);
    test.start(Command::Acquire(&lock, params), LOOP);
    assert_eq!(test.script.lock().on_lane.len(), 1);
}

#[test]
fn a_release_is_not_sent_on_a_lane_that_has_broken_unnoticed() {
    let mut test = Test::new(LaneUser::Thread);
    let lease = test.lease(THREAD);
    test.advance(100);
    test.start(Command::Release { lease, limit: None }, THREAD);
    assert_eq!(test.duty(), Some(Duty::Check));
    test.client.lane_broken(LANE, Failure::Broken(String::new()), test.now);
    assert_eq!(test.duty(), None);
    assert!(test.script.lock().on_lane.is_empty());
    assert!(matches!(test.shared()[..], [Request::Release { .. }]), "it is no retry");
}

#[test]
fn the_host_reads_an_unawaited_response_less_and_less_often() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    let lease = test.lease(LOOP);
    test.client.drop_lease(lease, Route::Leaving(Some(LaneUser::Loop(LoopId(1)))), test.now);
    test.outputs();
    let mut reads = Vec::new();
    for millis in 1..=700 {
        if matches!(test.advance(1)[..], [Output::Lane(LANE, LaneOutput::Read)]) {
            test.client.check_lane(LANE, test.now);
            reads.push(millis);
        }
    }
    assert_eq!(reads, [20, 60, 140, 300, 500, 700]);
}

#[test]
fn a_lane_is_read_before_its_request_times_out() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    test.acquire(LOOP);
    test.outputs();
    assert!(test.advance(1_000).is_empty(), "the loop reads for its own callers");
    assert!(matches!(test.advance(10_000)[..], [Output::Lane(LANE, LaneOutput::Read)]));
}

#[test]
fn the_end_of_a_loop_fails_its_acquire_and_closes_its_lane_after_the_withdrawal() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    let call = test.acquire(LOOP);
    test.outputs();
    test.client.lane_abandoned(LANE, test.now);
    let outputs = test.outputs();
    let [Output::Lane(LANE, LaneOutput::Write), Output::Ended(ended, Err(_))] = outputs[..] else {
        unreachable!("{outputs:?}")
    };
    assert_eq!((ended, test.script.lock().cancelled.len()), (call, 1));
    test.respond(Response::Done);
    assert!(matches!(test.outputs()[..], [Output::Lane(LANE, LaneOutput::Close)]));
}

/// Starts a release by token, which on this backend is one request that a lane can take.
fn release_by_token(test: &mut Test) {
    let token = Token::from_bits(1);
    let request = TokenRequest::for_lease("a", str::from_utf8(token.as_bytes()).unwrap(), None);
    test.start(Command::ByToken(request.unwrap()), LOOP);
}

/// Starts a renewal by token, which takes the shared connection.
fn renew_by_token(test: &mut Test) {
    let token = Token::from_bits(1);
    let ttl = Some(Duration::from_secs(10));
    let request = TokenRequest::for_lease("a", str::from_utf8(token.as_bytes()).unwrap(), ttl);
    test.start(Command::ByToken(request.unwrap()), LOOP);
}

#[test]
fn an_attempt_does_not_overtake_a_release_from_before_its_lane_was_ready() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    let lease = test.lease(LOOP);
    let ready = std::mem::take(&mut test.client.lanes.ready);
    test.start(Command::Release { lease, limit: None }, LOOP);
    test.client.lanes.ready = ready;
    test.acquire(LOOP);
    test.outputs();
    assert!(test.script.lock().on_lane.is_empty());

    let (id, _) = test.script.lock().shared.pop().unwrap();
    let response = Ok(Response::Released(Released::Freed));
    test.script.lock().events.push_back(Event::Response { id, response, is_last: true });
    test.outputs();
    assert!(matches!(test.respond_queued(), Request::Attempt { .. }));
}

#[test]
fn calls_follow_each_other_on_one_connection_and_wait_before_they_take_another() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    release_by_token(&mut test);
    release_by_token(&mut test);
    renew_by_token(&mut test);
    let cancelled = test.acquire(LOOP);
    release_by_token(&mut test);
    test.client.cancel(cancelled, LOOP, test.now);
    assert_eq!(test.script.lock().on_lane.len(), 2);
    for _ in 0..2 {
        assert!(test.shared().is_empty());
        test.respond(Response::Released(Released::NotHeld));
    }
    assert!(matches!(test.shared()[..], [Request::Extend { .. }]));
    assert!(test.script.lock().on_lane.is_empty(), "the cancel lets no later call pass");

    let (id, renewal) = test.script.lock().shared.pop().unwrap();
    let response = Ok(Response::Extended(vec![(renewal.renewed()[0].clone(), Ok(None))]));
    test.script.lock().events.push_back(Event::Response { id, response, is_last: true });
    test.outputs();
    assert!(matches!(test.respond(Response::Released(Released::NotHeld)), Request::Release { .. }));
    assert!(test.script.lock().on_lane.is_empty() && test.client.order.turns.is_empty());
}

#[test]
fn a_call_keeps_its_time_limit_behind_one_without_a_response() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    renew_by_token(&mut test);
    let lock = Arc::new(Lock::single("a".into(), LockOptions::default()));
    let params = AcquireParams::new(WaitLimit::Once(Duration::from_millis(100)), true, test.now);
    let call = test.start(Command::Acquire(&lock, params), LOOP);
    let has_failed = |output: &Output| matches!(output, Output::Ended(of, Err(_)) if *of == call);
    assert!(test.advance(100).iter().any(has_failed));
}

#[test]
fn a_close_sends_a_release_that_waits_for_its_turn_once_the_grace_period_ends() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    renew_by_token(&mut test);
    release_by_token(&mut test);
    test.start(Command::Close(Duration::from_millis(100)), Route::Background);
    assert!(matches!(test.shared()[..], [Request::Extend { .. }]));
    test.advance(100);
    let shared = test.shared();
    assert!(matches!(shared[..], [Request::Extend { .. }, Request::Release { .. }]), "{shared:?}");
    #[cfg(feature = "model")]
    test.client.check_invariants().unwrap();
}

#[test]
fn a_close_warns_of_a_release_that_its_caller_still_awaits() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    let lease = test.lease(LOOP);
    test.start(Command::Release { lease, limit: None }, LOOP);
    test.start(Command::Close(Duration::ZERO), Route::Background);
    let is_warning =
        |output: &Output| matches!(output, Output::Log(it) if it.warned_lock().is_some());
    assert!(test.advance(1000).iter().any(is_warning));
}

#[test]
fn a_holders_calls_pass_the_acquire_of_a_large_set_and_keep_their_own_order() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    test.client.order.note_drop_in();
    // The set is larger than the backend's largest request.
    let lock = |name: char| Lock::single(name.to_string().into(), LockOptions::default());
    let all = lock('a').and(('b'..='z').map(lock).map(Arc::new).collect(), (0..26).collect());
    let params = AcquireParams::new(WaitLimit::Once(Duration::MAX), true, test.now);
    test.start(Command::Acquire(&Arc::new(all), params), LOOP);
    try_each(&mut test, &["a"]);
    renew_by_token(&mut test);
    release_by_token(&mut test);
    assert!(matches!(test.shared()[..], [Request::Extend { .. }]));
    assert_eq!(test.script.lock().on_lane.len(), 1, "the release has passed the extension");

    let (id, renewal) = test.script.lock().shared.pop().unwrap();
    let response = Ok(Response::Extended(vec![(renewal.renewed()[0].clone(), Ok(None))]));
    test.script.lock().events.push_back(Event::Response { id, response, is_last: true });
    test.outputs();
    let sent: Vec<_> = test.script.lock().on_lane.iter().map(|(_, it)| it.clone()).collect();
    assert!(matches!(sent[..], [Request::Attempt { .. }, Request::Release { .. }]), "{sent:?}");
}

#[test]
fn a_close_sends_a_release_that_was_too_late_for_its_timeout() {
    let mut test = with_small_window();
    try_each(&mut test, &["b", "c", "a"]);
    release_by_token(&mut test);
    let id = *test.client.flow.all_queued().first().unwrap();
    let queued = test.client.flow.remove(id).unwrap();
    assert!(queued.request.is_release());
    test.client.flow.park(id, queued);
    test.start(Command::Close(Duration::ZERO), Route::Background);
    assert!(test.shared().iter().any(Request::is_release));
}

#[test]
fn a_set_waits_for_earlier_calls_on_two_connections() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    test.client.order.note_drop_in();
    let token = Token::from_bits(1);
    let release = |test: &mut Test, names: [&str; 2]| {
        let locks = names.map(|name| (name, token.as_bytes()));
        let request = TokenSetRequest { locks: &locks, action: TokenAction::Release, outage: None };
        test.start(Command::ByTokens(request), LOOP);
    };
    let count_sent = |test: &mut Test| {
        let on_shared = test.shared().len();
        (on_shared, test.script.lock().on_lane.len())
    };
    try_each(&mut test, &["c"]);
    release(&mut test, ["a", "b"]);
    assert_eq!(count_sent(&mut test), (1, 1));
    release(&mut test, ["b", "c"]);
    assert_eq!(count_sent(&mut test), (1, 1), "on either connection, it could overtake a call");
}

#[test]
fn sets_whose_retries_share_a_request_block_no_later_call() {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    let token = Token::from_bits(1);
    for names in [["c", "d"], ["a", "b"]] {
        let locks = names.map(|name| (name, token.as_bytes()));
        let request = TokenSetRequest { locks: &locks, action: TokenAction::Release, outage: None };
        test.start(Command::ByTokens(request), LOOP);
    }
    let respond = |test: &mut Test, count, response: Result<Response>| {
        test.outputs();
        let requests = std::mem::take(&mut test.script.lock().shared);
        assert_eq!(requests.len(), count);
        for (id, _) in requests {
            let event = Event::Response { id, response: response.clone(), is_last: true };
            test.script.lock().events.push_back(event);
        }
        test.outputs();
    };
    respond(&mut test, 2, Err(Error::unavailable("the connection broke")));
    test.advance(1000);
    respond(&mut test, 1, Ok(Response::Each(vec![Ok(Response::Released(Released::Freed)); 4])));
    test.acquire(LOOP);
    assert_eq!(test.script.lock().on_lane.len(), 1, "the acquire waits for a call that has ended");
}

const BUSY: Response = Response::Attempt(Answer::Busy { retry_at: Moment::NEVER });

/// Returns the client of a drop-in, whose window has room for one request.
fn with_small_window() -> Test {
    let mut test = Test::new(LaneUser::Loop(LoopId(1)));
    test.client.flow.sizes = Sizes { uncounted: 0, min: 1, initial: 1, max: 1 };
    test.client.order.note_drop_in();
    test
}

fn try_each(test: &mut Test, names: &[&str]) {
    for &name in names {
        let lock = Arc::new(Lock::single(name.into(), LockOptions::default()));
        let params = AcquireParams::new(WaitLimit::Once(Duration::from_secs(1)), true, test.now);
        test.start(Command::Acquire(&lock, params), LOOP);
    }
}

#[test]
fn a_release_follows_a_single_attempt_at_its_lock_out_of_the_backlog() {
    let mut test = with_small_window();
    try_each(&mut test, &["b", "c", "a"]);
    release_by_token(&mut test);
    let shared = test.shared();
    assert!(matches!(&shared[..], [Request::Attempt { claim, .. }] if &*claim.name == "a"));
}

#[test]
fn a_release_passes_a_waiter_in_the_backlog() {
    let mut test = with_small_window();
    try_each(&mut test, &["b"]);
    test.acquire(LOOP);
    release_by_token(&mut test);
    assert!(matches!(test.shared()[..], [Request::Release { .. }]));
}

#[test]
fn a_release_takes_no_lane_behind_an_attempt_from_the_backlog() {
    let mut test = with_small_window();
    try_each(&mut test, &["b", "a"]);
    test.respond(BUSY);
    assert_eq!(test.shared().len(), 1);
    release_by_token(&mut test);
    assert!(matches!(test.shared()[..], [Request::Attempt { .. }, Request::Release { .. }]));
}

#[test]
fn a_call_enters_no_backlog_behind_one_on_a_lane() {
    let mut test = with_small_window();
    try_each(&mut test, &["a", "a"]);
    release_by_token(&mut test);
    assert!(test.shared().is_empty());
    test.respond(BUSY);
    assert!(matches!(test.shared()[..], [Request::Attempt { .. }]));
    assert!(test.script.lock().on_lane.is_empty());
}

#[test]
fn holders_pass_a_crowd_of_attempts_at_their_locks_on_a_slow_server() {
    for locks in [1, 10] {
        let mut test = with_small_window();
        let names: Vec<_> = ('a'..).take(locks).map(String::from).collect();
        let crowd: Vec<_> = names.iter().map(String::as_str).cycle().take(100).collect();
        try_each(&mut test, &crowd);
        test.respond(BUSY);
        let token = Token::from_bits(1);
        for name in &names {
            let token = str::from_utf8(token.as_bytes()).unwrap();
            test.start(Command::ByToken(TokenRequest::for_lease(name, token, None).unwrap()), LOOP);
        }
        let (mut attempts, mut releases) = (0, 0);
        while releases < locks {
            test.advance(20);
            let (id, request) = test.script.lock().shared.remove(0);
            let is_release = matches!(request, Request::Release { .. });
            let response = Ok(if is_release { Response::Released(Released::Freed) } else { BUSY });
            test.script.lock().events.push_back(Event::Response { id, response, is_last: true });
            *if is_release { &mut releases } else { &mut attempts } += 1;
        }
        // 16 attempts go ahead, and the attempts' own reserve has every second turn.
        assert!(attempts <= 2 * 16 + locks, "{attempts} attempts went first");
    }
}

#[test]
fn an_extension_waits_only_for_a_crowd_that_the_server_will_soon_have_served() {
    // At 2 ms each, the small crowd takes 100 ms, and the large one 800 ms.
    for (crowd, expected) in [(50, 49..=49), (400, 1..=2)] {
        let mut test = with_small_window();
        try_each(&mut test, &vec!["a"; crowd]);
        test.respond(BUSY);
        renew_by_token(&mut test);
        let mut attempts = 0;
        loop {
            test.advance(2);
            let (id, Request::Attempt { .. }) = test.script.lock().shared.remove(0) else { break };
            let response = Event::Response { id, response: Ok(BUSY), is_last: true };
            test.script.lock().events.push_back(response);
            attempts += 1;
        }
        assert!(expected.contains(&attempts), "{attempts} of {crowd} attempts went first");
    }
}
