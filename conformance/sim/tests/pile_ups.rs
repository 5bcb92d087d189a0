//! A pile-up costs no lease, and the simulator notices if a rule of flow control is removed.

use fencelock_reference::planted::PlantedBug;
use fencelock_sim::{
    BACKENDS, Backend, Defect, Load, Overload, Plan, Rule, Search, check_early_ends, run, shrink,
};
use fencelock_testserver::report::{BROKEN_PROMISE, seed};

use crate::directed::assert_no_rule_is_broken;
use crate::planted::{Bug, assert_finds};

fn pile_ups(backend: &str, overload: Overload, first_seed: u64) -> impl Iterator<Item = Plan> {
    let plan = move |seed| Plan::new(seed, Backend::named(backend)).under(Load::PileUp);
    (first_seed..).map(move |seed| Plan { overload: Some(overload), ..plan(seed) })
}

#[test]
fn no_overload_costs_a_lease() {
    for backend in BACKENDS {
        for overload in [
            Overload::Tries,
            Overload::Waiters,
            Overload::Queue,
            Overload::Leavers,
            Overload::Holders,
        ] {
            assert_no_rule_is_broken(pile_ups(backend.name, overload, seed()).take(1));
        }
    }
}

#[test]
fn bursts_succeed_and_overload_gets_work_done() {
    for backend in ["redis", "sentinel", "cluster", "proxy", "postgres", "pooler"] {
        for (overload, runs) in [(Overload::Burst, 8), (Overload::Surge, 1), (Overload::Stream, 1)]
        {
            assert_no_rule_is_broken(pile_ups(backend, overload, seed()).take(runs));
        }
    }
}

#[test]
fn a_surge_costs_no_lease_after_the_server_has_refused_the_spare_connection() {
    for backend in ["redis", "postgres"] {
        assert_no_rule_is_broken(pile_ups(backend, Overload::AtFullServer, seed()).take(2));
    }
}

#[test]
fn a_callers_timeout_ends_no_connection_to_a_cluster() {
    for seed in [13, 94] {
        assert_no_rule_is_broken(pile_ups("cluster", Overload::Stream, seed).take(1));
    }
}

#[test]
fn a_late_subscription_to_a_slot_ends_no_connection() {
    assert_no_rule_is_broken([Plan::new(217_260_576, None).under(Load::PileUp)].into_iter());
}

#[test]
fn resent_and_batched_requests_do_not_pass_for_a_distant_server() {
    let plans = [39, 180, 810_000_021, 8_521_000_026].map(|seed| Plan::new(seed, None));
    assert_no_rule_is_broken(plans.into_iter().map(|plan| plan.under(Load::PileUp)));
}

#[test]
fn a_panic_in_a_pile_up_names_its_seed() {
    // The simulated Redis panics at a script that doesn't compile.
    let defect = Some(Defect::Script { name: "extend", from: "local call", to: "local (" });
    let plan = Plan { defect, ..pile_ups("redis", Overload::Holders, 7).next().unwrap() };
    let violation = run(&plan).violation.unwrap();
    let report = shrink(plan, violation).to_string();
    assert!(report.contains("NoCrash") && report.contains("SEED=7 "), "{report}");
}

#[test]
fn faults_break_no_rule_of_safety_if_most_requests_wait_in_a_backlog() {
    let mut search = Search { load: Load::SmallWindow, ..Search::new(seed(), None) };
    if let Some((plan, violation)) = search.next_failure(|search| search.runs < 30) {
        panic!("{BROKEN_PROMISE} {}", shrink(plan, violation));
    }
    check_early_ends(&search.tally, search.runs).unwrap();
}

/// Each line has a test, its bug, the plans from a seed that finds it, and the rule that it breaks.
macro_rules! finds {
    ($($test:ident: $bug:ident, $backend:literal, $overload:ident, $seed:literal, $rule:ident;)*) => {$(
        #[test]
        fn $test() {
            let plans = pile_ups($backend, Overload::$overload, $seed).take(30);
            assert_finds(Bug::Client(PlantedBug::$bug), Rule::$rule, plans);
        }
    )*};
}

finds! {
    finds_a_client_without_a_window: WindowUnlimited, "redis", Holders, 1, LeaseIsKept;
    finds_a_window_that_grows_slowly: NoFastStart, "redis", Burst, 6, ErrorHasCause;
    finds_renewals_behind_a_fast_start: NoSpare, "redis", Surge, 3, LeaseIsKept;
    finds_work_for_callers_that_give_up: OldestFirst, "redis", Stream, 0, NoWaste;
    finds_a_patient_call_that_starves: NewestFirst, "redis", Stream, 0, Progress;
    finds_renewals_behind_other_requests: RenewalsLast, "redis", Waiters, 0, LeaseIsKept;
    finds_a_short_lease_behind_long_ones: RenewalsUnsorted, "redis", Holders, 0, LeaseIsKept;
    finds_releases_behind_attempts: ReleasesLast, "redis", Waiters, 0, Progress;
    finds_cancels_behind_attempts: CancelsLast, "redis", Waiters, 0, NothingLeft;
    finds_attempts_that_starve: AttemptsStarve, "redis", Leavers, 0, Progress;
    finds_a_cancel_that_overtakes_its_attempt: CancelOvertakesBacklog, "redis", Leavers, 0, NoWaste;
    finds_polls_for_waiters_that_have_left: UnwantedRequestSent, "redis", Leavers, 10, NoWaste;
    finds_a_backlog_that_overtakes_a_lane: BacklogOvertakesLane, "redis", Queue, 0, Order;
    finds_a_lane_that_overtakes_a_backlog: LaneOvertakesBacklog, "redis", Queue, 0, Order;
    finds_a_backlog_that_starts_over: BacklogTimesOut, "redis", Queue, 0, Order;
    finds_a_node_that_delays_the_others: WindowSharedByNodes, "cluster", AtSilentNode, 1, Progress;
    finds_a_busy_server_that_counts_as_silent: BusyServerSilent, "redis", Tries, 0, NoWaste;
}
