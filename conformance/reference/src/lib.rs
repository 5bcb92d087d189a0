//! Reference implementations for testing fencelock's backends: a small fake Redis that runs the
//! shipped scripts ([`keyspace`], [`lua`]), and the lock's state machine in plain Rust
//! ([`oracle`]). It also names the bugs that tests plant in the client ([`planted`]).
#![expect(
    clippy::panic,
    reason = "what is compared with it can't be judged by a fake that guesses: it stops instead"
)]

mod commands;
pub mod compare;
pub mod embedded;
pub mod keyspace;
pub mod locks;
pub mod lua;
pub mod oracle;
pub mod planted;
pub mod scripted;
pub mod sets;
pub mod sharing;

pub use embedded::Embedded;
pub use keyspace::{Bytes, Connection, Data, Entry, Keyspace, Published};
pub use locks::LockBackend;
pub use lua::Scripts;
pub use oracle::Oracle;
pub use scripted::{FakeServer, Scripted, Server};
