//! One claim in a lock's queue: creates the claim's node, follows its position, and deletes it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard};

use super::creation::{Creation, Outcome};
use super::ensemble::Ensemble;
use super::errors::{
    nested_path_error, no_chroot, other_layout_error, other_recipe_error, sequence_exhausted_error,
};
use super::fence::checked_fence;
use super::label::Label;
use super::names::{fence_node, nested_node, slot_node};
use super::protocol::{Code, NewNode, NodeKind, Reply, Request, Stat};
use super::queue::{Position, Queue};
use super::quota::SessionQuota;
use super::session::{Failure, Session, WatchReason};
use super::slots::SlotTaker;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::protocol::{Answer, Claim, Granted, Mode, Obstacle, mode_conflict, tasks};

/// A waiter's poll interval. Polling is only a safety net: a watch reports when the waiter is next,
/// and a broken connection triggers a poll at once.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// The limits of the pause before a contender retries to take a slot, if none was free although
/// no claim ahead blocks it. The pause grows with the time since the first try.
const MIN_SLOT_PAUSE: Duration = Duration::from_millis(50);
const MAX_SLOT_PAUSE: Duration = Duration::from_secs(1);
/// After a wait longer than this, a new holder writes to its node, whose modification time then
/// shows observers when it got the lock. A quick hand-over costs no extra write.
const LONG_WAIT: Duration = Duration::from_secs(1);

pub(super) struct Contender {
    ensemble: Arc<Ensemble>,
    pub(super) session: Arc<Session>,
    /// The claim's share of its session's quota, kept for as long as the claim may have a node.
    _quota: SessionQuota,
    claim: Arc<Claim>,
    /// The path of the lock's node, whose children are the queue.
    lock: String,
    node: Mutex<Node>,
    /// Until when the claim has a lease, in ns; 0 if it has none.
    lease_until: AtomicU64,
    /// Whether a task in the background deletes the node.
    is_deleting: AtomicBool,
}

/// The state of a claim's node.
#[derive(Debug)]
pub(super) enum Node {
    NotCreated,
    /// The request to create the node was sent, but has no reply, so the node may exist.
    Unknown,
    Created {
        name: String,
        fence: u64,
        /// The fence offset from which `fence` was computed.
        offset: i64,
        /// When the node was made; `None` once the claim has got the lock.
        waits_since: Option<Moment>,
        /// Which of the lock's slots the claim has.
        slot: Option<u16>,
        /// The last slot that the claim has tried to take, and may hold if that reply was lost.
        tried: Option<u16>,
        /// When the claim first found no free slot, although no claim ahead blocked it.
        blocked_since: Option<Moment>,
        /// Whether a request to delete the node was sent, and has no reply.
        deleting: bool,
    },
}

impl Contender {
    pub(super) fn new(
        ensemble: &Arc<Ensemble>,
        quota: SessionQuota,
        claim: &Arc<Claim>,
        lock: String,
    ) -> Self {
        Self {
            ensemble: ensemble.clone(),
            session: quota.session.clone(),
            _quota: quota,
            claim: claim.clone(),
            lock,
            node: Mutex::new(Node::NotCreated),
            lease_until: AtomicU64::new(0),
            is_deleting: AtomicBool::new(false),
        }
    }

    /// Whether the claim has no node, and none is being created. False while a task has locked the
    /// node.
    pub(super) fn has_no_node(&self) -> bool {
        self.node.try_lock().is_ok_and(|node| matches!(*node, Node::NotCreated))
    }

    /// Marks the node as being deleted in the background. Returns false if it already was.
    pub(super) fn begin_deleting(&self) -> bool {
        !self.is_deleting.swap(true, Ordering::AcqRel)
    }

    fn node_prefix(&self) -> String {
        self.ensemble.url.layout.node_prefix(&self.claim.token)
    }

    fn path(&self, node: &str) -> String {
        format!("{}/{node}", self.lock)
    }

    /// Locks the node, as one task at a time may change it. The task may be dropped at any point.
    pub(super) async fn node(&self) -> MutexGuard<'_, Node> {
        self.node.lock().await
    }

    /// The node's path, if it was made.
    pub(super) fn path_of(&self, node: &Node) -> Option<String> {
        match node {
            Node::Created { name, .. } => Some(self.path(name)),
            _ => None,
        }
    }

    /// Notes until when the claim has a lease; [`Moment::PAST`] if it has none any more.
    pub(super) fn set_lease(&self, until: Moment) {
        self.lease_until.store(until.nanos(), Ordering::Release);
    }

    /// Makes the claim's lease last at least until then, unless it has ended.
    pub(super) fn prolong_lease(&self, until: Moment) {
        if let Some(old) = self.lease() {
            self.set_lease(old.max(until));
        }
    }

    pub(super) fn lease(&self) -> Option<Moment> {
        let until = self.lease_until.load(Ordering::Acquire);
        (until != 0).then_some(Moment::from_nanos(until))
    }

    /// Converts a failure into a caller's error that names the lock.
    pub(super) fn error(&self, failure: Failure) -> Error {
        failure.into_error(&self.lock)
    }

    /// Reads the lock's queue.
    pub(super) async fn queue(&self) -> Result<Queue> {
        self.session.queue(&self.lock).await.map_err(|failure| self.error(failure))
    }

    /// Tries to get the lock. If it is taken, the claim stays in the queue if `may_queue` is set,
    /// otherwise its node is deleted.
    pub(super) async fn attempt(
        &self,
        mut node: MutexGuard<'_, Node>,
        may_queue: bool,
    ) -> Result<Answer> {
        let busy = || Ok(Answer::Busy { retry_at: tasks::now() });
        let mut is_new_lock = false;
        // Read the queue before creating a node, so that a busy lock costs no write.
        if !may_queue && matches!(*node, Node::NotCreated) {
            self.session.connected().await.map_err(|failure| self.error(failure))?;
            // A new lock's node outlasts this claim, so it must not get an outdated ACL.
            let acl = self.session.acl.refresh(&self.session);
            let children = self.session.current_children(&self.lock).await;
            acl.finish().await?;
            is_new_lock = matches!(children, Err(Failure::Refused(Code::NO_NODE)));
            let queue = self.session.read_queue(children).map_err(|failure| self.error(failure))?;
            self.check_queue(&queue, None)?;
            if queue.would_wait(self.claim.token.mode()) {
                self.check_nested_path().await?;
                return busy();
            }
        }
        loop {
            let queue = match *node {
                Node::Created { .. } => Some(self.queue().await?),
                Node::Unknown => {
                    self.delete(&mut node).await.map_err(|failure| self.error(failure))?;
                    None
                }
                Node::NotCreated => self.join(&mut node, &mut is_new_lock).await?,
            };
            let Some(queue) = queue else { continue };
            let name = if let Node::Created { name, .. } = &*node { Some(&**name) } else { None };
            if let Err(error) = self.check_queue(&queue, name) {
                self.delete(&mut node).await.map_err(|failure| self.error(failure))?;
                return Err(error);
            }
            match self.check_position(&mut node, &queue).await? {
                // Another client has deleted the node, so it is made again.
                Answer::Gone => {}
                Answer::Queued { .. } if !may_queue => {
                    self.delete(&mut node).await.map_err(|failure| self.error(failure))?;
                    return busy();
                }
                answer => return Ok(answer),
            }
        }
    }

    /// Fails if another recipe uses the lock's node, or if its sequence numbers are used up. No
    /// waiter can outlast either. `node` is this claim's node, if it has one.
    fn check_usable(&self, queue: &Queue, node: Option<&str>) -> Result<()> {
        if let Some(stranger) = queue.node_of_other_recipe() {
            return Err(other_recipe_error(&self.lock, stranger));
        }
        if queue.is_used_up(node) {
            return Err(sequence_exhausted_error(&self.lock));
        }
        Ok(())
    }

    /// As [`check_usable`](Self::check_usable), and also fails if other clients use the lock in a
    /// conflicting mode or layout.
    fn check_queue(&self, queue: &Queue, node: Option<&str>) -> Result<()> {
        self.check_usable(queue, node)?;
        if let Some(stranger) = queue.node_of_other_layout() {
            return Err(other_layout_error(self.ensemble.url.layout, &self.lock, stranger));
        }
        queue
            .conflicting_mode(self.claim.token.mode())
            .map_or(Ok(()), |theirs| Err(mode_conflict(theirs)))
    }

    /// Fails if the lock's name has a slash, and the path that it spells exists. The lock's own node
    /// has the slash escaped, so a holder of that path would not see this claim.
    async fn check_nested_path(&self) -> Result<()> {
        let Some(path) = nested_node(&self.ensemble.url.chroot, &self.lock) else { return Ok(()) };
        match self.session.request(Request::Exists(path.clone())).await {
            // A server denies access only to a node that exists.
            Ok(_) | Err(Failure::Refused(Code::NO_AUTH)) => Err(nested_path_error(&path)),
            Err(Failure::Refused(Code::NO_NODE | Code::BAD_ARGUMENTS)) => Ok(()),
            Err(failure) => Err(self.error(failure)),
        }
    }

    /// Makes the node, and then reads the queue. `None` if the caller has to try again.
    /// `is_new_lock` says whether to create the lock's node, too, and is updated for the next try.
    async fn join(&self, node: &mut Node, is_new_lock: &mut bool) -> Result<Option<Queue>> {
        let (session, url) = (&self.session, &self.ensemble.url);
        session.connected().await.map_err(|failure| self.error(failure))?;
        let known = session.fence_offset();
        let offset = known.unwrap_or(session.fences.get());
        let label = |offset| Label::of(&self.claim, offset).to_string().into_bytes();
        let acl = session.acl.get();
        let new_node = |path, data, kind| NewNode { path, data, kind, acl: acl.clone() };
        let lock_node = is_new_lock
            .then(|| new_node(self.lock.clone(), Vec::new(), url.layout.lock_node_kind()));
        let claim_node = new_node(self.path(&self.node_prefix()), label(offset), NodeKind::InLine);
        // The requests are pipelined, as the server executes them in order.
        let creation = Creation::send(session, lock_node, claim_node);
        let acl_refresh = session.acl.refresh(session);
        let read = || Request::Read { path: fence_node(&url.chroot), watch: true };
        let fences = known.is_none().then(|| session.send(read()));
        let queue = session.send(Request::Children(self.lock.clone()));
        *node = Node::Unknown;
        let created = self.await_creation(creation, node, is_new_lock).await?;
        acl_refresh.finish().await?;
        // If the path's ACL has changed, the caller deletes this node and creates another.
        let Some((path, stat)) = created.filter(|_| session.acl.get() == acl) else {
            return Ok(None);
        };
        let current_offset = match fences {
            None if session.had_fence_offset(offset, stat.created) => Some(offset),
            // If the offset has changed before the node was made, the claim can keep its place.
            fences => {
                let fences = fences.unwrap_or_else(|| session.send(read()));
                self.read_offset(&stat, fences.reply().await).await?
            }
        };
        // The offset has just been raised, so the caller deletes this node and creates another.
        let Some(current_offset) = current_offset else { return Ok(None) };
        let name = path.rsplit_once('/').map_or(path.as_str(), |(_, name)| name).to_owned();
        *node = Node::Created {
            name,
            fence: checked_fence(&stat, current_offset)?,
            offset: current_offset,
            waits_since: Some(tasks::now()),
            slot: None,
            tried: None,
            blocked_since: None,
            deleting: false,
        };
        if current_offset != offset {
            self.correct_label(path, label(current_offset));
        }
        let queue = session.read_queue(queue.reply().await);
        queue.map(Some).map_err(|failure| self.error(failure))
    }

    /// Returns the path and the metadata of the new node; `None` if the caller has to try again.
    async fn await_creation(
        &self,
        creation: Creation,
        node: &mut Node,
        is_new_lock: &mut bool,
    ) -> Result<Option<(String, Stat)>> {
        let was_new_lock = std::mem::take(is_new_lock);
        let failure = match creation.outcome().await {
            Outcome::Created { path, stat } => return Ok(Some((path, stat))),
            Outcome::Unknown(None) => return Ok(None),
            Outcome::Unknown(Some(failure)) => return Err(self.error(failure)),
            Outcome::Failed(failure) => failure,
        };
        *node = Node::NotCreated;
        match failure {
            Failure::Refused(Code::NO_NODE) if was_new_lock => {
                return Err(no_chroot(&self.ensemble.url.chroot));
            }
            Failure::Refused(Code::NO_NODE) => *is_new_lock = true,
            // Another claim has just created the lock's node.
            Failure::Refused(Code::NODE_EXISTS) if was_new_lock => {}
            failure => return Err(self.error(failure)),
        }
        Ok(None)
    }

    /// Replaces the label of the claim's node in the background. The write is repeated after a broken
    /// connection, as clients that inspect the lock compute the fence from the label's offset.
    fn correct_label(&self, path: String, data: Vec<u8>) {
        let write = move || Request::Write { path: path.clone(), data: data.clone(), version: -1 };
        let session = self.session.clone();
        let mut sent = session.send(write());
        tasks::spawn(async move {
            while let Err(Failure::Lost | Failure::NotSent(_)) = sent.reply().await {
                session.reconnected().await;
                sent = session.send(write());
            }
        });
    }

    /// Returns the fence offset for a node, from a read that followed the node's creation; `None`
    /// if the offset was raised in between.
    async fn read_offset(
        &self,
        node: &Stat,
        read: std::result::Result<Reply, Failure>,
    ) -> Result<Option<i64>> {
        let (session, chroot) = (&self.session, &self.ensemble.url.chroot);
        match read {
            Ok(Reply::Data { data, stat }) => {
                session.fences.for_node(node, &data, &stat).transpose()
            }
            Ok(_) => Ok(None),
            Err(Failure::Refused(Code::NO_NODE)) => {
                session.fences.read_or_create(session, chroot).await?;
                Ok(None)
            }
            Err(failure) => Err(failure.into_error(&fence_node(chroot))),
        }
    }

    /// Acts on the node's position in the queue: takes the lock, or watches the nodes ahead.
    /// Returns `Gone` if the node is not in the queue.
    pub(super) async fn check_position(&self, node: &mut Node, queue: &Queue) -> Result<Answer> {
        let queued = |poll_at| Answer::Queued {
            ticket: None,
            poll_at,
            granted_until: self.session.valid_until(),
            obstacle: Obstacle::Lease,
        };
        let mut newer = None;
        loop {
            let queue = newer.as_ref().unwrap_or(queue);
            let Node::Created {
                name, fence, offset, waits_since, slot, tried, blocked_since, ..
            } = node
            else {
                return Ok(Answer::Gone);
            };
            self.check_usable(queue, Some(name))?;
            self.check_nested_path().await?;
            let place = match (queue.position(name), queue.node_of_other_layout()) {
                // The owner of a node in another layout does not see this claim, and may hold the
                // lock.
                (Position::Holding, Some(stranger)) => Position::Behind(vec![stranger]),
                (place, _) => place,
            };
            match place {
                Position::Holding => {
                    let path = self.path(name);
                    if slot.is_none() {
                        *slot = self.take_slot(name, tried).await?;
                    }
                    let Some(slot) = *slot else {
                        let now = tasks::now();
                        let blocked = now.since(*blocked_since.get_or_insert(now));
                        return Ok(queued(now + blocked.clamp(MIN_SLOT_PAUSE, MAX_SLOT_PAUSE)));
                    };
                    self.note_grant(&path, *offset, waits_since.take());
                    let lasts = Some(self.session.lease_time());
                    let grant = Granted { fence: *fence, slot, lasts };
                    let Some(valid_until) = self.granted_until(&path).await? else {
                        self.delete(node).await.map_err(|failure| self.error(failure))?;
                        return Ok(Answer::Gone);
                    };
                    self.set_lease(valid_until);
                    return Ok(Answer::Granted { grant, valid_until });
                }
                Position::Behind(ahead) => {
                    if self.watch_all(&ahead).await? {
                        return Ok(queued(tasks::now() + POLL_INTERVAL));
                    }
                    newer = Some(self.queue().await?);
                }
                Position::Absent => {
                    self.delete(node).await.map_err(|failure| self.error(failure))?;
                    return Ok(Answer::Gone);
                }
            }
        }
    }

    /// Rewrites the node's label after a [`LONG_WAIT`], without waiting for the reply.
    fn note_grant(&self, path: &str, offset: i64, waits_since: Option<Moment>) {
        if waits_since.is_some_and(|since| tasks::now().since(since) > LONG_WAIT) {
            let data = Label::of(&self.claim, offset).to_string().into_bytes();
            drop(self.session.send(Request::Write { path: path.to_owned(), data, version: -1 }));
        }
    }

    /// Watches these nodes ahead in the queue. Returns false if one of them is already gone.
    async fn watch_all(&self, ahead: &[&str]) -> Result<bool> {
        let watch = |node: &&str| {
            let path = self.path(node);
            let sent = self.session.watch(&path, WatchReason::Ahead(self.claim.name.clone()));
            (path, sent)
        };
        let sent: Vec<_> = ahead.iter().map(watch).collect();
        let (mut all_are_there, mut failed) = (true, None);
        for (path, sent) in sent {
            let Some(sent) = sent else { continue };
            match sent.reply().await {
                Ok(_) => {}
                Err(Failure::Refused(Code::NO_NODE)) => all_are_there = false,
                Err(failure) => {
                    self.session.forget_watch(&path);
                    failed = Some(failure);
                }
            }
        }
        failed.map_or(Ok(all_are_there), |failure| Err(self.error(failure)))
    }

    /// Takes a slot, which is 0 unless the lock is a semaphore. `None` if none is free yet.
    async fn take_slot(&self, node: &str, tried: &mut Option<u16>) -> Result<Option<u16>> {
        let Mode::Slots(count) = self.claim.token.mode() else { return Ok(Some(0)) };
        SlotTaker { session: &self.session, lock: &self.lock, node, count }.take(tried).await
    }

    /// Whether this slot's node names the claim's node.
    async fn has_slot(&self, name: &str, slot: u16) -> std::result::Result<bool, Failure> {
        let path = slot_node(&self.lock, slot);
        // The server may lag behind a write whose reply was lost, until it has confirmed a request.
        self.session.confirm(std::slice::from_ref(&path)).await?;
        match self.session.request(Request::Read { path, watch: false }).await {
            Ok(Reply::Data { data, .. }) => Ok(data == name.as_bytes()),
            Ok(_) | Err(Failure::Refused(Code::NO_NODE)) => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    /// Returns the end of a lease that begins now; `None` if the node is gone. If less than half of
    /// a lease is confirmed, as after a long wait, first confirms the session with the ensemble.
    async fn granted_until(&self, path: &str) -> Result<Option<Moment>> {
        let known = self.session.valid_until();
        if known.since(tasks::now()) >= self.session.lease_time() / 2 {
            return Ok(Some(known));
        }
        match self
            .session
            .confirm(&[path.to_owned()])
            .await
            .map_err(|failure| self.error(failure))?[..]
        {
            [None] => Ok(Some(self.session.valid_until())),
            [Some(code)] if code != Code::NO_NODE => Err(self.error(Failure::Refused(code))),
            _ => Ok(None),
        }
    }

    /// Watches the lease's own node, to notice its deletion.
    pub(super) async fn watch_own_node(&self) {
        if let Some(path) = self.path_of(&*self.node().await) {
            drop(self.session.watch(&path, WatchReason::Own(self.claim.token)));
        }
    }

    /// Deletes the node; false if there was none.
    pub(super) async fn delete(&self, node: &mut Node) -> std::result::Result<bool, Failure> {
        // From here on, the node's deletion must not be reported as a lost lease.
        self.set_lease(Moment::PAST);
        let (name, slot, was_deleting) = match node {
            Node::NotCreated => return Ok(false),
            Node::Created { name, slot, tried, deleting, .. } => {
                // After a lost reply, the slot's node may be this claim's, or already another's.
                if let Some(maybe) = tried.filter(|_| slot.is_none() || *deleting) {
                    *slot = self.has_slot(name, maybe).await?.then_some(maybe);
                }
                let was_deleting = std::mem::replace(deleting, true);
                (name.clone(), *slot, was_deleting)
            }
            Node::Unknown => {
                // The current server may not have seen a create that went through another one yet.
                // It has caught up once it has replied to a quorum request.
                self.session.confirm(std::slice::from_ref(&self.lock)).await?;
                let queue = self.session.queue(&self.lock).await?;
                let Some(name) = queue.find(&self.node_prefix()) else {
                    *node = Node::NotCreated;
                    return Ok(false);
                };
                (name.to_owned(), None, false)
            }
        };
        // The slot is freed before the place in the queue, so that the next holder finds it free.
        let slot = slot.filter(|_| matches!(self.claim.token.mode(), Mode::Slots(_)));
        let freed =
            slot.map(|slot| self.session.send(Request::Delete(slot_node(&self.lock, slot))));
        let deleted = match self.session.request(Request::Delete(self.path(&name))).await {
            Ok(_) => true,
            Err(Failure::Refused(Code::NO_NODE)) => was_deleting,
            Err(failure) => return Err(failure),
        };
        if let Some(freed) = freed {
            match freed.reply().await {
                Ok(_) | Err(Failure::Refused(Code::NO_NODE)) => {}
                Err(failure) => return Err(failure),
            }
        }
        *node = Node::NotCreated;
        Ok(deleted)
    }
}
