//! Supports a host whose thread the program can block, such as an event loop.

use std::time::Duration;

use super::{Client, Requester};
use crate::base::clock::Moment;
use crate::base::error::{ErrorKind, Result};
use crate::decisions::machine::{Request, Response};

/// The longest time for which a late host reads before timeouts are judged.
const MAX_CATCH_UP: Duration = Duration::from_millis(100);
/// Limits the retries, so that a call to a dead server ends in a program that blocks all the time.
const MAX_RETRIES: u8 = 3;

/// The time that a late host gets to read what has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct CatchUp {
    /// `wake` does nothing before this moment.
    pub(super) until: Moment,
    /// Whether a `wake` was put off. The next one is not, or a busy program could put them all off.
    pub(super) has_deferred: bool,
}

impl CatchUp {
    pub(super) const NONE: Self = Self { until: Moment::PAST, has_deferred: false };
}

/// The retries of a request that changes nothing at the server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Retries {
    used: u8,
    /// Whether the host was blocked since the request was sent, so that a failure says nothing about the server.
    was_blocked: bool,
}

impl Client {
    /// When another thread has to [take the client over](Self::take_over), unless its own thread runs it before;
    /// [`Moment::NEVER`] without renewed leases and waiters. It takes constant time, and may be too early.
    pub fn estimate_takeover(&self) -> Moment {
        self.machine.urgency().takeover_at(self.wake_at())
    }

    /// The exact value of [`estimate_takeover`](Self::estimate_takeover), by a scan of all leases and waiters. Later
    /// estimates begin from it.
    pub fn takeover_at(&mut self) -> Moment {
        self.machine.refresh_urgency();
        self.estimate_takeover()
    }

    /// Another thread runs the client from now on. Report the old connections as [broken](Self::broken) next.
    pub fn take_over(&mut self) {
        self.note_block();
        self.catch_up = CatchUp::NONE;
    }

    /// The host has missed [`wake_at`](Self::wake_at), as its thread was blocked. Timeouts are put off for a moment, in which
    /// it reads the responses that have arrived meanwhile.
    pub fn catch_up(&mut self, now: Moment) {
        self.note_block();
        if !self.catch_up.has_deferred && !self.settings.is_in_process {
            let longest = MAX_CATCH_UP.min(self.machine.urgency().tolerance());
            self.catch_up.until = now + now.since(self.due_at()).min(longest);
        }
    }

    fn note_block(&mut self) {
        for requester in self.pending.values_mut() {
            if let Requester::Connect { retries, .. } | Requester::Inspect { retries, .. } =
                requester
            {
                retries.was_blocked = true;
            }
        }
    }

    /// Queues a request again if a block of the host may have made it fail; returns whether it did.
    pub(super) fn retry(&mut self, requester: &Requester, response: &Result<Response>) -> bool {
        if !response.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable) {
            return false;
        }
        let mut requester = requester.clone();
        let (retries, request, timeout) = match &mut requester {
            Requester::Connect { retries, .. } => {
                (retries, Request::Connect, self.settings.connect_timeout)
            }
            Requester::Inspect { retries, name, .. } => {
                let request = Request::Inspect { name: name.as_str().into() };
                (retries, request, self.settings.response_timeout)
            }
            // A second release by force could end the lease of the next holder.
            Requester::ForceRelease { .. } | Requester::Machine(..) => return false,
        };
        if !retries.was_blocked || retries.used == MAX_RETRIES || self.machine.check_open().is_err()
        {
            return false;
        }
        *retries = Retries { used: retries.used + 1, was_blocked: false };
        self.due_retries.push((requester, request, timeout));
        true
    }
}
