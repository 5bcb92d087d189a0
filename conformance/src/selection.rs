//! Chooses the casts, that is the languages in each role, with which a scenario runs on a backend.

#[cfg(test)]
mod tests;

use fencelock_testserver::report::number_from_env;

use crate::backend::Backend;
use crate::cast::{FOREIGN, LAST_RELEASE, last_release};
use crate::driver::{Language, RotationGroup};
use crate::runner::is_long;
use crate::scenario::Scenario;

/// The language in each role of a scenario.
pub(crate) type Cast = Vec<&'static Language>;

/// The settings that decide which casts run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    /// The languages that casts are made of.
    languages: Vec<&'static Language>,
    /// Unless this is empty, a cast runs only if it has one of these drivers.
    only: Vec<&'static str>,
    /// A cast that has one of these drivers does not run.
    without: Vec<&'static str>,
    pub(crate) rotation: u64,
    /// Whether every language runs everything, instead of taking turns.
    is_exhaustive: bool,
    has_last_release: bool,
}

impl Selection {
    /// Reads the settings that `README.md` describes. Panics at a name that no driver has.
    pub(crate) fn from_env(all: &'static [Language]) -> Self {
        let ours: Vec<_> = all.iter().map(|language| language.name).collect();
        let others = FOREIGN.map(|language| language.name);
        let drivers = [&ours[..], &others, &[LAST_RELEASE.name]].concat();
        let with = names("FENCELOCK_CONFORMANCE_WITH", &ours);
        let only = names("FENCELOCK_CONFORMANCE_ONLY", &drivers);
        let has_last_release = last_release().is_some();
        assert!(
            has_last_release || !only.contains(&LAST_RELEASE.name),
            "FENCELOCK_CONFORMANCE_ONLY names last-release, but FENCELOCK_LAST_RELEASE is not set"
        );
        let is_named = |language: &&Language| with.is_empty() || with.contains(&language.name);
        Self {
            languages: all.iter().filter(is_named).collect(),
            only,
            without: names("FENCELOCK_CONFORMANCE_WITHOUT", &drivers),
            rotation: number_from_env("FENCELOCK_ROTATION").unwrap_or(0),
            is_exhaustive: is_long(),
            has_last_release,
        }
    }

    /// The casts with which this scenario runs on this backend.
    pub(crate) fn casts(&self, scenario: &Scenario, backend: Backend) -> Vec<Cast> {
        let mut serving = self.languages.clone();
        serving.retain(|language| language.supports(backend));
        if !scenario.runs_on(backend) || serving.is_empty() {
            return Vec::new();
        }
        // The offset spreads the scenarios of one run over the languages.
        let offset = scenario.name.bytes().map(u64::from).sum::<u64>() + backend as u64;
        let turn = self.rotation.wrapping_add(offset);
        if backend == Backend::Memory {
            return self.memory_casts(scenario, serving, turn);
        }
        let mut casts = if self.is_exhaustive {
            self.ring(scenario, &serving)
        } else if matches!(backend, Backend::Redis | Backend::File) {
            self.ring(scenario, &one_of_each_group(&serving, turn, None))
        } else {
            self.single_cast(scenario, &serving, turn)
        };
        if scenario.roles == 2 && scenario.is_released && self.has_last_release {
            casts.push(vec![serving[0], &LAST_RELEASE]);
            casts.push(vec![&LAST_RELEASE, serving[0]]);
        }
        casts.retain(|cast| scenario.can_be_led_by(cast[0]) && self.admits(scenario, cast));
        casts
    }

    /// One process has all roles. A native client and a WebAssembly client each run the scenario,
    /// and in an exhaustive run all languages do.
    fn memory_casts(
        &self,
        scenario: &Scenario,
        mut able: Vec<&'static Language>,
        turn: u64,
    ) -> Vec<Cast> {
        able.retain(|language| scenario.can_be_led_by(language));
        if !self.is_exhaustive {
            let (modules, native): (Vec<_>, Vec<_>) = able
                .iter()
                .partition(|language| language.rotation_group == Some(RotationGroup::Module));
            able = pick(&native, turn).into_iter().chain(pick(&modules, turn)).collect();
        }
        let casts = able.into_iter().map(|language| vec![language; scenario.roles]);
        casts.filter(|cast| self.admits(scenario, cast)).collect()
    }

    /// Each language meets the next in the list, and so has either role. In an exhaustive run it
    /// also meets itself and the one before.
    fn ring(&self, scenario: &Scenario, languages: &[&'static Language]) -> Vec<Cast> {
        let count = languages.len();
        let mut casts = Vec::new();
        for (i, &language) in languages.iter().enumerate() {
            if scenario.roles == 1 {
                casts.push(vec![language]);
                continue;
            }
            let mut others = vec![(i + 1) % count];
            if self.is_exhaustive {
                others.extend([i, (i + count - 1) % count]);
            }
            others.sort_unstable();
            others.dedup();
            casts.extend(others.into_iter().map(|j| vec![language, languages[j]]));
        }
        casts
    }

    /// One cast, for a backend whose code all languages share. They have the first role in turn.
    fn single_cast(
        &self,
        scenario: &Scenario,
        serving: &[&'static Language],
        turn: u64,
    ) -> Vec<Cast> {
        let mut able = serving.to_vec();
        able.retain(|language| scenario.can_be_led_by(language));
        let Some(leader) = pick(&able, turn) else { return Vec::new() };
        // The groups advance once for each round of leaders. With the same turn for both, a leader
        // could meet the same member of a group for ever.
        let round = turn / able.len() as u64;
        let mut casts = self.ring(scenario, &one_of_each_group(serving, round, Some(leader)));
        casts.retain(|cast| cast[0].name == leader.name);
        casts
    }

    /// Applies `only` and `without`. With the same names, each admits exactly what the other does
    /// not.
    fn admits(&self, scenario: &Scenario, cast: &[&'static Language]) -> bool {
        let has_any = |names: &[&str]| {
            cast.iter().chain(&scenario.foreign).any(|language| names.contains(&language.name))
        };
        (self.only.is_empty() || has_any(&self.only)) && !has_any(&self.without)
    }
}

/// Keeps one language of each group that takes turns: `leader` in its own group, and otherwise the
/// one whose turn it is.
fn one_of_each_group(
    languages: &[&'static Language],
    turn: u64,
    leader: Option<&'static Language>,
) -> Vec<&'static Language> {
    let mut kept = languages.to_vec();
    for group in [RotationGroup::Library, RotationGroup::Module] {
        let is_member = |language: &&Language| language.rotation_group == Some(group);
        let members: Vec<_> = languages.iter().copied().filter(is_member).collect();
        let chosen = leader.filter(is_member).or_else(|| pick(&members, turn));
        let chosen = chosen.map(|language| language.name);
        kept.retain(|language| !is_member(language) || Some(language.name) == chosen);
    }
    kept
}

fn pick(languages: &[&'static Language], turn: u64) -> Option<&'static Language> {
    let index = turn.checked_rem(languages.len() as u64)?;
    languages.get(usize::try_from(index).ok()?).copied()
}

/// Reads a list of names, separated by commas, from the environment.
#[expect(clippy::panic, reason = "a misspelt name would drop scenarios in silence")]
fn names(variable: &str, known: &[&'static str]) -> Vec<&'static str> {
    let text = std::env::var(variable).unwrap_or_default();
    let find = |name| match known.iter().find(|known| **known == name) {
        Some(found) => *found,
        None => panic!("{variable} names {name:?}, which is none of {known:?}"),
    };
    text.split(',').filter(|name| !name.is_empty()).map(find).collect()
}
