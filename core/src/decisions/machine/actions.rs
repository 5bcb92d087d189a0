//! The actions that a machine gives its host, and the routing of responses back to the machine.

use std::sync::Arc;
use std::time::Duration;

use super::attempts::Caller;
use super::jobs::MarkerStage;
use super::leases::Lapse;
use super::token_calls::TokenCallId;
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason};
use crate::base::ids::{CallId, JobId, LeaseId, LingerId, ServerId};
use crate::decisions::wait_table::WaitTask;
use crate::protocol::{Claim, Scope, ServerStatus};
pub(crate) use crate::protocol::{Request, Response, release_outcome, why};

/// An action that the host must perform for the machine.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) enum Action {
    /// Send a request. Pass its result to
    /// [`Machine::handle_response`](super::Machine::handle_response), at the latest shortly after
    /// the deadline.
    Request {
        /// The request's id, which is even.
        request_id: u64,
        reply_to: ReplyTo,
        request: Request,
        deadline: Moment,
    },
    /// Cancel this attempt, on its own connection. The result of the cancel goes to `reply_to`.
    Cancel { request_id: u64, reply_to: ReplyTo },
    /// Send the releases that wait behind earlier calls, as the grace period of a close has ended.
    SendReleases,
    /// Close every connection, then call
    /// [`Machine::handle_shutdown`](super::Machine::handle_shutdown).
    Shutdown { until: Moment },
}

/// Identifies the part of the machine that handles a request's response.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) enum ReplyTo {
    /// A caller's attempt at a lock.
    Attempt { caller: Caller, claim: Arc<Claim> },
    /// The cancel of an attempt whose caller gave up.
    Cancel { claim: Arc<Claim>, request_id: u64, may_be_queued: bool },
    /// A wait loop's request to join a lock's queue, or to poll its waiters.
    Wait { name: Arc<str>, task: WaitTask },
    /// The replication of a new lease.
    Replicate { caller: Caller, lease: LeaseId },
    /// The lookup or removal of the done marker for the job under this lease.
    DoneMarker { caller: Caller, stage: MarkerStage },
    /// A request for a new range of fencing tokens for a lingering lock.
    FenceRefresh { lock: LingerId, lease: LeaseId, sent: Moment },
    /// A batch of renewals, which must reach `wanted` replicas.
    Renew { wanted: u32 },
    /// A batch of done markers that the server is to confirm or restore.
    KeptMarkers,
    /// A release that the holder waits for.
    Release { lease: LeaseId },
    /// The last renewal of a lease that is left to lapse. `call` waits for the outcome, if set.
    Keep { call: Option<CallId>, claim: Arc<Claim>, lapse: Lapse, deadline: Moment },
    /// A request that leaves a lock taken until it expires. `failure` is that of the last renewal,
    /// and `release`, which may be kept for its time, is withdrawn if either request fails.
    LetLapse {
        call: Option<CallId>,
        failure: Option<Error>,
        release: Option<(Arc<Claim>, Duration)>,
    },
    /// An inspection for a call that waits for another holder.
    Watch { call: CallId },
    /// An inspection for the acquires of this lock that have timed out.
    HolderLookup { name: Arc<str> },
    /// An inspection by which a drop-in's waiter tells a long hold from a busy lock (`pacing.rs`).
    Contention { caller: Caller },
    /// The release of the holder that an acquire replaces.
    Replace { caller: Caller },
    /// A request of a call that identifies its lock by an owner token, without a lease.
    Token(TokenCallId),
    /// A request of a background job.
    BackgroundJob(JobId),
    /// A request about several locks, with the receiver of each lock's result (`parts.rs`).
    Part(Arc<[Self]>),
}

impl ReplyTo {
    /// The receiver of the result for the request's first lock.
    pub(crate) fn first(&self) -> &Self {
        if let Self::Part(members) = self { members.first().unwrap_or(self) } else { self }
    }

    /// The receivers of the results for all of the request's locks. They can belong to several calls.
    pub(crate) fn members(&self) -> &[Self] {
        if let Self::Part(members) = self { members } else { std::slice::from_ref(self) }
    }
}

/// The information about the servers that a machine needs from its host.
pub(crate) trait Servers {
    /// Whether a lock is within a signal's scope.
    fn is_in(&self, lock: &str, scope: &Scope) -> bool;

    /// The number of a lock's server.
    fn number_of(&self, lock: &str) -> ServerId;

    /// Why the server now refuses a lease that it last confirmed at `confirmed`.
    fn loss_reason_of(&self, lock: &str, confirmed: Moment) -> LossReason;

    /// The [`ServerStatus::pause_ends`] of a lock's server.
    fn pause_end_of(&self, lock: &str) -> Option<Moment>;
}

impl<F: Fn(&str) -> ServerStatus> Servers for F {
    fn is_in(&self, lock: &str, scope: &Scope) -> bool {
        match scope {
            Scope::Lock(name) => lock == name,
            Scope::Server(server) => self(lock).number == *server,
            Scope::All => true,
        }
    }

    fn number_of(&self, lock: &str) -> ServerId {
        self(lock).number
    }

    fn loss_reason_of(&self, lock: &str, confirmed: Moment) -> LossReason {
        self(lock).loss_reason_of(confirmed)
    }

    fn pause_end_of(&self, lock: &str) -> Option<Moment> {
        self(lock).pause_ends
    }
}
