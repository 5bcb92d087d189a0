//! The calls of a link that have no outcome yet: their order, and their deadlines.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::group_commit::{Commit, GroupCommit};
use super::opening::ConnectionInfo;
use super::replies::Reply;
use super::statements::Call;
use super::transaction;
use super::wire::Output;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind};
use crate::base::impossible::impossible;
use crate::base::sync::Mutex;
use crate::protocol::tasks::{Sleep, now, sleep_until};

/// How many calls are pipelined at most. It is flow control's largest window, so that the server's
/// speed decides how many round trips a burst takes.
pub(super) const MAX_IN_FLIGHT: usize = 2048;
/// The limit for a batch behind a pooler, whose replies don't show the server's speed. Calls that
/// are not written yet can still be dropped. Releases never are, and have the higher limit.
const MAX_BATCH: usize = 128;
/// The limit on the spare link, where renewals must not wait behind a flood of calls by token.
pub(super) const MAX_ON_SPARE: usize = 32;
/// The longest time between two wake-ups of the queue's timer.
const TICK: Duration = Duration::from_secs(10);

/// Why a call has no reply.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) error: Error,
    /// Whether the server timed the call out, usually because a row stayed locked. Nothing was
    /// changed then, unless the error is ambiguous. Either way, the call can be repeated.
    pub(super) timed_out: bool,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { error, timed_out: false }
    }
}

impl Failure {
    /// Whether the call has changed nothing, and the same call would fail again.
    pub(super) fn is_refusal(&self) -> bool {
        !self.error.is_ambiguous()
            && (!self.error.is_retryable() || self.error.kind() == ErrorKind::Denied)
    }

    /// Returns the error. A `From` impl would break users' code that lets `?` infer `Error`.
    pub(super) fn into_error(self) -> Error {
        self.error
    }
}

pub(super) type Outcome = Result<Reply, Failure>;

/// When the call was made that a link answers next; `None` while the link is idle.
pub(super) type WaitingSince = Arc<Mutex<Option<Moment>>>;

/// The handle of a queued call. If it is dropped before the call is written, the call is skipped.
pub(super) struct Pending(oneshot::Receiver<Outcome>);

impl Pending {
    /// Waits for the outcome, which comes by the call's deadline. It is cancel-safe.
    pub(super) async fn outcome(&mut self) -> Outcome {
        let dropped = |_| Err(Error::unavailable("the request was dropped").maybe_done().into());
        (&mut self.0).await.unwrap_or_else(dropped)
    }
}

pub(super) struct QueuedCall {
    /// The call to send. `None` sends nothing, and completes once the link is connected.
    call: Option<Call>,
    created_at: Moment,
    pub(super) deadline: Moment,
    /// How the call commits, once it is written.
    pub(super) commit: Commit,
    /// `None` once the outcome was sent.
    caller: Option<oneshot::Sender<Outcome>>,
}

impl QueuedCall {
    pub(super) fn new(call: Option<Call>, deadline: Moment) -> (Self, Pending) {
        let (caller, outcome) = oneshot::channel();
        let commit = Commit::default();
        (Self { call, created_at: now(), deadline, commit, caller: Some(caller) }, Pending(outcome))
    }

    pub(super) fn complete(&mut self, outcome: Outcome) {
        // Sending fails if the caller has stopped waiting.
        let _ = self.caller.take().map(|caller| caller.send(outcome));
    }

    /// Whether the call has the same result if it runs twice. A second release would find no lease.
    pub(super) fn is_repeatable(&self) -> bool {
        self.call.as_ref().is_some_and(|call| !call.may_arrive_late)
    }

    fn is_urgent(&self) -> bool {
        self.call.as_ref().is_some_and(|call| call.is_urgent)
    }

    /// The call is written only while fewer calls than this are in flight. `usual` is the
    /// link's own limit.
    fn in_flight_limit(&self, usual: usize, is_pooled: bool) -> usize {
        match &self.call {
            Some(call) if call.is_urgent => MAX_IN_FLIGHT + MAX_BATCH,
            Some(call) if is_pooled && !call.is_release() => usual.min(MAX_BATCH),
            _ => usual,
        }
    }

    fn is_wanted(&self) -> bool {
        self.caller.as_ref().is_some_and(|caller| !caller.is_closed())
    }
}

/// A link's calls, first unsent and then waiting for their replies. Receiving `None` closes the
/// queue.
pub(super) struct Queue {
    arriving: mpsc::UnboundedReceiver<Option<QueuedCall>>,
    pub(super) unsent: VecDeque<QueuedCall>,
    pub(super) sent: VecDeque<QueuedCall>,
    pub(super) group_commit: GroupCommit,
    waiting_since: WaitingSince,
    /// How many calls are pipelined at most, apart from the urgent ones.
    limit: usize,
    /// How many of the last written calls in a row may safely reach the server late.
    late_safe_call_count: usize,
    /// A lower bound of all deadlines. The timer is reset only when this gets earlier, which is
    /// rare.
    wake_at: Moment,
    timer: Sleep,
    pub(super) is_closed: bool,
}

impl Queue {
    pub(super) fn new(
        arriving: mpsc::UnboundedReceiver<Option<QueuedCall>>,
        waiting_since: WaitingSince,
        limit: usize,
    ) -> Self {
        let wake_at = now();
        let timer = sleep_until(wake_at);
        Self {
            arriving,
            unsent: VecDeque::new(),
            sent: VecDeque::new(),
            group_commit: GroupCommit::default(),
            waiting_since,
            limit,
            late_safe_call_count: 0,
            wake_at,
            timer,
            is_closed: false,
        }
    }

    /// Waits until a call arrives, the link is closed, or the timer fires. If the timer fires,
    /// fails the overdue calls and returns true. Cancel-safe.
    pub(super) async fn next_event(&mut self, late: impl Fn() -> Error) -> bool {
        let next = self.sent.front().or(self.unsent.front());
        *self.waiting_since.lock() = next.map(|call| call.created_at);
        tokio::select! {
            biased;
            () = &mut self.timer => {}
            request = self.arriving.recv() => {
                match request.flatten() {
                    Some(request) => self.push(request),
                    None => self.is_closed = true,
                }
                return false;
            }
        }
        let now = now();
        let is_late = |request: &&mut QueuedCall| request.deadline <= now;
        let held = self.group_commit.held.iter_mut().map(|(held, _)| held);
        held.chain(&mut self.sent)
            .filter(is_late)
            .for_each(|sent| sent.complete(Err(late().maybe_done().into())));
        self.unsent
            .iter_mut()
            .filter(is_late)
            .for_each(|unsent| unsent.complete(Err(late().into())));
        self.unsent.retain(QueuedCall::is_wanted);
        let held = self.group_commit.held.iter().map(|(held, _)| held);
        let awaited =
            held.chain(&self.sent).chain(&self.unsent).filter(|request| request.is_wanted());
        self.wake_at = awaited.map(|request| request.deadline).fold(now + TICK, Moment::min);
        self.timer = sleep_until(self.wake_at);
        true
    }

    /// Adds a call to the unsent ones.
    pub(super) fn push(&mut self, request: QueuedCall) {
        self.schedule_wakeup(request.deadline);
        if request.is_urgent() {
            self.unsent.push_front(request);
        } else {
            self.unsent.push_back(request);
        }
    }

    pub(super) fn schedule_wakeup(&mut self, at: Moment) {
        if at < self.wake_at {
            self.wake_at = at;
            self.timer = sleep_until(at);
        }
    }

    /// Whether a call that must not arrive late has no reply.
    pub(super) fn needs_reset(&self) -> bool {
        self.sent.len() > self.late_safe_call_count
    }

    pub(super) fn fail_unsent(&mut self, error: &Error) {
        self.unsent.drain(..).for_each(|mut request| request.complete(Err(error.clone().into())));
    }

    pub(super) fn fail_sent(&mut self, error: &Error) {
        self.group_commit.reset(error);
        self.sent
            .drain(..)
            .for_each(|mut request| request.complete(Err(error.clone().maybe_done().into())));
    }

    /// Fails every call, including those that are still in the channel.
    pub(super) fn close(mut self) {
        self.arriving.close();
        while let Ok(request) = self.arriving.try_recv() {
            self.unsent.extend(request);
        }
        self.fail_sent(&Error::closed());
        self.fail_unsent(&Error::closed());
    }

    /// Requeues the calls in flight, which the server has skipped. A skipped flush has no caller, so
    /// it is not written again.
    pub(super) fn resend(&mut self) {
        self.group_commit.skip_flush();
        while let Some(request) = self.sent.pop_back() {
            self.unsent.push_front(request);
        }
    }

    /// Writes as many calls as may be in flight, each as a transaction of its own.
    ///
    /// After a sync, a pooler may choose another session, where a call could overtake an earlier
    /// one. So behind a pooler the calls go out in batches with one sync, one batch at a time. A
    /// batch also waits only once for a session.
    pub(super) fn write(&mut self, output: &mut Output, info: &ConnectionInfo) {
        if info.pooled && !self.sent.is_empty() {
            return;
        }
        while self
            .unsent
            .front()
            .is_some_and(|next| self.sent.len() < next.in_flight_limit(self.limit, info.pooled))
            && let Some(mut request) = self.unsent.pop_front()
        {
            let Some(call) = request.call.as_ref().filter(|_| request.is_wanted()) else {
                request.complete(Ok(Reply { rows: Vec::new(), push: info.push }));
                continue;
            };
            request.commit = if call.is_durable && info.can_defer() {
                self.group_commit.add_durable(request.deadline)
            } else {
                Commit::Apart
            };
            self.write_call(request, output, info);
        }
        if let Some(deadline) = self.group_commit.take_flush(info.pooled) {
            let (flush, _) = QueuedCall::new(Some(Call::flush()), deadline);
            self.write_call(QueuedCall { commit: Commit::Flush, ..flush }, output, info);
        }
        if info.pooled && !self.sent.is_empty() {
            output.sync();
        }
    }

    fn write_call(&mut self, request: QueuedCall, output: &mut Output, info: &ConnectionInfo) {
        let Some(call) = &request.call else { return impossible!("an empty call is written") };
        if info.pooled {
            if !self.sent.is_empty() {
                transaction::commit_in_batch(output);
            }
            transaction::begin(output);
        }
        call.write(info, output);
        if request.commit == Commit::Deferred {
            Call::defer().write(info, output);
        }
        if !info.pooled {
            output.sync();
        }
        self.late_safe_call_count =
            if call.may_arrive_late { self.late_safe_call_count.saturating_add(1) } else { 0 };
        self.sent.push_back(request);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::token::Token;
    use crate::protocol::Claim;
    use crate::protocol::postgres::statements::CommandBuilder;
    use crate::protocol::postgres::tests::run;

    #[test]
    fn only_a_call_that_can_take_or_prolong_a_lock_needs_a_reset() {
        run(async {
            let commands = CommandBuilder { prefix: String::new() };
            let claims = [Arc::new(Claim::new("a".into(), Token::from_bits(1), 1000, "".into()))];
            for (call, needs_reset) in [
                (commands.acquire(&claims[0], true, false), true),
                (commands.extend(&claims, &[1], false), true),
                (commands.force_release("a"), true),
                (commands.release(&claims[0], 1), false),
                (commands.cancel(&claims[0]), false),
                (commands.inspect("a"), false),
            ] {
                let mut queue =
                    Queue::new(mpsc::unbounded_channel().1, Arc::default(), MAX_IN_FLIGHT);
                let _pending = [call, commands.inspect("b")].map(|call| {
                    let (request, pending) = QueuedCall::new(Some(call), Moment::NEVER);
                    queue.unsent.push_back(request);
                    pending
                });
                queue.write(&mut Output::default(), &ConnectionInfo::default());
                assert_eq!(queue.needs_reset(), needs_reset);
                queue.sent.pop_front();
                assert!(!queue.needs_reset());
            }
        });
    }

    #[test]
    fn a_renewal_is_written_at_once_behind_any_number_of_other_calls() {
        for limit in [MAX_IN_FLIGHT, MAX_ON_SPARE] {
            run(async move {
                let (sender, arriving) = mpsc::unbounded_channel();
                let mut queue = Queue::new(arriving, Arc::default(), limit);
                let (mut output, info) = (Output::default(), ConnectionInfo::default());
                let mut pending = Vec::new();
                for call in std::iter::repeat_n(Call::tidy(), 3000).chain([Call::record_ttl(1)]) {
                    let (request, outcome) = QueuedCall::new(Some(call), Moment::NEVER);
                    assert!(sender.send(Some(request)).is_ok());
                    pending.push(outcome);
                    while queue.next_event(Error::closed).await {}
                    queue.write(&mut output, &info);
                }
                assert_eq!(queue.sent.len(), limit + 1);
                assert!(String::from_utf8_lossy(&output.0).contains("fencelock.use"));
            });
        }
    }
}
