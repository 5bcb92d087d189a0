use std::process::Command;

use super::*;
use crate::cast::{REDIS_PY, languages};

static ALL: [Language; 13] = languages(|| Command::new("unused"), || Command::new("unused"));
const SOLO: Scenario = Scenario::solo("solo", |_| {});
const PAIR: Scenario = Scenario::pair("pair", |_| {});

fn with(names: &[&'static str]) -> Selection {
    Selection { all: &ALL, with: names.to_vec(), ..Selection::default() }
}

fn cast_names(selection: &Selection, scenario: &Scenario, on: Backend) -> Vec<Vec<&'static str>> {
    let names = |cast: Cast| cast.iter().map(|language| language.name).collect();
    selection.casts(scenario, on).into_iter().map(names).collect()
}

#[test]
fn each_language_has_all_roles_of_what_it_can_run() {
    let selection = with(&["c", "bun"]);
    assert_eq!(cast_names(&selection, &PAIR, Backend::Postgres), [["c"; 2], ["bun"; 2]]);
    assert_eq!(cast_names(&selection, &SOLO, Backend::File), [["c"]]);
    assert_eq!(cast_names(&selection, &SOLO.needs("fork"), Backend::Redis), [["c"]]);
    assert_eq!(with(&[]).casts(&PAIR, Backend::Redis).len(), ALL.len());
}

#[test]
fn the_engine_runs_each_scenario_once() {
    for backend in Backend::ALL {
        for selection in [with(&[ENGINE]), with(&[ENGINE, "rust-async"])] {
            assert_eq!(cast_names(&selection, &SOLO, backend), [["rust-async"]]);
            assert_eq!(cast_names(&selection, &SOLO.needs("fork"), backend), [["rust-blocking"]]);
        }
    }
}

#[test]
fn a_scenario_without_a_run_in_ci_is_found() {
    let is_run = |scenario| with(&[]).is_run_by_ci(&scenario);
    assert!(is_run(SOLO.needs("discard")) && is_run(SOLO.needs("fork").on(Backend::File)));
    assert!(!is_run(SOLO.needs("discard").on(Backend::File)));
    assert!(!is_run(SOLO.needs("misspelt")));
    assert!(!is_run(SOLO.on(Backend::File).not_on(Backend::File)));
}

#[test]
fn tiers_and_filters_split_the_scenarios_in_two() {
    let scenarios = [SOLO, SOLO.quick(), SOLO.needs_tools(), SOLO.with_foreign(&REDIS_PY)];
    let runs = |selection: Selection| {
        scenarios.map(|scenario| selection.casts(&scenario, Backend::Redis).len())
    };
    assert_eq!(runs(Selection { tier: Some(Tier::Quick), ..with(&["c"]) }), [0, 1, 0, 0]);
    assert_eq!(runs(Selection { tier: Some(Tier::Rest), ..with(&["c"]) }), [1, 0, 1, 1]);
    assert_eq!(runs(Selection { only: vec![TOOLS, "redis-py"], ..with(&["c"]) }), [0, 0, 1, 1]);
    assert_eq!(runs(Selection { without: vec![TOOLS, "redis-py"], ..with(&["c"]) }), [1, 1, 0, 0]);
}

#[test]
fn a_joint_cast_needs_several_languages() {
    let roles = |names| with(names).joint_cast(&SOLO, Backend::Redis).map(|cast| cast.len());
    assert_eq!([roles(&[]), roles(&["c", "go"])], [Some(13), Some(2)]);
    assert_eq!([roles(&["c"]), roles(&[ENGINE])], [None, None]);
}

#[test]
fn the_last_release_has_both_roles_on_every_backend() {
    let selection = Selection { only: vec!["last-release"], has_last_release: true, ..with(&[]) };
    for backend in Backend::ALL {
        assert_eq!(
            cast_names(&selection, &PAIR, backend),
            [["rust-async", "last-release"], ["last-release", "rust-async"]]
        );
    }
}
