//! Chooses the casts, that is the languages in each role, with which a scenario runs on a backend.

#[cfg(test)]
mod tests;

use crate::backend::Backend;
use crate::cast::{FOREIGN, LAST_RELEASE, last_release};
use crate::driver::Language;
use crate::scenario::{Scenario, Tier};

/// In `FENCELOCK_CONFORMANCE_WITH`, the first of [`RUST_DRIVERS`] that can lead each scenario.
const ENGINE: &str = "engine";
const RUST_DRIVERS: [&str; 2] = ["rust-async", "rust-blocking"];
/// In `FENCELOCK_CONFORMANCE_ONLY` and `_WITHOUT`, the scenarios that need further tools.
const TOOLS: &str = "tools";

/// The language in each role of a scenario.
pub(crate) type Cast = Vec<&'static Language>;

/// The settings that decide which casts run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    all: &'static [Language],
    /// The names of the languages that run, or [`ENGINE`]. If this is empty, all languages run.
    with: Vec<&'static str>,
    /// Unless this is empty, a cast runs only if it has one of these drivers.
    only: Vec<&'static str>,
    /// A cast that has one of these drivers does not run.
    without: Vec<&'static str>,
    tier: Option<Tier>,
    has_last_release: bool,
}

impl Selection {
    /// Reads the settings that `README.md` describes. Panics at an unknown name.
    pub(crate) fn from_env(all: &'static [Language]) -> Self {
        let ours: Vec<_> = all.iter().map(|language| language.name).collect();
        let others = FOREIGN.map(|language| language.name);
        let drivers = [&ours[..], &others, &[LAST_RELEASE.name, TOOLS]].concat();
        let only = names("FENCELOCK_CONFORMANCE_ONLY", &drivers);
        let has_last_release = last_release().is_some();
        assert!(
            has_last_release || !only.contains(&LAST_RELEASE.name),
            "FENCELOCK_CONFORMANCE_ONLY names last-release, but FENCELOCK_LAST_RELEASE is not set"
        );
        Self {
            all,
            with: names("FENCELOCK_CONFORMANCE_WITH", &[&ours[..], &[ENGINE]].concat()),
            only,
            without: names("FENCELOCK_CONFORMANCE_WITHOUT", &drivers),
            tier: match names("FENCELOCK_TIER", &["quick", "rest"])[..] {
                ["quick"] => Some(Tier::Quick),
                ["rest"] => Some(Tier::Rest),
                _ => None,
            },
            has_last_release,
        }
    }

    /// The casts with which this scenario runs on this backend.
    pub(crate) fn casts(&self, scenario: &Scenario, backend: Backend) -> Vec<Cast> {
        if !scenario.runs_on(backend) || self.tier.is_some_and(|tier| tier != scenario.tier) {
            return Vec::new();
        }
        let mut languages = self.named_languages(backend);
        if self.with.contains(&ENGINE) {
            languages
                .extend(self.rust_driver(scenario).filter(|rust| !self.with.contains(&rust.name)));
        }
        let mut casts: Vec<_> =
            languages.iter().map(|&language| vec![language; scenario.roles]).collect();
        if self.has_last_release
            && scenario.roles == 2
            && backend != Backend::Memory
            && let Some(&current) = languages.first()
        {
            casts.extend([vec![current, &LAST_RELEASE], vec![&LAST_RELEASE, current]]);
        }
        casts.retain(|cast| cast.iter().all(|language| scenario.is_for(language)));
        casts.retain(|cast| scenario.can_be_led_by(cast[0]) && self.admits(scenario, cast));
        casts
    }

    /// A cast with one role for each named language, if there are several.
    pub(crate) fn joint_cast(&self, scenario: &Scenario, backend: Backend) -> Option<Cast> {
        let cast = self.named_languages(backend);
        (cast.len() > 1 && scenario.runs_on(backend) && self.admits(scenario, &cast))
            .then_some(cast)
    }

    /// Whether CI runs the scenario. It runs the engine on every backend, and the bindings on Redis.
    pub(crate) fn is_run_by_ci(&self, scenario: &Scenario) -> bool {
        if scenario.runs_on(Backend::Redis) {
            return self.all.iter().any(|language| scenario.can_be_led_by(language));
        }
        let has_backend = Backend::ALL.into_iter().any(|backend| scenario.runs_on(backend));
        has_backend && self.rust_driver(scenario).is_some()
    }

    fn named_languages(&self, backend: Backend) -> Vec<&'static Language> {
        let is_named =
            |language: &&Language| self.with.is_empty() || self.with.contains(&language.name);
        self.all.iter().filter(is_named).filter(|language| language.supports(backend)).collect()
    }

    fn rust_driver(&self, scenario: &Scenario) -> Option<&'static Language> {
        self.all.iter().find(|language| {
            RUST_DRIVERS.contains(&language.name) && scenario.can_be_led_by(language)
        })
    }

    /// Applies `only` and `without`. With the same names, each admits exactly what the other does
    /// not.
    fn admits(&self, scenario: &Scenario, cast: &[&'static Language]) -> bool {
        let has_any = |names: &[&str]| {
            (scenario.needs_tools && names.contains(&TOOLS))
                || cast
                    .iter()
                    .chain(&scenario.foreign)
                    .any(|language| names.contains(&language.name))
        };
        (self.only.is_empty() || has_any(&self.only)) && !has_any(&self.without)
    }
}

/// The scenarios that `FENCELOCK_CONFORMANCE_SCENARIOS` names; by default, all.
pub(crate) fn named_scenarios(all: &[Scenario]) -> Vec<Scenario> {
    let known: Vec<_> = all.iter().map(|scenario| scenario.name).collect();
    let named = names("FENCELOCK_CONFORMANCE_SCENARIOS", &known);
    let is_named = |scenario: &&Scenario| named.is_empty() || named.contains(&scenario.name);
    all.iter().filter(is_named).copied().collect()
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
