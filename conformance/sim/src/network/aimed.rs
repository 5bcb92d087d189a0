//! Faults that hit single packets, and prefer the requests of callers. A fault at a random time
//! rarely hits a request in flight. Each hit is a disturbance of its own, so that the rules stay in
//! force between two hits.

use std::time::Duration;

use super::{Direction, Hold, HoldKind, Network, Payload, SocketId};
use crate::ms;

/// What a fault does to the packet that it hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The packet is lost, and TCP sends it again.
    Delay,
    /// The connection breaks for the client. The request arrives later, without those behind it.
    Strand,
    /// The request arrives. Then all connections of its client break, and new ones are refused for
    /// this long.
    Cut(Duration),
}

/// A fault that waits for packets of one client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Aim {
    pub(crate) client: usize,
    pub(crate) effect: Effect,
    /// When the next packet may be hit, and the last one.
    pub(crate) from: Duration,
    pub(crate) until: Duration,
}

/// A packet that was hit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hit {
    pub(crate) socket: SocketId,
    pub(crate) effect: Effect,
    /// For how long the packet is delayed, or the client is cut off.
    pub(crate) length: Duration,
}

impl Network {
    /// Decides whether a fault hits the data that is sent now.
    pub(super) fn find_hit(
        &mut self,
        socket: SocketId,
        to: Direction,
        now: Duration,
    ) -> Option<Hit> {
        let client = self.socket(socket).client;
        let is_ready =
            |aim: &&mut Aim| aim.client == client && (aim.from..aim.until).contains(&now);
        let aim = self.aims.iter_mut().find(is_ready)?;
        let is_request = to == Direction::ToNode;
        let one_in = match aim.effect {
            Effect::Cut(_) if is_request => 2,
            Effect::Delay | Effect::Strand if is_request && self.has_calls => 2,
            Effect::Strand if is_request => 30,
            Effect::Delay => 15,
            _ => return None,
        };
        if !self.rng.one_in(one_in) {
            return None;
        }
        let (length, pause) = match aim.effect {
            Effect::Delay => (self.rng.millis(100..1_500), ms(500)),
            Effect::Strand => (ms(self.rng.pick(&[100, 300, 600, 600, 3_000])), ms(2_500)),
            Effect::Cut(length) => (length, aim.until),
        };
        aim.from = now + length + pause;
        let hit = Hit { socket, effect: aim.effect, length };
        self.hits.push(hit);
        Some(hit)
    }

    /// Breaks the connections that a hit breaks, once its packet is on its way.
    pub(super) fn break_after(&mut self, Hit { socket, effect, length }: Hit, now: Duration) {
        let client = self.socket(socket).client;
        let (sockets, noticed) = match effect {
            Effect::Delay => return,
            Effect::Strand => (vec![socket], now + self.rng.millis(0..40)),
            Effect::Cut(_) => {
                let (kind, until) = (HoldKind::Refused, now + length);
                self.holds.push(Hold { client: Some(client), node: None, kind, until });
                let all = (0..).zip(&self.sockets);
                let own = all.filter(|(_, it)| it.client == client && it.is_open_at_node);
                (own.map(|(id, _)| id).collect(), now)
            }
        };
        for id in sockets {
            self.enqueue(id, Direction::ToNode, Payload::Close, now);
            self.enqueue(id, Direction::ToClient, Payload::Close, noticed);
        }
    }
}
