//! Leases: kept, renewed, lost, released.

mod keeping;
mod resumption;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use self::resumption::Origin;
use super::meter::{Aside, Holding, Meter};
use super::numbered::Numbered;
use super::{Answered, Ask, Event, Lock, Machine, Purpose, Servers, earliest};
use crate::backend::{Claim, Granted, Released};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
#[cfg(not(target_family = "wasm"))]
use crate::base::options::MAX_TTL;
use crate::base::planted_bug::{self, PlantedBug};
use crate::base::remark::Remark;
use crate::base::token::Token;
use crate::decisions::lease_schedule::{LeaseSchedule, LeaseTimes, RenewalOutcome, answer_time};
use crate::decisions::lease_state::{LeaseEvent, LeaseState, Phase};
use crate::decisions::marks;
use crate::decisions::release::ReleaseOutcome;
use crate::decisions::replica_tries::enough;

/// So many leases are remembered that were ended before we had heard of their grant.
const ENDED: usize = 64;

/// One holding of a lock.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
struct Lease {
    lock: Arc<Lock>,
    claim: Arc<Claim>,
    grant: Granted,
    state: LeaseState,
    /// How long it lasts without a renewal.
    lasts: Duration,
    renews: bool,
    /// Whether it is the end of its TTL, and not of `max_hold`, that ends it in any case.
    lapses: bool,
    /// Whether a request with its token may still be on its way.
    straggler: bool,
    /// Those who want it to be renewed now.
    renewing: Vec<Renewing>,
    /// The call that has it released, and until when that waits for the answer.
    releasing: Option<(u32, Moment)>,
    /// Whether the host has its number.
    is_known: bool,
    /// How many replicas had it when it was acquired.
    replicas: u32,
    job: Job,
    /// Those of the locks that were taken together with its own, until somebody asks for them.
    others: VecDeque<u32>,
    /// Set if its lock lingers, and the client's own lease lasts longer than this call's.
    part: Option<Part>,
    /// Whether it only reserves a lock with a fixed expiry, until its caller claims that.
    is_offer: bool,
    /// The place that its caller had in the queue; 0 for none.
    ticket: u64,
    /// Set while its acquire can be resumed.
    origin: Option<Origin>,
    holding: Aside<Holding>,
}

/// A call that wants a lease to be renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Renewing {
    call: u32,
    /// The lease that it has: of a lock that lingers, a part of the one that is renewed.
    lease: u32,
    /// Until when it waits.
    until: Moment,
    /// Whether a request for it is under way.
    is_asked: bool,
}

/// What a call has of a lock that lingers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Part {
    /// The client's lease.
    pub(super) of: u32,
    /// The number of the lock among those that linger.
    pub(super) lock: u32,
    /// The number of the holder there.
    pub(super) holder: u64,
}

/// What stays the same of a lease.
#[cfg(not(target_family = "wasm"))]
#[derive(Debug)]
pub(crate) struct Facts {
    /// What the server knows the lease by, or the client's own of which it is a part.
    pub(crate) claim: Arc<Claim>,
    /// How many replicas had it when it was acquired, if its lock asks for any.
    pub(crate) replicas: u32,
    /// How long its caller was in the queue.
    pub(crate) waited: Duration,
    /// Whether the job was done before that was to run under it.
    pub(crate) is_done: bool,
    /// Whether its lock lingers, so that its release needs no request.
    pub(crate) is_part: bool,
    /// Whether the end of its scope waits for the server's answer.
    pub(crate) confirms: bool,
}

/// What a lease says of a job that runs once.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
enum Job {
    /// It is not of such a job.
    None,
    /// It is to be done under this lease of this lock, and remembered from its start on.
    ToDo { lock: Arc<Lock>, begun: Moment, is_marked: bool },
    /// It was done before, and there is nothing left to do.
    Done,
}

impl Job {
    /// Whether the job is recorded as done. No host runs it again, so its release succeeds even
    /// if the lease is lost.
    fn is_recorded(&self) -> bool {
        matches!(self, Self::Done | Self::ToDo { is_marked: true, .. })
    }
}

/// The leases of one client, by their numbers.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Leases {
    all: Numbered<u32, Lease>,
    last: u32,
    schedule: LeaseSchedule<u32>,
    /// When something is due in the schedule.
    due: Moment,
    ended: VecDeque<(Token, LossReason)>,
    /// Calls that fail if they are not answered by then ([`limited`]).
    limits: BTreeSet<(Moment, u64)>,
}

impl Default for Leases {
    fn default() -> Self {
        Self {
            all: Numbered::default(),
            last: 0,
            schedule: LeaseSchedule::default(),
            due: Moment::NEVER,
            ended: VecDeque::new(),
            limits: BTreeSet::new(),
        }
    }
}

impl Leases {
    /// A number that no lease has.
    fn next_number(&mut self) -> u32 {
        loop {
            self.last = self.last.wrapping_add(1);
            if self.last != 0 && !self.all.contains_key(&self.last) {
                return self.last;
            }
        }
    }

    pub(super) fn next(&self) -> Moment {
        self.due.min(earliest(&self.limits))
    }

    pub(super) fn grant(&self, lease: u32) -> Option<Granted> {
        self.all.get(&lease).map(|lease| lease.grant)
    }

    pub(super) fn is_there(&self, lease: u32) -> bool {
        self.all.contains_key(&lease)
    }

    pub(super) fn name(&self, lease: u32) -> Option<Arc<str>> {
        self.all.get(&lease).map(|lease| lease.claim.name.clone())
    }

    /// Its lock, its times, and whether it is held.
    pub(super) fn holding(&mut self, lease: u32) -> Option<(&Lock, &mut Holding, bool)> {
        let Lease { lock, holding, state, .. } = self.all.get_mut(&lease)?;
        Some((lock, &mut holding.0, state.phase == Phase::Held))
    }

    /// So many replicas had it.
    pub(super) fn note_replicas(&mut self, lease: u32, count: u32) {
        if let Some(lease) = self.all.get_mut(&lease) {
            lease.replicas = count;
        }
    }

    /// Notes whether the job was done before that is to run under it.
    pub(super) fn set_job(&mut self, lease: u32, is_done: bool, lock: &Arc<Lock>, begun: Moment) {
        if let Some(lease) = self.all.get_mut(&lease) {
            lease.job = if is_done {
                Job::Done
            } else {
                Job::ToDo { lock: lock.clone(), begun, is_marked: false }
            };
        }
    }

    /// Notes that the server has the mark of this lease's job.
    pub(super) fn note_marked(&mut self, lease: u32) {
        if let Some(Lease { job: Job::ToDo { is_marked, .. }, .. }) = self.all.get_mut(&lease) {
            *is_marked = true;
        }
    }

    /// The lock that says from now on that the job was done which ran under this lease.
    pub(super) fn mark(&self, lease: u32, now: Moment) -> Result<Lock> {
        let Some(Lease { job: Job::ToDo { lock, begun, .. }, .. }) = self.all.get(&lease) else {
            return Err(marks::no_job());
        };
        let keep = lock.options.once.unwrap_or_default();
        Ok(lock.mark(marks::rest(keep, now.since(*begun))))
    }

    /// Gives the lease of a lock those of the others that were taken with it, in this order.
    pub(super) fn join(&mut self, lock: &Lock, taken: &[u32]) -> Option<u32> {
        let mut leases = vec![0; taken.len()];
        for (at, &lease) in taken.iter().enumerate() {
            leases[lock.number_after(at)] = lease;
        }
        let mut leases = VecDeque::from(leases);
        let first = leases.pop_front()?;
        self.all.get_mut(&first)?.others = leases;
        Some(first)
    }

    /// The state of a lease. A part of the client's own lease lasts no longer than that.
    fn state(&self, lease: &Lease) -> LeaseState {
        let until = match lease.part {
            Some(part) => {
                self.all.get(&part.of).map_or(Moment::PAST, |outer| outer.state.valid_until())
            }
            None => lease.state.until,
        };
        LeaseState { until, ..lease.state }
    }

    /// How long the client's lease is good for another call, unless that is over.
    pub(super) fn relied_until(&self, lease: u32) -> Moment {
        match self.all.get(&lease).filter(|lease| lease.is_held()) {
            Some(lease) => lease.state.valid_until() - lease.lasts / 4,
            None => Moment::PAST,
        }
    }

    /// Whether this token belongs to a lease: a late message about its grant is no reason to cancel it.
    pub(super) fn has(&self, token: &Token) -> bool {
        self.schedule.contains(token)
    }

    /// Whether this client holds the lock of this name.
    pub(super) fn holds(&self, name: &str) -> bool {
        self.all.values().any(|lease| &*lease.claim.name == name && lease.is_held())
    }

    pub(super) fn any_held(&self) -> bool {
        self.all.values().any(Lease::is_held)
    }

    /// A call gets a lock that lingers: its part of the client's lease.
    pub(super) fn keep_part(
        &mut self,
        lock: &Arc<Lock>,
        part: Part,
        fence: u64,
        now: Moment,
    ) -> Option<u32> {
        let outer = self.all.get(&part.of)?;
        let ends_at = lock.options.max_hold.map_or(Moment::NEVER, |time| now + time);
        let lease = Lease {
            lock: lock.clone(),
            claim: outer.claim.clone(),
            grant: Granted::alone(fence),
            state: LeaseState::new(Moment::NEVER, ends_at),
            lasts: outer.lasts,
            renews: lock.options.renew,
            lapses: false,
            straggler: false,
            renewing: Vec::new(),
            releasing: None,
            is_known: true,
            replicas: 0,
            job: Job::None,
            others: VecDeque::new(),
            part: Some(part),
            is_offer: false,
            ticket: 0,
            origin: None,
            holding: Holding::since(now),
        };
        let number = self.next_number();
        self.all.insert(number, lease);
        Some(number)
    }

    /// Those that are held at the server.
    pub(super) fn held(&self) -> Vec<u32> {
        let held = self.all.iter().filter(|(_, lease)| lease.is_held() && lease.part.is_none());
        held.map(|(&number, _)| number).collect()
    }

    /// What the server knows of a lease, or of the one that it is a part of.
    #[cfg(feature = "model")]
    pub(super) fn observed(&self, lease: u32) -> Option<super::Held> {
        let lease = self.all.get(&lease)?;
        let until = self.state(lease).valid_until();
        Some(super::Held { token: lease.claim.token, until, slot: lease.grant.slot })
    }

    /// Whether a lease with this token is held or being released.
    #[cfg(feature = "model")]
    pub(super) fn uses(&self, token: &Token) -> bool {
        self.all.values().any(|lease| lease.claim.token == *token)
    }

    #[cfg(feature = "model")]
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The claim of a lease, and when that lapses at the server.
    pub(super) fn to_release(&self, lease: u32) -> Option<(Arc<Claim>, Moment)> {
        self.all.get(&lease).map(|lease| (lease.claim.clone(), lease.state.until))
    }

    /// This call about a lease fails if it is not answered by then.
    fn limit(&mut self, call: u32, lease: u32, until: Moment) {
        if until != Moment::NEVER {
            self.limits.insert((until, limited(call, lease)));
        }
    }

    /// It was answered in time.
    fn end_limit(&mut self, call: u32, lease: u32, until: Moment) {
        if until != Moment::NEVER {
            self.limits.remove(&(until, limited(call, lease)));
        }
    }
}

impl Lease {
    fn is_held(&self) -> bool {
        self.state.phase == Phase::Held
    }

    /// Ends the holding by this event; false if it has ended before.
    fn end(&mut self, event: LeaseEvent, meter: &mut Meter, now: Moment) -> bool {
        let has_ended = self.state.step(event);
        if has_ended && self.holding.0.is_counted {
            meter.holding_ended(&self.lock, now.since(self.holding.0.since));
        }
        has_ended
    }

    /// Adds to a line of the log which lease it is about, and how long that was held.
    fn describe(&self, remark: Remark, now: Moment) -> Remark {
        remark.of(&self.claim.name).held(self.grant.fence, now.since(self.holding.0.since))
    }

    /// The reason of a loss, if it is this by the clock.
    fn why_over(&self, reason: LossReason) -> LossReason {
        if self.lapses && reason == LossReason::MaxHold { LossReason::Expired } else { reason }
    }

    /// The claim by which it is renewed, or confirmed: one that is not renewed gets no more time than it has.
    fn to_confirm(&self, now: Moment) -> Arc<Claim> {
        if self.renews {
            return self.claim.clone();
        }
        let left = self.state.valid_until().since(now).as_millis();
        let ttl_ms = u64::try_from(left).unwrap_or(u64::MAX).clamp(1, self.claim.ttl_ms);
        Arc::new(Claim { ttl_ms, ..Claim::clone(&self.claim) })
    }
}

/// A call and the lease that it is about, in one number.
fn limited(call: u32, lease: u32) -> u64 {
    u64::from(call) << 32 | u64::from(lease)
}

/// The error of a call on a lease that was released before, whose number is nobody's.
pub(crate) fn released(name: &str) -> Error {
    Error::not_held("the lease was released before").at(name)
}

/// What can be asked of a lease, and is answered at once.
impl Machine {
    /// Whether the lock is held at this moment.
    pub(super) fn is_held(&mut self, lease: u32, now: Moment) -> bool {
        self.check(lease, now).is_ok()
    }

    /// How long the lease lasts unless it is renewed; zero once it is not held.
    pub(crate) fn remaining(&mut self, lease: u32, now: Moment) -> Duration {
        if !self.is_held(lease, now) {
            return Duration::ZERO;
        }
        let lease = self.leases.all.get(&lease);
        lease.map_or(Duration::ZERO, |lease| self.leases.state(lease).valid_until().since(now))
    }

    /// With which it was acquired.
    pub(crate) fn grant(&self, lease: u32) -> Option<Granted> {
        self.leases.grant(lease)
    }

    /// What the server knows it by.
    pub(crate) fn token(&self, lease: u32) -> Option<Token> {
        self.leases.all.get(&lease).map(|lease| lease.claim.token)
    }

    /// The token that the server stores for it, as text.
    pub(crate) fn owner_token(&self, lease: u32) -> Option<String> {
        self.leases.all.get(&lease).map(|lease| lease.claim.owner_token())
    }

    /// What stays the same of a lease, for its holder.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn facts(&self, lease: u32) -> Option<Facts> {
        self.leases.all.get(&lease).map(|lease| Facts {
            claim: lease.claim.clone(),
            replicas: lease.replicas,
            waited: lease.holding.0.waited,
            is_done: matches!(lease.job, Job::Done),
            is_part: lease.part.is_some(),
            confirms: lease.lock.options.confirm_release,
        })
    }

    /// How many replicas had it when it was acquired, if its lock asks for any.
    pub(crate) fn replicas(&self, lease: u32) -> u32 {
        self.leases.all.get(&lease).map_or(0, |lease| lease.replicas)
    }

    /// How long its caller was in the queue.
    pub(crate) fn time_waited(&self, lease: u32) -> Duration {
        self.leases.all.get(&lease).map_or(Duration::ZERO, |lease| lease.holding.0.waited)
    }

    /// Whether the job was done before that was to run under it. If so, it is only to be released.
    pub(crate) fn is_done(&self, lease: u32) -> bool {
        self.leases.all.get(&lease).is_some_and(|lease| matches!(lease.job, Job::Done))
    }

    /// The lease of the next lock that was taken together with this one's, in the order in which they were given.
    pub(crate) fn next(&mut self, lease: u32) -> Option<u32> {
        self.leases.all.get_mut(&lease)?.others.pop_front()
    }

    /// Fails if the lease is not held any more: `Lost` or `NotHeld`.
    ///
    /// # Errors
    ///
    /// Those.
    pub(crate) fn check(&mut self, lease: u32, now: Moment) -> Result<()> {
        self.now = self.now.max(now);
        let Some(found) = self.leases.all.get(&lease) else {
            return Err(Error::not_held("the lease was released before"));
        };
        // A lost lease never comes back, so the first look notes it.
        match self.leases.state(found).overdue(now) {
            None if found.is_held() => return Ok(()),
            None => {}
            Some(reason) => self.lose(lease, found.why_over(reason)),
        }
        let Some(found) = self.leases.all.get(&lease) else {
            return Err(Error::not_held("the lease was released before"));
        };
        match found.state.phase {
            Phase::Held => Ok(()),
            Phase::Lost(reason) => Err(Error::lost(reason).at(&found.claim.name)),
            _ => Err(Error::not_held("the lease was released").at(&found.claim.name)),
        }
    }

    /// By when somebody has to [wake](Self::wake) the client, or a lease that is renewed may be lost, or a waiter's
    /// place: then a third of its time is left. [`Moment::NEVER`] if there is neither.
    pub(crate) fn danger(&self) -> Moment {
        let is_renewed = |lease: &&Lease| lease.is_held() && lease.renews && lease.part.is_none();
        let renewed = self.leases.all.values().filter(is_renewed);
        let leases = renewed.map(|lease| lease.state.until - lease.lasts / 3);
        leases.fold(self.waits.table.danger(), Moment::min)
    }
}

/// What the host wants of a lease.
impl Machine {
    /// Gives the lock back. [`Event::Done`] follows, and the lease's number is nobody's then; or [`Event::Failed`]: after
    /// `limit` at the latest, while the release goes on.
    pub(crate) fn release(&mut self, lease: u32, call: u32, limit: Option<Duration>, now: Moment) {
        let held = self.check(lease, now);
        self.now = now;
        if self.release_part(lease) {
            match held {
                Ok(()) => self.done(call),
                Err(error) => self.fail(call, error),
            }
        } else if let Err(error) = held {
            if error.loss().is_some()
                && self.leases.all.get(&lease).is_some_and(|found| found.job.is_recorded())
            {
                self.release_unwanted(lease);
                return self.done(call);
            }
            self.fail(call, error);
            let was_lost =
                self.leases.all.get(&lease).is_some_and(|lease| lease.state.phase.loss().is_some());
            if was_lost {
                // The server may still have it.
                self.release_unawaited(lease);
            }
        } else if let Some(found) = self.leases.all.get_mut(&lease) {
            // Before anything is sent: a renewal that crosses the release is no loss.
            found.end(LeaseEvent::ReleaseBegun, &mut self.meter.0, self.now);
            let until = limit.map_or(Moment::NEVER, |limit| now + limit);
            found.releasing = Some((call, until));
            let claim = found.claim.clone();
            if planted_bug::is_active(PlantedBug::ForgottenEarly) {
                self.leases.schedule.remove(&claim.token);
            }
            self.leases.schedule.stop_renewing(&claim.token);
            let deadline = self.answer_deadline(claim.ttl());
            self.leases.limit(call, lease, until);
            self.ask(Purpose::Release { lease }, Ask::Release { claim }, deadline);
        }
    }

    /// Gives a lock that lingers back to the client, without a request: its lease's number is nobody's then. False if
    /// nothing was done, as it does not linger or is lost.
    pub(crate) fn hand_on(&mut self, lease: u32, now: Moment) -> bool {
        let held = self.check(lease, now);
        self.now = now;
        held.is_ok() && self.release_part(lease)
    }

    /// Ends a lease's scope without a wait for the server, if its lock lingers or needs no confirmation: its number is
    /// nobody's then. False if nothing was done: the host has to [`release`](Self::release) it.
    pub(crate) fn leave(&mut self, lease: u32, now: Moment) -> bool {
        let at_once = |lease: &Lease| lease.part.is_some() || !lease.lock.options.confirm_release;
        let leaves = self.is_held(lease, now) && self.leases.all.get(&lease).is_some_and(at_once);
        if leaves {
            self.drop_lease(lease, now);
        }
        leaves
    }

    /// Ends a part of the client's lease; false if it is none.
    fn release_part(&mut self, lease: u32) -> bool {
        let Some(found) = self.leases.all.get_mut(&lease) else { return false };
        let Some(part) = found.part else { return false };
        if found.end(LeaseEvent::ReleaseBegun, &mut self.meter.0, self.now) {
            found.state.step(LeaseEvent::Released);
            found.is_known = false;
        }
        // Also what is lost by the clock: the client may not have noticed.
        self.change(part.lock, |table, now, effects| table.released(part.holder, now, effects));
        self.tidy(lease);
        true
    }

    /// Renews a lease now, for its full TTL: [`Event::Done`] or [`Event::Failed`].
    pub(crate) fn renew(&mut self, lease: u32, call: u32, now: Moment) {
        let held = self.check(lease, now);
        self.now = now;
        let part = self.leases.all.get(&lease).and_then(|lease| lease.part);
        let renewed = part.map_or(lease, |part| part.of);
        match (held, self.leases.all.get_mut(&renewed)) {
            (Ok(()), Some(found)) => {
                let until = now + self.response_timeout.min(found.claim.ttl());
                found.renewing.push(Renewing { call, lease, until, is_asked: false });
                self.leases.limit(call, renewed, until);
                self.begin_renewal(renewed);
            }
            (held, _) => {
                let error = held.err().unwrap_or_else(|| Error::not_held("the lease is over"));
                self.fail(call, error);
            }
        }
    }

    /// Nobody has this lease any more. If it was not released it is left to lapse: somebody may rely on it.
    pub(crate) fn discard(&mut self, lease: u32, now: Moment) {
        self.now = now;
        self.let_lapse(lease, None, None);
    }

    /// Ends a held lease, and leaves its lock taken for so long: [`Event::Done`] or [`Event::Failed`].
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn let_lapse_for(&mut self, lease: u32, call: u32, keep: Duration, now: Moment) {
        // Zero sends no renewal, which would undo a shorter expiry that the owner token has set.
        let keep = (!keep.is_zero()).then(|| keep.min(MAX_TTL));
        match self.check(lease, now) {
            Ok(()) => self.let_lapse(lease, Some(call), keep),
            Err(error) => self.fail(call, error),
        }
    }

    /// Ends a lease, and leaves its lock taken until that lapses, or for so long. A call may wait for that.
    pub(super) fn let_lapse(&mut self, lease: u32, call: Option<u32>, keep: Option<Duration>) {
        let Some(found) = self.leases.all.get_mut(&lease) else { return };
        found.is_known = false;
        if found.end(LeaseEvent::LeftToLapse, &mut self.meter.0, self.now) {
            let (claim, part) = (found.claim.clone(), found.part);
            if found.lock.options.renew && !found.lock.options.is_outer && call.is_none() {
                let text = "a lease was discarded without release, so the lock stays taken until \
                            the lease ends";
                self.remarks.push_back(found.describe(Remark::warning(text), self.now));
            }
            if let Some(part) = part {
                self.let_outer_lapse(part, call, keep);
            } else {
                self.leases.schedule.stop_renewing(&claim.token);
                // Its token is never withdrawn: the lock may be kept for longer than we know.
                let deadline = self.answer_deadline(claim.ttl());
                self.ask(Purpose::LetLapse { call }, Ask::LetLapse { claim, keep }, deadline);
                self.leave_to_server(lease);
            }
        }
        self.tidy(lease);
    }

    /// The server knows that a lock is to stay taken, or not.
    pub(super) fn left(&mut self, call: Option<u32>, answer: Result<Answered>) {
        match (call, answer) {
            (Some(call), Ok(_)) => self.done(call),
            (Some(call), Err(error)) => self.fail(call, error),
            (None, Ok(_)) => {}
            (None, Err(error)) => self.remark(Remark::detail(format!(
                "the lock of a discarded lease may become free when this process ends: {error}"
            ))),
        }
    }

    /// Its holder does not want it any more, and waits for nothing.
    pub(crate) fn drop_lease(&mut self, lease: u32, now: Moment) {
        self.now = now;
        let found = self.leases.all.get(&lease);
        if let Some(found) = found.filter(|found| found.is_held() && found.part.is_none()) {
            self.unconfirmed.add(&found.claim.name, lease);
        }
        self.release_unwanted(lease);
    }

    /// Gives back a lease for which nobody waits.
    pub(super) fn release_unwanted(&mut self, lease: u32) {
        if self.release_part(lease) {
            return;
        }
        let Some(found) = self.leases.all.get_mut(&lease) else { return };
        found.is_known = false;
        if found.end(LeaseEvent::ReleaseBegun, &mut self.meter.0, self.now) {
            self.leases.schedule.stop_renewing(&found.claim.token);
            self.release_unawaited(lease);
        }
        self.tidy(lease);
    }
}
