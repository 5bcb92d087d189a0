//! Creates a claim's node, and with it the lock's node if that is missing.
//!
//! One transaction creates both, because a server never deletes a container that has had no child.

use super::protocol::{Code, NewNode, Reply, Request, Stat};
use super::session::{Failure, PendingReply, Session};

/// The requests that create a claim's node, while they are in flight.
pub(super) struct Creation {
    created: PendingReply,
    /// The read of a new lock's metadata. Before version 3.9, a transaction returns none for the
    /// claim's node, and the two nodes have the same transaction id.
    lock_stat: Option<PendingReply>,
}

/// The result of a [`Creation`].
pub(super) enum Outcome {
    Created {
        path: String,
        /// The metadata of the node, or of the lock's node if one transaction has created both.
        stat: Stat,
    },
    /// No node was created.
    Failed(Failure),
    /// The node may exist. Without a failure, the caller should try again.
    Unknown(Option<Failure>),
}

impl Creation {
    pub(super) fn send(session: &Session, lock: Option<NewNode>, claim: NewNode) -> Self {
        let Some(lock) = lock else {
            return Self { created: session.send(Request::Create(claim)), lock_stat: None };
        };
        let read = Request::Exists(lock.path.clone());
        let created = session.send(Request::CreateAll(vec![lock, claim]));
        Self { created, lock_stat: Some(session.send(read)) }
    }

    pub(super) async fn outcome(self) -> Outcome {
        let path = match self.created.reply().await {
            Ok(Reply::Created { path, stat }) => return Outcome::Created { path, stat },
            Ok(Reply::CreatedAll(mut paths)) => paths.pop(),
            Ok(_) => None,
            Err(Failure::Lost) => return Outcome::Unknown(Some(Failure::Lost)),
            Err(failure) => return Outcome::Failed(failure),
        };
        let Some((path, lock_stat)) = path.zip(self.lock_stat) else {
            return Outcome::Unknown(None);
        };
        match lock_stat.reply().await {
            // If the lock's node was replaced meanwhile, the claim is not in the new queue, and so
            // never uses this metadata.
            Ok(Reply::Found(stat)) => Outcome::Created { path, stat },
            Ok(_) | Err(Failure::Refused(Code::NO_NODE)) => Outcome::Unknown(None),
            Err(failure) => Outcome::Unknown(Some(failure)),
        }
    }
}
