//! The handle of several leases that are checked, watched and released as one. Each language's type
//! for a held set is built on it.

use std::sync::Arc;
use std::time::Duration;

use super::lease::Lease;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::sync::Mutex;
use crate::client::{SetEnd, SetLoss};
use crate::native::{Call, Caller, LeaseHandle, LossCallback, SetHandle, SetWatch};
use crate::process::event_loop::EventLoop;
use crate::process::interrupt::Interrupt;
use crate::protocol::redis::fenced::{ScriptCall, check_set_status};
use crate::protocol::redis::fenced_set::set_call;

/// Several leases as one. They may belong to different clients.
///
/// The set only refers to its leases. Keep their handles for as long as they are to be held: each can
/// still be released, dropped or lost alone. Dropping the set releases nothing.
#[derive(Debug, Default)]
pub struct LeaseSet {
    /// One entry for each client.
    clients: Vec<LeasesOfClient>,
}

/// The leases of one client.
#[derive(Debug)]
struct LeasesOfClient {
    handle: SetHandle,
    /// The index of each of these leases in the whole set.
    indexes: Arc<[usize]>,
}

/// Reports the losses in a [`LeaseSet`] until it is dropped.
#[derive(Debug)]
#[must_use = "dropping it ends the reports"]
pub struct LossWatch(#[expect(dead_code, reason = "it is only dropped")] Vec<SetWatch>);

/// The outcome of a set's release, gathered from its clients. The first loss takes precedence, and
/// then the first other error.
struct ReleaseResult(Result<()>);

impl ReleaseResult {
    fn add<T>(&mut self, result: Result<T>) {
        // One client's `NotHeld` is no failure, as another may have leases left. `start` checks
        // whether the whole set has none.
        let Some(error) = result.err().filter(|error| error.kind() != ErrorKind::NotHeld) else {
            return;
        };
        if self
            .0
            .as_ref()
            .err()
            .is_none_or(|first| error.loss().is_some() && first.loss().is_none())
        {
            self.0 = Err(error);
        }
    }
}

/// A release that waits for the calls of one or more clients.
struct PendingRelease<F> {
    result: ReleaseResult,
    left: usize,
    done: Option<F>,
}

impl LeaseSet {
    /// Makes a set of these leases. Their indexes follow this order. A lease may be in several sets.
    pub fn new<'a>(leases: impl IntoIterator<Item = &'a crate::blocking::Lease>) -> Self {
        Self::of(leases.into_iter().map(|lease| &lease.0))
    }

    pub(crate) fn of<'a>(leases: impl Iterator<Item = &'a Lease>) -> Self {
        let mut leases: Vec<(usize, &LeaseHandle)> =
            leases.map(|lease| &lease.handle).enumerate().collect();
        leases.sort_by_key(|(_, handle)| handle.session_key());
        let by_client =
            leases.chunk_by(|(_, one), (_, next)| one.session_key() == next.session_key());
        let clients = by_client.map(|own| {
            let handles: Vec<_> = own.iter().map(|(_, handle)| *handle).collect();
            let indexes = own.iter().map(|(index, _)| *index).collect();
            LeasesOfClient { handle: SetHandle::new(handles[0], &handles[1..]), indexes }
        });
        Self { clients: clients.collect() }
    }

    /// Fails unless every lease that the program has not released is held. This sends no request, and
    /// its time does not depend on the size of the set. An empty set is always held.
    ///
    /// # Errors
    ///
    /// `Lost` for the set's first loss, even if the program has released that lease since. `NotHeld`
    /// if it has released all of them.
    pub fn check(&self) -> Result<()> {
        let mut is_any_held = false;
        let mut first: Option<(Moment, Error)> = None;
        for client in &self.clients {
            match client.handle.check() {
                Ok(()) => is_any_held = true,
                Err((at, error)) if first.as_ref().is_none_or(|(first, _)| at < *first) => {
                    first = Some((at, error));
                }
                Err(_) => {}
            }
        }
        first
            .filter(|(_, error)| !is_any_held || error.loss().is_some())
            .map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Whether [`check`](Self::check) succeeds.
    pub fn is_held(&self) -> bool {
        self.check().is_ok()
    }

    /// The time until the first lease ends if none is renewed; zero if the set is not held.
    pub fn remaining(&self) -> Duration {
        let each = self.clients.iter().map(|client| client.handle.remaining());
        // A client whose leases were all released has no time left.
        let least = each.filter(|time| !time.is_zero()).min();
        least.filter(|_| self.is_held()).unwrap_or_default()
    }

    /// The index and the reason of each loss, the earliest first. That includes the losses that a release
    /// has found.
    pub fn losses(&self) -> Vec<(usize, LossReason)> {
        in_order(self.clients.iter().map(|client| (client, client.handle.losses())))
    }

    /// Calls `lost` for each loss, with the lease's index: at once for those so far, and later on the
    /// thread that notices. It must be quick, and must not block. The calls end, and `lost` is dropped,
    /// when the release of the set or of its last lease begins, or when the watch or the set is dropped.
    pub fn watch(&self, lost: impl Fn(usize, LossReason) + Send + Sync + 'static) -> LossWatch {
        let lost = Arc::new(lost);
        let mut watches = Vec::new();
        let so_far = in_order(self.clients.iter().map(|client| {
            let lost = lost.clone();
            let indexes = client.indexes.clone();
            let callback: LossCallback =
                Arc::new(move |index, reason| lost(indexes[index as usize], reason));
            let (watch, losses) = client.handle.watch(&callback);
            watches.extend(watch);
            (client, losses)
        }));
        for (index, reason) in so_far {
            lost(index, reason);
        }
        LossWatch(watches)
    }

    /// Builds the call of the [fenced](crate::fenced) script that runs `commands` only while all leases
    /// hold that the program has not released.
    ///
    /// # Errors
    ///
    /// As [`check`](Self::check); an empty set is `NotHeld`. `Unsupported` for a mark, for more than 500
    /// locks, for locks in several slots or databases, and for a lock that lingers or is not on Redis.
    /// `InvalidArgument` for a command, as for a single lease.
    pub fn fenced_call(&self, mark: Option<&[u8]>, commands: &[Vec<&[u8]>]) -> Result<ScriptCall> {
        self.check()?;
        let mut clients: Vec<_> = self.clients.iter().collect();
        // An error blames the lock that differs from the set's first one.
        clients.sort_unstable_by_key(|client| client.indexes[0]);
        let locks = clients.iter().map(|client| client.handle.fenced_locks());
        set_call(&locks.collect::<Result<Vec<_>>>()?, mark, commands)
    }

    /// Interprets the reply to a [`fenced_call`](Self::fenced_call): a status, and then each command's
    /// reply. `failure` is the reply's text at the index `-status`, and at 1 for the status 0.
    ///
    /// # Errors
    ///
    /// `Lost` if the script has refused a fence, and no command has run. The error names that lock, and
    /// the server is asked to confirm its lease. `Backend` if a command has failed; the others have run.
    pub fn fenced_status(&self, status: i64, failure: &str) -> Result<()> {
        if status == 0 {
            let each = self.clients.iter().map(|client| client.handle.fenced_status(0, failure));
            if let Some(error) = each.filter_map(Result::err).find(|error| error.lock().is_some()) {
                return Err(error);
            }
        }
        check_set_status(None, status, failure)
    }

    /// Has each server confirm the leases that are renewed. A lease that it refuses is lost when its
    /// call has ended.
    pub(super) fn begin_confirming(&self) -> Vec<Call> {
        self.clients.iter().filter_map(|client| client.handle.confirm().ok()).collect()
    }

    /// Starts the release for each client. Returns the calls, and what is known without a response.
    fn start(
        &self,
        caller: Caller<'_>,
        end: SetEnd,
        limit: Option<Duration>,
    ) -> (Vec<Call>, ReleaseResult) {
        let known = self.check().or_else(|error| {
            if error.loss().is_none() && end != SetEnd::Release { Ok(()) } else { Err(error) }
        });
        let mut result = ReleaseResult(known);
        let mut calls = Vec::with_capacity(self.clients.len());
        for client in &self.clients {
            match client.handle.release(caller, end, limit) {
                Ok(call) => calls.push(call),
                Err(error) => result.add::<()>(Err(error)),
            }
        }
        (calls, result)
    }

    /// Releases the leases that are left, by one request for each part of the set, and blocks for the
    /// responses that `end` waits for. One failed release stops no other.
    ///
    /// # Errors
    ///
    /// `Lost` for the set's first loss, also one that the release finds. Otherwise the first error of
    /// [`Lease::release`]. With [`SetEnd::Release`], `NotHeld` if no lease was left. `Cancelled` after an
    /// interrupt, when the releases continue in the background.
    pub fn release_with(&self, end: SetEnd, mut interrupt: Option<Interrupt<'_>>) -> Result<()> {
        let (calls, mut result) = self.start(Caller::Thread { stays: true }, end, None);
        for call in calls {
            match call.block(interrupt.as_deref_mut().map(|is_over| -> Interrupt<'_> { is_over })) {
                Err(error) if error.kind() == ErrorKind::Cancelled => return Err(error),
                outcome => result.add(outcome),
            }
        }
        result.0
    }

    /// As [`release_with`](Self::release_with), for a task.
    ///
    /// # Errors
    ///
    /// As `release_with`.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped after its first poll, the releases continue in the background.
    pub async fn release(&self, end: SetEnd) -> Result<()> {
        let (calls, mut result) = self.start(Caller::Task, end, None);
        for call in calls {
            result.add(call.await);
        }
        result.0
    }

    /// As [`release_with`](Self::release_with), for a caller that must not block. No lease is held when
    /// this returns, and the release can't be cancelled. After `limit` the outcome is `Unavailable`, and the
    /// releases continue.
    ///
    /// Returns the outcome if it needs no response. Otherwise `done` gets it, on the engine's thread or on
    /// this one. With an `event_loop`, the release keeps its order with that loop's other calls.
    pub fn begin_release(
        &self,
        event_loop: Option<&EventLoop>,
        end: SetEnd,
        limit: Option<Duration>,
        done: impl FnOnce(Result<()>) + Send + 'static,
    ) -> Option<Result<()>> {
        let caller = match end {
            SetEnd::Drop => Caller::Leaving(event_loop),
            _ => event_loop.map_or(Caller::Background, Caller::Loop),
        };
        let (mut calls, mut result) = self.start(caller, end, limit);
        calls.retain_mut(|call| call.try_take().map(|outcome| result.add(outcome)).is_none());
        if calls.is_empty() {
            return Some(result.0);
        }
        let pending =
            Arc::new(Mutex::new(PendingRelease { result, left: calls.len(), done: Some(done) }));
        for call in calls {
            let pending = pending.clone();
            let note = move |outcome| {
                let mut pending = pending.lock();
                pending.result.add(outcome);
                pending.left -= 1;
                let is_last = pending.left == 0;
                let done =
                    pending.done.take_if(|_| is_last).map(|done| (done, pending.result.0.clone()));
                drop(pending);
                if let Some((done, result)) = done {
                    done(result);
                }
            };
            call.on_end(note).detach();
        }
        None
    }

    /// Releases the leases that are left without waiting for a response, as dropping each would. The
    /// requests precede the next one of this thread, runtime or `event_loop`.
    pub fn give_back(&self, event_loop: Option<&EventLoop>) {
        self.begin_release(event_loop, SetEnd::Drop, None, drop);
    }
}

/// Merges the losses of several clients by time, and gives them the indexes of the whole set.
fn in_order<'a>(
    each: impl Iterator<Item = (&'a LeasesOfClient, Vec<SetLoss>)>,
) -> Vec<(usize, LossReason)> {
    let mut all = Vec::new();
    for (client, losses) in each {
        all.extend(
            losses.iter().map(|loss| (loss.at, client.indexes[loss.index as usize], loss.reason)),
        );
    }
    all.sort_by_key(|(at, ..)| *at);
    all.into_iter().map(|(_, index, reason)| (index, reason)).collect()
}
