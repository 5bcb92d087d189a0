//! Lease methods. JavaScript refers to a lease by number, as a native object for each would cost
//! more than the acquire.

use fencelock::{LossReason, blocking, completion};
use fencelock_bridge::Outcome;
use napi::Either;
use napi_derive::napi;

use crate::error::{Failure, or_failure};
use crate::options::{millis, to_millis};
use crate::port::{NodeOutcome, Port};

#[napi]
impl Port {
    /// Whether an acquire may return this lease. Call it when the acquire's caller runs again. If it
    /// is false, the lease is only an offer or has ended: call `beginResume`.
    #[napi(catch_unwind)]
    pub fn accept(&self, lease: u32) -> bool {
        self.lease(lease, blocking::Lease::accept).unwrap_or(true)
    }

    /// Continues the acquire whose lease was not accepted, and frees the lease's number. The outcome
    /// is that of the acquire.
    #[napi(catch_unwind)]
    pub fn begin_resume(&self, lease: u32) -> u32 {
        let lease = self.take(lease);
        self.begin(|number, _| {
            let lease = lease.ok_or_else(|| completion::released(""))?;
            lease.begin_resume(self.outcomes().try_acquire_callback(number))
        })
    }

    /// Whether this lease is held at this moment, by the clock.
    #[napi(catch_unwind)]
    pub fn is_held(&self, lease: u32) -> bool {
        self.lease(lease, blocking::Lease::is_held).unwrap_or(false)
    }

    /// How many ms the lease lasts without renewal.
    #[napi(catch_unwind)]
    pub fn remaining(&self, lease: u32) -> f64 {
        self.lease(lease, |lease| to_millis(lease.remaining())).unwrap_or(0.0)
    }

    /// How many replicas had the lock when it was granted.
    #[napi(catch_unwind)]
    pub fn replicas(&self, lease: u32) -> u32 {
        self.lease(lease, blocking::Lease::replicas).unwrap_or(0)
    }

    /// The holder's slot.
    #[napi(catch_unwind)]
    pub fn slot(&self, lease: u32) -> u32 {
        self.lease(lease, |lease| lease.slot().into()).unwrap_or(0)
    }

    /// The owner token, which is a secret.
    #[napi(catch_unwind)]
    pub fn owner_token(&self, lease: u32) -> String {
        self.lease(lease, blocking::Lease::owner_token).unwrap_or_default()
    }

    /// Whether the job of this lease was done before.
    #[napi(catch_unwind)]
    pub fn is_done(&self, lease: u32) -> bool {
        self.lease(lease, blocking::Lease::is_done).unwrap_or(false)
    }

    /// Records that the job is done.
    #[napi(catch_unwind)]
    pub fn begin_mark_done(&self, lease: u32) -> u32 {
        self.begin_on_lease(lease, |lease, number, _| {
            lease.begin_mark_done(self.outcomes().done_callback(number)).map(Some)
        })
    }

    /// The reason of the loss; null if the lease is not lost.
    #[napi(catch_unwind)]
    pub fn lost_reason(&self, lease: u32) -> Option<&'static str> {
        self.lease(lease, |lease| lease.loss().map(LossReason::name))?
    }

    /// Returns the error of a lease that is not held.
    #[napi(catch_unwind)]
    pub fn check(&self, lease: u32) -> Option<Failure> {
        self.lease(lease, |lease| lease.check().err().map(Failure::from))?
    }

    /// Makes the error of a lease that was released before.
    #[napi(catch_unwind)]
    pub fn released(lock: String) -> Failure {
        completion::released(&lock).into()
    }

    /// Releases the lease and frees its number, if the client keeps the lock for its next caller
    /// (`linger`). Otherwise it does nothing, and returns false.
    #[napi(catch_unwind)]
    pub fn hand_on(&self, lease: u32) -> bool {
        let released = self.lease(lease, |lease| matches!(lease.hand_on(), Some(Ok(()))));
        let released = released.unwrap_or(false);
        if released {
            drop(self.take(lease));
        }
        released
    }

    /// Ends the lease's scope and frees its number, if that needs no wait for a response. Otherwise
    /// it does nothing, and returns false.
    #[napi(catch_unwind)]
    pub fn leave(&self, lease: u32) -> bool {
        let end = |event_loop: &_| self.lease(lease, |held| held.leave_at_once(Some(event_loop)));
        let has_left = self.on_loop(end).flatten().unwrap_or(false);
        if has_left {
            drop(self.take(lease));
        }
        has_left
    }

    /// Renews the lease now.
    #[napi(catch_unwind)]
    pub fn begin_renew(&self, lease: u32) -> u32 {
        self.begin_on_lease(lease, |lease, number, _| {
            lease.begin_renew(self.outcomes().done_callback(number)).map(Some)
        })
    }

    /// Releases the lock. The outcome arrives within `limit` ms, or without limit. An outcome
    /// without error frees the lease's number.
    #[napi(catch_unwind)]
    pub fn begin_release(&self, lease: u32, limit: Option<f64>) -> u32 {
        let limit = limit.map(millis);
        self.begin_on_lease(lease, |held, number, event_loop| {
            let done = self
                .outcomes()
                .callback(number, move |()| Outcome::Custom(NodeOutcome::Released(lease)));
            held.begin_release(event_loop, limit, done).map(|()| None)
        })
    }

    /// Ends the lease, frees its number, and leaves the lock taken for `keep` ms. The outcome is the
    /// text that adopts the lease. If the call returns a failure, the lease is unchanged.
    #[napi(catch_unwind)]
    pub fn begin_detach(&self, lease: u32, keep: Option<f64>) -> Either<u32, Failure> {
        let begun = self.try_begin(|number| {
            let to_outcome = |text| Outcome::Custom(NodeOutcome::Detached(text));
            let done = self.outcomes().callback(number, to_outcome);
            self.lease(lease, |held| held.begin_detach(keep.map(millis), done))
                .unwrap_or_else(|| Err(completion::released("")))
        });
        if begun.is_ok() {
            drop(self.take(lease));
        }
        or_failure(begun)
    }

    /// Sends the reason of a loss under the lease's own number, and nothing after a release. The
    /// watch does not keep the loop alive.
    #[napi(catch_unwind)]
    pub fn watch(&self, lease: u32) {
        let lost = self.outcomes().lease_end_callback(lease);
        self.lease(lease, |lease| lease.watch_loss(move |reason| lost(Some(reason))));
    }

    /// Drops a lease that was garbage-collected. If it is renewed, it stays held while it may be in use.
    #[napi(catch_unwind)]
    pub fn forget(&self, lease: u32) {
        if let Some(lease) = self.take(lease) {
            lease.forget();
        }
    }

    /// Drops a lease without a release, so that it expires. That is logged if it was being renewed.
    #[napi(catch_unwind)]
    pub fn discard(&self, lease: u32) {
        if let Some(lease) = self.take(lease) {
            lease.abandon();
        }
    }
}
