//! The calls of a link that have no outcome yet: their order, and their deadlines.

use std::collections::VecDeque;
use std::pin::Pin;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Sleep, sleep_until};

use super::answers::Reply;
use super::opening::Terms;
use super::statements::Call;
use super::transaction;
use super::wire::Output;
use crate::base::clock::Moment;
use crate::base::error::Error;

/// So many calls are written before the first is answered. The others can still be taken back.
const AT_ONCE: usize = 128;
/// The timer is due after this time at the latest.
const TICK: Duration = Duration::from_secs(10);

/// Why a call has no reply.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) error: Error,
    /// Whether the server has ended the call, as a rule because a row stayed locked. Then nothing was
    /// done.
    pub(super) timed_out: bool,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { error, timed_out: false }
    }
}

impl Failure {
    /// This is no `From`: with one, users' code that lets `?` infer `Error` would not compile.
    pub(super) fn into_error(self) -> Error {
        self.error
    }
}

pub(super) type Outcome = Result<Reply, Failure>;

/// A call that was given to a link. If this is dropped before the call is written, it never is.
pub(super) struct Pending(oneshot::Receiver<Outcome>);

impl Pending {
    /// Waits for the outcome, which comes by the call's deadline. It is cancel-safe.
    pub(super) async fn outcome(&mut self) -> Outcome {
        let dropped = |_| Err(Error::unavailable("the request was dropped").maybe_done().into());
        (&mut self.0).await.unwrap_or_else(dropped)
    }
}

pub(super) struct Request {
    /// Without a call, it only waits for the connection.
    call: Option<Call>,
    pub(super) deadline: Moment,
    /// `None` when the caller has its outcome.
    caller: Option<oneshot::Sender<Outcome>>,
}

impl Request {
    pub(super) fn new(call: Option<Call>, deadline: Moment) -> (Self, Pending) {
        let (caller, outcome) = oneshot::channel();
        (Self { call, deadline, caller: Some(caller) }, Pending(outcome))
    }

    pub(super) fn end(&mut self, outcome: Outcome) {
        // The caller may have gone.
        let _ = self.caller.take().map(|caller| caller.send(outcome));
    }

    fn is_urgent(&self) -> bool {
        self.call.as_ref().is_some_and(|call| call.is_urgent)
    }

    fn is_wanted(&self) -> bool {
        self.caller.as_ref().is_some_and(|caller| !caller.is_closed())
    }
}

/// Calls arrive, wait until they are written, and then wait for their answers. `None` closes it.
pub(super) struct Queue {
    arriving: mpsc::UnboundedReceiver<Option<Request>>,
    pub(super) unsent: VecDeque<Request>,
    pub(super) sent: VecDeque<Request>,
    /// No deadline is earlier. The timer is set only when this falls, and so seldom.
    wake_at: Moment,
    timer: Pin<Box<Sleep>>,
    pub(super) is_closed: bool,
}

impl Queue {
    pub(super) fn new(arriving: mpsc::UnboundedReceiver<Option<Request>>) -> Self {
        let wake_at = Moment::now();
        let timer = Box::pin(sleep_until(wake_at.for_timer()));
        Self {
            arriving,
            unsent: VecDeque::new(),
            sent: VecDeque::new(),
            wake_at,
            timer,
            is_closed: false,
        }
    }

    /// Waits until a call has arrived, the link is closed, or the timer is due: then it returns
    /// true, and has failed the calls that are late. It is cancel-safe.
    pub(super) async fn turn(&mut self, late: impl Fn() -> Error) -> bool {
        tokio::select! {
            biased;
            () = &mut self.timer => {}
            request = self.arriving.recv() => {
                match request.flatten() {
                    Some(request) => {
                        self.wake_by(request.deadline);
                        if request.is_urgent() {
                            self.unsent.push_front(request);
                        } else {
                            self.unsent.push_back(request);
                        }
                    }
                    None => self.is_closed = true,
                }
                return false;
            }
        }
        let now = Moment::now();
        let is_late = |request: &&mut Request| request.deadline <= now;
        self.sent
            .iter_mut()
            .filter(is_late)
            .for_each(|sent| sent.end(Err(late().maybe_done().into())));
        self.unsent.iter_mut().filter(is_late).for_each(|unsent| unsent.end(Err(late().into())));
        self.unsent.retain(Request::is_wanted);
        let awaited = self.sent.iter().chain(&self.unsent).filter(|request| request.is_wanted());
        self.wake_at = awaited.map(|request| request.deadline).fold(now + TICK, Moment::min);
        self.timer.as_mut().reset(self.wake_at.for_timer());
        true
    }

    pub(super) fn wake_by(&mut self, at: Moment) {
        if at < self.wake_at {
            self.wake_at = at;
            self.timer.as_mut().reset(at.for_timer());
        }
    }

    pub(super) fn fail_unsent(&mut self, error: &Error) {
        self.unsent.drain(..).for_each(|mut request| request.end(Err(error.clone().into())));
    }

    pub(super) fn fail_sent(&mut self, error: &Error) {
        self.sent
            .drain(..)
            .for_each(|mut request| request.end(Err(error.clone().maybe_done().into())));
    }

    /// Fails every call, also those that are still arriving.
    pub(super) fn close(mut self) {
        self.arriving.close();
        while let Ok(request) = self.arriving.try_recv() {
            self.unsent.extend(request);
        }
        self.fail_sent(&Error::closed());
        self.fail_unsent(&Error::closed());
    }

    /// Has the calls that are under way written again: the server has skipped them.
    pub(super) fn resend(&mut self) {
        while let Some(request) = self.sent.pop_back() {
            self.unsent.push_front(request);
        }
    }

    /// Writes as many calls as the connection may have under way, each as a transaction of its own.
    ///
    /// After a sync, a pooler may choose another session, where a call could overtake an earlier
    /// one. So behind a pooler the calls go out in batches with one sync, one batch at a time. A
    /// batch also waits only once for a session.
    pub(super) fn write(&mut self, output: &mut Output, terms: &Terms) {
        if terms.pooled && !self.sent.is_empty() {
            return;
        }
        let most = |next: &Request| if next.is_urgent() { 2 * AT_ONCE } else { AT_ONCE };
        while self.unsent.front().is_some_and(|next| self.sent.len() < most(next))
            && let Some(mut request) = self.unsent.pop_front()
        {
            let Some(call) = request.call.as_ref().filter(|_| request.is_wanted()) else {
                request.end(Ok(Reply { rows: Vec::new(), push: terms.push }));
                continue;
            };
            if terms.pooled && !self.sent.is_empty() {
                transaction::commit_in_batch(output);
            }
            transaction::begin(output, !terms.pooled);
            call.write(terms, output);
            if !terms.pooled {
                output.sync();
            }
            self.sent.push_back(request);
        }
        if terms.pooled && !self.sent.is_empty() {
            output.sync();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_renewal_is_written_at_once_behind_any_number_of_other_calls() {
        let (sender, arriving) = mpsc::unbounded_channel();
        let (mut queue, mut output) = (Queue::new(arriving), Output::default());
        let terms = Terms::default();
        let mut pending = Vec::new();
        for call in std::iter::repeat_n(Call::tidy(), 1000).chain([Call::use_for(1)]) {
            let (request, outcome) = Request::new(Some(call), Moment::NEVER);
            assert!(sender.send(Some(request)).is_ok());
            pending.push(outcome);
            while queue.turn(Error::closed).await {}
            queue.write(&mut output, &terms);
        }
        assert_eq!(queue.sent.len(), AT_ONCE + 1);
        assert!(String::from_utf8_lossy(&output.0).contains("fencelock.use"));
    }
}
