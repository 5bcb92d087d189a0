//! Runs many seeds, and reduces a failure to its cause.

use std::fmt;

use crate::plan::{Backend, Feature, Load, Plan};
use crate::tally::Tally;
use crate::timeline::excerpt;
use crate::violation::{Rule, Violation};
use crate::world::{run, run_with_timeline};

/// How many lines of the timeline a failure shows about its lock, and how many others.
const EXCERPT_LINES: usize = 35;

/// Runs seeds one after another.
#[derive(Clone, Debug)]
pub struct Search {
    /// The seed of the next run.
    pub seed: u64,
    /// What is added to the seed after each run.
    pub step: u64,
    /// The backend of all runs; with `None`, each seed chooses one.
    pub backend: Option<Backend>,
    /// Whether to skip the seeds without [extras](crate::extras).
    pub needs_extras: bool,
    /// A feature without which a seed is skipped.
    pub needed_feature: Option<Feature>,
    /// The load of all runs.
    pub load: Load,
    /// The number of runs so far.
    pub runs: u64,
    /// The number of leases in those runs.
    pub leases: u64,
    /// How often the rules about jobs have applied in those runs.
    pub tally: Tally,
}

impl Search {
    /// Starts a search with consecutive seeds.
    pub fn new(seed: u64, backend: Option<Backend>) -> Self {
        Self {
            seed,
            step: 1,
            backend,
            needs_extras: false,
            needed_feature: None,
            load: Load::Usual,
            runs: 0,
            leases: 0,
            tally: Tally::default(),
        }
    }

    /// Runs seeds until one breaks a rule, for as long as `continues` returns true.
    pub fn next_failure(&mut self, continues: impl Fn(&Self) -> bool) -> Option<(Plan, Violation)> {
        while continues(self) {
            let plan = Plan::new(self.seed, self.backend).under(self.load);
            self.seed = self.seed.wrapping_add(self.step);
            if self.needs_extras && !plan.has_extras()
                || self.needed_feature.is_some_and(|feature| !plan.has(feature))
            {
                continue;
            }
            let outcome = run(&plan);
            self.runs += 1;
            self.leases += outcome.leases;
            self.tally.add(&outcome.tally);
            if let Some(violation) = outcome.violation {
                return Some((plan, violation));
            }
        }
        None
    }
}

/// A failing plan after shrinking, with its timeline.
#[derive(Debug)]
pub struct Failure {
    /// The smallest plan found that breaks the same rule.
    pub plan: Plan,
    /// How that plan breaks the rule.
    pub violation: Violation,
    /// A line for each event of its run.
    pub timeline: Vec<String>,
}

/// Removes faults, features and clients from a failing plan, for as long as it breaks the same rule.
pub fn shrink(mut plan: Plan, violation: Violation) -> Failure {
    while let Some(smaller) = smaller_plans(&plan).find(|plan| breaks(plan, violation.rule)) {
        plan = smaller;
    }
    let outcome = run_with_timeline(&plan);
    Failure { plan, violation: outcome.violation.unwrap_or(violation), timeline: outcome.timeline }
}

fn breaks(plan: &Plan, rule: Rule) -> bool {
    run(plan).violation.is_some_and(|violation| violation.rule == rule)
}

fn smaller_plans(plan: &Plan) -> impl Iterator<Item = Plan> + use<> {
    let changed = |change: &dyn Fn(&mut Plan)| {
        let mut smaller = plan.clone();
        change(&mut smaller);
        smaller
    };
    let mut plans = Vec::new();
    for at in (0..plan.faults.len()).rev() {
        plans.push(changed(&|plan| _ = plan.faults.remove(at)));
    }
    for at in 0..plan.features.len() {
        plans.push(changed(&|plan| _ = plan.features.remove(at)));
    }
    plans.extend((plan.clients > 1).then(|| changed(&|plan| plan.clients -= 1)));
    plans.into_iter()
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n", self.plan)?;
        for line in excerpt(&self.timeline, self.violation.lock.as_deref(), EXCERPT_LINES) {
            writeln!(f, "{line}")?;
        }
        let Plan { seed, backend, .. } = &self.plan;
        write!(
            f,
            "\n{}\nto run it again: make sim SEED={seed} BACKEND={}",
            self.violation, backend.name
        )
    }
}
