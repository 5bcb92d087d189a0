//! Random paths, far longer than a search can go, each run to quiescence.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;

use crate::context::RunContext;
use crate::drain::drain;
use crate::event::Event;
use crate::search::Report;
use crate::setting::Setting;
use crate::trace::story;
use crate::world::World;

/// The number of random steps in a path, before it is drained.
const STEPS: usize = 150;

/// A seeded random number generator.
struct Rng(u64);

impl Rng {
    /// Returns a number below `bound`, by Splitmix64.
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        usize::try_from((mixed ^ (mixed >> 31)) >> 33).unwrap_or(0) % bound.max(1)
    }
}

/// Walks `paths` random paths, with consecutive seeds that start at `seed`.
pub(crate) fn walk(setting: &Arc<Setting>, seed: u64, paths: u64) -> Report {
    let began = Instant::now();
    let mut ctx = RunContext::new(setting, None);
    let mut states = HashSet::new();
    let (mut transitions, mut longest, mut found) = (0, 0, None);
    let mut walked = seed;
    for own in (0..paths).map(|path| seed.wrapping_add(path)) {
        walked = own;
        let mut rng = Rng(own);
        let mut world = World::new(setting, &mut ctx);
        let mut path: Vec<Event> = Vec::new();
        let mut outcome = Ok(());
        while path.len() < STEPS && outcome.is_ok() {
            let events = world.events();
            let trouble = rng.below(8) == 0;
            let mut fitting: Vec<Event> =
                events.iter().copied().filter(|event| event.costs_budget() == trouble).collect();
            if fitting.is_empty() {
                fitting = events;
            }
            if fitting.is_empty() {
                break;
            }
            let event = fitting[rng.below(fitting.len())];
            path.push(event);
            outcome = world.apply(event, &mut ctx);
            states.insert(world.fingerprint());
            transitions += 1;
        }
        longest = longest.max(path.len());
        let outcome = outcome.and_then(|()| drain(world, &mut ctx, &mut path));
        if let Err(violation) = outcome {
            found = Some(story(setting, None, &path, Some(violation), None));
            break;
        }
    }
    Report {
        name: format!("{}, seeds {seed} to {walked}", setting.name),
        states: states.len() as u64,
        transitions,
        depth: longest,
        budget: setting.budget,
        time: began.elapsed(),
        tally: ctx.tally,
        found,
    }
}
