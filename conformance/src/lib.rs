//! One set of scenarios for every language that fencelock speaks (`README.md` beside this crate).
//!
//! A *driver* is a small program in one language that carries out requests on its standard input
//! ([`line`]) through that language's own API. The runner starts any mix of drivers against
//! private servers or files, injects faults, and asserts once for all.
//!
//! A scenario cannot go on when a driver does not answer, so every failure here is a panic that
//! says what went wrong; the runner shows what the drivers said.

#[cfg(unix)]
pub mod backend;
#[cfg(unix)]
pub mod cast;
#[cfg(unix)]
mod coverage;
#[cfg(unix)]
pub mod driver;
#[cfg(unix)]
pub mod groups;
#[cfg(unix)]
pub mod history;
pub mod kit;
#[cfg(unix)]
pub mod lease;
pub mod line;
#[cfg(unix)]
pub mod meter;
#[cfg(unix)]
pub mod nodes;
#[cfg(unix)]
pub mod party;
#[cfg(unix)]
pub mod proxy;
#[cfg(unix)]
pub mod runner;
#[cfg(unix)]
mod scenario;
#[cfg(unix)]
mod selection;
#[cfg(unix)]
mod spares;
#[cfg(unix)]
pub mod stage;
#[cfg(unix)]
pub mod stall;
#[cfg_attr(windows, path = "system_windows.rs")]
mod system;
#[cfg(unix)]
pub mod tables;
#[cfg(unix)]
pub mod wine;
