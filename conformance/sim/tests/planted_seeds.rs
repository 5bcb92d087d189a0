//! Bugs in the client that ordinary seeds find. `scripts/test/planted_bugs.py` runs these tests.

use fencelock_reference::planted::{PlantedBug, with_planted_bug};
use fencelock_sim::{Backend, Plan, Rule, Search, Violation, shrink};

use crate::directed::assert_no_rule_is_broken;

/// How many seeds may be needed to find a planted bug: about a minute of `make sim`.
const MAX_RUNS_PER_BUG: u64 = 1_500;

/// Searches from a seed on, until the bug breaks one of the rules, and returns that failure.
/// Starting at a seed that is known to find the bug keeps the test quick.
fn find(bug: PlantedBug, backend: &str, seed: u64, rules: &[Rule]) -> (Plan, Violation) {
    let mut search = Search::new(seed, Some(Backend::named(backend).unwrap()));
    with_planted_bug(Some(bug), || {
        let Some((plan, violation)) = search.next_failure(|search| search.runs < MAX_RUNS_PER_BUG)
        else {
            panic!("no seed finds {bug:?}");
        };
        println!("seed {} finds {bug:?}: {violation}", plan.seed);
        assert!(rules.contains(&violation.rule), "{}", shrink(plan, violation));
        bug.report_found();
        (plan, violation)
    })
}

#[test]
#[ignore = "make test-all plants the bug"]
fn finds_a_client_that_is_dead_after_loading() {
    let rules = [Rule::Recovery, Rule::ErrorHasCause, Rule::NothingLeft, Rule::Progress];
    find(PlantedBug::OpenedDespiteLoading, "redis", 131, &rules);
}

#[test]
#[ignore = "make test-all plants the bug"]
fn a_forced_release_explains_a_loss_even_if_a_late_acquire_follows() {
    // The planted bug only leads this seed to that order of requests.
    let plan = Plan::new(502, Some(Backend::named("redis").unwrap()));
    with_planted_bug(Some(PlantedBug::UnsubscribedInStall), || {
        assert_no_rule_is_broken(std::iter::once(plan));
    });
}

#[test]
#[ignore = "make test-all plants the bug"]
fn finds_an_attempt_that_follows_its_own_withdrawal() {
    find(PlantedBug::AttemptAfterWithdrawal, "zookeeper", 35, &[Rule::NothingLeft]);
}

#[test]
#[ignore = "make test-all plants the bug"]
fn finds_records_that_expire_without_a_watermark() {
    find(PlantedBug::WatermarkOmitted, "redis", 70, &[Rule::Fencing]);
}

#[test]
#[ignore = "make test-all plants the bug"]
fn finds_a_lease_whose_attempt_is_withdrawn_under_its_holder() {
    // A quick holder finds its lease gone at the release, before a rule has looked.
    let rules = [Rule::LeaseIsBacked, Rule::Exclusion, Rule::ErrorHasCause];
    find(PlantedBug::WithdrawnAttemptLeased, "redis", 412, &rules);
}

#[test]
#[ignore = "make test-all plants the bug"]
fn finds_a_periodic_job_that_runs_too_often() {
    find(PlantedBug::DueTimeFromStart, "redis", 12, &[Rule::JobRate]);
}

#[test]
#[ignore = "make test-all plants the bug"]
fn finds_an_acquire_that_returns_an_expired_lease_and_explains_it() {
    let bug = PlantedBug::EndedLeaseAccepted;
    let (plan, violation) = find(bug, "redis", 213, &[Rule::LeaseIsHeld]);
    let failure = with_planted_bug(Some(bug), || shrink(plan, violation));
    let text = failure.to_string();
    assert!(failure.plan.faults.len() <= 2, "{text}");
    for part in ["FAULT", "acquires", "HOLDS", "BROKEN LeaseIsHeld", "make sim SEED="] {
        assert!(text.contains(part), "the report lacks {part}: {text}");
    }
}
