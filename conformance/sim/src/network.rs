//! TCP connections between clients and nodes. A connection delivers its packets in order, but may
//! delay them, split them, hold them back or drop them all.

mod aimed;
mod losses;
mod vanishing;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

pub(crate) use self::aimed::{Aim, Effect, Hit};
use crate::rng::Rng;

/// Identifies a server that clients connect to.
pub type NodeId = usize;
/// Identifies a connection. No id is used twice in a run.
pub type SocketId = u32;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Payload {
    /// A client's request for a connection, or the node's consent.
    Open,
    Data(Vec<u8>),
    /// The end of a connection, or a node's refusal of one.
    Close,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Direction {
    ToNode,
    ToClient,
}

/// A packet on its way. Packets are ordered by their arrival, and then by when they were sent.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Packet {
    pub(crate) arrival: Duration,
    sequence: u64,
    pub(crate) socket: SocketId,
    pub(crate) direction: Direction,
    pub(crate) payload: Payload,
}

#[derive(Debug)]
pub(crate) struct Socket {
    pub(crate) client: usize,
    pub(crate) node: NodeId,
    pub(crate) opened_at: Duration,
    /// When a fault has broken the connection.
    broken_at: Option<Duration>,
    /// Whether the node has accepted the connection, and has not seen it end.
    pub(crate) is_open_at_node: bool,
    /// Whether packets vanish, for each [`Direction`].
    pub(crate) drops: [bool; 2],
    last_sent: [Duration; 2],
    last_arrival: [Duration; 2],
    /// How much later than others this connection resumes after a hold.
    lag: Duration,
    /// The first packet to the node that was lost, and when the client's kernel sends it again.
    lost: Option<(u64, Duration)>,
    /// Whether the client has asked for a keepalive probe in each second.
    probes_often: bool,
    /// When a new host answers, if the connection's own has vanished and no request was sent since.
    idle_without_host_until: Option<Duration>,
    /// The packet by which that host resets the connection, and the arrival of the packet before it.
    pending_reset: Option<(u64, Duration)>,
}

/// A rule that delays packets for a time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hold {
    pub(crate) client: Option<usize>,
    pub(crate) node: Option<NodeId>,
    pub(crate) kind: HoldKind,
    pub(crate) until: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HoldKind {
    /// No packet passes. TCP sends them again afterwards.
    Partition,
    /// As `Partition`, but a request is sent again only after TCP's growing pauses.
    Loss,
    /// The node reads nothing, but its kernel accepts connections.
    NodeStalled,
    ClientPaused,
    NoNewConnections,
    /// No host answers a handshake, which the client repeats with pauses.
    Vanished,
    /// New connections fail at once.
    Refused,
    /// Each packet takes up to this much longer.
    Slow(Duration),
    /// Data arrives in small pieces.
    Split,
    /// Connections break right after a request, and are slow to open. A reset at a random time
    /// would rarely hit a request in flight.
    Flaky,
}

impl Hold {
    fn applies_to(&self, socket: &Socket) -> bool {
        self.client.is_none_or(|client| client == socket.client)
            && self.node.is_none_or(|node| node == socket.node)
    }

    fn blocks(&self, packet: &Packet) -> bool {
        let (is_to_node, is_open) =
            (packet.direction == Direction::ToNode, packet.payload == Payload::Open);
        match self.kind {
            HoldKind::Partition | HoldKind::Loss => true,
            HoldKind::NodeStalled => is_to_node && !is_open,
            HoldKind::ClientPaused => !is_to_node,
            // The end of a connection must not overtake its start.
            HoldKind::NoNewConnections
            | HoldKind::Vanished
            | HoldKind::Refused
            | HoldKind::Slow(_)
            | HoldKind::Split
            | HoldKind::Flaky => false,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Network {
    rng: Rng,
    /// The longest time that a packet takes without a fault.
    latency: Duration,
    /// A constant time that each packet takes in addition.
    pub(crate) distance: Duration,
    pub(crate) sockets: Vec<Socket>,
    pub(crate) holds: Vec<Hold>,
    pub(crate) aims: Vec<Aim>,
    /// The hits that are not recorded as disturbances yet.
    pub(crate) hits: Vec<Hit>,
    /// Whether the data that is sent now comes from calls, and not from background work.
    pub(crate) has_calls: bool,
    packets: BinaryHeap<Reverse<Packet>>,
    sent: u64,
}

/// The addresses of the client's end of a connection, and of the server's, which is on another host.
pub fn endpoints(socket: SocketId) -> (SocketAddr, SocketAddr) {
    let client = SocketAddr::new(Ipv4Addr::from(0x0A00_0000 + socket).into(), 40_000);
    (client, SocketAddr::new(Ipv4Addr::new(192, 0, 2, 1).into(), 6379))
}

impl Network {
    pub(crate) fn new(mut rng: Rng) -> Self {
        let latency = Duration::from_micros(rng.pick(&[200, 1_000, 5_000]));
        let (sockets, holds, packets) = (Vec::new(), Vec::new(), BinaryHeap::new());
        let (aims, hits) = (Vec::new(), Vec::new());
        Self {
            rng,
            latency,
            distance: Duration::ZERO,
            sockets,
            holds,
            aims,
            hits,
            has_calls: false,
            packets,
            sent: 0,
        }
    }

    pub(crate) fn socket(&mut self, id: SocketId) -> &mut Socket {
        &mut self.sockets[id as usize]
    }

    pub(crate) fn connect(&mut self, client: usize, node: NodeId, now: Duration) -> SocketId {
        self.connect_with(client, node, false, now)
    }

    pub(crate) fn connect_with(
        &mut self,
        client: usize,
        node: NodeId,
        probes_often: bool,
        now: Duration,
    ) -> SocketId {
        let id = SocketId::try_from(self.sockets.len()).unwrap_or(SocketId::MAX);
        let mut socket = Socket {
            client,
            node,
            opened_at: now,
            broken_at: None,
            is_open_at_node: false,
            drops: [false; 2],
            last_sent: [Duration::MAX; 2],
            last_arrival: [now; 2],
            lag: self.rng.millis(0..2),
            lost: None,
            probes_often,
            idle_without_host_until: None,
            pending_reset: None,
        };
        for hold in self.holds.iter().filter(|hold| hold.until > now) {
            let opens_at = match hold.kind {
                HoldKind::NoNewConnections => hold.until,
                HoldKind::Vanished => socket.next_handshake(hold.until),
                HoldKind::Flaky => hold.until.min(now + self.rng.millis(0..500)),
                _ => continue,
            };
            if hold.applies_to(&socket) {
                socket.last_arrival[0] = socket.last_arrival[0].max(opens_at);
            }
        }
        let refuses = |hold: &Hold| {
            hold.kind == HoldKind::Refused && now < hold.until && hold.applies_to(&socket)
        };
        let is_refused = self.holds.iter().any(refuses);
        self.sockets.push(socket);
        if is_refused {
            self.send(id, Direction::ToClient, Payload::Close, now);
        } else {
            self.send(id, Direction::ToNode, Payload::Open, now);
        }
        id
    }

    pub(crate) fn send(&mut self, id: SocketId, to: Direction, payload: Payload, now: Duration) {
        let socket = &self.sockets[id as usize];
        let (mut longest, mut splits, mut breaks) = (self.latency, false, false);
        let is_request = to == Direction::ToNode && matches!(payload, Payload::Data(_));
        for hold in self.holds.iter().filter(|hold| hold.until > now && hold.applies_to(socket)) {
            match hold.kind {
                HoldKind::Slow(delay) => longest += delay,
                HoldKind::Split => splits = true,
                HoldKind::Flaky => breaks |= is_request && self.rng.one_in(4),
                _ => {}
            }
        }
        let arrival = now + self.latency / 4 + longest * self.rng.pick(&[1, 2, 3, 5, 8, 12]) / 16;
        // What is written at one moment arrives together, as a server's replies to a pipeline do.
        let was_sent = std::mem::replace(&mut self.socket(id).last_sent[to as usize], now);
        let arrival = if was_sent == now { now } else { arrival + self.distance };
        let hit = matches!(payload, Payload::Data(_)).then(|| self.find_hit(id, to, now)).flatten();
        let delay = hit.filter(|hit| !matches!(hit.effect, Effect::Cut(_))).map(|hit| hit.length);
        let arrival = arrival + delay.unwrap_or_default();
        if is_request {
            self.note_loss(id, hit, arrival, now);
            self.note_unanswered_request(id, now);
        }
        match payload {
            Payload::Data(bytes) if splits => {
                let (mut rest, mut arrival) = (&bytes[..], arrival);
                while !rest.is_empty() {
                    let (piece, later) = rest.split_at(1 + self.rng.index(rest.len()));
                    self.enqueue(id, to, Payload::Data(piece.to_vec()), arrival);
                    (rest, arrival) = (later, arrival + self.rng.millis(0..1));
                }
            }
            payload => self.enqueue(id, to, payload, arrival),
        }
        if let Some(hit) = hit {
            self.break_after(hit, now);
        } else if breaks {
            // The node may or may not get the request. The client never gets the response.
            if self.rng.one_in(3) {
                self.reset(id, &[Direction::ToNode], now);
            } else {
                self.enqueue(id, Direction::ToNode, Payload::Close, now);
            }
            self.enqueue(id, Direction::ToClient, Payload::Close, now);
        }
    }

    fn enqueue(&mut self, id: SocketId, direction: Direction, payload: Payload, arrival: Duration) {
        let last = &mut self.socket(id).last_arrival[direction as usize];
        *last = arrival.max(*last);
        let arrival = *last;
        self.sent += 1;
        let packet = Packet { arrival, sequence: self.sent, socket: id, direction, payload };
        self.packets.push(Reverse(packet));
    }

    /// Breaks a connection. Packets on their way are lost, and the ends in `notified` see it end.
    pub(crate) fn reset(&mut self, id: SocketId, notified: &[Direction], now: Duration) {
        self.socket(id).broken_at.get_or_insert(now);
        self.packets
            .retain(|Reverse(packet)| packet.socket != id || !notified.contains(&packet.direction));
        for &direction in notified {
            self.socket(id).drops[direction as usize] = false;
            self.send(id, direction, Payload::Close, now);
        }
    }

    /// Whether a connection replaces one that a fault has broken in its first second.
    pub(crate) fn follows_broken_setup(&self, id: SocketId) -> bool {
        let (new, second) = (&self.sockets[id as usize], Duration::from_secs(1));
        self.sockets[..id as usize].iter().filter(|old| old.client == new.client).any(|old| {
            old.broken_at
                .is_some_and(|at| at < old.opened_at + second && new.opened_at < at + second)
        })
    }

    /// When the last packet of a connection has arrived, or will arrive unless it is held back.
    pub(crate) fn last_arrival(&self, id: SocketId) -> Duration {
        let [to_node, to_client] = self.sockets[id as usize].last_arrival;
        to_node.max(to_client)
    }

    pub(crate) fn next_arrival(&self) -> Duration {
        self.packets.peek().map_or(Duration::MAX, |Reverse(packet)| packet.arrival)
    }

    /// Takes the next packet. Returns `None` if it is dropped, or held back for later.
    pub(crate) fn take_packet(&mut self) -> Option<Packet> {
        let Reverse(mut packet) = self.packets.pop()?;
        let socket = &self.sockets[packet.socket as usize];
        if socket.drops[packet.direction as usize] {
            return None;
        }
        let holds =
            self.holds.iter().filter(|hold| hold.applies_to(socket) && hold.blocks(&packet));
        match holds.map(|hold| hold.until + socket.lag).max() {
            Some(until) if until > packet.arrival => {
                packet.arrival = until;
                self.packets.push(Reverse(packet));
                None
            }
            _ => Some(self.with_following_data(packet)),
        }
    }

    /// Appends the data that arrives on a packet's connection at the same moment.
    fn with_following_data(&mut self, mut packet: Packet) -> Packet {
        while let Payload::Data(bytes) = &mut packet.payload
            && let Some(Reverse(next)) = self.packets.peek()
            && (next.arrival, next.socket, next.direction)
                == (packet.arrival, packet.socket, packet.direction)
            && let Payload::Data(more) = &next.payload
        {
            bytes.extend_from_slice(more);
            self.packets.pop();
        }
        packet
    }
}
