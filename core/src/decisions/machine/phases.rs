//! Acquires that alternate between single attempts and waits in the queue: those of a lock with
//! `expiry`, `outage`, `poll_interval` or `replaces`, and resumed ones.
//!
//! Only a single attempt sets a fixed expiry, and only the caller begins one. A wait ends with an
//! offer: a short lease that the caller claims by such an attempt when it resumes
//! (`resumption.rs`).

use std::sync::Arc;
use std::time::Duration;

use super::attempts::Caller;
use super::background_jobs::BackgroundJob;
use super::pacing::Pacing;
use super::pending_acquires::{AcquireStage, PendingAcquire};
use super::{Lock, Machine, ONCE, ReplyTo, Request, Response, release_outcome};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::expiry::{ExpirySupport, OFFER, StoredToken};
use crate::base::ids::LeaseId;
use crate::base::impossible::impossible;
use crate::base::options::{LockOptions, whole_ms};
use crate::base::token::Token;
use crate::decisions::attempt::WaitLimit;
use crate::protocol::poll_times::PollPace;
use crate::protocol::{Answer, Claim, Fixed, Mode, Obstacle, Released};

/// The pause between two single attempts while the server is unreachable.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How an acquire currently requests its locks: by single attempts, or by waiting in their queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    /// By single attempts, each with the whole response timeout.
    Try,
    /// By a single attempt that a drop-in's timer begins (`pacing.rs`). It ends as a wait does.
    Retry,
    /// The acquire waits in the lock's queue.
    Wait,
}

/// The state that a resumed acquire keeps for one of its locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct ResumedLock {
    /// The lease of an offer that is not claimed yet.
    pub(super) offer: Option<LeaseId>,
    /// The place that the caller had in the queue; 0 for none.
    pub(super) ticket: u64,
}

/// The state of an acquire across its phases.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Phases {
    pub(super) phase: Phase,
    /// One entry for each lock, in acquisition order; empty unless the acquire was resumed.
    resumed: Vec<ResumedLock>,
    /// The random value that is stored in all locks of the acquire. It is generated on first use.
    value: Option<StoredToken>,
    /// Whether the last single attempt found the lock taken.
    was_taken: bool,
    /// Whether the request that ends the replaced holder's lease was sent.
    has_replaced: bool,
    /// Whether the replaced lease had already ended, and the caller has no time to wait for another
    /// holder. The response to the next poll then ends the acquire.
    is_last_poll: bool,
    /// Since when single attempts have failed; `NEVER` if the last one got a response.
    failing_since: Moment,
    /// Whether the acquire was resumed after its time limit, so that it gets no further chance.
    pub(super) is_last: bool,
    /// Set once the acquire has slept for its `poll_interval`.
    pub(super) pacing: Option<Box<Pacing>>,
}

impl Phases {
    pub(super) fn new(phase: Phase, resumed: Vec<ResumedLock>, is_last: bool) -> Self {
        Self {
            phase,
            resumed,
            value: None,
            was_taken: false,
            has_replaced: false,
            is_last_poll: false,
            failing_since: Moment::NEVER,
            is_last,
            pacing: None,
        }
    }

    /// Whether the caller may sleep after this attempt, as it has not joined the queue yet.
    pub(super) fn may_sleep(&self) -> bool {
        self.phase == Phase::Retry
            || self.phase == Phase::Try && self.resumed.is_empty() && self.pacing.is_none()
    }
}

impl PendingAcquire {
    /// Whether the caller's time limit allows more waiting.
    pub(super) fn has_time_left(&self, now: Moment) -> bool {
        self.wait_limit.waits() && now < self.wait_limit.until(self.since)
    }

    /// Returns the wait limit for a request that is sent now, and the time from which the limit
    /// counts.
    pub(super) fn limit(&self, now: Moment) -> (WaitLimit, Moment) {
        match (&self.phases, self.wait_limit) {
            (Some(_), WaitLimit::Once(_)) => (self.wait_limit, now),
            (Some(_), _) if !self.has_time_left(now) => (ONCE, now),
            _ => (self.wait_limit, self.since),
        }
    }

    /// Takes the leases of the offers that were not claimed, from the lock at this position on.
    pub(super) fn take_offers(&mut self, position: usize) -> Vec<LeaseId> {
        let Some(phases) = &mut self.phases else { return Vec::new() };
        phases
            .resumed
            .iter_mut()
            .skip(position)
            .filter_map(|resumed| resumed.offer.take())
            .collect()
    }
}

impl Machine {
    /// Releases the offers that an acquire has not claimed.
    pub(super) fn release_offers(&mut self, acquire: &mut PendingAcquire) {
        acquire.take_offers(0).into_iter().for_each(|offer| self.release_unreturned(offer));
    }

    /// Releases the offers of the locks after the caller's current one.
    pub(super) fn release_later_offers(&mut self, caller: Caller) {
        // A cancel removes the acquire before it withdraws the attempt, and releases all offers
        // itself.
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else { return };
        for offer in acquire.take_offers(acquire.taken.len() + 1) {
            self.release_unreturned(offer);
        }
    }

    /// Whether a wait for this lock ends with an offer. A session's lease can't be prolonged later.
    fn ends_with_offer(&self, options: &LockOptions) -> bool {
        options.waits_for_offer() && self.expiries != ExpirySupport::Session
    }

    /// Begins the attempt for the next lock.
    pub(super) fn begin_next_lock_attempt(&mut self, caller: Caller) {
        let Some(acquire) = self.pending_acquires.get(&caller) else {
            return impossible!("an acquire goes on after its end");
        };
        let Some(phases) = &acquire.phases else {
            return impossible!("an acquire without phases begins one");
        };
        let (lock, phase) = (acquire.current_lock(), phases.phase);
        let (wait_limit, since) = match (phase, acquire.limit(self.now)) {
            (Phase::Try | Phase::Retry, (wait_limit, _)) if wait_limit.waits() => (ONCE, self.now),
            // The caller has no time to wait. An acquire that replaces a holder still joins the
            // queue, for one response timeout, so that the server can hand the lock over.
            (Phase::Wait, (WaitLimit::Once(_), since)) if lock.options.replaces.is_some() => {
                (WaitLimit::For(self.response_timeout), since)
            }
            (_, limit) => limit,
        };
        let wait_limit = match (wait_limit, lock.options.attempt_timeout) {
            (WaitLimit::Once(within), Some(timeout)) => WaitLimit::Once(within.min(timeout)),
            (wait_limit, _) => wait_limit,
        };
        let claim = self.claim_at(caller, &lock, acquire.taken.len());
        self.begin_claim(caller, &lock, claim, wait_limit, since);
    }

    /// Makes the claim on the lock that an acquire takes at this position.
    pub(super) fn claim_at(
        &mut self,
        caller: Caller,
        lock: &Lock,
        position: usize,
    ) -> Result<Claim> {
        let phases = self.pending_acquires.get(&caller).and_then(|acquire| acquire.phases.as_ref());
        let phase = phases.map(|phases| phases.phase);
        let resumed =
            phases.and_then(|phases| phases.resumed.get(position)).copied().unwrap_or_default();
        let offered = resumed.offer.filter(|&offer| self.is_held(offer, self.now));
        let token = match offered.and_then(|offer| self.token(offer)) {
            Some(token) => token,
            None => self.next_token(caller)?,
        };
        let claim = lock.claim(token, &self.default_label);
        let mut claim = Claim { ticket: resumed.ticket, follows_offer: offered.is_some(), ..claim };
        if let Some(phase) = phase {
            self.set_expiry(caller, &mut claim, &lock.options, phase)?;
            claim.pace = self.poll_pace(caller, &lock.options);
        }
        Ok(claim)
    }

    fn poll_pace(&self, caller: Caller, options: &LockOptions) -> Option<PollPace> {
        let interval = options.poll_interval?;
        let Some(acquire) = self.pending_acquires.get(&caller) else {
            impossible!("a claim is made for an acquire that has ended");
            return None;
        };
        Some(PollPace { interval, until: acquire.wait_limit.until(acquire.since) })
    }

    /// Makes a claim request the lock's fixed expiry, or an offer.
    fn set_expiry(
        &mut self,
        caller: Caller,
        claim: &mut Claim,
        options: &LockOptions,
        phase: Phase,
    ) -> Result<()> {
        let is_stored = options.expiry.is_some()
            && self.expiries == ExpirySupport::Stored
            && options.mode() == Mode::Exclusive;
        // Request only the short TTL of an offer. That also suits an attempt that sets a fixed
        // expiry, whose TTL only limits how long the client waits for responses.
        let is_short = if phase == Phase::Try { is_stored } else { self.ends_with_offer(options) };
        if is_short {
            claim.ttl_ms = claim.ttl_ms.min(whole_ms(OFFER));
        }
        if let Some(expiry) = options.expiry.filter(|_| is_stored && phase == Phase::Try) {
            let value = match &options.token {
                Some(chosen) => chosen.clone(),
                None => self.random_value(caller)?,
            };
            claim.fixed = Some(Arc::new(Fixed::new(value, expiry)));
        }
        Ok(())
    }

    /// Returns the value to store in the acquire's locks. It differs from every attempt's token, so
    /// no late cancel or poll can affect the lock.
    fn random_value(&mut self, caller: Caller) -> Result<StoredToken> {
        let phases =
            self.pending_acquires.get_mut(&caller).and_then(|acquire| acquire.phases.as_mut());
        let Some(phases) = phases else {
            impossible!("a fixed expiry is claimed without phases");
            return Err(Error::closed());
        };
        let value = match phases.value.take() {
            Some(value) => value,
            None => self.tokens.next()?.as_bytes().into(),
        };
        Ok(phases.value.insert(value).clone())
    }

    /// Whether the lease that this caller has just got is only an offer.
    pub(super) fn is_lease_an_offer(&self, caller: Caller) -> bool {
        self.pending_acquires.get(&caller).is_some_and(|acquire| {
            acquire.phases.as_ref().is_some_and(|phases| phases.phase != Phase::Try)
                && self.ends_with_offer(&acquire.lock.options)
        })
    }

    /// Forgets the offer that an attempt with this token has claimed. Returns whether one of the
    /// offer's requests may still reach the server.
    pub(super) fn end_claimed_offer(&mut self, caller: Caller, token: Token) -> bool {
        // The outer lease of a lingering lock has an attempt, but no acquire.
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else { return false };
        let Some(phases) = &mut acquire.phases else { return false };
        let Some(resumed) = phases.resumed.get_mut(acquire.taken.len()) else { return false };
        let is_claimed = |offer: &mut LeaseId| {
            self.leases.claim_and_expiry(*offer).is_some_and(|(claim, _)| claim.token == token)
        };
        resumed.offer.take_if(is_claimed).is_some_and(|offer| self.leases.remove_offer(offer))
    }

    /// Handles a single attempt that found the lock taken. Returns whether the acquire continues.
    pub(super) fn wait_after_attempt(&mut self, caller: Caller) -> bool {
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else {
            impossible!("an acquire that has ended handles an attempt's outcome");
            return false;
        };
        let (has_time, replaces) =
            (acquire.has_time_left(self.now), acquire.lock.options.replaces.is_some());
        let Some(phases) = &mut acquire.phases else { return false };
        (phases.was_taken, phases.failing_since) = (true, Moment::NEVER);
        let continues = has_time || replaces && !phases.has_replaced;
        if continues && !self.begin_pacing(caller) {
            self.begin_phase(caller, Phase::Wait, self.now);
        }
        continues
    }

    /// Handles a failed attempt or wait. Returns whether the acquire continues.
    pub(super) fn retry_after_error(&mut self, caller: Caller, error: &Error) -> bool {
        let now = self.now;
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else {
            impossible!("an acquire that has ended handles an error");
            return false;
        };
        let (has_time, outage) =
            (acquire.has_time_left(now), acquire.lock.options.outage.unwrap_or_default());
        let Some(phases) = &mut acquire.phases else { return false };
        if !error.is_retryable() || error.kind() == ErrorKind::AcquireTimeout {
            return false;
        }
        phases.failing_since = phases.failing_since.min(now);
        let was_taken = std::mem::take(&mut phases.was_taken);
        let is_outage_short = now + RETRY_DELAY < phases.failing_since + outage;
        let (phase, at) = match phases.phase {
            Phase::Try | Phase::Retry if has_time => (Phase::Wait, now),
            Phase::Try | Phase::Retry if is_outage_short => (Phase::Try, now + RETRY_DELAY),
            // The wait may have been shorter than a round trip. One more attempt rules out an
            // outage.
            Phase::Wait if !has_time && (was_taken || is_outage_short) => (Phase::Try, now),
            _ => return false,
        };
        self.begin_phase(caller, phase, at);
        true
    }

    /// Releases the leases acquired so far, and restarts with the first lock in the given phase.
    pub(super) fn begin_phase(&mut self, caller: Caller, phase: Phase, at: Moment) {
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else {
            return impossible!("an acquire that has ended begins a phase");
        };
        let (offers, taken) = (acquire.take_offers(0), std::mem::take(&mut acquire.taken));
        acquire.stage = AcquireStage::Delayed;
        if let Some(phases) = &mut acquire.phases {
            phases.phase = phase;
        }
        for lease in offers.into_iter().chain(taken) {
            self.release_unreturned(lease);
        }
        if at > self.now {
            self.background_jobs.add(BackgroundJob::ContinueAcquire(caller), at);
        } else {
            self.acquire_next(caller);
        }
    }

    /// Ends the lease that an acquire replaces, once the acquire is in the queue. The server then
    /// hands the lock over, so no newcomer gets in between.
    pub(super) fn replace_if_queued(&mut self, caller: Caller, response: &Result<Answer>) {
        // The outer lease of a lingering lock has a waiter, but no acquire.
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else { return };
        // In a recovery pause, the lock would not be handed over.
        if matches!(response, Ok(Answer::Queued { obstacle: Obstacle::Pause(_), .. })) {
            return;
        }
        let (Ok(Answer::Queued { .. }), Some(holder), Some(phases)) =
            (response, &acquire.lock.options.replaces, &mut acquire.phases)
        else {
            return;
        };
        if phases.is_last_poll {
            self.give_up_attempt(caller);
            self.finish_with_holder(caller, None);
        } else if !std::mem::replace(&mut phases.has_replaced, true) {
            let request =
                Request::ReleaseHolder { name: acquire.lock.name.clone(), holder: holder.clone() };
            self.send_request(
                ReplyTo::Replace { caller },
                request,
                self.now + self.response_timeout,
            );
        }
    }

    /// Handles the response to the release of the replaced holder.
    pub(super) fn handle_replacement(&mut self, caller: Caller, response: Result<Response>) {
        // The acquire may have ended or moved on before the response came, and the host reused its id.
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else { return };
        let (has_time, name) = (acquire.has_time_left(self.now), acquire.lock.name.clone());
        let Some(phases) = &mut acquire.phases else { return };
        if phases.phase != Phase::Wait || acquire.stage != AcquireStage::Acquiring {
            return;
        }
        match release_outcome(response) {
            // The lock may be free, or granted to this caller, so a new attempt would find the
            // caller's own place in its way.
            Ok(Released::NotHeld) if !has_time => {
                phases.is_last_poll = true;
                self.poll_now(|lock| lock == &*name);
            }
            Ok(_) => {}
            Err(error) => {
                self.give_up_attempt(caller);
                self.finish_acquire(caller, Err(error));
            }
        }
    }
}
