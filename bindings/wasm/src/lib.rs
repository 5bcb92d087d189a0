//! fencelock as a WebAssembly module: a client without sockets and without a clock. `README.md` describes the
//! interface.
//!
//! `exports.rs` has the functions that the host calls, `host.rs` those that the module imports, and
//! `instance.rs` the state of an instance.

#![cfg(target_family = "wasm")]

#[cfg(feature = "all-backends")]
mod environment;
mod exports;
mod fenced;
mod host;
mod hosted;
mod input;
mod instance;
mod log;
mod records;
mod time;
