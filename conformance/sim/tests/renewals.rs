//! Renewals that must come in time despite a fault. On real servers, a stall could take that time.

use fencelock_sim::passwords::ROTATION;
use fencelock_sim::rng::Rng;
use fencelock_sim::{Feature, Plan, Rule};

use crate::directed::{assert_no_rule_is_broken, plans};
use crate::planted::{Bug, assert_finds};

#[test]
fn a_hung_leader_costs_no_lease() {
    let plans = plans("zookeeper", &[Feature::LongHolds], &[("stall-leader", 8)]);
    assert_no_rule_is_broken(plans.take(10));
}

#[test]
fn leases_survive_a_reset_of_a_slow_link() {
    // A fault without a length begins with the next one, and has the same client as its victim.
    let plans = plans("redis", &[Feature::LongHolds], &[("reset", 0), ("slow-network", 2)]);
    assert_no_rule_is_broken(plans.take(6));
}

#[test]
fn a_renewal_does_not_wait_for_a_slot_map_while_its_connection_is_open() {
    let round = &[("close-idle-lanes", 2), ("no-new-connections", 5)];
    let plans = plans("cluster", &[Feature::Lanes, Feature::LongHolds], round);
    assert_no_rule_is_broken(plans.take(12));
}

#[test]
fn a_lease_whose_slot_has_moved_depends_on_its_new_shard() {
    let round = &[("move-slot", 0), ("flush-scripts", 1), ("restart-empty", 1)];
    let plans = plans("cluster", &[Feature::Election, Feature::LongHolds], round);
    assert_no_rule_is_broken(plans.take(8));
}

#[test]
fn a_renewal_that_two_rotations_fail_is_retried_in_time() {
    let features = [Feature::Credentials, Feature::LongHolds];
    let plans = plans("cluster", &features, &[(ROTATION, 1), (ROTATION, 1)]);
    let with_replicas = plans.skip(50).filter(|plan| plan.to_string().contains("min_"));
    assert_no_rule_is_broken(with_replicas.take(10));
}

/// Moves that outlast the TTLs.
const SLOW_MOVES: &[(&str, u64)] = &[("move-slot", 12)];

#[test]
fn a_lease_that_waits_for_replicas_is_renewed_while_its_slot_moves() {
    let plans = plans("cluster", &[Feature::Election], SLOW_MOVES);
    assert_no_rule_is_broken(plans.filter(|plan| plan.to_string().contains("min_")).take(12));
}

#[test]
fn finds_a_writer_that_is_not_renewed_while_its_slot_moves() {
    let refusal = "return KEYS[1] == 'catalog' and redis.error_reply('TRYAGAIN') or 1";
    // With a recovery pause, some holds outlast their TTL.
    let plans = plans("cluster", &[Feature::Readers, Feature::RecoveryPause], SLOW_MOVES);
    assert_finds(Bug::Script("extend_key", "return 1", refusal), Rule::LeaseIsKept, plans);
}

/// Aims each move at the slot of `alpha`. A move chooses a shard, one of six locks, and then whether it
/// takes a channel's slot instead.
fn with_moves_of_alpha(mut plan: Plan) -> Plan {
    let hits_alpha = |mut rng: Rng| {
        rng.bits();
        rng.index(6) == 0 && !rng.one_in(4)
    };
    for fault in &mut plan.faults {
        while !hits_alpha(fault.rng()) {
            fault.seed += 1;
        }
    }
    plan
}

#[test]
fn finds_an_exclusive_set_that_is_not_renewed_while_its_slot_moves() {
    let refusal = "return KEYS[1] == 'box{alpha}' and redis.error_reply('TRYAGAIN') or 1";
    // With a recovery pause, some holds outlast their TTL.
    let features = [Feature::Sets, Feature::Readers, Feature::RecoveryPause];
    let plans = plans("cluster", &features, &[("move-slot", 6)]).map(with_moves_of_alpha);
    assert_finds(Bug::Script("extend_key", "return 1", refusal), Rule::LeaseIsKept, plans);
}
