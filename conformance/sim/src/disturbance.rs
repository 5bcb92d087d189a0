//! What each fault may cost. The checks excuse a broken rule only if a fault explains it.

use std::time::Duration;

use crate::history::Access;
use crate::ms;

/// How long a fault may affect a client after its end: a connection attempt that began during the
/// fault takes 5 s to time out, and the next one follows within 1 s.
const AFTERMATH: Duration = ms(6_500);

/// How long a client takes to go on after a fault: its longest pause between two retries, and the
/// round trips of a new connection.
pub(crate) const RETRY_TIME: Duration = ms(1_300);

/// How long an undisturbed client takes to restore its leases on a server that it can reach.
const RESTORE_TIME: Duration = ms(200);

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
    /// Whether only read locks and semaphore slots are affected, and the calls for them.
    pub spares_exclusive: bool,
    /// How long requests may go without a useful response.
    pub outage: Duration,
    /// Whether a request may fail even if there is no `outage`, and is then retried after a pause.
    pub fails_requests: bool,
    /// Whether new connections fail. That costs no lease, unless another fault breaks an old one.
    pub blocks_connections: bool,
    /// Whether a connection goes silent, and noticing that takes most of a lease's spare time. That
    /// costs no lease, unless a second fault delays the next connection.
    pub is_noticed_late: bool,
    /// Whether calls can be slow for as long as the fault lasts, although renewals get through.
    pub delays_calls: bool,
    /// How long each call may take for as long as the fault lasts.
    pub response_time: Duration,
    /// Whether connections drop their packets for good, without a sign.
    pub leaves_dead_connections: bool,
    /// Whether a request may arrive after its client has given it up, and has cancelled it.
    pub delays_requests: bool,
    /// Whether a waiter that is already in the queue may be passed over.
    pub reorders: bool,
    /// Whether a new connection may get through before a silent one. A client that then resets the
    /// silent one has its waiters passed over.
    pub invites_replacement: bool,
    /// Whether the servers may forget grants and finished jobs.
    pub loses_data: bool,
    /// Whether the fault is one of the documented ways to two holders.
    pub breaks_exclusion: bool,
    /// Whether that happens only by ending leases for good, so that their renewals must fail.
    pub ends_leases: bool,
    /// Whether the holders of those leases are notified at once, and not at their next renewal.
    pub is_announced: bool,
    /// Whether the servers may go back to an earlier state, or differ from each other.
    pub undoes_writes: bool,
    /// Whether the clients then release their recent leases again.
    pub repeats_releases: bool,
    /// Whether a new leader starts the timeout of each session again.
    pub restarts_sessions: bool,
    /// Whether the servers' clock steps back, so that leases and places last longer.
    pub steps_clock_back: bool,
    /// Whether a waiter that is passed over may not return to its old place.
    pub forgets_places: bool,
    /// Whether fencing tokens may fall or repeat from now on.
    pub breaks_fencing: bool,
    /// Whether releases succeed all the same, as on a full Redis.
    pub spares_releases: bool,
    /// Whether Redis forgets leases and done markers, which their clients restore in a recovery
    /// pause. A lock with a fixed expiry may be lost, or have two holders.
    pub needs_reclaims: bool,
    /// By when a client must be back for that.
    pub restores_until: Duration,
    /// The clients that were back by then, each with the time of its return.
    pub returns: Vec<(usize, Duration)>,
    /// Whether that pause outlasts every lease, so that also a late holder overlaps no other.
    pub outlasts_leases: bool,
    /// Whether Redis refuses writes. A recovery pause then begins only after the fault.
    pub refuses_writes: bool,
    /// Whether Redis evicts keys that have an expiry. Only a lock with a fixed expiry may be lost.
    pub evicts: bool,
    /// Whether this is a client's recovery pause on Redis.
    pub pauses_grants: bool,
    /// Whether this is a recovery pause on any backend, whose end a periodic job waits for.
    pub delays_jobs: bool,
    /// Whether a lease may not be restorable in that pause. It must still overlap no other.
    pub hinders_reclaims: bool,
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
    /// How the client holds the lock, or asks for it. A slot's number has no meaning here.
    pub(crate) access: Access,
}

impl<'a> Subject<'a> {
    /// A use of a lock that may depend on any shard.
    pub(crate) fn new(client: usize, lock: &'a str, access: Access) -> Self {
        Self { client, lock, shard: None, access }
    }
}

/// The disturbances of a run so far.
#[derive(Debug, Default)]
pub(crate) struct Disturbances(pub(crate) Vec<Disturbance>);

impl Disturbances {
    /// Records that a client has reset a connection.
    pub(crate) fn note_reset(&mut self, client: usize, now: Duration) {
        if self.0.iter().any(|one| one.invites_replacement && one.overlaps(now, now)) {
            let reset = Disturbance::outage(now, Duration::ZERO);
            self.0.push(Disturbance { client: Some(client), ..reset });
        }
    }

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
                && !(one.spares_exclusive && subject.access == Access::Exclusive)
        })
    }

    /// How long the subject's requests may have gone without a response between two moments.
    pub(crate) fn outage(&self, subject: Subject<'_>, from: Duration, until: Duration) -> Duration {
        // A connection that broke earlier stays broken for as long as new ones are blocked, also by
        // several faults in a row.
        let earlier_block = |&from: &Duration| {
            let blocks = self.affecting(subject, from, until).filter(|one| one.blocks_connections);
            blocks.map(|one| one.from).min().filter(|start| *start < from)
        };
        let from = std::iter::successors(Some(from), earlier_block).last().unwrap_or(from);
        let mut all = self.affecting(subject, from, until);
        let total =
            all.clone().map(|one| one.outage).fold(Duration::ZERO, Duration::saturating_add);
        if !total.is_zero() && all.any(|one| one.blocks_connections) {
            Duration::MAX
        } else {
            total
        }
    }

    /// When something must have happened that is due `bound` after a moment. Each fault that
    /// delays the subject's requests before then postpones it by what that fault may cost.
    pub(crate) fn deadline(
        &self,
        subject: Subject<'_>,
        from: Duration,
        bound: Duration,
    ) -> Duration {
        let mut start = from;
        for one in self.affecting(subject, from, Duration::MAX) {
            let end = if one.blocks_connections || one.is_noticed_late || one.delays_calls {
                one.until
            } else if one.outage.is_zero() && !one.fails_requests {
                continue;
            } else {
                one.until.max(one.from + one.outage).min(start.max(one.from) + one.outage)
            };
            if one.from <= start + bound {
                start = start.max(end + RETRY_TIME);
            }
        }
        start + bound
    }

    /// Whether another fault may have kept the subject's client from restoring in time what the
    /// servers have forgotten in a `loss`. A client that is late without such a fault has no excuse.
    pub(crate) fn is_late_after(&self, loss: &Disturbance, subject: Subject<'_>) -> bool {
        // Before it knows the map, a client may ask any node of a cluster.
        let subject = Subject { shard: None, ..subject };
        let returns = loss.returns.iter().filter(|(client, _)| *client == subject.client);
        let back_at = returns.map(|(_, at)| *at).max();
        self.affecting(subject, loss.from, loss.restores_until).any(|one| {
            let lasts = one.blocks_connections || one.leaves_dead_connections;
            let end = one.until.max(one.from + one.outage).saturating_add(RETRY_TIME);
            // An attempt to connect that has begun in the fault may have to time out.
            let end = if one.blocks_connections { end.saturating_add(AFTERMATH) } else { end };
            let postpones_pause = one.refuses_writes && one.from <= loss.until;
            !std::ptr::eq(one, loss)
                && !postpones_pause
                && (lasts || one.fails_requests || !one.outage.is_zero())
                && back_at.is_none_or(|at| at <= one.until)
                && loss.restores_until < end.saturating_add(RESTORE_TIME)
        })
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
