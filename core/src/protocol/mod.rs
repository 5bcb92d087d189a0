//! The backends, as state machines without sockets, threads or a clock. All of this builds for
//! WebAssembly.
//!
//! A backend only responds to [`Request`]s and sends [`Signal`]s. The layers above decide which
//! callers wait, and when a lease ends.

pub(crate) mod factory;
#[cfg(feature = "kubernetes")]
pub(crate) mod kubernetes;
pub(crate) mod lane;
#[cfg(any(feature = "memory", not(target_family = "wasm")))]
pub(crate) mod ledger;
#[cfg(any(feature = "memory", not(target_family = "wasm")))]
pub(crate) mod memory;
pub(crate) mod poll_times;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
pub(crate) mod redis;
pub(crate) mod release;
mod request;
mod restorable;
mod restore_log;
mod seam;
#[cfg(any(
    feature = "kubernetes",
    feature = "postgres",
    feature = "zookeeper",
    not(target_family = "wasm")
))]
pub(crate) mod tasks;
pub(crate) mod times;
mod types;
mod waiter;
pub(crate) mod withdrawal;
#[cfg(any(feature = "zookeeper", not(target_family = "wasm")))]
pub(crate) mod zookeeper;

pub(crate) use self::request::{NameFilter, Request, Response, release_outcome, why};
pub(crate) use self::restorable::Restorable;
pub use self::seam::{Address, Handshake};
pub(crate) use self::seam::{
    Capabilities, Database, Dial, Endpoints, Event, Failure, Input, Protocol, RequestId,
    Restorables, ServerStatus,
};
#[cfg(any(
    feature = "kubernetes",
    feature = "memory",
    feature = "zookeeper",
    not(target_family = "wasm")
))]
use self::types::no_sets;
pub use self::types::{Answer, Claim, Granted, Obstacle, Released, Scope, Signal};
pub(crate) use self::types::{
    Change, ENGINE, ExpiryRequest, FenceRefresh, Fixed, Limit, Replicated, SetAnswer, SignalSink,
    mode_conflict, pause_error, queue_full, unparsable_reply,
};
pub(crate) use self::waiter::WAITERS_SHOWN;
pub use self::waiter::Waiter;
pub(crate) use crate::base::ids::ConnectionId;
pub use crate::base::inspection::{Holder, Inspection};
pub use crate::base::mode::Mode;
