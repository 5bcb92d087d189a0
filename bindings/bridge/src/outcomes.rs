//! The outcomes of an event loop's operations, each tagged with the operation's number.

use std::time::Duration;

use fencelock::{Error, Inspection, LossReason, blocking};

use crate::Sender;

/// The outcome of an operation. `Custom` holds the variants that are specific to one language.
#[derive(Debug)]
pub enum Outcome<Custom> {
    /// The operation is done, without a result.
    Done,
    /// A lock was acquired.
    Granted(blocking::Lease),
    /// Another client holds the lock.
    Busy,
    /// A lock was inspected.
    Inspected(Inspection),
    /// Locks were listed.
    Listed(Vec<Inspection>),
    /// A lock was released by force. The value says whether it was held.
    WasHeld(bool),
    /// The result of a call by owner token: how long the lock stays held, or `None` if the token
    /// did not hold it.
    HeldFor(Option<Duration>),
    /// A lease has ended: it was lost for this reason, or released if `None`.
    Ended(Option<LossReason>),
    /// An outcome that only this language has.
    Custom(Custom),
}

/// An operation's number, and its outcome.
pub type Numbered<N, Custom> = (N, Result<Outcome<Custom>, Error>);

impl<N: Send + 'static, Custom: Send + 'static> Sender<Numbered<N, Custom>> {
    /// Returns the completion callback of an operation. `outcome` converts its result.
    pub fn callback<T, F: FnOnce(T) -> Outcome<Custom> + Send + 'static>(
        &self,
        number: N,
        outcome: F,
    ) -> impl FnOnce(Result<T, Error>) + Send + 'static + use<T, F, N, Custom> {
        let sender = self.clone();
        move |result| sender.send((number, result.map(outcome)))
    }

    /// Returns the completion callback of an operation without a result.
    pub fn done_callback(
        &self,
        number: N,
    ) -> impl FnOnce(Result<(), Error>) + Send + 'static + use<N, Custom> {
        self.callback(number, |()| Outcome::Done)
    }

    /// Returns the completion callback of an acquire.
    pub fn acquire_callback(
        &self,
        number: N,
    ) -> impl FnOnce(Result<blocking::Lease, Error>) + Send + 'static + use<N, Custom> {
        self.callback(number, Outcome::Granted)
    }

    /// Returns the completion callback of a single attempt at a lock, or of a resumed acquire.
    pub fn try_acquire_callback(
        &self,
        number: N,
    ) -> impl FnOnce(Result<Option<blocking::Lease>, Error>) + Send + 'static + use<N, Custom> {
        self.callback(number, |lease: Option<_>| lease.map_or(Outcome::Busy, Outcome::Granted))
    }

    /// Returns the completion callback of an inspection.
    pub fn inspect_callback(
        &self,
        number: N,
    ) -> impl FnOnce(Result<Inspection, Error>) + Send + 'static + use<N, Custom> {
        self.callback(number, Outcome::Inspected)
    }

    /// Returns the completion callback of a listing.
    pub fn list_callback(
        &self,
        number: N,
    ) -> impl FnOnce(Result<Vec<Inspection>, Error>) + Send + 'static + use<N, Custom> {
        self.callback(number, Outcome::Listed)
    }

    /// Returns the completion callback of a release by force.
    pub fn was_held_callback(
        &self,
        number: N,
    ) -> impl FnOnce(Result<bool, Error>) + Send + 'static + use<N, Custom> {
        self.callback(number, Outcome::WasHeld)
    }

    /// Returns the completion callback of a call by owner token.
    pub fn held_for_callback(
        &self,
        number: N,
    ) -> impl FnOnce(Result<Option<Duration>, Error>) + Send + 'static + use<N, Custom> {
        self.callback(number, Outcome::HeldFor)
    }

    /// Returns the callback for the end of a lease.
    pub fn lease_end_callback(
        &self,
        number: N,
    ) -> impl FnOnce(Option<LossReason>) + Send + 'static + use<N, Custom> {
        let send = self.callback(number, Outcome::Ended);
        move |reason| send(Ok(reason))
    }
}
