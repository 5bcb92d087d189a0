//! A caller costs the same among many callers as among few, and many callers log few warnings.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::{
    AcquireParams, Action, Event, Lock, Machine, MachineConfig, ONCE, ReplyTo, Request, Response,
    Servers, Tokens,
};
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::base::expiry::ExpirySupport;
use crate::base::ids::{CallId, ListenerId, ServerId};
use crate::base::options::LockOptions;
use crate::base::test_cost::{assert_linear, count_steps};
use crate::decisions::attempt::WaitLimit;
use crate::protocol::{Answer, Claim, Granted, Inspection, Obstacle, Scope, Signal};

const TICK: Duration = Duration::from_micros(100);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);
const PATIENT: WaitLimit = WaitLimit::For(HOUR);
const LANE: ListenerId = ListenerId(3);

struct OneServer;

impl Servers for OneServer {
    fn is_in(&self, lock: &str, scope: &Scope) -> bool {
        count_steps(1);
        !matches!(scope, Scope::Lock(name) if name != lock)
    }

    fn number_of(&self, _: &str) -> ServerId {
        ServerId::ONLY
    }

    fn loss_reason_of(&self, _: &str, _: Moment) -> LossReason {
        LossReason::Expired
    }

    fn pause_end_of(&self, _: &str) -> Option<Moment> {
        None
    }
}

/// A machine, and a server on which every lock is taken.
struct Stage {
    machine: Machine,
    now: Moment,
    options: LockOptions,
    last_call: u32,
    in_flight: VecDeque<(ReplyTo, Request)>,
    /// The claims that have joined a queue, in order.
    joined: Vec<Arc<Claim>>,
}

impl Stage {
    fn new() -> Self {
        let now = Moment::from_nanos(1);
        Self {
            machine: Machine::new(
                MachineConfig {
                    lets_linger: true,
                    ..MachineConfig::plain(5 * SECOND, ExpirySupport::Lease)
                },
                Tokens::draw(),
                now,
            ),
            now,
            options: LockOptions { ttl: HOUR, ..LockOptions::default() },
            last_call: 0,
            in_flight: VecDeque::new(),
            joined: Vec::new(),
        }
    }

    fn with_queue(count: u32, limit: WaitLimit) -> Self {
        let mut stage = Self::new();
        (0..count).for_each(|_| stage.wait("a", limit));
        stage
    }

    fn advance(&mut self, time: Duration) {
        self.now = self.now + time;
        self.machine.handle_timeout(self.now);
        self.machine.run_due(true);
        while let Some(action) = self.machine.poll_action() {
            if let Action::Request { reply_to, request, .. } = action {
                self.in_flight.push_back((reply_to, request));
            }
        }
    }

    fn acquire(&mut self, name: &str, limit: WaitLimit) {
        self.last_call += 1;
        let lock = Arc::new(Lock::single(name.into(), self.options.clone()));
        let params = AcquireParams::new(limit, !limit.waits(), self.now);
        self.machine.acquire(CallId(self.last_call), &lock, params, self.now);
        self.advance(TICK);
    }

    fn wait(&mut self, name: &str, limit: WaitLimit) {
        self.acquire(name, limit);
        self.machine.set_listener(CallId(self.last_call), LANE);
        self.serve();
    }

    fn hold(&mut self, name: &str) {
        self.acquire(name, PATIENT);
        let granted = Answer::Granted { grant: Granted::alone(1), valid_until: self.now + HOUR };
        self.respond(Ok(Response::Attempt(granted)));
    }

    fn cancel_all(&mut self) {
        (1..=self.last_call).for_each(|call| self.machine.give_up(CallId(call), self.now));
        self.advance(TICK);
    }

    fn signal(&mut self, signal: Signal) {
        self.machine.handle_signal(signal, &OneServer, self.now);
        self.advance(TICK);
    }

    /// Responds to the oldest request.
    fn respond(&mut self, response: Result<Response>) {
        let (reply_to, _) = self.in_flight.pop_front().unwrap();
        self.machine.handle_response(reply_to, response, &OneServer, self.now);
        self.advance(Duration::ZERO);
    }

    /// Responds to requests until there are none.
    fn serve(&mut self) {
        let queued = Answer::Queued {
            ticket: Some(1),
            poll_at: self.now + HOUR,
            granted_until: self.now + HOUR,
            obstacle: Obstacle::Lease,
        };
        while let Some((_, request)) = self.in_flight.front() {
            let response = match request {
                Request::Attempt { claim, queue: true } => {
                    self.joined.push(claim.clone());
                    Response::Attempt(queued)
                }
                Request::Attempt { .. } => Response::Attempt(Answer::Busy { retry_at: self.now }),
                Request::Poll { claims } => Response::Poll(vec![queued; claims.len()]),
                Request::Inspect { name } => {
                    Response::Inspection(Inspection::new(name.to_string(), Vec::new(), 0))
                }
                _ => Response::Done,
            };
            self.respond(Ok(response));
        }
    }

    fn count_events(&mut self, is_counted: fn(&Event) -> bool) -> u32 {
        let events = std::iter::from_fn(|| self.machine.poll_event());
        events.filter(is_counted).count().try_into().unwrap()
    }

    fn warnings(&mut self) -> Vec<String> {
        let records = std::iter::from_fn(|| self.machine.poll_log_record());
        let lines = records.map(|record| format!("{record:?}"));
        lines.filter(|line| line.contains("is_warning: true")).collect()
    }
}

#[test]
fn waiters_rejoin_after_the_loss_of_their_listener() {
    assert_linear(|count| {
        let mut stage = Stage::with_queue(count, PATIENT);
        stage.joined.clear();
        stage.signal(Signal::ListenerLost(LANE));
        stage.signal(Signal::Suspect(Scope::All));
        stage.serve();
        assert_eq!(stage.joined.len(), count as usize);
    });
}

#[test]
fn waiters_rejoin_in_their_order_after_an_outage() {
    assert_linear(|count| {
        let mut stage = Stage::with_queue(count, PATIENT);
        stage.joined.clear();
        stage.signal(Signal::ListenerLost(LANE));
        for _ in 0..count {
            stage.respond(Err(Error::unavailable("down")));
        }
        stage.signal(Signal::Suspect(Scope::All));
        stage.respond(Err(Error::unavailable("down")));
        stage.serve();
        for (call, claim) in (1..).zip(std::mem::take(&mut stage.joined)) {
            let grant = Granted::alone(call.into());
            stage.signal(Signal::Granted { name: "a".into(), token: claim.token, grant });
            let event = stage.machine.poll_event();
            assert!(matches!(event, Some(Event::Acquired { call: id, .. }) if id == CallId(call)));
        }
    });
}

#[test]
fn waiters_time_out_one_by_one() {
    for linger in [None, Some(SECOND)] {
        assert_linear(|count| {
            let mut stage = Stage::new();
            stage.options.linger = linger;
            (0..count).for_each(|_| stage.wait("a", WaitLimit::For(SECOND)));
            stage.advance(SECOND.saturating_sub(TICK * count));
            for _ in 0..count {
                stage.advance(TICK);
                stage.serve();
            }
            assert_eq!(stage.count_events(|event| matches!(event, Event::Failed { .. })), count);
        });
    }
}

#[test]
fn tries_wait_for_the_cancels_before_them() {
    assert_linear(|count| {
        let mut stage = Stage::with_queue(count, PATIENT);
        stage.cancel_all();
        let cancels = std::mem::take(&mut stage.in_flight);
        (0..count).for_each(|_| stage.wait("a", ONCE));
        for cancel in cancels {
            assert_eq!(stage.count_events(|event| matches!(event, Event::Busy { .. })), 0);
            stage.in_flight.push_back(cancel);
            stage.serve();
        }
        assert_eq!(stage.count_events(|event| matches!(event, Event::Busy { .. })), count);
    });
}

#[test]
fn waiters_of_many_locks_are_told_to_poll() {
    assert_linear(|count| {
        let mut stage = Stage::new();
        (0..count).for_each(|lock| stage.wait(&lock.to_string(), PATIENT));
        (0..count).for_each(|lock| stage.signal(Signal::Poll(Scope::Lock(lock.to_string()))));
        assert_eq!(stage.in_flight.len(), count as usize);
    });
}

#[test]
fn waiters_of_many_locks_leave_during_their_joins() {
    assert_linear(|count| {
        let mut stage = Stage::new();
        (0..count).for_each(|lock| stage.wait(&lock.to_string(), PATIENT));
        stage.signal(Signal::ListenerLost(LANE));
        stage.cancel_all();
        stage.serve();
    });
}

#[test]
fn callers_wait_beside_many_lingering_locks() {
    assert_linear(|count| {
        let mut stage = Stage::new();
        for lock in 0..count {
            stage.options.linger = (lock % 2 == 0).then_some(SECOND);
            stage.wait(&lock.to_string(), PATIENT);
        }
    });
}

#[test]
fn long_waits_for_one_lock_of_this_process_log_one_warning() {
    let mut stage = Stage::new();
    stage.hold("a");
    (0..30).for_each(|_| stage.wait("a", PATIENT));
    stage.wait("held elsewhere", PATIENT);
    (0..30).for_each(|_| stage.advance(SECOND));
    let warnings = stage.warnings();
    assert!(matches!(&warnings[..], [one] if one.contains("this process holds")), "{warnings:?}");
}

#[test]
fn long_waits_and_long_leases_of_many_locks_are_summarized() {
    assert_linear(|count| {
        let mut stage = Stage::new();
        for lock in 0..count {
            stage.hold(&lock.to_string());
            stage.wait(&lock.to_string(), PATIENT);
        }
        for until_warning in [10 * SECOND, 600 * SECOND] {
            stage.advance(until_warning);
            stage.advance(10 * SECOND);
            let warnings = stage.warnings();
            assert_eq!(warnings.len(), 11);
            assert!(warnings[10].contains(&format!("last 10 s: {}", count - 10)), "{warnings:?}");
        }
    });
}

#[test]
fn a_due_renewal_is_sent_before_a_due_poll() {
    let mut stage = Stage::with_queue(1, PATIENT);
    stage.hold("b");
    stage.now = stage.now + HOUR / 2;
    stage.signal(Signal::Poll(Scope::All));
    let sent: Vec<_> = stage.in_flight.iter().map(|(_, request)| request).collect();
    assert!(matches!(sent[..], [Request::Extend { .. }, Request::Poll { .. }]), "{sent:?}");
}
