//! The description of a scenario: its roles, and what it requires of languages and backends.

use crate::backend::Backend;
use crate::driver::Language;
use crate::runner::is_long;
use crate::stage::Stage;

/// The two parts of the scenarios that `FENCELOCK_TIER` chooses between.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tier {
    Quick,
    Rest,
}

/// One scenario.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) roles: usize,
    needs: Option<&'static str>,
    on: Option<Backend>,
    /// A bit for each backend that lacks the feature under test.
    not_on: u16,
    /// The driver of another library that the scenario starts beside its roles.
    pub(crate) foreign: Option<&'static Language>,
    /// Whether its driver processes may be shared with earlier and later scenarios.
    pub(crate) uses_driver_pool: bool,
    /// Whether it also runs on [`Backend::Memory`].
    runs_in_memory: bool,
    pub(crate) tier: Tier,
    /// Whether it needs more than `make test` may require.
    pub(crate) needs_tools: bool,
    /// The languages that lack its feature, or whose runtime can't bear its fault.
    not_for: &'static [&'static str],
    pub(crate) body: fn(&Stage),
}

impl Scenario {
    /// Creates a scenario with one role.
    pub const fn solo(name: &'static str, body: fn(&Stage)) -> Self {
        Self {
            name,
            roles: 1,
            needs: None,
            on: None,
            not_on: 0,
            foreign: None,
            uses_driver_pool: false,
            runs_in_memory: false,
            tier: Tier::Rest,
            needs_tools: false,
            not_for: &[],
            body,
        }
    }

    /// Creates a scenario with two roles, of which the last release can take either.
    pub const fn pair(name: &'static str, body: fn(&Stage)) -> Self {
        Self { roles: 2, ..Self::solo(name, body) }
    }

    /// Only for languages whose driver has this capability; that driver has the first role.
    #[must_use]
    pub const fn needs(mut self, capability: &'static str) -> Self {
        self.needs = Some(capability);
        self
    }

    /// Only on this backend, for a feature that no other has, such as a server's wire protocol.
    #[must_use]
    pub const fn on(mut self, backend: Backend) -> Self {
        self.on = Some(backend);
        self
    }

    /// Not on this backend, which lacks the feature under test.
    #[must_use]
    pub const fn not_on(mut self, backend: Backend) -> Self {
        self.not_on |= 1 << backend as u16;
        self
    }

    /// Declares the driver of another library that the scenario starts, so that runs can be
    /// filtered by it. [`Stage::start`] refuses a driver that was not declared.
    #[must_use]
    pub const fn with_foreign(mut self, foreign: &'static Language) -> Self {
        self.foreign = Some(foreign);
        self
    }

    /// Allows drivers that have run other scenarios, for a scenario that tests a client and not its
    /// process or its log. With `FENCELOCK_LONG=1` every driver is still new.
    #[must_use]
    pub fn with_pooled_drivers(mut self) -> Self {
        self.uses_driver_pool = !is_long();
        self
    }

    /// Also on [`Backend::Memory`], for a scenario whose roles can share one process, and that
    /// changes locks only through clients.
    #[must_use]
    pub const fn also_in_memory(mut self) -> Self {
        self.runs_in_memory = true;
        self
    }

    /// Adds the scenario to `FENCELOCK_TIER=quick`, the fixed set about a binding's own work.
    #[must_use]
    pub const fn quick(mut self) -> Self {
        self.tier = Tier::Quick;
        self
    }

    /// Marks a scenario that needs more than `cc` and a plain `redis-server`, such as `unshare`.
    #[must_use]
    pub const fn needs_tools(mut self) -> Self {
        self.needs_tools = true;
        self
    }

    /// Not for these languages.
    #[must_use]
    pub const fn not_for(mut self, languages: &'static [&'static str]) -> Self {
        self.not_for = languages;
        self
    }

    pub(crate) fn runs_on(&self, backend: Backend) -> bool {
        if backend == Backend::Memory {
            return self.runs_in_memory;
        }
        self.on.is_none_or(|on| on == backend) && self.not_on & (1 << backend as u16) == 0
    }

    /// Whether this language can have any role.
    pub(crate) fn is_for(&self, language: &Language) -> bool {
        !self.not_for.contains(&language.name)
    }

    /// Whether this language can have the first role.
    pub(crate) fn can_be_led_by(&self, language: &Language) -> bool {
        self.is_for(language)
            && self.needs.is_none_or(|capability| language.capabilities.contains(&capability))
    }
}
