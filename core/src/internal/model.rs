//! Exposes internals to the model checker (`conformance/model`), the simulator
//! (`conformance/sim`) and the fuzzer (`fuzz/`): the shipped logic, without clock, randomness,
//! threads or sockets. This module needs the feature `model`, and is not public API.
//!
//! The model checker runs [`portable`](crate::portable), which makes the same decisions as every
//! other client. With the feature, that client is `Clone + Debug + Eq + Hash`, its tokens may be
//! numbers, and its callers may have lanes.
//!
//! # Redis commands
//! [`CommandBuilder`] makes a [`Call`] for each request. [`Call::parts`] returns (sha1, keys,
//! arguments), and [`scripts()`] returns the sources. [`read_acquire`], [`read_poll`],
//! [`read_release`] and [`read_extend`] parse the replies; [`Exchange::sent`] is the time *before*
//! the request was sent. [`unavailable`] returns the error of a broken connection.
//!
//! # The embedded store
//! [`ManualClockStore`] is a store whose clock a test sets. It responds with a [`ClaimStatus`].

pub use crate::base::clock::{Moment, valid_until};
use crate::base::detached::{Detached, Predecessor};
pub use crate::base::token::Token;
pub use crate::decisions::attempt::WaitLimit;
pub use crate::embedded::manual_clock::ManualClockStore;
pub use crate::protocol::ledger::{
    AcquireRequest, ClaimStatus, Grant, HolderRecord, QueuePosition,
};
pub use crate::protocol::redis::call::Call;
pub use crate::protocol::redis::protocol::{CommandBuilder, PushMode, channel};
pub use crate::protocol::redis::replies::{
    Exchange, read_acquire, read_extend, read_poll, read_release,
};
pub use crate::protocol::redis::watermark::WatermarkScope;
pub use crate::protocol::{Answer, Claim, Granted, Mode, Obstacle, Released, Scope, Signal};

pub use crate::protocol::redis::connection::{
    ConnectionState, Event as WireEvent, RequestId, Times, Undo, UnusableReason,
};
pub use crate::protocol::redis::resp::{Decoder, Garbled, Received, Reply, ServerError, decode};

/// Returns a well-formed text to adopt, for a lease of this lock that has never existed.
pub fn detached_text(prefix: &str, name: &str) -> String {
    let lease = Predecessor { token: Token::from_bits(0), fence: 1 };
    Detached { lease, prefix: prefix.to_owned(), name: name.to_owned() }.to_text()
}

/// Returns the slot of a key in a Redis cluster.
pub fn slot_of(key: &str) -> usize {
    crate::protocol::redis::slots::slot_of(key)
}

/// The `ZooKeeper` connection, for the fuzzer and for tests that examine a lock's nodes directly.
pub mod zookeeper {
    pub use crate::protocol::zookeeper::connection::{
        ConnectionState, Event, Garbled, Outstanding, Ticket,
    };
    pub use crate::protocol::zookeeper::protocol::{
        Acl, Code, NewNode, NodeKind, Reply, Request, Stat,
    };
}

/// The checks of a server's certificates, for the fuzzer.
#[cfg(feature = "postgres")]
pub mod tls {
    pub use crate::native::net::tls::offline::Verification;
}

/// The decoder of PostgreSQL's messages, for the fuzzer.
#[cfg(feature = "postgres")]
pub mod postgres {
    pub use crate::protocol::postgres::wire::{Garbled, Message, Row, ServerError, decode};
}

use crate::base::error::{Error, Result};
use crate::protocol::redis::scripts;

/// A script as it is sent to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Script {
    /// The file name without `.lua`.
    pub name: &'static str,
    /// The source, with the shared functions spliced in.
    pub source: &'static str,
    /// The hash of `source`, which [`Call::parts`] returns.
    pub sha1: &'static str,
    /// The source as clients send it, with the wrapper that appends the correlation id.
    pub sent: &'static str,
    /// The hash of `sent`.
    pub sent_sha1: &'static str,
    /// The source as clients send it to a server that may evict keys.
    pub guarded: &'static str,
    /// The hash of `guarded`.
    pub guarded_sha1: &'static str,
    /// Whether the correlation id is the call's last argument. Otherwise it is the first.
    pub is_numbered: bool,
}

/// Returns the scripts that the model checker runs.
pub fn scripts() -> [Script; 22] {
    [
        ("acquire", scripts::acquire()),
        ("acquire_shared", scripts::acquire_shared()),
        ("acquire_fixed", scripts::acquire_fixed()),
        ("acquire_set", scripts::acquire_set()),
        ("acquire_shared_set", scripts::acquire_shared_set()),
        ("expire", scripts::expire()),
        ("expire_set", scripts::expire_set()),
        ("admit", scripts::admit()),
        ("poll", scripts::poll()),
        ("release", scripts::release()),
        ("release_set", scripts::release_set()),
        ("release_shared", scripts::release_shared()),
        ("release_shared_set", scripts::release_shared_set()),
        ("force_release", scripts::force_release()),
        ("cancel", scripts::cancel()),
        ("extend", scripts::extend()),
        ("extend_shared", scripts::extend_shared()),
        ("extend_key", scripts::extend_key()),
        ("release_key", scripts::release_key()),
        ("refresh_fence", scripts::refresh_fence()),
        ("inspect", scripts::inspect()),
        ("adopt", scripts::adopt()),
    ]
    .map(|(name, script)| Script {
        name,
        source: &script.plain.source,
        sha1: &script.plain.sha1,
        sent: &script.marked.source,
        sent_sha1: &script.marked.sha1,
        guarded: &script.guarded().source,
        guarded_sha1: &script.guarded().sha1,
        is_numbered: script.is_numbered,
    })
}

/// Returns the source of the script that a server has once its first recovery pause is over.
pub fn pause_script() -> &'static str {
    include_str!("../protocol/redis/lua/pause.lua")
}

/// Returns the error for a request on a broken connection. `sent` is true if the server may have
/// executed the request.
pub fn unavailable(sent: bool) -> Error {
    let error = Error::unavailable("the connection broke");
    if sent { error.maybe_done() } else { error }
}

/// Converts a server's reply into a `Result`.
///
/// # Errors
///
/// If the reply is an error.
pub fn received(reply: Reply) -> Result<Reply> {
    reply.into_result()
}

/// The private parsers of untrusted input, for the fuzzer (`fuzz/`).
pub mod parse {
    use crate::base::error::Result;
    use crate::base::options;
    use crate::base::url::{self, Url};
    use crate::protocol::Inspection;
    use crate::protocol::redis::inspection;
    use crate::protocol::redis::resp::Reply;

    /// Parses a URL, and returns its `Display` and `Debug` output: all that errors and logs can
    /// show.
    ///
    /// # Errors
    ///
    /// If the URL is invalid.
    pub fn read_url(text: &str) -> Result<String> {
        Ok(match url::parse(text)? {
            Url::Redis(url) => format!("{url} {url:?}"),
            Url::Embedded(url) => format!("{url} {url:?}"),
            Url::ZooKeeper(url) => format!("{url} {url:?}"),
            Url::Postgres(url) => format!("{url} {url:?}"),
            #[cfg(feature = "kubernetes")]
            Url::Kubernetes(url) => format!("{url} {url:?}"),
        })
    }

    /// Checks that a lock may have this name.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` if the name is invalid.
    pub fn check_name(prefix: &str, name: &str) -> Result<()> {
        options::check_name(prefix, name)
    }

    /// Parses the reply of the `inspect` script.
    ///
    /// # Errors
    ///
    /// `Backend` for a reply that can't be parsed.
    pub fn read_inspect(name: &str, reply: &Reply) -> Result<Inspection> {
        inspection::read_inspect(name, reply)
    }
}
