use std::collections::BTreeSet;
use std::process::Command;

use super::*;
use crate::cast::{REDIS_PY, languages};

static ALL: [Language; 13] = languages(|| Command::new("unused"), || Command::new("unused"));

fn all_languages() -> Selection {
    Selection { languages: ALL.iter().collect(), ..Selection::default() }
}

/// Every shape of scenario, with every capability that it could need.
fn scenarios() -> Vec<Scenario> {
    let capabilities: BTreeSet<_> = ALL.iter().flat_map(|language| language.capabilities).collect();
    let mut all = vec![Scenario::solo("foreign", |_| {}).with_foreign(&REDIS_PY)];
    for plain in [Scenario::solo("solo", |_| {}), Scenario::pair("pair", |_| {})] {
        all.push(plain);
        all.extend(capabilities.iter().map(|capability| plain.needs(capability)));
    }
    all
}

fn every_case() -> impl Iterator<Item = (Scenario, Backend)> {
    scenarios().into_iter().flat_map(|scenario| Backend::ALL.map(|backend| (scenario, backend)))
}

fn cast_names(selection: &Selection, scenario: &Scenario, on: Backend) -> Vec<Vec<&'static str>> {
    let names = |cast: Cast| cast.iter().map(|language| language.name).collect();
    selection.casts(scenario, on).into_iter().map(names).collect()
}

/// All casts of `count` consecutive rotations.
fn rotated(scenario: &Scenario, on: Backend, first: u64, count: u64) -> Vec<Vec<&'static str>> {
    let selections =
        (first..first + count).map(|rotation| Selection { rotation, ..all_languages() });
    selections.flat_map(|selection| cast_names(&selection, scenario, on)).collect()
}

#[test]
fn every_language_leads_every_scenario_on_every_backend_within_13_rotations() {
    for (scenario, backend) in every_case() {
        let able = ALL
            .iter()
            .filter(|language| language.supports(backend) && scenario.can_be_led_by(language));
        let expected: BTreeSet<_> = able.map(|language| language.name).collect();
        // A scenario's name only shifts the start, so the starts stand for other names, too.
        for first in (0..40).chain([u64::MAX / 2]) {
            let casts = rotated(&scenario, backend, first, 13);
            let leaders: BTreeSet<_> = casts.iter().map(|cast| cast[0]).collect();
            assert_eq!(leaders, expected, "{scenario:?} on {backend:?} from rotation {first}");
        }
    }
}

#[test]
fn every_language_gets_the_second_role_on_every_backend() {
    let pair = Scenario::pair("pair", |_| {});
    for backend in Backend::ALL {
        let serving = ALL.iter().filter(|language| language.supports(backend));
        let expected: BTreeSet<_> = serving.map(|language| language.name).collect();
        let casts = rotated(&pair, backend, 0, 13 * 12);
        let seconds: BTreeSet<_> = casts.iter().map(|cast| cast[1]).collect();
        assert_eq!(seconds, expected, "{backend:?}");
    }
}

#[test]
fn named_languages_take_turns_unless_the_run_is_exhaustive() {
    let solo = Scenario::solo("solo", |_| {});
    let mut selection = all_languages();
    selection.languages.retain(|language| ["c", "go", "jvm"].contains(&language.name));
    let counts = |selection: &Selection| {
        [Backend::Redis, Backend::Postgres].map(|on| selection.casts(&solo, on).len())
    };
    assert_eq!(counts(&selection), [2, 1]);
    assert_eq!(counts(&Selection { is_exhaustive: true, ..selection }), [3, 3]);
}

#[test]
fn a_language_alone_runs_every_scenario_that_it_can() {
    for language in &ALL {
        for (rotation, (scenario, backend)) in (0..).zip(every_case()) {
            let alone = Selection { languages: vec![language], rotation, ..Selection::default() };
            let can = language.supports(backend) && scenario.can_be_led_by(language);
            let expected = vec![vec![language.name; scenario.roles]; usize::from(can)];
            assert_eq!(cast_names(&alone, &scenario, backend), expected);
        }
    }
}

#[test]
fn only_and_without_split_a_selection_in_two() {
    let names = vec!["go", "bun", "redis-py", "last-release"];
    for (rotation, (scenario, backend)) in (0..).zip(every_case()) {
        let whole = Selection { rotation, has_last_release: true, ..all_languages() };
        let only = Selection { only: names.clone(), ..whole.clone() };
        let without = Selection { without: names.clone(), ..whole.clone() };
        let (chosen, others): (Vec<_>, Vec<_>) =
            cast_names(&whole, &scenario, backend).into_iter().partition(|cast| {
                scenario.name == "foreign" || cast.iter().any(|name| names.contains(name))
            });
        assert_eq!(cast_names(&only, &scenario, backend), chosen);
        assert_eq!(cast_names(&without, &scenario, backend), others);
    }
}

#[test]
fn the_last_release_has_both_roles_on_every_backend() {
    let selection =
        Selection { only: vec!["last-release"], has_last_release: true, ..all_languages() };
    for backend in Backend::ALL {
        assert_eq!(
            cast_names(&selection, &Scenario::pair("pair", |_| {}), backend),
            [["rust-async", "last-release"], ["last-release", "rust-async"]]
        );
    }
}
