//! Connections and what is in flight on them. Each direction is FIFO, and different connections
//! interleave in any order.

use std::collections::VecDeque;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use fencelock::model::{Call, Moment, Reply, Token};
use fencelock_reference::Bytes;

/// A connection's id: the client's index times 1000, plus the client's own number for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Conn(pub(crate) u32);

impl Conn {
    pub(crate) fn new(client: usize, number: u32) -> Self {
        Self(u32::try_from(client).unwrap_or(u32::MAX / 1000) * 1000 + number)
    }

    pub(crate) fn client(self) -> usize {
        self.0 as usize / 1000
    }
}

impl fmt::Display for Conn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", name(self.client()), self.0 % 1000)
    }
}

/// A client's name.
pub(crate) fn name(client: usize) -> char {
    ['A', 'B', 'C', 'D'].get(client).copied().unwrap_or('?')
}

/// A connection.
#[derive(Clone, Debug, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Wire {
    /// Whether pub/sub messages may arrive on this connection.
    pub(crate) gets_messages: bool,
    pub(crate) requests: VecDeque<Command>,
    pub(crate) replies: VecDeque<Inbound>,
    /// The client's end is open.
    pub(crate) client_open: bool,
    /// The server's end is open.
    pub(crate) server_open: bool,
    /// When the client's end was closed.
    pub(crate) closed: Moment,
    /// Whether the server notices the client's close, once it has executed the earlier requests.
    pub(crate) closed_gracefully: bool,
    /// Whether requests are delayed. `slow_replies` is the same for replies.
    pub(crate) slow_requests: bool,
    pub(crate) slow_replies: bool,
}

impl Wire {
    pub(crate) fn new(gets_messages: bool) -> Self {
        Self {
            gets_messages,
            requests: VecDeque::new(),
            replies: VecDeque::new(),
            client_open: true,
            server_open: true,
            closed: Moment::NEVER,
            closed_gracefully: false,
            slow_requests: false,
            slow_replies: false,
        }
    }
}

/// A request in flight.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Command {
    Script(Arc<ScriptCall>),
    /// The request to open the connection.
    Accept,
    /// Any other command.
    Plain(Vec<Vec<u8>>),
}

/// A script call in flight.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ScriptCall {
    pub(crate) name: &'static str,
    pub(crate) sha1: &'static str,
    pub(crate) keys: Vec<Vec<u8>>,
    pub(crate) args: Vec<Vec<u8>>,
    /// The further arguments of the guard; empty if the call has none.
    pub(crate) guard_args: Vec<Vec<u8>>,
    /// The correlation id that the reply has to end with; empty if there is none.
    pub(crate) mark: Vec<u8>,
}

impl Hash for ScriptCall {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
        // The first key, the number of keys and the tokens imply the other keys.
        self.keys.first().hash(state);
        self.keys.len().hash(state);
        self.args.hash(state);
    }
}

impl ScriptCall {
    pub(crate) fn new(name: &'static str, call: &Call) -> Arc<Self> {
        let (sha1, keys, args) = call.parts();
        Arc::new(Self { name, sha1, keys, args, guard_args: Vec::new(), mark: Vec::new() })
    }

    /// Parses the argument at this index as a token.
    pub(crate) fn token(&self, at: usize) -> Option<Token> {
        self.args.get(at).and_then(|arg| Token::parse(arg))
    }
}

/// An item in flight from the server to the client.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Inbound {
    /// The server has accepted the connection.
    Accepted,
    /// The encoded reply to a command that is not a script.
    Plain(Vec<u8>),
    Reply(Reply),
    Push(Bytes),
    /// The server has closed the connection.
    End,
}

/// A token's short name in traces, such as `A#1`.
pub(crate) fn token_name(token: &Token) -> String {
    crate::tokens::token_number(token).map_or_else(
        || "?".into(),
        |number| {
            let client = usize::try_from(number / 1000).unwrap_or(9);
            let wanted = String::from_utf8_lossy(token.as_bytes().get(26..).unwrap_or_default());
            format!("{}#{}{wanted}", name(client), number % 1000)
        },
    )
}
