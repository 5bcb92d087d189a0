//! What a search looks at: who is there, what may go wrong, and how far it goes.

use std::time::Duration;

use fencelock::Expiry;
use fencelock::model::{Mode, Patience, PushMode};

use crate::clients::Clients;

/// One client.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Party {
    pub(crate) callers: u8,
    pub(crate) renew: bool,
    pub(crate) mode: PushMode,
    /// How its callers want to hold the lock; when there are more of them, they begin at the front again.
    pub(crate) wants: &'static [Mode],
    /// It hands the lock on among its callers.
    pub(crate) lingers: bool,
    /// Its holders wait for the answer to their release.
    pub(crate) confirms: bool,
    /// Its leases are for half the time.
    pub(crate) brief: bool,
    /// It has connected, and hears messages, before the story begins.
    pub(crate) connected: bool,
    /// Its callers run some time after their grant.
    pub(crate) runs_late: bool,
    /// The fixed expiry of its locks. It is the setting's TTL, or none.
    pub(crate) expiry: Option<Expiry>,
    /// It chooses the token of those locks.
    pub(crate) chooses: bool,
}

/// An ordinary one.
pub(crate) const PARTY: Party = Party {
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
};
/// One that reads.
pub(crate) const READER: Party = Party { wants: &[Mode::Shared], ..PARTY };
/// One that wants one of two slots.
pub(crate) const ONE_OF_TWO: Party = Party { wants: &[Mode::Slots(2)], ..PARTY };
/// One whose holders go on while their release is on its way.
pub(crate) const UNCONFIRMED: Party = Party { confirms: false, ..PARTY };
/// One that hears of no grant.
pub(crate) const NO_PUSH: Party = Party { mode: PushMode::None, ..PARTY };

/// A fixed expiry in ms that is over after a few of a waiter's polls.
pub(crate) const BRIEF_EXPIRY: u64 = 200;
/// A client whose locks have that expiry.
pub(crate) const FIXED: Party = Party {
    runs_late: true,
    expiry: Some(Expiry::After(Duration::from_millis(BRIEF_EXPIRY))),
    ..PARTY
};
/// A client whose locks have no expiry.
pub(crate) const ENDLESS: Party = Party { expiry: Some(Expiry::Never), ..FIXED };

/// How long a lock may linger where it does.
pub(crate) const LINGER: Duration = Duration::from_millis(20);

/// What may go wrong, or is done that need not be; each time costs one of the budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// What is on its way on a connection, in one direction, takes its time.
    Slow,
    /// A message is lost, the connection being whole.
    Drop,
    /// A message comes twice.
    Twice,
    /// The server closes a connection: what it has sent arrives before the end of it.
    Cut,
    /// The network breaks: the client hears at once, the server later, or not before it has
    /// carried out what was on its way.
    Reset,
    /// A process stands still: its timers are late.
    Stall,
    /// A process is killed.
    Crash,
    /// A host vanishes: the server does not hear that its connections are gone.
    Vanish,
    /// A caller gives up.
    GiveUp,
    /// A holder drops its lease.
    Discard,
    /// A holder abandons its lease.
    Abandon,
    /// A holder renews by hand.
    Renew,
    /// The keeper of a fixed expiry sets it to half the TTL.
    Shorten,
    /// It sets the expiry to twice the TTL.
    Prolong,
    /// It adds a TTL.
    Add,
    /// It removes the expiry.
    Persist,
    /// It has another library extend the lock.
    ProlongOutside,
    /// Three of another client join the queue, and that client dies.
    Ghosts,
    /// The server's clock is set back by half a minute.
    Back,
    /// The server's clock is set forward by 1 % of the TTL, which the drift allows for, once.
    Slew,
    /// The server's clock is set forward by half a minute.
    Forward,
    /// All keys are deleted.
    Flush,
    /// The lock's key is deleted, evicted or forced.
    Evict,
    /// The queue's key is evicted, but not its meta.
    EvictQueue,
    /// A replica takes over that had not heard of the last grant.
    Promote,
    /// What the server had before its last loss comes back.
    Return,
    /// The server comes back empty.
    Restart,
    /// The lock's slot begins to move to another server.
    Move,
    /// The server has no memory left, for a while.
    Full,
    /// A client of another library takes the lock, for half a minute.
    Foreign,
}

/// What a search looks at.
#[derive(Clone, Debug)]
pub(crate) struct Setting {
    pub(crate) name: &'static str,
    pub(crate) parties: Vec<Party>,
    pub(crate) ttl_ms: u64,
    /// How a caller may wait.
    pub(crate) patiences: &'static [Patience],
    /// How often each caller acquires.
    pub(crate) rounds: u8,
    pub(crate) faults: &'static [Fault],
    /// How much may go wrong on one path.
    pub(crate) budget: u8,
    /// Messages before the reply that they were sent with, as Redis 6.2 and 7.0 do.
    pub(crate) push_first: bool,
    /// Messages come on a connection of their own.
    pub(crate) resp2: bool,
    /// Callers hear of their grants on their own connections.
    pub(crate) own_listeners: bool,
    pub(crate) clients: Clients,
}

impl Setting {
    pub(crate) fn ttl(&self) -> Duration {
        Duration::from_millis(self.ttl_ms)
    }

    /// How long a client's leases are for, in ms.
    pub(crate) fn ttl_ms_of(&self, client: usize) -> u64 {
        let brief = self.parties.get(client).is_some_and(|party| party.brief);
        if brief { self.ttl_ms / 2 } else { self.ttl_ms }
    }

    /// Whether every client is like every other: then it does not matter which begins.
    pub(crate) fn symmetric(&self) -> bool {
        let like = |a: &Party, b: &Party| {
            (a.runs_late, a.expiry, a.chooses) == (b.runs_late, b.expiry, b.chooses)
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
        self.parties.iter().all(|party| like(party, &self.parties[0]))
    }
}
