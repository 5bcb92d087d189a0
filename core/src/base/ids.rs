//! The ids that the layers pass to each other. Each has its own type, so that none is taken for
//! another. Hosts see their numbers.

macro_rules! ids {
    ($($(#[$doc:meta])* $visibility:vis $name:ident,)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        $visibility struct $name(pub(crate) u32);

        impl Id for $name {
            fn from_number(number: u32) -> Self {
                Self(number)
            }

            fn number(self) -> u32 {
                self.0
            }
        }
    )*};
}

ids! {
    /// A call of the program. The host chooses the id.
    pub(crate) CallId,
    /// A lease of one client.
    pub(crate) LeaseId,
    /// Several leases of one client that are checked and released as one.
    pub(crate) SetId,
    /// A background job of the machine.
    pub(crate) JobId,
    /// A lock that lingers in a client.
    pub(crate) LingerId,
    /// The loop that serves one lock's waiters.
    pub(crate) WaitLoopId,
    /// A connection, shared or a lane. The protocol chooses the id, and never reuses it.
    pub(crate) ConnectionId,
    /// A server of one client.
    pub ServerId,
    /// The lanes to one server. The group ends with the shared connection to that server.
    pub(crate) LaneGroup,
    /// The connection that is notified of a claim's grant.
    pub ListenerId,
    /// An event loop of this process.
    pub(crate) LoopId,
}

/// What all ids can do.
pub(crate) trait Id: Copy {
    fn from_number(number: u32) -> Self;

    fn number(self) -> u32;

    /// Advances a counter, and returns its new id.
    fn advance(&mut self) -> Self {
        *self = Self::from_number(self.number().wrapping_add(1));
        *self
    }

    /// The id as the key of a timer. All timers have one type, which keeps WebAssembly's module small.
    fn key(self) -> u64 {
        self.number().into()
    }

    /// The id in the lower half of a timer's key.
    fn from_key(key: u64) -> Self {
        Self::from_number(u32::try_from(key & u64::from(u32::MAX)).unwrap_or(0))
    }
}

/// A plain index, for a table of [`Names`](super::numbered::Names).
impl Id for u32 {
    fn from_number(number: u32) -> Self {
        number
    }

    fn number(self) -> u32 {
        self
    }
}

impl LeaseId {
    /// Stands for no lease.
    pub(crate) const NONE: Self = Self(0);
}

impl ConnectionId {
    /// Stands for no connection.
    pub(crate) const NONE: Self = Self(0);
}

impl ServerId {
    /// The only server, outside a cluster. In a cluster, it stands for an unknown one.
    pub(crate) const ONLY: Self = Self(0);
}

/// A lane's listener has the number of its connection.
impl From<ConnectionId> for ListenerId {
    fn from(connection: ConnectionId) -> Self {
        Self(connection.0)
    }
}
