//! The outcomes of an event loop's operations, each with its number.

use std::time::Duration;

use fencelock::{Error, Inspection, LossReason, blocking};

use crate::Sender;

/// The outcome of an operation. `Own` has the kinds of one language.
#[derive(Debug)]
pub enum Outcome<Own> {
    /// The operation is done, without a result.
    Done,
    /// A lock was acquired.
    Granted(blocking::Lease),
    /// Another client holds the lock.
    Busy,
    /// A lock was inspected.
    Seen(Inspection),
    /// A lock was released by force. The value says whether it was held.
    Forced(bool),
    /// A call by token has ended: how long the lock is held, or `None` if the token did not hold it.
    Held(Option<Duration>),
    /// A lease is over: lost for this reason, or released.
    Ended(Option<LossReason>),
    /// An outcome that only this language has.
    Own(Own),
}

/// An operation's number, and its outcome.
pub type Numbered<N, Own> = (N, Result<Outcome<Own>, Error>);

impl<N: Send + 'static, Own: Send + 'static> Sender<Numbered<N, Own>> {
    /// Makes the function that an operation calls at its end. `outcome` converts the result.
    pub fn sending<T, F: FnOnce(T) -> Outcome<Own> + Send + 'static>(
        &self,
        number: N,
        outcome: F,
    ) -> impl FnOnce(Result<T, Error>) + Send + 'static + use<T, F, N, Own> {
        let sender = self.clone();
        move |result| sender.send((number, result.map(outcome)))
    }

    /// The same for an operation without a result.
    pub fn done(&self, number: N) -> impl FnOnce(Result<(), Error>) + Send + 'static + use<N, Own> {
        self.sending(number, |()| Outcome::Done)
    }

    /// The same for an acquire.
    pub fn granted(
        &self,
        number: N,
    ) -> impl FnOnce(Result<blocking::Lease, Error>) + Send + 'static + use<N, Own> {
        self.sending(number, Outcome::Granted)
    }

    /// The same for one attempt at a lock, and for a resumed acquire.
    pub fn tried(
        &self,
        number: N,
    ) -> impl FnOnce(Result<Option<blocking::Lease>, Error>) + Send + 'static + use<N, Own> {
        self.sending(number, |lease: Option<_>| lease.map_or(Outcome::Busy, Outcome::Granted))
    }

    /// The same for an inspection.
    pub fn seen(
        &self,
        number: N,
    ) -> impl FnOnce(Result<Inspection, Error>) + Send + 'static + use<N, Own> {
        self.sending(number, Outcome::Seen)
    }

    /// The same for a release by force.
    pub fn forced(
        &self,
        number: N,
    ) -> impl FnOnce(Result<bool, Error>) + Send + 'static + use<N, Own> {
        self.sending(number, Outcome::Forced)
    }

    /// The same for a call by token.
    pub fn held(
        &self,
        number: N,
    ) -> impl FnOnce(Result<Option<Duration>, Error>) + Send + 'static + use<N, Own> {
        self.sending(number, Outcome::Held)
    }

    /// Makes the function that is called at the end of a lease.
    pub fn ended(
        &self,
        number: N,
    ) -> impl FnOnce(Option<LossReason>) + Send + 'static + use<N, Own> {
        let tell = self.sending(number, Outcome::Ended);
        move |reason| tell(Ok(reason))
    }
}
