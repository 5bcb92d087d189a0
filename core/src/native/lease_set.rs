//! The handle of a set of leases in its session, and the callbacks for the set's losses.

use std::sync::Arc;
use std::time::Duration;

use rustc_hash::FxHashMap;

use super::call::Call;
use super::lease::LeaseHandle;
use super::session::{Caller, Session};
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::base::ids::SetId;
use crate::client::{Client, Command, FencedLocks, SetEnd, SetLoss};
use crate::process::fork::{self, ProcessLocal};

/// Called for each loss in a set, with the lease's index.
pub(crate) type LossCallback = Arc<dyn Fn(u32, LossReason) + Send + Sync>;

/// The callbacks for the losses in a session's sets, each with a number.
#[derive(Default)]
pub(super) struct LossCallbacks {
    by_set: FxHashMap<SetId, Vec<(u64, LossCallback)>>,
    last_number: u64,
}

impl LossCallbacks {
    pub(super) fn of(&self, set: SetId) -> impl Iterator<Item = &LossCallback> {
        self.by_set.get(&set).into_iter().flatten().map(|(_, callback)| callback)
    }

    /// Removes a set's callbacks. The caller drops them after it has released the session's mutex.
    pub(super) fn take(&mut self, set: SetId) -> Option<Vec<(u64, LossCallback)>> {
        self.by_set.remove(&set)
    }
}

/// Listens for the losses in a set until it is dropped.
#[derive(Debug)]
pub(crate) struct SetWatch {
    session: ProcessLocal<Arc<Session>>,
    set: SetId,
    number: u64,
}

impl Drop for SetWatch {
    fn drop(&mut self) {
        let Some(session) = self.session.get() else { return };
        let mut state = session.state();
        let Some(callbacks) = state.loss_callbacks.by_set.get_mut(&self.set) else { return };
        let at = callbacks.iter().position(|(number, _)| *number == self.number);
        let callback = at.map(|at| callbacks.remove(at));
        drop(state);
        drop(callback);
    }
}

/// A set of leases of one session. Dropping the handle releases nothing.
#[derive(Debug)]
pub(crate) struct SetHandle {
    session: ProcessLocal<Arc<Session>>,
    id: SetId,
    /// The first lock, which the loss in a forked child names.
    name: Arc<str>,
}

impl SetHandle {
    /// Makes a set of `first` and `others`, which all have the same
    /// [session](LeaseHandle::session_key).
    pub(crate) fn new(first: &LeaseHandle, others: &[&LeaseHandle]) -> Self {
        let leases = std::iter::once(&first).chain(others).map(|lease| lease.id);
        let form = |session: &Arc<Session>| {
            session.state().client.form_set(leases.collect(), Moment::now())
        };
        let id = first.session.get().map_or_default(form);
        Self { session: first.session.clone(), id, name: first.info.claim.name.clone() }
    }

    /// Returns the session, unless this is a forked child. There, its mutex may be locked for ever.
    fn session(&self) -> Result<&Arc<Session>> {
        self.session.get().ok_or_else(|| Error::lost(LossReason::Forked).at(&self.name))
    }

    /// Checks the set, and then calls `then` under the same lock of the session.
    fn checked<T>(&self, then: impl FnOnce(&mut Client, Result<()>, Moment) -> T) -> Result<T> {
        let session = self.session()?;
        let mut state = session.state();
        let now = Moment::now();
        let held = state.client.check_set(self.id, now);
        let has_outputs = held.is_err();
        let result = then(&mut state.client, held, now);
        drop(state);
        if has_outputs {
            session.update(Caller::Background, |_, _, _| ());
        }
        Ok(result)
    }

    /// As [`Client::check_set`]. A loss comes with the moment at which it was noticed, and any other
    /// error with `NEVER`.
    pub(crate) fn check(&self) -> Result<(), (Moment, Error)> {
        let check = |client: &mut Client, held: Result<()>, _| {
            let first = client.losses_of_set(self.id).first();
            held.map_err(|error| (first.map_or(Moment::NEVER, |loss| loss.at), error))
        };
        self.checked(check).unwrap_or_else(|error| Err((Moment::PAST, error)))
    }

    /// As [`Client::remaining_of_set`].
    pub(crate) fn remaining(&self) -> Duration {
        self.checked(|client, _, now| client.remaining_of_set(self.id, now)).unwrap_or_default()
    }

    /// The set's losses, the earliest first. In a forked child, that is the loss of the first lease.
    pub(crate) fn losses(&self) -> Vec<SetLoss> {
        self.checked(|client, _, _| client.losses_of_set(self.id).to_vec()).unwrap_or_else(|_| {
            let name = self.name.clone();
            vec![SetLoss { index: 0, name, reason: LossReason::Forked, at: Moment::PAST }]
        })
    }

    /// Calls back for each later loss, on the thread that notices it, until the set's release begins or
    /// the watch is dropped. Also returns the losses so far.
    pub(crate) fn watch(&self, callback: &LossCallback) -> (Option<SetWatch>, Vec<SetLoss>) {
        let Some(session) = self.session.get() else { return (None, self.losses()) };
        // The check marks the overdue leases, whose events then precede the new callback.
        drop(self.check());
        let (number, losses) = session.update(Caller::Background, |state, _, _| {
            // In a set without a held lease, no event would ever drop the callback.
            let number = state.client.has_held_member(self.id).then(|| {
                let callbacks = &mut state.loss_callbacks;
                callbacks.last_number += 1;
                let entry = (callbacks.last_number, callback.clone());
                callbacks.by_set.entry(self.id).or_default().push(entry);
                callbacks.last_number
            });
            (number, state.client.losses_of_set(self.id).to_vec())
        });
        let watch = |number| SetWatch { session: self.session.clone(), set: self.id, number };
        (number.map(watch), losses)
    }

    /// As [`Client::fenced_locks`].
    pub(crate) fn fenced_locks(&self) -> Result<FencedLocks> {
        fork::detect_closed_descriptors();
        let session = self.session()?;
        session.update(Caller::Background, |state, _, now| state.client.fenced_locks(self.id, now))
    }

    /// As [`Client::fenced_set_status`].
    pub(crate) fn fenced_status(&self, status: i64, failure: &str) -> Result<()> {
        self.session()?.update(Caller::Background, |state, _, now| {
            state.client.fenced_set_status(self.id, status, failure, now)
        })
    }

    /// Starts to have the server confirm the leases that are renewed.
    pub(crate) fn confirm(&self) -> Result<Call> {
        Call::start(self.session()?.clone(), Command::ConfirmSet(self.id), Caller::Background)
    }

    /// Starts to release the leases that are left.
    pub(crate) fn release(
        &self,
        caller: Caller<'_>,
        end: SetEnd,
        limit: Option<Duration>,
    ) -> Result<Call> {
        fork::detect_closed_descriptors();
        Call::start(
            self.session()?.clone(),
            Command::ReleaseSet { set: self.id, end, limit },
            caller,
        )
    }
}

impl Drop for SetHandle {
    fn drop(&mut self) {
        let Some(session) = self.session.get() else { return };
        let mut state = session.state();
        state.client.forget_set(self.id);
        let callbacks = state.loss_callbacks.take(self.id);
        drop(state);
        drop(callbacks);
    }
}
