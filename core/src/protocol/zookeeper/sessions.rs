//! A client's sessions, and its claims in all queues: which claim is in which session, and what to
//! do when a session ends or a node is gone.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use rustc_hash::FxHashMap;

use super::contender::{Contender, Node};
use super::ensemble::Ensemble;
use super::queue::Queue;
use super::quota::{self, SessionQuota};
use super::session::{Failure, Session, SessionEvent, WatchReason};
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::base::log::log;
use crate::base::options::{ClientOptions, DEFAULT_TTL, whole_ms};
use crate::base::panics::caught;
use crate::base::sync::{Mutex, MutexGuard};
use crate::base::token::Token;
use crate::protocol::tasks::{self, InFlight, join_all, signal, timeout_at};
use crate::protocol::{Answer, Claim, Scope, Signal};

/// How long a closing client waits for the end of its sessions.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(300);
/// How long a lease is held before its node is watched.
const WATCH_DELAY: Duration = Duration::from_millis(50);
/// If there are several sessions, one that was not used for this time is ended.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The TTLs that always get a session of their own, in seconds.
const ROUND_TTLS: [u64; 11] = [1, 2, 4, 6, 10, 15, 20, 30, 40, 60, 120];
/// How many sessions may have another TTL. Each is a connection, and a server accepts 60 from a host.
const MAX_ODD_SESSIONS: usize = 4;
/// The first pause between retries. It doubles up to one of the limits below.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const MAX_CONNECT_PAUSE: Duration = Duration::from_millis(400);
const MAX_DELETE_PAUSE: Duration = Duration::from_secs(2);

/// The `ZooKeeper` backend of one client.
pub(crate) struct EnsembleClient {
    weak_self: Weak<Self>,
    pub(super) ensemble: Arc<Ensemble>,
    pub(super) prefix: String,
    /// The sessions, of which [`session_ttl`] chooses one for each claim.
    sessions: Mutex<Vec<Arc<Session>>>,
    contenders: Mutex<FxHashMap<Token, Arc<Contender>>>,
    /// Counts the claims that are withdrawn in the background.
    withdrawals: InFlight,
    closed: AtomicBool,
    /// When the client last checked for expired leases, in ns.
    last_expiry_check: AtomicU64,
}

/// A claim's contender and the queue; `None` if the claim has ended.
type PollState = Option<(Arc<Contender>, Arc<Queue>)>;

impl std::fmt::Debug for EnsembleClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Core").field("ensemble", &self.ensemble).finish_non_exhaustive()
    }
}

/// Continues a node's deletion in the background, if it is dropped before the deletion has
/// succeeded.
struct DeleteOnDrop<'a> {
    client: &'a EnsembleClient,
    /// The claim's token; `None` once its node is deleted.
    token: Option<Token>,
}

impl Drop for DeleteOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(token) = &self.token {
            self.client.delete_in_background(token);
        }
    }
}

fn lock_mutex<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// Returns the TTL of the session for a lock with this TTL, in ms. A session has one timeout, so
/// computed TTLs have to share sessions. They are rounded down, as a killed holder must not block its
/// lock for longer than its TTL.
fn session_ttl(sessions: &[Arc<Session>], ttl_ms: u64) -> u64 {
    let round = ROUND_TTLS.map(|seconds| seconds * 1000);
    let odd = sessions.iter().filter(|session| !round.contains(&session.ttl_ms));
    if odd.clone().count() < MAX_ODD_SESSIONS || odd.clone().any(|odd| odd.ttl_ms == ttl_ms) {
        return ttl_ms;
    }
    round.into_iter().rfind(|&rounded| rounded <= ttl_ms).unwrap_or(round[0])
}

/// Watches a lease's node for its deletion. The watch is set after a delay, as most leases have ended
/// by then, and save that request.
fn watch_own_node(contender: &Arc<Contender>) {
    let contender = contender.clone();
    tasks::spawn(async move {
        tasks::sleep(WATCH_DELAY).await;
        if contender.lease().is_some() {
            contender.watch_own_node().await;
        }
    });
}

impl EnsembleClient {
    /// Makes the service of one client. Nothing is opened before the first request.
    pub(crate) fn new(ensemble: Arc<Ensemble>, options: &ClientOptions) -> Arc<Self> {
        Arc::new_cyclic(|weak_self| Self {
            weak_self: weak_self.clone(),
            ensemble,
            prefix: options.prefix.clone().unwrap_or_default(),
            sessions: Mutex::default(),
            contenders: Mutex::default(),
            withdrawals: InFlight::default(),
            closed: AtomicBool::new(false),
            last_expiry_check: AtomicU64::new(0),
        })
    }

    /// Reserves this many bytes in a session for locks with this TTL. Starts a session if none has
    /// enough left.
    async fn reserve(&self, ttl_ms: u64, bytes: usize) -> Result<SessionQuota> {
        if self.closed.load(Ordering::Acquire) {
            return Err(Error::closed());
        }
        let quota = {
            let mut sessions = lock_mutex(&self.sessions);
            sessions.retain(|session| !session.has_ended());
            let ttl_ms = session_ttl(&sessions, ttl_ms);
            let mut fitting = sessions.iter().filter(|session| session.ttl_ms == ttl_ms);
            fitting.find_map(|session| SessionQuota::take(session, bytes)).unwrap_or_else(|| {
                let begun = self.begin_session(ttl_ms);
                sessions.push(begun.clone());
                SessionQuota::first(begun, bytes)
            })
        };
        let session = &quota.session;
        session.mark_used();
        let chroot = &self.ensemble.url.chroot;
        if self.ensemble.is_observer {
            session.fences.prepare_observer(session, chroot).await?;
        } else {
            session.fences.prepare(session, chroot).await?;
        }
        Ok(quota)
    }

    fn begin_session(&self, ttl_ms: u64) -> Arc<Session> {
        let session = Arc::new(Session::new(self.ensemble.clone(), ttl_ms));
        let (client, kept) = (self.weak_self.clone(), session.clone());
        tasks::spawn(async move {
            let notify = |event| {
                if let Some(client) = client.upgrade() {
                    client.handle_event(&kept, event);
                }
            };
            while let Err(error) = caught(kept.run(&notify)).await {
                log!(error, "{error}; the session's task is started again");
                tasks::sleep(RETRY_PAUSE).await;
            }
        });
        session
    }

    /// Any session, for requests that are not about a claim.
    pub(super) async fn any_session(&self) -> Result<Arc<Session>> {
        let usual = whole_ms(DEFAULT_TTL);
        let ttl_ms = {
            let sessions = lock_mutex(&self.sessions);
            let living = sessions.iter().find(|session| !session.has_ended());
            living.map_or(usual, |session| session.ttl_ms)
        };
        Ok(self.reserve(ttl_ms, 0).await?.session.clone())
    }

    /// Connects any session. Retries until the deadline if its server stops or the ensemble elects a
    /// leader, but not if all servers are unreachable.
    pub(super) async fn connect(&self, deadline: Moment) -> Result<()> {
        let mut pause = RETRY_PAUSE;
        loop {
            let connected = self.any_session().await.map(drop);
            let soon = || lock_mutex(&self.sessions).iter().any(|session| session.may_serve_soon());
            let again = connected.as_ref().is_err_and(|error| error.is_retryable() && soon());
            if !again || tasks::now() + pause + RETRY_PAUSE > deadline {
                return connected;
            }
            tasks::sleep(pause).await;
            pause = (pause * 2).min(MAX_CONNECT_PAUSE);
        }
    }

    /// The error for a caller that has waited for a reply until its deadline.
    pub(super) fn timeout_error(&self) -> Error {
        let known =
            lock_mutex(&self.sessions).iter().find_map(|session| session.last_connection_error());
        known.unwrap_or_else(|| Error::unavailable("ZooKeeper did not answer in time"))
    }

    /// Returns a claim's contender, and creates it if necessary.
    async fn contender(&self, claim: &Arc<Claim>) -> Result<Arc<Contender>> {
        let known = || self.find_contender(&claim.token).filter(|known| !known.session.has_ended());
        if let Some(known) = known() {
            return Ok(known);
        }
        let lock = self.lock_node(&claim.name);
        let quota =
            self.reserve(claim.ttl_ms, quota::bytes_needed(&lock, claim.token.mode())).await?;
        // Another call may have created the contender meanwhile.
        if let Some(known) = known() {
            return Ok(known);
        }
        let begun = Arc::new(Contender::new(&self.ensemble, quota, claim, lock));
        lock_mutex(&self.contenders).insert(claim.token, begun.clone());
        Ok(begun)
    }

    /// Tries to get a lock, or joins its queue.
    pub(super) async fn attempt(&self, claim: &Arc<Claim>, may_queue: bool) -> Result<Answer> {
        let (answer, contender) = loop {
            let contender = self.contender(claim).await?;
            let node = contender.node().await;
            // A withdrawal that locked the node first may have removed this contender. A node
            // created for it would be orphaned, and keep the lock taken for as long as the session
            // lives.
            let known = self.find_contender(&claim.token);
            if known.is_some_and(|known| Arc::ptr_eq(&known, &contender)) {
                break (contender.attempt(node, may_queue).await, contender.clone());
            }
        };
        match answer {
            Ok(Answer::Busy { .. }) => self.forget(&claim.token),
            Err(_) if contender.has_no_node() => self.forget(&claim.token),
            // Mark the error as ambiguous, so that a caller that gives up withdraws the claim.
            Err(error) if error.is_retryable() => return Err(error.maybe_done()),
            Err(_) => self.delete_in_background(&claim.token),
            Ok(Answer::Granted { .. }) => watch_own_node(&contender),
            Ok(_) => {}
        }
        answer
    }

    fn find_contender(&self, token: &Token) -> Option<Arc<Contender>> {
        lock_mutex(&self.contenders).get(token).cloned()
    }

    fn forget(&self, token: &Token) {
        lock_mutex(&self.contenders).remove(token);
    }

    /// Returns the state of claims on one lock.
    pub(super) async fn poll(&self, claims: &[Arc<Claim>]) -> Result<Vec<Answer>> {
        let mut states = Vec::with_capacity(claims.len());
        // Usually all claims share one session, and the queue is read once.
        let mut seen: Option<(Arc<Session>, Arc<Queue>)> = None;
        for claim in claims {
            let known =
                self.find_contender(&claim.token).filter(|known| !known.session.has_ended());
            let Some(contender) = known else {
                states.push(None);
                continue;
            };
            let queue = match &seen {
                Some((session, queue)) if Arc::ptr_eq(session, &contender.session) => queue.clone(),
                _ => {
                    let queue = Arc::new(contender.queue().await?);
                    seen = Some((contender.session.clone(), queue.clone()));
                    queue
                }
            };
            states.push(Some((contender, queue)));
        }
        // Check the claims concurrently: after a broken connection, each needs new watches.
        let look = |(claim, states): (&Arc<Claim>, PollState)| {
            let token = claim.token;
            async move {
                let answer = match &states {
                    Some((contender, queue)) => {
                        contender.check_position(&mut *contender.node().await, queue).await?
                    }
                    None => Answer::Gone,
                };
                match (&answer, states) {
                    (Answer::Gone, _) => self.forget(&token),
                    (Answer::Granted { .. }, Some((contender, _))) => watch_own_node(&contender),
                    _ => {}
                }
                Ok(answer)
            }
        };
        join_all(claims.iter().zip(states).map(look)).await.into_iter().collect()
    }

    /// Reports a lease as lost, because another client has deleted its node.
    fn report_loss(&self, token: &Token) {
        if self.find_contender(token).is_some_and(|known| known.lease().is_some()) {
            self.delete_in_background(token);
            signal(Signal::Ended { token: *token, reason: LossReason::Refused });
        }
    }

    /// Groups claims by their session. Those without a session form one more group.
    pub(super) fn group_by_session(&self, claims: &[Arc<Claim>]) -> Vec<Vec<Arc<Claim>>> {
        let (mut sessions, mut groups) = (Vec::new(), Vec::<Vec<_>>::new());
        for claim in claims {
            let session =
                self.find_contender(&claim.token).map(|known| Arc::as_ptr(&known.session));
            if let Some(at) = sessions.iter().position(|other| *other == session) {
                groups[at].push(claim.clone());
            } else {
                sessions.push(session);
                groups.push(vec![claim.clone()]);
            }
        }
        groups
    }

    /// Renews the leases of one session. Returns the new end of each, or `None` if its node is gone.
    pub(super) async fn extend(
        &self,
        claims: &[Arc<Claim>],
        deadline: Moment,
    ) -> Vec<Result<Option<Moment>>> {
        let mut extended: Vec<Result<Option<Moment>>> = vec![Ok(None); claims.len()];
        let (mut leases, mut paths) = (Vec::new(), Vec::new());
        for (place, claim) in claims.iter().enumerate() {
            let Some(contender) = self.find_contender(&claim.token) else { continue };
            let Some(path) = contender.path_of(&*contender.node().await) else { continue };
            leases.push((place, contender));
            paths.push(path);
        }
        let Some((_, first)) = leases.first() else { return extended };
        let refused = timeout_at(deadline, first.session.confirm(&paths)).await;
        let refused = refused.unwrap_or(Err(Failure::Lost));
        for (number, (place, contender)) in leases.into_iter().enumerate() {
            extended[place] = match refused.as_ref().map(|refused| refused[number]) {
                Ok(None) => {
                    let until = contender.session.valid_until();
                    contender.prolong_lease(until);
                    watch_own_node(&contender);
                    Ok(Some(until))
                }
                Ok(Some(_)) | Err(Failure::Ended) => {
                    self.delete_in_background(&claims[place].token);
                    Ok(None)
                }
                Err(failure) => Err(failure.clone().into_error(&paths[number])),
            };
        }
        extended
    }

    /// Deletes a claim's node, which releases or withdraws the claim; false if there was no node. A
    /// node does not expire while its session lives, so if this fails or is dropped, the deletion
    /// continues in the background.
    pub(super) async fn delete_node(&self, token: &Token) -> Result<bool> {
        let mut on_drop = DeleteOnDrop { client: self, token: Some(*token) };
        let left = self.try_to_delete_node(token).await;
        if left.is_ok() {
            on_drop.token = None;
        }
        left
    }

    async fn try_to_delete_node(&self, token: &Token) -> Result<bool> {
        let Some(contender) = self.find_contender(token) else { return Ok(false) };
        let mut node = contender.node().await;
        loop {
            let was_there = match contender.delete(&mut node).await {
                Ok(was_there) => was_there,
                // Retry on the next connection.
                Err(Failure::Lost) => continue,
                // The client has left the session itself, so the lease was not lost.
                Err(Failure::Ended) if self.closed.load(Ordering::Acquire) => {
                    return Err(Error::closed());
                }
                // The claim's nodes have ended with the session.
                Err(Failure::Ended) => {
                    *node = Node::NotCreated;
                    false
                }
                Err(failure) => return Err(contender.error(failure)),
            };
            self.forget(token);
            return Ok(was_there);
        }
    }

    /// Deletes the node of an abandoned claim in the background. The retries end with the session,
    /// as the node would block its lock until then.
    pub(super) fn delete_in_background(&self, token: &Token) {
        let Some(client) = self.weak_self.upgrade() else { return };
        let (guard, token) = (self.withdrawals.guard(), *token);
        // A cancelled attempt calls this from `Drop`. The task starts only after that attempt has
        // been dropped completely.
        tasks::spawn(async move {
            let _guard = guard;
            let Some(contender) = client.find_contender(&token) else { return };
            if !contender.begin_deleting() {
                return;
            }
            let (session, mut pause) = (contender.session.clone(), RETRY_PAUSE);
            drop(contender);
            while let Err(error) = client.try_to_delete_node(&token).await {
                if client.closed.load(Ordering::Acquire) {
                    // The node ends with its session.
                    return;
                }
                if session.last_connection_error().is_some() {
                    // Whatever kept the session from connecting, the node is there if it resumes.
                    session.reconnected().await;
                } else if error.is_retryable() {
                    tasks::sleep(pause).await;
                    pause = (pause * 2).min(MAX_DELETE_PAUSE);
                } else {
                    log!(
                        warn,
                        "a node could not be deleted, and stays until its session ends: {error}"
                    );
                    return;
                }
            }
        });
    }

    /// Keeps the node of a lease that its holder has left for this claim's TTL, and then deletes it.
    pub(super) fn delete_after_ttl(&self, claim: &Claim) {
        let Some(contender) = self.find_contender(&claim.token) else { return };
        let end = tasks::now() + claim.ttl();
        contender.prolong_lease(end);
        let client = self.weak_self.clone();
        let token = claim.token;
        tasks::spawn(async move {
            tasks::sleep_until(end).await;
            if let Some(client) = client.upgrade() {
                client.delete_in_background(&token);
            }
        });
    }

    /// Handles a session's event.
    fn handle_event(&self, session: &Arc<Session>, event: SessionEvent) {
        match event {
            SessionEvent::Reconnected => {
                // A session has no ticks in an outage, which a new leader may have let it outlast.
                self.delete_expired_leases();
                signal(Signal::Reconnected);
            }
            SessionEvent::ConnectionLost => signal(Signal::Suspect(Scope::All)),
            SessionEvent::Changed { reason: WatchReason::Ahead(lock), .. } => {
                signal(Signal::Poll(Scope::Lock(lock.to_string())));
            }
            SessionEvent::Changed { reason: WatchReason::Own(token), deleted } => {
                if deleted {
                    self.report_loss(&token);
                }
            }
            SessionEvent::Tick => {
                // One check covers all sessions, so skip it if another's tick has just run it.
                let checked = Moment::from_nanos(self.last_expiry_check.load(Ordering::Relaxed));
                if tasks::now().since(checked) >= session.lease_time() / 6 {
                    self.delete_expired_leases();
                }
                self.close_if_unused(session);
            }
            SessionEvent::Ended => {
                for (token, had_lease) in self.remove_contenders_of(session) {
                    if had_lease {
                        signal(Signal::Ended { token, reason: LossReason::Session });
                    }
                }
                signal(Signal::Poll(Scope::All));
            }
        }
    }

    fn remove_contenders_of(&self, session: &Arc<Session>) -> Vec<(Token, bool)> {
        let mut taken = Vec::new();
        lock_mutex(&self.contenders).retain(|token, contender| {
            let stays = !Arc::ptr_eq(&contender.session, session);
            if !stays {
                taken.push((*token, contender.lease().is_some()));
            }
            stays
        });
        taken
    }

    /// Deletes the nodes of leases that were not renewed in time. Their session lives on, and would
    /// keep them for ever.
    fn delete_expired_leases(&self) {
        let now = tasks::now();
        self.last_expiry_check.store(now.nanos(), Ordering::Relaxed);
        let lapsed: Vec<Token> = lock_mutex(&self.contenders)
            .iter()
            .filter(|(_, contender)| contender.lease().is_some_and(|until| until < now))
            .map(|(token, _)| *token)
            .collect();
        for token in lapsed {
            self.delete_in_background(&token);
        }
    }

    /// Closes an unused session, which frees its connection for another TTL.
    fn close_if_unused(&self, session: &Arc<Session>) {
        let mut sessions = lock_mutex(&self.sessions);
        if sessions.len() > 1 && session.unused_for() > IDLE_TIMEOUT && session.reserved.is_zero() {
            sessions.retain(|other| !Arc::ptr_eq(other, session));
            session.close();
        }
    }

    /// Waits for the withdrawals in the background, at most for one TTL. If they take longer, no
    /// server can be reached, and the nodes end with their sessions.
    pub(super) async fn drain(&self) {
        let longest = lock_mutex(&self.sessions).iter().map(|session| session.ttl_ms).max();
        let limit = Duration::from_millis(longest.unwrap_or(0));
        let _ = tasks::timeout(limit, self.withdrawals.drained()).await;
    }

    /// Ends every session, with all nodes that it still has.
    pub(super) async fn close_sessions(&self) {
        self.closed.store(true, Ordering::Release);
        let sessions = lock_mutex(&self.sessions).clone();
        for session in &sessions {
            session.close();
        }
        let closed = async {
            for session in sessions {
                session.closed().await;
            }
        };
        // A session whose close request reaches no server expires by itself.
        let _ = tasks::timeout(CLOSE_TIMEOUT, closed).await;
    }
}
