//! Takes a slot of a semaphore: reserves it (`reservations`), and then creates its node.

use super::errors::foreign_data_error;
use super::names::slot_node;
use super::protocol::{Code, NewNode, NodeKind, Reply, Request};
use super::queue::Queue;
use super::reservations::Reservations;
use super::session::{Failure, Session};
use crate::base::error::Result;

/// A claim that may hold the lock, and has no slot yet.
pub(super) struct SlotTaker<'a> {
    pub(super) session: &'a Session,
    /// The path of the lock's node.
    pub(super) lock: &'a str,
    /// The name of the claim's node.
    pub(super) node: &'a str,
    /// The claim's number of slots.
    pub(super) count: u16,
}

/// A lock's reservations with their version, and the queue as it was after them.
struct Snapshot {
    reservations: Reservations,
    version: i32,
    queue: Queue,
}

impl SlotTaker<'_> {
    /// Takes a slot. Returns `None` if the claim has left the queue, or if each slot that it could
    /// use is still taken after a forced release. `tried` is the last slot whose node the claim has
    /// tried to create.
    pub(super) async fn take(&self, tried: &mut Option<u16>) -> Result<Option<u16>> {
        let mut usable: Vec<u16> = (0..self.count).collect();
        loop {
            let Some(Snapshot { reservations: old, version, queue }) =
                self.read(tried.is_some()).await?
            else {
                return Ok(None);
            };
            let holders: Vec<i64> = queue.holders().filter_map(|node| queue.number(node)).collect();
            let Some(claim) = queue.number(self.node).filter(|claim| holders.contains(claim))
            else {
                return Ok(None);
            };
            let mut new = old.clone();
            new.reserve_for(&holders);
            if new.slot_of(claim).is_none_or(|slot| !usable.contains(&slot))
                && !new.move_away(claim, &usable, &holders)
            {
                return Ok(None);
            }
            // The client that wrote first has usually reserved this claim's slot, too.
            if new != old && !self.write(&new, version).await? {
                continue;
            }
            let Some(slot) = new.slot_of(claim) else { return Ok(None) };
            *tried = Some(slot);
            if self.create(slot).await? {
                return Ok(Some(slot));
            }
            usable.retain(|&other| other != slot);
        }
    }

    /// Returns `None` if the lock's node is gone. On a retry, the server first catches up with the
    /// leader, as the claim may have moved to another slot by a write whose reply was lost.
    async fn read(&self, is_retry: bool) -> Result<Option<Snapshot>> {
        let (session, path) = (self.session, || self.lock.to_owned());
        let error = |failure: Failure| failure.into_error(self.lock);
        session.connected().await.map_err(error)?;
        // The requests are pipelined, as the server executes them in order.
        let synced = is_retry.then(|| session.send(Request::Sync(path())));
        let table = session.send(Request::Read { path: path(), watch: false });
        let queue = session.send(Request::Children(path()));
        if let Some(synced) = synced {
            synced.reply().await.map_err(error)?;
        }
        let (data, version) = match table.reply().await {
            Ok(Reply::Data { data, stat }) => (data, stat.version),
            Ok(_) | Err(Failure::Refused(Code::NO_NODE)) => return Ok(None),
            Err(failure) => return Err(error(failure)),
        };
        let reservations =
            Reservations::parse(&data).ok_or_else(|| foreign_data_error(self.lock))?;
        let queue = session.read_queue(queue.reply().await).map_err(error)?;
        Ok(Some(Snapshot { reservations, version, queue }))
    }

    /// Returns false if the lock's node has changed since this version.
    async fn write(&self, reservations: &Reservations, version: i32) -> Result<bool> {
        let (path, data) = (self.lock.to_owned(), reservations.to_string().into_bytes());
        match self.session.send(Request::Write { path, data, version }).reply().await {
            Ok(_) => Ok(true),
            Err(Failure::Refused(Code::BAD_VERSION | Code::NO_NODE)) => Ok(false),
            Err(failure) => Err(failure.into_error(self.lock)),
        }
    }

    /// Creates a slot's node unless it exists. Returns whether this claim has the slot, which it may
    /// also have from an earlier try whose reply was lost.
    async fn create(&self, slot: u16) -> Result<bool> {
        let path = slot_node(self.lock, slot);
        let creation = self.session.send(Request::Create(NewNode {
            path: path.clone(),
            data: self.node.as_bytes().to_vec(),
            kind: NodeKind::OfSession,
            acl: self.session.acl.get(),
        }));
        let read = self.session.send(Request::Read { path, watch: false });
        match (creation.reply().await, read.reply().await) {
            (Ok(_), _) => Ok(true),
            (Err(Failure::Refused(Code::NODE_EXISTS)), Ok(Reply::Data { data, .. })) => {
                Ok(data == self.node.as_bytes())
            }
            (
                Err(Failure::Refused(Code::NODE_EXISTS)),
                Ok(_) | Err(Failure::Refused(Code::NO_NODE | Code::NO_AUTH)),
            ) => Ok(false),
            (Err(Failure::Refused(Code::NODE_EXISTS)), Err(failure)) | (Err(failure), _) => {
                Err(failure.into_error(self.lock))
            }
        }
    }
}
