//! Callers on a server whose locks are taken. Their calls count from 1.

use std::sync::Arc;
use std::time::Duration;

use super::{HOUR, SECOND, Sent, Stage, granted, inspection, lock, queued, with_ttl};
use crate::base::clock::Moment;
use crate::base::expiry::ExpirySupport;
use crate::base::ids::{CallId, ListenerId};
use crate::base::options::LockOptions;
use crate::decisions::attempt::WaitLimit;
use crate::protocol::{Answer, Claim, Request, Response};

/// The time between two calls.
pub(crate) const TICK: Duration = Duration::from_micros(100);
pub(crate) const PATIENT: WaitLimit = WaitLimit::For(HOUR);
pub(crate) const TIMEOUT: Duration = Duration::from_secs(8);
/// The listener of every waiter.
pub(crate) const LANE: ListenerId = ListenerId(3);

impl Stage {
    /// A stage on which this many callers wait for the lock "a".
    pub(crate) fn with_queue(count: u32) -> Self {
        let mut stage = Self::lingering(5 * SECOND, ExpirySupport::Lease);
        (0..count).for_each(|_| stage.wait("a", PATIENT));
        stage
    }

    /// As [`with_queue`](Self::with_queue), but all callers begin at once, and they and their requests
    /// time out after [`TIMEOUT`].
    pub(crate) fn with_impatient_queue(count: u32) -> Self {
        let mut stage = Self::new(TIMEOUT, ExpirySupport::Lease);
        for call in 1..=count {
            let attempt = stage.attempt(call, WaitLimit::For(TIMEOUT), false);
            stage.queue(&attempt);
        }
        stage
    }

    /// Begins a call for the lock "a", and takes its attempt.
    pub(crate) fn attempt(&mut self, call: u32, limit: WaitLimit, is_try: bool) -> Sent {
        self.acquire(CallId(call), &lock("a", LockOptions::default()), limit, is_try);
        let [attempt] = self.requests();
        attempt
    }

    /// Puts an attempt into its lock's queue, where it needs no poll.
    pub(crate) fn queue(&mut self, attempt: &Sent) {
        self.respond(attempt, Response::Attempt(queued(Moment::NEVER, self.now)));
    }

    fn begin_call(&mut self, name: &str, linger: Option<Duration>, limit: WaitLimit) {
        self.last_call += 1;
        let lock = lock(name, LockOptions { linger, ..with_ttl(HOUR) });
        self.acquire(CallId(self.last_call), &lock, limit, !limit.waits());
        self.advance(TICK);
    }

    /// Begins a call that finds its lock taken.
    pub(crate) fn wait(&mut self, name: &str, limit: WaitLimit) {
        self.wait_lingering(name, None, limit);
    }

    /// As [`wait`](Self::wait), for a lock that may linger.
    pub(crate) fn wait_lingering(
        &mut self,
        name: &str,
        linger: Option<Duration>,
        limit: WaitLimit,
    ) {
        self.begin_call(name, linger, limit);
        self.machine.set_listener(CallId(self.last_call), LANE);
        self.serve_taken();
    }

    /// Makes a call that gets its lock for an hour.
    pub(crate) fn hold(&mut self, name: &str) {
        self.begin_call(name, None, PATIENT);
        let [attempt] = self.requests();
        self.respond(&attempt, granted(1, self.now + HOUR));
        self.advance(Duration::ZERO);
    }

    pub(crate) fn cancel_all(&mut self) {
        (1..=self.last_call).for_each(|call| self.machine.give_up(CallId(call), self.now));
        self.advance(TICK);
    }

    /// Responds to all requests as if every lock were taken. Returns the claims that have joined a
    /// queue, in order.
    pub(crate) fn serve_taken(&mut self) -> Vec<Arc<Claim>> {
        let now = self.now;
        let queued = queued(now + HOUR, now + HOUR);
        let mut joined = Vec::new();
        self.serve(|sent| {
            Ok(match &sent.request {
                Request::Attempt { claim, queue: true } => {
                    joined.push(claim.clone());
                    Response::Attempt(queued)
                }
                Request::Attempt { .. } => Response::Attempt(Answer::Busy { retry_at: now }),
                Request::Poll { claims } => Response::Poll(vec![queued; claims.len()]),
                Request::Inspect { name } => inspection(name, Vec::new(), 0),
                _ => Response::Done,
            })
        });
        joined
    }
}
