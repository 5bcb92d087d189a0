//! Commands that Redis runs only for a lock's holder, sent by the program's own Redis client.
//!
//! A process can pause between checking its lease and writing. Here, one script checks the fencing
//! token and runs the commands, so a late holder changes nothing. There are two modes:
//!
//! | mode | for | the commands run if |
//! |---|---|---|
//! | default | data on the lock's server; in a cluster, in its slot | the lease holds right then |
//! | with a mark | data in any Redis, locks on any backend | no greater token has used the mark |
//!
//! With the feature `redis`, `Fenced::run` sends the script by a connection of that crate. For
//! another client, send [`Fenced::script_call`] by `EVALSHA` with [`sha1`], or by `EVAL` with
//! [`SOURCE`], and pass the reply to [`Fenced::check_status`]. Never repeat a call whose reply was
//! lost: its commands may have run.

#[cfg(not(target_family = "wasm"))]
mod handle;
#[cfg(all(feature = "redis", not(target_family = "wasm")))]
mod redis_crate;

#[cfg(not(target_family = "wasm"))]
pub use self::handle::Fenced;
#[cfg(all(feature = "redis", not(target_family = "wasm")))]
pub use self::redis_crate::RunError;
pub use crate::protocol::redis::fenced::{SOURCE, ScriptCall, sha1};
#[doc(hidden)]
pub use crate::protocol::redis::{
    fenced::{check_status, script_call},
    fenced_set::set_script_call,
};
