//! Requests that acquire, extend or release several locks at once.

use fencelock_sim::{Feature, Rule, Tally, run, shrink};
use fencelock_testserver::report::BROKEN_PROMISE;

use crate::directed::plans;
use crate::planted::{Bug, assert_finds, each_second};

/// Runs sets that are cancelled, lose responses and meet restarts, and returns what they got.
fn run_sets(backend: &str, restart: &'static str) -> Tally {
    use Feature::{Cancel, FixedExpiry, Lanes, Sets, TryAfterCancel};
    let features = [Sets, FixedExpiry, Cancel, TryAfterCancel, Lanes];
    let round = [("stranded-requests", 12), ("cut-after-request", 1), (restart, 1)];
    let mut tally = Tally::default();
    for plan in plans(backend, &features, &round).take(12) {
        let outcome = run(&plan);
        if let Some(violation) = outcome.violation {
            panic!("{BROKEN_PROMISE} {}", shrink(plan, violation));
        }
        tally.add(&outcome.tally);
    }
    for case in
        ["got all of three", "a try got none", "a waiter got none", "a waiter got the", "extended"]
    {
        assert!(tally.of(&format!("set: {case}")) > 0, "{backend} lacks {case:?}:\n{tally}");
    }
    tally
}

#[test]
fn sets_on_redis_survive_lost_responses_cancels_and_restarts() {
    let mut tally = Tally::default();
    for backend in ["redis", "sentinel", "cluster"] {
        tally.add(&run_sets(backend, "restart"));
    }
    assert!(tally.of("set: claimed") > 0 && tally.of("set: repeated") > 0, "{tally}");
    assert!(tally.of("set: a part was released") > 0, "{tally}");
    assert!(tally.of("set: an extension was refused") > 0, "{tally}");
}

#[test]
fn sets_on_postgres_survive_lost_responses_cancels_and_restarts() {
    run_sets("postgres", "restart");
}

#[test]
fn finds_a_try_that_gets_a_part_of_its_set() {
    let bug = Bug::Script("acquire_set", "if not client then", "if not client and i == 1 then");
    assert_finds(bug, Rule::AllOrNone, plans("redis", &[Feature::Sets], &[]));
}

#[test]
fn finds_a_set_that_passes_a_waiter() {
    // After a deletion, a lock is free although it has waiters.
    let plans = plans("redis", &[Feature::Sets], &[]).map(|plan| each_second("delete-key", plan));
    let bug = Bug::Script("acquire_set", "call('EXISTS', L, Q) > 0", "call('EXISTS', L) > 0");
    assert_finds(bug, Rule::Order, plans);
}
