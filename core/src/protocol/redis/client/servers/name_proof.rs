//! Proves that all locks are on one server, for a user whose ACL denies the keys of the usual proof
//! (`watermark.rs`). Only a lock's name shows which keys that user may use. So the first set waits for
//! a proof with such keys, and is then taken by one script instead of one for each lock.

use super::{Sent, ServerEvent, Servers};
use crate::base::error::Result;
use crate::base::ids::{ConnectionId, ServerId};
use crate::protocol::redis::connection::Times;
use crate::protocol::redis::protocol::channel;
use crate::protocol::redis::resp::Reply;
use crate::protocol::redis::watermark::{PROOF_TAGS, proof_commands_by_name};

/// The state of the proof for one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::protocol::redis::client) enum NameProof {
    /// The proof is not needed, or has ended.
    Settled,
    /// The next set begins the proof.
    Wanted,
    /// This many commands on this connection have yet to succeed.
    Running(ConnectionId, usize),
}

impl Servers {
    /// Whether the set that begins with this lock has to wait for the proof, which this begins if needed.
    pub(in crate::protocol::redis::client) fn awaits_name_proof(
        &mut self,
        id: ServerId,
        lock: &str,
        times: Times,
    ) -> bool {
        let Some(server) = self.all.get_mut(&id) else { return false };
        let (NameProof::Wanted, Some(link)) = (server.name_proof, server.link) else {
            return matches!(server.name_proof, NameProof::Running(..));
        };
        server.name_proof = NameProof::Running(link.requests, PROOF_TAGS);
        let (key, channel) = (server.commands.key_of(lock), channel(&server.commands.client));
        for command in proof_commands_by_name(&key, &channel) {
            self.command(id, &command, times, Sent::NameProof);
        }
        true
    }

    /// Handles the reply to a command of the proof, or the end of its connection.
    pub(super) fn handle_name_proof(
        &mut self,
        id: ServerId,
        connection: ConnectionId,
        reply: &Result<Reply>,
    ) {
        let Some(server) = self.all.get_mut(&id) else { return };
        let NameProof::Running(on, left) = &mut server.name_proof else { return };
        if *on != connection {
            return;
        }
        *left -= 1;
        let has_subscriber = matches!(reply, Ok(Reply::Int(1..)));
        if *left == 0 || !has_subscriber {
            server.commands.is_proved_by_name = has_subscriber;
            server.name_proof = NameProof::Settled;
            self.renew_lanes(id);
            self.events.push_back(ServerEvent::NameProofEnded);
        }
    }
}
