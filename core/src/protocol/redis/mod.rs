//! Redis and Valkey (`protocol/redis/README.md`).
//!
//! `protocol` builds the commands, and `replies` parses the replies. `connection` is one
//! connection, and `client` is the [`Protocol`](super::Protocol) over all connections.

pub(crate) mod call;
pub(crate) mod client;
mod command;
mod command_keys;
pub(crate) mod connection;
mod correlation;
pub(crate) mod errors;
pub(crate) mod eviction;
pub(crate) mod fenced;
pub(crate) mod fenced_set;
mod guard;
pub(crate) mod inspection;
mod login;
pub(crate) mod protocol;
mod redis_cli;
mod renewal;
mod replication;
pub(crate) mod replies;
mod request;
pub(crate) mod resp;
pub(crate) mod scripts;
mod sentinel;
mod server_info;
pub(crate) mod slots;
pub(crate) mod watermark;
