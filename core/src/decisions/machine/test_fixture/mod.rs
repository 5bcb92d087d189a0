//! The fixture of the machine's unit tests: a [`Stage`] hosts a machine in simulated time.
//!
//! A test takes each request and responds to it, or gives a function that plays the server to
//! [`Stage::serve`] or [`Stage::run`]. `waiters.rs` and `sets.rs` add the steps that the tests of
//! several modules share.

pub(super) mod sets;
pub(super) mod waiters;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::{
    AcquireParams, Action, Event, Lock, Machine, MachineConfig, ReplyTo, Request, Response,
    Servers, TokenRequest, Tokens,
};
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::base::expiry::{ExpirySupport, TokenAction};
use crate::base::ids::{CallId, LeaseId, ServerId};
use crate::base::options::LockOptions;
use crate::base::recovery_pause::RecoveryPause;
use crate::base::test_cost::count_steps;
use crate::base::token::Token;
use crate::decisions::attempt::WaitLimit;
use crate::protocol::{
    Answer, Granted, Holder, Inspection, Obstacle, Released, Scope, ServerStatus, Signal,
};

pub(super) const START: Moment = Moment::from_nanos(1);
pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const HOUR: Duration = Duration::from_secs(3600);
pub(super) const CALL: CallId = CallId(1);
pub(super) const BUSY: Response = Response::Attempt(Answer::Busy { retry_at: Moment::NEVER });

/// A request without a response yet. The cancel of an attempt shows as a `Withdraw`.
#[derive(Debug)]
pub(super) struct Sent {
    pub(super) reply_to: ReplyTo,
    pub(super) request: Request,
    /// When the request was sent.
    pub(super) at: Moment,
    pub(super) deadline: Moment,
    /// When [`Stage::run`] delivers the response. `None` if the round trip outlasts the deadline.
    response_at: Option<Moment>,
}

/// A machine, its clock, and its requests in flight.
pub(super) struct Stage {
    pub(super) machine: Machine,
    pub(super) now: Moment,
    /// The oldest request is first.
    pub(super) in_flight: VecDeque<Sent>,
    /// How long the network delays each response in [`run`](Self::run).
    pub(super) round_trip: Duration,
    /// How long the server takes for a request in [`run`](Self::run). It serves one at a time,
    /// and no request times out while it waits for the server.
    pub(super) service_time: Duration,
    server_busy_until: Moment,
    /// The number of the last call that `waiters.rs` has begun.
    last_call: u32,
}

impl Stage {
    /// A stage for a backend that takes one lock at a time, and lets none linger.
    pub(super) fn new(response_timeout: Duration, expiries: ExpirySupport) -> Self {
        Self::with_config(config(response_timeout, expiries))
    }

    /// As [`new`](Self::new), but the backend lets locks linger.
    pub(super) fn lingering(response_timeout: Duration, expiries: ExpirySupport) -> Self {
        Self::with_config(MachineConfig { lets_linger: true, ..config(response_timeout, expiries) })
    }

    fn with_config(config: MachineConfig) -> Self {
        Self {
            machine: Machine::new(config, Tokens::draw(), START),
            now: START,
            in_flight: VecDeque::new(),
            round_trip: Duration::ZERO,
            service_time: Duration::ZERO,
            server_busy_until: START,
            last_call: 0,
        }
    }

    pub(super) fn acquire(
        &mut self,
        call: CallId,
        lock: &Arc<Lock>,
        limit: WaitLimit,
        is_try: bool,
    ) {
        self.machine.acquire(call, lock, AcquireParams::new(limit, is_try, self.now), self.now);
    }

    /// Begins a call by token, whose program wants no retries in an outage.
    pub(super) fn act_on_token(&mut self, action: TokenAction) {
        let token = Token::from_bits(1);
        let outage = Some(Duration::ZERO);
        let request =
            TokenRequest { name: "a", token: token.as_bytes(), action, outage, min_replicas: 0 };
        self.machine.act_on_token(CALL, request, self.now).unwrap();
    }

    /// Runs the work that is due, and carries out the machine's actions.
    pub(super) fn run_due(&mut self) {
        self.machine.run_due(!self.in_flight.is_empty());
        while let Some(action) = self.machine.poll_action() {
            match action {
                Action::Request { reply_to, request, deadline, .. } => {
                    self.send(reply_to, request, deadline);
                }
                Action::Cancel { reply_to, .. } => {
                    let ReplyTo::Cancel { claim, .. } = &reply_to else { panic!("{reply_to:?}") };
                    let request = Request::Withdraw { claim: claim.clone() };
                    self.send(reply_to, request, Moment::NEVER);
                }
                // Only a client holds releases back.
                Action::SendReleases => {}
                Action::Shutdown { .. } => {
                    self.machine.handle_shutdown();
                    self.machine.run_due(false);
                }
            }
        }
    }

    fn send(&mut self, reply_to: ReplyTo, request: Request, deadline: Moment) {
        self.server_busy_until = self.server_busy_until.max(self.now) + self.service_time;
        let is_in_time = self.now + self.round_trip <= deadline;
        let response_at = is_in_time.then(|| self.server_busy_until + self.round_trip);
        self.in_flight.push_back(Sent { reply_to, request, at: self.now, deadline, response_at });
    }

    /// Moves the clock, fires the machine's timer, and runs the work that is due.
    pub(super) fn advance(&mut self, time: Duration) {
        self.advance_to(self.now + time);
    }

    /// As [`advance`](Self::advance), up to this moment.
    pub(super) fn advance_to(&mut self, moment: Moment) {
        self.now = moment;
        self.machine.handle_timeout(moment);
        self.run_due();
    }

    /// Runs the work that is due, and takes the oldest request.
    pub(super) fn next_request(&mut self) -> Option<Sent> {
        self.run_due();
        self.in_flight.pop_front()
    }

    /// Runs the work that is due, and takes all requests, of which there must be `N`.
    #[track_caller]
    pub(super) fn requests<const N: usize>(&mut self) -> [Sent; N] {
        self.run_due();
        self.in_flight.drain(..).collect::<Vec<_>>().try_into().unwrap()
    }

    pub(super) fn respond(&mut self, sent: &Sent, response: Response) {
        self.deliver(sent, Ok(response));
    }

    pub(super) fn deliver(&mut self, sent: &Sent, result: Result<Response>) {
        self.machine.handle_response(sent.reply_to.clone(), result, &OneServer, self.now);
    }

    pub(super) fn signal(&mut self, signal: Signal) {
        self.machine.handle_signal(signal, &OneServer, self.now);
    }

    /// Responds to requests until there are none, while the clock stands still. Returns them.
    pub(super) fn serve(
        &mut self,
        mut server: impl FnMut(&Sent) -> Result<Response>,
    ) -> Vec<Request> {
        let mut requests = Vec::new();
        self.run_due();
        while let Some(sent) = self.in_flight.pop_front() {
            self.deliver(&sent, server(&sent));
            self.advance(Duration::ZERO);
            requests.push(sent.request);
        }
        requests
    }

    /// Responds to requests and lets time pass until a call ends. Returns the call's outcome.
    pub(super) fn run(&mut self, mut server: impl FnMut(&Sent) -> Result<Response>) -> Event {
        loop {
            assert!(self.now < START + 600 * SECOND, "the call does not end");
            self.advance(Duration::ZERO);
            if let Some(event) = self.outcome() {
                return event;
            }
            let timer = self.machine.poll_timeout();
            let ends = self.in_flight.iter().map(|sent| sent.response_at.unwrap_or(sent.deadline));
            let first = ends.zip(0..).min().filter(|&(end, _)| end <= timer);
            self.now = self.now.max(first.map_or(timer, |(end, _)| end));
            if let Some(sent) = first.and_then(|(_, index)| self.in_flight.remove(index)) {
                let is_in_time = sent.response_at.is_some();
                self.deliver(&sent, if is_in_time { server(&sent) } else { Err(silence()) });
            }
        }
    }

    /// As [`run`](Self::run), on a server that fails these requests. Also returns their number.
    pub(super) fn run_failing(&mut self, fails: fn(&Request) -> bool) -> (Event, usize) {
        let mut failures = 0;
        let event = self.run(|sent| {
            if fails(&sent.request) {
                failures += 1;
                return Err(Error::unavailable("the webhook is down"));
            }
            healthy(sent)
        });
        (event, failures)
    }

    /// Acquires a lock from a healthy server.
    pub(super) fn lease(&mut self, lock: &Arc<Lock>) -> LeaseId {
        self.acquire(CALL, lock, WaitLimit::Forever, false);
        lease_of(self.run(healthy))
    }

    /// Takes the next event other than a loss.
    pub(super) fn outcome(&mut self) -> Option<Event> {
        let mut events = std::iter::from_fn(|| self.machine.poll_event());
        events.find(|event| !matches!(event, Event::Lost { .. }))
    }

    /// Takes the next event, which must be a failure.
    #[track_caller]
    pub(super) fn error(&mut self) -> Error {
        error_of(self.machine.poll_event().expect("the call has ended"))
    }

    /// Takes the latest event, which must bring a lease.
    #[track_caller]
    pub(super) fn acquired(&mut self) -> LeaseId {
        lease_of(self.machine.events.pop_back().expect("the call has ended"))
    }

    /// Takes all events, and counts some of them.
    pub(super) fn count_events(&mut self, is_counted: fn(&Event) -> bool) -> u32 {
        let events = std::iter::from_fn(|| self.machine.poll_event());
        events.filter(is_counted).count().try_into().unwrap()
    }

    /// Takes the log's records, each in its `Debug` form.
    pub(super) fn log(&mut self) -> Vec<String> {
        let records = std::iter::from_fn(|| self.machine.poll_log_record());
        records.map(|record| format!("{record:?}")).collect()
    }
}

fn config(response_timeout: Duration, expiries: ExpirySupport) -> MachineConfig {
    MachineConfig {
        response_timeout,
        prefix: Arc::default(),
        default_label: Arc::default(),
        recovery_pause: RecoveryPause::Off,
        url: Arc::default(),
        backend: "",
        lets_linger: false,
        expiries,
        expires_leases: true,
        max_set_size: 1,
    }
}

/// A server that has lost no data. Each question about a scope counts as a step for `assert_linear`.
struct OneServer;

impl Servers for OneServer {
    fn is_in(&self, lock: &str, scope: &Scope) -> bool {
        count_steps(1);
        !matches!(scope, Scope::Lock(name) if name != lock)
    }

    fn number_of(&self, _: &str) -> ServerId {
        ServerId::ONLY
    }

    fn loss_reason_of(&self, _: &str, confirmed: Moment) -> LossReason {
        ServerStatus::default().loss_reason_of(confirmed)
    }

    fn pause_end_of(&self, _: &str) -> Option<Moment> {
        None
    }
}

pub(super) fn with_ttl(ttl: Duration) -> LockOptions {
    LockOptions { ttl, ..LockOptions::default() }
}

pub(super) fn lock(name: &str, options: LockOptions) -> Arc<Lock> {
    Arc::new(Lock::single(name.into(), options))
}

/// Plays a server on which every lock is free.
#[expect(clippy::unnecessary_wraps, reason = "it is given to `serve` and `run`")]
pub(super) fn healthy(sent: &Sent) -> Result<Response> {
    Ok(match &sent.request {
        Request::Attempt { claim, .. } => granted(1, sent.at + claim.ttl()),
        Request::Extend { claims } => Response::Extended(
            claims.iter().map(|claim| (claim.clone(), Ok(Some(sent.at + claim.ttl())))).collect(),
        ),
        Request::Inspect { name } => inspection(name, Vec::new(), 0),
        Request::Release { .. } => Response::Released(Released::Freed),
        _ => Response::Done,
    })
}

pub(super) fn granted(fence: u64, valid_until: Moment) -> Response {
    Response::Attempt(Answer::Granted { grant: Granted::alone(fence), valid_until })
}

pub(super) const fn queued(poll_at: Moment, granted_until: Moment) -> Answer {
    Answer::Queued { ticket: Some(1), poll_at, granted_until, obstacle: Obstacle::Lease }
}

pub(super) fn inspection(name: &str, holders: Vec<Holder>, waiters: u64) -> Response {
    Response::Inspection(Inspection::new(name.to_owned(), holders, waiters))
}

/// A holder of which only the id is known.
pub(super) fn holder(id: &str) -> Holder {
    Holder {
        id: id.to_owned(),
        foreign: false,
        fence: None,
        ttl: None,
        remaining: None,
        held: None,
        label: String::new(),
        slot: 0,
        seen_at: None,
    }
}

/// The error of a request whose response is lost.
pub(super) fn silence() -> Error {
    Error::unavailable("the server did not answer in time").maybe_done()
}

/// The error of a request that has not reached the server.
pub(super) fn refusal() -> Error {
    Error::unavailable("the connection was refused")
}

#[track_caller]
pub(super) fn lease_of(event: Event) -> LeaseId {
    match event {
        Event::Acquired { lease, .. } => lease,
        event => panic!("no lease, but {event:?}"),
    }
}

#[track_caller]
pub(super) fn error_of(event: Event) -> Error {
    match event {
        Event::Failed { error, .. } => error,
        event => panic!("no error, but {event:?}"),
    }
}
