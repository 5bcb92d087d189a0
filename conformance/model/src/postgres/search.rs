//! Every state of a setting, the nearest first, so that a path to a broken rule is a shortest one.

use std::collections::{HashSet, VecDeque};
use std::fmt;

use super::flaw::Flaw;
use super::rules::Rule;
use super::setting::Setting;
use super::world::{Game, Step, World};
use crate::fingerprint::fingerprint;

/// What a search has found.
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
    /// Looks at every state, until a rule is broken.
    pub fn search(&self) -> Report {
        search(self, None, None)
    }
}

/// If one rule is `wanted`, a path that breaks another ends there.
pub(super) fn search(setting: &Setting, flaw: Option<Flaw>, wanted: Option<Rule>) -> Report {
    let game = Game { setting, flaw };
    let first = World::new(game);
    let mut seen = HashSet::from([fingerprint(&first)]);
    // Each state was first reached from the state of this number, by its step of this number.
    let mut reached = vec![(0_u32, 0_u8)];
    let mut open = VecDeque::from([first]);
    let mut from = 0;
    while let Some(world) = open.pop_front() {
        for (number, step) in (0..).zip(world.steps(game)) {
            let mut after = world;
            let taken = after.take(step, game);
            if taken.is_ok() && !seen.insert(fingerprint(&after)) {
                continue;
            }
            match taken.and_then(|()| after.judge_future(game)) {
                Ok(()) => {
                    reached.push((from, number));
                    open.push_back(after);
                }
                Err(rule) if wanted.is_none_or(|wanted| wanted == rule) => {
                    let found = Some((rule, format!("{:?}", path(game, &reached, (from, number)))));
                    return Report { name: setting.name, states: seen.len(), found };
                }
                Err(_) => {}
            }
        }
        from += 1;
    }
    Report { name: setting.name, states: seen.len(), found: None }
}

fn path(game: Game, reached: &[(u32, u8)], last: (u32, u8)) -> Vec<Step> {
    let before = |&(from, _): &(u32, u8)| (from > 0).then(|| reached[from as usize]);
    let backwards: Vec<_> = std::iter::successors(Some(last), before).collect();
    let mut world = World::new(game);
    let again = |&(_, number): &(u32, u8)| {
        let step = world.steps(game)[usize::from(number)];
        // The last step breaks the rule, which is known.
        let _ = world.take(step, game);
        step
    };
    backwards.iter().rev().map(again).collect()
}
