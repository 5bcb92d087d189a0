//! Calls that wait until a lock has another holder, as the followers of an election do. They poll
//! the backend. On Kubernetes it responds from a watch; other servers notify only a lock's waiters.

use std::sync::Arc;
use std::time::Duration;

use super::background_jobs::BackgroundJob;
use super::{Event, Machine, ReplyTo, Request, Response, why};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::ids::{CallId, JobId};
use crate::base::impossible::impossible;
use crate::base::log_record::LogRecord;

/// The pause between a response and the next inspection.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a failed inspection.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) struct Watch {
    pub(super) name: Arc<str>,
    /// The id of the holder that the caller knows; empty for a free lock.
    known: Option<Arc<str>>,
    /// The background job that sends the next inspection, unless one is in flight.
    job: Option<JobId>,
    /// Whether the last inspection failed, so that the outage is already logged.
    is_failing: bool,
}

impl Machine {
    /// Waits until the id of a lock's first holder differs from `known`, which is empty for a free
    /// lock. Without `known`, any state counts as a change. Retryable errors don't end the wait.
    ///
    /// The call ends with [`Event::Changed`] or [`Event::Failed`], or by [`give_up`](Self::give_up).
    pub(crate) fn watch(&mut self, call: CallId, name: &str, known: Option<&str>, now: Moment) {
        self.now = now;
        if let Err(error) = self.check_open() {
            return self.fail(call, error.at(name));
        }
        let known = known.map(Arc::from);
        self.watches.insert(call, Watch { name: name.into(), known, job: None, is_failing: false });
        self.send_watch_request(call);
    }

    pub(super) fn send_watch_request(&mut self, call: CallId) {
        let Some(watch) = self.watches.get_mut(&call) else {
            return impossible!("a watch's timer has outlived it");
        };
        watch.job = None;
        let name = watch.name.clone();
        // A caller that knows no holder yet wants the present one, which a watch may lag behind.
        let request = if watch.known.is_some() {
            Request::Follow { name }
        } else {
            Request::Inspect { name }
        };
        self.send_request(ReplyTo::Watch { call }, request, self.now + self.response_timeout);
    }

    pub(super) fn handle_watch_response(&mut self, call: CallId, response: Result<Response>) {
        // The caller may have given up before the response came.
        let Some(watch) = self.watches.get_mut(&call) else { return };
        let was_failing = std::mem::replace(&mut watch.is_failing, response.is_err());
        let pause = match response {
            Ok(Response::Inspection(seen)) => {
                let holder = seen.holders.first().map_or("", |holder| &holder.id);
                if watch.known.as_deref() != Some(holder) {
                    self.watches.remove(&call);
                    return self.events.push_back(Event::Changed { call, inspection: seen.into() });
                }
                POLL_INTERVAL
            }
            Err(error) if error.is_retryable() => {
                if !was_failing {
                    let text = format!("the leader is unknown until the server responds: {error}");
                    let warning = LogRecord::warning(text).of(&watch.name);
                    let warning = self.warnings.limit("unknown leaders", warning, self.now);
                    self.log_records.extend(warning);
                }
                RETRY_DELAY
            }
            response => {
                let error = why(response).at(&watch.name);
                self.watches.remove(&call);
                return self.fail(call, error);
            }
        };
        watch.job =
            Some(self.background_jobs.add(BackgroundJob::PollWatch(call), self.now + pause));
    }

    /// Ends a watch without an event, and returns its lock's name.
    pub(super) fn remove_watch(&mut self, call: CallId) -> Option<Arc<str>> {
        let Watch { name, job, .. } = self.watches.remove(&call)?;
        if let Some(job) = job {
            self.background_jobs.remove(job);
        }
        Some(name)
    }

    /// Fails all watches with `Closed`.
    pub(super) fn fail_watches(&mut self) {
        for call in self.watches.keys().copied().collect::<Vec<_>>() {
            if let Some(name) = self.remove_watch(call) {
                self.fail(call, Error::closed().at(&name));
            }
        }
    }
}
