//! Looks up who holds a lock when an acquire times out, so that its error can name the holder.
//!
//! The lookup follows the waiter's cancel at once, and shares its time limit. Callers that time out
//! together share one request.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::attempts::Caller;
use super::background_jobs::BackgroundJob;
use super::pending_acquires::{AcquireStage, PendingAcquire};
use super::{Machine, ReplyTo, Request, Response};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::impossible::impossible;
use crate::base::log::log;
use crate::decisions::timeouts::name_holder;
use crate::decisions::waiter::CANCEL_TIMEOUT;
use crate::protocol::{Holder, Inspection};

/// The callers that want the result of each lookup in flight, by the lock's name.
pub(super) type HolderLookups = BTreeMap<Arc<str>, Vec<Caller>>;

/// What an acquire knows about the holder of its lock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum HolderLookup {
    NotSent,
    /// The acquire's error waits for the response until this moment.
    InFlight(Moment),
    Failed,
    Found(Arc<Inspection>),
}

impl HolderLookup {
    /// Whether the lookup has shown a lock that nobody holds or waits for.
    pub(super) fn has_found_none(&self) -> bool {
        matches!(self, Self::Found(seen) if seen.holders.is_empty() && seen.waiters == 0)
    }
}

impl PendingAcquire {
    /// Whether a taken lock ends this acquire with an error that the program sees. A drop-in's
    /// single attempt and a periodic job only report that they did not get the lock.
    fn reports_holder(&self) -> bool {
        let options = &self.lock.options;
        let is_try = self.is_try || options.tries_first() && !self.wait_limit.waits();
        !is_try && options.every.is_none() && options.adopt.is_none()
    }

    /// Removes the grant that this acquire got after its timeout, and that its cancel undoes.
    fn without_own_grant(&self, seen: &Arc<Inspection>) -> Arc<Inspection> {
        let own = self.cancelled_token.map(|token| token.holder_id());
        let is_other = |holder: &&Holder| Some(&holder.id) != own.as_ref();
        if seen.holders.iter().all(|holder| is_other(&holder)) {
            return seen.clone();
        }
        let others = seen.holders.iter().filter(is_other).cloned().collect();
        let rest = Inspection::new(seen.name.clone(), others, seen.waiters);
        Arc::new(Inspection { is_rebuilt: seen.is_rebuilt, ..rest })
    }

    /// Adds the current lock's name to an error, and to a timeout also its holder.
    pub(super) fn describe(&self, error: Error) -> Error {
        let lock = self.current_lock();
        match &self.holder_lookup {
            HolderLookup::Found(seen)
                if error.kind() == ErrorKind::AcquireTimeout && *seen.name == *lock.name =>
            {
                let error = name_holder(error, &self.without_own_grant(seen)).at(&lock.name);
                // A drop-in reports a timeout in its library's words, or only returns false.
                if seen.is_rebuilt && lock.options.is_drop_in() {
                    log!(warn, "{error}");
                }
                error
            }
            _ => error.at(&lock.name),
        }
    }
}

impl Machine {
    /// Asks for the holder of a caller's current lock, unless that was done before.
    pub(super) fn look_up_holder(&mut self, caller: Caller) {
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else {
            return impossible!("a holder is looked up for an acquire that has ended");
        };
        if acquire.holder_lookup != HolderLookup::NotSent || !acquire.reports_holder() {
            return;
        }
        acquire.holder_lookup = HolderLookup::InFlight(self.now + CANCEL_TIMEOUT);
        let name = acquire.current_lock().name.clone();
        let callers = self.holder_lookups.entry(name.clone()).or_default();
        callers.push(caller);
        if callers.len() == 1 {
            // The request gets the usual time, as a timeout can cost its connection.
            let (request, deadline) =
                (Request::Inspect { name: name.clone() }, self.now + self.response_timeout);
            self.send_request(ReplyTo::HolderLookup { name }, request, deadline);
        }
    }

    /// Ends an acquire whose lock is taken, once the holder is known. `timeout` is the error of its
    /// wait, if it has waited.
    pub(super) fn finish_with_holder(&mut self, caller: Caller, timeout: Option<Error>) {
        self.look_up_holder(caller);
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else {
            return impossible!("an acquire ends twice");
        };
        match acquire.holder_lookup {
            HolderLookup::InFlight(until) if self.now < until => {
                let timer = self.background_jobs.add(BackgroundJob::EndHolderLookup(caller), until);
                (acquire.stage, acquire.error) = (AcquireStage::NamingHolder(timer), timeout);
                self.release_earlier_locks(caller);
            }
            _ => self.finish_acquire(caller, timeout.map_or(Ok(None), Err)),
        }
    }

    pub(super) fn handle_holder_response(&mut self, name: &str, response: Result<Response>) {
        let lookup = match response {
            Ok(Response::Inspection(seen)) => HolderLookup::Found(seen.into()),
            _ => HolderLookup::Failed,
        };
        for caller in self.holder_lookups.remove(name).unwrap_or_default() {
            if let Some(acquire) = self.pending_acquires.get_mut(&caller)
                && matches!(acquire.holder_lookup, HolderLookup::InFlight(_))
            {
                acquire.holder_lookup = lookup.clone();
                self.end_holder_lookup(caller);
            }
        }
    }

    /// Ends an acquire if it only waits for its lookup.
    pub(super) fn end_holder_lookup(&mut self, caller: Caller) {
        let Some(acquire) = self.pending_acquires.get_mut(&caller) else {
            return impossible!("a lookup's timer has outlived its acquire");
        };
        // The lookup's response may come before that of the waiter's cancel.
        let AcquireStage::NamingHolder(timer) = acquire.stage else { return };
        let timeout = acquire.error.take();
        self.background_jobs.remove(timer);
        self.finish_acquire(caller, timeout.map_or(Ok(None), Err));
    }
}

#[cfg(test)]
mod tests;
