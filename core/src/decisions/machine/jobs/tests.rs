//! Jobs whose callers are blocked or paused, in simulated time.

use super::*;
use crate::base::error::{ErrorKind, LossReason};
use crate::base::expiry::ExpirySupport;
use crate::base::options::LockOptions;
use crate::base::token::Token;
use crate::decisions::machine::{Action, Event, Lock, MachineConfig, Tokens};
use crate::protocol::{Answer, Granted, Inspection, Released, ServerStatus, Signal, pause_error};

const TTL: Duration = Duration::from_secs(12);
const HOUR: Duration = Duration::from_secs(3600);
const CALL: CallId = CallId(1);

/// A machine with one job, whose server grants every lock.
struct Stage {
    machine: Machine,
    now: Moment,
    has_marker: bool,
    /// Whether the end of each lease is signalled before its grant.
    ends_early: bool,
    last_token: Option<Token>,
    pause_ends: Moment,
}

impl Stage {
    fn start(options: LockOptions) -> Self {
        let (timeout, now) = (Duration::from_secs(5), Moment::from_nanos(1));
        let config = MachineConfig::plain(timeout, ExpirySupport::Lease);
        let mut machine = Machine::new(config, Tokens::draw(), now);
        let lock = Arc::new(Lock::single("job".into(), LockOptions { ttl: TTL, ..options }));
        machine.acquire(CALL, &lock, AcquireParams::new(ONCE, true, now), now);
        Self {
            machine,
            now,
            has_marker: false,
            ends_early: false,
            last_token: None,
            pause_ends: now,
        }
    }

    fn periodic() -> Self {
        Self::start(LockOptions { every: Some(HOUR), ..LockOptions::default() })
    }

    fn respond(&mut self, request: Request) -> Response {
        match request {
            Request::Attempt { claim, .. } => {
                self.last_token = Some(claim.token);
                if self.ends_early {
                    let ended = Signal::Ended { token: claim.token, reason: LossReason::Refused };
                    self.machine.handle_signal(ended, &servers, self.now);
                }
                let valid_until = self.now + claim.ttl();
                Response::Attempt(Answer::Granted { grant: Granted::alone(1), valid_until })
            }
            Request::Inspect { name } => {
                let marker = self.has_marker.then(|| Holder {
                    id: "marker".into(),
                    foreign: false,
                    fence: None,
                    ttl: None,
                    remaining: None,
                    held: None,
                    label: String::new(),
                    slot: 0,
                    seen_at: None,
                });
                let holders = marker.into_iter().collect();
                Response::Inspection(Inspection::new(name.to_string(), holders, 0))
            }
            Request::Release { .. } => Response::Released(Released::Freed),
            _ => Response::Done,
        }
    }

    fn result(&mut self) -> Event {
        self.serve().expect("the call ends")
    }

    /// Serves all requests, and returns the end of the call if it has come.
    fn serve(&mut self) -> Option<Event> {
        self.machine.run_due(false);
        while let Some(Action::Request { reply_to, request, deadline, .. }) =
            self.machine.poll_action()
        {
            let response =
                if self.now < self.pause_ends && matches!(request, Request::Attempt { .. }) {
                    Err(pause_error(self.pause_ends.since(self.now)))
                } else if self.now < deadline {
                    Ok(self.respond(request))
                } else {
                    Err(Error::unavailable("the request had no time"))
                };
            self.machine.handle_response(reply_to, response, &servers, self.now);
            self.machine.run_due(false);
        }
        let mut events = std::iter::from_fn(|| self.machine.poll_event());
        events.find(|event| !matches!(event, Event::Lost { .. }))
    }

    fn lease(&mut self) -> LeaseId {
        match self.result() {
            Event::Acquired { lease, .. } => lease,
            event => panic!("no lease, but {event:?}"),
        }
    }

    /// Lets the next lease expire before its caller runs, who then resumes the acquire.
    fn miss_lease(&mut self) {
        let lease = self.lease();
        self.now = self.now + 2 * TTL;
        assert!(!self.machine.accept(lease, self.now));
        self.machine.resume(lease, CALL, self.now);
    }
}

fn servers(_: &str) -> ServerStatus {
    ServerStatus::default()
}

#[test]
fn a_resumed_periodic_job_has_time_for_its_lookup() {
    let mut stage = Stage::periodic();
    stage.miss_lease();
    let lease = stage.lease();
    assert!(stage.machine.accept(lease, stage.now));
}

#[test]
fn a_periodic_job_whose_leases_end_too_soon_is_not_skipped() {
    let mut stage = Stage::periodic();
    stage.miss_lease();
    stage.miss_lease();
    let event = stage.result();
    let Event::Failed { error, .. } = &event else { panic!("{event:?}") };
    assert_eq!(error.kind(), ErrorKind::Unavailable);
}

#[test]
fn a_finished_tick_whose_leases_end_too_soon_is_not_busy() {
    let mut stage = Stage::start(LockOptions { once: Some(HOUR), ..LockOptions::default() });
    stage.has_marker = true;
    stage.miss_lease();
    stage.miss_lease();
    let lease = stage.lease();
    assert!(stage.machine.lease_info(lease).unwrap().is_done);
}

#[test]
fn a_client_keeps_nothing_of_a_marker() {
    let mut stage = Stage::periodic();
    let lease = stage.lease();
    stage.machine.mark_done(lease, CALL, stage.now);
    assert!(matches!(stage.result(), Event::Done { .. }));
    assert!(!stage.machine.leases.has_token(&stage.last_token.unwrap()));
}

#[test]
fn marking_ends_if_the_marker_is_replaced_before_its_grant_is_read() {
    let mut stage = Stage::periodic();
    let lease = stage.lease();
    stage.ends_early = true;
    stage.machine.mark_done(lease, CALL, stage.now);
    assert!(matches!(stage.result(), Event::Done { .. }));
}

#[test]
fn a_due_job_makes_its_attempt_at_the_end_of_a_pause() {
    let mut stage = Stage::periodic();
    stage.pause_ends = stage.now + TTL;
    assert!(stage.serve().is_none());
    // The pause ends earlier than the server has announced.
    stage.pause_ends = stage.now + Duration::from_millis(1500);
    stage.now = stage.machine.poll_timeout();
    stage.machine.handle_timeout(stage.now);
    assert!(stage.serve().is_none());
    assert_eq!(stage.machine.poll_timeout(), stage.pause_ends);
    stage.now = stage.pause_ends;
    stage.machine.handle_timeout(stage.now);
    let lease = stage.lease();
    assert!(stage.machine.accept(lease, stage.now));
}

#[test]
fn a_job_that_is_cancelled_in_a_pause_leaves_nothing() {
    let mut stage = Stage::periodic();
    stage.pause_ends = stage.now + TTL;
    assert!(stage.serve().is_none());
    stage.machine.give_up(CALL, stage.now);
    assert!(stage.serve().is_none() && !stage.machine.is_busy());
}

#[test]
fn marking_fails_without_a_further_delay_once_the_lease_is_lost() {
    let mut stage = Stage::periodic();
    let lease = stage.lease();
    stage.machine.mark_done(lease, CALL, stage.now);
    stage.now = stage.now + 2 * TTL;
    assert!(matches!(stage.result(), Event::Failed { .. }));
}
