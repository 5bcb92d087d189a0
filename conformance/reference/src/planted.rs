//! Bugs that the model checker and the simulator plant in the client's logic, one at a time, to
//! show that they would find them.
//!
//! The core has none of their code. `scripts/test/planted_bugs.py` applies the mutations of
//! `conformance/planted_bugs.toml` to a copy of the tree, in which this file is a module of the
//! core. Each mutation takes effect only while its bug is planted, so one build serves all bugs.

use std::cell::Cell;
use std::io::Write;

/// Whether this is the copy of the tree that has the bugs' code.
pub const HAS_MUTATIONS: bool = false;

/// A bug that can be planted in the client's logic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PlantedBug {
    /// On `ZooKeeper`, an attempt that has waited for a withdrawal of its claim creates a node that
    /// no later withdrawal finds.
    AttemptAfterWithdrawal,
    /// A lock with a fixed expiry stores its attempt's token, which delayed requests also carry.
    AttemptTokenStored,
    /// Polls and attempts leave a backlog only if no more urgent request waits.
    AttemptsStarve,
    /// A waiter leaves a backlog while earlier ones are still in flight on a lane.
    BacklogOvertakesLane,
    /// A waiter's request loses its place in a backlog after the response timeout.
    BacklogTimesOut,
    /// A connection with a late request counts as silent, although replies arrive on it.
    BusyServerSilent,
    /// An abandoned attempt is cancelled on another connection, so the cancel can overtake it.
    CancelElsewhere,
    /// A single attempt ignores that it has overtaken a cancel by its own client.
    CancelOvertaken,
    /// A cancelled attempt stays in its backlog, so it is sent after its cancel.
    CancelOvertakesBacklog,
    /// Cancels wait in a backlog behind new attempts.
    CancelsLast,
    /// A lease that a message reports is valid for a TTL from the message's arrival, not from the
    /// request.
    DeadlineFromMessage,
    /// A lease is valid for a TTL from the reply, not from the request.
    DeadlineFromReply,
    /// A periodic job is due a period after the start of its last run, even if that was early.
    DueTimeFromStart,
    /// An acquire returns a lease that ended before its caller resumed.
    EndedLeaseAccepted,
    /// A fencing token is taken from a source other than the grant.
    FenceFromElsewhere,
    /// A lease is forgotten when its release begins, not when the release completes.
    ForgottenEarly,
    /// A client that lets a lock linger relies on fences from before its connection broke.
    FencesAcrossConnections,
    /// A close's grace period ends once no lease is held, although a release is still failing.
    GraceEndsEarly,
    /// A waiter accepts a grant that a message reports in a recovery pause.
    GrantInPause,
    /// The client does not notice that a lease has expired.
    KeeperAsleep,
    /// A client keeps a lingering lock although another client is waiting for it.
    KeptFromOthers,
    /// A release is sent on an idle lane without a check that the lane is still open.
    LaneNotChecked,
    /// A lane is used although it has reached another server than the shared connection.
    LaneOnOtherServer,
    /// A waiter takes a lane while earlier ones from a backlog are still in flight.
    LaneOvertakesBacklog,
    /// A new holder of a shared lock does not have the server admit the next waiters.
    NotAdmitted,
    /// A lease is not confirmed after a possible failover.
    NotConfirmed,
    /// A wait loop is not woken.
    NotWoken,
    /// A waiter for a lock with a fixed expiry is granted the full expiry, with no offer to claim.
    OfferNotClaimed,
    /// The newest attempt always leaves a backlog first.
    NewestFirst,
    /// A window at most doubles in a round trip.
    NoFastStart,
    /// Renewals stay behind a burst on the shared connection to a Redis.
    NoSpare,
    /// The oldest attempt always leaves a backlog first.
    OldestFirst,
    /// A connection counts as open although its self-test was refused with `LOADING`.
    OpenedDespiteLoading,
    /// A release is retried only until the lease's known end, which a renewal may have moved.
    ReleaseGivenUp,
    /// Recent releases are not repeated after a fail-over.
    ReleaseNotRepeated,
    /// A single attempt ignores that it has overtaken a release by its own client.
    ReleaseOvertaken,
    /// Releases wait in a backlog behind new attempts.
    ReleasesLast,
    /// Renewals wait in a backlog behind all other requests.
    RenewalsLast,
    /// Renewals leave a backlog in the order of their arrival, and not of their expiry.
    RenewalsUnsorted,
    /// A connection that is given up closes normally, so the kernel still delivers its requests.
    ResetOmitted,
    /// While one node of a cluster is silent, the requests to all nodes wait for a new slot map.
    SilentNodeBlocksAll,
    /// `is_held` uses the time of the client's last event, and not the present.
    StaleClock,
    /// A wait continues with its old token although the server has removed that token from the queue.
    TokenReused,
    /// A silent connection is closed, and its waiters are cancelled, before they have joined again.
    /// So a server that was only stalled passes them over.
    UnsubscribedInStall,
    /// A poll leaves a backlog although its waiters have given up.
    UnwantedRequestSent,
    /// The records of released locks expire after two minutes, although no watermark is kept.
    WatermarkOmitted,
    /// All nodes of a cluster share one window.
    WindowSharedByNodes,
    /// Every request is sent at once.
    WindowUnlimited,
    /// A grant message that overtakes an attempt's response gives a lease. Nobody waits for the
    /// attempt then, so it is withdrawn, which frees the lock under its holder.
    WithdrawnAttemptLeased,
}

impl PlantedBug {
    /// Tells `scripts/test/planted_bugs.py` that a test has found this bug.
    pub fn report_found(self) {
        // Unlike `println!`, this bypasses the test harness, which hides a passing test's output.
        let _ = writeln!(std::io::stdout(), "found the planted bug {self:?}");
    }
}

std::thread_local! {
    static PLANTED: Cell<Option<PlantedBug>> = const { Cell::new(None) };
}

/// Whether this bug is planted on this thread.
pub fn is_planted(bug: PlantedBug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Calls `run` with this bug planted on this thread, or with none.
///
/// # Panics
///
/// If a bug is given and this build lacks the mutations, as the bug would have no effect.
pub fn with_planted_bug<T>(bug: Option<PlantedBug>, run: impl FnOnce() -> T) -> T {
    struct Restore(Option<PlantedBug>);
    impl Drop for Restore {
        fn drop(&mut self) {
            PLANTED.set(self.0);
        }
    }
    assert!(bug.is_none() || HAS_MUTATIONS, "to plant a bug, use scripts/test/planted_bugs.py");
    let _restore = Restore(PLANTED.replace(bug));
    run()
}
