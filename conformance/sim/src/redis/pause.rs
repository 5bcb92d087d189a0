//! The servers' side of the recovery pause: their history, and what the pause changes about faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::faults::VICTIMS;
use super::holders::evicted_holder;
use super::resp::Reply;
use super::scripts::pause_hash;
use super::{Redis, State};
use crate::deployment::Deployment;
use crate::disturbance::{Disturbance, Subject};
use crate::history::Access;
use crate::io::Io;
use crate::ms;
use crate::network::{NodeId, SocketId};
use crate::plan::Feature;
use crate::violation::Rule;

/// The clients' `recovery_pause`, which is their longest TTL. No default pause is longer.
pub(super) const PAUSE: Duration = ms(10_000);
/// The default pause protects a holder that reaches the server this long after the first client.
const RETURN_TIME: Duration = ms(1_000);
/// How long the servers have been running at the start.
const UPTIME: Duration = ms(3_600_000);

/// What `INFO` shows of a server's past.
#[derive(Debug, Default)]
pub(super) struct History {
    restarts: u32,
    /// The number of promotions since the last start.
    promotions: u32,
    restarted_at: Option<Duration>,
    /// Whether the server has lacked its scripts without a restart, as a new one does. A proxy's error
    /// for the pause's script looks the same to a client.
    may_seem_new: bool,
    /// When the pause began that the server's latest start or promotion has called for.
    pause_began: Option<Duration>,
}

impl History {
    pub(super) fn restart(&mut self, now: Duration) {
        *self = Self { restarts: self.restarts + 1, restarted_at: Some(now), ..Self::default() };
    }

    pub(super) fn promote(&mut self) {
        self.promotions += 1;
        self.forget_pause();
    }

    pub(super) fn seem_new(&mut self) {
        self.may_seem_new = true;
        self.forget_pause();
    }

    /// Allows a further pause, as the server has a new reason for one, or no memo of the last.
    pub(super) fn forget_pause(&mut self) {
        self.pause_began = None;
    }

    /// The `run_id` changes at each start, and the `master_replid` also at each promotion.
    pub(super) fn info(&self, node: NodeId, now: Duration) -> String {
        let Self { restarts, promotions, restarted_at, .. } = *self;
        let uptime = restarted_at.map_or(UPTIME + now, |at| now.saturating_sub(at)).as_secs();
        let offset = if promotions == 0 { -1 } else { 1 };
        format!(
            "run_id:{node}a{restarts}\r\nuptime_in_seconds:{uptime}\r\n\
             master_replid:{node}a{restarts}b{promotions}\r\nsecond_repl_offset:{offset}\r\n"
        )
    }
}

/// Which recovery pause the clients make.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PauseKind {
    /// The default, of about a second.
    #[default]
    Short,
    /// `recovery_pause=10s`.
    Fixed,
    /// `recovery_pause=0`.
    Off,
}

/// A client's subscription, whose channel tells its process from a later one.
pub(super) type Listener = (usize, Vec<u8>);

/// A shard's latest loss of data that the pause covers.
#[derive(Debug)]
struct Loss {
    /// The fault's index among the disturbances.
    index: usize,
    /// When the first client reached the server that serves since.
    first_contact: Option<Duration>,
    /// After an empty restart, the clients whose connections it has broken.
    listeners: Vec<Listener>,
    /// The connections that have asked for the pause in time.
    connections: Vec<SocketId>,
}

/// The clients' recovery pause, and the faults that it has had to cover.
#[derive(Debug, Default)]
pub(super) struct Pause {
    pub(super) kind: PauseKind,
    has_older_client: bool,
    /// Until when a holder may rely on a lease that a server has forgotten.
    forgotten_until: Duration,
    losses: BTreeMap<usize, Loss>,
    /// The leases that were released by force, each with its server and the time.
    forced: BTreeSet<(Arc<[u8]>, NodeId, Duration)>,
}

impl Pause {
    pub(super) fn new(features: &[Feature]) -> Self {
        let kind = if features.contains(&Feature::RecoveryPause) {
            PauseKind::Fixed
        } else if features.contains(&Feature::NoPause) {
            PauseKind::Off
        } else {
            PauseKind::Short
        };
        let has_older_client = kind == PauseKind::Fixed && features.contains(&Feature::OlderClient);
        Self { kind, has_older_client, ..Self::default() }
    }

    pub(super) fn is_on(&self) -> bool {
        self.kind != PauseKind::Off
    }

    pub(super) fn has_forgotten_leases(&self, now: Duration) -> bool {
        now < self.forgotten_until
    }
}

impl Redis {
    /// The subscriptions on a server, of the clients that no fault has disturbed lately.
    pub(super) fn listeners(&self, io: &mut Io, node: NodeId) -> Vec<Listener> {
        let mut listeners = Vec::new();
        for (&id, session) in self.sessions.iter().filter(|(_, session)| session.node == node) {
            let client = io.network.socket(id).client;
            let subject = Subject::new(client, "", Access::Exclusive);
            let mut faults = io.disturbances.affecting(subject, io.now, io.now);
            if faults.all(|one| one.outage.is_zero() && !one.pauses_grants) {
                let channels = session.channels.iter().chain(&session.shard_channels);
                let own = channels.filter(|channel| !channel.ends_with(b"forced"));
                listeners.extend(own.map(|channel| (client, channel.clone())));
            }
        }
        listeners
    }

    /// Takes back the excuse for two holders and for lost leases, if the pause covers this fault. It
    /// doesn't if the old primary goes on serving, or if a proxy hides the fault from the holders.
    pub(super) fn apply_pause(
        &mut self,
        io: &Io,
        (name, shard): (&str, usize),
        mut listeners: Vec<Listener>,
        fault: Disturbance,
    ) -> Disturbance {
        let is_covered = matches!(
            name,
            "restart-empty" | "restart-stale" | "vanish" | "fail-over-crashed" | "fail-back"
        );
        if !is_covered || !self.pause.is_on() || self.proxy.is_some() {
            return fault;
        }
        self.pause.forgotten_until = fault.from + PAUSE;
        listeners.retain(|_| name == "restart-empty");
        let index = io.disturbances.0.len();
        let loss = Loss { index, first_contact: None, listeners, connections: Vec::new() };
        self.pause.losses.insert(shard, loss);
        Disturbance {
            breaks_exclusion: false,
            ends_leases: false,
            needs_reclaims: true,
            // No client can have reached the server by then.
            restores_until: fault.until + RETURN_TIME,
            outlasts_leases: self.pause.kind == PauseKind::Fixed,
            ..fault
        }
    }

    /// The loss of data that a server has to make a pause for, if it is ready to serve.
    fn loss_on(&mut self, node: NodeId, now: Duration) -> Option<&mut Loss> {
        let server = self.servers.get(node)?;
        let is_ready = self.shards[server.shard].primary == node
            && server.state == State::Up
            && !self.refuses_writes(node, now);
        self.pause.losses.get_mut(&server.shard).filter(|_| is_ready)
    }

    /// Gives the holders more time, if a client from before an empty restart is back in time.
    pub(super) fn note_return(&mut self, io: &mut Io, id: SocketId, node: NodeId, channel: &[u8]) {
        let listener = (io.network.socket(id).client, channel.to_vec());
        let Some(loss) = self.loss_on(node, io.now) else { return };
        let is_in_time = loss.first_contact.is_some_and(|at| io.now < at + RETURN_TIME);
        let fault = &io.disturbances.0[loss.index];
        // These may remove the memo, or keep the client's request from counting.
        let is_disturbed =
            io.disturbances.0[loss.index + 1..].iter().any(|it| !it.pauses_grants && !it.evicts);
        if is_in_time && !is_disturbed && loss.listeners.contains(&listener) {
            // The client's clock may be 2 % fast.
            let until = fault.restores_until.max(fault.from + PAUSE * 98 / 100);
            io.disturbances.0[loss.index].restores_until = until;
        }
    }

    /// Records the pause that a script has told a client to make, if the server has a reason.
    pub(super) fn note_pause(&mut self, io: &mut Io, id: SocketId, node: NodeId, reply: &Reply) {
        let client = io.network.socket(id).client;
        if let Some(loss) = self.loss_on(node, io.now) {
            let fault = &mut io.disturbances.0[loss.index];
            if loss.first_contact.is_none() {
                (loss.first_contact, fault.restores_until) = (Some(io.now), io.now + RETURN_TIME);
            }
            if io.now <= fault.restores_until && !loss.connections.contains(&id) {
                loss.connections.push(id);
                fault.returns.push((client, io.now));
            }
        }
        let History { restarts, promotions, may_seem_new, .. } = self.servers[node].history;
        if let Reply::List(parts) = reply
            && let [_, Reply::Int(left @ 1..), ..] = parts[..]
            && (restarts + promotions > 0 || may_seem_new)
        {
            self.check_pause_ends(io, node, ms(left.unsigned_abs()));
            // The client adds 1 %, and its clock may be 1 % slow.
            let length = ms(left.unsigned_abs()).min(PAUSE) * 102 / 100;
            io.disturb(Disturbance {
                client: Some(client),
                outage: Duration::ZERO,
                pauses_grants: true,
                delays_jobs: true,
                spares_releases: true,
                forgets_places: true,
                ..Disturbance::outage(io.now, length)
            });
        }
    }

    /// Checks that a pause with this time `left` ends in time after it began. Otherwise each pause
    /// that a script reports would excuse the next delay.
    fn check_pause_ends(&mut self, io: &mut Io, node: NodeId, left: Duration) {
        // The memo counts by the server's clock, and clients can't reach it after its slot has moved.
        if self.has_clock_stepped || self.slots.has_moved() || self.refuses_writes(node, io.now) {
            return;
        }
        let began = *self.servers[node].history.pause_began.get_or_insert(io.now);
        if began + PAUSE + ms(2) < io.now + left {
            let message = format!("node {node} still pauses, which it began at {began:.3?}");
            io.fail(Rule::Recovery, None, message);
        }
    }

    /// Excuses a promotion that some clients can't see. A cluster's node keeps its connections when
    /// its role changes, so a client that has left one unused since the node's last time as a primary
    /// doesn't ask for a pause again. Without `INFO`, a former primary shows no sign of its promotion.
    pub(super) fn note_unseen_promotion(&self, io: &mut Io, node: NodeId) {
        let mut sessions = self.sessions.values();
        let is_unseen = sessions.any(|it| it.node == node && !it.shard_channels.is_empty())
            || !self.has_info && self.servers[node].scripts.contains(&pause_hash());
        if self.pause.is_on() && is_unseen {
            let (shard, instant) =
                (self.shard_of_node(node), Disturbance::outage(io.now, Duration::ZERO));
            io.disturb(Disturbance { shard, breaks_exclusion: true, ..instant });
        }
    }

    /// Records a grant from a queue that may be stale. It counts as later than a forgotten lease.
    pub(super) fn note_hand_over(&self, io: &mut Io, lock: &str) {
        if self.pause.has_forgotten_leases(io.now) {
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
        let Some(pause) = (after != before).then_some(&mut self.pause) else { return };
        if script == "force_release" {
            return pause.forced.extend(before.map(|token| (token, node, io.now)));
        }
        let is_undone = pause.forced.iter().any(|(token, on, at)| {
            (Some(token), *on) == (after.as_ref(), node)
                && !io
                    .disturbances
                    .0
                    .iter()
                    .any(|one| (one.loses_data || one.evicts) && *at <= one.until)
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
        if self.pause.has_older_client
            && self.pause.has_forgotten_leases(io.now)
            && let Some(node) = self.sessions.get(&id).map(|session| session.node)
            && self.servers.get(node).is_some_and(|it| it.is_primary && it.state == State::Up)
        {
            for lock in VICTIMS {
                // That client's guard would rebuild an evicted lock, and find it taken.
                let data = self.keyspace(node, io.now);
                if data.entry(lock).is_some() || evicted_holder(data, lock).is_none() {
                    self.hand_over(io, node, lock);
                }
            }
        }
    }
}
