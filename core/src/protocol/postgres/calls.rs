//! Sends a client's calls, and retries those that the server could not serve yet.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::errors::lacks_schema;
use super::link::{Link, LinkContext};
use super::queue::{Failure, Outcome, Pending};
use super::replies::{Reply, read_claim_status, unparsable_reply};
use super::statements::{Call, CommandBuilder};
use super::unanswered::Unanswered;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::options::MAX_TTL;
use crate::base::sync::Mutex;
use crate::protocol::restore_log::RestoreLog;
use crate::protocol::tasks::{InFlight, InFlightGuard, now, sleep, spawn, withdraw};
use crate::protocol::withdrawal::Withdrawal;
use crate::protocol::{Answer, Claim, Response, SetAnswer};

/// The timeout of a background call, unless the response timeout is longer.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(5);
/// After a call of `use()`, the server is ready for at least this long.
const READY_TIME: Duration = Duration::from_secs(30);
/// After each `tidy()` call, the cleanup pauses for this many times as long as the call took.
const TIDY_PAUSE_FACTOR: u32 = 3;
const ENDED_AT_GRANT: &str = "a lease ended as it was granted";

/// The PostgreSQL backend of one client.
pub(super) struct PostgresService {
    pub(super) context: Arc<LinkContext>,
    pub(super) commands: CommandBuilder,
    /// The link for all ordinary calls and for notifications. On it, a cancel can't overtake its
    /// acquire.
    pub(super) main: Link,
    /// The link for the cleanup, and for renewals while the main link is slow.
    pub(super) spare: Link,
    /// The background work that closing the client waits for.
    pub(super) background: InFlight,
    pub(super) unanswered: Unanswered,
    pub(super) restore_log: Mutex<RestoreLog>,
    is_tidying: AtomicBool,
    /// Whether an acquire was sent. The first one asks whether the cleanup is due: `use()` says so
    /// to only one client in a minute, and short-lived clients make just one `tidy()` call each.
    has_attempted: AtomicBool,
    /// Until when the server is expected to be ready, and up to which TTL in ms.
    readiness: Mutex<(Moment, u64)>,
}

impl PostgresService {
    pub(super) fn new(context: LinkContext) -> Self {
        let context = Arc::new(context);
        Self {
            commands: CommandBuilder { prefix: context.prefix.clone() },
            main: Link::new(context.clone(), true),
            spare: Link::new(context.clone(), false),
            context,
            background: InFlight::default(),
            unanswered: Unanswered::default(),
            restore_log: Mutex::default(),
            is_tidying: AtomicBool::new(false),
            has_attempted: AtomicBool::new(false),
            readiness: Mutex::new((Moment::PAST, 0)),
        }
    }

    /// Sends an idempotent call on the main link, and retries it if the server times it out.
    pub(super) async fn call_with_retry(
        &self,
        call: impl Fn() -> Call,
        deadline: Moment,
    ) -> Result<Reply> {
        call_with_retry_on(&self.main, call, deadline).await
    }

    /// As [`call_with_retry`](Self::call_with_retry), for a call that only reads. `None` if the client is an
    /// observer, and the database has no schema yet.
    pub(super) async fn read_call(
        &self,
        link: &Link,
        call: impl Fn() -> Call,
        deadline: Moment,
    ) -> Result<Option<Reply>> {
        let had_no_schema = || self.context.report.lock().contains("schema_version:0\n");
        match call_with_retry_on(link, call, deadline).await {
            Err(error) if lacks_schema(&error) && had_no_schema() => Ok(None),
            reply => reply.map(Some),
        }
    }

    /// Sends a call that grants or renews leases of this TTL. If the server replies `unready`,
    /// first has it record on disk that such leases are in use, and retries.
    pub(super) async fn lease_call(
        self: &Arc<Self>,
        link: &Link,
        call: impl Fn() -> Call,
        ttl_ms: u64,
        deadline: Moment,
    ) -> Outcome {
        loop {
            let reply = link.send(call(), deadline).outcome().await?;
            if reply.text() != "unready" {
                return Ok(reply);
            }
            self.record_ttl_in_use(link, ttl_ms, deadline).await?;
        }
    }

    async fn record_ttl_in_use(
        self: &Arc<Self>,
        link: &Link,
        ttl_ms: u64,
        deadline: Moment,
    ) -> Result<()> {
        if now() >= deadline {
            return Err(Error::unavailable("the server was not ready for locks in time"));
        }
        match link.send(Call::record_ttl(ttl_ms), deadline).outcome().await {
            Ok(is_due) if is_due.text() == "t" => self.tidy(),
            Ok(_) => {}
            // Another client's `use()` has locked the row while it waits for the disk or a replica.
            Err(failure) if failure.timed_out => {
                // The role may lack the permission, and then the wait ends with the replica's return.
                let _ = link.send(Call::end_replica_wait(), deadline).outcome().await;
                if !has_time_for_retry(deadline) {
                    return Err(failure.error.not_done());
                }
            }
            Err(failure) => return Err(failure.error.not_done()),
        }
        Ok(())
    }

    /// Sends `use()` ahead of an acquire if the server may have been idle. The reply `unready` would
    /// cost each call of a burst two more round trips.
    pub(super) fn record_ttl_ahead(self: &Arc<Self>, claim: &Claim, deadline: Moment) {
        let ttl_ms = longest_ttl(claim.all_claims());
        let mut readiness = self.readiness.lock();
        let (until, longest) = *readiness;
        if now() < until && ttl_ms <= longest {
            return;
        }
        *readiness = (now() + READY_TIME, ttl_ms.max(longest));
        let mut recording = self.main.send(Call::record_ttl(ttl_ms), deadline);
        let service = self.clone();
        spawn(async move {
            if recording.outcome().await.is_ok_and(|is_due| is_due.text() == "t") {
                service.tidy();
            }
        });
    }

    /// Returns the deadline for a background call.
    fn background_deadline(&self) -> Moment {
        now() + BACKGROUND_TIMEOUT.max(self.context.response_timeout)
    }

    /// Has the server delete old locks. The calls use the spare link, where no caller waits behind
    /// them, and pause so that the server and a pooler's sessions are free most of the time.
    fn tidy(self: &Arc<Self>) {
        if self.is_tidying.swap(true, Ordering::Relaxed) {
            return;
        }
        let service = self.clone();
        // Closing waits for the first call, so that the cleanup advances even if every client
        // closes after one lock.
        let first_call = service.background.guard();
        spawn(async move {
            let (mut link, mut begun) = (&service.spare, now());
            let next = |link: &Link| link.send(Call::tidy(), service.background_deadline());
            let mut outcome = next(link).outcome().await;
            // The server or the role's limit may allow no second connection.
            if outcome.as_ref().is_err_and(|failure| !failure.error.is_ambiguous()) {
                link = &service.main;
                outcome = next(link).outcome().await;
            }
            drop(first_call);
            while outcome.is_ok_and(|has_more| has_more.text() == "t") {
                sleep(now().since(begun) * TIDY_PAUSE_FACTOR).await;
                begun = now();
                outcome = next(link).outcome().await;
            }
            service.is_tidying.store(false, Ordering::Relaxed);
        });
    }

    pub(super) async fn attempt(
        self: &Arc<Self>,
        claim: &Arc<Claim>,
        queue: bool,
        deadline: Moment,
    ) -> Result<Response> {
        let sent = now();
        self.record_ttl_ahead(claim, deadline);
        loop {
            let is_first = !self.has_attempted.swap(true, Ordering::Relaxed);
            let acquire = self.main.send(self.commands.acquire(claim, queue, is_first), deadline);
            match (CancelOnDrop { service: self, claim, acquire: Some(acquire) }).outcome().await {
                // "unready" asks for the lock's TTL to be recorded first. A waiting set whose later
                // lock is unready needs no retry here: it keeps its grants, and its next request
                // begins with that lock.
                Ok(reply)
                    if reply.text() == "unready" || !queue && reply.text().ends_with("unready") =>
                {
                    let ttl_ms = claim.all_claims().nth(reply.text().matches(',').count());
                    let ttl_ms = ttl_ms.map_or(claim.ttl_ms, |unready| unready.ttl_ms);
                    self.record_ttl_in_use(&self.main, ttl_ms, deadline).await?;
                }
                Ok(reply) if reply.text() == "gone" && !queue && is_plain(claim) => {
                    // An earlier copy of this request got the lock, which may be free again.
                    return Err(Error::unavailable(ENDED_AT_GRANT).maybe_done());
                }
                Ok(reply) => {
                    if is_first && reply.is_tidying_due() {
                        self.tidy();
                    }
                    let response = if reply.text().contains(',') {
                        Response::Set(self.read_set(&reply, claim, queue, sent)?)
                    } else {
                        Response::Attempt(self.read(reply.text(), claim, sent, reply.push)?)
                    };
                    return self.renew_claimed_offers(claim, response, deadline).await;
                }
                Err(failure) if failure.timed_out && has_time_for_retry(deadline) => {}
                Err(failure) => return Err(failure.error),
            }
        }
    }

    /// Reads the answers for a claim that was granted, and for its further claims up to the first
    /// taken lock.
    fn read_set(
        &self,
        reply: &Reply,
        first: &Claim,
        waits: bool,
        sent: Moment,
    ) -> Result<SetAnswer> {
        let mut grants = Vec::new();
        for (text, claim) in reply.text().split(',').zip(first.all_claims()) {
            match read_claim_status(text, claim, sent, reply.push) {
                Ok(Answer::Granted { grant, valid_until }) => grants.push((grant, valid_until)),
                _ if waits && !grants.is_empty() => break,
                answer => return answer.map(|_| SetAnswer::Taken(grants.len())),
            }
        }
        for (claim, (grant, _)) in first.all_claims().zip(&grants) {
            self.context.grants.note(claim.token, *grant, claim.ttl());
        }
        Ok(SetAnswer::Granted(grants))
    }

    /// Renews the leases whose offers were claimed. `acquire()` moves a lease's end, but keeps the
    /// offer's TTL. The server would take the later end for a step back of its clock, and cut it.
    async fn renew_claimed_offers(
        self: &Arc<Self>,
        claim: &Arc<Claim>,
        response: Response,
        deadline: Moment,
    ) -> Result<Response> {
        let granted = match &response {
            Response::Attempt(Answer::Granted { .. }) => 1,
            Response::Set(SetAnswer::Granted(grants)) => grants.len(),
            _ => 0,
        };
        let claims = std::iter::once(claim).chain(claim.further_claims()).take(granted);
        let claimed: Vec<_> = claims.filter(|claim| claim.follows_offer).cloned().collect();
        if claimed.is_empty() {
            return Ok(response);
        }
        // A copy on the spare link could return the lease while this renewal still waits. It would
        // then arrive late, and change an expiry that the holder already counts on.
        let renewed = self.extend(self.main_only(), &claimed, deadline).await;
        match renewed.into_iter().collect::<Result<Option<Vec<_>>>>() {
            Ok(Some(_)) => Ok(response),
            Ok(None) if granted == 1 => Ok(Response::Attempt(Answer::Gone)),
            // The set's other locks are held, so the caller has to retry or withdraw it.
            Ok(None) => Err(Error::unavailable(ENDED_AT_GRANT).maybe_done()),
            Err(error) => Err(error.maybe_done()),
        }
    }

    pub(super) async fn poll(
        self: &Arc<Self>,
        claims: &[Arc<Claim>],
        deadline: Moment,
    ) -> Result<Vec<Answer>> {
        let (sent, poll) = (now(), || self.commands.poll(claims));
        let reply = self
            .lease_call(&self.main, poll, longest_ttl(claims.iter().map(Arc::as_ref)), deadline)
            .await;
        let reply = reply.map_err(Failure::into_error)?;
        if reply.text().split(',').count() != claims.len() {
            return Err(unparsable_reply("poll"));
        }
        let each = reply.text().split(',').zip(claims);
        each.map(|(text, claim)| self.read(text, claim, sent, reply.push)).collect()
    }

    fn read(&self, text: &str, claim: &Claim, sent: Moment, push: bool) -> Result<Answer> {
        let answer = read_claim_status(text, claim, sent, push)?;
        if let Answer::Granted { grant, .. } = answer {
            self.context.grants.note(claim.token, grant, claim.ttl());
        }
        Ok(answer)
    }

    pub(super) async fn cancel(&self, claim: &Claim, deadline: Moment) -> Result<()> {
        let reply = self.call_with_retry(|| self.commands.cancel(claim), deadline).await;
        // A grant notification may have arrived just before the reply.
        self.context.grants.end(&claim.token);
        reply.map(drop)
    }

    /// Cancels a claim with retries. `straggles` is true if its acquire may still reach the server.
    async fn withdraw(&self, claim: &Claim, straggles: bool, guard: InFlightGuard) {
        let withdrawal = Withdrawal::new(claim.ttl(), straggles, now());
        let cancel = |deadline| Box::pin(self.cancel(claim, deadline)) as _;
        withdraw(claim, withdrawal, guard, cancel).await;
    }
}

async fn call_with_retry_on(
    link: &Link,
    call: impl Fn() -> Call,
    deadline: Moment,
) -> Result<Reply> {
    loop {
        match link.send(call(), deadline).outcome().await {
            Err(failure) if failure.timed_out && has_time_for_retry(deadline) => {}
            outcome => return outcome.map_err(Failure::into_error),
        }
    }
}

/// Whether there is time for another wait for a row (500 ms), so that a retry fails with the real
/// reason and not by its deadline.
pub(super) fn has_time_for_retry(deadline: Moment) -> bool {
    deadline.since(now()) > Duration::from_millis(600)
}

/// Whether a claim asks for a free lock, and not for an offer, a done marker or another's lease.
fn is_plain(claim: &Claim) -> bool {
    !claim.follows_offer && !claim.is_marker && claim.adopts.is_none()
}

/// Returns the longest TTL in ms, ignoring the claims of done markers.
pub(super) fn longest_ttl<'a>(claims: impl Iterator<Item = &'a Claim>) -> u64 {
    claims.filter(|claim| claim.ttl() <= MAX_TTL).map(|claim| claim.ttl_ms).max().unwrap_or(0)
}

/// An acquire in flight. If it is dropped before its outcome, a cancel follows on the same link.
struct CancelOnDrop<'a> {
    service: &'a Arc<PostgresService>,
    claim: &'a Arc<Claim>,
    acquire: Option<Pending>,
}

impl CancelOnDrop<'_> {
    async fn outcome(mut self) -> Outcome {
        let Some(acquire) = &mut self.acquire else { return Err(Error::closed().into()) };
        let outcome = acquire.outcome().await;
        self.acquire = None;
        outcome
    }
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        // A done marker is true if the server has stored it, so it is never withdrawn.
        let Some(mut acquire) = self.acquire.take().filter(|_| !self.claim.is_marker) else {
            return;
        };
        let (service, claim) = (self.service.clone(), self.claim.clone());
        let guard = service.background.guard();
        let mut cancel =
            service.main.send(service.commands.cancel(&claim), service.background_deadline());
        spawn(async move {
            let straggles =
                acquire.outcome().await.is_err_and(|failure| failure.error.is_ambiguous());
            let is_cancelled = cancel.outcome().await.is_ok();
            service.context.grants.end(&claim.token);
            // The machine withdraws the further claims, but can't know that the acquire may arrive
            // later.
            for further in claim.further_claims().iter().filter(|_| straggles) {
                let further = further.clone();
                let service = service.clone();
                let guard = service.background.guard();
                spawn(async move { service.withdraw(&further, true, guard).await });
            }
            if straggles || !is_cancelled {
                service.withdraw(&claim, straggles, guard).await;
            }
        });
    }
}
