//! Which scenarios there are, and with whom each is played.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;

use libtest_mimic::{Arguments, Failed, Trial};

use crate::backend::Backend;
use crate::cast::{LAST_RELEASE, last_release};
use crate::driver::{Language, Turns};
use crate::groups::Group;
use crate::kit::boot_nanos;
use crate::nodes::Nodes;
use crate::stage::Stage;
use crate::stall;
use crate::tables::Tables;

/// How many scenarios run at a time: they wait far more than they compute.
const AT_ONCE: usize = 12;
/// How often a scenario is played at most while the machine stands still again and again.
const TRIES: usize = 3;

/// One scenario.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    name: &'static str,
    roles: usize,
    needs: &'static str,
    /// The only backend that it is about.
    on: Option<Backend>,
    /// The backend that has nothing of the kind.
    not_on: Option<Backend>,
    /// Whether its drivers may play other scenarios before and after it.
    takes_spares: bool,
    play: fn(&Stage),
}

impl Scenario {
    /// A scenario for each language alone.
    pub const fn solo(name: &'static str, play: fn(&Stage)) -> Self {
        Self { name, roles: 1, needs: "", on: None, not_on: None, takes_spares: false, play }
    }

    /// A scenario where two parties meet, for each language with itself and with others.
    pub const fn pair(name: &'static str, play: fn(&Stage)) -> Self {
        Self { name, roles: 2, needs: "", on: None, not_on: None, takes_spares: false, play }
    }

    /// Only for languages whose driver can do this; it has the first role.
    #[must_use]
    pub const fn needs(mut self, needs: &'static str) -> Self {
        self.needs = needs;
        self
    }

    /// Only on this backend: it is about what that one alone has, such as a server's wire.
    #[must_use]
    pub const fn on(mut self, backend: Backend) -> Self {
        self.on = Some(backend);
        self
    }

    /// Not on this backend: it has nothing of what this is about.
    #[must_use]
    pub const fn not_on(mut self, backend: Backend) -> Self {
        self.not_on = Some(backend);
        self
    }

    /// Lets drivers play it that have played other scenarios, as it is about a client and not about its
    /// process or its log. With `FENCELOCK_LONG=1` every driver is new all the same.
    #[must_use]
    pub fn with_spares(mut self) -> Self {
        self.takes_spares = !is_long();
        self
    }

    fn is_on(&self, backend: Backend) -> bool {
        self.on.is_none_or(|on| on == backend) && self.not_on != Some(backend)
    }

    /// Who plays it. Each language meets the next in the list, and so has either role; with
    /// `FENCELOCK_LONG=1` also itself and the one before. The last release meets the first in the list, if
    /// it is there.
    fn casts(&self, languages: &[&'static Language]) -> Vec<Vec<&'static Language>> {
        let count = languages.len();
        let mut casts = Vec::new();
        for (i, &language) in languages.iter().enumerate() {
            if self.roles == 1 {
                casts.push(vec![language]);
                continue;
            }
            let mut others = vec![(i + 1) % count];
            if is_long() {
                others.extend([i, (i + count - 1) % count]);
            }
            others.sort_unstable();
            others.dedup();
            casts.extend(others.into_iter().map(|j| vec![language, languages[j]]));
        }
        if self.roles == 2 && last_release().is_some() {
            casts.push(vec![languages[0], &LAST_RELEASE]);
            casts.push(vec![&LAST_RELEASE, languages[0]]);
        }
        casts.retain(|cast| self.needs.is_empty() || cast[0].can.contains(&self.needs));
        casts
    }

    /// The languages that play it: of those that take turns one, and all with `FENCELOCK_LONG=1`, or where
    /// `FENCELOCK_CONFORMANCE_WITH` names them.
    fn in_turn(&self, languages: &[&'static Language], backend: Backend) -> Vec<&'static Language> {
        let mut playing: Vec<_> =
            languages.iter().copied().filter(|language| language.serves(backend)).collect();
        if is_long() || std::env::var_os(WITH).is_some() {
            return playing;
        }
        let turn = self.name.bytes().map(usize::from).sum::<usize>() + backend as usize;
        for turns in [Turns::Library, Turns::Module] {
            let takes = |language: &&&Language| language.turns == Some(turns);
            let count = playing.iter().filter(takes).count();
            let next = playing.iter().filter(takes).nth(turn % count.max(1)).map(|next| next.name);
            playing.retain(|language| language.turns != Some(turns) || Some(language.name) == next);
        }
        playing
    }

    fn trials(self, languages: &[&'static Language], backend: Backend) -> Vec<Trial> {
        if !self.is_on(backend) {
            return Vec::new();
        }
        let trial = |cast: Vec<&'static Language>| {
            let names: Vec<&str> = cast.iter().map(|language| language.name).collect();
            let name = format!("{}::{}", self.name, names.join("+"));
            // Names that were known before there were two backends stay as they were.
            let name = match backend {
                Backend::Redis => name,
                _ => format!("{name}@{}", backend.name()),
            };
            Trial::test(name, move || run(self, &cast, backend))
        };
        let mut casts = self.casts(&self.in_turn(languages, backend));
        if !is_long() && !matches!(backend, Backend::Redis | Backend::File) && !casts.is_empty() {
            // All languages share what is new there: they take turns.
            let turn = self.name.bytes().map(usize::from).sum::<usize>() % casts.len();
            casts = vec![casts.swap_remove(turn)];
        }
        casts.into_iter().map(trial).collect()
    }
}

/// Names the languages that play.
const WITH: &str = "FENCELOCK_CONFORMANCE_WITH";

/// Whether there is time for more (`make test-all`).
pub fn is_long() -> bool {
    std::env::var_os("FENCELOCK_LONG").is_some_and(|value| value == "1")
}

/// The backends to play on, by `FENCELOCK_CONFORMANCE_ON`, with commas between them; all unless it is set. `none` is for
/// whoever runs all tests of the workspace, and the scenarios afterwards.
fn backends() -> Vec<Backend> {
    let Ok(named) = std::env::var("FENCELOCK_CONFORMANCE_ON") else {
        // How drivers reach a server says nothing about a file.
        let via = std::env::var_os("FENCELOCK_CONFORMANCE_VIA").is_some();
        return if via { vec![Backend::Redis] } else { Backend::ALL.to_vec() };
    };
    if named == "none" {
        return Vec::new();
    }
    let find = |name| {
        let found = Backend::ALL.into_iter().find(|backend| backend.name() == name);
        assert!(
            found.is_some(),
            "FENCELOCK_CONFORMANCE_ON names {name:?}, none of {:?}",
            Backend::ALL.map(Backend::name)
        );
        found
    };
    named.split(',').filter_map(find).collect()
}

/// The languages that play, by `FENCELOCK_CONFORMANCE_WITH`; all unless it is set.
fn playing(languages: &'static [Language]) -> Vec<&'static Language> {
    let Ok(named) = std::env::var(WITH) else {
        return languages.iter().collect();
    };
    let named: Vec<&str> = named.split(',').collect();
    let found: Vec<_> =
        languages.iter().filter(|language| named.contains(&language.name)).collect();
    assert_eq!(found.len(), named.len(), "FENCELOCK_CONFORMANCE_WITH names {named:?}");
    found
}

thread_local! {
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Runs something that may panic; gives the panic's text then.
fn guarded<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|_| PANIC.with_borrow(Clone::clone))
}

/// Plays a scenario; again if it failed while the machine stood still.
#[expect(clippy::print_stderr, reason = "a scenario that was played again is worth a line")]
fn run(scenario: Scenario, cast: &[&'static Language], backend: Backend) -> Result<(), Failed> {
    for _ in 1..TRIES {
        let begun = boot_nanos();
        let result = once(scenario, cast, backend);
        match (&result, stall::since(begun)) {
            (Err(_), Some(took)) => eprintln!("played again: the machine stood still for {took:?}"),
            _ => return result,
        }
    }
    once(scenario, cast, backend)
}

/// Plays a scenario, and judges what every scenario must leave behind.
fn once(scenario: Scenario, cast: &[&'static Language], backend: Backend) -> Result<(), Failed> {
    let mut stage = guarded(|| Stage::open(cast.to_vec(), backend))?;
    stage.takes_spares = scenario.takes_spares;
    let played = guarded(|| {
        (scenario.play)(&stage);
        stage.verdict()
    });
    let result = played.and_then(|verdict| verdict);
    result.map_err(|why| format!("{why}\n{}", stage.transcripts()))?;
    if scenario.takes_spares {
        stage.leave_spares();
    }
    Ok(())
}

/// Plays all scenarios that the command line asks for, as `cargo test` does.
#[expect(clippy::print_stdout, reason = "what is played is worth a line")]
pub fn main(scenarios: &[Scenario], languages: &'static [Language]) -> ExitCode {
    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert(AT_ONCE);
    std::panic::set_hook(Box::new(|info| {
        let text = info.to_string();
        PANIC.with_borrow_mut(|last| *last = text);
    }));
    stall::watch();
    let languages = playing(languages);
    let mut trials = Vec::new();
    for backend in backends() {
        let before = trials.len();
        trials.extend(scenarios.iter().flat_map(|scenario| scenario.trials(&languages, backend)));
        let other = scenarios.iter().filter(|scenario| !scenario.is_on(backend));
        if !arguments.list {
            println!(
                "on {}: {} trials; {} scenarios are about another backend alone",
                backend.name(),
                trials.len() - before,
                other.count()
            );
        }
    }
    let played = libtest_mimic::run(&arguments, trials);
    Nodes::stop_shared();
    Group::stop_shared();
    Tables::stop_shared();
    played.exit_code()
}
