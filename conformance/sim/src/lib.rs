//! A deterministic simulator. It runs several shipped clients against simulated servers, a network
//! and clocks, in one thread, so that a seed repeats a run exactly.
//!
//! A seed makes a [`Plan`]: a backend, features and faults. [`run`] carries the plan out and checks
//! the guarantees, and [`shrink`] reduces a failing plan to the faults that matter.
#![expect(clippy::panic, reason = "a fake server stops at a request that it doesn't implement")]

mod caller;
mod caller_kinds;
mod defect;
pub mod deployment;
mod direct;
pub mod disturbance;
mod epilogue;
pub mod extras;
mod faults;
mod history;
mod host;
pub mod io;
pub mod kubernetes;
pub mod network;
mod outages;
pub mod passwords;
mod pile_up;
mod plan;
pub mod postgres;
pub mod redis;
pub mod rng;
mod rules;
mod search;
mod secrets;
mod tally;
mod timeline;
mod timers;
mod violation;
mod workload;
mod world;
pub mod zookeeper;

pub use defect::Defect;
pub use direct::Direct;
pub use host::FUNCTIONS;
pub use pile_up::Overload;
pub use plan::{BACKENDS, Backend, Fault, Feature, Load, Plan};
pub use search::{Failure, Search, shrink};
pub use tally::Tally;
pub use violation::{Rule, Violation};
pub use world::{Outcome, check_early_ends, run, run_with_timeline};

/// A duration of this many milliseconds.
pub const fn ms(count: u64) -> std::time::Duration {
    std::time::Duration::from_millis(count)
}
