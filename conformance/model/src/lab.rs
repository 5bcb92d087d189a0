//! What a run has beside the states: the Lua, what was seen, and the rule that was found broken.

use std::collections::BTreeMap;
use std::fmt;

use fencelock::model::{PlantedBug, Speaker};
use fencelock_reference::Scripts;

use crate::server::Runner;
use crate::setting::Setting;
use crate::wire::name;

/// What must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// No two valid leases, inside the promise.
    Exclusion,
    /// What a holder believes to have, the server has kept for it, inside the promise.
    LeaseTimes,
    /// Fences are unique, and grow in the order of the grants.
    Fence,
    /// A store that refuses smaller fences never takes an older holder's write after a newer's.
    Store,
    /// Nobody waits without a request under way, or a moment at which to look.
    Rescue,
    /// Nobody is passed over who lives and came first.
    Order,
    /// Whoever leaves the lock free leaves nobody who lives waiting for a message.
    HandOn,
    /// No lease is valid for longer than its TTL, less the drift, after the server last said so.
    Deadline,
    /// A lease whose time is over is told to be lost.
    Told,
    /// A lease that a server has not which took over is told to be lost, without waiting for its time.
    FailedOver,
    /// Who gives back in time what it holds is not told that it was lost.
    Truth,
    /// Nothing is left behind.
    Rest,
    /// What several hold ends with the last of them, and each of them in its time.
    Ends,
    /// Where others wait, a client does not keep the lock for its own callers for longer than it said.
    Turns,
    /// A caller does not find the lock taken by a lease that it has released.
    Own,
    /// A server without memory renews what it has granted.
    Memory,
    /// A waiter is granted a lock for a short time only, and its acquire returns a fixed expiry only after the claim.
    Offer,
    /// An acquire that may wait returns no lease that has ended.
    Fresh,
}

/// A rule that was found broken.
#[derive(Clone, Debug)]
pub struct Violation {
    /// Which one.
    pub rule: Rule,
    /// How.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.rule, self.what)
    }
}

/// What must have been seen, lest a search pass because nothing happened in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Seen {
    /// A lease by an answer.
    GrantByReply,
    /// A lease by a message.
    GrantByMessage,
    /// A lease by a poll.
    GrantByPoll,
    /// A release that handed the lock on.
    HandOn,
    /// A message lost on its way, or with nobody there.
    LostMessage,
    /// An extension that the server granted.
    Renewal,
    /// An extension that the server refused.
    Refusal,
    /// A lease that was lost because its time was over.
    Expiry,
    /// A lock that lapsed at the server.
    Lapse,
    /// A wait that went on by the engine when the connection broke on which it had listened.
    ListenerLost,
    /// A wait that ended by its timeout.
    Timeout,
    /// A request that arrived after its connection had broken.
    Straggler,
    /// A withdrawal that found something to withdraw.
    Withdrawn,
    /// A caller that found the lock taken and did not wait.
    Busy,
    /// A dead waiter that was skipped.
    Skipped,
    /// A foreign holder.
    Foreign,
    /// A lease that was renewed or given back while its slot moved.
    InMove,
    /// Several who held the lock at the same time.
    Together,
    /// A caller who got the lock from its own client.
    Part,
    /// Somebody who was let in beside another at the wish of that one's client.
    LetIn,
    /// A holder who went on while its release was on its way.
    Unconfirmed,
    /// An offer that its caller claimed in time.
    Offer,
    /// An acquire that went on, as its lease or offer had ended before its caller ran.
    Resumed,
    /// A call by token that found its lock.
    ByToken,
    /// A path that was played to its end, where nothing was left behind.
    Drained,
}

impl Seen {
    /// All of them.
    pub const ALL: [Self; 25] = [
        Self::GrantByReply,
        Self::GrantByMessage,
        Self::GrantByPoll,
        Self::HandOn,
        Self::LostMessage,
        Self::Renewal,
        Self::Refusal,
        Self::Expiry,
        Self::Lapse,
        Self::ListenerLost,
        Self::Timeout,
        Self::Straggler,
        Self::Withdrawn,
        Self::Busy,
        Self::Skipped,
        Self::Foreign,
        Self::InMove,
        Self::Together,
        Self::Part,
        Self::LetIn,
        Self::Unconfirmed,
        Self::Offer,
        Self::Resumed,
        Self::ByToken,
        Self::Drained,
    ];
}

/// How often each was seen.
pub type Tally = BTreeMap<Seen, u64>;

/// A bug on purpose.
#[derive(Clone, Copy)]
pub(crate) enum Bug {
    /// In the client.
    Logic(PlantedBug),
    /// In the scripts: given each one's name and text.
    Scripts(fn(&str, &str) -> String),
}

/// What a run has beside the states.
#[derive(Debug)]
pub(crate) struct Lab {
    pub(crate) runner: Runner,
    pub(crate) speakers: Vec<Speaker>,
    pub(crate) tally: Tally,
    /// What happens, for people to read.
    pub(crate) notes: Option<Vec<String>>,
    pub(crate) violation: Option<Violation>,
    /// A rule that is not looked at, to see that another one catches the same.
    pub(crate) blind: Option<Rule>,
    /// Whether what a client got last was a message.
    pub(crate) is_message: bool,
}

impl Lab {
    pub(crate) fn new(setting: &Setting, bug: Option<Bug>) -> Self {
        let scripts = match bug {
            Some(Bug::Scripts(change)) => Scripts::with(change),
            _ => Scripts::new(),
        };
        let speaker = |client| Speaker::new(name(client), "");
        Self {
            runner: Runner::new(scripts),
            speakers: (0..setting.parties.len()).map(speaker).collect(),
            tally: Tally::new(),
            notes: None,
            violation: None,
            blind: None,
            is_message: false,
        }
    }

    pub(crate) fn saw(&mut self, what: Seen) {
        *self.tally.entry(what).or_default() += 1;
    }

    pub(crate) fn note(&mut self, what: impl FnOnce() -> String) {
        if let Some(notes) = &mut self.notes {
            notes.push(what());
        }
    }

    pub(crate) fn broken(&mut self, rule: Rule, what: impl Into<String>) {
        if self.blind != Some(rule) {
            self.violation.get_or_insert(Violation { rule, what: what.into() });
        }
    }
}
