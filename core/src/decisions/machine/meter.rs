//! Measures what the machine does, while measuring is on. No decision depends on this module.

use std::sync::Arc;
use std::time::Duration;

use super::attempts::Caller;
use super::pending_acquires::PendingAcquire;
use super::{Lock, Machine, ReplyTo, Request, Response};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::ids::LeaseId;
use crate::base::impossible::impossible;
use crate::base::measurement::{Instrument, Key, Measurement, ONE, Subject};
use crate::base::unhashed::Unhashed;
use crate::protocol::Answer;

/// The wait of a caller that has others ahead of it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    since: Moment,
    /// Whether the caller was counted among the active waiters.
    is_counted: bool,
}

/// The measured times of a lease.
#[derive(Clone, Copy, Debug)]
pub(super) struct HoldTimes {
    pub(super) since: Moment,
    /// How long the caller waited in the queue.
    pub(super) waited: Duration,
    /// Whether the lease was counted as active. If so, its end is counted even if measuring is off
    /// by then.
    pub(super) is_counted: bool,
}

impl HoldTimes {
    pub(super) fn since(since: Moment) -> Unhashed<Self> {
        Unhashed(Self { since, waited: Duration::ZERO, is_counted: false })
    }
}

/// A request that is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RequestTimer {
    operation: &'static &'static str,
    /// When the request was sent; [`Moment::NEVER`] if the response may stay unread for a while, so
    /// that its latency is meaningless.
    sent: Moment,
}

/// The measurements of one client that its host has not taken yet.
#[derive(Clone, Debug)]
pub(super) struct Meter {
    is_on: bool,
    backend: &'static str,
    measurements: Vec<Measurement>,
}

fn billionths(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

impl Meter {
    pub(super) fn new(backend: &'static str) -> Self {
        Self { is_on: false, backend, measurements: Vec::new() }
    }

    #[cold]
    fn record(
        &mut self,
        instrument: Instrument,
        subject: Subject,
        result: Option<&'static str>,
        billionths: i64,
    ) {
        let key = Key { instrument, backend: self.backend, subject, result };
        self.measurements.push(Measurement { key, billionths });
    }

    #[cold]
    fn record_for_lock(
        &mut self,
        lock: &Lock,
        instrument: Instrument,
        result: Option<&'static str>,
        billionths: i64,
    ) {
        self.record(instrument, Subject::Group(lock.options.group.clone()), result, billionths);
    }

    /// Records the end of an acquire. Returns how long it waited in the queue.
    #[cold]
    fn acquire_ended(
        &mut self,
        lock: &Lock,
        outcome: &'static str,
        (since, wait): (Moment, Option<Wait>),
        now: Moment,
    ) -> Duration {
        let waited = wait.map(|wait| now.since(wait.since));
        if wait.is_some_and(|wait| wait.is_counted) {
            self.record_for_lock(lock, Instrument::ActiveWaiters, None, -ONE);
        }
        if self.is_on {
            let outcome = Some(outcome);
            self.record_for_lock(lock, Instrument::Acquires, outcome, ONE);
            self.record_for_lock(
                lock,
                Instrument::AcquireDuration,
                outcome,
                billionths(now.since(since)),
            );
            if let Some(waited) = waited {
                self.record_for_lock(lock, Instrument::WaitDuration, outcome, billionths(waited));
            }
        }
        waited.unwrap_or_default()
    }

    /// Records the end of a lease that was counted as active.
    #[cold]
    pub(super) fn holding_ended(&mut self, lock: &Lock, held: Duration) {
        self.record_for_lock(lock, Instrument::ActiveLeases, None, -ONE);
        self.record_for_lock(lock, Instrument::HoldDuration, None, billionths(held));
    }

    /// Records the loss of a caller's lease.
    pub(super) fn lost(&mut self, lock: &Lock, reason: LossReason) {
        if self.is_on {
            self.record_for_lock(lock, Instrument::Losses, Some(reason.name()), ONE);
        }
    }

    /// Records the response to a renewal. The lease's TTL is `lasts`, of which `left` remained.
    pub(super) fn renewal(
        &mut self,
        lock: &Lock,
        response: &Result<Option<Moment>>,
        (left, lasts): (Duration, Duration),
    ) {
        if !self.is_on {
            return;
        }
        let outcome = match response {
            Ok(Some(_)) => "renewed",
            Ok(None) => "refused",
            Err(_) => "failed",
        };
        self.record_for_lock(lock, Instrument::Renewals, Some(outcome), ONE);
        if let Ok(Some(_)) = response {
            let millionths = billionths(left) / (billionths(lasts) / 1_000_000).max(1);
            self.record_for_lock(
                lock,
                Instrument::RenewalMargin,
                None,
                (millionths * 1000).min(ONE),
            );
        }
    }

    pub(super) fn reconnected(&mut self) {
        if self.is_on {
            self.record(Instrument::Reconnects, Subject::Client, None, ONE);
        }
    }
}

/// The host's calls for measuring.
impl Machine {
    /// Turns measuring on or off.
    pub(crate) fn set_measuring(&mut self, is_on: bool) {
        self.meter.is_on = is_on;
    }

    pub(crate) fn has_measurements(&self) -> bool {
        !self.meter.measurements.is_empty()
    }

    /// Takes the measurements since the last call.
    pub(crate) fn take_measurements(&mut self) -> Vec<Measurement> {
        std::mem::take(&mut self.meter.measurements)
    }

    /// Starts to measure a request that the host sends now. Pass the result to
    /// [`request_ended`](Self::request_ended).
    pub(crate) fn request_begun(
        &self,
        reply_to: &ReplyTo,
        request: &Request,
    ) -> Option<RequestTimer> {
        if !self.meter.is_on {
            return None;
        }
        let operation = match request {
            Request::Attempt { .. } => &"acquire",
            Request::Poll { .. } => &"poll",
            Request::Withdraw { .. } => &"withdraw",
            _ if request.is_release() => &"release",
            Request::Extend { .. } | Request::Expire(_) | Request::ExpireAll { .. } => &"renew",
            Request::Replicate { .. } => &"replicate",
            // Users' dashboards select this operation by the name that the manual gives it.
            Request::FenceRefresh { .. } => &"turn",
            Request::Inspect { .. } | Request::InspectOwn { .. } | Request::Follow { .. } => {
                &"inspect"
            }
            Request::ForceRelease { .. } | Request::ReleaseHolder { .. } => &"force_release",
            // On most backends, the other requests never reach a server.
            _ => return None,
        };
        let is_unawaited =
            matches!(reply_to.first(), ReplyTo::BackgroundJob(_)) && request.is_release();
        Some(RequestTimer { operation, sent: if is_unawaited { Moment::NEVER } else { self.now } })
    }

    /// Records the response to a request, or its failure.
    #[cold]
    pub(crate) fn request_ended(
        &mut self,
        timed: RequestTimer,
        response: &Result<Response>,
        now: Moment,
    ) {
        // A renewal's response has a result for each lease, even if the whole request failed.
        let error = match response {
            Err(error) => Some(error),
            Ok(Response::Extended(each)) => common_error(each),
            Ok(Response::Replicated(each)) => common_error(each),
            Ok(Response::Each(each)) if each.iter().all(Result::is_err) => {
                each.first().and_then(|first| first.as_ref().err())
            }
            Ok(_) => None,
        };
        let (meter, subject) = (&mut self.meter, Subject::Operation(timed.operation));
        let outcome = error.map_or("answered", |error| error.kind().name());
        meter.record(Instrument::Requests, subject.clone(), Some(outcome), ONE);
        if error.is_none() && timed.sent != Moment::NEVER {
            let took = billionths(now.since(timed.sent));
            meter.record(Instrument::RequestDuration, subject, None, took);
        }
    }
}

/// The first error, if all are errors.
fn common_error<C, T>(each: &[(C, Result<T>)]) -> Option<&Error> {
    let (_, first) = each.first().filter(|_| each.iter().all(|(_, response)| response.is_err()))?;
    first.as_ref().err()
}

/// Hooks for the rest of the machine. Each lock of a multi-lock acquire is measured separately.
impl Machine {
    /// Starts a caller's wait time at `since` if the response shows others ahead of it. An outage
    /// is not a wait.
    pub(super) fn note_queued(&mut self, caller: Caller, response: &Result<Answer>, since: Moment) {
        if let Ok(Answer::Busy { .. } | Answer::Queued { .. }) = response {
            self.note_wait(caller, since);
        }
    }

    /// Records that a caller has had to wait for its current lock from `since` on.
    pub(super) fn note_wait(&mut self, caller: Caller, since: Moment) {
        let caller = match caller {
            Caller::Outer(lock) => self.lingering.first_caller(lock),
            caller => Some(caller),
        };
        let Some(acquire) = caller.and_then(|it| self.pending_acquires.get_mut(&it)) else {
            return impossible!("a wait begins without a caller");
        };
        // A replacement joins the queue even as a single attempt.
        let queues = acquire.wait_limit.waits() || acquire.lock.options.replaces.is_some();
        if acquire.wait.is_none() && queues {
            let is_counted = self.meter.is_on;
            *acquire.wait = Some(Wait { since: since.max(acquire.since), is_counted });
            if is_counted {
                self.meter.record_for_lock(
                    &acquire.current_lock(),
                    Instrument::ActiveWaiters,
                    None,
                    ONE,
                );
            }
        }
    }

    /// Records that a caller was offered the lock. It stops being an active waiter, as it may never
    /// resume.
    pub(super) fn note_offer(&mut self, caller: Caller) {
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else {
            return impossible!("an acquire that has ended gets an offer");
        };
        if acquire.wait.as_mut().is_some_and(|wait| std::mem::take(&mut wait.is_counted)) {
            self.meter.record_for_lock(
                &acquire.current_lock(),
                Instrument::ActiveWaiters,
                None,
                -ONE,
            );
        }
    }

    /// Records that a caller that began at `since` has acquired a lock.
    #[inline]
    pub(super) fn note_acquired(&mut self, lease: LeaseId, since: Moment, wait: Option<Wait>) {
        if self.meter.is_on || wait.is_some() {
            self.count_acquired(lease, since, wait);
        }
    }

    #[cold]
    fn count_acquired(&mut self, lease: LeaseId, since: Moment, wait: Option<Wait>) {
        let (meter, now) = (&mut self.meter, self.now);
        let Some((lock, holding, is_held)) = self.leases.holding(lease) else {
            return impossible!("a lease was removed before its caller got it");
        };
        holding.waited = meter.acquire_ended(lock, "acquired", (since, wait), now);
        holding.is_counted = meter.is_on && is_held;
        if holding.is_counted {
            meter.record_for_lock(lock, Instrument::ActiveLeases, None, ONE);
        }
    }

    /// Records that a caller did not get its current lock. Without an `error`, the lock was taken.
    pub(super) fn note_not_acquired(&mut self, acquire: &PendingAcquire, error: Option<ErrorKind>) {
        if !self.meter.is_on && acquire.wait.is_none() {
            return;
        }
        let outcome = match error {
            Some(ErrorKind::AcquireTimeout) if !acquire.wait_limit.waits() => "busy",
            Some(kind) => kind.name(),
            None => "busy",
        };
        let lock: Arc<Lock> = acquire.current_lock();
        self.meter.acquire_ended(&lock, outcome, (acquire.since, *acquire.wait), self.now);
    }
}
