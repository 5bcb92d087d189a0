//! The table of how many scenarios each language runs on each backend.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::backend::Backend;
use crate::driver::Language;

/// The scenarios of a run, by driver and backend.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    backends: Vec<Backend>,
    by_driver: BTreeMap<&'static str, Row>,
    total: Row,
}

/// The names of scenarios, by the name of their backend.
type Row = BTreeMap<&'static str, BTreeSet<&'static str>>;

impl Coverage {
    pub(crate) fn new(backends: &[Backend]) -> Self {
        Self { backends: backends.to_vec(), ..Self::default() }
    }

    pub(crate) fn add(&mut self, scenario: &'static str, backend: Backend, drivers: &[&Language]) {
        self.total.entry(backend.name()).or_default().insert(scenario);
        for driver in drivers {
            let row = self.by_driver.entry(driver.name).or_default();
            row.entry(backend.name()).or_default().insert(scenario);
        }
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<14}", "scenarios")?;
        self.backends.iter().try_for_each(|backend| write!(f, "{:>10}", backend.name()))?;
        for (name, row) in self.by_driver.iter().chain([(&"any language", &self.total)]) {
            write!(f, "\n{name:<14}")?;
            for backend in &self.backends {
                write!(f, "{:>10}", row.get(backend.name()).map_or(0, BTreeSet::len))?;
            }
        }
        Ok(())
    }
}
