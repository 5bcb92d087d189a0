//! What callers do for the jobs of `once` and `every`, beside holding their locks.

use std::time::Duration;

use fencelock::ErrorKind;
use fencelock::portable::Event;

use super::{Caller, RESPONSE_TIMEOUT, Step};
use crate::history::Holding;
use crate::host::Process;
use crate::ms;
use crate::plan::WORK_TIME;
use crate::rules::{End, periodic};
use crate::workload::Task;
use crate::world::Context;

impl Caller {
    /// The period, if the caller's task is the periodic job.
    pub(super) fn period(&self) -> Option<Duration> {
        self.task.as_ref()?.0.settings.every
    }

    /// Starts the job of a new lease, if it has one that is not done.
    pub(super) fn start_job(
        &mut self,
        (lease, holding): (u32, &Holding),
        task: &Task,
        process: &mut Process,
        cx: &mut Context<'_>,
    ) {
        if task.tick.is_some() && process.client.is_done(lease) {
            cx.history.job_skipped(cx.io, self.id, &holding.lock);
        } else if task.tick.is_some() {
            cx.history.job_started(cx.io, holding);
            self.step = Step::MarkDone;
        } else if task.settings.every.is_some() {
            periodic::started(self.id, cx);
            // A job that fails only releases its lease.
            if !self.rng.one_in(8) {
                self.step = Step::MarkDone;
            }
            if self.rng.one_in(25) && self.next + ms(5_000) < WORK_TIME {
                // The host crashes during the job, or between the requests that mark it as done.
                let moments = [cx.io.now + task.hold / 2, self.next + self.rng.millis(0..3)];
                process.crash_at = self.rng.pick(&moments);
            }
        }
    }

    /// Releases the lease if it has only told that a tick is done, and was never held. Returns
    /// whether that is so.
    pub(super) fn skip_without_lock(
        &mut self,
        lease: u32,
        process: &mut Process,
        cx: &mut Context<'_>,
    ) -> bool {
        let (now, moment) = (cx.io.now, process.moment(cx.io.now));
        if !process.client.is_done(lease) || process.client.fence(lease) != 0 {
            return false;
        }
        let lock = self.lock_name();
        cx.io.note(|| format!("{} finds {lock} taken, but done", self.id));
        cx.history.tally.count("tick: done, although its lock was taken");
        cx.history.job_skipped(cx.io, self.id, &lock);
        cx.history.acquires.end(self.id, End::NotAcquired, now);
        let call = self.begin_call(process, now, RESPONSE_TIMEOUT);
        process.discard_after(call, lease);
        process.client.release(lease, call, None, moment);
        (self.step, self.next) = (Step::Release, Duration::MAX);
        true
    }

    /// Checks the result of an acquire that has not got the lock of a job.
    pub(super) fn check_refused_job(&self, result: &Event, cx: &mut Context<'_>) {
        let Some((task, began)) = &self.task else { return };
        let is_taken = match result {
            Event::Failed { error, .. } => error.kind() == ErrorKind::AcquireTimeout,
            _ => true,
        };
        match task.settings.every {
            Some(period) if is_taken => {
                cx.io.note(|| format!("{} skips {}", self.id, self.lock_name()));
                periodic::skipped(self.id, period, cx);
            }
            Some(_) => periodic::failed(self.id, cx),
            None if is_taken && task.tick.is_some() => {
                cx.history.job_refused(cx.io, self.id, &self.lock_name(), *began);
            }
            None => {}
        }
    }

    /// Records that the call which began at `called` has marked the job as done.
    pub(super) fn note_success(&self, called: Duration, cx: &mut Context<'_>) {
        let (lock, is_lost) = (self.lock_name(), self.leases.iter().any(|lease| lease.is_lost));
        cx.io.note(|| format!("{} has marked {lock} as done", self.id));
        match self.period() {
            Some(period) => periodic::succeeded(self.id, period, !is_lost, cx),
            None => cx.history.job_finished((self.id.client, lock), (called, cx.io.now), is_lost),
        }
    }
}
