//! Bugs that the model checker plants in the client's logic, one at a time, to show that it would
//! find them. They exist with the feature `model` only: otherwise [`is_active`] is always false,
//! and the compiler removes them.

/// A bug that can be planted in the client's logic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PlantedBug {
    /// A lock with a fixed expiry stores the token of its attempt, which late requests also have.
    AttemptTokenStored,
    /// An attempt that is given up is withdrawn on another connection, and not behind itself.
    CancelElsewhere,
    /// A lease that a message reports is valid for a TTL from the message's arrival, not from the
    /// request.
    DeadlineFromMessage,
    /// A lease is valid for a TTL from the reply, not from the request.
    DeadlineFromReply,
    /// An acquire returns a lease that ended before its caller resumed.
    EndedLeaseAccepted,
    /// A fence is read from somewhere else than the grant.
    FenceFromElsewhere,
    /// A lease is forgotten when its release begins, not when it is over.
    ForgottenEarly,
    /// A client that lets a lock linger relies on fences from before its connection broke.
    FencesAcrossConnections,
    /// The client does not notice that a lease lapses.
    KeeperAsleep,
    /// A client keeps a lock that lingers although another client waits for it.
    KeptFromOthers,
    /// A new holder of a shared lock does not have the server admit the next waiters.
    NotAdmitted,
    /// A lease is not confirmed when its server may be another one.
    NotConfirmed,
    /// A wait loop is not woken.
    NotWoken,
    /// A waiter for a lock with a fixed expiry is granted all of it, and claims nothing.
    OfferNotClaimed,
    /// A single attempt takes no notice of a release of its own client that it has overtaken.
    ReleaseOvertaken,
    /// A wait goes on under its old token although the server has removed that one from the queue.
    TokenReused,
}

#[cfg(feature = "model")]
std::thread_local! {
    static PLANTED: std::cell::Cell<Option<PlantedBug>> = const { std::cell::Cell::new(None) };
}

/// Whether this bug is planted on this thread.
#[cfg(feature = "model")]
pub(crate) fn is_active(bug: PlantedBug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Whether this bug is planted on this thread.
#[cfg(not(feature = "model"))]
pub(crate) const fn is_active(_: PlantedBug) -> bool {
    false
}

/// Calls `run` with this bug planted on this thread, or with none.
#[cfg(feature = "model")]
pub fn with_planted_bug<T>(bug: Option<PlantedBug>, run: impl FnOnce() -> T) -> T {
    struct Restore(Option<PlantedBug>);
    impl Drop for Restore {
        fn drop(&mut self) {
            PLANTED.set(self.0);
        }
    }
    let _restore = Restore(PLANTED.replace(bug));
    run()
}

#[cfg(all(test, feature = "model"))]
mod tests {
    use super::*;

    #[test]
    fn a_bug_ends_with_what_was_run_with_it() {
        assert!(!is_active(PlantedBug::TokenReused));
        with_planted_bug(Some(PlantedBug::TokenReused), || {
            assert!(
                is_active(PlantedBug::TokenReused) && !is_active(PlantedBug::DeadlineFromReply)
            );
            with_planted_bug(None, || assert!(!is_active(PlantedBug::TokenReused)));
            assert!(is_active(PlantedBug::TokenReused));
        });
        assert!(!is_active(PlantedBug::TokenReused));
    }
}
