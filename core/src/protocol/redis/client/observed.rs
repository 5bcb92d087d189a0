//! Read-only views of the Redis client, for the model checker.

use super::{Operation, RedisProtocol};
use crate::base::ids::ServerId;
use crate::base::token::Token;
use crate::protocol::Request;
use crate::protocol::redis::connection::ConnectionState;

impl RedisProtocol {
    /// Whether the only server has a connection that is subscribed to grant messages.
    pub(crate) fn is_connected(&self) -> bool {
        self.servers.all.get(&ServerId::ONLY).is_some_and(|server| server.link.is_some())
    }

    /// Whether a pending request uses this token, or withdraws it.
    pub(crate) fn knows(&self, token: &Token) -> bool {
        self.pending.values().any(|pending| match &pending.operation {
            Operation::Request(
                Request::Attempt { claim, .. }
                | Request::Withdraw { claim }
                | Request::Release { claim }
                | Request::RetryRelease { claim },
            ) => claim.all_claims().any(|claim| claim.token == *token),
            Operation::Request(Request::ReleaseAll { claims }) => {
                claims.iter().any(|claim| claim.token == *token)
            }
            _ => false,
        })
    }

    /// Whether a request waits for a reply or a connection.
    pub(crate) fn is_awaited(&self) -> bool {
        let mut states =
            self.servers.connections.values().filter_map(|connection| connection.state.as_ref());
        !self.waiting.is_empty()
            || !self.delayed.is_empty()
            || states.any(ConnectionState::is_awaited)
    }
}
