//! Servers with the policy `volatile-lru`. The tests that begin with `finds` remove one rule of the
//! guard each.

use fencelock_sim::Feature::{
    Election, Eviction, FixedExpiry, Lanes, Linger, LongHolds, NoInfo, Once, Passing, Periodic,
    Readers, Sets, Slots,
};
use fencelock_sim::{Feature, Plan, Rule};

use crate::directed::{assert_no_rule_is_broken, plans};
use crate::planted::{Bug, assert_finds, each_second};

const REBUILD: &str = "if holder and left > 0";

/// Plans whose only fault is an eviction in each second.
fn evictions(backend: &str, features: &[Feature]) -> impl Iterator<Item = Plan> {
    plans(backend, features, &[]).map(|mut plan| {
        plan.features.push(Eviction);
        each_second("evict", plan)
    })
}

#[test]
fn eviction_costs_no_lease_and_repeats_no_job() {
    let features =
        [NoInfo, Readers, Slots, Sets, FixedExpiry, Linger, Passing, Lanes, Once, Periodic];
    for backend in ["redis", "sentinel", "cluster", "proxy"] {
        for features in [&features[..], &features[1..]] {
            let plans = evictions(backend, features);
            assert_no_rule_is_broken(plans.filter(|it| !it.to_string().contains("min_")).take(1));
        }
    }
}

#[test]
fn a_renewal_creates_no_key_that_has_yet_to_move() {
    let plans = plans("cluster", &[Eviction, Election], &[("move-slot", 6)]);
    assert_no_rule_is_broken(plans.take(12));
}

#[test]
fn finds_an_evicted_lock_that_is_not_rebuilt() {
    let bug = Bug::Script("guard", REBUILD, "if false");
    assert_finds(bug, Rule::Exclusion, evictions("redis", &[]));
    assert_finds(bug, Rule::LeaseIsKept, evictions("redis", &[LongHolds]));
}

#[test]
fn finds_an_evicted_done_marker_that_is_not_rebuilt() {
    let bug = Bug::Script("guard", REBUILD, "if holder and left > 0 and not L:find(':done')");
    assert_finds(bug, Rule::JobRunsOnce, evictions("redis", &[Once]));
}

#[test]
fn finds_sharers_whose_keys_can_be_evicted() {
    let bug = Bug::Script("guard", "command == 'PEXPIRE' and record_of[key]", "false");
    assert_finds(bug, Rule::LeaseIsBacked, evictions("redis", &[Readers, Slots]));
}

#[test]
fn finds_a_released_record_that_stays_for_ever() {
    let bug = Bug::Script("release", "try('PEXPIRE', KEYS[2], '120000')", "");
    assert_finds(bug, Rule::NothingLeft, evictions("redis", &[]));
}
