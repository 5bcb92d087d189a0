//! What a lease knows about the job of `once` or `every` that runs under it.

use super::{Arc, Claim, Lease, LeasePhase, LeaseState, Leases, Lock, Moment, Result};
use crate::base::ids::LeaseId;
use crate::decisions::done_markers::{marker_ttl, no_job_error};
use crate::decisions::periodic::Run;

/// The status of the job that runs under a lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::decisions::machine) enum Job {
    /// The lease has no job.
    None,
    /// A `once` job runs. Its `keep` time counts from `begun`.
    Once { begun: Moment },
    /// A periodic job runs.
    Periodic(Box<Run>),
    /// The job has run under this lease, and the server has stored its done marker.
    Marked,
    /// The job was already done when the lease was acquired.
    Done,
    /// The job was already done, and another caller had its lock. The lease was never held.
    DoneWithoutLock,
}

impl Job {
    /// Whether the job is recorded as done.
    pub(super) fn is_recorded(&self) -> bool {
        matches!(self, Self::Marked | Self::Done | Self::DoneWithoutLock)
    }
}

impl Leases {
    pub(in crate::decisions::machine) fn set_job(&mut self, lease: LeaseId, job: Job) {
        if let Some(lease) = self.all.get_mut(&lease) {
            lease.job = job;
        }
    }

    /// Creates a lease that has already ended, and only tells its caller that the job is done.
    pub(in crate::decisions::machine) fn create_for_done_job(
        &mut self,
        lock: &Arc<Lock>,
        claim: Claim,
        now: Moment,
    ) -> LeaseId {
        let state = LeaseState { phase: LeasePhase::Released, until: now, ends_at: now };
        let lease = Lease::local(lock, Arc::new(claim), 0, state, now);
        let id = self.next_id();
        self.all.insert(id, Lease { job: Job::DoneWithoutLock, ..lease });
        id
    }

    /// Returns the done marker to acquire now for the job that ran under this lease; `None` if the
    /// server has it already.
    pub(in crate::decisions::machine) fn done_marker(
        &self,
        lease: LeaseId,
        now: Moment,
    ) -> Result<Option<Lock>> {
        let Lease { job, lock, claim, .. } = self.all.get(&lease).ok_or_else(no_job_error)?;
        let (ttl, label) = match job {
            Job::Once { begun } => {
                let keep = lock.options.once.unwrap_or_default();
                (marker_ttl(keep, now.since(*begun)), claim.label.clone())
            }
            Job::Periodic(run) => (run.marker_ttl(), run.marker_label(&claim.label).into()),
            Job::Marked => return Ok(None),
            Job::None | Job::Done | Job::DoneWithoutLock => return Err(no_job_error()),
        };
        Ok(Some(lock.done_marker(ttl, label)))
    }

    /// Takes a done marker out of the schedule, which would keep an entry for each run for weeks.
    pub(in crate::decisions::machine) fn unschedule_marker(&mut self, marker: LeaseId) {
        if let Some(marker) = self.all.get(&marker) {
            self.schedule.remove(&marker.claim.token);
        }
    }

    /// The run of a periodic job that this lease protects.
    pub(in crate::decisions::machine) fn periodic_run(&self, lease: LeaseId) -> Option<&Run> {
        match &self.all.get(&lease)?.job {
            Job::Periodic(run) => Some(run),
            _ => None,
        }
    }
}
