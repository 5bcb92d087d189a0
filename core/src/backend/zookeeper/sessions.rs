//! A client's sessions, and its claims in all queues: which claim is in which session, and what to
//! do when a session ends or a node is gone.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use rustc_hash::FxHashMap;
use tokio::time::timeout_at;

use super::contender::{Contender, Node};
use super::ensemble::Ensemble;
use super::line::Line;
use super::room::{self, Room};
use super::session::{Failure, News, Session, Watched};
use super::together::together;
use crate::backend::{Answer, Claim, Scope, Signal, SignalSink};
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::base::options::{DEFAULT_TTL, whole_ms};
use crate::base::sync::{Mutex, MutexGuard};
use crate::base::token::Token;
use crate::process::background::spawn_lasting;
use crate::process::engine;
use crate::process::under_way::{Count, Counts, UnderWay};

/// How long the end of the process waits for the end of a session.
const CLOSING: Duration = Duration::from_millis(300);
/// How long a lease is held before its node is watched.
const WATCHES_AFTER: Duration = Duration::from_millis(50);
/// If there are several sessions, one that was not used for this time is ended.
const UNUSED: Duration = Duration::from_secs(60);
/// The pause between two tries, such as those to delete the node of a claim.
const AGAIN: Duration = Duration::from_millis(100);

pub(super) struct Core {
    myself: Weak<Self>,
    pub(super) ensemble: Arc<Ensemble>,
    pub(super) prefix: String,
    sink: SignalSink,
    /// The sessions: at least one for each TTL, as the TTL is a session's time-out.
    sessions: Mutex<Vec<Arc<Session>>>,
    contenders: Mutex<FxHashMap<Token, Arc<Contender>>>,
    /// Counts the claims that are withdrawn in the background, and the sessions that are closing.
    pub(super) under_way: Count,
    closed: AtomicBool,
    /// When we last looked for leases that have lapsed, in ns.
    looked: AtomicU64,
}

/// The place of a claim among those to be renewed, its contender, and the path of its node.
type Renewal = (usize, Arc<Contender>, String);
/// A claim's contender and the queue; `None` if the claim has ended.
type Standing = Option<(Arc<Contender>, Arc<Line>)>;

impl std::fmt::Debug for Core {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Core").field("ensemble", &self.ensemble).finish_non_exhaustive()
    }
}

impl Counts for Core {
    fn count(&self) -> &Count {
        &self.under_way
    }
}

/// A node that is being deleted. If this is dropped before that is done, it goes on in the
/// background.
struct Unfinished<'a> {
    core: &'a Core,
    /// The claim's token; `None` once its node is deleted.
    token: Option<Token>,
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if let Some(token) = &self.token {
            self.core.delete_in_background(token);
        }
    }
}

fn open<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl Core {
    pub(super) fn new(
        myself: &Weak<Self>,
        ensemble: Arc<Ensemble>,
        prefix: String,
        sink: SignalSink,
    ) -> Self {
        Self {
            myself: myself.clone(),
            ensemble,
            prefix,
            sink,
            sessions: Mutex::default(),
            contenders: Mutex::default(),
            under_way: Count::default(),
            closed: AtomicBool::new(false),
            looked: AtomicU64::new(0),
        }
    }

    /// Room for this many bytes in a session for locks with this TTL. A session begins if none has
    /// it.
    async fn room(&self, ttl_ms: u64, bytes: usize) -> Result<Room> {
        if self.closed.load(Ordering::Acquire) {
            return Err(Error::closed());
        }
        let room = {
            let mut sessions = open(&self.sessions);
            sessions.retain(|session| !session.has_ended());
            let mut fitting = sessions.iter().filter(|session| session.ttl_ms == ttl_ms);
            fitting.find_map(|session| Room::take(session, bytes)).unwrap_or_else(|| {
                let begun = self.begin_session(ttl_ms);
                sessions.push(begun.clone());
                Room::first(begun, bytes)
            })
        };
        let session = &room.session;
        session.note_use();
        let chroot = &self.ensemble.url.chroot;
        if self.ensemble.is_observed {
            session.fences.prepare_observer(session, chroot).await?;
        } else {
            session.fences.prepare(session, chroot).await?;
        }
        Ok(room)
    }

    fn begin_session(&self, ttl_ms: u64) -> Arc<Session> {
        let session = Arc::new(Session::new(self.ensemble.clone(), ttl_ms));
        let (core, kept) = (self.myself.clone(), session.clone());
        spawn_lasting(move || {
            let (core, session) = (core.clone(), kept.clone());
            async move {
                let tell = |news| {
                    if let Some(core) = core.upgrade() {
                        core.hear(&session, news);
                    }
                };
                session.run(tell).await;
            }
        });
        session
    }

    /// Any session, for requests that are not about a claim.
    pub(super) async fn any_session(&self) -> Result<Arc<Session>> {
        let usual = whole_ms(DEFAULT_TTL);
        let ttl_ms = {
            let sessions = open(&self.sessions);
            let living = sessions.iter().find(|session| !session.has_ended());
            living.map_or(usual, |session| session.ttl_ms)
        };
        Ok(self.room(ttl_ms, 0).await?.session.clone())
    }

    /// As [`any_session`](Self::any_session), for a caller that connects: an ensemble that elects a
    /// leader is waited for, one that can't be reached is not.
    pub(super) async fn connect(&self, deadline: Moment) -> Result<()> {
        loop {
            let connected = self.any_session().await.map(drop);
            let soon = || open(&self.sessions).iter().any(|session| session.may_serve_soon());
            let again = connected.as_ref().is_err_and(|error| error.is_retryable() && soon());
            if !again || Moment::now() + AGAIN * 2 > deadline {
                return connected;
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// The error for a caller that has waited for an answer until its deadline.
    pub(super) fn why_late(&self) -> Error {
        let known = open(&self.sessions).iter().find_map(|session| session.why_unreachable());
        known.unwrap_or_else(|| Error::unavailable("ZooKeeper did not answer in time"))
    }

    /// The contender of a claim, made if there is none.
    async fn contender(&self, claim: &Arc<Claim>) -> Result<Arc<Contender>> {
        let known = || self.known(&claim.token).filter(|known| !known.session.has_ended());
        if let Some(known) = known() {
            return Ok(known);
        }
        let lock = self.lock_node(&claim.name);
        let room = self.room(claim.ttl_ms, room::needed(&lock, claim.token.mode())).await?;
        // Another call may have begun it meanwhile.
        if let Some(known) = known() {
            return Ok(known);
        }
        let begun = Arc::new(Contender::new(&self.ensemble, room, claim, lock));
        open(&self.contenders).insert(claim.token, begun.clone());
        Ok(begun)
    }

    /// Tries to get a lock, or joins its queue.
    pub(super) async fn attempt(&self, claim: &Arc<Claim>, queue: bool) -> Result<Answer> {
        let (answer, contender) = loop {
            let contender = self.contender(claim).await?;
            let node = contender.node().await;
            // A withdrawal that had the node before us has forgotten this contender. Nobody would find
            // a node that we made for it, and the lock would stay taken for as long as the session lives.
            if self.known(&claim.token).is_some_and(|known| Arc::ptr_eq(&known, &contender)) {
                break (contender.attempt(node, queue).await, contender.clone());
            }
        };
        match answer {
            Ok(Answer::Busy { .. }) => self.forget(&claim.token),
            Err(_) if contender.has_no_node() => self.forget(&claim.token),
            // A caller that gives up now withdraws the claim.
            Err(error) if error.is_retryable() => return Err(error.maybe_done()),
            Err(_) => self.delete_in_background(&claim.token),
            Ok(Answer::Granted { .. }) => self.watch_over(&contender, claim.token),
            Ok(_) => {}
        }
        answer
    }

    fn known(&self, token: &Token) -> Option<Arc<Contender>> {
        open(&self.contenders).get(token).cloned()
    }

    fn forget(&self, token: &Token) {
        open(&self.contenders).remove(token);
    }

    /// Finds out how claims on one lock stand.
    pub(super) async fn poll(&self, claims: &[Arc<Claim>]) -> Result<Vec<Answer>> {
        let mut standing = Vec::with_capacity(claims.len());
        // As a rule, all are of one session, and the queue is read once.
        let mut seen: Option<(Arc<Session>, Arc<Line>)> = None;
        for claim in claims {
            let known = self.known(&claim.token).filter(|known| !known.session.has_ended());
            let Some(contender) = known else {
                standing.push(None);
                continue;
            };
            let line = match &seen {
                Some((session, line)) if Arc::ptr_eq(session, &contender.session) => line.clone(),
                _ => {
                    let line = Arc::new(contender.line().await?);
                    seen = Some((contender.session.clone(), line.clone()));
                    line
                }
            };
            standing.push(Some((contender, line)));
        }
        // The claims are looked at side by side: after a broken connection, each needs new watches.
        let look = |(claim, standing): (&Arc<Claim>, Standing)| {
            let token = claim.token;
            async move {
                let answer = match &standing {
                    Some((contender, line)) => {
                        contender.stand(&mut *contender.node().await, line).await?
                    }
                    None => Answer::Gone,
                };
                match (&answer, standing) {
                    (Answer::Gone, _) => self.forget(&token),
                    (Answer::Granted { .. }, Some((contender, _))) => {
                        self.watch_over(&contender, token);
                    }
                    _ => {}
                }
                Ok(answer)
            }
        };
        together(claims.iter().zip(standing).map(look)).await.into_iter().collect()
    }

    /// Has the server notify us when somebody deletes the node of a lease. It begins a little
    /// later, as most leases are over by then and need not cost so much.
    fn watch_over(&self, contender: &Arc<Contender>, token: Token) {
        let (core, contender) = (self.myself.clone(), contender.clone());
        engine::spawn(async move {
            tokio::time::sleep(WATCHES_AFTER).await;
            if contender.lease().is_some()
                && !contender.watch_over().await
                && let Some(core) = core.upgrade()
            {
                core.lose(&token);
            }
        });
    }

    /// Reports that a lease was lost, as somebody has deleted its node.
    fn lose(&self, token: &Token) {
        if self.known(token).is_some_and(|known| known.lease().is_some()) {
            self.delete_in_background(token);
            (self.sink)(Signal::Ended { token: *token, reason: LossReason::Refused });
        }
    }

    /// Renews leases until the deadline: until when each is valid, `None` if its node is gone.
    pub(super) async fn extend(
        &self,
        claims: &[Arc<Claim>],
        deadline: Moment,
    ) -> Vec<Result<Option<Moment>>> {
        let mut extended: Vec<Result<Option<Moment>>> = vec![Ok(None); claims.len()];
        let mut by_session: Vec<(Arc<Session>, Vec<Renewal>)> = Vec::new();
        for (place, claim) in claims.iter().enumerate() {
            let Some(contender) = self.known(&claim.token) else { continue };
            let Some(path) = contender.path_of(&*contender.node().await) else { continue };
            let session = contender.session.clone();
            let known = by_session.iter_mut().find(|(other, _)| Arc::ptr_eq(other, &session));
            match known {
                Some((_, leases)) => leases.push((place, contender, path)),
                None => by_session.push((session, vec![(place, contender, path)])),
            }
        }
        // What one session has no answer to in time is known of the others.
        let confirm = |(session, leases): (Arc<Session>, Vec<Renewal>)| async move {
            let paths: Vec<_> = leases.iter().map(|(_, _, path)| path.clone()).collect();
            let refused = timeout_at(deadline.for_timer(), session.confirm(&paths)).await;
            (refused.unwrap_or(Err(Failure::Lost)), session, leases)
        };
        for (refused, session, leases) in together(by_session.into_iter().map(confirm)).await {
            for (number, (place, contender, path)) in leases.into_iter().enumerate() {
                extended[place] = match refused.as_ref().map(|refused| refused[number]) {
                    Ok(None) => {
                        let until = session.valid_until();
                        contender.set_lease(until);
                        self.watch_over(&contender, claims[place].token);
                        Ok(Some(until))
                    }
                    Ok(Some(_)) | Err(Failure::Ended) => {
                        self.delete_in_background(&claims[place].token);
                        Ok(None)
                    }
                    Err(failure) => Err(failure.clone().into_error(&path)),
                };
            }
        }
        extended
    }

    /// Deletes the node of a claim, which releases or withdraws it; false if there was no node. A
    /// node does not lapse while its session lives. So if this fails or is dropped, it goes on in
    /// the background.
    pub(super) async fn delete_node(&self, token: &Token) -> Result<bool> {
        let mut unfinished = Unfinished { core: self, token: Some(*token) };
        let left = self.try_to_delete_node(token).await;
        if left.is_ok() {
            unfinished.token = None;
        }
        left
    }

    async fn try_to_delete_node(&self, token: &Token) -> Result<bool> {
        let Some(contender) = self.known(token) else { return Ok(false) };
        let mut node = contender.node().await;
        loop {
            let was_there = match contender.delete(&mut node).await {
                Ok(was_there) => was_there,
                // We try again on the next connection.
                Err(Failure::Lost) => continue,
                // The claim's nodes have ended with the session.
                Err(Failure::Ended) => {
                    *node = Node::NotMade;
                    false
                }
                Err(failure) => return Err(contender.error(failure)),
            };
            self.forget(token);
            return Ok(was_there);
        }
    }

    /// Deletes the node of a claim that nobody wants any more.
    pub(super) fn delete_in_background(&self, token: &Token) {
        let Some(core) = self.myself.upgrade() else { return };
        let (core, token) = (UnderWay::new(core), *token);
        // This runs on the engine's thread: if an attempt is under way there, it has come to its
        // end by then.
        engine::spawn(async move {
            if core.known(&token).is_none_or(|known| !known.begin_deleting()) {
                return;
            }
            while let Err(error) = core.try_to_delete_node(&token).await {
                if core.closed.load(Ordering::Acquire) {
                    // The node ends with its session.
                    return;
                }
                if !error.is_retryable() {
                    tracing::warn!(
                        "a node could not be deleted, and stays until its session ends: {error}"
                    );
                    return;
                }
                tokio::time::sleep(AGAIN).await;
            }
        });
    }

    /// Acts on what a session reports.
    fn hear(&self, session: &Arc<Session>, news: News) {
        match news {
            News::Reconnected => (self.sink)(Signal::Reconnected),
            News::ConnectionLost => (self.sink)(Signal::Suspect(Scope::All)),
            News::Changed { whose: Watched::Ahead(lock), .. } => {
                (self.sink)(Signal::Look(Scope::Lock(lock.to_string())));
            }
            News::Changed { whose: Watched::Own(token), deleted } => {
                if deleted {
                    self.lose(&token);
                }
            }
            News::Tick => {
                self.end_lapsed(session);
                self.end_unused(session);
            }
            News::Ended => {
                for (token, had_lease) in self.take_all_of(session) {
                    if had_lease {
                        (self.sink)(Signal::Ended { token, reason: LossReason::Session });
                    }
                }
                (self.sink)(Signal::Look(Scope::All));
            }
        }
    }

    fn take_all_of(&self, session: &Arc<Session>) -> Vec<(Token, bool)> {
        let mut taken = Vec::new();
        open(&self.contenders).retain(|token, contender| {
            let stays = !Arc::ptr_eq(&contender.session, session);
            if !stays {
                taken.push((*token, contender.lease().is_some()));
            }
            stays
        });
        taken
    }

    /// Deletes the nodes of leases that nobody has renewed in time. Their session lives on, and
    /// would keep them for ever.
    fn end_lapsed(&self, session: &Session) {
        let now = Moment::now();
        // The tick of one session serves all others of this time.
        let looked = Moment::from_nanos(self.looked.load(Ordering::Relaxed));
        if now.since(looked) < session.lease_time() / 6 {
            return;
        }
        self.looked.store(now.nanos(), Ordering::Relaxed);
        let lapsed: Vec<Token> = open(&self.contenders)
            .iter()
            .filter(|(_, contender)| contender.lease().is_some_and(|until| until < now))
            .map(|(token, _)| *token)
            .collect();
        for token in lapsed {
            self.delete_in_background(&token);
        }
    }

    /// Ends a session that nobody uses. Otherwise, a program whose locks have ever new TTLs would
    /// have ever more sessions.
    fn end_unused(&self, session: &Arc<Session>) {
        let mut sessions = open(&self.sessions);
        if sessions.len() > 1 && session.unused_for() > UNUSED && session.taken.is_nothing() {
            sessions.retain(|other| !Arc::ptr_eq(other, session));
            session.close();
        }
    }

    /// Ends every session, with all nodes that it still has.
    pub(super) fn close(&self) {
        if self.closed.swap(true, Ordering::AcqRel) {
            return;
        }
        let sessions = open(&self.sessions).clone();
        for session in &sessions {
            session.close();
        }
        let Some(core) = self.myself.upgrade() else { return };
        // This count has the end of the process wait for the sessions.
        let core = UnderWay::new(core);
        engine::spawn(async move {
            let closed = async {
                for session in sessions {
                    session.closed().await;
                }
            };
            let _ = tokio::time::timeout(CLOSING, closed).await;
            drop(core);
        });
    }
}
