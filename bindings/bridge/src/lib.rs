//! The common part of the bindings for C, Python and Node:
//!
//! - a queue of events and log records. The engine's threads fill it, and a thread of the language
//!   reads it, so the engine never enters an interpreter.
//! - a queue of outcomes for an event loop.
//! - the allocator of Python's and Node's modules.

mod allocator;
mod completions;
mod inbox;
pub mod log;
mod outcomes;
mod queue;
mod sync;

pub use completions::{Completions, Sender};
pub use fencelock::PerProcess;
pub use outcomes::{Numbered, Outcome};
pub use queue::{Event, Queue, Record, queue};
