//! A client that takes the lock once, and what is in flight between it and the server.

use super::server::{Answer, Request};
use super::tables::Grant;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    #[default]
    Idle,
    /// The client has sent an acquire, and has no response yet.
    Asking,
    Queued,
    Holding,
    /// The client holds the lock, and was told to reclaim its lease.
    Claiming,
    Over,
}

/// A transaction that reads, calls `check`, and writes. It is stale once a rival has written since it read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Transaction {
    #[default]
    NotBegun,
    Fresh,
    Stale,
    Ended,
}

#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Client {
    pub phase: Phase,
    /// The ticks left on the lease by the client's clock. For a waiter: on a lease granted by message.
    pub left: u8,
    /// The client's grant. It is kept after the lease ends, to model a late writer.
    pub grant: Option<Grant>,
    /// A response in flight, and the ticks left on a lease that it brings.
    pub late: Option<(Answer, u8)>,
    /// A request in flight whose response the client no longer waits for.
    pub straggler: Option<Request>,
    pub message: Option<Grant>,
    pub transaction: Transaction,
}

impl Client {
    pub(super) fn holds(&self) -> bool {
        matches!(self.phase, Phase::Holding | Phase::Claiming)
    }

    pub(super) fn waits(&self) -> bool {
        matches!(self.phase, Phase::Asking | Phase::Queued)
    }

    /// For how many ticks the client may hold the lock without another request.
    pub(super) fn max_hold_ticks(&self) -> u8 {
        let promised = match self.late {
            Some((Answer::Granted(_) | Answer::Renewed, left)) => left,
            Some((Answer::Queued, left)) if self.message.is_some() => left,
            _ => 0,
        };
        promised.max(if self.holds() || self.message.is_some() { self.left } else { 0 })
    }

    /// The requests that the client may send: one to continue, and one to stop.
    pub(super) fn requests(&self) -> impl Iterator<Item = Request> + use<> {
        let (on, stop) = match self.phase {
            Phase::Idle => (Some(Request::Acquire), None),
            Phase::Asking => (Some(Request::Acquire), Some(Request::Cancel)),
            Phase::Queued => (Some(Request::Poll), Some(Request::Cancel)),
            Phase::Holding => (Some(Request::Extend), Some(Request::Release)),
            Phase::Claiming => (Some(Request::Reclaim), Some(Request::Release)),
            Phase::Over => (None, None),
        };
        on.filter(|_| self.late.is_none()).into_iter().chain(stop)
    }

    pub(super) fn send(&mut self, request: Request, ttl: u8) {
        match request {
            Request::Acquire if self.phase == Phase::Idle => {
                (self.phase, self.left) = (Phase::Asking, ttl);
            }
            // If the response is lost, the client starts over with a renewal, as the pause may have ended.
            Request::Reclaim => self.phase = Phase::Holding,
            Request::Release | Request::Cancel => self.stop(),
            _ => {}
        }
    }

    /// Handles a response. `left` is the number of ticks until a TTL has passed since the request.
    pub(super) fn handle_answer(&mut self, answer: Answer, left: u8) {
        match answer {
            Answer::Granted(grant) if left > 0 => self.hold(grant, left),
            Answer::Queued => (self.phase, self.left) = (Phase::Queued, left),
            Answer::Renewed => (self.phase, self.left) = (Phase::Holding, self.left.max(left)),
            Answer::ClaimIt => self.phase = Phase::Claiming,
            Answer::Unready => {}
            Answer::Granted(_) | Answer::Gone | Answer::NotHeld | Answer::Freed => self.stop(),
        }
    }

    pub(super) fn hold(&mut self, grant: Grant, left: u8) {
        let (phase, grant) = (Phase::Holding, Some(grant));
        *self = Self { phase, left, grant, late: None, message: None, ..*self };
    }

    fn stop(&mut self) {
        *self = Self { phase: Phase::Over, left: 0, late: None, message: None, ..*self };
    }

    pub(super) fn tick(&mut self) {
        self.left = self.left.saturating_sub(1);
        if let Some((_, left)) = &mut self.late {
            *left = left.saturating_sub(1);
        }
        if self.holds() && self.left == 0 {
            self.stop();
        }
    }
}
