//! What a client asks of its host, and what it reports.

use std::time::Duration;

use super::lanes::LaneOutput;
use super::send::Sender;
use super::{Client, HeldLocks};
use crate::base::clock::Moment;
use crate::base::error::{LossReason, Result};
use crate::base::ids::{CallId, LeaseId, SetId};
use crate::base::log_record::LogRecord;
use crate::decisions::machine::Event;
use crate::protocol::{ConnectionId, Dial, Inspection, Request, RequestId, Response};

/// How a call has ended, if not with an error. `L` stands for a lease.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(crate) enum Outcome<L = LeaseId> {
    Lease(L),
    /// The lock is taken, and the call does not wait.
    Busy,
    /// A call without a result has succeeded.
    Done,
    /// How long the lock of a call by token is held, from the start of the call; `Duration::MAX` is
    /// without end, and zero follows a release. `None` if the call found no such holder.
    Held(Option<Duration>),
    /// The result of a call on several locks by their tokens.
    HeldLocks(HeldLocks),
    Inspection(Box<Inspection>),
    /// The locks of a listing.
    Inspections(Box<[Inspection]>),
    /// The response to a [query](super::Command::Query).
    Response(Box<Response>),
}

/// An outcome that the host must report, or an action that it must perform.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(crate) enum Output {
    Ended(CallId, Result<Outcome>),
    /// A call will get its lease within microseconds, so spinning is faster than sleeping.
    Soon(CallId),
    /// The [thread](super::Route::Thread) of this call may stop blocking, as the call has no request of
    /// its own any more. Unless the call has just ended, it continues in the background.
    Continues(CallId),
    /// A lease was lost for this reason, or its holder has ended it.
    LeaseEnded(LeaseId, Option<LossReason>),
    /// The lease with this index in a set was lost.
    MemberLost(SetId, u32, LossReason),
    /// The release of a set, or of its last held lease, has begun. Its outcome reports any further
    /// loss.
    SetEnded(SetId),
    Log(LogRecord),
    Lane(ConnectionId, LaneOutput),
    /// Run this request on the file store, and pass its response to [`Client::handle_executed`].
    Execute {
        id: RequestId,
        request: Request,
        deadline: Moment,
        sender: Sender,
    },
    /// Write the queued requests now, as the process may end before the next poll.
    Flush,
    /// The shutdown is complete. The calls of `close` end next.
    Closed,
}

/// What the host must do with a shared connection; see [`crate::protocol::Event`].
#[derive(Debug)]
pub(crate) enum ConnectionEvent {
    Connect(ConnectionId, Dial),
    StartTls(ConnectionId, String),
    IdentifyPeer(ConnectionId),
    Close(ConnectionId),
    Reset(ConnectionId),
    /// Have the end of the process reset this connection, if the host can. A `Reset` follows.
    #[cfg_attr(target_family = "wasm", expect(dead_code, reason = "only a native host can"))]
    ResetOnClose(ConnectionId),
}

impl Client {
    /// Takes the next output.
    pub(crate) fn poll_output(&mut self) -> Option<Output> {
        if let Some(output) = self.outputs.pop_front() {
            return Some(output);
        }
        let Some(event) = self.machine.poll_event() else {
            let log = || self.machine.poll_log_record().map(Output::Log);
            return self.continuing.pop().map(Output::Continues).or_else(log);
        };
        let (call, outcome) = match event {
            Event::Acquired { call, lease } => (call, Ok(Outcome::Lease(lease))),
            Event::Busy { call } => (call, Ok(Outcome::Busy)),
            Event::Done { call } => (call, Ok(Outcome::Done)),
            Event::Held { call, valid } => (call, Ok(Outcome::Held(valid))),
            Event::HeldLocks { call, held } => (call, Ok(Outcome::HeldLocks(held))),
            Event::Changed { call, inspection } => (call, Ok(Outcome::Inspection(inspection))),
            Event::Failed { call, error } => (call, Err(error)),
            Event::Lost { lease, reason } => return Some(Output::LeaseEnded(lease, Some(reason))),
            Event::MemberLost { set, index, reason } => {
                return Some(Output::MemberLost(set, index, reason));
            }
            Event::Soon { call } => return Some(Output::Soon(call)),
        };
        if !self.queue_logs() {
            return Some(Output::Ended(call, outcome));
        }
        self.outputs.push_back(Output::Ended(call, outcome));
        self.outputs.pop_front()
    }

    /// Ends a call that the machine does not know.
    pub(super) fn end_call(&mut self, call: CallId, outcome: Result<Outcome>) {
        self.queue_logs();
        self.outputs.push_back(Output::Ended(call, outcome));
    }

    /// Queues the log records, and returns whether there were any. They precede a call's end, as the
    /// program may exit right after it. They don't precede a loss, as a logger may block.
    fn queue_logs(&mut self) -> bool {
        while let Some(record) = self.machine.poll_log_record() {
            self.outputs.push_back(Output::Log(record));
        }
        !self.outputs.is_empty()
    }
}
