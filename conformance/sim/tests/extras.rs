//! Runs the features that only some seeds use, and shows that each of their checks can fail.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod directed;

use std::time::Duration;

use fencelock_sim::extras::{LONG_OUTAGE, LONG_OUTAGE_TIME};
use fencelock_sim::passwords::{FAILING, ROTATION};
use fencelock_sim::{Defect, Feature, Plan, Rule, run, run_with_timeline};

use crate::directed::{assert_no_rule_is_broken, plans};

const PASSING: &[Feature] = &[Feature::Passing];
const LOGINS: &[Feature] = &[Feature::Credentials, Feature::LongHolds];
const WATCH: &[Feature] = &[Feature::Watch, Feature::Election];
const OUTLAST: &[Feature] = &[Feature::OutlastOutage];
const OUTAGE: &[(&str, u64)] = &[(LONG_OUTAGE, LONG_OUTAGE_TIME.as_secs())];
/// The part of `adopt.lua` that recognises the detached lease.
const IS_DETACHED: &str =
    "holder == ARGV[3] and last and last.token == holder and last.fence == ARGV[4]";

/// Asserts that a run breaks no rule, and that its timeline has each of these parts.
#[track_caller]
fn assert_shows(plan: &Plan, parts: &[&str]) {
    let outcome = run_with_timeline(plan);
    if outcome.violation.is_some() {
        assert_no_rule_is_broken(std::iter::once(plan.clone()));
    }
    for part in parts {
        assert!(outcome.timeline.iter().any(|line| line.contains(part)), "no {part:?} in {plan}");
    }
}

/// Asserts that a defect breaks a rule in one of the first plans, with this part in its message.
#[track_caller]
fn assert_finds(defect: Defect, plans: impl Iterator<Item = Plan>, rule: Rule, part: &str) {
    let mut others = Vec::new();
    for plan in plans.take(40) {
        match run(&Plan { defect: Some(defect), ..plan }).violation {
            Some(found) if found.rule == rule && found.message.contains(part) => return,
            other => others.extend(other.map(|other| other.to_string())),
        }
    }
    panic!("{defect:?} doesn't break {rule:?} with {part:?}, but only {others:#?}");
}

fn script(name: &'static str, from: &'static str, to: &'static str) -> Defect {
    Defect::Script { name, from, to }
}

#[test]
fn leases_pass_between_clients() {
    for backend in ["redis", "postgres"] {
        let plan = plans(backend, PASSING, &[]).next().unwrap();
        assert_shows(&plan, &["detaches", "adoption", "was adopted before"]);
    }
    assert_no_rule_is_broken(plans("zookeeper", PASSING, &[]).take(1));
}

/// In this plan, the server extends a lease to `keep`, and is then away for longer than the TTL.
#[test]
fn a_failed_detach_is_undone_after_a_long_outage() {
    let round = [("flaky-link", 6), ("no-new-connections", 0)];
    let mut plan = plans("postgres", PASSING, &round).find(|plan| plan.seed == 135).unwrap();
    plan.clients = 1;
    for fault in plan.faults.iter_mut().filter(|fault| fault.length.is_zero()) {
        (fault.at, fault.length) =
            (fault.at.saturating_sub(Duration::from_secs(6)), Duration::from_secs(6));
    }
    assert_no_rule_is_broken(std::iter::once(plan));
}

#[test]
fn finds_faulty_adoptions() {
    let grant = "fence, refusal = grant_lock(token, ttl, label)";
    for (from, to, rule, part) in [
        (IS_DETACHED, "true", Rule::Exclusion, "both hold"),
        (IS_DETACHED, "not holder or holder == ARGV[3]", Rule::Passing, "again"),
        (IS_DETACHED, "false", Rule::Passing, "can't adopt"),
        (grant, "grant_lock(token, ttl, label) fence = ARGV[4]", Rule::Fencing, "fence"),
    ] {
        assert_finds(script("adopt", from, to), plans("redis", PASSING, &[]), rule, part);
    }
}

#[test]
fn finds_a_waiter_that_cuts_a_detached_lease_short() {
    let defect = script("extend", "(recorded < ttl or remaining < ttl)", "false");
    assert_finds(defect, plans("redis", PASSING, &[]), Rule::Passing, "detached lease keeps");
}

#[test]
fn finds_a_failed_detach_that_keeps_its_lock() {
    let defect = script("cancel", "call('DEL', L)", "call('EXISTS', L)");
    let plans = plans("redis", PASSING, &[("late-errors", 2)]);
    assert_finds(defect, plans, Rule::NothingLeft, "after the failed detach");
}

#[test]
fn a_rotation_costs_no_lease() {
    for backend in ["redis", "cluster", "postgres"] {
        let plan = plans(backend, LOGINS, &[(ROTATION, 1)]).next().unwrap();
        assert_shows(&plan, &["asks for credentials", "relies on shard-"]);
    }
}

#[test]
fn finds_a_client_that_keeps_its_first_password() {
    for backend in ["redis", "postgres"] {
        let plans = plans(backend, LOGINS, &[(ROTATION, 1)]);
        assert_finds(Defect::PasswordKept, plans, Rule::LeaseIsKept, "without a cause");
    }
}

#[test]
fn finds_a_client_that_never_gets_credentials() {
    let plans = plans("redis", LOGINS, &[]);
    assert_finds(Defect::CredentialsNotPassed, plans, Rule::Progress, "has not got");
}

#[test]
fn finds_a_password_in_an_error_and_in_the_log() {
    let plans = || plans("redis", LOGINS, &[(FAILING, 0), ("reset", 0), (FAILING, 3)]);
    assert_finds(Defect::PasswordInFailure, plans(), Rule::Secrecy, "the log shows");
    // Only a client that has never had credentials puts the failure into its errors.
    let from_start = plans().map(|mut plan| {
        (plan.faults[0].at, plan.faults[0].length) = (Duration::ZERO, Duration::from_secs(6));
        plan
    });
    assert_finds(Defect::PasswordInFailure, from_start, Rule::Secrecy, "an error shows");
}

#[test]
fn a_watch_follows_the_leader() {
    for backend in ["redis", "zookeeper", "postgres"] {
        let plan = plans(backend, WATCH, &[("partition", 3)]).next().unwrap();
        assert_shows(&plan, &["sees the leader", "cancels its watch"]);
    }
}

#[test]
fn finds_faulty_watches() {
    let wrong_id = script("inspect", "{token_hash(holder), foreign", "{'00000000', foreign");
    for (defect, part) in [
        (wrong_id, "no server had"),
        (Defect::KnownLeaderOmitted, "already knows"),
        (Defect::WatchNotContinued, "in time"),
        (Defect::WatchNotCancelled, "a cancelled watch"),
    ] {
        assert_finds(defect, plans("redis", WATCH, &[]), Rule::Watch, part);
    }
    let closing = plans("redis", &[Feature::Watch, Feature::Close], &[]);
    assert_finds(Defect::WatchNotContinued, closing, Rule::Watch, "outlasts the close");
    // Without candidates, the abandoned watch has nothing to report.
    let quiet = plans("redis", &[Feature::Watch], &[]);
    assert_finds(Defect::WatchNotCancelled, quiet, Rule::NothingLeft, "still watches");
}

#[test]
fn only_a_campaign_with_the_option_outlasts_an_outage() {
    for backend in ["redis", "zookeeper", "postgres"] {
        let plan = plans(backend, OUTLAST, OUTAGE).next().unwrap();
        assert_shows(&plan, &["Acquire of leader failed", "HOLDS leader"]);
    }
    let plans = || plans("redis", OUTLAST, OUTAGE);
    assert_finds(Defect::OutlastInverted(true), plans(), Rule::Recovery, "not outlasted");
    assert_finds(Defect::OutlastInverted(false), plans(), Rule::Deadline, "not ended in time");
}
