//! The public API. `lib.rs` gives each item its public path.

#[cfg(not(target_family = "wasm"))]
pub(crate) mod acquire;
#[cfg(not(target_family = "wasm"))]
mod adoption;
#[cfg(not(target_family = "wasm"))]
pub mod blocking;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod client;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod description;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod election;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod every;
pub mod fenced;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod fenced_file;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod group;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod lease;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod lease_set;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod leases;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod listing;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod lock;
#[cfg(not(target_family = "wasm"))]
pub mod measurements;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod once;
#[cfg(all(feature = "redis", not(target_family = "wasm")))]
pub(crate) mod redis_clients;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod several;
#[cfg(not(target_family = "wasm"))]
mod span;
#[cfg(not(target_family = "wasm"))]
pub(crate) mod transaction;
