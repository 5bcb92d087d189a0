//! The rules that a run checks.

use std::fmt;
use std::time::Duration;

/// A promise of `docs/reference/guarantees.md`, or a requirement on any program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// No two leases conflict.
    Exclusion,
    /// Fencing tokens grow.
    Fencing,
    /// A job that is marked as done doesn't run again, is not reported as busy, and no other job is
    /// skipped.
    JobRunsOnce,
    /// A periodic job succeeds at most once in each period.
    JobRate,
    /// A periodic job is skipped only while it runs, or is not due.
    SkipHasCause,
    /// After a success, the servers have the marker of that run, and no other. They never lack one.
    JobIsRecorded,
    /// Waiters are served first come, first served.
    Order,
    /// A request for several locks gets all or none, or those before a taken one if it waits.
    AllOrNone,
    /// An acquire returns no lease that has ended.
    LeaseIsHeld,
    /// The servers have a lease for as long as its holder relies on it, and no longer than its TTL.
    LeaseIsBacked,
    /// A lease is renewed in time. It survives short outages, and those of other servers.
    LeaseIsKept,
    /// A holder is notified in time when its lease ends, or is taken from it.
    LossIsReported,
    /// A caller gets its lock in time once nobody is ahead of it.
    Progress,
    /// A wait goes on until its timeout, or through 30 s of an outage.
    Patience,
    /// Each call ends by its deadline.
    Deadline,
    /// A call fails only during a fault, and with an error that a fault explains.
    ErrorHasCause,
    /// After the last fault, each client can acquire again in time.
    Recovery,
    /// Nothing is left on a server soon after a call, or in a client at the end.
    NothingLeft,
    /// A detached lease keeps its lock, and is adopted once at most.
    Passing,
    /// A watch reports true changes of the leader, and in time.
    Watch,
    /// A client uses one server at a time, even if its address moves.
    OneServer,
    /// No error and no log line shows a password, or the token of a detached lease.
    Secrecy,
    /// A busy server gets no needless connection, and no request that nobody wants any more.
    NoWaste,
    /// The client's counters and indexes agree with its tables after each step.
    Invariants,
    /// The client neither panics nor spins.
    NoCrash,
}

impl Rule {
    /// Whether the rule holds however long requests wait before they are sent.
    pub(crate) fn is_about_safety(self) -> bool {
        use Rule::{Exclusion, Fencing, JobRate, JobRunsOnce, LeaseIsBacked, LeaseIsHeld, NoCrash};
        [Exclusion, Fencing, JobRate, JobRunsOnce, LeaseIsBacked, LeaseIsHeld, NoCrash]
            .contains(&self)
            || matches!(self, Self::AllOrNone | Self::Invariants)
    }
}

/// A broken rule.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The rule that was broken.
    pub rule: Rule,
    /// When it was broken, since the start of the run.
    pub at: Duration,
    /// The lock concerned, if there is one.
    pub lock: Option<String>,
    /// What happened.
    pub message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {:.3} s: {}", self.rule, self.at.as_secs_f64(), self.message)
    }
}
