//! Acquires that alternate between single attempts and waits in the queue: those of a lock with
//! `expiry`, `outage` or `replaces`, and resumed ones.
//!
//! Only a single attempt sets a fixed expiry, and only the caller begins one. A wait ends with an
//! offer: a short lease that the caller claims by such an attempt when it resumes (`resumption.rs`).

use std::sync::Arc;
use std::time::Duration;

use super::attempts::{Caller, Hearing};
use super::chores::Chore;
use super::wishes::{Stage, Wish};
use super::{Answered, Ask, Machine, ONCE, Purpose, how_released};
use crate::backend::{Answer, Claim, Fixed, Mode, Released};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::expiry::{ExpirySupport, OFFER, StoredToken};
use crate::base::options::{LockOptions, whole_ms};
use crate::base::planted_bug::{self, PlantedBug};
use crate::base::token::Token;
use crate::decisions::attempt::Patience;

/// The pause between two single attempts while the server is unreachable.
const PAUSE: Duration = Duration::from_millis(100);

/// How an acquire asks for its locks at present.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    /// By single attempts, each with the whole response timeout.
    Try,
    /// In the queue.
    Wait,
}

/// What a resumed acquire has from before, for one of its locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Earlier {
    /// The lease of an offer that is not claimed yet.
    pub(super) offer: Option<u32>,
    /// The place that the caller had in the queue; 0 for none.
    pub(super) ticket: u64,
}

/// The state of an acquire across its phases.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) struct Phases {
    phase: Phase,
    /// In the order in which the locks are taken; empty unless the acquire was resumed.
    earlier: Vec<Earlier>,
    /// The random value of all its locks, once one was needed.
    value: Option<StoredToken>,
    /// Whether the last single attempt found the lock taken.
    was_taken: bool,
    /// Whether the request that ends the replaced holder's lease was sent.
    has_replaced: bool,
    /// Since when single attempts have failed; `NEVER` if the last one was answered.
    failing_since: Moment,
    /// Whether the acquire was resumed after its time limit, so that it gets no further chance.
    pub(super) is_last: bool,
}

impl Phases {
    pub(super) fn new(phase: Phase, earlier: Vec<Earlier>, is_last: bool) -> Self {
        Self {
            phase,
            earlier,
            value: None,
            was_taken: false,
            has_replaced: false,
            failing_since: Moment::NEVER,
            is_last,
        }
    }
}

impl Wish {
    /// Whether the caller's time limit allows more waiting.
    pub(super) fn has_time(&self, now: Moment) -> bool {
        self.patience.waits() && now < self.patience.until(self.since)
    }

    /// The time limit of a request that is sent now, and from when it counts.
    pub(super) fn limit(&self, now: Moment) -> (Patience, Moment) {
        match (&self.phases, self.patience) {
            (Some(_), Patience::Once(_)) => (self.patience, now),
            (Some(_), _) if !self.has_time(now) => (ONCE, now),
            _ => (self.patience, self.since),
        }
    }

    /// Takes the leases of the offers that were not claimed.
    fn take_offers(&mut self) -> Vec<u32> {
        let Some(phases) = &mut self.phases else { return Vec::new() };
        phases.earlier.iter_mut().filter_map(|earlier| earlier.offer.take()).collect()
    }
}

impl Machine {
    /// Releases the offers that an acquire has not claimed.
    pub(super) fn release_offers(&mut self, wish: &mut Wish) {
        if wish.phases.is_some() {
            wish.take_offers().into_iter().for_each(|offer| self.release_unwanted(offer));
        }
    }

    /// Whether a wait for this lock ends with an offer. A session's lease can't be prolonged later.
    fn is_offered(&self, options: &LockOptions) -> bool {
        options.waits_for_offer()
            && self.expiries != ExpirySupport::Session
            && !planted_bug::is_active(PlantedBug::OfferNotClaimed)
    }

    /// Begins the attempt for the next lock.
    pub(super) fn begin_in_phase(&mut self, caller: Caller) {
        let Some(wish) = self.wishes.get(&caller) else { return };
        let Some(phases) = &wish.phases else { return };
        let (lock, phase, hearing) = (wish.present(), phases.phase, wish.hearing);
        let earlier = phases.earlier.get(wish.taken.len()).copied().unwrap_or_default();
        let (patience, since) = match (phase, wish.limit(self.now)) {
            (Phase::Try, (patience, _)) if patience.waits() => (ONCE, self.now),
            // Only a replacement queues without time for it, until the server has handed the lock over.
            (Phase::Wait, (Patience::Once(_), since)) if lock.options.replaces.is_some() => {
                (Patience::For(self.response_timeout), since)
            }
            (_, limit) => limit,
        };
        let offered = earlier.offer.filter(|&offer| self.is_held(offer, self.now));
        let token = match offered.and_then(|offer| self.token(offer)) {
            Some(token) => Ok(token),
            None => self.next_token(caller),
        };
        let claim = token.and_then(|token| {
            let mut claim = Claim { ticket: earlier.ticket, ..lock.claim(token) };
            self.set_expiry(caller, &mut claim, &lock.options, phase)?;
            Ok(claim)
        });
        // The attempt may go by another connection than the one that the caller has named.
        self.begin_claim(caller, &lock, claim, patience, since, Hearing { by: 0, ..hearing });
    }

    /// Makes a claim ask for the lock's fixed expiry, or for an offer.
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
        // The TTL of an attempt that sets the expiry only limits the waits for its responses.
        let is_short = if phase == Phase::Wait { self.is_offered(options) } else { is_stored };
        if is_short {
            claim.ttl_ms = claim.ttl_ms.min(whole_ms(OFFER));
        }
        if let Some(expiry) = options.expiry.filter(|_| is_stored && phase == Phase::Try) {
            let value = match &options.token {
                Some(chosen) => chosen.clone(),
                None if planted_bug::is_active(PlantedBug::AttemptTokenStored) => {
                    claim.token.as_bytes().into()
                }
                None => self.random_value(caller)?,
            };
            claim.fixed = Some(Arc::new(Fixed::new(value, expiry)));
        }
        Ok(())
    }

    /// The value differs from every attempt's token, so no late cancel or poll can touch the lock.
    fn random_value(&mut self, caller: Caller) -> Result<StoredToken> {
        let phases = self.wishes.get_mut(&caller).and_then(|wish| wish.phases.as_mut());
        let Some(phases) = phases else { return Err(Error::closed()) };
        let value = match phases.value.take() {
            Some(value) => value,
            None => self.tokens.next()?.as_bytes().into(),
        };
        Ok(phases.value.insert(value).clone())
    }

    /// Whether the lease that this caller has just got is only an offer.
    pub(super) fn gets_offer(&self, caller: Caller) -> bool {
        self.wishes.get(&caller).is_some_and(|wish| {
            wish.phases.as_ref().is_some_and(|phases| phases.phase == Phase::Wait)
                && self.is_offered(&wish.lock.options)
        })
    }

    /// Forgets the offer that an attempt with this token has claimed. Returns whether one of the
    /// offer's requests may still reach the server.
    pub(super) fn end_claimed_offer(&mut self, caller: Caller, token: Token) -> bool {
        let Some(wish) = self.wishes.get_mut(&caller) else { return false };
        let Some(phases) = &mut wish.phases else { return false };
        let Some(earlier) = phases.earlier.get_mut(wish.taken.len()) else { return false };
        let is_claimed = |offer: &mut u32| {
            self.leases.to_release(*offer).is_some_and(|(claim, _)| claim.token == token)
        };
        earlier.offer.take_if(is_claimed).is_some_and(|offer| self.leases.remove_offer(offer))
    }

    /// A single attempt has found the lock taken. Returns whether the acquire goes on.
    pub(super) fn wait_after_attempt(&mut self, caller: Caller) -> bool {
        let Some(wish) = self.wishes.get_mut(&caller) else { return false };
        let (has_time, replaces) = (wish.has_time(self.now), wish.lock.options.replaces.is_some());
        let Some(phases) = &mut wish.phases else { return false };
        (phases.was_taken, phases.failing_since) = (true, Moment::NEVER);
        let goes_on = has_time || replaces && !phases.has_replaced;
        if goes_on {
            self.begin_phase(caller, Phase::Wait, self.now);
        }
        goes_on
    }

    /// An attempt or a wait has failed. Returns whether the acquire goes on.
    pub(super) fn retry_after_error(&mut self, caller: Caller, error: &Error) -> bool {
        let now = self.now;
        let Some(wish) = self.wishes.get_mut(&caller) else { return false };
        let (has_time, outage) = (wish.has_time(now), wish.lock.options.outage.unwrap_or_default());
        let Some(phases) = &mut wish.phases else { return false };
        if !error.is_retryable() || error.kind() == ErrorKind::AcquireTimeout {
            return false;
        }
        phases.failing_since = phases.failing_since.min(now);
        let was_taken = std::mem::take(&mut phases.was_taken);
        let is_outage_short = now + PAUSE < phases.failing_since + outage;
        let (phase, at) = match phases.phase {
            Phase::Try if has_time => (Phase::Wait, now),
            Phase::Try if is_outage_short => (Phase::Try, now + PAUSE),
            // The wait may have been shorter than a round trip. One more attempt tells that from an outage.
            Phase::Wait if !has_time && (was_taken || is_outage_short) => (Phase::Try, now),
            _ => return false,
        };
        self.begin_phase(caller, phase, at);
        true
    }

    /// Releases what the acquire has so far, and begins again with its first lock.
    fn begin_phase(&mut self, caller: Caller, phase: Phase, at: Moment) {
        let Some(wish) = self.wishes.get_mut(&caller) else { return };
        let (offers, taken) = (wish.take_offers(), std::mem::take(&mut wish.taken));
        wish.stage = Stage::Pausing;
        if let Some(phases) = &mut wish.phases {
            phases.phase = phase;
        }
        for lease in offers.into_iter().chain(taken) {
            self.release_unwanted(lease);
        }
        if at > self.now {
            self.chores.add(Chore::GoOn(caller), at);
        } else {
            self.take_next(caller);
        }
    }

    /// Ends the lease that an acquire replaces, once the acquire is in the queue. The server then
    /// hands the lock over, so no newcomer gets in between.
    pub(super) fn replace_if_queued(&mut self, caller: Caller, answer: &Result<Answer>) {
        let Some(wish) = self.wishes.get_mut(&caller) else { return };
        let (Ok(Answer::Queued { .. }), Some(holder), Some(phases)) =
            (answer, &wish.lock.options.replaces, &mut wish.phases)
        else {
            return;
        };
        if !std::mem::replace(&mut phases.has_replaced, true) {
            let ask = Ask::ReleaseHolder { name: wish.lock.name.clone(), holder: holder.clone() };
            self.ask(Purpose::Replace { caller }, ask, self.now + self.response_timeout);
        }
    }

    /// Handles the response to that request.
    pub(super) fn handle_replacement(&mut self, caller: Caller, answer: Result<Answered>) {
        let Some(wish) = self.wishes.get(&caller) else { return };
        let is_waiting = wish.phases.as_ref().is_some_and(|phases| phases.phase == Phase::Wait);
        if !is_waiting || wish.stage != Stage::Wanted {
            return;
        }
        match how_released(answer) {
            Ok(Released::NotHeld) if !wish.has_time(self.now) => {
                self.give_up_attempt(caller);
                self.begin_phase(caller, Phase::Try, self.now);
            }
            Ok(_) => {}
            Err(error) => {
                self.give_up_attempt(caller);
                self.conclude(caller, Err(error));
            }
        }
    }
}
