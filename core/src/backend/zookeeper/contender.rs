//! A claim in a lock's queue is a node that is made, stands there, and is deleted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard};

use super::ensemble::Ensemble;
use super::fence::fence_with;
use super::label::Label;
use super::line::{Line, Place};
use super::names::{fence_node, slot_node};
use super::protocol::{Code, NodeKind, Reply, Request, Stat};
use super::refusal::{no_chroot, other_layout, used_up};
use super::room::Room;
use super::session::{Failure, Session, Watched};
use crate::backend::{Answer, Claim, Granted, Mode, Obstacle, other_kind};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};

/// After this time, a waiter looks at the queue by itself. Before that, the server notifies it when
/// its turn comes, and a broken connection has it look at once. So this is for cases that we did
/// not foresee.
const LOOKS: Duration = Duration::from_secs(30);
/// The pause before a contender tries again to take a slot, if all were taken although one should
/// be free.
const SLOT_PAUSE: Duration = Duration::from_millis(50);
/// After a longer wait, a new holder writes to its node, whose time then tells observers since when
/// it holds. A busy lock that is handed on quickly costs no further write.
const LONG_WAIT: Duration = Duration::from_secs(1);

pub(super) struct Contender {
    ensemble: Arc<Ensemble>,
    pub(super) session: Arc<Session>,
    /// The claim's part of its session, kept for as long as the claim may have a node.
    _room: Room,
    claim: Arc<Claim>,
    /// The path of the lock's node, which has the queue under it.
    lock: String,
    node: Mutex<Node>,
    /// Until when the claim has a lease, in ns; 0 if it has none.
    lease_until: AtomicU64,
    /// Whether a task in the background deletes the node.
    is_deleting: AtomicBool,
}

/// What has become of a claim's node.
#[derive(Debug)]
pub(super) enum Node {
    NotMade,
    /// The node was asked for, and the answer has not come, or never will.
    Unknown,
    Made {
        name: String,
        fence: u64,
        /// The offset that has made the fence.
        offset: i64,
        /// When the node was made; `None` once the claim has got the lock.
        waits_since: Option<Moment>,
        /// Which of the lock's slots the claim has.
        slot: Option<u16>,
        /// The last slot that the claim has tried to take, and may have without our knowledge.
        tried: Option<u16>,
        /// Whether the node was to be deleted, and the answer has not come.
        deleting: bool,
    },
}

impl Contender {
    pub(super) fn new(
        ensemble: &Arc<Ensemble>,
        room: Room,
        claim: &Arc<Claim>,
        lock: String,
    ) -> Self {
        Self {
            ensemble: ensemble.clone(),
            session: room.session.clone(),
            _room: room,
            claim: claim.clone(),
            lock,
            node: Mutex::new(Node::NotMade),
            lease_until: AtomicU64::new(0),
            is_deleting: AtomicBool::new(false),
        }
    }

    /// Whether the claim has no node, and none is on its way. False while a task works on the node.
    pub(super) fn has_no_node(&self) -> bool {
        self.node.try_lock().is_ok_and(|node| matches!(*node, Node::NotMade))
    }

    /// Notes that a task in the background deletes the node; false if another one does already.
    pub(super) fn begin_deleting(&self) -> bool {
        !self.is_deleting.swap(true, Ordering::AcqRel)
    }

    fn beginning(&self) -> String {
        self.ensemble.url.layout.begin(&self.claim.token)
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
            Node::Made { name, .. } => Some(self.path(name)),
            _ => None,
        }
    }

    /// Notes until when the claim has a lease; [`Moment::PAST`] if it has none any more.
    pub(super) fn set_lease(&self, until: Moment) {
        self.lease_until.store(until.nanos(), Ordering::Release);
    }

    pub(super) fn lease(&self) -> Option<Moment> {
        let until = self.lease_until.load(Ordering::Acquire);
        (until != 0).then_some(Moment::from_nanos(until))
    }

    /// The error for a caller.
    pub(super) fn error(&self, failure: Failure) -> Error {
        failure.into_error(&self.lock)
    }

    /// The nodes in the queue for the lock.
    pub(super) async fn line(&self) -> Result<Line> {
        self.session.line(&self.lock).await.map_err(|failure| self.error(failure))
    }

    /// Tries to get the lock. If it is taken, the claim stays in the queue if `queue` is set,
    /// otherwise its node is deleted.
    pub(super) async fn attempt(
        &self,
        mut node: MutexGuard<'_, Node>,
        queue: bool,
    ) -> Result<Answer> {
        let busy = || Ok(Answer::Busy { retry_at: Moment::now() });
        // We look before we make a node, as that costs no write.
        if !queue && matches!(*node, Node::NotMade) {
            let line = self.line().await?;
            self.check_line(&line, None)?;
            if line.would_wait(self.claim.token.mode()) {
                return busy();
            }
        }
        loop {
            let line = match *node {
                Node::Made { .. } => Some(self.line().await?),
                Node::Unknown => {
                    self.delete(&mut node).await.map_err(|failure| self.error(failure))?;
                    None
                }
                Node::NotMade => self.join(&mut node).await?,
            };
            let Some(line) = line else { continue };
            let name = if let Node::Made { name, .. } = &*node { Some(&**name) } else { None };
            if let Err(error) = self.check_line(&line, name) {
                self.delete(&mut node).await.map_err(|failure| self.error(failure))?;
                return Err(error);
            }
            match self.stand(&mut node, &line).await? {
                // Another client has deleted the node, so it is made again.
                Answer::Gone => {}
                Answer::Queued { .. } if !queue => {
                    self.delete(&mut node).await.map_err(|failure| self.error(failure))?;
                    return busy();
                }
                answer => return Ok(answer),
            }
        }
    }

    /// Fails if other clients use the lock in a way that does not go together with ours, or if its
    /// node can't put claims in order any more. `node` is our own, if there is one.
    fn check_line(&self, line: &Line, node: Option<&str>) -> Result<()> {
        if line.is_used_up(node) {
            return Err(used_up(&self.lock));
        }
        if line.of_other_layout().is_some() {
            return Err(other_layout(self.ensemble.url.layout));
        }
        line.of_other_kind(self.claim.token.mode()).map_or(Ok(()), |theirs| Err(other_kind(theirs)))
    }

    /// Makes the node, and then reads the queue. `None` if the caller has to try again.
    async fn join(&self, node: &mut Node) -> Result<Option<Line>> {
        let (session, url) = (&self.session, &self.ensemble.url);
        session.connected().await.map_err(|failure| self.error(failure))?;
        let known = session.fence_offset();
        let offset = known.unwrap_or(session.fences.get());
        let label = |offset| Label::of(&self.claim, offset).to_string().into_bytes();
        // The requests are sent at once, as the server carries them out in order.
        let made = session.send(Request::Create {
            path: self.path(&self.beginning()),
            data: label(offset),
            kind: NodeKind::InLine,
            others: self.ensemble.others(),
        });
        let read = || Request::Read { path: fence_node(&url.chroot), watch: true };
        let fences = known.is_none().then(|| session.send(read()));
        let line = session.send(Request::Children(self.lock.clone()));
        *node = Node::Unknown;
        let (path, stat) = match made.answer().await {
            Ok(Reply::Created { path, stat }) => (path, stat),
            Err(Failure::Refused(Code::NO_NODE)) => {
                *node = Node::NotMade;
                self.make_lock_node().await?;
                return Ok(None);
            }
            Ok(_) => return Ok(None),
            Err(failure) => {
                if !matches!(failure, Failure::Lost) {
                    *node = Node::NotMade;
                }
                return Err(self.error(failure));
            }
        };
        let in_force = match fences {
            None if session.fence_offset() == known => Some(offset),
            None => None,
            Some(fences) => self.read_offset(&stat, fences.answer().await).await?,
        };
        // If the offset was raised just now, this node is deleted, and another one made.
        let Some(in_force) = in_force else { return Ok(None) };
        let name = path.rsplit_once('/').map_or(path.as_str(), |(_, name)| name).to_owned();
        *node = Node::Made {
            name,
            fence: fence_with(&stat, in_force)?,
            offset: in_force,
            waits_since: Some(Moment::now()),
            slot: None,
            tried: None,
            deleting: false,
        };
        if in_force != offset {
            // The node's text is corrected for clients that inspect the lock. Nobody waits for the
            // answer.
            let data = label(in_force);
            drop(session.send(Request::Write { path, data, version: -1 }));
        }
        let line = session.read_line(line.answer().await);
        line.map(Some).map_err(|failure| self.error(failure))
    }

    /// The offset for a node's fence, as it was read after the node was made; `None` if it was
    /// raised in between.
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
                session.fences.read_or_make(session, chroot).await?;
                Ok(None)
            }
            Err(failure) => Err(failure.into_error(&fence_node(chroot))),
        }
    }

    async fn make_lock_node(&self) -> Result<()> {
        match self
            .session
            .make(&self.lock, NodeKind::Container, String::new(), self.ensemble.others())
            .await
        {
            Ok(_) | Err(Failure::Refused(Code::NODE_EXISTS)) => Ok(()),
            Err(Failure::Refused(Code::NO_NODE)) => Err(no_chroot(&self.ensemble.url.chroot)),
            Err(failure) => Err(self.error(failure)),
        }
    }

    /// Finds out what the node's place in the queue means. `Gone` if it has none any more.
    pub(super) async fn stand(&self, node: &mut Node, line: &Line) -> Result<Answer> {
        let queued = |look_at| Answer::Queued {
            ticket: None,
            look_at,
            granted_until: self.session.valid_until(),
            obstacle: Obstacle::Lease,
        };
        let mut newer = None;
        loop {
            let line = newer.as_ref().unwrap_or(line);
            let Node::Made { name, fence, offset, waits_since, slot, tried, .. } = node else {
                return Ok(Answer::Gone);
            };
            if line.is_used_up(Some(name)) {
                return Err(used_up(&self.lock));
            }
            let place = match (line.place(name), line.of_other_layout()) {
                // The owner of that node does not see ours, and may hold the lock.
                (Place::In { .. }, Some(stranger)) => Place::Behind(vec![stranger]),
                (place, _) => place,
            };
            match place {
                Place::In { ahead } => {
                    let path = self.path(name);
                    if slot.is_none() {
                        *slot = self.take_slot(name, ahead, tried).await?;
                    }
                    let Some(slot) = *slot else { return Ok(queued(Moment::now() + SLOT_PAUSE)) };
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
                Place::Behind(ahead) => {
                    if self.watch_all(&ahead).await? {
                        return Ok(queued(Moment::now() + LOOKS));
                    }
                    newer = Some(self.line().await?);
                }
                Place::Nowhere => {
                    self.delete(node).await.map_err(|failure| self.error(failure))?;
                    return Ok(Answer::Gone);
                }
            }
        }
    }

    /// Writes the node's text again after a [`LONG_WAIT`]. Nobody waits for the answer.
    fn note_grant(&self, path: &str, offset: i64, waits_since: Option<Moment>) {
        if waits_since.is_some_and(|since| Moment::now().since(since) > LONG_WAIT) {
            let data = Label::of(&self.claim, offset).to_string().into_bytes();
            drop(self.session.send(Request::Write { path: path.to_owned(), data, version: -1 }));
        }
    }

    /// Has the server notify us when one of these nodes leaves the queue; false if one has just
    /// done so.
    async fn watch_all(&self, ahead: &[&str]) -> Result<bool> {
        let watch = |node: &&str| {
            let path = self.path(node);
            let sent = self.session.watch(&path, Watched::Ahead(self.claim.name.clone()));
            (path, sent)
        };
        let sent: Vec<_> = ahead.iter().map(watch).collect();
        let (mut all_are_there, mut failed) = (true, None);
        for (path, sent) in sent {
            let Some(sent) = sent else { continue };
            match sent.answer().await {
                Ok(_) => continue,
                Err(Failure::Refused(Code::NO_NODE)) => all_are_there = false,
                Err(failure) => failed = Some(failure),
            }
            self.session.forget_watch(&path);
        }
        failed.map_or(Ok(all_are_there), |failure| Err(self.error(failure)))
    }

    /// Takes a free slot, for which a node names its holder. `None` if all are taken: after a
    /// forced release, the slot stays taken for a moment.
    async fn take_slot(
        &self,
        name: &str,
        ahead: usize,
        tried: &mut Option<u16>,
    ) -> Result<Option<u16>> {
        let Mode::Slots(count) = self.claim.token.mode() else { return Ok(Some(0)) };
        let first = u16::try_from(ahead).unwrap_or(0);
        // As a rule, the first node has the first slot, and so on.
        for slot in (first..count).chain(0..first.min(count)) {
            let path = slot_node(&self.lock, slot);
            *tried = Some(slot);
            let made = self.session.send(Request::Create {
                path: path.clone(),
                data: name.as_bytes().to_vec(),
                kind: NodeKind::OfSession,
                others: self.ensemble.others(),
            });
            let read = self.session.send(Request::Read { path, watch: false });
            match (made.answer().await, read.answer().await) {
                (Ok(_), _) => return Ok(Some(slot)),
                // We made this node before, and the answer was lost.
                (Err(Failure::Refused(Code::NODE_EXISTS)), Ok(Reply::Data { data, .. }))
                    if data == name.as_bytes() =>
                {
                    return Ok(Some(slot));
                }
                (Err(Failure::Refused(Code::NODE_EXISTS)), _) => {}
                (Err(failure), _) => return Err(self.error(failure)),
            }
        }
        *tried = None;
        Ok(None)
    }

    /// Whether this slot is our node's.
    async fn has_slot(&self, name: &str, slot: u16) -> std::result::Result<bool, Failure> {
        let path = slot_node(&self.lock, slot);
        match self.session.ask(Request::Read { path, watch: false }).await {
            Ok(Reply::Data { data, .. }) => Ok(data == name.as_bytes()),
            Ok(_) | Err(Failure::Refused(Code::NO_NODE)) => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    /// Until when a lease is valid that begins now; `None` if the node is gone. After a long wait,
    /// the ensemble is asked first.
    async fn granted_until(&self, path: &str) -> Result<Option<Moment>> {
        let known = self.session.valid_until();
        if known.since(Moment::now()) >= self.session.lease_time() / 2 {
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

    /// Has the server notify us when somebody deletes the node of a lease; false if it is gone
    /// already.
    pub(super) async fn watch_over(&self) -> bool {
        let Some(path) = self.path_of(&*self.node().await) else { return true };
        let Some(sent) = self.session.watch(&path, Watched::Own(self.claim.token)) else {
            return true;
        };
        !matches!(sent.answer().await, Err(Failure::Refused(Code::NO_NODE)))
    }

    /// Deletes the node; false if there was none.
    pub(super) async fn delete(&self, node: &mut Node) -> std::result::Result<bool, Failure> {
        // From here on, the end of the node is no loss of a lease.
        self.set_lease(Moment::PAST);
        let (name, slot, was_deleting) = match node {
            Node::NotMade => return Ok(false),
            Node::Made { name, slot, tried, deleting, .. } => {
                if let (None, Some(maybe)) = (&slot, *tried)
                    && self.has_slot(name, maybe).await?
                {
                    *slot = Some(maybe);
                }
                let was_deleting = std::mem::replace(deleting, true);
                (name.clone(), *slot, was_deleting)
            }
            Node::Unknown => {
                // The server that we ask now may not know yet what another one has passed on. It
                // does once it has answered a request that a majority agrees on.
                self.session.confirm(std::slice::from_ref(&self.lock)).await?;
                let line = self.session.line(&self.lock).await?;
                let Some(name) = line.find(&self.beginning()) else {
                    *node = Node::NotMade;
                    return Ok(false);
                };
                (name.to_owned(), None, false)
            }
        };
        // The slot is freed before the place in the queue, so that the next holder finds it free.
        let slot = slot.filter(|_| matches!(self.claim.token.mode(), Mode::Slots(_)));
        let freed =
            slot.map(|slot| self.session.send(Request::Delete(slot_node(&self.lock, slot))));
        let deleted = match self.session.ask(Request::Delete(self.path(&name))).await {
            Ok(_) => true,
            Err(Failure::Refused(Code::NO_NODE)) => was_deleting,
            Err(failure) => return Err(failure),
        };
        if let Some(freed) = freed {
            match freed.answer().await {
                Ok(_) | Err(Failure::Refused(Code::NO_NODE)) => {}
                Err(failure) => return Err(failure),
            }
        }
        *node = Node::NotMade;
        Ok(deleted)
    }
}
