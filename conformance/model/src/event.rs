//! The events that make up a path.

use std::fmt;

use fencelock::model::WaitLimit;

use crate::setting::Fault;
use crate::wire::{Conn, name};

/// Identifies one caller of one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CallerId {
    pub(crate) client: usize,
    pub(crate) caller: u8,
}

impl fmt::Display for CallerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", name(self.client), self.caller + 1)
    }
}

/// One step of a path. It is displayed as one word, so that a path can be recorded and replayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A caller begins to acquire.
    Begin(CallerId, WaitLimit),
    /// A caller runs again after its grant.
    Accept(CallerId),
    /// A holder releases the lock.
    Release(CallerId),
    /// The server executes the next request of a connection.
    Execute(Conn),
    /// The client receives the next item on a connection.
    Receive(Conn),
    /// The server notices that a connection is gone. Requests that it has not executed are lost.
    Notice(Conn),
    /// Time passes until something is due.
    Advance,
    /// A stalled process resumes.
    Resume(usize),
    /// The foreign holder releases the lock.
    ForeignRelease,
    /// The server has memory again.
    Memory,
    /// The lock's slot has moved to another server.
    Moved,
    /// A fault of the server or its environment.
    World(Fault),
    /// A fault of a client's process.
    Client(Fault, usize),
    /// An optional action of a caller, such as giving up or renewing by hand.
    Caller(Fault, CallerId),
    /// A fault of a connection, in one or both directions.
    Wire(Fault, Conn, Direction),
}

/// A direction on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    ToServer,
    ToClient,
    Both,
}

impl Event {
    /// Whether the event counts against the fault budget.
    pub(crate) const fn costs_budget(self) -> bool {
        matches!(self, Self::World(_) | Self::Client(..) | Self::Caller(..) | Self::Wire(..))
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Begin(who, WaitLimit::Once(_)) => write!(f, "try:{who}"),
            Self::Begin(who, WaitLimit::For(_)) => write!(f, "acquire-timeout:{who}"),
            Self::Begin(who, WaitLimit::Forever) => write!(f, "acquire:{who}"),
            Self::Accept(who) => write!(f, "accept:{who}"),
            Self::Release(who) => write!(f, "release:{who}"),
            Self::Execute(conn) => write!(f, "execute:{conn}"),
            Self::Receive(conn) => write!(f, "receive:{conn}"),
            Self::Notice(conn) => write!(f, "notice:{conn}"),
            Self::Advance => f.write_str("advance"),
            Self::Resume(client) => write!(f, "resume:{}", name(*client)),
            Self::ForeignRelease => f.write_str("foreign-release"),
            Self::Memory => f.write_str("memory"),
            Self::Moved => f.write_str("moved"),
            Self::World(fault) => f.write_str(&word(*fault)),
            Self::Client(fault, client) => write!(f, "{}:{}", word(*fault), name(*client)),
            Self::Caller(fault, who) => write!(f, "{}:{who}", word(*fault)),
            Self::Wire(fault, conn, Direction::ToServer) => {
                write!(f, "{}-requests:{conn}", word(*fault))
            }
            Self::Wire(fault, conn, Direction::ToClient) => {
                write!(f, "{}-replies:{conn}", word(*fault))
            }
            Self::Wire(fault, conn, Direction::Both) => write!(f, "{}:{conn}", word(*fault)),
        }
    }
}

fn word(fault: Fault) -> String {
    format!("{fault:?}").to_lowercase()
}
