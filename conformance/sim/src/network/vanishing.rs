//! A host that vanishes without closing its connections, and whose address a new host takes later. A
//! client learns of that only when the new host resets a connection, at its next packet.

use std::cmp::Reverse;
use std::time::Duration;

use super::losses::retransmission;
use super::{Direction, Hold, HoldKind, Network, NodeId, Payload, Socket, SocketId};
use crate::ms;

/// When a kernel first repeats a handshake. Each further pause is twice as long.
const FIRST_HANDSHAKE_PAUSE: Duration = ms(1_000);
/// How often a host starts a new handshake for a connection that probes often.
const HANDSHAKE_INTERVAL: Duration = ms(900);

impl Socket {
    /// The first moment from `end` on at which the client repeats the handshake of a new connection.
    pub(super) fn next_handshake(&self, end: Duration) -> Duration {
        let mut at = self.opened_at;
        let mut pause = FIRST_HANDSHAKE_PAUSE;
        while at < end {
            at += if self.probes_often { HANDSHAKE_INTERVAL } else { pause };
            pause *= 2;
        }
        at
    }

    /// The first keepalive probe from `end` on, if no probe has had an answer since `now`.
    fn next_probe(&self, now: Duration, end: Duration) -> Duration {
        let idle_time = if self.probes_often { ms(1_000) } else { ms(30_000) };
        let interval = if self.probes_often { ms(1_000) } else { ms(10_000) };
        let mut at = self.last_arrival[Direction::ToClient as usize] + idle_time;
        while at < end {
            at += if at < now { idle_time } else { interval };
        }
        at
    }
}

impl Network {
    /// Lets the host at a node's address vanish with these connections, `until` a new one answers.
    pub(crate) fn vanish(
        &mut self,
        (node, sockets): (NodeId, &[SocketId]),
        now: Duration,
        until: Duration,
    ) {
        self.holds.push(Hold { client: None, node: Some(node), kind: HoldKind::Vanished, until });
        for &id in sockets {
            let socket = self.socket(id);
            socket.is_open_at_node = false;
            socket.idle_without_host_until = Some(until);
            let probe = socket.next_probe(now, until);
            self.reset_by_new_host(id, probe);
            if now < self.socket(id).last_arrival[Direction::ToNode as usize] {
                self.note_unanswered_request(id, now);
            }
        }
    }

    /// Notes a request, if it is the first on a connection whose host has vanished. The kernel then
    /// sends that request again with growing pauses, and no more keepalive probes.
    pub(super) fn note_unanswered_request(&mut self, id: SocketId, now: Duration) {
        if let Some(until) = self.socket(id).idle_without_host_until.take() {
            self.reset_by_new_host(id, retransmission(now, until));
        }
    }

    /// Has the new host reset a connection in reply to a packet that is `sent` then, and at no other time.
    fn reset_by_new_host(&mut self, id: SocketId, sent: Duration) {
        let earlier = self.socket(id).pending_reset.take();
        if let Some((sequence, last_arrival)) = earlier {
            let count = self.packets.len();
            self.packets.retain(|Reverse(packet)| packet.sequence != sequence);
            if self.packets.len() == count {
                // The connection has ended already.
                return;
            }
            self.socket(id).last_arrival[Direction::ToClient as usize] = last_arrival;
        }
        let last_arrival = self.socket(id).last_arrival[Direction::ToClient as usize];
        self.enqueue(id, Direction::ToClient, Payload::Close, sent + self.latency);
        self.socket(id).pending_reset = Some((self.sent, last_arrival));
    }
}
