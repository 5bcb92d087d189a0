//! Passes each response to [`Outages`](crate::decisions::outages::Outages), and logs its lines.

use std::sync::Arc;

use super::jobs::MarkerStage;
use super::pending_acquires::AcquireStage;
use super::{Machine, ReplyTo, Response, Servers};
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::decisions::outages::Contact;
use crate::decisions::wait_table::WaitTask;

impl Machine {
    /// Notes the response to a request about `lock` that the host has sent by itself.
    pub(crate) fn note_host_response(
        &mut self,
        lock: &str,
        response: &Result<Response>,
        servers: &dyn Servers,
        now: Moment,
    ) {
        let line = Contact::of(response, false).and_then(|contact| {
            self.outages.note(lock, &contact, |lock| servers.number_of(lock), now)
        });
        self.log_records.extend(line);
    }

    /// Notes the response to one of the machine's requests.
    pub(super) fn note_response(
        &mut self,
        reply_to: &ReplyTo,
        response: &Result<Response>,
        servers: &dyn Servers,
    ) {
        let is_acquire = matches!(
            reply_to,
            ReplyTo::Attempt { .. } | ReplyTo::Wait { task: WaitTask::Join { .. }, .. }
        );
        if let Some(mut contact) = Contact::of(response, is_acquire)
            && !self.outages.ignores(&contact)
            && let Some(lock) = self.lock_of(reply_to, response)
        {
            // A periodic job does not retry its first request, so no second failure follows soon.
            if let ReplyTo::DoneMarker { caller, .. } = reply_to
                && let Some(acquire) = self.pending_acquires.get(caller)
                && acquire.stage == AcquireStage::Marker(MarkerStage::BeforeAttempt)
            {
                contact.sent = Some(acquire.since);
            }
            let server_of = |lock: &str| servers.number_of(lock);
            self.log_records.extend(self.outages.note(&lock, &contact, server_of, self.now));
        }
    }

    /// The lock that a response is about; `None` for a request that only follows another one.
    fn lock_of(&self, reply_to: &ReplyTo, response: &Result<Response>) -> Option<Arc<str>> {
        // A call or a lease may have ended before its response came, and then names no lock.
        match (reply_to, response) {
            (_, Ok(Response::Extended(each))) => Some(each.first()?.0.name.clone()),
            (_, Ok(Response::Replicated(each))) => Some(each.first()?.0.name.clone()),
            (ReplyTo::Attempt { claim, .. }, _) => Some(claim.name.clone()),
            (ReplyTo::DoneMarker { caller, .. }, _) => {
                Some(self.pending_acquires.get(caller)?.current_lock().marker_name())
            }
            (ReplyTo::Wait { name, .. }, _) => Some(name.clone()),
            (ReplyTo::Release { lease } | ReplyTo::FenceRefresh { lease, .. }, _) => {
                self.leases.name(*lease)
            }
            (ReplyTo::Watch { call }, _) => Some(self.watches.get(call)?.name.clone()),
            (ReplyTo::Token(id), _) => Some(self.token_calls.get(id)?.name.clone()),
            (ReplyTo::BackgroundJob(job), _) => self.background_jobs.released_lock(*job).cloned(),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;
