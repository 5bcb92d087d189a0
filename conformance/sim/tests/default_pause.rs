//! Restarts and fail-overs with the default settings. The tests that begin with `finds` remove one rule
//! of the default recovery pause each.

use fencelock_sim::Feature::{
    Election, FirstPause, FixedExpiry, Lanes, Linger, LongHolds, NoInfo, Once, Periodic, Readers,
    Sets, Slots,
};
use fencelock_sim::{Plan, Rule, ms};

use crate::directed::{assert_no_rule_is_broken, plans};
use crate::pause::with_early_partitions;
use crate::planted::{Bug, assert_finds};

/// A restart with data that is some seconds old, after which the pause stays short.
const STALE_RESTART: &[(&str, u64)] = &[("snapshot", 3), ("restart-stale", 0)];
const LOSSY_FAIL_OVER: &[(&str, u64)] = &[("cut-replica", 2), ("fail-over-crashed", 1)];

#[test]
fn restarts_and_fail_overs_cost_no_lease_and_repeat_no_job() {
    let features = [NoInfo, Readers, Slots, Sets, Linger, LongHolds, Lanes, Once, Periodic];
    for (backend, round) in [
        ("redis", STALE_RESTART),
        ("redis", &[("restart-empty", 1), ("flush-scripts", 9)]),
        ("sentinel", LOSSY_FAIL_OVER),
        ("cluster", LOSSY_FAIL_OVER),
    ] {
        for features in [&features[..], &features[1..]] {
            let plans = plans(backend, features, round);
            assert_no_rule_is_broken(plans.filter(|it| !it.to_string().contains("min_")).take(2));
        }
    }
}

#[test]
fn the_first_pause_of_a_server_fails_no_call() {
    for backend in ["redis", "sentinel", "cluster", "proxy"] {
        let plans = plans(backend, &[FirstPause, Sets, Once, Periodic], &[("flush-scripts", 53)]);
        assert_no_rule_is_broken(plans.take(2));
    }
}

#[test]
fn a_wait_that_begins_in_a_pause_keeps_its_timeout() {
    let plans = plans("redis", &[FixedExpiry], &[("restart", 1)]);
    assert_no_rule_is_broken(plans.take(20));
}

#[test]
fn a_job_waits_for_a_marker_that_another_node_has_lost() {
    let plans = plans("cluster", &[Once, Periodic], &[("snapshot", 3), ("restart-stale", 1)]);
    assert_no_rule_is_broken(plans.take(12));
}

#[test]
fn finds_a_restart_without_a_pause() {
    let bug = Bug::Script("pause", "begins = has_changed or not has_paused", "begins = false");
    assert_finds(bug, Rule::LeaseIsKept, plans("redis", &[LongHolds], STALE_RESTART));
}

#[test]
fn finds_a_restart_that_a_user_without_info_misses() {
    let bug = Bug::Script("pause", " or not has_paused", "");
    assert_finds(bug, Rule::LeaseIsKept, plans("redis", &[NoInfo, LongHolds], STALE_RESTART));
}

#[test]
fn finds_a_fail_over_there_and_back_without_a_pause() {
    let plans = plans("sentinel", &[LongHolds], &[("cut-replica", 3), ("fail-back", 0)]);
    assert_finds(
        Bug::Script("pause", "begins = has_changed or ", "begins = "),
        Rule::LeaseIsKept,
        plans,
    );
}

#[test]
fn finds_a_pause_that_ends_within_a_second() {
    let with_brief_partitions = |mut plan: Plan| {
        let partitions = plan.faults.iter_mut().filter(|fault| fault.name == "partition");
        partitions.for_each(|fault| fault.length = ms(900));
        with_early_partitions(plan)
    };
    let round = [("snapshot", 3), ("restart-stale", 0), ("partition", 1)];
    let plans = plans("redis", &[Election], &round).map(with_brief_partitions);
    assert_finds(Bug::Script("pause", "= 1100,", "= 550,"), Rule::LeaseIsKept, plans);
}

#[test]
fn finds_an_empty_server_that_does_not_wait_for_late_holders() {
    let round = [("restart-empty", 0), ("partition", 3), ("flush-scripts", 9)];
    let plans = plans("redis", &[Election], &round).map(with_early_partitions);
    let bug = Bug::Script("pause", "is_empty == '1' and wanted_if_empty or 0", "0");
    assert_finds(bug, Rule::Exclusion, plans);
}

#[test]
fn finds_a_batch_that_restores_no_lease() {
    let plans = plans("redis", &[LongHolds, Sets], &[("restart-empty", 0), ("flush-scripts", 9)]);
    let bug = Bug::Script("reclaim_batch", "call('SET', L, token, 'PX', ttl)", "");
    assert_finds(bug, Rule::LeaseIsBacked, plans);
}

#[test]
fn finds_a_done_marker_that_is_not_restored() {
    let bug = Bug::Script("reclaim", "if is_known or not is_held or left <= 0", "if true");
    assert_finds(bug, Rule::JobRunsOnce, plans("redis", &[Once], STALE_RESTART));
    assert_finds(bug, Rule::JobRate, plans("redis", &[Periodic], STALE_RESTART));
}
