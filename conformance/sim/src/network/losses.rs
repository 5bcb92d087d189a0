//! Requests that the network has lost. The client's kernel sends them again, even after a normal
//! close. Only a reset discards them, from either end.

use std::cmp::Reverse;
use std::time::Duration;

use super::{Direction, Effect, Hit, HoldKind, Network, Packet, Payload, SocketId};
use crate::ms;

/// TCP's first pause before it sends a packet again. Each further one is twice as long.
const FIRST_PAUSE: Duration = ms(200);

/// The first moment from `end` on at which TCP sends a packet again that it first `sent` earlier.
pub(super) fn retransmission(sent: Duration, end: Duration) -> Duration {
    let (mut at, mut pause) = (sent, FIRST_PAUSE);
    while at < end {
        (at, pause) = (at + pause, pause * 2);
    }
    at
}

impl Network {
    /// Notes whether the request that is sent next gets lost, and delays its connection if so.
    pub(super) fn note_loss(
        &mut self,
        id: SocketId,
        hit: Option<Hit>,
        arrival: Duration,
        now: Duration,
    ) {
        let socket = &mut self.sockets[id as usize];
        // Later requests wait behind the first lost one.
        if socket.lost.is_some_and(|(_, resent)| now < resent) {
            return;
        }
        let holds = self.holds.iter().filter(|hold| now < hold.until && hold.applies_to(socket));
        let ends = holds.filter_map(|hold| match hold.kind {
            HoldKind::Partition => Some(hold.until),
            HoldKind::Loss => Some(retransmission(now, hold.until)),
            _ => None,
        });
        let delayed = hit.filter(|hit| hit.effect == Effect::Delay).map(|_| arrival);
        if let Some(resent) = ends.chain(delayed).max() {
            socket.lost = Some((self.sent + 1, resent));
            socket.last_arrival[0] = socket.last_arrival[0].max(resent);
        }
    }

    /// When the kernel delivers the last lost request of a client's process that has ended at `exit`.
    pub(crate) fn last_retransmission(&self, client: usize, exit: Duration) -> Option<Duration> {
        let own = self.sockets.iter().filter(|it| it.client == client && it.last_sent[0] <= exit);
        own.filter_map(|socket| socket.lost.map(|(_, resent)| resent)).max()
    }

    /// Discards the lost requests of a connection whose client has seen it end: nothing is left that
    /// would send or receive them.
    pub(crate) fn end_retransmissions(&mut self, id: SocketId, now: Duration) {
        if self.socket(id).lost.is_some_and(|(_, resent)| now < resent) {
            self.abort(id, now);
        }
    }

    /// Resets a connection at its client. A request that is merely slow, or that a proxy or a stalled
    /// node has received, still arrives.
    pub(crate) fn abort(&mut self, id: SocketId, now: Duration) {
        if let Some((first, _)) = self.socket(id).lost.take().filter(|(_, resent)| now < *resent) {
            let is_own = |it: &Packet| it.socket == id && it.direction == Direction::ToNode;
            self.packets.retain(|Reverse(it)| !is_own(it) || it.sequence < first);
            let rest = self.packets.iter().filter(|Reverse(it)| is_own(it));
            self.socket(id).last_arrival[0] = rest.map(|it| it.0.arrival).max().unwrap_or(now);
        }
        self.send(id, Direction::ToNode, Payload::Close, now);
    }
}
