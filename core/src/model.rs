//! What the model checker (`conformance/model`) and the fuzzer (`fuzz/`) use beside the client without I/O: the logic as
//! shipped, without clock, randomness, threads and connections. Only with the feature `model`, and no public API.
//!
//! The model checker plays [`portable`](crate::portable), whose every decision is that of all clients. With the feature it
//! is `Clone + Debug + Eq + Hash`, its tokens may be numbers, and its callers may have connections of their own.
//!
//! # On the wire
//! [`Speaker`] makes a [`Call`] of each request; [`Call::parts`] is (sha1, keys, arguments), and
//! [`scripts()`] are the texts. A reply is read by `read_acquire(&claim, exchange, &value)`,
//! [`read_poll`], [`read_release`] or [`read_extend`]; [`Exchange::sent`] is the time *before* the
//! request was sent. [`unavailable`] is the answer that a broken connection leaves.
//!
//! # The embedded store
//! [`ManualClockStore`] is one whose clock a test sets; [`ClaimStatus`] is what it answers.
//!
//! # Planted bugs
//! [`with_planted_bug`] calls something with a [`PlantedBug`] in the client's logic.

pub use crate::backend::embedded::ledger::{
    AcquireRequest, ClaimStatus, Grant, HolderRecord, QueuePosition,
};
pub use crate::backend::embedded::manual_clock::ManualClockStore;
pub use crate::backend::redis::answers::{
    Exchange, read_acquire, read_extend, read_poll, read_release,
};
pub use crate::backend::redis::protocol::{Call, PushMode, Speaker, channel};
pub use crate::backend::{Answer, Claim, Granted, Mode, Obstacle, Released, Scope, Signal};
pub use crate::base::clock::{Moment, valid_until};
pub use crate::base::planted_bug::{PlantedBug, with_planted_bug};
pub use crate::base::token::Token;
pub use crate::decisions::attempt::Patience;

pub use crate::backend::redis::resp::{Decoder, Garbled, Received, Reply, ServerError, decode};
pub use crate::backend::redis::wire::{Doubt, Event as WireEvent, RequestId, Times, Undo, Wire};

/// A connection to `ZooKeeper`, for the fuzzer and for tests that look at locks there from outside.
pub mod zookeeper {
    pub use crate::backend::zookeeper::protocol::{Code, NodeKind, Others, Reply, Request, Stat};
    pub use crate::backend::zookeeper::wire::{Event, Garbled, Outstanding, Ticket, Wire};
}

/// The messages of a PostgreSQL, for the fuzzer.
#[cfg(feature = "postgres")]
pub mod postgres {
    pub use crate::backend::postgres::wire::{Garbled, Message, Row, ServerError, decode};
}

use crate::backend::redis::scripts;
use crate::base::error::{Error, Result};

/// A script as it is sent to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Script {
    /// As its file is called, less `.lua`.
    pub name: &'static str,
    /// Its text, the shared functions put in.
    pub source: &'static str,
    /// The hash by which a [`Call`] names it.
    pub sha1: &'static str,
    /// Its text as clients send it, with what marks its answers.
    pub sent: &'static str,
    /// The hash of that.
    pub sent_sha1: &'static str,
    /// Whether the mark is the call's last argument, and not its first.
    pub is_numbered: bool,
}

/// Every script.
pub fn scripts() -> [Script; 16] {
    [
        ("acquire", scripts::acquire()),
        ("acquire_shared", scripts::acquire_shared()),
        ("acquire_fixed", scripts::acquire_fixed()),
        ("expire", scripts::expire()),
        ("admit", scripts::admit()),
        ("poll", scripts::poll()),
        ("release", scripts::release()),
        ("release_shared", scripts::release_shared()),
        ("force_release", scripts::force_release()),
        ("cancel", scripts::cancel()),
        ("extend", scripts::extend()),
        ("extend_shared", scripts::extend_shared()),
        ("extend_key", scripts::extend_key()),
        ("release_key", scripts::release_key()),
        ("turn", scripts::turn()),
        ("inspect", scripts::inspect()),
    ]
    .map(|(name, script)| Script {
        name,
        source: &script.plain.source,
        sha1: &script.plain.sha1,
        sent: &script.marked.source,
        sent_sha1: &script.marked.sha1,
        is_numbered: script.is_numbered,
    })
}

/// The error of a request that a broken connection left without an answer; `sent` if the server
/// may have carried it out.
pub fn unavailable(sent: bool) -> Error {
    let error = Error::unavailable("the connection broke");
    if sent { error.maybe_done() } else { error }
}

/// What a server's reply is, the error that it may be told apart.
///
/// # Errors
///
/// That error.
pub fn received(reply: Reply) -> Result<Reply> {
    reply.into_result()
}

/// What the fuzzer (`fuzz/`) feeds and can't reach otherwise: the readers of what others wrote.
pub mod parse {
    use crate::backend::Inspection;
    use crate::backend::redis::inspection;
    use crate::backend::redis::resp::Reply;
    use crate::base::error::Result;
    use crate::base::options;
    use crate::base::url::{self, Url};

    /// Reads a URL; gives all that is ever shown of it, for people and in logs.
    ///
    /// # Errors
    ///
    /// As connecting.
    pub fn read_url(text: &str) -> Result<String> {
        Ok(match url::parse(text)? {
            Url::Redis(url) => format!("{url} {url:?}"),
            Url::Embedded(url) => format!("{url} {url:?}"),
            Url::ZooKeeper(url) => format!("{url} {url:?}"),
            Url::Postgres(url) => format!("{url} {url:?}"),
        })
    }

    /// Whether a lock may have this name.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` if not.
    pub fn check_name(prefix: &str, name: &str) -> Result<()> {
        options::check_name(prefix, name)
    }

    /// The answer to an inspection.
    ///
    /// # Errors
    ///
    /// `Backend` for an answer that is none.
    pub fn read_inspect(name: &str, reply: &Reply) -> Result<Inspection> {
        inspection::read_inspect(name, reply)
    }
}
