//! fencelock for Node: thin classes over the blocking API's completions. The idioms (promises,
//! signals, typed errors) are in `lib/`, in TypeScript, and the locks in the core.

#![expect(clippy::needless_pass_by_value, reason = "napi gives arguments by value")]
#![cfg_attr(test, allow(dead_code, reason = "napi exports no function in a test build"))]

mod client;
mod credentials;
mod error;
mod fenced;
mod fenced_file;
mod lease;
mod lease_set;
mod lock;
mod log;
mod measurements;
mod options;
mod port;
mod symbols;
mod uv;

fencelock_bridge::use_mimalloc!();
