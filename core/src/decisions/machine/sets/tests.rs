//! The attempts and the offers of a set that waits.

use std::sync::Arc;
use std::time::Duration;

use crate::base::clock::Moment;
use crate::base::expiry::Expiry;
use crate::base::options::LockOptions;
use crate::decisions::machine::test_fixture::sets::TTL;
use crate::decisions::machine::test_fixture::{CALL, Stage, queued, with_ttl};
use crate::protocol::{Claim, Granted, Response, SetAnswer, Signal};

/// Puts the next attempt into its first lock's queue, where it needs no poll. Returns its claim.
fn queue_next(stage: &mut Stage) -> Arc<Claim> {
    let (attempt, claim) = stage.next_attempt();
    stage.respond(&attempt, Response::Attempt(queued(Moment::NEVER, stage.now + 100 * TTL)));
    claim
}

fn hand_over(stage: &mut Stage, claim: &Claim) {
    let name = claim.name.to_string();
    stage.signal(Signal::Granted { name, token: claim.token, grant: Granted::alone(1) });
}

#[test]
fn a_set_whose_locks_become_free_one_by_one_sends_a_few_times_its_size() {
    for count in [100, 1_000, 10_000] {
        let mut stage = Stage::acquiring_set(count);
        let mut sent = 0;
        for _ in 0..count {
            let claim = queue_next(&mut stage);
            sent += claim.all_claims().count();
            hand_over(&mut stage, &claim);
        }
        stage.acquired();
        assert!(sent <= 5 * count, "{sent} claims for {count} locks");
    }
}

#[test]
fn the_attempts_of_a_waiting_set_grow_again_once_its_locks_are_free() {
    for (waits, most_attempts) in [(1, 4), (50, 14)] {
        let mut stage = Stage::acquiring_set(2_000);
        for _ in 0..waits {
            let claim = queue_next(&mut stage);
            hand_over(&mut stage, &claim);
        }
        let mut attempts = 0;
        while stage.machine.events.is_empty() {
            stage.grant(usize::MAX);
            attempts += 1;
        }
        assert!(attempts <= most_attempts, "{attempts} attempts after {waits} waits");
    }
}

/// Returns a stage whose drop-in has the offer of its first lock, and waits by the returned claim.
fn waiting_for_second_offer() -> (Stage, Arc<Claim>) {
    let fixed = LockOptions { expiry: Some(Expiry::After(TTL)), renew: false, ..with_ttl(TTL) };
    let mut stage = Stage::acquiring_each(&vec![fixed; 2], TTL);
    let (attempt, _) = stage.next_attempt();
    stage.respond(&attempt, Response::Set(SetAnswer::Taken(1)));
    stage.grant(1);
    let second = queue_next(&mut stage);
    (stage, second)
}

#[test]
fn offers_are_renewed_only_while_their_set_waits() {
    for (delay, follows_offer) in [(Duration::ZERO, true), (2 * TTL, false)] {
        let (mut stage, second) = waiting_for_second_offer();
        assert!(stage.renew_for(5 * TTL) > 0);
        hand_over(&mut stage, &second);
        let first = stage.acquired();
        assert_eq!(stage.renew_for(delay), 0, "a caller that does not run keeps no offer");
        assert!(!stage.machine.accept(first, stage.now));
        stage.machine.resume(first, CALL, stage.now);
        assert_eq!(stage.next_attempt().1.follows_offer, follows_offer);
    }
}

#[test]
fn a_late_renewal_of_an_offer_does_not_end_the_lock_that_has_claimed_it() {
    let (mut stage, second) = waiting_for_second_offer();
    stage.advance(TTL / 2);
    let renewal = stage.next_request().unwrap();
    hand_over(&mut stage, &second);
    let offer = stage.acquired();
    assert!(!stage.machine.accept(offer, stage.now));
    stage.machine.resume(offer, CALL, stage.now);
    stage.grant(2);
    let lease = stage.acquired();
    stage.respond(
        &renewal,
        Response::Extended(vec![(renewal.request.renewed()[0].clone(), Ok(None))]),
    );
    stage.machine.check(lease, stage.now).unwrap();
}
