//! Repeats the fault behind a fixed bug, with many seeds. A single seed would stop reaching its bug
//! as soon as the client or the simulator changes.

use std::time::Duration;

use fencelock_sim::{Backend, Fault, Feature, Plan, run, shrink};
use fencelock_testserver::report::BROKEN_PROMISE;

/// Returns plans that repeat these faults after each pause of 7 s. The faults follow each other at
/// once, and each lasts for its number of seconds.
pub(crate) fn plans(
    backend: &str,
    features: &[Feature],
    round: &[(&'static str, u64)],
) -> impl Iterator<Item = Plan> {
    (0..).map(move |seed: u64| {
        let length: u64 = round.iter().map(|(_, seconds)| seconds).sum();
        let (mut faults, mut start) = (Vec::new(), 7);
        while start + length <= 60 {
            for &(name, seconds) in round {
                let (at, length) = (Duration::from_secs(start), Duration::from_secs(seconds));
                faults.push(Fault { name, at, length, seed: seed * 60 + start });
                start += seconds;
            }
            start += 7;
        }
        Plan {
            clients: 4,
            has_long_queue: false,
            features: features.to_vec(),
            faults,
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

/// The leader is cut off just before the sessions of the unreachable clients run out. It tells them
/// that their sessions have expired, but the next leader still has those.
#[test]
fn an_expiry_that_zookeeper_has_not_committed_leaves_no_node() {
    let round = &[("cut-after-request", 9), ("cut-leader", 7)];
    let plans = plans("zookeeper", &[Feature::LongHolds, Feature::Election], round);
    assert_no_rule_is_broken(plans.take(8));
}
