//! Makes the calls of a client, and repeats those that the server could not serve yet.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::answers::{Reply, not_understood, read_release, read_standing};
use super::link::{Common, Link};
use super::queue::{Failure, Outcome, Pending};
use super::refusal::lacks_schema;
use super::statements::{Call, Speaker};
use crate::backend::release::Tries;
use crate::backend::withdrawal::Withdrawal;
use crate::backend::withdrawing::withdraw;
use crate::backend::{Answer, Claim, Released};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::options::MAX_TTL;
use crate::process::under_way::{Count, Counts, UnderWay};
use crate::process::{engine, fork};

/// How long a call that nobody waits for may take, unless the response timeout is longer.
const UNAWAITED: Duration = Duration::from_secs(5);
/// After each call, the tidying rests this many times as long as the call took.
const TIDYING_REST: u32 = 3;

/// One database, as one client sees it.
pub(super) struct Core {
    pub(super) common: Arc<Common>,
    pub(super) speaker: Speaker,
    /// It carries every call, and listens. A cancel never overtakes its acquire there.
    pub(super) main: Link,
    /// It carries the tidying, and renewals while the main link is slow.
    pub(super) spare: Link,
    /// The background work for which closing the client waits.
    pub(super) background: Count,
    tidies: AtomicBool,
    generation: u64,
}

impl Counts for Core {
    fn count(&self) -> &Count {
        &self.background
    }
}

impl Core {
    pub(super) fn new(common: Common) -> Self {
        let common = Arc::new(common);
        Self {
            speaker: Speaker { prefix: common.prefix.clone() },
            main: Link::new(common.clone(), true),
            spare: Link::new(common.clone(), false),
            common,
            background: Count::default(),
            tidies: AtomicBool::new(false),
            generation: fork::generation(),
        }
    }

    /// Makes a call that may be repeated, on the main link.
    pub(super) async fn ask(&self, call: impl Fn() -> Call, deadline: Moment) -> Result<Reply> {
        loop {
            match self.main.send(call(), deadline).outcome().await {
                Err(failure) if failure.timed_out && has_time(deadline) => {}
                outcome => return outcome.map_err(Failure::into_error),
            }
        }
    }

    /// As [`ask`](Self::ask), for a call that only reads. `None` if the client is an observer, and
    /// the database has no schema yet.
    pub(super) async fn look(
        &self,
        call: impl Fn() -> Call,
        deadline: Moment,
    ) -> Result<Option<Reply>> {
        let had_no_schema = || self.common.report.lock().contains("schema_version:0\n");
        match self.ask(call, deadline).await {
            Err(error) if lacks_schema(&error) && had_no_schema() => Ok(None),
            reply => reply.map(Some),
        }
    }

    /// Makes a call that grants or renews leases of this TTL. The server does that only when it has
    /// noted on disk that they are in use.
    pub(super) async fn lease(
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
            self.note_use(link, ttl_ms, deadline).await?;
        }
    }

    async fn note_use(self: &Arc<Self>, link: &Link, ttl_ms: u64, deadline: Moment) -> Result<()> {
        if Moment::now() >= deadline {
            return Err(Error::unavailable("the server was not ready for locks in time"));
        }
        match link.send(Call::use_for(ttl_ms), deadline).outcome().await {
            Ok(is_due) if is_due.text() == "t" => self.tidy(),
            Ok(_) => {}
            // Another client's call waits for the disk.
            Err(failure) if failure.timed_out && has_time(deadline) => {}
            Err(failure) => return Err(failure.error.not_done()),
        }
        Ok(())
    }

    /// The deadline of a call that nobody waits for.
    fn background_deadline(&self) -> Moment {
        Moment::now() + UNAWAITED.max(self.common.response_timeout)
    }

    /// Has the server delete old locks. The calls go over the spare link, where no caller waits
    /// behind them, and leave the server and a pooler's sessions free most of the time.
    fn tidy(self: &Arc<Self>) {
        if self.tidies.swap(true, Ordering::Relaxed) {
            return;
        }
        let core = self.clone();
        // Closing waits for the first call: the round must advance also where every client closes
        // after one lock.
        let first_call = UnderWay::new(core.clone());
        engine::spawn(async move {
            let (mut link, mut begun) = (&core.spare, Moment::now());
            let next = |link: &Link| link.send(Call::tidy(), core.background_deadline());
            let mut outcome = next(link).outcome().await;
            // The server or the role's limit may allow no second connection.
            if outcome.as_ref().is_err_and(|failure| !failure.error.is_ambiguous()) {
                link = &core.main;
                outcome = next(link).outcome().await;
            }
            drop(first_call);
            while outcome.is_ok_and(|goes_on| goes_on.text() == "t") {
                tokio::time::sleep(Moment::now().since(begun) * TIDYING_REST).await;
                begun = Moment::now();
                outcome = next(link).outcome().await;
            }
            core.tidies.store(false, Ordering::Relaxed);
        });
    }

    pub(super) async fn attempt(
        self: &Arc<Self>,
        claim: &Arc<Claim>,
        queue: bool,
        deadline: Moment,
    ) -> Result<Answer> {
        let sent = Moment::now();
        loop {
            let acquire = self.main.send(self.speaker.acquire(claim, queue), deadline);
            match (Attempting { core: self, claim, acquire: Some(acquire) }).outcome().await {
                Ok(reply) if reply.text() == "unready" => {
                    self.note_use(&self.main, claim.ttl_ms, deadline).await?;
                }
                Ok(reply) => return self.read(reply.text(), claim, sent, reply.push),
                Err(failure) if failure.timed_out && has_time(deadline) => {}
                Err(failure) => return Err(failure.error),
            }
        }
    }

    pub(super) async fn poll(
        self: &Arc<Self>,
        claims: &[Arc<Claim>],
        deadline: Moment,
    ) -> Result<Vec<Answer>> {
        let (sent, poll) = (Moment::now(), || self.speaker.poll(claims));
        let reply = self.lease(&self.main, poll, longest(claims), deadline).await;
        let reply = reply.map_err(Failure::into_error)?;
        if reply.text().split(',').count() != claims.len() {
            return Err(not_understood("poll"));
        }
        let each = reply.text().split(',').zip(claims);
        each.map(|(text, claim)| self.read(text, claim, sent, reply.push)).collect()
    }

    fn read(&self, text: &str, claim: &Claim, sent: Moment, push: bool) -> Result<Answer> {
        let answer = read_standing(text, claim, sent, push)?;
        if let Answer::Granted { grant, .. } = answer {
            self.common.grants.note(claim.token, grant, claim.ttl());
        }
        Ok(answer)
    }

    /// If a release was `sent` before, "not held" means that an earlier try was carried out.
    pub(super) async fn release(
        &self,
        claim: &Claim,
        sent: bool,
        deadline: Moment,
    ) -> Result<Released> {
        let fence = self.common.grants.take(&claim.token).map_or(0, |grant| grant.fence);
        let mut tries = Tries::new(sent);
        loop {
            let answer = self.ask(|| self.speaker.release(claim, fence), deadline).await;
            if Moment::now() >= deadline || !tries.again(&answer) {
                return tries.read(answer.and_then(|reply| read_release(&reply)));
            }
        }
    }

    pub(super) async fn cancel(&self, claim: &Claim, deadline: Moment) -> Result<()> {
        let answer = self.ask(|| self.speaker.cancel(claim), deadline).await;
        // A message about its grant may have come just before the answer.
        self.common.grants.take(&claim.token);
        answer.map(drop)
    }
}

/// Whether a call can wait for a row once more, and still fail with the true reason.
fn has_time(deadline: Moment) -> bool {
    deadline.since(Moment::now()) > Duration::from_millis(600)
}

/// The longest TTL in ms, without those of the marks of jobs.
pub(super) fn longest(claims: &[Arc<Claim>]) -> u64 {
    claims
        .iter()
        .filter(|claim| claim.ttl() <= MAX_TTL)
        .map(|claim| claim.ttl_ms)
        .max()
        .unwrap_or(0)
}

/// An acquire whose claim is withdrawn behind it, if this is dropped before the answer was taken.
struct Attempting<'a> {
    core: &'a Arc<Core>,
    claim: &'a Arc<Claim>,
    acquire: Option<Pending>,
}

impl Attempting<'_> {
    async fn outcome(mut self) -> Outcome {
        let Some(acquire) = &mut self.acquire else { return Err(Error::closed().into()) };
        let outcome = acquire.outcome().await;
        self.acquire = None;
        outcome
    }
}

impl Drop for Attempting<'_> {
    fn drop(&mut self) {
        let Some(mut acquire) = self.acquire.take() else { return };
        if self.core.generation != fork::generation() {
            // It is the parent's.
            return std::mem::forget(acquire);
        }
        let (core, claim) = (self.core.clone(), self.claim.clone());
        let under_way = UnderWay::new(core.clone());
        let mut cancel = core.main.send(core.speaker.cancel(&claim), core.background_deadline());
        engine::spawn(async move {
            let straggles =
                acquire.outcome().await.is_err_and(|failure| failure.error.is_ambiguous());
            let is_cancelled = cancel.outcome().await.is_ok();
            core.common.grants.take(&claim.token);
            if straggles || !is_cancelled {
                let withdrawal = Withdrawal::new(claim.ttl(), straggles, Moment::now());
                let cancel = |deadline| Box::pin(core.cancel(&claim, deadline)) as _;
                withdraw(&claim, withdrawal, under_way, cancel).await;
            }
        });
    }
}
