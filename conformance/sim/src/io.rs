//! What the parts of a simulation share: the time, the network and the record of the run.

use std::any::Any;
use std::time::Duration;

use fencelock::portable::Client;

use crate::defect::Defect;
use crate::deployment::{Deployment, Holder};
use crate::disturbance::{Disturbance, Disturbances};
use crate::network::{Direction, Hold, HoldKind, Network, NodeId, Packet, Payload, SocketId};
use crate::passwords::{self, Passwords};
use crate::plan::{Feature, Plan};
use crate::rng::Rng;
use crate::tally::Tally;
use crate::timeline::Timeline;
use crate::violation::{Rule, Violation};

/// The time since 1970 at which each run starts.
pub const START: Duration = Duration::from_hours(500_000);

/// A simulated server's access to the rest of the simulation.
#[derive(Debug)]
pub struct Io {
    /// The true time since the start of the run.
    pub now: Duration,
    /// The servers' source of randomness.
    pub rng: Rng,
    pub(crate) network: Network,
    pub(crate) timeline: Timeline,
    pub(crate) disturbances: Disturbances,
    /// The first broken rule, which ends the run.
    pub(crate) violation: Option<Violation>,
    /// Set if the password rotates.
    pub(crate) passwords: Option<Passwords>,
    /// The texts that no error and no log line may have.
    pub(crate) secrets: Vec<String>,
    /// The id of the election's leader at each moment at which a server read that lock, or an empty
    /// text. `None` in a run without watches.
    pub(crate) leaders: Option<Vec<(Duration, String)>>,
    pub(crate) defect: Option<Defect>,
    /// The cases that only the servers see.
    pub(crate) tally: Tally,
}

impl Io {
    /// Creates the surroundings of a run. A timeline is kept only if `has_timeline`.
    pub fn new(seed: u64, has_timeline: bool) -> Self {
        Self {
            now: Duration::ZERO,
            rng: Rng::new(seed, 1),
            network: Network::new(Rng::new(seed, 2)),
            timeline: Timeline::new(has_timeline),
            disturbances: Disturbances::default(),
            violation: None,
            passwords: None,
            secrets: Vec::new(),
            leaders: None,
            defect: None,
            tally: Tally::default(),
        }
    }

    /// Creates the surroundings for a plan's features.
    pub(crate) fn for_plan(plan: &Plan, has_timeline: bool) -> Self {
        let has_passwords = plan.has(Feature::Credentials);
        crate::secrets::record_log(has_passwords || plan.has(Feature::Passing));
        Self {
            passwords: has_passwords.then(|| Passwords::new(plan)),
            secrets: has_passwords.then(|| passwords::PREFIX.to_owned()).into_iter().collect(),
            leaders: plan.has(Feature::Watch).then(Vec::new),
            defect: plan.defect,
            ..Self::new(plan.seed, has_timeline)
        }
    }

    /// Records whom a server has as the election's leader, as it serves a request for that lock.
    pub fn observe_leader(&mut self, leader: impl FnOnce() -> Option<Holder>) {
        if let Some(leaders) = &mut self.leaders {
            leaders.push((self.now, leader().map_or_default(|leader| leader.id)));
        }
    }

    /// Sends bytes to the client of a connection.
    pub fn send(&mut self, socket: SocketId, bytes: Vec<u8>) {
        self.network.send(socket, Direction::ToClient, Payload::Data(bytes), self.now);
    }

    /// Closes the server's end of a connection. The deployment gets no further input from it.
    pub fn close(&mut self, socket: SocketId) {
        if std::mem::take(&mut self.network.socket(socket).is_open_at_node) {
            self.network.send(socket, Direction::ToClient, Payload::Close, self.now);
        }
    }

    /// Holds back all input of a node until a moment, as if its process were stopped.
    pub fn stall(&mut self, node: NodeId, until: Duration) {
        let hold = Hold { client: None, node: Some(node), kind: HoldKind::NodeStalled, until };
        self.network.holds.push(hold);
    }

    /// Cuts a client off from some nodes for a time.
    pub fn cut_off(&mut self, client: usize, nodes: impl Iterator<Item = NodeId>, time: Duration) {
        let (client, kind, until) = (Some(client), HoldKind::Partition, self.now + time);
        self.network.holds.extend(nodes.map(|node| Hold { client, node: Some(node), kind, until }));
        let lasting = Disturbance::outage(self.now, time);
        self.disturb(Disturbance { client, outage: time + crate::ms(1_000), ..lasting });
    }

    /// Records the effects of a fault, for the checks.
    pub fn disturb(&mut self, disturbance: Disturbance) {
        self.disturbances.0.push(disturbance);
    }

    /// Adds a line to the timeline. `text` is called only if a timeline is kept.
    pub fn note(&mut self, text: impl FnOnce() -> String) {
        self.timeline.add_line(self.now, text);
    }

    /// Adds a line about a connection to the timeline.
    pub fn note_on(&mut self, socket: SocketId, text: impl FnOnce() -> String) {
        let (client, node) = (self.network.socket(socket).client, self.network.socket(socket).node);
        self.note(|| format!("    client {client} #{socket} node {node}: {}", text()));
    }

    /// Delivers the next packet to its node, or returns it if it is for a client.
    pub(crate) fn deliver(&mut self, deployment: &mut dyn Deployment) -> Option<Packet> {
        let packet = self.network.take_packet()?;
        self.timeline.add_to_digest(&packet);
        if packet.direction == Direction::ToClient {
            return Some(packet);
        }
        let id = packet.socket;
        let (node, is_open) =
            (self.network.socket(id).node, self.network.socket(id).is_open_at_node);
        match packet.payload {
            Payload::Open => {
                let is_accepted = deployment.accept(self, node, id);
                self.network.socket(id).is_open_at_node = is_accepted;
                let reply = if is_accepted { Payload::Open } else { Payload::Close };
                self.network.send(id, Direction::ToClient, reply, self.now);
            }
            Payload::Data(bytes) if is_open => deployment.receive(self, id, &bytes),
            Payload::Close if is_open => {
                self.network.socket(id).is_open_at_node = false;
                deployment.hang_up(self, id);
            }
            _ => {}
        }
        None
    }

    /// Checks the invariants of the client with this number, whose events were just drained.
    pub(crate) fn check_invariants(&mut self, number: usize, client: &Client) {
        if let Err(problem) = client.check_invariants() {
            self.fail(Rule::Invariants, None, format!("in client {number}, {problem}"));
        }
    }

    /// Ends the run with a panic that was caught, so that the failure names its seed.
    pub(crate) fn fail_by_panic(&mut self, panic: &(dyn Any + Send)) {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or_default();
        self.fail(Rule::NoCrash, None, format!("panic: {text}"));
    }

    /// Ends the run with a broken rule.
    pub(crate) fn fail(&mut self, rule: Rule, lock: Option<&str>, message: String) {
        if self.violation.is_none() {
            self.note(|| format!("BROKEN {rule:?}: {message}"));
            let lock = lock.map(str::to_owned);
            self.violation = Some(Violation { rule, at: self.now, lock, message });
        }
    }
}
