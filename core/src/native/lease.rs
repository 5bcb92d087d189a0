//! The handle of a lease in its session, and the callbacks for the lease's end.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use rustc_hash::FxHashMap;

use super::call::Call;
use super::session::{Caller, Session, State};
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::base::ids::LeaseId;
use crate::base::options::LockOptions;
use crate::client::{Client, Command, LeaseInfo, Lock, Route, released};
use crate::process::event_loop::EventLoop;
use crate::process::fork::{self, ProcessLocal};

/// Called when a lease ends, with the loss reason, or with `None` if it was not lost.
pub(crate) type EndCallback = Box<dyn FnOnce(Option<LossReason>) + Send>;

/// The callbacks for the ends of a session's leases, each with a number.
#[derive(Default)]
pub(super) struct EndCallbacks {
    by_lease: FxHashMap<LeaseId, Vec<(u64, EndCallback)>>,
    last_number: u64,
}

impl EndCallbacks {
    fn add(&mut self, lease: LeaseId, callback: EndCallback) -> u64 {
        self.last_number += 1;
        self.by_lease.entry(lease).or_default().push((self.last_number, callback));
        self.last_number
    }

    fn remove(&mut self, lease: LeaseId, number: u64) -> Option<EndCallback> {
        let callbacks = self.by_lease.get_mut(&lease)?;
        let at = callbacks.iter().position(|(known, _)| *known == number)?;
        Some(callbacks.swap_remove(at).1)
    }

    pub(super) fn take(&mut self, lease: LeaseId) -> Option<Vec<(u64, EndCallback)>> {
        if self.by_lease.is_empty() { None } else { self.by_lease.remove(&lease) }
    }
}

/// Listens for the end of a lease until it is dropped.
#[derive(Debug)]
pub(crate) struct Watch {
    session: ProcessLocal<Arc<Session>>,
    lease: LeaseId,
    number: u64,
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Some(session) = self.session.get() {
            let callback = session.state().end_callbacks.remove(self.lease, self.number);
            drop(callback);
        }
    }
}

/// Tells a lease from all others of its process: its session, and its id there.
pub(crate) type LeaseIdentity = (usize, LeaseId);

/// A lease of a session. Dropping the handle releases the lease without waiting.
#[derive(Debug)]
pub(crate) struct LeaseHandle {
    pub(super) session: ProcessLocal<Arc<Session>>,
    pub(super) id: LeaseId,
    pub(crate) info: LeaseInfo,
    /// Whether the lease's id is invalid, as after a release.
    is_over: AtomicBool,
}

/// A lease that a garbage collector has found, for a binding that knows which work has acquired it.
/// It does not keep the client open, and dropping it changes nothing.
#[derive(Debug)]
pub struct ForgottenLease {
    session: ProcessLocal<Weak<Session>>,
    id: LeaseId,
}

impl ForgottenLease {
    /// Whether [`end_work`](Self::end_work) would still stop the lease's renewal.
    #[must_use]
    pub fn awaits_end_of_work(&self) -> bool {
        let session = self.session.get().and_then(Weak::upgrade);
        session.is_some_and(|session| session.state().client.awaits_sign(self.id))
    }

    /// Reports that the thread, task or request which acquired the lease has ended. The lease of a
    /// waiting acquire is then left to expire.
    pub fn end_work(&self) {
        if let Some(session) = self.session.get().and_then(Weak::upgrade) {
            session.update(Caller::Background, |state, _, now| state.client.end_work(self.id, now));
        }
    }
}

impl Session {
    /// Takes a lock without a request, if it lingers in this client and no caller is using it.
    pub(crate) fn take_lingering(
        self: &Arc<Self>,
        lock: &Arc<Lock>,
        is_waiting_call: bool,
    ) -> Option<LeaseHandle> {
        self.update(Caller::Background, |State { client, .. }, _, now| {
            let lease = client.take_lingering(lock, is_waiting_call, now)?;
            LeaseHandle::new(self, client, lease).ok()
        })
    }
}

impl LeaseHandle {
    pub(super) fn new(session: &Arc<Session>, client: &Client, id: LeaseId) -> Result<Self> {
        let info = client.lease_info(id).ok_or_else(Error::closed)?;
        let session = ProcessLocal::new(session.clone());
        Ok(Self { session, id, info, is_over: AtomicBool::new(false) })
    }

    pub(crate) fn name(&self) -> &str {
        &self.info.claim.name
    }

    /// Whether the lease is this process's, and its id is valid. This allocates nothing.
    pub(crate) fn is_active(&self) -> bool {
        self.session.get().is_some() && !self.is_over.load(Ordering::Acquire)
    }

    /// A number that the leases of one session share. It is 0 for the parent's leases in a forked child.
    pub(crate) fn session_key(&self) -> usize {
        self.session.get().map_or(0, |session| Arc::as_ptr(session).addr())
    }

    pub(crate) fn identity(&self) -> LeaseIdentity {
        (self.session_key(), self.id)
    }

    /// As [`Session::serves_threads`].
    pub(crate) fn serves_threads(&self) -> bool {
        self.session.get().is_some_and(|session| session.serves_threads())
    }

    /// Notes that a call has made the lease's id invalid. Returns false if it was before.
    pub(crate) fn set_over(&self) -> bool {
        !self.is_over.swap(true, Ordering::AcqRel)
    }

    /// Returns the session, if the lease is active. In a forked child, its mutex may be locked for
    /// ever.
    fn session(&self) -> Result<&Arc<Session>> {
        match self.session.get() {
            None => Err(Error::lost(LossReason::Forked).at(self.name())),
            Some(_) if self.is_over.load(Ordering::Acquire) => Err(released(self.name())),
            Some(session) => Ok(session),
        }
    }

    /// Changes the client, if the lease is active.
    pub(crate) fn update<T>(
        &self,
        caller: Caller<'_>,
        change: impl FnOnce(&mut Client, LeaseId, Route, Moment) -> T,
    ) -> Result<T> {
        let change = |state: &mut State, route, now| change(&mut state.client, self.id, route, now);
        Ok(self.session()?.update(caller, change))
    }

    /// Starts a call on the lease, if it is active.
    pub(crate) fn start<'a>(
        &self,
        caller: Caller<'_>,
        command: impl FnOnce(LeaseId) -> Command<'a>,
    ) -> Result<Call> {
        fork::detect_closed_descriptors();
        let call = Call::start(self.session()?.clone(), command(self.id), caller);
        call.map_err(|error| error.at(self.name()))
    }

    /// Starts to resume the lease's acquire, which makes its id invalid.
    pub(crate) fn resume(&self) -> Result<Call> {
        let session = self.session()?.clone();
        if !self.set_over() {
            return Err(released(self.name()));
        }
        Call::start(session, Command::Resume(self.id), Caller::Background)
    }

    /// Releases an active lease without waiting for the response.
    pub(crate) fn give_back(&self, event_loop: Option<&EventLoop>) {
        if self.is_active()
            && let Some(session) = self.session.get()
        {
            session.update(Caller::Leaving(event_loop), |state, route, now| {
                state.start_unawaited(Command::Release { lease: self.id, limit: None }, route, now);
            });
        }
    }

    /// As [`Client::forget`]. Dropping the handle then releases nothing.
    pub(crate) fn forget(&self) -> Option<ForgottenLease> {
        let session = self.session.get().filter(|_| self.set_over())?;
        session.update(Caller::Background, |state, _, now| state.client.forget(self.id, now));
        Some(ForgottenLease { session: ProcessLocal::new(Arc::downgrade(session)), id: self.id })
    }

    /// Runs a check of the client on the lease. Only a failure can have outputs, such as a loss.
    fn test<T>(&self, check: impl FnOnce(&mut Client, LeaseId, Moment) -> Result<T>) -> Result<T> {
        let session = self.session()?;
        let checked = check(&mut session.state().client, self.id, Moment::now());
        checked.map_err(|error| {
            session.update(Caller::Background, |_, _, _| ());
            error.at(self.name())
        })
    }

    /// Fails with `Lost` or `NotHeld` unless the lease is held.
    pub(crate) fn check(&self) -> Result<()> {
        self.test(Client::check)
    }

    /// The options with which the lease was acquired; `None` once it is released.
    pub(crate) fn options(&self) -> Option<Arc<LockOptions>> {
        self.session().ok()?.state().client.options_of(self.id)
    }

    /// The time until the lease ends if it is not renewed.
    pub(crate) fn remaining(&self) -> Result<Duration> {
        self.test(|client, id, now| client.check(id, now).map(|()| client.remaining(id, now)))
    }

    /// As [`Client::fenced_name`].
    pub(crate) fn fenced_name(&self, has_mark: bool) -> Result<String> {
        fork::detect_closed_descriptors();
        self.test(|client, id, now| client.fenced_name(id, has_mark, now))
    }

    /// As [`Client::accept`]. A lease that is not active has no acquire to resume.
    pub(crate) fn accept(&self) -> bool {
        let accept = |client: &mut Client, id, now| {
            if client.accept(id, now) { Ok(()) } else { Err(Error::closed()) }
        };
        !self.is_active() || self.test(accept).is_ok()
    }

    /// Takes the next lease that the client acquired together with this one.
    pub(crate) fn take_other(&self) -> Option<Self> {
        let session = self.session.get().filter(|_| self.is_active())?;
        let client = &mut session.state().client;
        let other = client.take_other(self.id)?;
        Self::new(session, client, other).ok()
    }

    /// Runs the callback when the lease ends, on the thread that notices, unless the [`Watch`] is
    /// dropped first. If the lease has already ended, runs the callback at once and returns `None`.
    pub(crate) fn watch(&self, callback: EndCallback) -> Option<Watch> {
        let number = self.on_end(callback)?;
        Some(Watch { session: self.session.clone(), lease: self.id, number })
    }

    /// As [`watch`](Self::watch), but returns the callback's number instead of a guard.
    pub(crate) fn on_end(&self, callback: EndCallback) -> Option<u64> {
        if let Ok(session) = self.session() {
            let mut state = session.state();
            if state.client.check(self.id, Moment::now()).is_ok() {
                return Some(state.end_callbacks.add(self.id, callback));
            }
        }
        callback(self.check().err().and_then(|error| error.loss()));
        None
    }
}

impl Drop for LeaseHandle {
    fn drop(&mut self) {
        // In a forked child the lease belongs to the parent.
        if self.is_active() {
            drop(self.update(Caller::Leaving(None), Client::drop_lease));
        }
    }
}
