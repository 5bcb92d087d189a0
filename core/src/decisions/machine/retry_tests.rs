//! The ends of retries and of closing, in simulated time.

use std::sync::Arc;
use std::time::Duration;

use super::{
    AcquireParams, Action, Event, Lock, Machine, MachineConfig, Request, Response, Tokens,
};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::expiry::ExpirySupport;
use crate::base::ids::CallId;
use crate::base::options::LockOptions;
use crate::base::token::Token;
use crate::decisions::attempt::WaitLimit;
use crate::protocol::{Answer, Claim, Granted, Inspection, Released, ServerStatus};

const START: Moment = Moment::from_nanos(1);
const TTL: Duration = Duration::from_secs(12);

/// A machine whose server serves one request at a time.
struct Stage {
    machine: Machine,
    now: Moment,
    latency: Duration,
    /// Says which requests fail.
    fails: fn(&Request) -> bool,
    failures: usize,
    releases: usize,
}

impl Stage {
    fn new(fails: fn(&Request) -> bool) -> Self {
        let timeout = Duration::from_secs(5);
        let config = MachineConfig::plain(timeout, ExpirySupport::Lease);
        let machine = Machine::new(config, Tokens::draw(), START);
        Self { machine, now: START, latency: Duration::ZERO, fails, failures: 0, releases: 0 }
    }

    fn respond(&mut self, request: Request) -> Result<Response> {
        if (self.fails)(&request) {
            self.failures += 1;
            return Err(Error::unavailable("the webhook is down"));
        }
        let valid_until = self.now + TTL;
        Ok(match request {
            Request::Attempt { .. } => {
                Response::Attempt(Answer::Granted { grant: Granted::alone(1), valid_until })
            }
            Request::Extend { claims } => Response::Extended(
                claims.into_iter().map(|claim| (claim, Ok(Some(valid_until)))).collect(),
            ),
            Request::Inspect { name } => {
                Response::Inspection(Inspection::new(name.to_string(), Vec::new(), 0))
            }
            Request::Release { .. } => {
                self.releases += 1;
                Response::Released(Released::Freed)
            }
            _ => Response::Done,
        })
    }

    /// Runs until the next event other than a loss.
    fn run(&mut self) -> Event {
        let mut queue = std::collections::VecDeque::new();
        loop {
            assert!(self.now < START + Duration::from_secs(600), "the call does not end");
            self.machine.handle_timeout(self.now);
            self.machine.run_due(!queue.is_empty());
            while let Some(action) = self.machine.poll_action() {
                if let Action::Request { reply_to, request, .. } = action {
                    queue.push_back((reply_to, request));
                } else if let Action::Shutdown { .. } = action {
                    self.machine.handle_shutdown();
                    self.machine.run_due(false);
                }
            }
            let mut events = std::iter::from_fn(|| self.machine.poll_event());
            if let Some(event) = events.find(|event| !matches!(event, Event::Lost { .. })) {
                return event;
            }
            let Some((reply_to, request)) = queue.pop_front() else {
                self.now = self.now.max(self.machine.poll_timeout());
                continue;
            };
            self.now = self.now + self.latency;
            let (response, servers) = (self.respond(request), |_: &str| ServerStatus::default());
            self.machine.handle_response(reply_to, response, &servers, self.now);
        }
    }

    fn acquire(&mut self, name: &str, once: Option<Duration>) -> Event {
        let options = LockOptions { ttl: TTL, once, ..LockOptions::default() };
        let params = AcquireParams::new(WaitLimit::Forever, false, self.now);
        self.machine.acquire(
            CallId(1),
            &Arc::new(Lock::single(name.into(), options)),
            params,
            self.now,
        );
        self.run()
    }

    fn assert_gave_up(&mut self, event: &Event) {
        assert!(matches!(event, Event::Failed { error, .. } if error.what().contains("webhook")));
        assert_eq!((self.now.since(START).as_secs(), self.failures), (30, 34));
        let log: Vec<_> = std::iter::from_fn(|| self.machine.poll_log_record()).collect();
        assert_eq!(format!("{log:?}").matches("done marker fails").count(), 1, "{log:?}");
    }
}

#[test]
fn the_lookup_of_a_marker_is_retried_with_a_backoff_and_an_end() {
    let mut stage = Stage::new(|request| matches!(request, Request::Inspect { .. }));
    let event = stage.acquire("job", Some(TTL * 100));
    stage.assert_gave_up(&event);
}

#[test]
fn the_write_of_a_marker_is_retried_with_a_backoff_and_an_end() {
    let mut stage = Stage::new(|request| request.lock() == Some("job:done"));
    let fails = std::mem::replace(&mut stage.fails, |_| false);
    let Event::Acquired { lease, .. } = stage.acquire("job", Some(TTL * 100)) else {
        panic!("the job was not acquired")
    };
    stage.fails = fails;
    stage.machine.mark_done(lease, CallId(2), stage.now);
    let event = stage.run();
    stage.assert_gave_up(&event);
}

#[test]
fn closing_goes_on_while_releases_are_confirmed_but_not_for_ever() {
    for (latency_ms, releases) in [(20, 300), (100, 200)] {
        let mut stage = Stage::new(|_| false);
        for number in 0..300 {
            stage.acquire(&number.to_string(), None);
        }
        stage.latency = Duration::from_millis(latency_ms);
        stage.machine.close(CallId(2), Duration::ZERO, stage.now);
        assert!(matches!(stage.run(), Event::Done { call: CallId(2) }));
        assert_eq!(stage.releases, releases);
    }
}

#[test]
fn a_join_that_succeeds_after_its_withdrawal_is_withdrawn_again_at_once() {
    let Stage { mut machine, mut now, .. } = Stage::new(|_| false);
    let servers = |_: &str| ServerStatus::default();
    let lock = Lock::single("a".into(), LockOptions { ttl: TTL, ..LockOptions::default() });
    let params = AcquireParams::new(WaitLimit::For(Duration::from_secs(1)), false, now);
    machine.acquire(CallId(1), &Arc::new(lock), params, now);

    // The first attempt fails. The next stays in flight until the wait and two cancels are over.
    let (mut attempts, mut join) = (0, None);
    while now < START + Duration::from_secs(4) {
        now = now + Duration::from_millis(10);
        machine.handle_timeout(now);
        machine.run_due(true);
        while let Some(Action::Request { reply_to, request, .. }) = machine.poll_action() {
            attempts += u32::from(matches!(request, Request::Attempt { .. }));
            let response = match request {
                Request::Attempt { .. } if attempts == 1 => Err(Error::unavailable("no leader")),
                Request::Attempt { .. } => {
                    join = Some(reply_to);
                    continue;
                }
                _ => Ok(Response::Done),
            };
            machine.handle_response(reply_to, response, &servers, now);
        }
    }
    assert!(matches!(machine.poll_event(), Some(Event::Failed { .. })));

    let granted = Answer::Granted { grant: Granted::alone(1), valid_until: now + TTL };
    machine.handle_response(join.unwrap(), Ok(Response::Attempt(granted)), &servers, now);
    machine.run_due(false);
    let next = machine.poll_action();
    assert!(matches!(next, Some(Action::Request { request: Request::Withdraw { .. }, .. })));
}

#[test]
fn a_closing_client_retries_a_cancel_before_it_disconnects() {
    let mut stage = Stage::new(|request| matches!(request, Request::Withdraw { .. }));
    let claim = Claim::new("a".into(), Token::from_bits(1), 12_000, "".into());
    stage.machine.withdraw(claim.into(), false, START);
    stage.machine.close(CallId(1), Duration::ZERO, START);
    assert!(matches!(stage.run(), Event::Done { .. }));
    assert_eq!(stage.now.since(START), Duration::from_secs(1));
    assert!((5..=6).contains(&stage.failures), "{} cancels", stage.failures);
}

#[test]
fn a_release_is_retried_until_the_grace_period_ends() {
    let mut stage = Stage::new(|request| matches!(request, Request::Release { .. }));
    let Event::Acquired { lease, .. } = stage.acquire("a", None) else { panic!("no lease") };
    stage.machine.close(CallId(2), TTL / 2, stage.now);
    stage.machine.drop_lease(lease, stage.now);
    assert!(matches!(stage.run(), Event::Done { call: CallId(2) }));
    assert_eq!(stage.now.since(START), TTL / 2 + Duration::from_secs(1));
}

#[test]
fn a_periodic_job_logs_an_outage_and_its_end() {
    let mut stage = Stage::new(|_| true);
    let options = LockOptions { every: Some(TTL), ..LockOptions::default() };
    let job = Arc::new(Lock::single("job".into(), options));
    for line in ["is unavailable", "is available again"] {
        stage.machine.acquire(CallId(1), &job, AcquireParams::new(super::ONCE, true, START), START);
        stage.run();
        assert!(format!("{:?}", stage.machine.poll_log_record()).contains(line));
        stage.fails = |_| false;
    }
}

#[test]
fn warnings_about_unconfirmed_releases_are_combined() {
    // A release fails either by its response, or by its caller's time limit.
    for limit in [None, Some(Duration::ZERO)] {
        let mut stage = Stage::new(|request| matches!(request, Request::Release { .. }));
        for name in ["a", "b", "c"] {
            let Event::Acquired { lease, .. } = stage.acquire(name, None) else {
                panic!("the lock was not acquired")
            };
            stage.machine.release(lease, CallId(2), limit, stage.now);
            assert!(matches!(stage.run(), Event::Failed { .. }));
        }
        stage.machine.handle_timeout(stage.now + Duration::from_secs(10));
        let log: Vec<_> = std::iter::from_fn(|| stage.machine.poll_log_record()).collect();
        let log = format!("{log:?}");
        assert_eq!(log.matches("a release was not confirmed").count(), 1, "{log}");
        assert!(log.contains("unconfirmed release in the last 10 s: 2"), "{log}");
    }
}
