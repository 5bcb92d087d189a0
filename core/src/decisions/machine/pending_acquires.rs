//! Drives an acquire through its stages: attempt and wait (`attempts.rs`), replication, and the
//! check for a finished job (`jobs.rs`). An acquire of several locks goes through them for each
//! lock, or for each set of locks that one attempt gets (`sets.rs`).

use std::ops::RangeFrom;
use std::sync::Arc;
use std::time::Duration;

use super::attempts::Caller;
use super::background_jobs::BackgroundJob;
use super::holder_lookups::HolderLookup;
use super::jobs::{MarkerAcquire, MarkerStage};
use super::meter::Wait;
use super::phases::{Phase, Phases};
use super::sets::SetProgress;
use super::{Action, Event, Lock, Machine, ReplyTo, Request, Response, why};
use crate::base::clock::Moment;
use crate::base::detached::not_adoptable;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::ids::{CallId, JobId, LeaseId, LingerId};
use crate::base::impossible::impossible;
use crate::base::options::LockOptions;
use crate::base::token::Token;
use crate::base::unhashed::Unhashed;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::group::{Step, limit_after_restart};
use crate::decisions::replica_tries::{self, ReplicaBackoff, too_few_replicas};
use crate::decisions::timeouts::{set_ended_early, set_timed_out, timed_out};

/// A single attempt, limited only by the client's response timeout.
pub(crate) const ONCE: WaitLimit = WaitLimit::Once(Duration::MAX);

/// The parameters of an acquire call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct AcquireParams {
    pub(crate) wait_limit: WaitLimit,
    /// True for `try_acquire`: a taken lock gives `Busy`, not an error.
    pub(crate) is_try: bool,
    /// When the acquire began. The wait limit counts from here.
    pub(crate) since: Moment,
}

impl AcquireParams {
    pub(crate) fn new(wait_limit: WaitLimit, is_try: bool, since: Moment) -> Self {
        Self { wait_limit, is_try, since }
    }
}

/// An acquire of one or several locks that has not ended yet.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) struct PendingAcquire {
    pub(super) lock: Arc<Lock>,
    pub(super) wait_limit: WaitLimit,
    pub(super) since: Moment,
    pub(super) is_try: bool,
    /// The leases acquired so far, in acquisition order.
    pub(super) taken: Vec<LeaseId>,
    /// Set if the acquire takes several locks.
    pub(super) set: Option<Box<SetProgress>>,
    /// Set if the acquire writes a done marker, or has failed to read one.
    pub(super) marker: Option<Box<MarkerAcquire>>,
    /// Set if the acquire is more than one attempt or one wait for each lock.
    pub(super) phases: Option<Box<Phases>>,
    pub(super) stage: AcquireStage,
    /// The backoff for acquiring the current lock again after it reached too few replicas.
    replica_backoff: ReplicaBackoff,
    /// Why the last request about the done marker failed, or the wait for the lock.
    pub(super) error: Option<Error>,
    pub(super) holder_lookup: HolderLookup,
    /// The token of the wait that has timed out. The lookup may see a last grant to it.
    pub(super) cancelled_token: Option<Token>,
    /// Set while the acquire waits in the queue for its current lock.
    pub(super) wait: Unhashed<Option<Wait>>,
    /// The time limit with one short recovery pause added; `None` until the acquire meets a pause.
    pub(super) limit_with_pause: Option<Moment>,
}

/// The progress of an acquire with its current lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum AcquireStage {
    /// An attempt is in flight, or the caller waits in the server's queue.
    Acquiring,
    /// The caller waits for a lingering lock. The fields are the lock's id and the waiter's id in
    /// its table.
    WaitingLocally(LingerId, u64),
    /// This lease is granted, and is waiting for replicas.
    Replicating(LeaseId),
    /// This lease is granted, and waits for this job's timer (`pacing.rs`).
    DelayingGrant(LeaseId, JobId),
    /// The acquire is retried after a delay.
    Delayed,
    /// The acquire makes its next attempt when this job runs, at the end of a recovery pause.
    AwaitingPauseEnd(JobId),
    /// A request about a job's done marker is in flight, or waits for its retry.
    Marker(MarkerStage),
    /// The acquire has timed out, and waits for the holder's name until this job runs.
    NamingHolder(JobId),
}

impl PendingAcquire {
    pub(super) fn new(lock: Arc<Lock>, params: AcquireParams) -> Self {
        let tries_first = lock.options.tries_first();
        Self {
            phases: tries_first.then(|| Box::new(Phases::new(Phase::Try, Vec::new(), false))),
            wait_limit: lock.wait_limit(params.wait_limit),
            set: (lock.count() > 1).then(|| Box::new(SetProgress::new(params.since))),
            lock,
            since: params.since,
            is_try: params.is_try,
            marker: None,
            taken: Vec::new(),
            stage: AcquireStage::Acquiring,
            replica_backoff: ReplicaBackoff::default(),
            error: None,
            holder_lookup: HolderLookup::NotSent,
            cancelled_token: None,
            wait: Unhashed(None),
            limit_with_pause: None,
        }
    }

    /// The lock that is being acquired now.
    pub(super) fn current_lock(&self) -> Arc<Lock> {
        let skipped = self.set.as_ref().map_or(0, |set| set.skipped);
        self.lock.get(self.lock.index_after(self.taken.len() + skipped))
    }

    /// The leases in `taken` that the same attempt has granted as the current lock's. One wait for
    /// replicas confirms or fails all of them.
    fn granted_together(&self) -> RangeFrom<usize> {
        self.taken.len() - self.set.as_ref().map_or(0, |set| set.earlier_grants_in_attempt)..
    }

    /// The options of the lock that is being acquired now.
    fn current_options(&self) -> &LockOptions {
        self.lock.options_of(self.lock.index_after(self.taken.len()))
    }

    /// The current lock's lease, if it is granted but not yet in `taken`.
    pub(super) fn lease(&self) -> Option<LeaseId> {
        match self.stage {
            AcquireStage::Replicating(lease) | AcquireStage::DelayingGrant(lease, _) => Some(lease),
            AcquireStage::Marker(stage) => stage.lease(),
            AcquireStage::Acquiring
            | AcquireStage::WaitingLocally(..)
            | AcquireStage::NamingHolder(_)
            | AcquireStage::AwaitingPauseEnd(_)
            | AcquireStage::Delayed => None,
        }
    }
}

/// The host's calls that start, observe or cancel an acquire.
impl Machine {
    /// The locks of this caller's acquire, if there are several.
    pub(crate) fn set_of(&self, caller: Caller) -> Option<&Arc<Lock>> {
        self.pending_acquires
            .get(&caller)
            .map(|acquire| &acquire.lock)
            .filter(|all| all.count() > 1)
    }

    /// The id of the request by which an acquire goes on, right after it has got some of its locks.
    pub(crate) fn next_part_request(&self, caller: Caller) -> Option<u64> {
        let Action::Request { request_id, reply_to, .. } = self.actions.back()? else {
            return None;
        };
        let goes_on = match reply_to {
            ReplyTo::Attempt { caller: next, .. } => {
                // The outer lease of a lingering lock has an attempt, but no acquire.
                *next == caller && !self.pending_acquires.get(&caller)?.taken.is_empty()
            }
            ReplyTo::Replicate { caller: next, .. } => *next == caller,
            _ => false,
        };
        goes_on.then_some(*request_id)
    }

    /// Starts an acquire. The call ends with [`Event::Acquired`] or [`Event::Failed`], or with
    /// [`Event::Busy`] if `params.is_try` is set.
    pub(crate) fn acquire(
        &mut self,
        call: CallId,
        lock: &Arc<Lock>,
        params: AcquireParams,
        now: Moment,
    ) {
        self.now = now;
        self.start_acquire(Caller::Call(call), PendingAcquire::new(lock.clone(), params));
    }

    /// Cancels a watch or an acquire call, and releases any lock that it gets. No event follows.
    pub(crate) fn give_up(&mut self, call: CallId, now: Moment) {
        self.now = now;
        self.remove_watch(call);
        if let Some(acquire) = self.cancel_acquire(Caller::Call(call)) {
            self.note_not_acquired(&acquire, Some(ErrorKind::Cancelled));
        }
    }
}

impl Machine {
    pub(super) fn start_acquire(&mut self, caller: Caller, mut acquire: PendingAcquire) {
        if let Err(error) = self.check_open_for(caller) {
            self.release_offers(&mut acquire);
            return self.report_outcome(caller, &acquire, Err(error.at(&acquire.lock.name)));
        }
        self.note_expiry(&acquire.lock.options);
        self.expire_blockers(&acquire);
        let lingers = (acquire.lock.count() == 1 && self.lingering.may_apply_to(&acquire.lock))
            .then(|| acquire.lock.clone());
        // A resumed acquire has used a part of its time, as has one with locks of several clients.
        let (wait_limit, since) = acquire.limit(self.now);
        let is_periodic = acquire.lock.options.every.is_some();
        self.pending_acquires.insert(caller, acquire);
        if is_periodic {
            return self.begin_marker_stage(caller, MarkerStage::BeforeAttempt);
        }
        match (caller, lingers) {
            (Caller::Call(call), Some(lock))
                if self.acquire_lingering(call, &lock, wait_limit, since) => {}
            _ => self.acquire_next(caller),
        }
    }

    /// Starts to acquire the next lock, or finishes the acquire if all locks are held.
    pub(super) fn acquire_next(&mut self, caller: Caller) {
        let Some(PendingAcquire { lock, taken, .. }) = self.pending_acquires.get(&caller) else {
            return impossible!("an acquire goes on after its end");
        };
        let (count, held) = (lock.count(), taken.len());
        // Offers are checked only when the caller resumes, as an expired offer's lock may still be
        // free.
        let checked =
            (held == count && count > 1 && !lock.options.waits_for_offer()).then(|| taken.clone());
        let loss = checked.and_then(|all| self.first_loss(&all));
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else {
            return impossible!("an acquire has ended while its leases were checked");
        };
        match Step::after(held, count, loss.is_none(), |at| acquire.lock.index_after(at)) {
            Step::Take(index) => {
                acquire.stage = AcquireStage::Acquiring;
                if let Some(set) = &mut acquire.set {
                    set.begin_attempt();
                }
                if acquire.phases.is_some() {
                    return self.begin_next_lock_attempt(caller);
                }
                let (lock, wait_limit, since) =
                    (acquire.lock.get(index), acquire.wait_limit, acquire.since);
                // For a single lock, `start_acquire` has already checked whether it lingers.
                let lingers = count > 1
                    && matches!(caller, Caller::Call(call) if self.acquire_lingering(call, &lock, wait_limit, since));
                if !lingers {
                    self.begin_attempt(caller, &lock, wait_limit, since);
                }
            }
            Step::Release => {
                let next_round =
                    acquire.set.as_mut().zip(loss).map_or(Ok(()), |(set, (name, reason))| {
                        set.count_lost_round(reason).map_err(|error| error.at(&name))
                    });
                (acquire.wait_limit, acquire.since) =
                    limit_after_restart(acquire.wait_limit, acquire.since, self.now);
                for lease in std::mem::take(&mut acquire.taken) {
                    self.release_unreturned(lease);
                }
                match next_round {
                    Ok(()) => self.acquire_next(caller),
                    Err(error) => self.finish_acquire(caller, Err(error)),
                }
            }
            Step::Done => {
                let first = self.leases.join(&acquire.lock, &std::mem::take(&mut acquire.taken));
                self.finish_acquire(caller, Ok(first));
            }
        }
    }

    /// The lock of the first of these leases that has ended, and why it has.
    pub(super) fn first_loss(&mut self, leases: &[LeaseId]) -> Option<(String, LossReason)> {
        let error = leases.iter().find_map(|&lease| self.check(lease, self.now).err())?;
        let name = error.lock().unwrap_or_default().to_owned();
        Some((name, error.loss().unwrap_or(LossReason::Expired)))
    }

    /// Replaces the error of a set whose earlier locks have used its time up. The last request only got
    /// the rest of that time, so its failure says nothing about the server.
    fn explain_slow_set(&self, acquire: &PendingAcquire, error: Error) -> Error {
        let PendingAcquire { wait_limit, since, is_try, ref taken, .. } = *acquire;
        let Some(set) = &acquire.set else { return error };
        // In phases, each single attempt has a timeout of its own.
        if taken.is_empty() && set.last_loss.is_none() || acquire.phases.is_some() {
            return error;
        }
        let is_unexplained = match error.kind() {
            ErrorKind::Unavailable => {
                !(error.is_pause() || error.is_backlog() || error.is_refusal())
            }
            ErrorKind::AcquireTimeout => acquire.holder_lookup.has_found_none(),
            _ => false,
        };
        let timeout = self.timeout_for(acquire.current_options().ttl);
        let end = wait_limit.deadline(since, self.now, timeout);
        if !is_unexplained || self.now < end || set.has_stalled(end) {
            return error;
        }
        match set.last_loss {
            Some(reason) => set_ended_early(reason, is_try),
            None => set_timed_out(taken.len(), acquire.lock.count(), end.since(since), is_try),
        }
    }

    /// Handles the outcome for the current lock: a lease, `None` if the lock is taken, or an error.
    pub(super) fn handle_lock_outcome(&mut self, caller: Caller, outcome: Result<Option<LeaseId>>) {
        if let Caller::Outer(lock) = caller {
            return self.handle_outer_outcome(lock, outcome);
        }
        if matches!(outcome, Ok(Some(lease)) if self.delay_grant(caller, lease)) {
            return;
        }
        let is_offer = self.is_lease_an_offer(caller);
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else {
            impossible!("an attempt or a wait has outlived its acquire");
            if let Ok(Some(lease)) = outcome {
                self.release_unreturned(lease);
            }
            return;
        };
        match outcome {
            Ok(Some(lease)) if is_offer => self.add_lease(caller, lease),
            Ok(Some(lease)) if acquire.current_options().min_replicas > 0 => {
                acquire.stage = AcquireStage::Replicating(lease);
                self.request_replication(caller, lease);
            }
            Ok(Some(lease)) => self.check_done_marker(caller, lease),
            Ok(None) if self.wait_after_attempt(caller) => {}
            Ok(None) => self.finish_without_lock(caller, None),
            Err(error) if self.await_pause_end(caller, &error) => {}
            Err(error) if self.retry_after_error(caller, &error) => {}
            Err(error) => self.handle_lock_failure(caller, error),
        }
    }

    /// Handles a failure to get the current lock. A done marker is retried.
    fn handle_lock_failure(&mut self, caller: Caller, error: Error) {
        let is_marker = matches!(caller, Caller::DoneMarker(_));
        if is_marker && error.is_retryable() {
            self.schedule_marker_retry(caller, AcquireStage::Delayed, error);
        } else if error.kind() == ErrorKind::AcquireTimeout {
            self.finish_without_lock(caller, Some(error));
        } else {
            self.finish_acquire(caller, Err(error));
        }
    }

    fn request_replication(&mut self, caller: Caller, lease: LeaseId) {
        let (Some(acquire), Some((claim, _))) =
            (self.pending_acquires.get(&caller), self.leases.claim_and_expiry(lease))
        else {
            return impossible!("a new lease or its acquire has no entry");
        };
        let wanted = acquire.current_lock().options.min_replicas;
        let timeout = self.timeout_for(claim.ttl());
        let (wait_limit, since) = acquire.limit(self.now);
        let deadline = replica_tries::deadline(wait_limit, since, self.now, timeout);
        let request = Request::Replicate { claims: vec![claim], wanted };
        self.send_request(ReplyTo::Replicate { caller, lease }, request, deadline);
    }

    /// Handles the response that says how many replicas have a new lease.
    pub(super) fn handle_replicate_response(
        &mut self,
        caller: Caller,
        lease: LeaseId,
        response: Result<Response>,
    ) {
        // The caller may have given up before the response came, and the host reused its id.
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else { return };
        if acquire.stage != AcquireStage::Replicating(lease) {
            return;
        }
        let wanted = acquire.current_lock().options.min_replicas;
        let counted = match response {
            Ok(Response::Replicated(mut each)) => {
                each.pop().map_or_else(|| Err(too_few_replicas(0, wanted)), |(_, counted)| counted)
            }
            response => Err(why(response)),
        };
        let error = match counted {
            Ok(counted) if counted.until.is_none() => Error::lost(LossReason::Refused),
            Ok(counted) if counted.count >= wanted => {
                for &lease in acquire.taken[acquire.granted_together()].iter().chain([&lease]) {
                    self.leases.note_replicas(lease, counted.count);
                }
                // After a fail-over, the new primary may have an earlier grant to a chosen token.
                self.leases.limit_expiry(lease, counted.until.unwrap_or(Moment::PAST));
                return self.check_done_marker(caller, lease);
            }
            Ok(counted) => too_few_replicas(counted.count, wanted),
            Err(error) => error,
        };
        let error = error.at(&acquire.current_lock().name);
        let retry_at =
            acquire.replica_backoff.next_retry(&error, acquire.wait_limit, acquire.since, self.now);
        acquire.stage = AcquireStage::Delayed;
        for unreplicated in acquire.taken.split_off(acquire.granted_together().start) {
            self.release_unreturned(unreplicated);
        }
        if let Caller::DoneMarker(_) = caller {
            self.keep_unreplicated_marker(caller, lease);
        } else {
            self.release_unreturned(lease);
        }
        match retry_at {
            Some(at) => drop(self.background_jobs.add(BackgroundJob::ContinueAcquire(caller), at)),
            None => self.handle_lock_failure(caller, error),
        }
    }

    /// Continues with a granted lease. For a job, looks up the done marker first.
    fn check_done_marker(&mut self, caller: Caller, lease: LeaseId) {
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else {
            return impossible!("an acquire that has ended gets a lease");
        };
        if acquire.current_options().is_job() {
            return self.begin_marker_stage(caller, MarkerStage::Checking(lease));
        }
        if acquire.lock.count() > 1 {
            acquire.replica_backoff = ReplicaBackoff::default();
            return self.add_lease(caller, lease);
        }
        let (since, wait) = (acquire.since, *acquire.wait);
        if let Caller::Call(_) = caller {
            self.note_acquired(lease, since, wait);
        }
        self.finish_acquire(caller, Ok(Some(lease)));
    }

    /// Adds the current lock's lease to the acquire, and continues with the next lock.
    pub(super) fn add_lease(&mut self, caller: Caller, lease: LeaseId) {
        self.push_lease(caller, lease);
        self.acquire_next(caller);
    }

    /// Adds the current lock's lease or offer to the acquire.
    pub(super) fn push_lease(&mut self, caller: Caller, lease: LeaseId) {
        let is_offer = self.is_lease_an_offer(caller);
        if is_offer {
            self.note_offer(caller);
        }
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else {
            return impossible!("an acquire that has ended gets a lease");
        };
        acquire.taken.push(lease);
        if let Some(set) = &mut acquire.set {
            set.note_grant(self.now);
        }
        if is_offer {
            let has_more_locks = acquire.taken.len() < acquire.lock.count();
            self.make_offer(lease, has_more_locks);
        } else {
            if let Some(marker) = &mut acquire.marker {
                marker.retries = None;
            }
            let since = acquire.since;
            let wait = acquire.wait.take();
            self.note_acquired(lease, since, wait);
        }
    }

    /// Continues an acquire after a delay.
    pub(super) fn continue_acquire(&mut self, caller: Caller) {
        if self.give_up_on_marker(caller) || self.continue_pacing(caller) {
            return;
        }
        // The caller may have given up during the delay.
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else { return };
        if !matches!(acquire.stage, AcquireStage::Delayed | AcquireStage::AwaitingPauseEnd(_)) {
            return self.send_marker_request(caller);
        }
        if matches!(caller, Caller::DoneMarker(_)) || acquire.stage != AcquireStage::Delayed {
            // Each attempt gets a full response timeout.
            acquire.since = self.now;
        }
        self.acquire_next(caller);
    }

    /// Starts to release the locks that a timed-out acquire already has, and returns whether there
    /// are any. They stay in `taken`, whose length identifies the lock that the error names.
    pub(super) fn release_earlier_locks(&mut self, caller: Caller) -> bool {
        // An acquire with phases may go on after its wait.
        let acquire = self.pending_acquires.get(&caller).filter(|acquire| acquire.phases.is_none());
        let taken = acquire.map_or_default(|acquire| acquire.taken.clone());
        for &lease in &taken {
            self.release_unreturned(lease);
        }
        !taken.is_empty()
    }

    /// Ends an acquire with a lease, with `None` if a lock is taken, or with an error.
    pub(super) fn finish_acquire(&mut self, caller: Caller, outcome: Result<Option<LeaseId>>) {
        let Some(mut acquire) = self.pending_acquires.remove(&caller) else {
            return impossible!("an acquire ends twice");
        };
        self.release_offers(&mut acquire);
        if !matches!(outcome, Ok(Some(_))) {
            acquire.taken.iter().for_each(|&lease| self.release_unreturned(lease));
        }
        self.report_outcome(caller, &acquire, outcome);
    }

    pub(super) fn report_outcome(
        &mut self,
        caller: Caller,
        acquire: &PendingAcquire,
        outcome: Result<Option<LeaseId>>,
    ) {
        let call = match caller {
            Caller::Call(call) => call,
            Caller::DoneMarker(call) => {
                return self.finish_marking(call, acquire.finished_job(), outcome);
            }
            Caller::Outer(_) => return impossible!("an outer lease has an acquire of its own"),
        };
        let outcome = match outcome {
            Ok(None) if acquire.lock.options.adopt.is_some() => Err(not_adoptable()),
            outcome => outcome.map_err(|error| self.explain_slow_set(acquire, error)),
        };
        match &outcome {
            Ok(Some(_)) => {}
            outcome => self.note_not_acquired(acquire, outcome.as_ref().err().map(Error::kind)),
        }
        let event = match outcome {
            Ok(Some(lease)) => {
                self.leases.deliver(lease, acquire);
                Event::Acquired { call, lease }
            }
            Ok(None) if acquire.is_try => Event::Busy { call },
            Ok(None) => {
                let waited = acquire.wait_limit.waits().then(|| self.now.since(acquire.since));
                let error = acquire.describe(timed_out(waited.unwrap_or_default()));
                Event::Failed { call, error }
            }
            Err(error) if acquire.is_try && error.kind() == ErrorKind::AcquireTimeout => {
                Event::Busy { call }
            }
            Err(error) => Event::Failed { call, error: acquire.describe(error) },
        };
        self.events.push_back(event);
    }

    /// Cancels an acquire, and releases every lease that it has or would get.
    pub(super) fn cancel_acquire(&mut self, caller: Caller) -> Option<PendingAcquire> {
        // The call may have ended before its cancel came, or be no acquire.
        let mut acquire = self.pending_acquires.remove(&caller)?;
        match acquire.stage {
            AcquireStage::Acquiring => drop(self.give_up_attempt(caller)),
            AcquireStage::WaitingLocally(lock, waiter) => self.give_up_lingering(lock, waiter),
            AcquireStage::NamingHolder(timer)
            | AcquireStage::AwaitingPauseEnd(timer)
            | AcquireStage::DelayingGrant(_, timer) => {
                self.background_jobs.remove(timer);
            }
            _ => {}
        }
        self.release_offers(&mut acquire);
        for lease in acquire.lease().into_iter().chain(acquire.taken.iter().copied()) {
            self.release_unreturned(lease);
        }
        Some(acquire)
    }

    /// Fails all pending acquires with `Closed`.
    pub(super) fn fail_acquires(&mut self) {
        let callers: Vec<_> = self.pending_acquires.keys().copied().collect();
        // Done markers are still written, or another client would run the job again.
        for caller in callers.into_iter().filter(|caller| !matches!(caller, Caller::DoneMarker(_)))
        {
            if let Some(mut acquire) = self.cancel_acquire(caller) {
                let error = Error::closed().at(&acquire.current_lock().name);
                acquire.taken.clear();
                self.report_outcome(caller, &acquire, Err(error));
            }
        }
    }
}

#[cfg(test)]
mod tests;
