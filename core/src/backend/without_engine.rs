//! The parts of the backends that make decisions: all of them that `portable` needs, where there is
//! no engine.

pub(crate) mod poll_times;
#[path = "redis/without_engine.rs"]
pub(crate) mod redis;
pub(crate) mod release;
pub(crate) mod times;
mod types;
pub(crate) mod withdrawal;

pub use self::types::{
    Answer, Claim, Granted, Holder, Inspection, Obstacle, Released, Scope, Signal,
};
pub(crate) use self::types::{
    Change, ENGINE, ExpiryRequest, Fixed, Replicated, Turn, not_understood, other_kind, queue_full,
};
pub use crate::base::mode::Mode;
