//! Runs a [`Client`](crate::client::Client) in a process. This layer has the sockets, the threads
//! and the wake-ups, and makes no decision about locks.
//!
//! A [`Session`] keeps the client behind one mutex. Each operation is a [`Call`], which is blocked
//! on, awaited or given a callback. `task.rs` serves the shared connections on the engine's thread,
//! and `thread.rs` and `event_loop.rs` serve the lanes. `store.rs` runs requests on the file store.

mod call;
mod connection;
mod credentials;
mod deferred;
mod event_loop;
#[cfg(test)]
mod fake;
pub(crate) mod kept;
mod lanes;
mod lease;
mod lease_set;
pub(crate) mod net;
mod session;
mod shared;
mod slot;
mod store;
mod target;
mod task;
#[cfg(test)]
mod tests;
mod thread;
mod wake_pipe;
#[cfg(all(test, unix))]
mod zookeeper_tests;

pub(crate) use self::call::{Call, Outcome};
pub use self::lease::ForgottenLease;
pub(crate) use self::lease::{LeaseHandle, Watch};
pub(crate) use self::lease_set::{LossCallback, SetHandle, SetWatch};
pub(crate) use self::session::Caller;
pub(crate) use self::shared::Shared;
