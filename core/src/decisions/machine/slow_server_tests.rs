//! Calls that take too long on a distant or stalling server, in simulated time.

use std::sync::Arc;
use std::time::Duration;

use super::{
    AcquireParams, Action, Event, Lock, Machine, MachineConfig, ONCE, Request, Response,
    TokenRequest, Tokens,
};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::expiry::{ExpirySupport, TokenAction};
use crate::base::ids::CallId;
use crate::base::options::LockOptions;
use crate::decisions::attempt::WaitLimit;
use crate::protocol::{Answer, Granted, Released, ServerStatus};

const START: Moment = Moment::from_nanos(1);
const ROUND_TRIP: Duration = Duration::from_millis(70);
const SECOND: Duration = Duration::from_secs(1);

fn machine() -> Machine {
    Machine::new(MachineConfig::plain(5 * SECOND, ExpirySupport::Stored), Tokens::draw(), START)
}

fn silence() -> Error {
    Error::unavailable("the server did not answer in time").maybe_done()
}

/// Runs the machine until its call ends. `serve` gives the response that arrives after a round trip.
fn run(machine: &mut Machine, mut serve: impl FnMut(Request, Moment) -> Result<Response>) -> Event {
    let (mut now, mut in_flight) = (machine.now, Vec::new());
    loop {
        assert!(now < START + 600 * SECOND, "the call does not end");
        machine.handle_timeout(now);
        machine.run_due(!in_flight.is_empty());
        while let Some(action) = machine.poll_action() {
            match action {
                Action::Request { reply_to, request, deadline, .. } => {
                    let at = now + ROUND_TRIP;
                    let response =
                        if at <= deadline { serve(request, now) } else { Err(silence()) };
                    in_flight.push((at.min(deadline), reply_to, response));
                }
                Action::Cancel { reply_to, .. } => {
                    in_flight.push((now + ROUND_TRIP, reply_to, Ok(Response::Done)));
                }
                Action::SendReleases => {}
                Action::Shutdown { .. } => {
                    machine.handle_shutdown();
                    machine.run_due(false);
                }
            }
        }
        let mut events = std::iter::from_fn(|| machine.poll_event());
        if let Some(event) = events.find(|event| !matches!(event, Event::Lost { .. })) {
            return event;
        }
        let arrivals = in_flight.iter().map(|(at, ..)| *at);
        now = now.max(arrivals.fold(machine.poll_timeout(), Moment::min));
        for (_, reply_to, response) in in_flight.extract_if(.., |(at, ..)| *at <= now) {
            machine.handle_response(reply_to, response, &|_: &str| ServerStatus::default(), now);
        }
    }
}

fn serve(request: Request, sent: Moment) -> Response {
    match request {
        Request::Attempt { claim, .. } => {
            let valid_until = sent + claim.ttl();
            Response::Attempt(Answer::Granted { grant: Granted::alone(1), valid_until })
        }
        Request::Extend { claims } => Response::Extended(
            claims.into_iter().map(|claim| (claim.clone(), Ok(Some(sent + claim.ttl())))).collect(),
        ),
        Request::Release { .. } => Response::Released(Released::Freed),
        _ => Response::Done,
    }
}

/// Returns a machine that has begun to acquire 100 locks, one by one.
fn acquiring(options: &LockOptions, limit: WaitLimit, is_try: bool) -> Machine {
    let lock = |at: usize| Lock::single(format!("{at:03}").into(), options.clone());
    let all = lock(0).and((1..100).map(lock).map(Arc::new).collect(), (0..100).collect());
    let mut machine = machine();
    machine.acquire(CallId(1), &Arc::new(all), AcquireParams::new(limit, is_try, START), START);
    machine
}

fn error_of(event: Event) -> Error {
    match event {
        Event::Failed { error, .. } => error,
        event => panic!("no error, but {event:?}"),
    }
}

#[test]
fn a_set_that_takes_longer_than_its_leases_last_fails_with_that_cause() {
    let plain = LockOptions::default;
    for (options, reason) in [
        (LockOptions { max_hold: Some(SECOND), ..plain() }, LossReason::MaxHold),
        (LockOptions { ttl: SECOND, renew: false, ..plain() }, LossReason::Expired),
    ] {
        let mut machine = acquiring(&options, WaitLimit::Forever, false);
        let error = error_of(run(&mut machine, |request, sent| Ok(serve(request, sent))));
        assert_eq!((error.loss(), error.lock()), (Some(reason), Some("000")), "{error}");
        assert!(error.to_string().contains("longer max_hold or TTL"), "{error}");
    }
}

#[test]
fn a_set_that_takes_longer_than_its_timeout_does_not_blame_the_server() {
    for (limit, is_try, kind, count) in [
        (WaitLimit::For(2 * SECOND), false, ErrorKind::AcquireTimeout, 28),
        (ONCE, false, ErrorKind::AcquireTimeout, 71),
        (ONCE, true, ErrorKind::Unavailable, 71),
    ] {
        let mut machine = acquiring(&LockOptions::default(), limit, is_try);
        let error = error_of(run(&mut machine, |request, sent| Ok(serve(request, sent))));
        assert_eq!(error.kind(), kind, "{error}");
        let text = error.to_string();
        assert!(text.contains(&format!("{count} of the set's 100 locks")), "{error}");
        assert!(!text.contains("check that the server runs"), "{error}");
    }
}

#[test]
fn the_timeout_of_a_set_that_had_to_begin_again_names_that_cause() {
    let options = LockOptions { max_hold: Some(SECOND), ..LockOptions::default() };
    // The first round takes 7 s, so the time is up before, at and after the second round's first grant.
    for ms in [6_990, 7_030, 9_000] {
        let mut machine = acquiring(&options, WaitLimit::For(Duration::from_millis(ms)), false);
        let error = error_of(run(&mut machine, |request, sent| Ok(serve(request, sent))));
        assert_eq!(error.kind(), ErrorKind::AcquireTimeout, "{error}");
        assert_eq!(error.to_string().contains("longer max_hold"), ms > 7_000, "{error}");
    }
}

#[test]
fn an_outage_during_a_set_is_reported_as_one() {
    let mut machine = acquiring(&LockOptions::default(), WaitLimit::For(2 * SECOND), false);
    let serve_briefly = |request, sent| {
        if sent < START + SECOND / 2 { Ok(serve(request, sent)) } else { Err(silence()) }
    };
    assert_eq!(error_of(run(&mut machine, serve_briefly)).kind(), ErrorKind::Unavailable);
}

/// Returns a machine that has begun a call by token, whose program wants no retries in an outage.
fn acting(action: TokenAction) -> Machine {
    let mut machine = machine();
    let token = crate::base::token::Token::from_bits(1);
    let outage = Some(Duration::ZERO);
    let request =
        TokenRequest { name: "a", token: token.as_bytes(), action, outage, min_replicas: 0 };
    machine.act_on_token(CallId(1), request, START).unwrap();
    machine
}

#[test]
fn an_extension_is_repeated_after_a_lost_response_but_not_in_an_outage() {
    let extend = |mut responses: Vec<Result<Response>>| {
        run(&mut acting(TokenAction::Replace(SECOND)), |_, _| responses.remove(0))
    };
    let extended = extend(vec![Err(silence()), Ok(Response::Expiry(Some(START + SECOND)))]);
    assert!(matches!(extended, Event::Held { valid: Some(_), .. }), "{extended:?}");
    let refused = || Err(Error::unavailable("the connection was refused"));
    assert!(!error_of(extend(vec![refused()])).is_ambiguous());
    assert!(error_of(extend(vec![Err(silence()), refused()])).is_ambiguous());
}

#[test]
fn a_close_sends_a_release_that_waits_for_its_retry_and_warns_if_it_fails() {
    let mut machine = acting(TokenAction::Release);
    let refused = || Err(Error::unavailable("the connection was refused"));
    error_of(run(&mut machine, |_, _| refused()));
    let (closed_at, mut first_retry) = (machine.now, Moment::NEVER);
    machine.close(CallId(2), Duration::ZERO, closed_at);
    run(&mut machine, |_, sent| {
        first_retry = first_retry.min(sent);
        refused()
    });
    assert_eq!(first_retry, closed_at);
    let log: Vec<_> = std::iter::from_fn(|| machine.poll_log_record()).collect();
    assert!(format!("{log:?}").contains("could not be released at close"), "{log:?}");
}
