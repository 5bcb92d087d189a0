//! What a close waits for, and for how long.

use std::sync::Arc;
use std::time::Duration;

use super::{MAX_NAMED, unreleased_warnings};
use crate::base::clock::Moment;
use crate::base::expiry::{ExpirySupport, TokenAction};
use crate::base::ids::CallId;
use crate::base::token::Token;
use crate::decisions::machine::Event;
use crate::decisions::machine::test_fixture::{
    SECOND, START, Stage, error_of, healthy, lock, refusal, with_ttl,
};
use crate::protocol::{Claim, Request};

const TTL: Duration = Duration::from_secs(12);

#[test]
fn closing_goes_on_while_releases_are_confirmed_but_not_for_ever() {
    for (service_ms, expected) in [(20, 300), (100, 200)] {
        let mut stage = Stage::new(5 * SECOND, ExpirySupport::Lease);
        for number in 0..300 {
            stage.lease(&lock(&number.to_string(), with_ttl(TTL)));
        }
        stage.service_time = Duration::from_millis(service_ms);
        stage.machine.close(CallId(2), Duration::ZERO, stage.now);
        let mut releases = 0;
        let event = stage.run(|sent| {
            releases += usize::from(matches!(sent.request, Request::Release { .. }));
            healthy(sent)
        });
        assert!(matches!(event, Event::Done { call: CallId(2) }));
        assert_eq!(releases, expected);
    }
}

#[test]
fn a_closing_client_retries_a_cancel_before_it_disconnects() {
    let mut stage = Stage::new(5 * SECOND, ExpirySupport::Lease);
    let claim = Claim::new("a".into(), Token::from_bits(1), 12_000, "".into());
    stage.machine.withdraw(claim.into(), false, START);
    stage.machine.close(CallId(1), Duration::ZERO, START);
    let (event, failures) =
        stage.run_failing(|request| matches!(request, Request::Withdraw { .. }));
    assert!(matches!(event, Event::Done { .. }));
    assert_eq!(stage.now.since(START), Duration::from_secs(1));
    assert!((5..=6).contains(&failures), "{failures} cancels");
}

#[test]
fn a_release_is_retried_until_the_grace_period_ends() {
    let mut stage = Stage::new(5 * SECOND, ExpirySupport::Lease);
    let lease = stage.lease(&lock("a", with_ttl(TTL)));
    stage.machine.close(CallId(2), TTL / 2, stage.now);
    stage.machine.drop_lease(lease, stage.now);
    let (event, _) = stage.run_failing(|request| matches!(request, Request::Release { .. }));
    assert!(matches!(event, Event::Done { call: CallId(2) }));
    assert_eq!(stage.now.since(START), TTL / 2 + Duration::from_secs(1));
}

#[test]
fn a_close_sends_a_release_that_waits_for_its_retry_and_warns_if_it_fails() {
    let mut stage = Stage::new(5 * SECOND, ExpirySupport::Stored);
    stage.round_trip = Duration::from_millis(70);
    stage.act_on_token(TokenAction::Release);
    error_of(stage.run(|_| Err(refusal())));
    let closed_at = stage.now;
    let mut first_retry = Moment::NEVER;
    stage.machine.close(CallId(2), Duration::ZERO, closed_at);
    stage.run(|sent| {
        first_retry = first_retry.min(sent.at);
        Err(refusal())
    });
    assert_eq!(first_retry, closed_at);
    let log = stage.log().concat();
    assert!(log.contains("could not be released at close"), "{log}");
}

#[test]
fn an_exit_finishes_releases_and_keeps_held_leases_until_a_close() {
    let mut stage = Stage::new(5 * SECOND, ExpirySupport::Lease);
    let [held, dropped] = ["held", "dropped"].map(|name| stage.lease(&lock(name, with_ttl(TTL))));
    let run_close = |stage: &mut Stage, close| {
        let mut released = Vec::new();
        let is_done = |event| matches!(event, Event::Done { call } if call == close);
        while !is_done(stage.run(|sent| {
            if let Request::Release { claim, .. } = &sent.request {
                released.push(claim.name.to_string());
            }
            healthy(sent)
        })) {}
        released
    };
    stage.machine.drop_lease(dropped, stage.now);
    stage.machine.close_at_exit(CallId(2), stage.now);
    assert_eq!(run_close(&mut stage, CallId(2)), ["dropped"]);
    stage.machine.check(held, stage.now).unwrap();

    // An exit right behind the program's own close doesn't undo that.
    stage.machine.close(CallId(3), Duration::ZERO, stage.now);
    stage.machine.close_at_exit(CallId(4), stage.now);
    assert_eq!(run_close(&mut stage, CallId(3)), ["held"]);
}

#[test]
fn many_unreleased_leases_cause_only_a_few_warnings() {
    let locks: Vec<Arc<str>> = (0..1000).map(|number| number.to_string().into()).collect();
    let warnings = unreleased_warnings(locks.iter());
    assert_eq!(warnings.len(), MAX_NAMED + 1);
    assert!(format!("{:?}", warnings[MAX_NAMED]).contains("at close: 995"));
    assert_eq!(unreleased_warnings(locks[..MAX_NAMED].iter()).len(), MAX_NAMED);
}
