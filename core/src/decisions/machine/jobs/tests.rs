//! Jobs whose callers are blocked or paused, or whose done markers fail.

use std::sync::Arc;
use std::time::Duration;

use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::expiry::ExpirySupport;
use crate::base::ids::CallId;
use crate::base::options::LockOptions;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::machine::test_fixture::{
    CALL, HOUR, SECOND, START, Sent, Stage, error_of, healthy, holder, inspection, lease_of, lock,
    with_ttl,
};
use crate::decisions::machine::{Event, Lock, ONCE};
use crate::protocol::{Request, Response, Signal, pause_error};

const TTL: Duration = Duration::from_secs(12);

/// Returns a stage that has begun to try a job.
fn trying(options: LockOptions) -> Stage {
    let mut stage = Stage::new(5 * SECOND, ExpirySupport::Lease);
    stage.acquire(CALL, &lock("job", LockOptions { ttl: TTL, ..options }), ONCE, true);
    stage
}

fn periodic() -> Stage {
    trying(LockOptions { every: Some(HOUR), ..LockOptions::default() })
}

/// Plays a server that has no done marker, and fails a request that has no time.
fn free(sent: &Sent) -> Result<Response> {
    if sent.at < sent.deadline {
        healthy(sent)
    } else {
        Err(Error::unavailable("the request had no time"))
    }
}

/// As [`free`], but the server has a done marker.
fn done(sent: &Sent) -> Result<Response> {
    let response = free(sent)?;
    let Request::Inspect { name } = &sent.request else { return Ok(response) };
    Ok(inspection(name, vec![holder("marker")], 0))
}

/// As [`free`], but the server grants nothing before its recovery pause `ends`.
fn paused(ends: Moment) -> impl Fn(&Sent) -> Result<Response> {
    move |sent| match sent.request {
        Request::Attempt { .. } if sent.at < ends => Err(pause_error(ends.since(sent.at))),
        _ => free(sent),
    }
}

/// Serves all requests while no time passes, which must end the call.
fn result(stage: &mut Stage, server: fn(&Sent) -> Result<Response>) -> Event {
    stage.serve(server);
    stage.outcome().expect("the call ends")
}

/// Lets the next lease expire before its caller runs, who then resumes the acquire.
fn miss_lease(stage: &mut Stage, server: fn(&Sent) -> Result<Response>) {
    let lease = lease_of(result(stage, server));
    stage.now = stage.now + 2 * TTL;
    assert!(!stage.machine.accept(lease, stage.now));
    stage.machine.resume(lease, CALL, stage.now);
}

#[test]
fn a_resumed_periodic_job_has_time_for_its_lookup() {
    let mut stage = periodic();
    miss_lease(&mut stage, free);
    let lease = lease_of(result(&mut stage, free));
    assert!(stage.machine.accept(lease, stage.now));
}

#[test]
fn a_periodic_job_whose_leases_end_too_soon_is_not_skipped() {
    let mut stage = periodic();
    miss_lease(&mut stage, free);
    miss_lease(&mut stage, free);
    assert_eq!(error_of(result(&mut stage, free)).kind(), ErrorKind::Unavailable);
}

#[test]
fn a_finished_tick_whose_leases_end_too_soon_is_not_busy() {
    let mut stage = trying(LockOptions { once: Some(HOUR), ..LockOptions::default() });
    miss_lease(&mut stage, done);
    miss_lease(&mut stage, done);
    let lease = lease_of(result(&mut stage, done));
    assert!(stage.machine.lease_info(lease).unwrap().is_done);
}

#[test]
fn a_client_keeps_nothing_of_a_marker() {
    let mut stage = periodic();
    let lease = lease_of(result(&mut stage, free));
    stage.machine.mark_done(lease, CALL, stage.now);
    let marker_token = stage.serve(free).into_iter().rev().find_map(|request| match request {
        Request::Attempt { claim, .. } => Some(claim.token),
        _ => None,
    });
    assert!(matches!(stage.outcome(), Some(Event::Done { .. })));
    assert!(!stage.machine.leases.has_token(&marker_token.unwrap()));
}

#[test]
fn marking_ends_if_the_marker_is_replaced_before_its_grant_is_read() {
    let mut stage = periodic();
    let lease = lease_of(result(&mut stage, free));
    stage.machine.mark_done(lease, CALL, stage.now);
    while let Some(sent) = stage.next_request() {
        if let Request::Attempt { claim, .. } = &sent.request {
            stage.signal(Signal::Ended { token: claim.token, reason: LossReason::Refused });
        }
        stage.deliver(&sent, free(&sent));
    }
    assert!(matches!(stage.outcome(), Some(Event::Done { .. })));
}

#[test]
fn a_due_job_makes_its_attempt_at_the_end_of_a_pause() {
    let mut stage = periodic();
    stage.serve(paused(START + TTL));
    assert!(stage.outcome().is_none());
    // The pause ends earlier than the server has announced.
    let pause_ends = START + Duration::from_millis(1500);
    stage.advance_to(stage.machine.poll_timeout());
    stage.serve(paused(pause_ends));
    assert!(stage.outcome().is_none());
    assert_eq!(stage.machine.poll_timeout(), pause_ends);
    stage.advance_to(pause_ends);
    let lease = lease_of(result(&mut stage, free));
    assert!(stage.machine.accept(lease, stage.now));
}

#[test]
fn a_job_that_is_cancelled_in_a_pause_leaves_nothing() {
    let mut stage = periodic();
    stage.serve(paused(START + TTL));
    assert!(stage.outcome().is_none());
    stage.machine.give_up(CALL, stage.now);
    stage.serve(paused(START + TTL));
    assert!(stage.outcome().is_none() && !stage.machine.is_busy());
}

#[test]
fn marking_fails_without_a_further_delay_once_the_lease_is_lost() {
    let mut stage = periodic();
    let lease = lease_of(result(&mut stage, free));
    stage.machine.mark_done(lease, CALL, stage.now);
    stage.now = stage.now + 2 * TTL;
    assert!(matches!(result(&mut stage, free), Event::Failed { .. }));
}

fn once() -> Arc<Lock> {
    lock("job", LockOptions { once: Some(100 * TTL), ..with_ttl(TTL) })
}

/// Fails these requests, and checks that the call gives up after retries with a backoff.
fn assert_gives_up(stage: &mut Stage, fails: fn(&Request) -> bool) {
    let (event, failures) = stage.run_failing(fails);
    assert!(error_of(event).what().contains("webhook"));
    assert_eq!((stage.now.since(START).as_secs(), failures), (30, 34));
    let log = stage.log().concat();
    assert_eq!(log.matches("done marker fails").count(), 1, "{log}");
}

#[test]
fn the_lookup_of_a_marker_is_retried_with_a_backoff_and_an_end() {
    let mut stage = Stage::new(5 * SECOND, ExpirySupport::Lease);
    stage.acquire(CALL, &once(), WaitLimit::Forever, false);
    assert_gives_up(&mut stage, |request| matches!(request, Request::Inspect { .. }));
}

#[test]
fn the_write_of_a_marker_is_retried_with_a_backoff_and_an_end() {
    let mut stage = Stage::new(5 * SECOND, ExpirySupport::Lease);
    let lease = stage.lease(&once());
    stage.machine.mark_done(lease, CallId(2), stage.now);
    assert_gives_up(&mut stage, |request| request.lock() == Some("job:done"));
}
