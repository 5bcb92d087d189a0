//! The life cycle of a lease after its grant: renewal, confirmation, loss, release and removal.

use super::{
    Arc, Claim, Error, ErrorKind, Event, Granted, HoldTimes, IfForgotten, Job, Lease, LeaseEvent,
    LeasePhase, LeaseState, LeaseTimes, Leases, Lock, LossReason, MAX_EARLY_ENDS, Machine, Moment,
    ReleaseOutcome, Released, RenewCall, RenewalOutcome, ReplyTo, Request, Response, Result,
    Servers, Token, VecDeque, check_replicas, renewal_timeout,
};
use crate::base::ids::{CallId, Id, LeaseId};
use crate::base::impossible::impossible;
use crate::base::log_record::LogRecord;
use crate::base::recovery_pause::RecoveryPause;
use crate::decisions::urgency::Urgency;
use crate::protocol::Restorable;

impl Machine {
    /// Creates the lease for a grant, and schedules its renewals. Returns the lease's id.
    pub(in crate::decisions::machine) fn create_lease(
        &mut self,
        lock: &Arc<Lock>,
        mut claim: Arc<Claim>,
        grant: Granted,
        until: Moment,
        maybe_in_flight: bool,
    ) -> LeaseId {
        if self.recovery_pause != RecoveryPause::Off {
            Arc::make_mut(&mut claim).grant = Some(Arc::new(Restorable::new(grant)));
        }
        let (since, leases) = (self.now, &mut self.leases);
        let options = &lock.options;
        let max_hold = options.max_hold.map_or(Moment::NEVER, |time| since + time);
        // A session is always kept alive, so the client enforces the TTL of a lease without
        // renewal.
        let end = match grant.lasts {
            Some(_) if !options.renew => since + claim.ttl(),
            _ => Moment::NEVER,
        };
        let (ends_at, renews) = (max_hold.min(end), options.renew || grant.lasts.is_some());
        let id = leases.next_id();
        let (token, lasts) = (claim.token, grant.lasts.unwrap_or(claim.ttl()));
        let state = LeaseState::new(until, ends_at);
        let times = LeaseTimes { ttl: lasts, renew: renews, since, until, ends_at };
        let lock = lock.clone();
        let has_handle = !options.is_outer;
        let ticket = claim.ticket;
        let lease = Lease {
            lock,
            claim,
            grant,
            state,
            lasts,
            renews,
            max_hold_at: max_hold,
            maybe_in_flight,
            renew_calls: Vec::new(),
            release_call: None,
            was_ended_in_release: false,
            has_handle,
            if_forgotten: IfForgotten::Stays,
            replicas: 0,
            job: Job::None,
            others: VecDeque::new(),
            sublease: None,
            is_offer: false,
            ticket,
            resume_state: None,
            holding: HoldTimes::since(since),
        };
        leases.all.insert(id, lease);
        if leases.schedule.add(token, id, times) {
            leases.due = since;
        }
        let ended = leases.early_ends.iter().find(|(ended, _)| *ended == token);
        if let Some(&(_, reason)) = ended {
            leases.schedule.remove(&token);
            self.mark_lost(id, reason);
        }
        if renews {
            self.add_urgency(Urgency::of_lease(until, lasts));
        }
        id
    }

    pub(in crate::decisions::machine) fn run_due_leases(&mut self) {
        let now = self.now;
        while let Some(&(at, deadline_key)) = self.leases.deadlines.first()
            && at <= now
        {
            self.leases.deadlines.pop_first();
            self.fail_overdue_call(
                CallId::from_key(deadline_key >> 32),
                LeaseId::from_key(deadline_key),
            );
        }
        if self.leases.due > now {
            return;
        }
        let due = self.leases.schedule.take_due(now);
        self.leases.due = due.next;
        for lease in due.lapsed {
            self.end_overdue_lease(lease, LossReason::Expired);
        }
        let long_held = due.long_held.iter().filter_map(|lease| self.leases.all.get(lease));
        for lease in long_held.filter(|lease| !lease.lock.options.is_outer) {
            let text = "a lease has been renewed for 10 minutes; to limit that, set max_hold \
                        (the command has --max-hold)";
            let warning = lease.describe(LogRecord::warning(text), now);
            self.log_records.extend(self.warnings.limit("long-held leases", warning, now));
        }
        // Batch by `min_replicas`, so that a wait for replicas delays no other renewal.
        let mut renewed: Vec<_> = due.renewals;
        while let Some(&first) = renewed.first() {
            let wanted = |lease: &LeaseId| {
                self.leases.all.get(lease).map_or(0, |lease| lease.lock.options.min_replicas)
            };
            let count = wanted(&first);
            let (batch, rest) = renewed.into_iter().partition(|lease| wanted(lease) == count);
            let batch: Vec<LeaseId> = batch;
            let claims = batch.iter().filter_map(|lease| self.leases.all.get(lease));
            let claims = claims.map(|lease| lease.renewal_claim(now)).collect();
            self.send_renewal(claims, count);
            renewed = rest;
        }
    }

    /// Ends a lease that has left the schedule, although the server may still have it.
    fn end_overdue_lease(&mut self, id: LeaseId, reason: LossReason) {
        self.mark_lost(id, reason);
        let phase = self.leases.all.get(&id).map(|lease| lease.state.phase);
        if phase == Some(LeasePhase::Lost(LossReason::MaxHold)) {
            // The holder may hang, so release the lock instead of letting others wait for its
            // expiry.
            self.release_unawaited(id);
        }
    }

    /// Fails a renew or release call whose deadline has passed.
    fn fail_overdue_call(&mut self, call: CallId, lease: LeaseId) {
        let mut error = Error::unavailable("the server did not answer in time").maybe_done();
        if let Some(lease) = self.leases.all.get_mut(&lease) {
            lease.renew_calls.retain(|waiting| waiting.call != call);
            if lease.release_call.take_if(|(waiting, _)| *waiting == call).is_some() {
                // The error must not be retryable, or the caller would repeat its work.
                error = error.permanent().advise(ReleaseOutcome::UNCONFIRMED_ADVICE);
                let warning = self.warnings.not_released(&lease.claim.name, &error, self.now);
                self.log_records.extend(warning.map(|line| lease.describe(line, self.now)));
            }
            error = error.at(&lease.claim.name);
        }
        self.end_lease_call(call, Err(error));
    }

    pub(super) fn begin_renewal(&mut self, lease: LeaseId) {
        if let Some((claim, wanted)) = self.take_manual_renewal(lease) {
            self.send_renewal(vec![claim], wanted);
        }
    }

    /// Returns the claim to send for the calls that wait for a lease's renewal, and its `min_replicas`.
    pub(super) fn take_manual_renewal(&mut self, lease: LeaseId) -> Option<(Arc<Claim>, u32)> {
        let found = self.leases.all.get_mut(&lease);
        // A loss that the last renewal has shown may have removed the lease.
        let found = found.filter(|found| !found.renew_calls.is_empty())?;
        let (claim, wanted) = (found.claim.clone(), found.lock.options.min_replicas);
        // If a renewal is in flight, `end_renewals` starts another after it.
        if self.leases.schedule.begin_renewal(&claim.token, self.now) != Some(true) {
            return None;
        }
        found.renew_calls.iter_mut().for_each(|waiting| waiting.is_sent = true);
        Some((claim, wanted))
    }

    /// Sends a renewal for these claims, which must reach `wanted` replicas.
    pub(super) fn send_renewal(&mut self, claims: Vec<Arc<Claim>>, wanted: u32) {
        let deadline = self.renewal_deadline(&claims);
        self.send_request(ReplyTo::Renew { wanted }, Request::renewal(claims, wanted), deadline);
    }

    fn renewal_deadline(&self, claims: &[Arc<Claim>]) -> Moment {
        self.deadline_for(renewal_timeout(claims.iter().map(|claim| &**claim)))
    }

    /// When the lease with this claim expires, and how long it lasts after a renewal.
    pub(crate) fn expiry_of(&self, claim: &Claim) -> (Moment, std::time::Duration) {
        let lease = self.leases.schedule.get(&claim.token).and_then(|id| self.leases.all.get(id));
        lease.map_or((self.now, claim.ttl()), |lease| (lease.state.until, lease.lasts))
    }

    /// Whether any lease has a shorter TTL than the default.
    pub(crate) fn has_short_lease(&self) -> bool {
        self.leases.schedule.has_short_lease()
    }

    /// Whether such a lease is renewed in the background.
    pub(crate) fn renews_short_lease(&self) -> bool {
        self.leases.schedule.renews_short_lease()
    }

    /// Brings renewals up to date as they leave a backlog, and drops those whose leases have ended.
    /// Returns the deadline of the others, if there are any.
    pub(crate) fn prepare_renewals(
        &mut self,
        claims: &mut Vec<Arc<Claim>>,
        now: Moment,
    ) -> Option<Moment> {
        self.now = now;
        claims.retain_mut(|claim| {
            let Some(&id) = self.leases.schedule.get(&claim.token) else { return false };
            let Some(lease) = self.leases.all.get(&id).filter(|lease| lease.is_held()) else {
                self.end_renewals(id, &Err(super::released(&claim.name)));
                return false;
            };
            if lease.has_replaced_offer(claim) {
                return false;
            }
            if claim.ttl_ms < lease.claim.ttl_ms {
                *claim = lease.renewal_claim(now);
            }
            self.leases.schedule.note_sent(&claim.token, now);
            true
        });
        (!claims.is_empty()).then(|| self.renewal_deadline(claims))
    }

    /// When the caller of this lease's release stops waiting.
    pub(in crate::decisions::machine) fn release_limit(&self, lease: LeaseId) -> Moment {
        let call = self.leases.all.get(&lease).and_then(|lease| lease.release_call);
        call.map_or(Moment::NEVER, |(_, until)| until)
    }

    /// Handles the response to a batch of renewals.
    pub(in crate::decisions::machine) fn handle_renew_response(
        &mut self,
        wanted: u32,
        response: Result<Response>,
        servers: &dyn Servers,
    ) {
        match response {
            Ok(Response::Extended(each)) => {
                for (claim, response) in each {
                    self.handle_renewal_result(&claim, response, servers);
                }
            }
            Ok(Response::Replicated(each)) => {
                // A renewal counts only if enough replicas have it. Otherwise a promoted replica
                // could grant the lock while the holder, still connected to the old primary, works.
                for (claim, response) in each {
                    self.handle_renewal_result(
                        &claim,
                        response.and_then(|done| check_replicas(done, wanted)),
                        servers,
                    );
                }
            }
            _ => {}
        }
        self.leases.due = self.now;
    }

    fn handle_renewal_result(
        &mut self,
        claim: &Arc<Claim>,
        response: Result<Option<Moment>>,
        servers: &dyn Servers,
    ) {
        let (now, id) = (self.now, self.leases.schedule.get(&claim.token).copied());
        let lease = id.and_then(|id| self.leases.all.get(&id));
        // An offer may have been claimed while its renewal was in flight.
        if lease.is_some_and(|lease| lease.has_replaced_offer(claim)) {
            return;
        }
        // A lease that was only confirmed gains no time, however late the request was sent.
        let max_until = match lease {
            Some(lease) if claim.ttl_ms < lease.claim.ttl_ms || claim.fixed.is_some() => {
                lease.state.valid_until()
            }
            _ => Moment::NEVER,
        };
        if let Some(lease) =
            lease.filter(|lease| lease.is_held() && lease.renews && !lease.is_offer)
        {
            self.meter.renewal(&lease.lock, &response, (lease.state.until.since(now), lease.lasts));
        }
        let response = response.map(|until| until.map(|until| until.min(max_until)));
        let outcome = self.leases.schedule.handle_renewal_response(&claim.token, response, now);
        // The lease may have ended while its renewal was in flight.
        let Some(id) = id else { return };
        let mut result = Ok(());
        match outcome {
            RenewalOutcome::Prolonged(until) => {
                // A successful renewal does not revive a lease that is already lost.
                let over = self.leases.all.get_mut(&id).and_then(|lease| {
                    lease.state.prolong(until);
                    let overdue = || Some(lease.loss_reason(lease.state.overdue(now)?));
                    lease.state.phase.loss().or_else(overdue)
                });
                if let Some(reason) = over {
                    self.leases.schedule.remove(&claim.token);
                    self.end_overdue_lease(id, reason);
                }
            }
            RenewalOutcome::Refused => {
                let reason = self.loss_reason_of(id, servers);
                self.mark_lost(id, reason);
            }
            RenewalOutcome::Failed(error) => {
                // A closed client does not retry, so the warning would be wrong.
                if error.kind() != ErrorKind::Closed {
                    let warning = self.warnings.not_renewed(&claim.name, &error, now);
                    self.log_lease_warning(id, warning);
                }
                result = Err(error);
            }
        }
        self.end_renewals(id, &result);
    }

    /// Ends the calls that waited for this renewal, and starts another for calls that came later.
    fn end_renewals(&mut self, id: LeaseId, result: &Result<()>) {
        // A lease that is lost or left to lapse may be removed before its renewal ends.
        let Some(lease) = self.leases.all.get_mut(&id) else { return };
        if lease.renew_calls.is_empty() {
            return;
        }
        let (sent, later): (Vec<_>, _) =
            std::mem::take(&mut lease.renew_calls).into_iter().partition(|waiting| waiting.is_sent);
        lease.renew_calls = later;
        let name = lease.claim.name.clone();
        if result.is_ok() && !sent.is_empty() {
            self.restart_ttl(id);
        }
        for RenewCall { call, lease, until, .. } in sent {
            self.leases.clear_deadline(call, id, until);
            // The server may have signalled a loss before it responded.
            let result = self.check(lease, self.now).and_then(|()| result.clone());
            self.end_lease_call(call, result.map_err(|error| error.at(&name)));
        }
        self.begin_renewal(id);
    }

    /// Gives a lease a new TTL after a manual renewal, if the client enforces its TTL. A fixed expiry
    /// gains no time.
    fn restart_ttl(&mut self, id: LeaseId) {
        let Some(lease) = self.leases.all.get_mut(&id) else {
            return impossible!("a lease is removed while its renewal is handled");
        };
        let options = &lease.lock.options;
        if lease.renews && lease.is_held() && !options.renew && options.expiry.is_none() {
            let end = lease.max_hold_at.min(self.now + lease.claim.ttl());
            lease.state.ends_at = lease.state.ends_at.max(end);
            self.leases.schedule.move_end(&lease.claim.token, lease.state.ends_at);
        }
    }

    /// Confirms the leases of the matching locks with the server, which may have lost them.
    pub(in crate::decisions::machine) fn confirm_leases(
        &mut self,
        is_affected: impl Fn(&str) -> bool,
    ) {
        let Leases { schedule, all, .. } = &mut self.leases;
        let is_affected =
            |lease: &LeaseId| all.get(lease).is_some_and(|lease| is_affected(&lease.claim.name));
        schedule.confirm(self.now, is_affected);
        self.leases.due = self.now;
    }

    /// Confirms a new lease soon, because no connection listens for its loss yet. The renewal opens
    /// one, and detects any earlier loss.
    pub(in crate::decisions::machine) fn confirm_soon(&mut self, token: &Token) {
        if self.leases.schedule.confirm_soon(token, self.now) {
            self.leases.due = self.now;
        }
    }

    /// Handles the server's report that a lease has ended. It may arrive before the grant.
    pub(in crate::decisions::machine) fn handle_lease_ended(
        &mut self,
        token: Token,
        reason: LossReason,
    ) {
        if let Some(lease) = self.leases.schedule.remove(&token) {
            if let Some(found) = self.leases.all.get_mut(&lease) {
                found.was_ended_in_release =
                    found.state.phase == LeasePhase::Releasing && self.now < found.state.until;
            }
            return self.mark_lost(lease, reason);
        }
        self.leases.early_ends.truncate(MAX_EARLY_ENDS - 1);
        self.leases.early_ends.push_front((token, reason));
    }

    /// The loss reason for a lease that the server no longer has.
    pub(in crate::decisions::machine) fn loss_reason_of(
        &self,
        lease: LeaseId,
        servers: &dyn Servers,
    ) -> LossReason {
        // A lease that was left to lapse may be removed before its renewal is refused.
        let Some(lease) = self.leases.all.get(&lease) else { return LossReason::Refused };
        servers.loss_reason_of(&lease.claim.name, lease.state.valid_until() - lease.lasts)
    }

    /// Marks a held lease as lost, and notifies its holder.
    pub(in crate::decisions::machine) fn mark_lost(&mut self, id: LeaseId, reason: LossReason) {
        // A lease that is lost or left to lapse may be removed before it leaves the schedule.
        let Some(lease) = self.leases.all.get(&id) else { return };
        // If the lease has also passed its deadline, that reason takes precedence.
        let reason =
            lease.loss_reason(self.leases.state(lease).overdue(self.now).unwrap_or(reason));
        let Some(lease) = self.leases.all.get_mut(&id) else {
            return impossible!("a lease is gone while its loss is recorded");
        };
        if lease.end(LeaseEvent::Lost(reason), &mut self.meter, self.now) && !lease.is_offer {
            let (name, is_outer) = (lease.claim.name.clone(), lease.lock.options.is_outer);
            let renew_calls = std::mem::take(&mut lease.renew_calls);
            let is_forgotten = !lease.has_handle && !is_outer && lease.sublease.is_none();
            let has_outlasted_end = lease.state.ends_at <= self.now
                && lease.sublease.is_none()
                && (lease.is_in_session() || lease.state.ends_at < lease.max_hold_at);
            if is_outer {
                self.log_record(
                    LogRecord::detail("the client lost a lock").of(&name).because(reason),
                );
            } else if reason == LossReason::Closed {
                self.count_loss(id, reason);
                // The holder closed the client itself, so this is no warning.
                self.log_record(
                    LogRecord::detail("lease released by closing its client").of(&name),
                );
            } else {
                self.report_loss(id, reason);
            }
            for RenewCall { call, until, .. } in renew_calls {
                self.leases.clear_deadline(call, id, until);
                self.end_lease_call(call, Err(Error::lost(reason).at(&name)));
            }
            if is_outer {
                self.handle_outer_lost(id, &name, reason);
            } else {
                self.events.push_back(Event::Lost { lease: id, reason });
                self.note_member_lost(id, reason, true);
            }
            self.withdraw_late_request(id);
            if is_forgotten || has_outlasted_end {
                // A forgotten lease is removed below, and the server may still have it, as at a close.
                // A session keeps a lease beyond its end, and so do the renewals for a transaction.
                self.release_unawaited(id);
            }
        }
        self.remove_if_unused(id);
    }

    fn count_loss(&mut self, id: LeaseId, reason: LossReason) {
        if let Some(lease) = self.leases.all.get(&id) {
            self.meter.lost(&lease.lock, reason);
        }
    }

    /// Counts and logs the loss of a caller's lease.
    pub(in crate::decisions::machine) fn report_loss(&mut self, id: LeaseId, reason: LossReason) {
        let Some(name) = self.leases.name(id) else {
            return impossible!("the loss of a removed lease is reported");
        };
        self.count_loss(id, reason);
        let warning = self.warnings.lost(&name, reason, self.now);
        self.log_lease_warning(id, warning);
    }

    /// Logs that the retry of a release has found the lease gone.
    pub(in crate::decisions::machine) fn warn_of_possible_loss(&mut self, id: LeaseId) {
        // A lost lease may be removed before its release in the background ends.
        let Some(name) = self.leases.name(id) else { return };
        let warning = self.warnings.possibly_lost(&name, self.now);
        self.log_lease_warning(id, warning);
    }

    fn log_lease_warning(&mut self, id: LeaseId, warning: Option<LogRecord>) {
        if let (Some(lease), Some(warning)) = (self.leases.all.get(&id), warning) {
            self.log_records.push_back(lease.describe(warning, self.now));
        }
    }

    /// Withdraws the token of an ended lease if a request with it may still be in flight. That
    /// request would take the lock with no caller to release it.
    pub(super) fn withdraw_late_request(&mut self, id: LeaseId) {
        let Some(lease) = self.leases.all.get_mut(&id) else {
            return impossible!("a lease was removed before its token was withdrawn");
        };
        if std::mem::take(&mut lease.maybe_in_flight) {
            let claim = lease.claim.clone();
            let at = lease.state.withdrawal_due(claim.ttl(), self.now);
            self.withdraw(claim, true, at);
        }
    }

    /// Handles the response to a release that the holder waits for.
    pub(in crate::decisions::machine) fn handle_release_response(
        &mut self,
        id: LeaseId,
        mut response: Result<Released>,
        servers: &dyn Servers,
    ) {
        match response {
            Ok(Released::HandedOn) => {
                *self.waits.last_hand_over = self.leases.name(id).map(|name| (name, self.now));
            }
            Ok(Released::Unknown) => self.warn_of_possible_loss(id),
            Ok(Released::NotHeld) if self.warn_if_expired_in_release(id) => {
                response = Ok(Released::Unknown);
            }
            _ => {}
        }
        let Some(lease) = self.leases.all.get_mut(&id) else {
            return impossible!("a lease was removed while its release was in flight");
        };
        let (name, waiting) = (lease.claim.name.clone(), lease.release_call.take());
        let result = match ReleaseOutcome::from_response(response, lease.job.is_recorded()) {
            ReleaseOutcome::Done(result) => {
                lease.has_handle &= result.is_err();
                let result = result.map_err(|error| match error.loss() {
                    Some(LossReason::Refused) => Error::lost(self.loss_reason_of(id, servers)),
                    _ => error,
                });
                if let Some(reason) = result.as_ref().err().and_then(Error::loss) {
                    self.count_loss(id, reason);
                    self.note_member_lost(id, reason, false);
                }
                self.finish_release(id);
                result
            }
            ReleaseOutcome::Unconfirmed(error) => {
                let outage = lease.lock.options.outage.filter(|outage| !outage.is_zero());
                if let (Some((call, Moment::NEVER)), Some(outage)) = (waiting, outage)
                    && error.kind() == ErrorKind::Unavailable
                {
                    // The caller waits for the retries: see `end_release_wait`.
                    lease.release_call = Some((call, self.now + outage));
                    self.leases.set_deadline(call, id, self.now + outage);
                    return self.release_unawaited(id);
                }
                // A call that has timed out before was reported then.
                if waiting.is_some() {
                    let warning = self.warnings.not_released(&name, &error, self.now);
                    self.log_lease_warning(id, warning);
                }
                self.release_unawaited(id);
                Err(error)
            }
        };
        if let Some((call, until)) = waiting {
            self.leases.clear_deadline(call, id, until);
            self.end_lease_call(call, result.map_err(|error| error.at(&name)));
        }
    }

    /// Logs that a lease has expired while its release waited, and returns whether it has. The server
    /// then lacks it although it was held for all of the holder's work, so that is no loss.
    fn warn_if_expired_in_release(&mut self, id: LeaseId) -> bool {
        let has_expired =
            |lease: &&Lease| self.now >= lease.state.until && !lease.was_ended_in_release;
        let Some(lease) = self.leases.all.get(&id).filter(has_expired) else { return false };
        let warning = self.warnings.expired_in_release(&lease.claim.name, self.now);
        self.log_lease_warning(id, warning);
        true
    }

    /// Ends the call, if there is one, that waits for the retries of this lease's release.
    pub(in crate::decisions::machine) fn end_release_wait(
        &mut self,
        id: LeaseId,
        result: Result<()>,
    ) {
        // A lost lease may be removed before its release in the background ends.
        let Some(lease) = self.leases.all.get_mut(&id) else { return };
        let Some((call, until)) = lease.release_call.take() else { return };
        lease.has_handle &= result.is_err();
        let result = result.map_err(|error| error.permanent().at(&lease.claim.name));
        self.leases.clear_deadline(call, id, until);
        self.end_lease_call(call, result);
    }

    /// Finishes a release, because the server has confirmed it or the lease has expired.
    pub(in crate::decisions::machine) fn finish_release(&mut self, id: LeaseId) {
        // A lost lease may be removed before its release in the background ends.
        let Some(lease) = self.leases.all.get_mut(&id) else { return };
        lease.state.step(LeaseEvent::Released);
        let claim = lease.claim.clone();
        self.end_release_wait(id, Ok(()));
        self.leases.schedule.remove(&claim.token);
        self.handle_release_finished(id, &claim.name);
        self.handle_release_confirmed(id, &claim.name);
        self.withdraw_late_request(id);
        self.remove_if_unused(id);
    }

    /// Removes a lease that has ended, once the host has no handle to it.
    pub(super) fn remove_if_unused(&mut self, id: LeaseId) {
        let Some(lease) = self.leases.all.get(&id) else {
            return impossible!("a lease is removed twice");
        };
        if !lease.has_handle
            && !matches!(lease.state.phase, LeasePhase::Held | LeasePhase::Releasing)
        {
            if lease.is_offer {
                // `mark_lost` skips this for an offer, as an attempt with its token may have been
                // in flight.
                self.withdraw_late_request(id);
            }
            self.leases.unlist_forgotten(id);
            // Release the leases of the same acquire that the host never took.
            let others = self.leases.all.remove(&id).map(|lease| lease.others);
            others.into_iter().flatten().for_each(|other| self.release_unreturned(other));
        }
    }
}

#[cfg(test)]
mod tests;
