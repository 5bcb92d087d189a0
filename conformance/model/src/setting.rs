//! The parameters of a search: its clients, its faults, and its limits.

use std::time::Duration;

use fencelock::Expiry;
use fencelock::model::{Mode, PushMode, WaitLimit};

use crate::clients::Clients;

/// The configuration of one client.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct ClientConfig {
    pub(crate) callers: u8,
    pub(crate) renew: bool,
    pub(crate) mode: PushMode,
    /// The mode that each caller wants. The list repeats if there are more callers than entries.
    pub(crate) wants: &'static [Mode],
    /// Whether the client hands the lock on among its own callers (`linger`).
    pub(crate) lingers: bool,
    /// Whether holders wait for the response to their release.
    pub(crate) confirms: bool,
    /// Whether the client's leases have half the setting's TTL.
    pub(crate) brief: bool,
    /// Whether the client is connected and subscribed before the path starts.
    pub(crate) connected: bool,
    /// Whether callers run in a separate step, some time after their grant.
    pub(crate) runs_late: bool,
    /// The fixed expiry of the client's locks: the setting's TTL, or never.
    pub(crate) expiry: Option<Expiry>,
    /// Whether callers choose the token of their fixed-expiry locks.
    pub(crate) chooses: bool,
    /// Whether callers acquire the lock with its companions (`sets.rs`). They must run late.
    pub(crate) takes_sets: bool,
}

/// A client with the default configuration.
pub(crate) const DEFAULT_CLIENT: ClientConfig = ClientConfig {
    callers: 1,
    renew: true,
    mode: PushMode::Channel,
    wants: &[Mode::Exclusive],
    lingers: false,
    confirms: true,
    brief: false,
    connected: true,
    runs_late: false,
    expiry: None,
    chooses: false,
    takes_sets: false,
};
/// A client that takes shared locks.
pub(crate) const READER: ClientConfig = ClientConfig { wants: &[Mode::Shared], ..DEFAULT_CLIENT };
/// A client that wants one of two slots.
pub(crate) const ONE_OF_TWO: ClientConfig =
    ClientConfig { wants: &[Mode::Slots(2)], ..DEFAULT_CLIENT };
/// A client whose holders continue while their release is in flight.
pub(crate) const UNCONFIRMED: ClientConfig = ClientConfig { confirms: false, ..DEFAULT_CLIENT };
/// A client that receives no grant messages, and has to poll.
pub(crate) const NO_PUSH: ClientConfig = ClientConfig { mode: PushMode::None, ..DEFAULT_CLIENT };

/// A fixed expiry in ms that is over after a few of a waiter's polls.
pub(crate) const BRIEF_EXPIRY: u64 = 200;
/// A client whose locks have that expiry.
pub(crate) const FIXED: ClientConfig = ClientConfig {
    runs_late: true,
    expiry: Some(Expiry::After(Duration::from_millis(BRIEF_EXPIRY))),
    ..DEFAULT_CLIENT
};
/// A client whose locks have no expiry.
pub(crate) const ENDLESS: ClientConfig = ClientConfig { expiry: Some(Expiry::Never), ..FIXED };

/// A client that takes sets of leases.
pub(crate) const SETS: ClientConfig =
    ClientConfig { takes_sets: true, runs_late: true, renew: false, ..DEFAULT_CLIENT };
/// A client that takes sets with a fixed expiry.
pub(crate) const FIXED_SETS: ClientConfig = ClientConfig { takes_sets: true, ..FIXED };

/// The `linger` of the clients that have one.
pub(crate) const LINGER: Duration = Duration::from_millis(20);

/// A fault, or an optional action of a caller. Each occurrence counts against the budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// One direction of a connection is delayed.
    Slow,
    /// A message is lost, although the connection stays open.
    Drop,
    /// A message is delivered twice.
    Twice,
    /// The server closes a connection. What it has already sent still arrives.
    Cut,
    /// The network breaks. The client notices immediately. The server notices later, possibly after
    /// it has executed the requests in flight.
    Reset,
    /// A process is paused, so its timers are late.
    Stall,
    /// A process is killed.
    Crash,
    /// A host vanishes: the server does not notice that its connections are gone.
    Vanish,
    /// A caller gives up.
    GiveUp,
    /// A holder drops its lease.
    Discard,
    /// A holder abandons its lease.
    Abandon,
    /// A holder renews by hand.
    Renew,
    /// The holder of a fixed expiry sets it to half the TTL.
    Shorten,
    /// The holder of a fixed expiry sets it to twice the TTL.
    Prolong,
    /// The holder of a fixed expiry adds a TTL to it.
    Add,
    /// The holder of a fixed expiry removes it.
    Persist,
    /// The holder of a fixed expiry extends it through another library.
    ProlongOutside,
    /// Three waiters of another client join the queue, and that client dies.
    Ghosts,
    /// The server's clock is set back by half a minute.
    Back,
    /// The server's clock is set forward by 1 % of the TTL, which the drift allows for, once.
    Slew,
    /// The server's clock is set forward by half a minute.
    Forward,
    /// The free lock's record expires, and the server's clock is then set back to half a minute
    /// before the release.
    BackAfterExpiry,
    /// All keys are deleted.
    Flush,
    /// The lock's key is deleted or released by force.
    Delete,
    /// All keys that have an expiry are evicted. With this fault, the server reports `volatile-lru`.
    Evict,
    /// The queue's key is evicted, but not the hash with its waiters' metadata.
    EvictQueue,
    /// A replica that lacks the last grant takes over.
    Promote,
    /// The state that the server had before its last loss comes back.
    Return,
    /// The server comes back empty.
    Restart,
    /// The lock's slot begins to move to another server.
    Move,
    /// The server has no memory left, for a while.
    Full,
    /// A client of another library takes the lock, for half a minute.
    Foreign,
    /// A lock with a chosen token is freed from outside, and another library takes it with the same
    /// token and for the same time.
    SameToken,
}

/// The parameters of a search.
#[derive(Clone, Debug)]
pub(crate) struct Setting {
    pub(crate) name: &'static str,
    pub(crate) configs: Vec<ClientConfig>,
    pub(crate) ttl_ms: u64,
    /// The wait limits that a caller may choose from.
    pub(crate) wait_limits: &'static [WaitLimit],
    /// How often each caller acquires.
    pub(crate) rounds: u8,
    pub(crate) faults: &'static [Fault],
    /// The maximum number of faults on one path.
    pub(crate) budget: u8,
    /// Whether a script's messages arrive before its reply, as with Redis 6.2 and 7.0.
    pub(crate) push_first: bool,
    /// Whether clients use RESP2, where messages arrive on a separate connection.
    pub(crate) resp2: bool,
    /// Whether callers receive their grants on their own connections.
    pub(crate) own_listeners: bool,
    pub(crate) clients: Clients,
}

impl Setting {
    pub(crate) fn ttl(&self) -> Duration {
        Duration::from_millis(self.ttl_ms)
    }

    /// Whether the server may evict keys, so that the clients guard their scripts.
    pub(crate) fn may_evict(&self) -> bool {
        self.faults.contains(&Fault::Evict)
    }

    /// The TTL of a client's leases, in ms.
    pub(crate) fn ttl_ms_of(&self, client: usize) -> u64 {
        let brief = self.configs.get(client).is_some_and(|config| config.brief);
        if brief { self.ttl_ms / 2 } else { self.ttl_ms }
    }

    /// Whether all clients are identical, so that it does not matter which one starts.
    pub(crate) fn is_symmetric(&self) -> bool {
        let like = |a: &ClientConfig, b: &ClientConfig| {
            (a.runs_late, a.expiry, a.chooses, a.takes_sets)
                == (b.runs_late, b.expiry, b.chooses, b.takes_sets)
                && (
                    a.callers,
                    a.renew,
                    a.mode,
                    a.connected,
                    a.wants,
                    a.brief,
                    a.lingers,
                    a.confirms,
                ) == (
                    b.callers,
                    b.renew,
                    b.mode,
                    b.connected,
                    b.wants,
                    b.brief,
                    b.lingers,
                    b.confirms,
                )
        };
        self.configs.iter().all(|config| like(config, &self.configs[0]))
    }
}
