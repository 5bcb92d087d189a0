//! Reads a lock's holders and waiters, and lists the locks.

use super::label;
use super::names::{lock_name_of_node, slot_node};
use super::protocol::{Code, Reply, Request};
use super::queue::Queue;
use super::session::{Failure, Session};
use crate::protocol::{Holder, Inspection, WAITERS_SHOWN, Waiter};

/// How many holders an inspection shows at most.
const MAX_HOLDERS_SHOWN: usize = 100;

/// The holders under the node of a lock, and the number of its waiters.
pub(super) async fn inspect(
    session: &Session,
    name: &str,
    lock: &str,
) -> Result<Inspection, Failure> {
    let mut queue = session.current_queue(lock).await?;
    let was_taken = queue.len() > 0;
    let mut holders = current_holders(session, lock, &mut queue).await?;
    if was_taken && holders.is_empty() {
        // The successor may have joined since, and a watch would report that nobody leads. A busy
        // lock outdates every look, so this one is the last.
        queue = session.current_queue(lock).await?;
        holders = current_holders(session, lock, &mut queue).await?;
    }
    let waiters = u64::try_from(queue.len() - queue.holders().count()).unwrap_or(u64::MAX);
    Ok(Inspection::new(name.to_owned(), holders, waiters))
}

/// Returns a queue's holders that are still there, or else their successors among its waiters.
async fn current_holders(
    session: &Session,
    lock: &str,
    queue: &mut Queue,
) -> Result<Vec<Holder>, Failure> {
    let count = queue.holders().take(MAX_HOLDERS_SHOWN).count();
    let holders = read_holders(session, lock, queue, count).await?;
    if holders.is_empty() {
        return read_holders(session, lock, queue, MAX_HOLDERS_SHOWN).await;
    }
    Ok(holders)
}

/// Reads the first `count` nodes of a queue, and removes those that have left. Returns the holders
/// among the others.
async fn read_holders(
    session: &Session,
    lock: &str,
    queue: &mut Queue,
    count: usize,
) -> Result<Vec<Holder>, Failure> {
    let read = |node: &str| {
        let path = format!("{lock}/{node}");
        (node.to_owned(), session.send(Request::Read { path, watch: false }))
    };
    let sent: Vec<_> = queue.holders().chain(queue.waiters()).take(count).map(read).collect();
    // The slots are read before any reply is awaited, which saves a round trip.
    let slots = slots(session, lock, queue).await;
    let mut holders = Vec::new();
    for (node, sent) in sent {
        match sent.reply().await {
            Ok(Reply::Data { data, stat }) => {
                holders.push(label::holder(&node, &data, &stat, session.unix_time()));
            }
            Ok(_) | Err(Failure::Refused(Code::NO_NODE)) => queue.remove(&node),
            Err(failure) => return Err(failure),
        }
    }
    holders.truncate(queue.holders().count());
    for (slot, node) in slots {
        let of_node = queue.holders().position(|holder| holder.as_bytes() == node);
        if let Some(holder) = of_node.and_then(|at| holders.get_mut(at)) {
            holder.slot = slot;
        }
    }
    Ok(holders)
}

/// Returns the taken slots, each with its holder's node. An unreadable slot is left out, so that
/// the inspection still succeeds.
async fn slots(session: &Session, lock: &str, queue: &Queue) -> Vec<(u16, Vec<u8>)> {
    let read = |slot| {
        let path = slot_node(lock, slot);
        (slot, session.send(Request::Read { path, watch: false }))
    };
    let sent: Vec<_> = (0..queue.slots()).map(read).collect();
    let mut taken = Vec::new();
    for (slot, sent) in sent {
        if let Ok(Reply::Data { data, .. }) = sent.reply().await {
            taken.push((slot, data));
        }
    }
    taken
}

/// The first waiters under the node of a lock.
pub(super) async fn waiters(session: &Session, lock: &str) -> Result<Vec<Waiter>, Failure> {
    let queue = session.current_queue(lock).await?;
    let read = |node| {
        let path = format!("{lock}/{node}");
        (node, session.send(Request::Read { path, watch: false }))
    };
    let sent: Vec<_> = queue.waiters().take(WAITERS_SHOWN).map(read).collect();
    let mut waiters = Vec::new();
    for (node, sent) in sent {
        match sent.reply().await {
            Ok(Reply::Data { data, stat }) => {
                waiters.push(label::waiter(node, &data, &stat, session.unix_time()));
            }
            // This waiter has just left the queue.
            Ok(_) | Err(Failure::Refused(Code::NO_NODE)) => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(waiters)
}

/// Returns the names of the locks under `root`.
pub(super) async fn names(session: &Session, root: &str) -> Result<Vec<String>, Failure> {
    let Reply::Children(nodes) = session.current_children(root).await? else {
        return Ok(Vec::new());
    };
    // The node /zookeeper is the server's own.
    let is_ours = |node: &&String| root != "/" || *node != "zookeeper";
    Ok(nodes.iter().filter(is_ours).filter_map(|node| lock_name_of_node(node)).collect())
}
