//! A breadth-first search of all paths up to a depth, which visits each state once.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::context::{Bug, Rule, RunContext, Tally, Violation};
use crate::drain::drain;
use crate::event::Event;
use crate::setting::Setting;
use crate::trace::{Story, story, with_bug};
use crate::world::World;

/// One in this many states is run to quiescence.
const DRAIN_ONE_IN: u64 = 64;

/// The result of a search.
#[derive(Clone, Debug)]
pub struct Report {
    /// The name of the setting.
    pub name: String,
    /// How many distinct states were visited.
    pub states: u64,
    /// How many steps between them were taken.
    pub transitions: u64,
    /// The length up to which every path was explored.
    pub depth: usize,
    /// The maximum number of faults on one path.
    pub budget: u8,
    /// How long the search took.
    pub time: Duration,
    /// The observed behaviours.
    pub tally: Tally,
    /// The path that breaks a rule, if there is one.
    pub found: Option<Story>,
}

/// Explores the reachable states level by level, until there are `enough`. `disabled_rule` disables a rule.
pub(crate) fn search(
    setting: &Arc<Setting>,
    bug: Option<Bug>,
    disabled_rule: Option<Rule>,
    enough: usize,
) -> Report {
    with_bug(bug, || {
        let mut search = Search {
            setting,
            bug,
            ctx: RunContext::new(setting, bug),
            seen: HashSet::new(),
            reached: vec![(0, 0)],
            transitions: 0,
        };
        search.ctx.disabled_rule = disabled_rule;
        search.run(enough)
    })
}

struct Search<'a> {
    setting: &'a Arc<Setting>,
    bug: Option<Bug>,
    ctx: RunContext,
    seen: HashSet<u64>,
    /// For each state: the index of its parent state, and of the step that first reached it.
    reached: Vec<(u32, u16)>,
    transitions: u64,
}

impl Search<'_> {
    fn run(mut self, enough: usize) -> Report {
        let began = Instant::now();
        let first = World::new(self.setting, &mut self.ctx);
        self.seen.insert(first.fingerprint());
        let mut level = vec![(first, 0_u32)];
        let (mut depth, mut found) = (0, None);
        while !level.is_empty() && found.is_none() && self.seen.len() < enough {
            depth += 1;
            let mut next = Vec::new();
            for (world, from) in std::mem::take(&mut level) {
                found = self.follow(&world, from, &mut next);
                if self.seen.len() >= enough {
                    // The search ends with this level, so don't keep the next, which is by far the largest.
                    next.clear();
                }
                if found.is_some() {
                    break;
                }
            }
            level = next;
        }
        Report {
            name: self.setting.name.to_owned(),
            states: self.seen.len() as u64,
            transitions: self.transitions,
            depth,
            budget: self.setting.budget,
            time: began.elapsed(),
            tally: self.ctx.tally,
            found,
        }
    }

    /// Takes every step from a state.
    fn follow(&mut self, world: &World, from: u32, next: &mut Vec<(World, u32)>) -> Option<Story> {
        for (step, event) in (0_u16..).zip(world.events()) {
            let mut after = world.clone();
            self.transitions += 1;
            if let Err(violation) = after.apply(event, &mut self.ctx) {
                return Some(self.build_trace(from, step, &[], violation));
            }
            let number = after.fingerprint();
            if !self.seen.insert(number) {
                continue;
            }
            let at = u32::try_from(self.reached.len()).unwrap_or(u32::MAX);
            self.reached.push((from, step));
            if number.is_multiple_of(DRAIN_ONE_IN) {
                let mut path = Vec::new();
                if let Err(violation) = drain(after.clone(), &mut self.ctx, &mut path) {
                    return Some(self.build_trace(from, step, &path, violation));
                }
            }
            next.push((after, at));
        }
        None
    }

    /// Builds the trace of a violation: the path to the state `from`, then `step`, then `behind`.
    fn build_trace(&self, from: u32, step: u16, behind: &[Event], end: Violation) -> Story {
        let mut steps = vec![step];
        let mut at = from;
        while at != 0 {
            let (before, step) = self.reached[at as usize];
            steps.push(step);
            at = before;
        }
        let mut ctx = RunContext::new(self.setting, self.bug);
        let mut world = World::new(self.setting, &mut ctx);
        let mut path: Vec<Event> = Vec::new();
        for step in steps.into_iter().rev() {
            let event = world.events()[usize::from(step)];
            path.push(event);
            // Ignore the violation here: `story` replays the path and reports it.
            let _ = world.apply(event, &mut ctx);
        }
        path.extend(behind);
        story(self.setting, self.bug, &path, Some(end), self.ctx.disabled_rule)
    }
}
