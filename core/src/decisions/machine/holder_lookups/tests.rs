//! The holder that the error of a timeout names.

use std::time::Duration;

use crate::base::error::Error;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::machine::test_fixture::waiters::TIMEOUT;
use crate::decisions::machine::test_fixture::{BUSY, Stage, holder, inspection};
use crate::decisions::machine::{Event, ONCE, ReplyTo};
use crate::protocol::{Holder, Response};

fn held_by(label: &str, holders: usize, waiters: u64) -> Response {
    let seen = Holder {
        foreign: label.is_empty(),
        held: (!label.is_empty()).then_some(Duration::from_millis(20_040)),
        label: label.to_owned(),
        ..holder("")
    };
    inspection("a", vec![seen; holders], waiters)
}

#[test]
fn waiters_that_time_out_together_share_one_lookup() {
    let mut stage = Stage::with_impatient_queue(2);
    stage.advance(TIMEOUT);
    let [first, lookup, second] = stage.requests();
    stage.respond(&first, Response::Done);
    stage.respond(&lookup, held_by("web-1 pid=4711", 1, 3));
    stage.respond(&second, Response::Done);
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
    let mut stage = Stage::with_impatient_queue(0);
    let attempt = stage.attempt(1, WaitLimit::For(TIMEOUT), false);
    let ReplyTo::Attempt { claim, .. } = &attempt.reply_to else { panic!("no attempt") };
    let Response::Inspection(mut seen) = held_by("me", 1, 0) else { panic!("no inspection") };
    seen.holders[0].id = claim.token.holder_id();
    stage.queue(&attempt);
    stage.advance(TIMEOUT);
    let [cancel, lookup] = stage.requests();
    stage.respond(&lookup, Response::Inspection(seen));
    stage.respond(&cancel, Response::Done);
    assert_eq!(stage.error().what(), "not acquired in 8 s");
}

#[test]
fn a_lookup_without_a_response_ends_with_the_time_of_the_cancel() {
    for is_cancelled in [true, false] {
        let mut stage = Stage::with_impatient_queue(1);
        stage.advance(TIMEOUT);
        let [cancel, _lookup] = stage.requests();
        if is_cancelled {
            stage.respond(&cancel, Response::Done);
        }
        stage.advance(Duration::from_millis(200));
        if !is_cancelled {
            stage.deliver(&cancel, Err(Error::unavailable("late")));
        }
        assert_eq!(stage.error().what(), "not acquired in 8 s");
    }
}

#[test]
fn a_timeout_of_zero_names_any_holder_but_a_try_asks_for_none() {
    let mut stage = Stage::with_impatient_queue(0);
    for (seen, text) in [
        (held_by("", 0, 0), ""),
        (held_by("", 1, 1), "; held by another library, with 1 waiter"),
        (held_by("{é}\n\x1b", 3, 0), r"; held by {é}\n\u{1b} for 20 s and by 2 more"),
    ] {
        let attempt = stage.attempt(1, ONCE, false);
        stage.respond(&attempt, BUSY);
        let [lookup] = stage.requests();
        stage.respond(&lookup, seen);
        assert_eq!(stage.error().what(), format!("not acquired in 0 s{text}"));
    }
    let attempt = stage.attempt(1, ONCE, true);
    stage.respond(&attempt, BUSY);
    let [] = stage.requests();
    assert!(matches!(stage.machine.poll_event(), Some(Event::Busy { .. })));
}
