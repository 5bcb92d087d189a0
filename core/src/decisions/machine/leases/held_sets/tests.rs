//! The remaining time, the losses and the release of a held set.

use std::time::Duration;

use crate::base::error::{LossReason, Result};
use crate::base::test_cost::assert_linear;
use crate::decisions::machine::test_fixture::sets::TTL;
use crate::decisions::machine::test_fixture::{CALL, START, Stage};
use crate::decisions::machine::{Event, SetEnd};
use crate::protocol::{Granted, Released, Response, SetAnswer, Signal};

#[test]
fn the_remaining_time_of_a_set_costs_the_same_for_any_size_and_follows_renewals() {
    assert_linear(|count| {
        let mut stage = Stage::acquiring_set(count as usize);
        (0..count.div_ceil(500)).for_each(|_| drop(stage.grant(500)));
        let first = stage.acquired();
        let others = std::iter::from_fn(|| stage.machine.take_other(first));
        let members = std::iter::once(first).chain(others).collect();
        let set = stage.machine.form_set(members, stage.now);
        for _ in 0..count {
            assert_eq!(stage.machine.remaining_of_set(set, stage.now), TTL);
        }
        stage.renew_for(TTL / 2);
        assert!(stage.machine.remaining_of_set(set, stage.now) > TTL / 2);
    });
}

/// Releases a set whose first lease the server lacks, with a response after this `delay`.
fn release_after(delay: Duration, is_forced: bool) -> (Result<()>, Stage) {
    let mut stage = Stage::acquiring_set(2);
    let claim = stage.grant(2);
    let set = stage.acquired_pair();
    stage.machine.release_set(set, CALL, (SetEnd::Release, None), START);
    let releases = stage.requests();
    assert_eq!(releases.each_ref().map(|sent| sent.request.lock()), [Some("0001"), Some("0000")]);
    if is_forced {
        stage.signal(Signal::Ended { token: claim.token, reason: LossReason::Refused });
    }
    stage.now = START + delay;
    for (sent, released) in releases.iter().zip([Released::Freed, Released::NotHeld]) {
        assert!(stage.machine.events.is_empty());
        stage.respond(sent, Response::Released(released));
    }
    let result = match stage.machine.poll_event() {
        Some(Event::Failed { error, .. }) => Err(error),
        Some(Event::Done { .. }) => Ok(()),
        event => panic!("no outcome, but {event:?}"),
    };
    (result, stage)
}

#[test]
fn a_lease_that_expires_during_its_release_is_logged_and_not_lost() {
    let (result, mut stage) = release_after(TTL, false);
    result.unwrap();
    assert!(stage.log()[0].contains("expired while its release waited"));
}

#[test]
fn a_lease_that_the_server_lacked_before_its_deadline_is_lost() {
    for (delay, is_forced) in [(TTL / 2, false), (TTL, true)] {
        let error = release_after(delay, is_forced).0.unwrap_err();
        assert_eq!((error.loss(), error.lock()), (Some(LossReason::Refused), Some("0000")));
    }
}

#[test]
fn a_set_ends_with_its_earliest_lease() {
    for times_left in [[TTL / 2, TTL], [TTL, TTL / 2]] {
        let mut stage = Stage::acquiring_set(2);
        let (attempt, _) = stage.next_attempt();
        let grants = times_left.map(|left| (Granted::alone(1), START + left));
        stage.respond(&attempt, Response::Set(SetAnswer::Granted(grants.into())));
        let set = stage.acquired_pair();
        stage.machine.check_set(set, START).unwrap();
        // No timer runs in between, as in a process that was frozen.
        let error = stage.machine.check_set(set, START + TTL * 3 / 4).unwrap_err();
        assert_eq!(error.loss(), Some(LossReason::Expired));
    }
}
