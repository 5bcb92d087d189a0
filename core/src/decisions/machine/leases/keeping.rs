//! How leases are kept: renewed, lost, confirmed, and forgotten once they are over.

use super::{
    Answered, Arc, Ask, Claim, ENDED, Error, ErrorKind, Event, Granted, Holding, Job, Lease,
    LeaseEvent, LeaseState, LeaseTimes, Leases, Lock, LossReason, Machine, Moment, Phase,
    PlantedBug, Purpose, ReleaseOutcome, Released, RenewalOutcome, Renewing, Result, Servers,
    Token, VecDeque, answer_time, enough, planted_bug,
};
use crate::base::remark::Remark;

/// How leases are kept.
impl Machine {
    /// A lock was granted: its lease's number.
    pub(in crate::decisions::machine) fn keep(
        &mut self,
        lock: &Arc<Lock>,
        claim: Arc<Claim>,
        mut grant: Granted,
        until: Moment,
        straggler: bool,
    ) -> u32 {
        if planted_bug::is_active(PlantedBug::FenceFromElsewhere) {
            grant.fence %= 1000;
        }
        let (since, leases) = (self.now, &mut self.leases);
        let options = &lock.options;
        let max_hold = options.max_hold.map_or(Moment::NEVER, |time| since + time);
        // A session is kept alive in any case, so the TTL of a lease that is not renewed is up to us.
        let end = match grant.lasts {
            Some(_) if !options.renew => since + claim.ttl(),
            _ => Moment::NEVER,
        };
        let (ends_at, renews) = (max_hold.min(end), options.renew || grant.lasts.is_some());
        let number = leases.next_number();
        let (token, lasts) = (claim.token, grant.lasts.unwrap_or(claim.ttl()));
        let state = LeaseState::new(until, ends_at);
        let times = LeaseTimes { ttl: lasts, renew: renews, since, until, ends_at };
        let lock = lock.clone();
        let is_known = !options.is_outer;
        let ticket = claim.ticket;
        let lease = Lease {
            lock,
            claim,
            grant,
            state,
            lasts,
            renews,
            lapses: end < max_hold,
            straggler,
            renewing: Vec::new(),
            releasing: None,
            is_known,
            replicas: 0,
            job: Job::None,
            others: VecDeque::new(),
            part: None,
            is_offer: false,
            ticket,
            origin: None,
            holding: Holding::since(since),
        };
        leases.all.insert(number, lease);
        if leases.schedule.add(token, number, times) {
            leases.due = since;
        }
        let ended = leases.ended.iter().find(|(ended, _)| *ended == token);
        if let Some(&(_, reason)) = ended {
            leases.schedule.remove(&token);
            self.lose(number, reason);
        }
        number
    }

    pub(in crate::decisions::machine) fn look_after_leases(&mut self) {
        let now = self.now;
        while let Some(&(at, limited)) = self.leases.limits.first()
            && at <= now
        {
            self.leases.limits.pop_first();
            let halves = |number: u64| u32::try_from(number & u64::from(u32::MAX)).unwrap_or(0);
            self.is_late(halves(limited >> 32), halves(limited));
        }
        if self.leases.due > now {
            return;
        }
        let due = self.leases.schedule.take_due(now);
        self.leases.due = due.next;
        let is_asleep = planted_bug::is_active(PlantedBug::KeeperAsleep);
        for lease in due.lapsed.into_iter().filter(|_| !is_asleep) {
            self.lose(lease, LossReason::Expired);
            let phase = self.leases.all.get(&lease).map(|lease| lease.state.phase);
            if phase == Some(Phase::Lost(LossReason::MaxHold)) {
                // Its holder knows of the loss, and may hang: others need not wait until it lapses.
                self.release_unawaited(lease);
            }
        }
        let long_held = due.long_held.iter().filter_map(|lease| self.leases.all.get(lease));
        for lease in long_held.filter(|lease| !lease.lock.options.is_outer) {
            let text = "a lease has been renewed for 10 minutes; to limit that, set max_hold";
            self.remarks.push_back(lease.describe(Remark::warning(text), now));
        }
        // What waits for replicas keeps nothing else waiting.
        let mut renewed: Vec<_> = due.renewals;
        while let Some(&first) = renewed.first() {
            let wanted = |lease: &u32| {
                self.leases.all.get(lease).map_or(0, |lease| lease.lock.options.min_replicas)
            };
            let count = wanted(&first);
            let (batch, rest) = renewed.into_iter().partition(|lease| wanted(lease) == count);
            let batch: Vec<u32> = batch;
            let claims = batch.iter().filter_map(|lease| self.leases.all.get(lease));
            let claims = claims.map(|lease| lease.to_confirm(now)).collect();
            self.extend(claims, count);
            renewed = rest;
        }
    }

    /// A call about a lease has lasted long enough.
    fn is_late(&mut self, call: u32, lease: u32) {
        let mut error = Error::unavailable("the server did not answer in time").maybe_done();
        if let Some(lease) = self.leases.all.get_mut(&lease) {
            lease.renewing.retain(|waiting| waiting.call != call);
            if lease.releasing.take_if(|(waiting, _)| *waiting == call).is_some() {
                // Nobody is to do the work again.
                error = error.wont_pass();
            }
            error = error.at(&lease.claim.name);
        }
        self.fail(call, error);
    }

    pub(super) fn begin_renewal(&mut self, lease: u32) {
        let found = self.leases.all.get_mut(&lease);
        let Some(found) = found.filter(|found| !found.renewing.is_empty()) else { return };
        let (claim, wanted) = (found.claim.clone(), found.lock.options.min_replicas);
        // If one is under way, another follows.
        if self.leases.schedule.begin_renewal(&claim.token, self.now) == Some(true) {
            found.renewing.iter_mut().for_each(|waiting| waiting.is_asked = true);
            self.extend(vec![claim], wanted);
        }
    }

    /// Has leases renewed, which so many replicas are to know of.
    fn extend(&mut self, claims: Vec<Arc<Claim>>, wanted: u32) {
        let deadline = self.answer_deadline(answer_time(claims.iter().map(|claim| &**claim)));
        let ask =
            if wanted == 0 { Ask::Extend { claims } } else { Ask::Replicate { claims, wanted } };
        self.ask(Purpose::Renew { wanted }, ask, deadline);
    }

    /// Renewals were answered.
    pub(in crate::decisions::machine) fn renewed(
        &mut self,
        wanted: u32,
        answer: Result<Answered>,
        servers: &dyn Servers,
    ) {
        match answer {
            Ok(Answered::Extended(each)) => {
                for (claim, answer) in each {
                    self.extended(&claim, answer, servers);
                }
            }
            Ok(Answered::Replicated(each)) => {
                // They last no longer than so many replicas know: another server could take over, and grant a lock
                // while its holder, which still reaches this one, goes on.
                for (claim, answer) in each {
                    self.extended(&claim, answer.and_then(|done| enough(done, wanted)), servers);
                }
            }
            _ => {}
        }
        self.leases.due = self.now;
    }

    fn extended(
        &mut self,
        claim: &Arc<Claim>,
        answer: Result<Option<Moment>>,
        servers: &dyn Servers,
    ) {
        let (now, number) = (self.now, self.leases.schedule.get(&claim.token).copied());
        let lease = number.and_then(|number| self.leases.all.get(&number));
        // What was only confirmed gets no more time, however late the request was sent.
        let most = match lease {
            Some(lease) if claim.ttl_ms < lease.claim.ttl_ms || claim.fixed.is_some() => {
                lease.state.valid_until()
            }
            _ => Moment::NEVER,
        };
        if let Some(lease) = lease.filter(|lease| lease.is_held() && lease.renews) {
            self.meter.0.renewal(&lease.lock, &answer, (lease.state.until.since(now), lease.lasts));
        }
        let answer = answer.map(|until| until.map(|until| until.min(most)));
        let outcome = self.leases.schedule.renewal_answered(&claim.token, answer, now);
        let Some(number) = number else { return };
        let mut result = Ok(());
        match outcome {
            RenewalOutcome::Prolonged(until) => {
                // A lease that somebody has found to be lost never comes back.
                let over = self.leases.all.get_mut(&number).and_then(|lease| {
                    lease.state.prolong(until);
                    let overdue = || Some(lease.why_over(lease.state.overdue(now)?));
                    lease.state.phase.loss().or_else(overdue)
                });
                if let Some(reason) = over {
                    self.leases.schedule.remove(&claim.token);
                    self.lose(number, reason);
                }
            }
            RenewalOutcome::Refused => {
                let reason = self.why_refused(number, servers);
                self.lose(number, reason);
            }
            RenewalOutcome::Failed(error) => {
                // After its client's end nothing is tried again.
                if error.kind() != ErrorKind::Closed {
                    let warning = self.warnings.not_renewed(&claim.name, &error, now);
                    self.warn_of(number, warning);
                }
                result = Err(error);
            }
        }
        self.end_renewals(number, &result);
    }

    /// Ends the calls that wanted this renewal; later ones get another.
    fn end_renewals(&mut self, number: u32, result: &Result<()>) {
        let Some(lease) = self.leases.all.get_mut(&number) else { return };
        if lease.renewing.is_empty() {
            return;
        }
        let (asked, later): (Vec<_>, _) =
            std::mem::take(&mut lease.renewing).into_iter().partition(|waiting| waiting.is_asked);
        lease.renewing = later;
        let name = lease.claim.name.clone();
        for Renewing { call, lease, until, .. } in asked {
            self.leases.end_limit(call, number, until);
            // The server may have told of a loss before it answered.
            match self.check(lease, self.now).and_then(|()| result.clone()) {
                Ok(()) => self.done(call),
                Err(error) => self.fail(call, error.at(&name)),
            }
        }
        self.begin_renewal(number);
    }

    /// Has the server confirm leases, because it may have forgotten them.
    pub(in crate::decisions::machine) fn confirm_leases(&mut self, meant: impl Fn(&str) -> bool) {
        let Leases { schedule, all, .. } = &mut self.leases;
        let meant = |lease: &u32| all.get(lease).is_some_and(|lease| meant(&lease.claim.name));
        schedule.confirm(self.now, meant);
        self.leases.due = self.now;
    }

    /// Has the server confirm a new lease soon, because no connection listens for its loss yet. The
    /// renewal opens one, and finds out about a loss before that.
    pub(in crate::decisions::machine) fn confirm_soon(&mut self, token: &Token) {
        if self.leases.schedule.confirm_soon(token, self.now) {
            self.leases.due = self.now;
        }
    }

    /// The server says that a lease has ended.
    pub(in crate::decisions::machine) fn lease_ended(&mut self, token: Token, reason: LossReason) {
        if let Some(lease) = self.leases.schedule.remove(&token) {
            return self.lose(lease, reason);
        }
        self.leases.ended.truncate(ENDED - 1);
        self.leases.ended.push_front((token, reason));
    }

    /// Why the server does not have a lease.
    pub(in crate::decisions::machine) fn why_refused(
        &self,
        lease: u32,
        servers: &dyn Servers,
    ) -> LossReason {
        let Some(lease) = self.leases.all.get(&lease) else { return LossReason::Refused };
        servers.why_refused(&lease.claim.name, lease.state.valid_until() - lease.lasts)
    }

    /// Marks a lease lost, if it is held, and has its holder told.
    pub(in crate::decisions::machine) fn lose(&mut self, number: u32, reason: LossReason) {
        let Some(lease) = self.leases.all.get(&number) else { return };
        // Its own time may be over, too: then that is the reason.
        let reason = lease.why_over(self.leases.state(lease).overdue(self.now).unwrap_or(reason));
        let Some(lease) = self.leases.all.get_mut(&number) else { return };
        if lease.end(LeaseEvent::Lost(reason), &mut self.meter.0, self.now) && !lease.is_offer {
            let (name, is_outer) = (lease.claim.name.clone(), lease.lock.options.is_outer);
            let renewing = std::mem::take(&mut lease.renewing);
            if is_outer {
                self.remark(Remark::detail("the client lost a lock").of(&name).because(reason));
            } else if reason == LossReason::Closed {
                self.count_loss(number, reason);
                // The holder closed the client itself, so this is no warning.
                self.remark(Remark::detail("lease released by closing its client").of(&name));
            } else {
                self.report_loss(number, reason);
            }
            for Renewing { call, until, .. } in renewing {
                self.leases.end_limit(call, number, until);
                self.fail(call, Error::lost(reason).at(&name));
            }
            if is_outer {
                self.outer_lost(number, &name, reason);
            } else {
                self.events.push_back(Event::Lost { lease: number, reason });
            }
            self.look_for_straggler(number);
        }
        self.tidy(number);
    }

    fn count_loss(&mut self, number: u32, reason: LossReason) {
        if let Some(lease) = self.leases.all.get(&number) {
            self.meter.0.lost(&lease.lock, reason);
        }
    }

    /// Counts and logs the loss of a caller's lease.
    pub(in crate::decisions::machine) fn report_loss(&mut self, number: u32, reason: LossReason) {
        let Some(name) = self.leases.name(number) else { return };
        self.count_loss(number, reason);
        let warning = self.warnings.lost(&name, reason, self.now);
        self.warn_of(number, warning);
    }

    fn warn_of(&mut self, number: u32, warning: Option<Remark>) {
        if let (Some(lease), Some(warning)) = (self.leases.all.get(&number), warning) {
            self.remarks.push_back(lease.describe(warning, self.now));
        }
    }

    /// A request with the token of a lease that is over may still be on its way: it would take the lock for nobody.
    pub(super) fn look_for_straggler(&mut self, number: u32) {
        let Some(lease) = self.leases.all.get_mut(&number) else { return };
        if std::mem::take(&mut lease.straggler) {
            let claim = lease.claim.clone();
            let at = lease.state.straggler_due(claim.ttl(), self.now);
            self.withdraw(claim, true, at);
        }
    }

    /// The answer to a holder's release.
    pub(in crate::decisions::machine) fn released(
        &mut self,
        number: u32,
        answer: Result<Released>,
        servers: &dyn Servers,
    ) {
        let Some(lease) = self.leases.all.get_mut(&number) else { return };
        let (name, waiting) = (lease.claim.name.clone(), lease.releasing.take());
        let result = match ReleaseOutcome::of(answer, None) {
            ReleaseOutcome::Done(result) => {
                let is_forgiven = |error: &Error| error.loss().is_some() && lease.job.is_recorded();
                let result =
                    result.or_else(|error| if is_forgiven(&error) { Ok(()) } else { Err(error) });
                lease.is_known &= result.is_err();
                let result = result.map_err(|error| match error.loss() {
                    Some(LossReason::Refused) => Error::lost(self.why_refused(number, servers)),
                    _ => error,
                });
                if let Some(reason) = result.as_ref().err().and_then(Error::loss) {
                    self.count_loss(number, reason);
                }
                self.was_released(number);
                result
            }
            ReleaseOutcome::Unconfirmed(error) => {
                self.release_unawaited(number);
                Err(error)
            }
        };
        if let Some((call, until)) = waiting {
            self.leases.end_limit(call, number, until);
            match result {
                Ok(()) => self.done(call),
                Err(error) => self.fail(call, error.at(&name)),
            }
        }
    }

    /// The server has heard of the release, or the lease is over anyway.
    pub(in crate::decisions::machine) fn was_released(&mut self, number: u32) {
        let Some(lease) = self.leases.all.get_mut(&number) else { return };
        lease.state.step(LeaseEvent::Released);
        let claim = lease.claim.clone();
        self.leases.schedule.remove(&claim.token);
        self.outer_released(number, &claim.name);
        self.confirmed(number, &claim.name);
        self.look_for_straggler(number);
        self.tidy(number);
    }

    /// Forgets a lease that nobody asks about any more.
    pub(super) fn tidy(&mut self, number: u32) {
        let Some(lease) = self.leases.all.get(&number) else { return };
        if !lease.is_known && !matches!(lease.state.phase, Phase::Held | Phase::Releasing) {
            if lease.is_offer {
                // Not at its loss: a claim with its token may have been under way.
                self.look_for_straggler(number);
            }
            // Those that nobody has asked for end with it.
            let others = self.leases.all.remove(&number).map(|lease| lease.others);
            others.into_iter().flatten().for_each(|other| self.release_unwanted(other));
        }
    }
}
