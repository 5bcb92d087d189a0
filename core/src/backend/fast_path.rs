//! The fast paths: a caller's own thread or event loop writes a request and reads its answer
//! itself. A hop to the engine's thread and back would cost more than all else that the client
//! does.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use super::{Answer, Claim, ENGINE, Interrupt, Released, Signal};
use crate::base::clock::Moment;
use crate::base::error::Result;

/// A callback that takes an answer.
pub(crate) type Done<T> = Box<dyn FnOnce(Result<T>) + Send>;

/// The fast path for callers on an event loop: the loop's thread sends the command, and reads the
/// answer at one of its turns. Call these methods on the loop's thread, or a runtime's. Callbacks
/// run in a turn, or on the engine's thread if the connection is closed or the loop is blocked. They
/// are dropped with the loop.
pub(crate) trait Pipeline: Send + Sync {
    /// Attempts as [`Backend::attempt`]. The number that it returns names the attempt for
    /// [`give_up`](Self::give_up). If the loop is dropped before the answer, the claim is withdrawn
    /// in the background.
    fn attempt(&self, claim: &Arc<Claim>, queue: bool, deadline: Moment, done: Done<Answer>)
    -> u64;

    /// The listener that claims which are attempted here may name ([`Claim::heard_by`]): this
    /// connection, or the engine's as long as this one does not listen.
    fn listener(&self) -> u32;

    /// Gives up an attempt that was not answered yet: withdraws the claim behind it, and drops the
    /// callback.
    fn give_up(&self, request: u64);

    /// Releases as [`Backend::release`], but sends the request only once.
    fn release(&self, claim: &Claim, deadline: Moment, done: Done<Released>);
}

/// Whether a claim joins the queue if the lock is taken, and which connection then waits for the
/// grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Queueing {
    No,
    /// The calling thread waits, on the connection that it has used.
    Thread,
    Engine,
}

/// The fast path for a caller that blocks: it writes the command and reads the reply itself.
pub(crate) trait Direct {
    /// Attempts as [`Backend::attempt`]. If `interrupt` returns true, the attempt ends with
    /// `Cancelled`, and the claim is withdrawn in the background behind it.
    fn attempt(
        &self,
        claim: &Claim,
        queueing: Queueing,
        deadline: Moment,
        interrupt: Interrupt<'_>,
    ) -> Attempted;

    /// Releases as [`Backend::release`]. If `interrupt` returns true, this ends with `Cancelled`,
    /// and the server may carry the release out or not: the caller repeats it.
    fn release(
        &self,
        claim: &Claim,
        deadline: Moment,
        interrupt: Interrupt<'_>,
    ) -> Result<Released>;
}

/// The result of an attempt on a caller's own connection.
pub(crate) struct Attempted {
    pub(crate) answer: Result<Answer>,
    /// The listener that is notified of the grant, if the claim is in the queue.
    pub(crate) listener: u32,
    /// The connection, if the claim is in the queue and the caller can wait there.
    pub(crate) waits_on: Option<Box<dyn GrantListener>>,
}

impl From<Result<Answer>> for Attempted {
    fn from(answer: Result<Answer>) -> Self {
        Self { answer, listener: ENGINE, waits_on: None }
    }
}

/// The connection of a blocked caller, on which it waits for the message about its grant. Reading
/// that itself saves a hop from the engine's thread, which would cost as much as all that the
/// server does.
pub(crate) trait GrantListener: Send {
    /// Wakes the thread that listens.
    fn waker(&self) -> Waker;

    /// Waits for a message, a wake-up, or a signal of the operating system, for the time `within`
    /// at most. After an error, no message comes any more.
    fn listen(&mut self, within: Option<Duration>) -> Result<Heard>;
}

/// What has ended the wait of a [`GrantListener`].
#[derive(Debug)]
pub(crate) enum Heard {
    Signal(Signal),
    /// Another thread has used the waker.
    WakeUp,
    /// The time was over, or a signal of the operating system came.
    Nothing,
}
