//! Repeats the fault behind a fixed bug, with many seeds. A single seed would stop reaching its bug
//! as soon as the client or the simulator changes.

use std::time::Duration;

use fencelock_sim::{Backend, Fault, Feature, Plan, run, shrink};
use fencelock_testserver::report::BROKEN_PROMISE;

/// Returns plans in which one fault lasts for `seconds`, and returns after each pause of 7 s.
pub(crate) fn plans(
    backend: &str,
    features: &[Feature],
    (name, seconds): (&'static str, u64),
) -> impl Iterator<Item = Plan> {
    (0..).map(move |seed: u64| {
        let starts = (0..60 / (seconds + 7)).map(|round| round * (seconds + 7) + 7);
        let faults = starts.map(|start| Fault {
            name,
            at: Duration::from_secs(start),
            length: Duration::from_secs(seconds),
            seed: seed * 60 + start,
        });
        Plan {
            clients: 4,
            is_crowded: false,
            features: features.to_vec(),
            faults: faults.collect(),
            ..Plan::new(seed, Some(Backend::named(backend).unwrap()))
        }
    })
}

pub(crate) fn assert_no_rule_is_broken(plans: impl Iterator<Item = Plan>) {
    for plan in plans {
        if let Some(violation) = run(&plan).violation {
            panic!("{BROKEN_PROMISE} {}", shrink(plan, violation));
        }
    }
}
