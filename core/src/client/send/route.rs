//! Who sends a request: its caller, on a lane, or the host's background thread.

use crate::base::ids::{CallId, LoopId};
use crate::client::lanes::LaneUser;
use crate::decisions::machine::{Caller, ReplyTo};
use crate::protocol::{ConnectionId, Request};

/// Where an input to the client comes from. This decides which of the resulting requests the caller
/// can send itself, as a switch to the background thread and back costs more than the rest of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Route {
    /// No caller that could use a lane: all requests take the shared connections.
    Background,
    /// A thread that blocks for its response. If it `stays`, it also blocks until a waiter's grant.
    /// Otherwise the call then [continues](crate::client::Output::Continues) in the background.
    Thread { stays: bool },
    /// A caller on an event loop; `None` if the loop can't have a lane.
    Loop(Option<LoopId>),
    /// A caller that waits for no response, as when it drops a lease. Its releases take the lane that
    /// its next request will take, so that they arrive first.
    Leaving(Option<LaneUser>),
    /// A call whose response has just come on this lane, which can take its next request, too.
    Lane(ConnectionId),
}

/// On whose behalf a request is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Sender {
    /// The caller waits for the response to this attempt or release.
    Caller(CallId),
    /// The caller has caused this release, but does not wait for it.
    Unawaited,
    Background,
}

/// Whether a request belongs to `call`, given that an input of that call has caused it. The same input
/// can also cause other requests, such as a renewal that has become due.
pub(super) fn is_request_of(call: CallId, reply_to: &ReplyTo) -> bool {
    match reply_to.first() {
        ReplyTo::Attempt { caller, .. } => *caller == Caller::Call(call),
        ReplyTo::Token(member) => member.call == call,
        // A release does not name its call. Taking another lease's release for the call's own only
        // changes its connection and its turn: the machine decides which call a response ends.
        reply_to => matches!(reply_to, ReplyTo::Release { .. }),
    }
}

impl Route {
    /// Returns the sender of a request. `owner` is the current call, if the request belongs to it.
    pub(super) fn sender(
        self,
        owner: Option<CallId>,
        is_on_set: bool,
        request: &Request,
    ) -> Sender {
        let is_release = matches!(request, Request::Release { .. });
        let is_awaitable = is_release || matches!(request, Request::Attempt { .. });
        match (self, owner) {
            (Self::Background, _) => Sender::Background,
            // A call on a set may have several requests at once, but waits for only one on a lane.
            (_, Some(_)) if is_on_set => Sender::Background,
            (Self::Thread { .. } | Self::Loop(_) | Self::Lane(_), Some(call)) if is_awaitable => {
                Sender::Caller(call)
            }
            _ if is_release || matches!(request, Request::ReleaseAll { .. }) => Sender::Unawaited,
            _ => Sender::Background,
        }
    }
}

impl Sender {
    /// The call that waits for the response.
    pub(in crate::client) fn call(self) -> Option<CallId> {
        if let Self::Caller(call) = self { Some(call) } else { None }
    }

    /// Whether a lane can take this sender's request. It takes only attempts and single releases.
    pub(super) fn fits_lane(self, request: &Request) -> bool {
        self != Self::Background && !matches!(request, Request::ReleaseAll { .. })
    }
}
