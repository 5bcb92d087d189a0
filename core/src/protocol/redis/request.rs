//! The requests on a connection, and the receivers of their replies.

use super::call::Call;
use super::correlation::CorrelationId;
use super::resp::ServerError;
use crate::base::clock::Moment;

/// When a request is sent, and until when its reply is awaited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Times {
    /// When the request is sent.
    pub sent: Moment,
    /// Until when the reply is awaited.
    pub deadline: Moment,
}

/// The request that withdraws the claim of an abandoned attempt.
#[derive(Debug)]
pub struct Undo<T> {
    /// The script that withdraws the claim.
    pub call: Call,
    /// Until when we wait for its reply.
    pub deadline: Moment,
    /// The receiver of its reply.
    pub reply_receiver: T,
}

/// Names a request on its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestId(pub u64);

/// A request whose reply is outstanding.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Request<T> {
    pub(super) id: RequestId,
    pub(super) times: Times,
    pub(super) kind: Kind<T>,
    /// As [`Call::may_arrive_late`]. An abandoned request no longer has its call.
    pub(super) may_arrive_late: bool,
}

impl<T> Request<T> {
    pub(super) fn new(id: RequestId, times: Times, kind: Kind<T>) -> Self {
        let may_arrive_late = !matches!(&kind, Kind::Script(call, _) if !call.may_arrive_late);
        Self { id, times, kind, may_arrive_late }
    }

    /// When the request times out, if the last reply on its connection came at `replied_at`. A renewal
    /// waits while the server works off earlier requests, as its retry would only queue behind more.
    pub(super) fn deadline(&self, replied_at: Moment) -> Moment {
        let Times { sent, deadline } = self.times;
        match &self.kind {
            Kind::Script(call, _) if call.is_renewal => deadline + replied_at.since(sent),
            _ => deadline,
        }
    }
}

/// One call that carries the requests behind it (`connection/bundles.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Bundle {
    pub(super) correlation_id: CorrelationId,
    /// The number of requests in the bundle.
    pub(super) size: usize,
}

/// What a request is, with the receiver of its reply if there is one.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) enum Kind<T> {
    /// A login, or the choice of the database.
    Login,
    /// `HELLO` or `INFO`, which reports the server's kind.
    ServerInfo,
    /// The request to speak RESP3.
    Hello3,
    /// A subscription to a channel, with the number of subscriptions that follow it.
    Subscribing(usize),
    /// A subscription to the channel of a slot, to notice when the slot moves.
    Watching,
    /// The end of a slot's subscription, which makes room for another one.
    Unsubscribing(String),
    /// A script, named by its hash. It is sent again with its text if the server does not know the
    /// hash.
    Script(Call, T),
    /// A call of `diagnose.lua`, which finds out why the server has refused a script.
    Diagnosis(ServerError, T),
    /// A plain command, and whether a missing reply counts as silence.
    Command(T, bool),
    Bundle(Bundle),
    /// `CLIENT INFO`, which shows the address that the server sees. It precedes the first bundle.
    Address,
    /// A request whose reply nobody waits for any more.
    Abandoned,
}

impl<T> Kind<T> {
    /// The receiver of the reply.
    pub(super) fn reply_receiver(self) -> Option<T> {
        match self {
            Self::Script(_, reply_receiver)
            | Self::Diagnosis(_, reply_receiver)
            | Self::Command(reply_receiver, _) => Some(reply_receiver),
            _ => None,
        }
    }

    pub(super) fn has_reply_receiver(&self) -> bool {
        matches!(self, Self::Script(..) | Self::Diagnosis(..) | Self::Command(..))
    }

    pub(super) fn is_subscription(&self) -> bool {
        matches!(self, Self::Subscribing(_) | Self::Watching)
    }

    /// Whether the request can time out. A slot's subscription can't, as that would end a connection
    /// that is only busy. The waiter's request behind it has a deadline.
    pub(super) fn is_awaited(&self) -> bool {
        !matches!(self, Self::Abandoned | Self::Watching | Self::Unsubscribing(_))
            && !self.serves_bundles()
    }

    /// Whether the request has no time limit of its own, as it only serves others.
    pub(super) fn serves_bundles(&self) -> bool {
        matches!(self, Self::Bundle(_) | Self::Address)
    }
}
