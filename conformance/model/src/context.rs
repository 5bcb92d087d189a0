//! The state of a run that is not part of the world: the Lua runner, observations and violations.

use std::collections::BTreeMap;
use std::fmt;

use fencelock::model::CommandBuilder;
use fencelock_reference::Scripts;
use fencelock_reference::planted::PlantedBug;

use crate::server::Runner;
use crate::setting::Setting;
use crate::wire::name;

/// An invariant that the model checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// No two conflicting leases are valid at once, while the guarantee's assumptions hold.
    Exclusion,
    /// The server keeps every lease that its holder considers valid, while the assumptions hold.
    LeaseKept,
    /// Fences are unique, and grow in the order of the grants.
    Fence,
    /// A store that rejects smaller fences never accepts an older holder's write after a newer one's.
    FencedWrites,
    /// Every waiter has a request in flight, or a scheduled poll.
    WaiterProgress,
    /// No live waiter is overtaken by a later one.
    QueueOrder,
    /// No script leaves the lock available while a live waiter is waiting for a message.
    HandOver,
    /// No lease is valid for longer than its TTL, less the drift, after the server last confirmed it.
    Deadline,
    /// An expired lease is reported as lost.
    ExpiryReported,
    /// A lease that the new server lacks after a failover is reported as lost, before it expires.
    FailoverLossReported,
    /// A lease that is released in time is not reported as lost.
    NoFalseLoss,
    /// At quiescence, no lease, waiter or key is left behind.
    NothingLeftBehind,
    /// A shared lock expires with its last holder, and each holder expires on time.
    SharedExpiry,
    /// While other clients wait, a client keeps the lock for its own callers no longer than `linger`.
    LingerLimit,
    /// A caller does not find the lock taken by a lease that it has released.
    OwnReleaseSeen,
    /// A server without memory renews what it has granted.
    RenewalWithoutMemory,
    /// A waiter is granted a lock for a short time only, and its acquire returns a fixed expiry only after the claim.
    ShortOffer,
    /// No acquire returns a lease that has ended.
    NoEndedLease,
    /// A request for several locks gets all or none, or those before a taken one if it waits.
    AllOrNone,
}

/// A broken rule.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The rule that was broken.
    pub rule: Rule,
    /// A description of how it was broken.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.rule, self.what)
    }
}

/// A behaviour that the searches must observe, so that they can't pass vacuously.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Seen {
    /// A lease was granted in a reply.
    GrantByReply,
    /// A lease was granted in a message.
    GrantByMessage,
    /// A lease was granted in the reply to a poll.
    GrantByPoll,
    /// A release that handed the lock on.
    HandOver,
    /// A message that was lost in transit, or had no receiver.
    LostMessage,
    /// An extension that the server granted.
    Renewal,
    /// An extension that the server refused.
    Refusal,
    /// A lease that was lost because its time was over.
    Expiry,
    /// A lock that expired on the server.
    ServerExpiry,
    /// The record of a released lock that expired within two minutes.
    RecordExpiry,
    /// A wait that the engine took over when the caller's subscribed connection broke.
    ListenerLost,
    /// A wait that ended by its timeout.
    Timeout,
    /// A request that arrived after its connection had broken.
    DelayedRequest,
    /// A withdrawal that found something to withdraw.
    Withdrawn,
    /// A caller that found the lock taken and did not wait.
    Busy,
    /// A dead waiter that was skipped.
    Skipped,
    /// A foreign holder.
    Foreign,
    /// A lease that was renewed or released while its slot was migrating.
    DuringMigration,
    /// Several holders at the same time.
    SeveralHolders,
    /// A caller that got a lingering lock from its own client.
    Sublease,
    /// A waiter that was admitted beside a holder, at the request of that holder's client.
    Admitted,
    /// A holder that continued while its release was in flight.
    Unconfirmed,
    /// An offer that its caller claimed in time.
    Offer,
    /// An acquire that resumed, as its lease or offer had ended before its caller ran.
    Resumed,
    /// A call by token that found its lock.
    ByToken,
    /// A request that got three locks.
    SetGranted,
    /// A request that got the locks before a taken one.
    SetBegun,
    /// A try of several locks that got none.
    SetRefused,
    /// A request that released several locks.
    SetReleased,
    /// A request that changed the expiries of several locks.
    SetExtended,
    /// A lease that has outlasted the eviction of its key.
    Rebuilt,
    /// A path that was run to quiescence, and left nothing behind.
    Drained,
}

impl Seen {
    /// All observations.
    pub const ALL: [Self; 32] = [
        Self::GrantByReply,
        Self::GrantByMessage,
        Self::GrantByPoll,
        Self::HandOver,
        Self::LostMessage,
        Self::Renewal,
        Self::Refusal,
        Self::Expiry,
        Self::ServerExpiry,
        Self::RecordExpiry,
        Self::ListenerLost,
        Self::Timeout,
        Self::DelayedRequest,
        Self::Withdrawn,
        Self::Busy,
        Self::Skipped,
        Self::Foreign,
        Self::DuringMigration,
        Self::SeveralHolders,
        Self::Sublease,
        Self::Admitted,
        Self::Unconfirmed,
        Self::Offer,
        Self::Resumed,
        Self::ByToken,
        Self::SetGranted,
        Self::SetBegun,
        Self::SetRefused,
        Self::SetReleased,
        Self::SetExtended,
        Self::Rebuilt,
        Self::Drained,
    ];
}

/// How often each behaviour was observed.
pub type Tally = BTreeMap<Seen, u64>;

/// A planted bug.
#[derive(Clone, Copy)]
pub(crate) enum Bug {
    /// A bug in the client's logic.
    Logic(PlantedBug),
    /// A bug in the scripts: maps each script's name and text to the changed text.
    Scripts(fn(&str, &str) -> String),
}

impl Bug {
    /// Returns the bug if it is one in the client's logic.
    pub(crate) const fn in_logic(self) -> Option<PlantedBug> {
        match self {
            Self::Logic(bug) => Some(bug),
            Self::Scripts(_) => None,
        }
    }
}

/// The state of a run that is not part of the world, and so not part of a state's fingerprint.
#[derive(Debug)]
pub(crate) struct RunContext {
    pub(crate) runner: Runner,
    pub(crate) builders: Vec<CommandBuilder>,
    pub(crate) tally: Tally,
    /// A readable log of the current step; `None` unless a trace is being rendered.
    pub(crate) notes: Option<Vec<String>>,
    pub(crate) violation: Option<Violation>,
    /// A rule that is disabled, to show that another rule catches the same bug.
    pub(crate) disabled_rule: Option<Rule>,
    /// Whether the last item that a client received was a message.
    pub(crate) is_message: bool,
    /// Whether a caller is just resuming its acquire.
    pub(crate) is_resuming: bool,
}

impl RunContext {
    pub(crate) fn new(setting: &Setting, bug: Option<Bug>) -> Self {
        let scripts = match bug {
            Some(Bug::Scripts(change)) if setting.may_evict() => Scripts::guarded(change),
            _ if setting.may_evict() => Scripts::guarded(|_, text| text.to_owned()),
            Some(Bug::Scripts(change)) => Scripts::with(change),
            _ => Scripts::new(),
        };
        let builder = |client| CommandBuilder::new(name(client), "");
        Self {
            runner: Runner::new(scripts),
            builders: (0..setting.configs.len()).map(builder).collect(),
            tally: Tally::new(),
            notes: None,
            violation: None,
            disabled_rule: None,
            is_message: false,
            is_resuming: false,
        }
    }

    pub(crate) fn observe(&mut self, what: Seen) {
        *self.tally.entry(what).or_default() += 1;
    }

    pub(crate) fn note(&mut self, what: impl FnOnce() -> String) {
        if let Some(notes) = &mut self.notes {
            notes.push(what());
        }
    }

    pub(crate) fn violate(&mut self, rule: Rule, what: impl Into<String>) {
        if self.disabled_rule != Some(rule) {
            self.violation.get_or_insert(Violation { rule, what: what.into() });
        }
    }
}
