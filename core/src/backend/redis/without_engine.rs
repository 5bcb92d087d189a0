//! The requests to a Redis and its answers, without a connection: for `portable`, where there is no
//! engine.

pub(crate) mod answers;
pub(crate) mod command;
pub(crate) mod eviction;
pub(crate) mod extension;
pub(crate) mod inspection;
pub(crate) mod introduction;
mod login;
pub(crate) mod mark;
pub(crate) mod protocol;
pub(crate) mod refusal;
pub(crate) mod replication;
pub(crate) mod request;
pub(crate) mod resp;
pub(crate) mod scripts;
pub(crate) mod sentinel {
    pub(crate) mod known;
}
pub(crate) mod slots;
pub(crate) mod wire;
