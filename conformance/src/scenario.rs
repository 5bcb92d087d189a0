//! The description of a scenario: its roles, and what it requires of languages and backends.

use crate::backend::Backend;
use crate::driver::Language;
use crate::runner::is_long;
use crate::stage::Stage;

/// One scenario.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) roles: usize,
    needs: Option<&'static str>,
    on: Option<Backend>,
    not_on: Option<Backend>,
    /// The driver of another library that the scenario starts beside its roles.
    pub(crate) foreign: Option<&'static Language>,
    /// Whether its drivers may run other scenarios before and after it.
    pub(crate) takes_spares: bool,
    pub(crate) body: fn(&Stage),
}

impl Scenario {
    /// A scenario for each language alone.
    pub const fn solo(name: &'static str, body: fn(&Stage)) -> Self {
        Self {
            name,
            roles: 1,
            needs: None,
            on: None,
            not_on: None,
            foreign: None,
            takes_spares: false,
            body,
        }
    }

    /// A scenario where two parties meet, for each language with itself and with others.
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
        self.not_on = Some(backend);
        self
    }

    /// Declares the driver of another library that the scenario starts, so that runs can be
    /// filtered by it. [`Stage::start`] refuses a driver that was not declared.
    #[must_use]
    pub const fn beside(mut self, foreign: &'static Language) -> Self {
        self.foreign = Some(foreign);
        self
    }

    /// Allows drivers that have run other scenarios, as this one is about a client and not about its
    /// process or its log. With `FENCELOCK_LONG=1` every driver is still new.
    #[must_use]
    pub fn with_spares(mut self) -> Self {
        self.takes_spares = !is_long();
        self
    }

    pub(crate) fn is_on(&self, backend: Backend) -> bool {
        self.on.is_none_or(|on| on == backend) && self.not_on != Some(backend)
    }

    /// Whether this language can have the first role.
    pub(crate) fn can_be_led_by(&self, language: &Language) -> bool {
        self.needs.is_none_or(|capability| language.can.contains(&capability))
    }
}
