//! The withdrawal of a claim whose caller has left.

use std::time::Duration;

use crate::base::error::Error;
use crate::base::expiry::ExpirySupport;
use crate::base::token::Token;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::machine::test_fixture::{
    CALL, SECOND, START, Stage, granted, lock, with_ttl,
};
use crate::decisions::machine::{Event, ReplyTo};
use crate::protocol::{Claim, Request, Response, Scope, Signal};

const TTL: Duration = Duration::from_secs(12);

#[test]
fn a_join_that_succeeds_after_its_withdrawal_is_withdrawn_again_at_once() {
    let mut stage = Stage::new(5 * SECOND, ExpirySupport::Lease);
    stage.acquire(CALL, &lock("a", with_ttl(TTL)), WaitLimit::For(SECOND), false);

    // The first attempt fails. The next stays in flight until the wait and two cancels are over.
    let [first] = stage.requests();
    stage.deliver(&first, Err(Error::unavailable("no leader")));
    let mut join = None;
    while stage.now < START + 4 * SECOND {
        stage.advance(Duration::from_millis(10));
        while let Some(sent) = stage.next_request() {
            if matches!(sent.request, Request::Attempt { .. }) {
                join = Some(sent);
            } else {
                stage.respond(&sent, Response::Done);
            }
        }
    }
    stage.error();

    stage.respond(&join.unwrap(), granted(1, stage.now + TTL));
    let next = stage.next_request().unwrap();
    assert!(matches!(
        (next.reply_to, next.request),
        (ReplyTo::BackgroundJob(_), Request::Withdraw { .. })
    ));
}

#[test]
fn a_late_attempt_is_cancelled_at_once_and_a_close_waits_for_that() {
    let mut stage = Stage::new(5 * SECOND, ExpirySupport::Lease);
    for name in ["a", "b"] {
        let claim = Claim::new(name.into(), Token::from_bits(1), 12_000, "".into());
        stage.machine.withdraw(claim.into(), true, START);
    }
    for cancel in stage.requests::<2>() {
        stage.respond(&cancel, Response::Done);
    }

    stage.signal(Signal::LateAttempts(Scope::Lock("a".to_owned())));
    stage.machine.close(CALL, Duration::ZERO, START);
    let [again] = stage.requests();
    assert!(matches!(&again.request, Request::Withdraw { claim } if &*claim.name == "a"));
    stage.run_due();
    assert!(stage.outcome().is_none());
    stage.respond(&again, Response::Done);
    stage.run_due();
    assert!(matches!(stage.outcome(), Some(Event::Done { call: CALL })));
}

#[test]
fn a_cancel_in_flight_is_repeated_at_once_after_a_late_attempt() {
    let mut stage = Stage::new(5 * SECOND, ExpirySupport::Lease);
    let claim = Claim::new("a".into(), Token::from_bits(1), 12_000, "".into());
    stage.machine.withdraw(claim.into(), true, START);
    let [overtaken] = stage.requests();
    stage.signal(Signal::LateAttempts(Scope::All));
    stage.machine.close(CALL, Duration::ZERO, START);

    stage.respond(&overtaken, Response::Done);
    let [again] = stage.requests();
    assert!(stage.outcome().is_none());
    stage.respond(&again, Response::Done);
    stage.run_due();
    assert!(matches!(stage.outcome(), Some(Event::Done { call: CALL })));
}

#[test]
fn a_late_attempt_does_not_hasten_a_first_cancel_that_is_due_later() {
    let mut stage = Stage::new(5 * SECOND, ExpirySupport::Lease);
    let claim = Claim::new("a".into(), Token::from_bits(1), 12_000, "".into());
    stage.machine.withdraw(claim.into(), true, START + TTL);
    stage.signal(Signal::LateAttempts(Scope::All));
    let [] = stage.requests();
}
