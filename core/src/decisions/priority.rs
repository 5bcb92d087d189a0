//! How urgent a request is. The machine assigns a priority, and flow control acts on it.

/// The order in which requests leave a backlog, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    Renewal,
    /// Any other request for a lock that is held, such as a drop-in's `extend`.
    Holding,
    Release,
    Cancel,
    /// A request that keeps a waiter's place, or a watch, up to date. Also a step of a listing.
    Poll,
    /// The first request of a call.
    Attempt,
}

impl Priority {
    pub(crate) const ALL: [Self; 6] =
        [Self::Renewal, Self::Holding, Self::Release, Self::Cancel, Self::Poll, Self::Attempt];
}
