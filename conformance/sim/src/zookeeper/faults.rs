//! The faults of the ensemble's servers, and what they may cost.
//!
//! The fault of one server excuses errors, but no lost lease. Only the time in which the ensemble
//! can't commit a write counts as an outage, and that time is measured.

use std::time::Duration;

use super::tree::split;
use super::wire::Write;
use super::{Ensemble, Role, SIZE};
use crate::disturbance::Disturbance;
use crate::io::Io;
use crate::ms;
use crate::network::NodeId;
use crate::plan::Fault;
use crate::rng::Rng;

pub(super) const NAMES: &[&str] = &[
    "crash-follower",
    "crash-leader",
    "stall-follower",
    "stall-leader",
    "cut-follower",
    "cut-leader",
    "lose-majority",
    "lag-follower",
    "delete-node",
];
/// How often the length of an outage is updated while it lasts.
const OUTAGE_STEP: Duration = ms(50);
/// How long a client takes to move to another server.
const RECONNECT_TIME: Duration = ms(50);

/// A time in which the ensemble can't commit a write.
#[derive(Debug)]
pub(super) struct Outage {
    /// The index of its disturbance.
    pub(super) index: usize,
    pub(super) next_update: Duration,
}

impl Ensemble {
    pub(super) fn begin_fault(&mut self, io: &mut Io, fault: &Fault) {
        let (mut rng, now, length) = (fault.rng(), io.now, fault.length);
        let leader = self.working_leader(now).unwrap_or_else(|| rng.index(SIZE));
        let follower = (leader + 1 + rng.index(SIZE - 1)) % SIZE;
        let (kind, target) = fault.name.split_once('-').unwrap_or_default();
        let node = if target == "leader" { leader } else { follower };
        let disturbance = Disturbance {
            from: now,
            until: now + length,
            outage: RECONNECT_TIME,
            ..Disturbance::default()
        };
        let disturbance = match kind {
            "delete" => return self.delete_node(io, &mut rng),
            "lag" => {
                let lag = length / rng.pick(&[2, 10, 50]);
                io.note(|| format!("servers: node {node} lags by {lag:.0?}"));
                self.servers[node].lag = (lag, now + length.saturating_sub(lag));
                // A lost renewal, the handshake, the clean-up and the next renewal each wait that long.
                Disturbance { outage: lag * 4, ..disturbance }
            }
            "lose" => {
                for victim in [node, (node + 1 + rng.index(SIZE - 1)) % SIZE] {
                    self.break_server(io, victim, rng.pick(&["crash", "stall", "cut"]), length);
                }
                disturbance
            }
            // Noticing a silent follower costs no lease, but leaves no time for a second fault.
            "stall" | "cut" if target == "follower" => {
                self.break_server(io, node, kind, length);
                let (blocks_connections, is_noticed_late) = (true, true);
                Disturbance {
                    outage: Duration::ZERO,
                    blocks_connections,
                    is_noticed_late,
                    ..disturbance
                }
            }
            _ => {
                self.break_server(io, node, kind, length);
                Disturbance { is_noticed_late: kind != "crash", ..disturbance }
            }
        };
        io.disturb(disturbance);
    }

    fn break_server(&mut self, io: &mut Io, node: NodeId, kind: &str, length: Duration) {
        io.note(|| format!("FAULT {kind} of node {node}"));
        let until = io.now + length;
        let server = &mut self.servers[node];
        match kind {
            "crash" => {
                server.down_until = server.down_until.max(until);
                self.leave_quorum(io, node, "it has crashed");
                self.servers[node].role = Role::Down;
            }
            "stall" => {
                server.stalled_until = server.stalled_until.max(until);
                io.stall(node, until);
            }
            _ => server.cut_until = server.cut_until.max(until),
        }
    }

    /// Deletes the node of a holder or a waiter, as an administrator could.
    fn delete_node(&mut self, io: &mut Io, rng: &mut Rng) {
        let Some(leader) = self.working_leader(io.now) else { return };
        let paths = self.servers[leader].tree.ephemerals().map(|(path, _)| path);
        // Only the nodes in a queue end in a sequence number of ten digits.
        let paths: Vec<_> = paths.filter(|path| split(path).1.contains("00000")).collect();
        if paths.is_empty() {
            return;
        }
        let path = paths[rng.index(paths.len())].clone();
        io.note(|| format!("servers: {path} is deleted"));
        io.disturb(Disturbance {
            lock: Some(split(split(&path).0).1.to_owned()),
            breaks_exclusion: true,
            ..Disturbance::outage(io.now, Duration::ZERO)
        });
        self.propose_own(io, leader, 0, Write::Delete(path));
    }

    /// Begins, extends or ends the disturbance of an ensemble that can't commit.
    pub(super) fn measure_outage(&mut self, io: &mut Io) {
        let (now, is_working) = (io.now, self.working_leader(io.now).is_some());
        let until = if is_working { now } else { now + OUTAGE_STEP };
        let index = match self.outage.take() {
            Some(outage) => outage.index,
            None if is_working => return,
            None => {
                io.disturb(Disturbance { from: now, ..Disturbance::default() });
                io.disturbances.0.len() - 1
            }
        };
        let disturbance = &mut io.disturbances.0[index];
        (disturbance.until, disturbance.outage) = (until, until.saturating_sub(disturbance.from));
        self.outage = (!is_working).then_some(Outage { index, next_update: until });
    }
}
