//! Ends leases without a release, so that their locks stay taken: until they expire, for a given
//! time, or until another process adopts them.

use std::time::Duration;

use super::{
    Arc, Claim, Error, Lease, LeaseEvent, LogRecord, LossReason, Machine, Moment, ReplyTo, Request,
    Response, Result, released,
};
use crate::base::detached::{Detached, Predecessor};
use crate::base::error::ErrorKind;
use crate::base::ids::{CallId, LeaseId};
use crate::base::options::{MAX_TTL, MIN_TTL, whole_ms};
use crate::protocol::why;
use crate::protocol::withdrawal::Withdrawal;

/// For how many leases that were left to lapse the client remembers the grant. A late message about
/// a forgotten grant would be cancelled, which frees the lock. The value only bounds the memory.
const MAX_REMEMBERED_GRANTS: usize = 1024;
/// The advice after a detach that a stalled server may still carry out.
const FAILED_DETACH: &str = "keep the client open, which releases the lock when the server is back; \
    otherwise it may stay taken for keep, so release it by force";

/// How long a lock stays taken after its lease has ended for the holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Lapse {
    /// Until the lease expires.
    AtExpiry,
    /// For at least this long.
    After(Duration),
    /// As `After`, for another process. If that fails, nobody gets the lease's text, so the lock is
    /// released.
    Detached(Duration),
}

impl Lease {
    /// The claim with which the lease is left to lapse. No server expires a lease in a session, so
    /// its claim has the time that is left as its TTL.
    fn lapsing_claim(&self, now: Moment) -> Arc<Claim> {
        if !self.is_in_session() {
            return self.claim.clone();
        }
        let end =
            if self.lock.options.renew { self.state.valid_until() } else { self.state.ends_at };
        // The time is rounded up, so that the lock is not free early.
        Arc::new(Claim { ttl_ms: whole_ms(end.since(now)) + 1, ..Claim::clone(&self.claim) })
    }
}

impl Machine {
    /// Drops the host's handle to a lease. A held lease is left to expire, as the program may rely
    /// on it.
    pub(crate) fn discard(&mut self, lease: LeaseId, now: Moment) {
        self.now = now;
        self.let_lapse(lease, None, Lapse::AtExpiry);
    }

    /// Ends a held lease, and leaves its lock taken for `keep`. The call ends with `Done` or
    /// `Failed`.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn let_lapse_for(
        &mut self,
        lease: LeaseId,
        call: CallId,
        keep: Duration,
        now: Moment,
    ) {
        // Zero sends no renewal, which would undo a shorter expiry that the owner token has set.
        let lapse = if keep.is_zero() { Lapse::AtExpiry } else { Lapse::After(keep.min(MAX_TTL)) };
        match self.check(lease, now) {
            Ok(()) => self.let_lapse(lease, Some(call), lapse),
            Err(error) => self.fail(call, error),
        }
    }

    /// Ends a held lease, and leaves its lock taken for `keep`, by default its TTL. Returns the text
    /// that adopts the lease. The call ends with `Done`, from when on the text may be used, or with
    /// `Failed`.
    ///
    /// # Errors
    ///
    /// Without an event, and without a change to the lease: as [`check`](Self::check),
    /// `InvalidArgument` for `keep`, and `Unsupported` for a lease that can't be passed.
    pub(crate) fn detach(
        &mut self,
        lease: LeaseId,
        call: CallId,
        keep: Option<Duration>,
        now: Moment,
    ) -> Result<String> {
        self.check(lease, now)?;
        let found = self.leases.all.get(&lease).ok_or_else(|| released(""))?;
        let (name, keep) = (&found.claim.name, keep.unwrap_or(found.claim.ttl()));
        if !(MIN_TTL..=MAX_TTL).contains(&keep) {
            let advice = "give 50 ms to 24 h, in which another process has to adopt the lease";
            return Err(Error::invalid(format!("keep is {keep:?}"), advice).at(name));
        }
        let passable = found.lock.options.check_passable(self.expiries, found.lingers());
        passable.map_err(|error| error.at(name))?;
        let detached = Detached {
            lease: Predecessor { token: found.claim.token, fence: found.grant.fence },
            prefix: self.prefix.to_string(),
            name: name.to_string(),
        };
        self.let_lapse(lease, Some(call), Lapse::Detached(keep));
        Ok(detached.to_text())
    }

    /// Ends a lease, and leaves its lock taken. `call` waits for the response, if set.
    pub(in crate::decisions::machine) fn let_lapse(
        &mut self,
        lease: LeaseId,
        call: Option<CallId>,
        lapse: Lapse,
    ) {
        // The host may discard its handle after a release has removed the lease.
        let Some(found) = self.leases.all.get_mut(&lease) else { return };
        found.has_handle = false;
        if found.end(LeaseEvent::LeftToLapse, &mut self.meter, self.now) {
            let (claim, sublease) = (found.lapsing_claim(self.now), found.sublease);
            if found.ticket != 0 || found.maybe_in_flight {
                if self.leases.lapsing.len() == MAX_REMEMBERED_GRANTS {
                    self.leases.lapsing.pop_front();
                }
                self.leases.lapsing.push_back((claim.token, found.grant.fence));
            }
            if found.lock.options.renew && !found.lock.options.is_outer && call.is_none() {
                let text = "a lease was discarded without release, so the lock stays taken until \
                            the lease ends";
                let warning = found.describe(LogRecord::warning(text), self.now);
                self.log_limited("leases discarded without release", warning);
            }
            if let Some(sublease) = sublease {
                self.let_outer_lapse(sublease, call, lapse);
            } else {
                self.leases.schedule.stop_renewing(&claim.token);
                // The token is never withdrawn, since the lock may be kept beyond the known expiry.
                self.begin_lapse(claim, call, lapse);
                self.leave_to_server(lease);
            }
        }
        self.remove_if_unused(lease);
    }

    fn begin_lapse(&mut self, claim: Arc<Claim>, call: Option<CallId>, lapse: Lapse) {
        let deadline = self.deadline_for(claim.ttl());
        let (Lapse::After(keep) | Lapse::Detached(keep)) = lapse else {
            let reply_to = ReplyTo::LetLapse { call, failure: None, release: None };
            self.send_request(reply_to, Request::LetLapse { claim }, deadline);
            return;
        };
        let (ttl_ms, is_detached) =
            (claim.ttl_ms.max(whole_ms(keep)), matches!(lapse, Lapse::Detached(_)));
        let kept = Claim { ttl_ms, is_detached, ..Claim::clone(&claim) };
        let request = Request::Extend { claims: vec![Arc::new(kept)] };
        self.send_request(ReplyTo::Keep { call, claim, lapse, deadline }, request, deadline);
    }

    /// Handles the response to the last renewal of a lease that is left to lapse.
    pub(in crate::decisions::machine) fn handle_keep_response(
        &mut self,
        call: Option<CallId>,
        (claim, lapse): (Arc<Claim>, Lapse),
        deadline: Moment,
        response: Result<Response>,
    ) {
        let until = match response {
            Ok(Response::Extended(mut each)) => match each.pop() {
                Some((_, until)) => until,
                // Another part of the response has the result.
                None => return,
            },
            response => Err(why(response)),
        };
        let failure = match until {
            Ok(Some(_)) => None,
            Ok(None) => Some(Error::lost(LossReason::Refused)),
            Err(error) => Some(error.permanent()),
        };
        let release =
            if let Lapse::Detached(keep) = lapse { Some((claim.clone(), keep)) } else { None };
        let reply_to = ReplyTo::LetLapse { call, failure, release };
        self.send_request(reply_to, Request::LetLapse { claim }, deadline);
    }

    /// Ends the call that leaves a lock taken. After a failure, `release` is withdrawn, if set.
    pub(in crate::decisions::machine) fn finish_lapse(
        &mut self,
        call: Option<CallId>,
        release: Option<(Arc<Claim>, Duration)>,
        result: Result<()>,
    ) {
        match (call, result) {
            (Some(call), Ok(())) => self.done(call),
            (Some(call), Err(error)) => match release {
                Some((claim, keep)) => {
                    let is_outage = error.kind() == ErrorKind::Unavailable;
                    let error = if is_outage { error.advise(FAILED_DETACH) } else { error };
                    self.fail(call, error.permanent().at(&claim.name));
                    let withdrawal = Withdrawal::of_kept(claim.ttl(), keep, self.now);
                    self.schedule_withdrawal(claim, withdrawal);
                }
                None => self.fail(call, error),
            },
            (None, Ok(())) => {}
            (None, Err(error)) => self.log_record(LogRecord::detail(format!(
                "the lock of a discarded lease may become free when this process ends: {error}"
            ))),
        }
    }
}
