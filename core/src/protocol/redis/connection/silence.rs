//! Tells a silent server from one that is busy or far away.

use std::time::Duration;

use crate::base::clock::Moment;

/// A server that is silent for a shorter time is busy, and not gone. New connections would give it
/// more to do, and cut off renewals that are on their way.
pub(super) const SHORTEST_SILENCE: Duration = Duration::from_millis(900);

/// What a connection knows about its server's signs of life.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Silence {
    /// The time without a reply after which the connection counts as dead: some round trips.
    limit: Duration,
    has_replied: bool,
    /// Whether the connection has run a script, or was idle for long. Silence then suggests that
    /// the server has died since.
    has_served: bool,
    /// When the server was last known to be alive.
    alive_at: Moment,
    /// Whether bytes have arrived since `alive_at`.
    has_received: bool,
    /// When a check first found the server silent for half of the limit.
    suspect_since: Option<Moment>,
    last_reply: LastReply,
    /// When the request was sent whose reply measures the round trip. Set until
    /// [`Silence::measure_round_trip`] is called.
    measured_sent: Option<Moment>,
}

/// The last reply that had outstanding requests behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum LastReply {
    /// There was no reply yet, or no request was behind the last one.
    None,
    /// The reply has just come, and the driver has yet to tell the time.
    Untimed,
    At(Moment),
}

fn limit_for(round_trip: Duration) -> Duration {
    SHORTEST_SILENCE.max(round_trip * 3)
}

impl Silence {
    pub(super) fn new(round_trip: Duration, now: Moment) -> Self {
        Self {
            limit: limit_for(round_trip),
            has_replied: false,
            has_served: false,
            alive_at: now,
            has_received: false,
            suspect_since: None,
            last_reply: LastReply::None,
            measured_sent: None,
        }
    }

    pub(super) fn has_replied(&self) -> bool {
        self.has_replied
    }

    pub(super) fn has_served(&self) -> bool {
        self.has_served
    }

    /// Notes that the server has run a script.
    pub(super) fn note_served(&mut self) {
        self.has_served = true;
    }

    /// Notes a request on an idle connection. The silence counts from when it was `sent`.
    pub(super) fn end_idle_time(&mut self, sent: Moment) {
        if !self.has_served && self.has_replied {
            self.has_served = sent.since(self.alive_at) >= self.limit;
        }
        self.note_alive(sent);
    }

    fn note_alive(&mut self, at: Moment) {
        self.alive_at = at;
        self.has_received = false;
        self.suspect_since = None;
    }

    pub(super) fn note_bytes(&mut self) {
        self.has_received = true;
    }

    /// Notes the arrival of the reply to a request that was `sent` then.
    pub(super) fn note_reply(&mut self, sent: Moment, has_requests_behind: bool) {
        self.last_reply = if has_requests_behind { LastReply::Untimed } else { LastReply::None };
        // A slow round trip is measured again, as it may have been a passing stall.
        if !std::mem::replace(&mut self.has_replied, true) || self.limit > SHORTEST_SILENCE {
            self.measured_sent = Some(sent);
        }
    }

    /// The latest moment at which the server may have answered a request ahead of the outstanding
    /// ones. A server that works off earlier requests is not silent, however late a request is.
    pub(super) fn busy_until(&self) -> Moment {
        match self.last_reply {
            LastReply::None => Moment::PAST,
            LastReply::Untimed => Moment::NEVER,
            LastReply::At(at) => at,
        }
    }

    fn time_last_reply(&mut self, now: Moment) {
        if self.last_reply != LastReply::None {
            self.last_reply = LastReply::At(self.busy_until().min(now));
        }
    }

    pub(super) fn needs_round_trip(&self) -> bool {
        self.measured_sent.is_some() || self.last_reply == LastReply::Untimed
    }

    /// Takes `now` as the time of the last reply, and adjusts the limit to its round trip.
    pub(super) fn measure_round_trip(&mut self, now: Moment) {
        self.time_last_reply(now);
        if let Some(sent) = self.measured_sent.take() {
            self.limit = limit_for(now.since(sent));
        }
    }

    /// When the next [check](Self::check) is due. Never, unless the server has served before.
    pub(super) fn next_check(&self) -> Moment {
        if self.has_served {
            self.suspect_since.unwrap_or(self.alive_at) + self.limit / 2
        } else {
            Moment::NEVER
        }
    }

    /// Checks for signs of life. If the next check is still due after that, the connection is dead.
    /// That takes two checks, half of the limit apart: a client that has stalled may not have written
    /// its request at the first one, or not have read the reply.
    pub(super) fn check(&mut self, now: Moment) {
        if self.has_received {
            self.note_alive(now);
        }
        if self.suspect_since.is_none() && now.since(self.alive_at) >= self.limit / 2 {
            self.suspect_since = Some(now);
        }
        self.time_last_reply(now);
    }

    /// Whether no reply has come for the whole limit, if the oldest request was `sent` then.
    pub(super) fn has_lasted(&self, sent: Moment, now: Moment) -> bool {
        now.since(sent.max(self.busy_until())) >= self.limit
    }
}
