//! What only fencelock's own bindings and tests call. It is hidden from the documentation.

#[cfg(not(target_family = "wasm"))]
pub mod completion;
#[cfg(not(target_family = "wasm"))]
mod drop_in;
#[cfg(feature = "model")]
pub mod model;
