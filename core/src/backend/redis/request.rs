//! The requests on a connection, and the receivers of their answers.

use super::mark::Mark;
use super::protocol::Call;
use super::resp::ServerError;
use crate::base::clock::Moment;

/// When a request is sent, and until when its answer is of use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Times {
    /// When the request is sent.
    pub sent: Moment,
    /// Until when the answer is of use.
    pub deadline: Moment,
}

/// The request that withdraws the claim of one that was given up.
#[derive(Debug)]
pub struct Undo<T> {
    /// The script that withdraws the claim.
    pub call: Call,
    /// Until when we wait for its answer.
    pub deadline: Moment,
    /// The receiver of its answer.
    pub purpose: T,
}

/// Names a request on its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestId(pub u64);

/// A request whose answer is outstanding.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Request<T> {
    pub(super) id: RequestId,
    pub(super) times: Times,
    pub(super) kind: Kind<T>,
}

/// One call that carries the requests behind it (`wire/bundles.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Bundle {
    pub(super) mark: Mark,
    /// How many requests it carries.
    pub(super) size: usize,
}

/// What a request is, with the receiver of its answer if there is one.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) enum Kind<T> {
    /// A login, or the choice of the database.
    Login,
    /// The question what the server is.
    Introduction,
    /// The request to speak RESP3.
    Greeting,
    /// A subscription to a channel. This many more come behind it.
    Subscribing(usize),
    /// A subscription to the channel of a slot, to notice when the slot moves.
    Watching,
    /// The end of such a subscription, as nobody waits for locks of that slot any more.
    Unsubscribing(String),
    /// A script, named by its hash. It is sent again with its text if the server does not know the
    /// hash.
    Script(Call, T),
    /// The question which permission is missing, after the server has refused a script.
    Diagnosis(ServerError, T),
    Command(T),
    Bundle(Bundle),
    /// The question which address the server sees, before the first bundle.
    Address,
    /// A request whose answer nobody waits for any more.
    GivenUp,
}

impl<T> Kind<T> {
    /// The receiver of the answer.
    pub(super) fn purpose(self) -> Option<T> {
        match self {
            Self::Script(_, purpose) | Self::Diagnosis(_, purpose) | Self::Command(purpose) => {
                Some(purpose)
            }
            _ => None,
        }
    }

    pub(super) fn has_purpose(&self) -> bool {
        matches!(self, Self::Script(..) | Self::Diagnosis(..) | Self::Command(_))
    }

    pub(super) fn is_subscription(&self) -> bool {
        matches!(self, Self::Subscribing(_) | Self::Watching)
    }

    pub(super) fn is_awaited(&self) -> bool {
        !matches!(self, Self::GivenUp) && !self.is_for_bundles()
    }

    /// Whether the request has no time limit of its own, as it only serves others.
    pub(super) fn is_for_bundles(&self) -> bool {
        matches!(self, Self::Bundle(_) | Self::Address)
    }
}
