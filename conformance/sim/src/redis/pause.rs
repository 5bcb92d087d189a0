//! The servers' side of `recovery_pause`: their history, and what the option changes about faults.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::faults::VICTIMS;
use super::resp::Reply;
use super::{Redis, State};
use crate::deployment::Deployment;
use crate::disturbance::Disturbance;
use crate::io::Io;
use crate::ms;
use crate::network::{NodeId, SocketId};
use crate::violation::Rule;

/// The clients' `recovery_pause`, which is their longest TTL.
pub(super) const PAUSE: Duration = ms(10_000);
/// How long the servers have been running at the start.
const UPTIME: Duration = ms(3_600_000);

/// What `INFO` shows of a server's past.
#[derive(Debug, Default)]
pub(super) struct History {
    restarts: u32,
    /// The number of promotions since the last start.
    promotions: u32,
    restarted_at: Option<Duration>,
}

impl History {
    pub(super) fn restart(&mut self, now: Duration) {
        *self = Self { restarts: self.restarts + 1, promotions: 0, restarted_at: Some(now) };
    }

    pub(super) fn promote(&mut self) {
        self.promotions += 1;
    }

    /// The `run_id` changes at each start, and the `master_replid` also at each promotion.
    pub(super) fn info(&self, node: NodeId, now: Duration) -> String {
        let Self { restarts, promotions, restarted_at } = *self;
        let uptime = restarted_at.map_or(UPTIME + now, |at| now.saturating_sub(at)).as_secs();
        let offset = if promotions == 0 { -1 } else { 1 };
        format!(
            "run_id:{node}a{restarts}\r\nuptime_in_seconds:{uptime}\r\n\
             master_replid:{node}a{restarts}b{promotions}\r\nsecond_repl_offset:{offset}\r\n"
        )
    }
}

/// The state of a run whose clients have the option.
#[derive(Debug)]
pub(super) struct Pause {
    has_older_client: bool,
    /// Until when a holder may rely on a lease that a server has forgotten.
    forgotten_until: Duration,
    /// The leases that were released by force, each with its server and the time.
    forced: BTreeSet<(Arc<[u8]>, NodeId, Duration)>,
}

impl Pause {
    pub(super) fn new(has_older_client: bool) -> Self {
        Self { has_older_client, forgotten_until: Duration::ZERO, forced: BTreeSet::new() }
    }

    pub(super) fn has_forgotten_leases(&self, now: Duration) -> bool {
        now < self.forgotten_until
    }
}

impl Redis {
    /// Takes back the excuse for two holders and for lost leases, if the option covers this fault.
    /// It doesn't if the old primary goes on serving, or if the replication id stays the same.
    pub(super) fn apply_pause(&mut self, name: &str, fault: Disturbance) -> Disturbance {
        let is_covered =
            matches!(name, "restart-empty" | "restart-stale" | "fail-over-crashed" | "fail-back");
        let Some(pause) = self.pause.as_mut().filter(|_| is_covered) else { return fault };
        pause.forgotten_until = fault.from + PAUSE;
        Disturbance { breaks_exclusion: false, ends_leases: false, needs_reclaims: true, ..fault }
    }

    /// Records the pause that `history.lua` has told a client to make, if the server has a reason.
    pub(super) fn note_pause(&self, io: &mut Io, id: SocketId, node: NodeId, reply: &Reply) {
        let History { restarts, promotions, .. } = self.servers[node].history;
        if let Reply::List(parts) = reply
            && let [_, Reply::Int(left @ 1..)] = parts[..]
            && restarts + promotions > 0
        {
            // The client adds 1 %, and its clock may be 1 % slow.
            let length = ms(left.unsigned_abs()).min(PAUSE) * 102 / 100;
            let client = Some(io.network.socket(id).client);
            io.disturb(Disturbance {
                client,
                outage: Duration::ZERO,
                pauses_grants: true,
                delays_jobs: true,
                spares_releases: true,
                forgets_places: true,
                ..Disturbance::outage(io.now, length)
            });
        }
    }

    /// A cluster's node keeps its connections when its role changes. A client that has left one
    /// unused since the node's last time as a primary doesn't ask for its history again.
    pub(super) fn note_unseen_promotion(&self, io: &mut Io, node: NodeId) {
        let mut sessions = self.sessions.values();
        if self.pause.is_some()
            && sessions.any(|it| it.node == node && !it.shard_channels.is_empty())
        {
            let (shard, instant) =
                (self.shard_of_node(node), Disturbance::outage(io.now, Duration::ZERO));
            io.disturb(Disturbance { shard, breaks_exclusion: true, ..instant });
        }
    }

    /// Records a grant from a queue that may be stale. It counts as later than a forgotten lease.
    pub(super) fn note_hand_over(&self, io: &mut Io, lock: &str) {
        if self.pause.as_ref().is_some_and(|pause| pause.has_forgotten_leases(io.now)) {
            io.note(|| format!("FAULT {lock} is handed over in the pause"));
            let instant = Disturbance::outage(io.now, Duration::ZERO);
            io.disturb(Disturbance {
                lock: Some(lock.to_owned()),
                hinders_reclaims: true,
                ..instant
            });
        }
    }

    /// Checks that no lease is restored after a forced release that the server remembers. `before`
    /// was the key's value before the script.
    pub(super) fn check_forced(
        &mut self,
        io: &mut Io,
        node: NodeId,
        (script, key): (&str, &[u8]),
        before: Option<Arc<[u8]>>,
    ) {
        let after = self.servers[node].keyspace.get(key);
        let Some(pause) = self.pause.as_mut().filter(|_| after != before) else { return };
        if script == "force_release" {
            return pause.forced.extend(before.map(|token| (token, node, io.now)));
        }
        let is_undone = pause.forced.iter().any(|(token, on, at)| {
            (Some(token), *on) == (after.as_ref(), node)
                && !io.disturbances.0.iter().any(|one| one.loses_data && *at <= one.until)
        });
        if is_undone && !self.has_clock_stepped {
            let lock = String::from_utf8_lossy(key);
            let message = format!("a lease of {lock} is back after its forced release");
            io.fail(Rule::LossIsReported, Some(&lock), message);
        }
    }

    /// Lets a client without the option act at the worst moment: another one has just subscribed on
    /// this connection, and has not restored its leases yet.
    pub(super) fn run_older_client(&mut self, io: &mut Io, id: SocketId) {
        if self
            .pause
            .as_ref()
            .is_some_and(|it| it.has_older_client && it.has_forgotten_leases(io.now))
            && let Some(node) = self.sessions.get(&id).map(|session| session.node)
            && self.servers.get(node).is_some_and(|it| it.is_primary && it.state == State::Up)
        {
            for lock in VICTIMS {
                self.hand_over(io, node, lock);
            }
        }
    }
}
