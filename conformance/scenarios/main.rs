//! The scenarios. `cargo test -p fencelock-conformance` runs them all. Filter them by a part of
//! their name: `cargo test -p fencelock-conformance --test scenarios -- fifo`.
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
mod loss;
mod measured;
mod networks;
mod outages;
mod passing;
mod postgres;
mod processes;
mod recipes;
mod scopes;
mod secrets;
mod servers;
mod sharing;
mod system_calls;
mod threads;
mod waiting;
mod wire;
mod zookeeper;

use std::process::ExitCode;
use std::time::Duration;

use fencelock_conformance::backend::Backend;
use fencelock_conformance::runner::{self, Scenario};
use fencelock_conformance::wine;

/// The tolerance for something that should be immediate. It is generous, for machines that stall
/// for a second. In every scenario, the wrong behaviour takes far longer.
const SLACK: Duration = Duration::from_secs(4);

/// A TTL so long that no lease expires during a scenario, in ms.
const MINUTES: u64 = 300_000;

/// Returns the time between two readings of the boot clock, which are in ns.
fn elapsed_between(earlier: u64, later: u64) -> Duration {
    Duration::from_nanos(later.saturating_sub(earlier))
}

/// Returns `count` in `make test`, and `longer` in `make test-all` (`FENCELOCK_LONG=1`).
fn scaled(count: u64, longer: u64) -> u64 {
    if runner::is_long() { longer } else { count }
}

const fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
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
        &sharing,
        &lingering,
        listing::ALL,
        fenced::ALL,
    ];
    let in_new_processes = [
        scopes::ALL,
        processes::ALL,
        connections::ALL,
        faults::ALL,
        networks::ALL,
        outages::ALL,
        threads::ALL,
        wire::ALL,
        cost::ALL,
        system_calls::ALL,
        secrets::ALL,
        embedded::ALL,
        zookeeper::ALL,
        postgres::ALL,
        kubernetes::ALL,
        servers::ALL,
        measured::ALL,
        passing::ALL,
        credentials::ALL,
        following::ALL,
    ];
    let mut scenarios: Vec<_> =
        in_pooled_processes.concat().into_iter().map(Scenario::with_pooled_drivers).collect();
    scenarios.extend(in_new_processes.concat());
    let languages = if wine::is_enabled() { wine::LANGUAGES } else { cast::LANGUAGES };
    runner::main(&scenarios, languages)
}
