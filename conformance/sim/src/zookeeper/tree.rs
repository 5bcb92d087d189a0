//! The replicated state: nodes and sessions. Servers that have applied the same transactions have
//! the same tree.

use std::collections::{BTreeMap, BTreeSet};

use super::wire::{self, Code, Kind, NewNode, Read, Response, SessionId, Write};
use crate::deployment::Holder;
use crate::network::SocketId;

/// A write request on its way to the leader.
#[derive(Clone, Debug)]
pub(super) struct Submission {
    /// 0 for the leader itself, and for an administrator.
    pub(super) session: SessionId,
    /// The connection that waits for the response.
    pub(super) origin: Option<SocketId>,
    pub(super) write: Write,
}

/// A write request that the leader has ordered. A request that fails is a transaction, too.
#[derive(Clone, Debug)]
pub(super) struct Transaction {
    pub(super) zxid: i64,
    /// The leader's time, in ms since 1970.
    pub(super) time_ms: i64,
    pub(super) submission: Submission,
    /// The error, if the leader has refused the request because of its session.
    pub(super) refusal: Option<Code>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stat {
    pub(super) created: i64,
    pub(super) written: i64,
    pub(super) created_ms: i64,
    pub(super) written_ms: i64,
    pub(super) version: i32,
    /// The session of an ephemeral node, or 0.
    pub(super) owner: SessionId,
}

/// A change that triggers a watch, with its number on the wire.
#[derive(Clone, Copy, Debug)]
pub(super) enum Watched {
    Deleted = 2,
    DataChanged = 3,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Node {
    data: Vec<u8>,
    pub(super) stat: Stat,
    is_container: bool,
    children: BTreeSet<String>,
    /// The number of children that were ever created, which is the next sequence number.
    sequence: u32,
}

#[derive(Clone, Debug)]
pub(super) struct Tree {
    /// The id of the last transaction that was applied. Its upper half is the leader's epoch.
    pub(super) zxid: i64,
    nodes: BTreeMap<String, Node>,
    /// The timeout of each session, in ms.
    pub(super) sessions: BTreeMap<SessionId, u64>,
}

/// The paths whose watches a transaction triggers.
pub(super) type Changes = Vec<(Watched, String)>;

/// Splits a path into the parent's path and the node's name.
pub(super) fn split(path: &str) -> (&str, &str) {
    let (parent, name) = path.rsplit_once('/').unwrap_or_default();
    (if parent.is_empty() { "/" } else { parent }, name)
}

impl Tree {
    /// The nodes of this lock's slots that are taken.
    pub(super) fn slots(&self, lock: &str) -> impl Iterator<Item = &Node> {
        let prefix = format!("/{lock}%slot");
        let nodes = self.nodes.range(prefix.clone()..);
        nodes.take_while(move |(path, _)| path.starts_with(&prefix)).map(|(_, node)| node)
    }

    /// Whether the node of the claim that has this slot is gone.
    pub(super) fn is_orphaned(&self, lock: &str, slot: &Node) -> bool {
        !self.nodes.contains_key(&format!("/{lock}/{}", String::from_utf8_lossy(&slot.data)))
    }

    /// Whether a slot was reserved for a claim behind the lock's first one. A claim never moves to
    /// a slot that a later one has had, so it can depend on one particular slot.
    pub(super) fn has_later_reservation(&self, lock: &str) -> bool {
        let path = format!("/{lock}");
        let Some(node) = self.nodes.get(&path) else { return false };
        let number = |name: &String| name.get(name.len().checked_sub(10)?..)?.parse::<u32>().ok();
        let Some(first) = node.children.iter().filter_map(number).min() else { return false };
        let table = String::from_utf8_lossy(&node.data);
        table.split([' ', '~']).any(|word| word.parse::<u32>().is_ok_and(|claim| first < claim))
    }

    pub(super) fn new() -> Self {
        let nodes = BTreeMap::from([("/".to_owned(), Node::default())]);
        Self { zxid: 0, nodes, sessions: BTreeMap::new() }
    }

    /// The ephemeral nodes, with their sessions.
    pub(super) fn ephemerals(&self) -> impl Iterator<Item = (&String, SessionId)> {
        let owners = self.nodes.iter().map(|(path, node)| (path, node.stat.owner));
        owners.filter(|(_, owner)| *owner != 0)
    }

    /// The first node in the queue of an exclusive lock.
    pub(super) fn holder(&self, lock: &str) -> Option<Holder> {
        let queue = self.nodes.iter().filter(|(path, _)| split(split(path).0).1 == lock);
        let (path, _) = queue.min_by_key(|(_, node)| node.stat.created)?;
        let name = split(path).1;
        let id = name.trim_start_matches("_c_").chars().take(8).collect();
        Some(Holder { token: name.to_owned(), id })
    }

    /// The names and the data of a node's children, in the order of their creation.
    pub(super) fn children(&self, path: &str) -> Vec<(&str, &[u8])> {
        let names = self.nodes.get(path).into_iter().flat_map(|node| &node.children);
        let mut nodes: Vec<_> = names
            .filter_map(|name| Some((name, self.nodes.get(&format!("{path}/{name}"))?)))
            .collect();
        nodes.sort_by_key(|(_, node)| node.stat.created);
        nodes.into_iter().map(|(name, node)| (&**name, &*node.data)).collect()
    }

    /// The containers that had children, and have none left.
    pub(super) fn emptied_containers(&self) -> Vec<String> {
        let is_emptied =
            |node: &Node| node.is_container && node.sequence > 0 && node.children.is_empty();
        let emptied = self.nodes.iter().filter(|(_, node)| is_emptied(node));
        emptied.map(|(path, _)| path.clone()).collect()
    }

    pub(super) fn read(&self, read: &Read) -> Response {
        let (Read::Exists(path) | Read::Data { path, .. } | Read::Children(path) | Read::Acl(path)) =
            read;
        let Some(node) = self.nodes.get(path) else { return Response::Failed(wire::NO_NODE) };
        match read {
            Read::Exists(_) => Response::Stat(node.stat),
            Read::Acl(_) => Response::OpenAcl(node.stat),
            Read::Data { .. } => Response::Data(node.data.clone(), node.stat),
            Read::Children(_) => Response::Children(node.children.iter().cloned().collect()),
        }
    }

    pub(super) fn apply(&mut self, transaction: &Transaction) -> (Response, Changes) {
        self.zxid = transaction.zxid;
        let mut changes = Vec::new();
        let response = match (transaction.refusal, &transaction.submission.write) {
            (Some(code), Write::Multi(paths)) => Response::Multi(paths.len(), Some((0, code))),
            (Some(code), Write::CreateAll(nodes)) => Response::Multi(nodes.len(), Some((0, code))),
            (Some(code), _) => Response::Failed(code),
            (None, _) => self.write(transaction, &mut changes).unwrap_or_else(Response::Failed),
        };
        (response, changes)
    }

    fn write(
        &mut self,
        transaction: &Transaction,
        changes: &mut Changes,
    ) -> Result<Response, Code> {
        let Submission { session, write, .. } = &transaction.submission;
        match write {
            Write::Create(node) => {
                let (path, stat) = self.create(transaction, node)?;
                return Ok(Response::Created(path, stat));
            }
            Write::CreateAll(nodes) => return Ok(self.create_all(transaction, nodes)),
            Write::Delete(path) | Write::DeleteContainer(path) => self.delete(path, changes)?,
            Write::SetData { path, data, version } => {
                let node = self.nodes.get_mut(path).ok_or(wire::NO_NODE)?;
                if ![-1, node.stat.version].contains(version) {
                    return Err(wire::BAD_VERSION);
                }
                node.data.clone_from(data);
                node.stat.version += 1;
                (node.stat.written, node.stat.written_ms) = (transaction.zxid, transaction.time_ms);
                changes.push((Watched::DataChanged, path.clone()));
                return Ok(Response::Stat(node.stat));
            }
            Write::Multi(paths) => {
                let missing = paths.iter().position(|path| !self.nodes.contains_key(path));
                return Ok(Response::Multi(paths.len(), missing.map(|at| (at, wire::NO_NODE))));
            }
            Write::Sync(path) => return Ok(Response::Synced(path.clone())),
            Write::CreateSession { timeout_ms } => _ = self.sessions.insert(*session, *timeout_ms),
            Write::CloseSession => {
                self.sessions.remove(session);
                let owned = self.ephemerals().filter(|(_, owner)| owner == session);
                for path in owned.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
                    self.delete(&path, changes)?;
                }
            }
        }
        Ok(Response::Done)
    }

    /// Creates all nodes or none. A failure also leaves the parents' sequence numbers as they were.
    fn create_all(&mut self, transaction: &Transaction, nodes: &[NewNode]) -> Response {
        let before = self.nodes.clone();
        let mut created = Vec::new();
        for node in nodes {
            match self.create(transaction, node) {
                Ok((path, stat)) => {
                    created.push((path, (node.kind == Kind::Container).then_some(stat)));
                }
                Err(code) => {
                    self.nodes = before;
                    return Response::Multi(nodes.len(), Some((created.len(), code)));
                }
            }
        }
        Response::CreatedAll(created)
    }

    fn create(&mut self, transaction: &Transaction, new: &NewNode) -> Result<(String, Stat), Code> {
        let NewNode { path, data, kind } = new;
        let parent = self.nodes.get_mut(split(path).0).ok_or(wire::NO_NODE)?;
        let path = match kind {
            Kind::EphemeralSequential => format!("{path}{:010}", parent.sequence),
            _ => path.clone(),
        };
        if parent.stat.owner != 0 {
            return Err(wire::NO_CHILDREN_FOR_EPHEMERALS);
        }
        if !parent.children.insert(split(&path).1.to_owned()) {
            return Err(wire::NODE_EXISTS);
        }
        parent.sequence += 1;
        let is_ephemeral = matches!(kind, Kind::Ephemeral | Kind::EphemeralSequential);
        let stat = Stat {
            created: transaction.zxid,
            written: transaction.zxid,
            created_ms: transaction.time_ms,
            written_ms: transaction.time_ms,
            version: 0,
            owner: if is_ephemeral { transaction.submission.session } else { 0 },
        };
        let is_container = *kind == Kind::Container;
        let node = Node { data: data.clone(), stat, is_container, ..Node::default() };
        self.nodes.insert(path.clone(), node);
        Ok((path, stat))
    }

    fn delete(&mut self, path: &str, changes: &mut Changes) -> Result<(), Code> {
        if !self.nodes.get(path).ok_or(wire::NO_NODE)?.children.is_empty() {
            return Err(wire::NOT_EMPTY);
        }
        self.nodes.remove(path);
        let (parent, name) = split(path);
        self.nodes.get_mut(parent).ok_or(wire::NO_NODE)?.children.remove(name);
        changes.push((Watched::Deleted, path.to_owned()));
        Ok(())
    }
}
