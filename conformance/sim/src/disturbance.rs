//! What each fault may cost. The checks excuse a broken rule only if a fault explains it.

use std::time::Duration;

use crate::ms;

/// How long a fault may affect a client after its end: a connection attempt that began during the
/// fault takes 5 s to time out, and the next one follows within 1 s.
const AFTERMATH: Duration = ms(6_500);

/// The effects of one fault. The default has none, and applies to all clients and locks.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "a fault can have any combination of effects")]
pub struct Disturbance {
    /// When the fault begins, since the start of the run.
    pub from: Duration,
    /// When the fault ends.
    pub until: Duration,
    /// The only client that is affected.
    pub client: Option<usize>,
    /// The only shard that is affected.
    pub shard: Option<usize>,
    /// The only lock that is affected.
    pub lock: Option<String>,
    /// How long requests may go without a useful response.
    pub outage: Duration,
    /// Whether new connections fail. That costs no lease, unless another fault breaks an old one.
    pub blocks_connections: bool,
    /// Whether a connection goes silent, and noticing that takes most of a lease's spare time. That
    /// costs no lease, unless a second fault delays the next connection.
    pub is_noticed_late: bool,
    /// Whether a waiter that is already in the queue may be passed over.
    pub reorders: bool,
    /// Whether the servers may forget grants and finished jobs.
    pub loses_data: bool,
    /// Whether the fault is one of the documented ways to two holders.
    pub breaks_exclusion: bool,
    /// Whether that happens only by ending leases for good, so that their renewals must fail.
    pub ends_leases: bool,
    /// Whether fencing tokens may fall or repeat from now on.
    pub breaks_fencing: bool,
}

impl Disturbance {
    /// A fault from `now` on, during which requests get no useful response.
    pub fn outage(now: Duration, length: Duration) -> Self {
        Self { from: now, until: now + length, outage: length, reorders: true, ..Self::default() }
    }

    /// Whether the fault or its aftermath lasted at some time between two moments.
    pub(crate) fn overlaps(&self, from: Duration, until: Duration) -> bool {
        self.from <= until && self.until.saturating_add(AFTERMATH) >= from
    }
}

/// A client's use of a lock, for which the checks look up the faults.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Subject<'a> {
    pub(crate) client: usize,
    pub(crate) lock: &'a str,
    /// `None` if the lock may depend on any shard.
    pub(crate) shard: Option<usize>,
}

/// The disturbances of a run so far.
#[derive(Debug, Default)]
pub(crate) struct Disturbances(pub(crate) Vec<Disturbance>);

impl Disturbances {
    /// The disturbances that may have affected a subject between two moments.
    pub(crate) fn affecting<'a>(
        &'a self,
        subject: Subject<'a>,
        from: Duration,
        until: Duration,
    ) -> impl Iterator<Item = &'a Disturbance> + Clone {
        self.0.iter().filter(move |one| {
            one.overlaps(from, until)
                && one.client.is_none_or(|client| client == subject.client)
                && one.lock.as_ref().is_none_or(|lock| lock == subject.lock)
                && one.shard.zip(subject.shard).is_none_or(|(one, other)| one == other)
        })
    }

    /// How long the subject's requests may have gone without a response between two moments.
    pub(crate) fn outage(&self, subject: Subject<'_>, from: Duration, until: Duration) -> Duration {
        // A connection that broke earlier stays broken for as long as new ones are blocked.
        let blocks = self.affecting(subject, from, until).filter(|one| one.blocks_connections);
        let from = blocks.map(|one| one.from).fold(from, Duration::min);
        let mut all = self.affecting(subject, from, until);
        let total =
            all.clone().map(|one| one.outage).fold(Duration::ZERO, Duration::saturating_add);
        if !total.is_zero() && all.any(|one| one.blocks_connections) {
            Duration::MAX
        } else {
            total
        }
    }

    /// Whether a second fault hit within the last `ttl`, while the subject's client was replacing a
    /// silent connection. That takes up to a third of the TTL.
    pub(crate) fn has_second_delay(
        &self,
        subject: Subject<'_>,
        now: Duration,
        ttl: Duration,
    ) -> bool {
        let faults = self.affecting(subject, now.saturating_sub(ttl), now);
        let delays = faults.filter(|one| one.is_noticed_late || one.blocks_connections);
        delays.clone().filter(|first| first.is_noticed_late).any(|first| {
            delays.clone().filter(|second| !std::ptr::eq(*second, first)).any(|second| {
                let end = if second.blocks_connections { second.until } else { second.from };
                first.from + ttl >= now && second.from <= first.from + ttl / 3 && end >= first.from
            })
        })
    }

    pub(crate) fn may_fences_fall(&self) -> bool {
        self.0.iter().any(|one| one.breaks_fencing)
    }
}
