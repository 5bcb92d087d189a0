//! Removes each rule of `recovery_pause` in turn, and checks that the simulator notices.

use fencelock_reference::planted::PlantedBug;
use fencelock_sim::Feature::{Election, FixedExpiry, OlderClient, RecoveryPause, Slots};
use fencelock_sim::{Plan, Rule, ms};

use crate::directed::plans;
use crate::planted::{Bug, assert_finds, each_second};

/// A restart with data that is some seconds old, and then time for the pause.
const STALE_RESTART: &[(&str, u64)] =
    &[("snapshot", 2), ("restart-stale", 0), ("flush-scripts", 8)];

/// Begins each partition just before the fault that precedes it, so that a holder misses that fault.
pub(crate) fn with_early_partitions(mut plan: Plan) -> Plan {
    for fault in plan.faults.iter_mut().filter(|fault| fault.name == "partition") {
        fault.at = fault.at.saturating_sub(ms(1));
    }
    plan.faults.sort_by_key(|fault| fault.at);
    plan
}

/// Releases locks by force in a pause, while a holder is cut off and so misses the message.
fn forced_releases() -> impl Iterator<Item = Plan> {
    plans("redis", &[RecoveryPause], &[("restart", 0), ("partition", 3), ("flush-scripts", 5)])
        .map(|plan| each_second("force-release", plan))
}

#[test]
fn finds_a_pause_of_half_its_length() {
    let plans =
        plans("redis", &[RecoveryPause, Election], &[("restart-empty", 0), ("partition", 10)])
            .map(with_early_partitions);
    let bug = Bug::Script("pause", "tonumber(ARGV[6])", "ARGV[6] / 2");
    assert_finds(bug, Rule::Exclusion, plans.skip(1));
}

#[test]
fn finds_a_history_that_misses_a_fail_over_there_and_back() {
    let plans = plans(
        "sentinel",
        &[RecoveryPause, Election],
        &[("cut-replica", 3), ("fail-back", 0), ("partition", 5)],
    )
    .map(with_early_partitions);
    let bug = Bug::Script("pause", "and replication_id or", "and '' or");
    assert_finds(bug, Rule::Exclusion, plans.skip(1));
}

#[test]
fn finds_a_restored_slot_that_is_given_out_again() {
    let plans =
        plans("redis", &[RecoveryPause, Slots], &[("restart-empty", 0), ("flush-scripts", 10)]);
    let bug = Bug::Script("reclaim", "for gap = count, slot - 1 do", "for gap = 0, -1 do");
    assert_finds(bug, Rule::Exclusion, plans);
}

#[test]
fn finds_an_older_lease_that_displaces_a_later_grant() {
    let plans = forced_releases();
    let bug = Bug::Script("reclaim", "return tonumber(other) > tonumber(fence)", "return false");
    assert_finds(bug, Rule::LossIsReported, plans.skip(4));
}

#[test]
fn finds_a_forced_release_that_leaves_no_record() {
    let plans = forced_releases();
    let bug = Bug::Script("force_release", "if ARGV[3] then", "if false then");
    assert_finds(bug, Rule::LossIsReported, plans.skip(6));
}

#[test]
fn finds_a_renewal_that_keeps_the_slot_of_a_stale_hand_over() {
    let plans = plans("redis", &[RecoveryPause, OlderClient, Slots], STALE_RESTART)
        .map(|plan| Plan { has_long_queue: true, ..plan });
    let bug = Bug::Script(
        "reclaim",
        "if not is_held then return 0 end",
        "if not is_held then return 0 elseif confirm_holder(token, ttl, label) then return 1 end",
    );
    assert_finds(bug, Rule::LeaseIsBacked, plans);
}

#[test]
fn finds_a_waiter_that_accepts_a_hand_over_in_the_pause() {
    let plans = plans(
        "redis",
        &[RecoveryPause, OlderClient],
        &[("snapshot", 2), ("restart-stale", 0), ("partition", 2), ("reset", 6)],
    )
    .map(with_early_partitions)
    .map(|plan| Plan { has_long_queue: true, ..plan });
    let bug = Bug::Client(PlantedBug::GrantInPause);
    assert_finds(bug, Rule::Exclusion, plans);
}

#[test]
fn finds_a_lease_that_gives_way_to_an_earlier_fixed_expiry() {
    let plans = plans("redis", &[RecoveryPause, FixedExpiry], STALE_RESTART);
    let bug = Bug::Script("reclaim", "holder or is_fixed(last, holder)", "holder");
    assert_finds(bug, Rule::LeaseIsKept, plans.skip(10));
}
