//! Measures what the machine does, while somebody listens. No decision depends on anything here.

use std::sync::Arc;
use std::time::Duration;

use super::attempts::Caller;
use super::wishes::Wish;
use super::{Answered, Ask, Lock, Machine, Purpose};
use crate::backend::{Answer, Change};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::measurement::{Instrument, Key, Measurement, ONE, Subject};

/// A value that no decision depends on. The model checker does not tell states apart by it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Aside<T>(pub(super) T);

impl<T> PartialEq for Aside<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Aside<T> {}

impl<T> std::hash::Hash for Aside<T> {
    fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
}

/// What a call is of an acquire. A thread that can block only for a moment may need two calls for one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Counted {
    Whole,
    /// The whole, unless it is interrupted: another call follows then.
    First,
    /// That other call, of an acquire that began then.
    Rest(Moment),
}

/// The wait of a caller that has others ahead of it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    since: Moment,
    /// Whether it counts among the active waiters.
    is_counted: bool,
}

/// The times of a lease.
#[derive(Clone, Copy, Debug)]
pub(super) struct Holding {
    pub(super) since: Moment,
    /// How long its caller was in the queue.
    pub(super) waited: Duration,
    /// Whether it was counted among the active leases. Its end is then counted, too, even if nobody listens any more.
    pub(super) is_counted: bool,
}

impl Holding {
    pub(super) fn since(since: Moment) -> Aside<Self> {
        Aside(Self { since, waited: Duration::ZERO, is_counted: false })
    }
}

/// A request that is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Timed {
    operation: &'static &'static str,
    /// [`Moment::NEVER`] if the answer may lie unread for a while, so that its time says nothing about the server.
    sent: Moment,
}

/// The measurements of one client that its host has not taken yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Meter {
    is_on: bool,
    backend: &'static str,
    measurements: Vec<Measurement>,
}

fn billionths(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

impl Meter {
    #[cold]
    fn note(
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
    fn note_of(
        &mut self,
        lock: &Lock,
        instrument: Instrument,
        result: Option<&'static str>,
        billionths: i64,
    ) {
        self.note(instrument, Subject::Group(lock.options.group.clone()), result, billionths);
    }

    /// An acquire has ended. Returns how long it has waited.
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
            self.note_of(lock, Instrument::ActiveWaiters, None, -ONE);
        }
        if self.is_on {
            let outcome = Some(outcome);
            self.note_of(lock, Instrument::Acquires, outcome, ONE);
            self.note_of(lock, Instrument::AcquireDuration, outcome, billionths(now.since(since)));
            if let Some(waited) = waited {
                self.note_of(lock, Instrument::WaitDuration, outcome, billionths(waited));
            }
        }
        waited.unwrap_or_default()
    }

    /// A lease that was counted is not held any more.
    #[cold]
    pub(super) fn holding_ended(&mut self, lock: &Lock, held: Duration) {
        self.note_of(lock, Instrument::ActiveLeases, None, -ONE);
        self.note_of(lock, Instrument::HoldDuration, None, billionths(held));
    }

    /// A caller's lease was lost.
    pub(super) fn lost(&mut self, lock: &Lock, reason: LossReason) {
        if self.is_on {
            self.note_of(lock, Instrument::Losses, Some(reason.name()), ONE);
        }
    }

    /// A renewal was answered when a lease that `lasts` so long had this time `left`.
    pub(super) fn renewal(
        &mut self,
        lock: &Lock,
        answer: &Result<Option<Moment>>,
        (left, lasts): (Duration, Duration),
    ) {
        if !self.is_on {
            return;
        }
        let outcome = match answer {
            Ok(Some(_)) => "renewed",
            Ok(None) => "refused",
            Err(_) => "failed",
        };
        self.note_of(lock, Instrument::Renewals, Some(outcome), ONE);
        if let Ok(Some(_)) = answer {
            let millionths = billionths(left) / (billionths(lasts) / 1_000_000).max(1);
            self.note_of(lock, Instrument::RenewalMargin, None, (millionths * 1000).min(ONE));
        }
    }

    pub(super) fn reconnected(&mut self) {
        if self.is_on {
            self.note(Instrument::Reconnects, Subject::Client, None, ONE);
        }
    }
}

/// What the host does.
impl Machine {
    /// Names the kind of its servers, for the attribute `fencelock.backend`.
    pub(crate) fn set_backend(&mut self, backend: &'static str) {
        self.meter.0.backend = backend;
    }

    /// Says whether somebody listens.
    pub(crate) fn set_measuring(&mut self, is_on: bool) {
        self.meter.0.is_on = is_on;
    }

    pub(crate) fn has_measurements(&self) -> bool {
        !self.meter.0.measurements.is_empty()
    }

    /// What was measured since the last call.
    pub(crate) fn take_measurements(&mut self) -> Vec<Measurement> {
        std::mem::take(&mut self.meter.0.measurements)
    }

    /// The host sends a request now. What comes back is for [`request_ended`](Self::request_ended).
    pub(crate) fn request_begun(&self, purpose: &Purpose, ask: &Ask) -> Option<Timed> {
        if !self.meter.0.is_on {
            return None;
        }
        let operation = match ask {
            Ask::Attempt { .. } => &"acquire",
            Ask::Poll { .. } => &"poll",
            Ask::Withdraw { .. } => &"withdraw",
            Ask::Release { .. } => &"release",
            Ask::Expire(request) if request.change == Change::Release => &"release",
            Ask::Extend { .. } | Ask::Expire(_) => &"renew",
            Ask::Replicate { .. } => &"replicate",
            Ask::Turn { .. } => &"turn",
            Ask::Inspect { .. } => &"inspect",
            Ask::ForceRelease { .. } | Ask::ReleaseHolder { .. } => &"force_release",
            // Most servers never hear of it.
            Ask::LetLapse { .. } => return None,
        };
        let is_unawaited = matches!((purpose, ask), (Purpose::Chore(_), Ask::Release { .. }));
        Some(Timed { operation, sent: if is_unawaited { Moment::NEVER } else { self.now } })
    }

    /// A request was answered, or has failed.
    #[cold]
    pub(crate) fn request_ended(&mut self, timed: Timed, answer: &Result<Answered>, now: Moment) {
        // Renewals are answered for each lease, also if the whole request has failed.
        let error = match answer {
            Err(error) => Some(error),
            Ok(Answered::Extended(each)) => common_error(each),
            Ok(Answered::Replicated(each)) => common_error(each),
            Ok(_) => None,
        };
        let (meter, subject) = (&mut self.meter.0, Subject::Operation(timed.operation));
        let outcome = error.map_or("answered", |error| error.kind().name());
        meter.note(Instrument::Requests, subject.clone(), Some(outcome), ONE);
        if error.is_none() && timed.sent != Moment::NEVER {
            let took = billionths(now.since(timed.sent));
            meter.note(Instrument::RequestDuration, subject, None, took);
        }
    }
}

/// The first error, if all are errors.
fn common_error<C, T>(each: &[(C, Result<T>)]) -> Option<&Error> {
    let (_, first) = each.first().filter(|_| each.iter().all(|(_, answer)| answer.is_err()))?;
    first.as_ref().err()
}

/// What the rest of the machine reports. Each lock of a wish is an acquire of its own.
impl Machine {
    /// A caller's wait begins when the server says that others are ahead. A server that is away is no queue.
    pub(super) fn note_answer(&mut self, caller: Caller, answer: &Result<Answer>) {
        if let Ok(Answer::Busy { .. } | Answer::Queued { .. }) = answer {
            let caller = match caller {
                Caller::Outer(lock) => self.lingering.first_caller(lock),
                caller => Some(caller),
            };
            if let Some(caller) = caller {
                self.note_wait(caller);
            }
        }
    }

    /// A caller has to wait for the lock that it takes now.
    pub(super) fn note_wait(&mut self, caller: Caller) {
        let Some(wish) = self.wishes.get_mut(&caller) else { return };
        // A replacement joins the queue even as a single attempt.
        let queues = wish.patience.waits() || wish.lock.options.replaces.is_some();
        if wish.wait.0.is_none() && queues {
            let is_counted = self.meter.0.is_on;
            wish.wait.0 = Some(Wait { since: self.now, is_counted });
            if is_counted {
                self.meter.0.note_of(&wish.present(), Instrument::ActiveWaiters, None, ONE);
            }
        }
    }

    /// A caller is offered the lock. It is no active waiter any more, as it may never resume.
    pub(super) fn note_offer(&mut self, caller: Caller) {
        let Some(wish) = self.wishes.get_mut(&caller) else { return };
        if wish.wait.0.as_mut().is_some_and(|wait| std::mem::take(&mut wait.is_counted)) {
            self.meter.0.note_of(&wish.present(), Instrument::ActiveWaiters, None, -ONE);
        }
    }

    /// A caller that began at `since` has a lock.
    #[inline]
    pub(super) fn note_acquired(&mut self, lease: u32, since: Moment, wait: Option<Wait>) {
        if self.meter.0.is_on || wait.is_some() {
            self.count_acquired(lease, since, wait);
        }
    }

    #[cold]
    fn count_acquired(&mut self, lease: u32, since: Moment, wait: Option<Wait>) {
        let (meter, now) = (&mut self.meter.0, self.now);
        let Some((lock, holding, is_held)) = self.leases.holding(lease) else { return };
        holding.waited = meter.acquire_ended(lock, "acquired", (since, wait), now);
        holding.is_counted = meter.is_on && is_held;
        if holding.is_counted {
            meter.note_of(lock, Instrument::ActiveLeases, None, ONE);
        }
    }

    /// A caller does not get the lock that it takes now: somebody else has it, or there is an error.
    pub(super) fn note_not_acquired(&mut self, wish: &Wish, error: Option<ErrorKind>) {
        if !self.meter.0.is_on && wish.wait.0.is_none() {
            return;
        }
        let outcome = match error {
            Some(ErrorKind::AcquireTimeout) if !wish.patience.waits() => "busy",
            Some(kind) => kind.name(),
            None => "busy",
        };
        let lock: Arc<Lock> = wish.present();
        self.meter.0.acquire_ended(&lock, outcome, (wish.began(), wish.wait.0), self.now);
    }
}
