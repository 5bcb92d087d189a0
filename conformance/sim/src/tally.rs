//! Counts how often the rules about jobs and sets have applied, and how often a fault has excused them.

use std::collections::BTreeMap;
use std::fmt;

/// The number of cases of each kind, by its description.
#[derive(Clone, Debug, Default)]
pub struct Tally(BTreeMap<&'static str, u64>);

impl Tally {
    pub(crate) fn count(&mut self, case: &'static str) {
        *self.0.entry(case).or_default() += 1;
    }

    /// Adds the counts of another tally.
    pub fn add(&mut self, other: &Self) {
        for (case, count) in &other.0 {
            *self.0.entry(case).or_default() += count;
        }
    }

    /// The number of cases whose description begins so.
    pub fn of(&self, beginning: &str) -> u64 {
        self.0.iter().filter(|(case, _)| case.starts_with(beginning)).map(|(_, count)| count).sum()
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(case, count)| writeln!(f, "{count:>9} {case}"))
    }
}
