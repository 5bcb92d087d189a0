//! One set of scenarios for every language that fencelock supports. See this crate's `README.md`.
//!
//! A *driver* is a small program in one language that executes requests from its standard input
//! ([`line`]) through that language's own API. The runner starts any mix of drivers against
//! private servers or files, injects faults, and makes the same assertions for all of them.
//!
//! A scenario can't continue when a driver does not respond, so every failure here is a panic. The
//! runner prints its message together with the drivers' output.

#[cfg(unix)]
pub mod backend;
#[cfg(unix)]
pub mod cast;
#[cfg(unix)]
pub mod driver;
#[cfg(unix)]
mod driver_pool;
pub mod fenced_operations;
#[cfg(unix)]
pub mod history;
#[cfg(unix)]
pub mod kubernetes;
#[cfg(unix)]
pub mod lease;
pub mod line;
#[cfg(unix)]
pub mod meter;
#[cfg(unix)]
pub mod party;
#[cfg(unix)]
pub mod postgres;
#[cfg(unix)]
pub mod proxy;
#[cfg(unix)]
pub mod redis_group;
#[cfg(unix)]
pub mod runner;
#[cfg(unix)]
mod scenario;
#[cfg(unix)]
mod selection;
#[cfg(unix)]
pub mod set_scope;
#[cfg(unix)]
pub mod stage;
#[cfg(unix)]
pub mod stall;
pub mod support;
#[cfg_attr(windows, path = "system_windows.rs")]
mod system;
#[cfg(unix)]
pub mod wine;
#[cfg(unix)]
pub mod zookeeper;
