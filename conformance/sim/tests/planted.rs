//! Bugs that random seeds reach only now and then. Each test repeats the faults that show its bug.

use std::time::Duration;

use fencelock_reference::planted::{HAS_MUTATIONS, PlantedBug, with_planted_bug};
use fencelock_sim::{Defect, Fault, Feature, Plan, Rule, run};

use crate::directed::{assert_no_rule_is_broken, plans};

/// How many plans may be needed to find a bug.
const MAX_RUNS: usize = 400;
/// How many plans run without their bug, if the build can't plant it.
const RUNS_WITHOUT_BUG: usize = 3;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Bug {
    Client(PlantedBug),
    /// A script's name, a part of it, and that part's replacement.
    Script(&'static str, &'static str, &'static str),
}

/// Asserts that a bug breaks a rule in a plan that breaks none without it. To be quick, the plans
/// should begin at a seed that is known to find the bug.
///
/// Only `scripts/test/planted_bugs.py` can plant a bug in the client. Any other build checks the
/// first plans without the bug, and so fails if the shipped client has it.
pub(crate) fn assert_finds(bug: Bug, rule: Rule, plans: impl Iterator<Item = Plan>) {
    let (planted, defect) = match bug {
        Bug::Client(_) if !HAS_MUTATIONS => {
            return assert_no_rule_is_broken(plans.take(RUNS_WITHOUT_BUG));
        }
        Bug::Client(planted) => (Some(planted), None),
        Bug::Script(name, from, to) => (None, Some(Defect::Script { name, from, to })),
    };
    for plan in plans.take(MAX_RUNS) {
        let outcome = with_planted_bug(planted, || run(&Plan { defect, ..plan.clone() }));
        if let Some(violation) = outcome.violation.filter(|found| found.rule == rule) {
            println!("seed {} finds {bug:?}: {violation}", plan.seed);
            if let Some(planted) = planted {
                planted.report_found();
            }
            return assert_no_rule_is_broken(std::iter::once(plan));
        }
    }
    panic!("{bug:?} never breaks {rule:?}");
}

/// Adds a fault to a plan in each second.
pub(crate) fn each_second(name: &'static str, mut plan: Plan) -> Plan {
    let length = Duration::from_secs(1);
    let fault = |second| Fault {
        name,
        at: Duration::from_secs(second),
        length,
        seed: plan.seed * 60 + second,
    };
    plan.faults.extend((1..59).map(fault));
    plan.faults.sort_by_key(|fault| fault.at);
    plan
}

#[test]
fn finds_an_acquire_that_the_kernel_sends_after_its_cancel() {
    let plans = plans("redis", &[], &[("lost-packets", 8)]);
    let bug = Bug::Client(PlantedBug::ResetOmitted);
    assert_finds(bug, Rule::NothingLeft, plans);
}

#[test]
fn finds_a_try_that_meets_its_own_cancelled_wait() {
    let plans = plans(
        "redis",
        &[Feature::Lanes, Feature::Cancel, Feature::TryAfterCancel],
        &[("slow-network", 6)],
    );
    let bug = Bug::Client(PlantedBug::CancelOvertaken);
    assert_finds(bug, Rule::ErrorHasCause, plans.skip(4));
}

#[test]
fn finds_a_slot_that_a_full_server_does_not_release() {
    let plans = plans("redis", &[Feature::Slots], &[("full-memory", 2)]);
    let bug = Bug::Script(
        "release_shared",
        "call('ZREM', H, token)",
        "call('ZADD', H, score, token) call('ZREM', H, token)",
    );
    assert_finds(bug, Rule::ErrorHasCause, plans);
}

#[test]
fn finds_a_close_that_gives_up_in_its_grace_period() {
    let plans = plans("redis", &[Feature::Close], &[("restart", 3)]);
    let bug = Bug::Client(PlantedBug::GraceEndsEarly);
    assert_finds(bug, Rule::NothingLeft, plans.skip(9));
}

#[test]
fn finds_an_is_held_that_reads_a_stale_clock() {
    let plans = plans("redis", &[Feature::LongHolds], &[("pause-client", 5)]);
    let bug = Bug::Client(PlantedBug::StaleClock);
    assert_finds(bug, Rule::LossIsReported, plans);
}

#[test]
fn finds_a_release_on_a_lane_that_has_broken_unnoticed() {
    let plans = plans("redis", &[Feature::Lanes], &[("close-idle-lanes", 50)])
        .map(|plan| each_second("delete-key", plan));
    let bug = Bug::Client(PlantedBug::LaneNotChecked);
    assert_finds(bug, Rule::LossIsReported, plans);
}

#[test]
fn finds_a_lane_that_follows_a_moved_address_alone() {
    let plans = plans("redis", &[Feature::Lanes], &[("move-address", 8)]);
    let bug = Bug::Client(PlantedBug::LaneOnOtherServer);
    assert_finds(bug, Rule::OneServer, plans);
}

#[test]
fn finds_a_release_whose_retries_end_too_soon() {
    let plans = plans("redis", &[Feature::LongHolds], &[("cut-after-request", 7)]);
    let bug = Bug::Client(PlantedBug::ReleaseGivenUp);
    assert_finds(bug, Rule::NothingLeft, plans);
}

#[test]
fn finds_a_release_that_is_not_repeated_after_a_fail_over() {
    let plans = plans("sentinel", &[], &[("cut-replica", 2), ("fail-over-crashed", 1)]);
    let bug = Bug::Client(PlantedBug::ReleaseNotRepeated);
    assert_finds(bug, Rule::NothingLeft, plans);
}

#[test]
fn finds_a_last_success_that_is_removed_before_the_next_is_stored() {
    let plans = plans("redis", &[Feature::Periodic], &[]);
    let bug = Bug::Script(
        "supersede",
        "call('ZREM', Q, token)",
        "if call('DEL', L) == 1 then return redis.error_reply('OOM') end",
    );
    assert_finds(bug, Rule::JobIsRecorded, plans);
}
