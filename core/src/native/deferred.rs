//! The work that follows from a change of the client, and runs once its mutex is released.

use std::sync::Arc;

use super::call::{CallSlot, Outcome};
use super::event_loop::LoopLane;
use super::lanes;
use super::lease::EndCallback;
use super::lease_set::LossCallback;
use super::session::Session;
use super::store::Execution;
use super::task;
use super::thread::ThreadLane;
use crate::base::error::{LossReason, Result};
use crate::base::log::run_logger;
use crate::base::log_record::LogRecord;
use crate::base::measurement::Measurement;
use crate::base::sync::Mutex;
use crate::process::background::log_panic;
use crate::process::event_loop::SharedLoop;
use crate::process::measuring;
use crate::protocol::{ConnectionId, Dial};

#[derive(Default)]
pub(super) struct Deferred {
    /// Most changes defer one piece of work, which needs no allocation here.
    first: Option<Work>,
    others: Vec<Work>,
    pub(super) wakes_task: bool,
    pub(super) errand: Option<Errand>,
}

/// The I/O that a thread performs for its own call.
pub(super) enum Errand {
    Lane(Box<ThreadLane>),
    Store(Execution),
}

pub(super) enum Work {
    /// Delivers an outcome. Without a slot it is dropped, which releases its lease.
    End(Option<Arc<CallSlot>>, Result<Outcome>),
    Spin(Arc<CallSlot>),
    Unblock(Arc<CallSlot>),
    Notify(Vec<(u64, EndCallback)>, Option<LossReason>),
    /// Reports the loss of the lease with this index in a set.
    NotifyLoss(LossCallback, u32, LossReason),
    /// Drops the callbacks of a set, which may own leases.
    Forget(Vec<(u64, LossCallback)>),
    Log(LogRecord),
    Report(Vec<Measurement>),
    /// Opens a lane for this event loop, or else for threads.
    OpenLane(ConnectionId, Box<Dial>, Option<Arc<SharedLoop>>),
    /// Performs the duties of a borrowed lane, none of which blocks.
    Serve(Box<ThreadLane>),
    CloseThreadLane(Box<ThreadLane>),
    ResetThreadLane(Box<ThreadLane>),
    Loop(Arc<LoopLane>, fn(&LoopLane)),
    Execute {
        execution: Execution,
        begins_here: bool,
    },
    Flush,
    CloseStore,
}

impl Deferred {
    pub(super) fn push(&mut self, work: Work) {
        match self.first {
            None => self.first = Some(work),
            Some(_) => self.others.push(work),
        }
    }

    pub(super) fn extend(&mut self, work: Option<Work>) {
        if let Some(work) = work {
            self.push(work);
        }
    }

    /// Moves the log records at the end of the work, which precede a call's end, to `logs`.
    pub(super) fn move_last_logs(&mut self, logs: &Mutex<Vec<LogRecord>>) {
        let is_log = |work: &mut Work| matches!(work, Work::Log(_));
        while self.first.is_some() {
            let last = if self.others.is_empty() {
                self.first.take_if(is_log)
            } else {
                self.others.pop_if(is_log)
            };
            let Some(Work::Log(record)) = last else { return };
            logs.lock().insert(0, record);
        }
    }

    /// Runs the work in order, and returns the errand. No mutex may be held, as a callback or a
    /// logger may use fencelock.
    #[inline]
    pub(super) fn run(&mut self, session: &Arc<Session>) -> Option<Errand> {
        if self.wakes_task {
            session.wake.notify_one();
        }
        if let Some(first) = self.first.take() {
            // One failing callback must not keep other callers from their outcomes.
            log_panic(|| first.run(session));
            if !self.others.is_empty() {
                self.others.drain(..).for_each(|work| log_panic(|| work.run(session)));
            }
        }
        self.errand.take()
    }
}

impl Work {
    fn run(self, session: &Arc<Session>) {
        match self {
            Self::End(Some(slot), outcome) => slot.outcome.fill(outcome),
            Self::End(None, outcome) => drop(outcome),
            Self::Spin(slot) => slot.outcome.wake_to_spin(),
            Self::Unblock(slot) => slot.outcome.unblock(),
            Self::Notify(callbacks, reason) => {
                for (_, callback) in callbacks {
                    callback(reason);
                }
            }
            Self::NotifyLoss(callback, index, reason) => callback(index, reason),
            Self::Forget(callbacks) => drop(callbacks),
            Self::Log(record) => run_logger(|| record.log()),
            Self::Report(measurements) => measuring::report(measurements),
            Self::OpenLane(connection, dial, event_loop) => {
                lanes::open(session, connection, *dial, event_loop);
            }
            Self::Serve(lane) => lane.finish(session),
            Self::CloseThreadLane(lane) => drop(lane),
            Self::ResetThreadLane(lane) => lane.reset_on_close(),
            Self::Loop(lane, act) => act(&lane),
            Self::Execute { execution, begins_here } => execution.spawn(session, begins_here),
            Self::Flush => task::flush(session),
            Self::CloseStore => session.store.iter().for_each(crate::embedded::Store::close),
        }
    }
}
