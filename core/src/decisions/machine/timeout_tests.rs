//! Waits that time out or are cancelled, in simulated time. Each test responds to the requests.

use std::sync::Arc;
use std::time::Duration;

use super::{
    AcquireParams, Action, Event, Lock, Machine, MachineConfig, ONCE, ReplyTo, Response, Tokens,
};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind};
use crate::base::expiry::ExpirySupport;
use crate::base::ids::CallId;
use crate::base::options::LockOptions;
use crate::decisions::attempt::WaitLimit;
use crate::protocol::{Answer, Granted, Holder, Inspection, Obstacle, ServerStatus};

const TIMEOUT: Duration = Duration::from_secs(8);
const BUSY: Response = Response::Attempt(Answer::Busy { retry_at: Moment::NEVER });

struct Stage {
    machine: Machine,
    now: Moment,
}

impl Stage {
    /// A machine whose calls from 1 to `count` are in the queue.
    fn with_waiters(count: u32) -> Self {
        let now = Moment::from_nanos(1);
        let config = MachineConfig::plain(TIMEOUT, ExpirySupport::Lease);
        let machine = Machine::new(config, Tokens::draw(), now);
        let mut stage = Self { machine, now };
        for call in 1..=count {
            let attempt = stage.acquire(call, WaitLimit::For(TIMEOUT), false);
            stage.queue(attempt);
        }
        stage
    }

    fn queue(&mut self, attempt: ReplyTo) {
        let queued = Answer::Queued {
            ticket: Some(1),
            poll_at: Moment::NEVER,
            granted_until: self.now,
            obstacle: Obstacle::Lease,
        };
        self.respond(attempt, Response::Attempt(queued));
    }

    fn acquire(&mut self, call: u32, limit: WaitLimit, is_try: bool) -> ReplyTo {
        let lock = Arc::new(Lock::single("a".into(), LockOptions::default()));
        self.machine.acquire(
            CallId(call),
            &lock,
            AcquireParams::new(limit, is_try, self.now),
            self.now,
        );
        let [attempt] = self.requests();
        attempt
    }

    #[track_caller]
    fn requests<const N: usize>(&mut self) -> [ReplyTo; N] {
        self.machine.run_due(true);
        let actions = std::iter::from_fn(|| self.machine.poll_action());
        let sent = actions.filter_map(|action| match action {
            Action::Request { reply_to, .. } | Action::Cancel { reply_to, .. } => Some(reply_to),
            Action::SendReleases | Action::Shutdown { .. } => None,
        });
        sent.collect::<Vec<_>>().try_into().unwrap()
    }

    fn respond(&mut self, to: ReplyTo, response: Response) {
        self.machine.handle_response(to, Ok(response), &servers, self.now);
    }

    fn advance(&mut self, time: Duration) {
        self.now = self.now + time;
        self.machine.handle_timeout(self.now);
        self.machine.run_due(true);
    }

    #[track_caller]
    fn error(&mut self) -> Error {
        match self.machine.poll_event() {
            Some(Event::Failed { error, .. }) => error,
            event => panic!("no error, but {event:?}"),
        }
    }
}

fn servers(_: &str) -> ServerStatus {
    ServerStatus::default()
}

fn held_by(label: &str, holders: usize, waiters: u64) -> Response {
    let holder = Holder {
        id: String::new(),
        foreign: label.is_empty(),
        fence: None,
        ttl: None,
        remaining: None,
        held: (!label.is_empty()).then_some(Duration::from_millis(20_040)),
        label: label.to_owned(),
        slot: 0,
        seen_at: None,
    };
    Response::Inspection(Inspection::new("a".to_owned(), vec![holder; holders], waiters))
}

#[test]
fn waiters_that_time_out_together_share_one_lookup() {
    let mut stage = Stage::with_waiters(2);
    stage.advance(TIMEOUT);
    let [first, lookup, second] = stage.requests();
    stage.respond(first, Response::Done);
    stage.respond(lookup, held_by("web-1 pid=4711", 1, 3));
    stage.respond(second, Response::Done);
    for error in [stage.error(), stage.error()] {
        assert_eq!(
            error.what(),
            "not acquired in 8 s; held by web-1 pid=4711 for 20 s, with 3 waiters"
        );
        assert_eq!(error.holder().unwrap().label, "web-1 pid=4711");
    }
}

#[test]
fn a_timeout_does_not_name_its_own_late_grant() {
    let mut stage = Stage::with_waiters(0);
    let attempt = stage.acquire(1, WaitLimit::For(TIMEOUT), false);
    let ReplyTo::Attempt { claim, .. } = &attempt else { panic!("no attempt") };
    let Response::Inspection(mut seen) = held_by("me", 1, 0) else { panic!("no inspection") };
    seen.holders[0].id = claim.token.holder_id();
    stage.queue(attempt);
    stage.advance(TIMEOUT);
    let [cancel, lookup] = stage.requests();
    stage.respond(lookup, Response::Inspection(seen));
    stage.respond(cancel, Response::Done);
    assert_eq!(stage.error().what(), "not acquired in 8 s");
}

#[test]
fn a_lookup_without_a_response_ends_with_the_time_of_the_cancel() {
    for is_cancelled in [true, false] {
        let mut stage = Stage::with_waiters(1);
        stage.advance(TIMEOUT);
        let [cancel, _lookup] = stage.requests();
        if is_cancelled {
            stage.respond(cancel.clone(), Response::Done);
        }
        stage.advance(Duration::from_millis(200));
        if !is_cancelled {
            stage.machine.handle_response(
                cancel,
                Err(Error::unavailable("late")),
                &servers,
                stage.now,
            );
        }
        assert_eq!(stage.error().what(), "not acquired in 8 s");
    }
}

#[test]
fn a_timeout_of_zero_names_any_holder_but_a_try_asks_for_none() {
    let mut stage = Stage::with_waiters(0);
    for (seen, text) in [
        (held_by("", 0, 0), ""),
        (held_by("", 1, 1), "; held by another library, with 1 waiter"),
        (held_by("{é}\n\x1b", 3, 0), r"; held by {é}\n\u{1b} for 20 s and by 2 more"),
    ] {
        let attempt = stage.acquire(1, ONCE, false);
        stage.respond(attempt, BUSY);
        let [lookup] = stage.requests();
        stage.respond(lookup, seen);
        assert_eq!(stage.error().what(), format!("not acquired in 0 s{text}"));
    }
    let attempt = stage.acquire(1, ONCE, true);
    stage.respond(attempt, BUSY);
    let [] = stage.requests();
    assert!(matches!(stage.machine.poll_event(), Some(Event::Busy { .. })));
}

#[test]
fn a_try_that_overtakes_a_cancel_is_retried() {
    for is_queued in [true, false] {
        let mut stage = Stage::with_waiters(is_queued.into());
        if !is_queued {
            stage.acquire(1, WaitLimit::Forever, false);
        }
        stage.machine.give_up(CallId(1), stage.now);
        let [cancel] = stage.requests();
        let attempt = stage.acquire(2, ONCE, true);
        stage.respond(attempt, BUSY);
        stage.respond(cancel, Response::Done);
        let [retry] = stage.requests();
        let granted =
            Answer::Granted { grant: Granted::alone(1), valid_until: stage.now + TIMEOUT };
        stage.respond(retry, Response::Attempt(granted));
        assert!(matches!(stage.machine.poll_event(), Some(Event::Acquired { .. })));
    }
}

#[test]
fn a_try_behind_a_cancel_without_a_response_is_not_busy() {
    let mut stage = Stage::with_waiters(1);
    stage.machine.give_up(CallId(1), stage.now);
    let [_cancel] = stage.requests();
    let attempt = stage.acquire(2, ONCE, true);
    stage.respond(attempt, BUSY);
    stage.advance(TIMEOUT / 2);
    let [retry] = stage.requests();
    stage.respond(retry, BUSY);
    assert_eq!(stage.error().kind(), ErrorKind::Unavailable);
}
