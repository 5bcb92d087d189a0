//! The scenarios. `README.md` says how to choose among them, and how to add one.
#![expect(
    clippy::panic,
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a scenario fails by panicking"
)]

mod bad_input;
mod cast;
mod connections;
mod cost;
mod credentials;
mod embedded;
mod exclusion;
mod faults;
mod fenced;
mod following;
mod foreign;
mod kubernetes;
mod leases;
mod lingering;
mod listing;
mod logs;
mod loss;
mod measured;
mod networks;
mod outages;
mod passing;
mod periodic;
mod postgres;
mod processes;
mod recipes;
mod scopes;
mod secrets;
mod servers;
mod sets;
mod sharing;
mod threads;
mod time;
mod waiting;
mod wire;
mod zookeeper;

use std::process::ExitCode;

use fencelock_conformance::backend::Backend;
use fencelock_conformance::runner::{self, Scenario};
use fencelock_conformance::wine;

/// Returns `count` in `make test`, and `longer` in `make test-all` (`FENCELOCK_LONG=1`).
fn scaled(count: u64, longer: u64) -> u64 {
    if runner::is_long() { longer } else { count }
}

fn main() -> ExitCode {
    // A Lease has one holder, and does not linger.
    let [sharing, lingering] = [sharing::ALL, lingering::ALL].map(|scenarios| {
        scenarios.iter().map(|scenario| scenario.not_on(Backend::Kubernetes)).collect::<Vec<_>>()
    });
    let in_pooled_processes = [
        exclusion::ALL,
        waiting::ALL,
        leases::ALL,
        loss::ALL,
        bad_input::ALL,
        foreign::ALL,
        recipes::ALL,
        sets::ALL,
        periodic::ALL,
        &sharing,
        &lingering,
        listing::ALL,
        fenced::ALL,
        passing::ALL,
        cost::ALL,
        wire::ALL,
        outages::ALL,
        networks::ALL,
        faults::ALL,
        connections::ALL,
    ];
    let in_new_processes = [
        scopes::ALL,
        processes::ALL,
        threads::ALL,
        secrets::ALL,
        embedded::ALL,
        zookeeper::ALL,
        postgres::ALL,
        kubernetes::ALL,
        servers::ALL,
        measured::ALL,
        credentials::ALL,
        following::ALL,
        logs::ALL,
    ];
    let mut scenarios: Vec<_> =
        in_pooled_processes.concat().into_iter().map(Scenario::with_pooled_drivers).collect();
    scenarios.extend(in_new_processes.concat());
    let languages = if wine::is_enabled() { wine::LANGUAGES } else { cast::LANGUAGES };
    runner::main(&scenarios, exclusion::JOINT, languages)
}
