//! A breadth-first search of all states of a setting, so that a path to a violation is a shortest one.

use std::collections::{HashSet, VecDeque};
use std::fmt;

use super::flaw::Flaw;
use super::rules::Rule;
use super::setting::Setting;
use super::world::{Step, Variant, World};
use crate::fingerprint::fingerprint;

/// The result of a search.
#[derive(Clone, Debug)]
pub struct Report {
    name: &'static str,
    /// How many different states were seen. If nothing was found, the setting has no others.
    pub states: usize,
    /// A rule that was broken, and the steps that break it.
    pub found: Option<(Rule, String)>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>9} states  {}", self.states, self.name)?;
        match &self.found {
            Some((rule, path)) => write!(f, ": {rule:?} is broken by {path}"),
            None => Ok(()),
        }
    }
}

impl Setting {
    /// Visits every state, until a rule is broken.
    pub fn search(&self) -> Report {
        search(self, None, None)
    }
}

/// Searches a setting. If one rule is `wanted`, a path that breaks another rule is pruned.
pub(super) fn search(setting: &Setting, flaw: Option<Flaw>, wanted: Option<Rule>) -> Report {
    let variant = Variant { setting, flaw };
    let first = World::new(variant);
    let mut seen = HashSet::from([fingerprint(&first)]);
    // For each state: the index of its parent state, and of the step that first reached it.
    let mut reached = vec![(0_u32, 0_u8)];
    let mut open = VecDeque::from([first]);
    let mut from = 0;
    while let Some(world) = open.pop_front() {
        for (number, step) in (0..).zip(world.steps(variant)) {
            let mut after = world;
            let taken = after.take(step, variant);
            if taken.is_ok() && !seen.insert(fingerprint(&after)) {
                continue;
            }
            match taken.and_then(|()| after.check_progress(variant)) {
                Ok(()) => {
                    reached.push((from, number));
                    open.push_back(after);
                }
                Err(rule) if wanted.is_none_or(|wanted| wanted == rule) => {
                    let found =
                        Some((rule, format!("{:?}", path(variant, &reached, (from, number)))));
                    return Report { name: setting.name, states: seen.len(), found };
                }
                Err(_) => {}
            }
        }
        from += 1;
    }
    Report { name: setting.name, states: seen.len(), found: None }
}

fn path(variant: Variant, reached: &[(u32, u8)], last: (u32, u8)) -> Vec<Step> {
    let before = |&(from, _): &(u32, u8)| (from > 0).then(|| reached[from as usize]);
    let backwards: Vec<_> = std::iter::successors(Some(last), before).collect();
    let mut world = World::new(variant);
    let again = |&(_, number): &(u32, u8)| {
        let step = world.steps(variant)[usize::from(number)];
        // Ignore the error: the last step is known to break the rule.
        let _ = world.take(step, variant);
        step
    };
    backwards.iter().rev().map(again).collect()
}
