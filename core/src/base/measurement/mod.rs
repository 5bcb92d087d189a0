//! What the engine measures: the one list of instruments for every language, and single measurements.
//!
//! - The outcome `busy` means that `try_acquire`, or an acquire with a timeout of 0, found the lock
//!   taken. An acquire that is ended by an external time limit, such as `asyncio.timeout`,
//!   `gevent.Timeout` or `AbortSignal.timeout`, counts as `cancelled`. If a caller cancels just as
//!   the lock is granted, the metrics record a lease with a very short hold time.
//! - A wait begins when the client sends its request to join the queue. So `wait.duration` omits
//!   the time that the client spends reconnecting before it can join. `acquire.duration` includes
//!   that time.
//! - A call for several locks counts as one acquire for each lock. With the `linger` option, an
//!   acquire is counted even if it sends no request to the server.
//! - One `renew` request renews many leases. `request.duration` includes a release only if the
//!   caller waits for the server's response.
//! - Leases and waits that began before metrics were switched on are missing from `lease.active`
//!   and `waiter.active`. A forked child reports only its own locks, but inherits the totals that
//!   the metrics library had accumulated before the fork.
//!
//! The attribute `operation` is `acquire`, `release`, `renew`, `inspect`, `force_release`, or one
//! of these values:
//!
//! - `poll`: a waiter checks the queue.
//! - `withdraw`: a waiter leaves the queue.
//! - `replicate`: the client renews a lease, and waits for replicas.
//! - `turn`: a request for a new fencing token, for a lock that the client is keeping because of
//!   `linger`. This request also renews the lock.

mod batch;
mod json;

use std::sync::Arc;

pub use self::batch::{Batch, Series};
pub use self::json::{instruments_as_json, series_as_json};

/// The measurement group of a lock whose options set no `group`.
pub(crate) const DEFAULT_GROUP: &str = "default";
/// The value 1 in fixed point. Values are stored as billionths, so that the WebAssembly module needs
/// no code to format floats.
pub(crate) const ONE: i64 = 1_000_000_000;

const GROUP_ATTRIBUTE: &str = "fencelock.group";
const OUTCOME_ATTRIBUTE: &str = "fencelock.outcome";
const OPERATION_ATTRIBUTE: &str = "fencelock.operation";

/// The upper bounds of the buckets for times, in µs.
const DURATION_BUCKETS: &[u32] = &[
    100,
    250,
    500,
    1_000,
    2_500,
    5_000,
    10_000,
    25_000,
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    30_000_000,
    60_000_000,
    300_000_000,
    1_800_000_000,
];
/// The upper bounds of the buckets for a fraction of the TTL, in millionths. A healthy renewal finds
/// two thirds left.
const FRACTION_BUCKETS: &[u32] = &[100_000, 200_000, 300_000, 400_000, 500_000, 600_000, 700_000];

/// How the measurements of an instrument add up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// A total that only grows. A measurement is added to it.
    Counter,
    /// A number that rises and falls, as OpenTelemetry's up-down counter. A measurement is its change.
    Level,
    /// A distribution. A measurement is one of its values.
    Histogram,
}

impl Kind {
    /// `counter`, `level` or `histogram`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Level => "level",
            Self::Histogram => "histogram",
        }
    }
}

/// Something that the engine measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Instrument {
    /// Acquires that have ended, by outcome.
    Acquires,
    /// The duration of an acquire, including its wait.
    AcquireDuration,
    /// The time spent in the queue by acquires that had to wait.
    WaitDuration,
    /// Callers that are currently waiting.
    ActiveWaiters,
    /// The time for which a lease was held.
    HoldDuration,
    /// Leases that are currently held.
    ActiveLeases,
    /// Leases that were lost, by reason.
    Losses,
    /// Renewals of leases, by outcome.
    Renewals,
    /// The share of the TTL that was left when a renewal was granted.
    RenewalMargin,
    /// Reconnects of the connections that serve leases and waiters.
    Reconnects,
    /// Round trips to the server, by operation and outcome.
    Requests,
    /// The duration of a round trip that got a response.
    RequestDuration,
}

impl Instrument {
    /// Every instrument.
    pub const ALL: &[Self] = &[
        Self::Acquires,
        Self::AcquireDuration,
        Self::WaitDuration,
        Self::ActiveWaiters,
        Self::HoldDuration,
        Self::ActiveLeases,
        Self::Losses,
        Self::Renewals,
        Self::RenewalMargin,
        Self::Reconnects,
        Self::Requests,
        Self::RequestDuration,
    ];

    /// The name by OpenTelemetry's conventions, such as `fencelock.wait.duration`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Acquires => "fencelock.acquires",
            Self::AcquireDuration => "fencelock.acquire.duration",
            Self::WaitDuration => "fencelock.wait.duration",
            Self::ActiveWaiters => "fencelock.waiter.active",
            Self::HoldDuration => "fencelock.hold.duration",
            Self::ActiveLeases => "fencelock.lease.active",
            Self::Losses => "fencelock.losses",
            Self::Renewals => "fencelock.renewals",
            Self::RenewalMargin => "fencelock.renewal.margin",
            Self::Reconnects => "fencelock.reconnects",
            Self::Requests => "fencelock.requests",
            Self::RequestDuration => "fencelock.request.duration",
        }
    }

    /// How the instrument's measurements are aggregated.
    pub const fn kind(self) -> Kind {
        match self {
            Self::Acquires | Self::Losses | Self::Renewals | Self::Reconnects | Self::Requests => {
                Kind::Counter
            }
            Self::ActiveWaiters | Self::ActiveLeases => Kind::Level,
            _ => Kind::Histogram,
        }
    }

    /// The unit in OpenTelemetry's notation: `s`, `1` for a fraction, or what is counted, in braces.
    pub const fn unit(self) -> &'static str {
        match self {
            Self::Acquires => "{acquire}",
            Self::ActiveWaiters => "{waiter}",
            Self::ActiveLeases | Self::Losses => "{lease}",
            Self::Renewals => "{renewal}",
            Self::RenewalMargin => "1",
            Self::Reconnects => "{connection}",
            Self::Requests => "{request}",
            _ => "s",
        }
    }

    /// A human-readable description in one sentence.
    pub const fn description(self) -> &'static str {
        match self {
            Self::Acquires => "Acquires that have ended.",
            Self::AcquireDuration => "The time of an acquire, with its wait.",
            Self::WaitDuration => "The time in the queue, of acquires that had to wait.",
            Self::ActiveWaiters => "Callers that wait for a lock.",
            Self::HoldDuration => "The time for which a lease was held.",
            Self::ActiveLeases => "Leases that are held.",
            Self::Losses => "Leases that were lost.",
            Self::Renewals => "Renewals of leases.",
            Self::RenewalMargin => "The share of the TTL that was left at a renewal.",
            Self::Reconnects => "Connections for leases and waiters that were opened again.",
            Self::Requests => "Round trips to the server.",
            Self::RequestDuration => "The time of a round trip to the server.",
        }
    }

    /// The upper bounds of the buckets that suit a histogram, in its unit; none for other kinds.
    pub fn buckets(self) -> impl Iterator<Item = f64> {
        self.bounds().iter().map(|&millionths| f64::from(millionths) / 1e6)
    }

    const fn bounds(self) -> &'static [u32] {
        match (self, self.kind()) {
            (Self::RenewalMargin, _) => FRACTION_BUCKETS,
            (_, Kind::Histogram) => DURATION_BUCKETS,
            _ => &[],
        }
    }
}

/// An instrument with the values of its attributes: one series of measurements.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Key {
    pub(crate) instrument: Instrument,
    pub(crate) backend: &'static str,
    pub(crate) subject: Subject,
    /// The outcome, or the reason of a loss.
    pub(crate) result: Option<&'static str>,
}

/// What a measurement is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Subject {
    Client,
    /// The locks of one measurement group; `None` for locks without a `group` option.
    Group(Option<Arc<str>>),
    /// Requests of one kind.
    Operation(&'static str),
}

impl Key {
    fn attributes(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let subject = match &self.subject {
            Subject::Client => None,
            Subject::Group(group) => {
                Some((GROUP_ATTRIBUTE, group.as_deref().unwrap_or(DEFAULT_GROUP)))
            }
            Subject::Operation(operation) => Some((OPERATION_ATTRIBUTE, *operation)),
        };
        let name = if self.instrument == Instrument::Losses {
            "fencelock.reason"
        } else {
            OUTCOME_ATTRIBUTE
        };
        let result = self.result.map(|result| (name, result));
        [Some(("fencelock.backend", self.backend)), subject, result].into_iter().flatten()
    }
}

/// One value of an instrument.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Measurement {
    pub(crate) key: Key,
    pub(crate) billionths: i64,
}

impl Measurement {
    /// The instrument that was measured.
    pub fn instrument(&self) -> Instrument {
        self.key.instrument
    }

    /// The value in the instrument's unit. Its [`Kind`] says how values add up.
    pub fn value(&self) -> f64 {
        as_value(self.billionths)
    }

    /// The names and values of the measurement's attributes. An instrument always has the same names.
    pub fn attributes(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.key.attributes()
    }
}

#[expect(clippy::cast_precision_loss, reason = "nobody needs the last nanosecond of 100 days")]
fn as_value(billionths: i64) -> f64 {
    billionths as f64 / 1e9
}
