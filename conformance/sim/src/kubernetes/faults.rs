//! The faults of the API servers and their etcd.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Kubernetes, Request, Timer, chunk, status};
use crate::disturbance::Disturbance;
use crate::io::Io;
use crate::ms;
use crate::plan::Fault;
use crate::workload::EXCLUSIVE_LOCKS;

pub(super) const NAMES: &[&str] = &[
    "restart-api-server",
    "stall",
    "throttle",
    "slow-etcd",
    "end-watches",
    "lagging-watches",
    "delete-lease",
    "clock-back",
    "clock-forward",
];
/// How long a starting server denies permitted requests.
const START_TIME: Duration = ms(500);
/// How long a client may take to go on after an outage: `Retry-After`, and its own backoff.
const BACKOFF: Duration = ms(1_500);
/// The longest time between two starts of a watch that keeps ending.
const MAX_WATCH_BACKOFF: Duration = ms(8_000);
/// How often a client reads a Lease while it has no watch.
const READ_PERIOD: Duration = ms(2_000);

/// Until when each lasting fault goes on, and which others have happened.
#[derive(Debug, Default)]
pub(super) struct Troubles {
    pub(super) down_until: Duration,
    denying_until: Duration,
    throttling_until: Duration,
    slow_until: Duration,
    lagging_until: Duration,
    /// When the clock has stepped forward, and by how much.
    forward_steps: Vec<(Duration, Duration)>,
    has_stepped_back: bool,
    has_deleted: bool,
    watches_ended_at: Option<Duration>,
}

impl Troubles {
    /// When a watch gets the event for a change that happens now.
    pub(super) fn next_event(&self, io: &Io) -> Duration {
        io.now.max(self.lagging_until)
    }
}

impl Kubernetes {
    /// Returns the status with which a fault fails this request.
    pub(super) fn refusal(&mut self, io: &mut Io, path: &str, request: &Request) -> Option<u16> {
        let troubles = &self.troubles;
        if io.now < troubles.denying_until && path != "/version" {
            return Some(403);
        }
        if io.now < troubles.throttling_until && !io.rng.one_in(3) {
            return Some(429);
        }
        if io.now >= troubles.slow_until || request.method == "GET" {
            return None;
        }
        if io.rng.one_in(2) {
            let at = (io.now + io.rng.millis(0..3_000)).min(troubles.slow_until);
            self.timers.push((at, Timer::Write(request.clone())));
        }
        Some(504)
    }

    pub(super) fn begin(&mut self, io: &mut Io, fault: &Fault) {
        let (now, until, troubles) = (io.now, io.now + fault.length, &mut self.troubles);
        let extend = |end: &mut Duration, until: Duration| *end = until.max(*end);
        let lasting = Disturbance::outage(now, fault.length + BACKOFF);
        let instant = Disturbance::outage(now, Duration::ZERO);
        let disturbance = match fault.name {
            "restart-api-server" => {
                extend(&mut troubles.down_until, until.saturating_sub(START_TIME));
                extend(&mut troubles.denying_until, until);
                for socket in std::mem::take(&mut self.connections).into_keys() {
                    io.close(socket);
                }
                lasting
            }
            "stall" => {
                io.stall(0, until);
                lasting
            }
            "throttle" => {
                extend(&mut troubles.throttling_until, until);
                lasting
            }
            "slow-etcd" => {
                extend(&mut troubles.slow_until, until);
                Disturbance { delays_requests: true, ..lasting }
            }
            "lagging-watches" => {
                extend(&mut troubles.lagging_until, until);
                Disturbance { until, ..instant }
            }
            "end-watches" => {
                let last_end = troubles.watches_ended_at.replace(now);
                self.end_watches(io);
                // This must cost nothing, not even a place in a queue, unless it repeats or follows
                // an outage. Then the watches back off, and the clients read the Leases meanwhile.
                let outages = io.disturbances.0.iter().filter(|one| !one.outage.is_zero());
                let last_end = outages.map(|one| one.until).chain(last_end).max();
                if last_end.is_none_or(|at| at.saturating_add(MAX_WATCH_BACKOFF) < now) {
                    return;
                }
                let until = now + MAX_WATCH_BACKOFF;
                Disturbance { until, ..Disturbance::outage(now, READ_PERIOD) }
            }
            "delete-lease" => self.delete_lease(io, fault.rng().pick(&EXCLUSIVE_LOCKS)),
            "clock-back" => {
                self.epoch -= fault.length;
                troubles.has_stepped_back = true;
                // A Lease that is created again gets its first fence from the clock. So do tickets.
                Disturbance {
                    breaks_fencing: troubles.has_deleted,
                    steps_clock_back: true,
                    ..instant
                }
            }
            _ => {
                self.epoch += fault.length;
                // All steps since a lease's last renewal add up, and that is less than a TTL ago.
                let longest_ttl = ms(self.ttls.iter().copied().max().unwrap_or(0));
                troubles.forward_steps.retain(|&(at, _)| now < at + longest_ttl);
                troubles.forward_steps.push((now, fault.length));
                let steps: Duration = troubles.forward_steps.iter().map(|&(_, step)| step).sum();
                let breaks_exclusion = self.skew + steps > ms(9_000);
                Disturbance { breaks_exclusion, ..instant }
            }
        };
        io.disturb(disturbance);
    }

    fn end_watches(&mut self, io: &mut Io) {
        let gone = chunk(&json!({"type": "ERROR", "object": status(410).1}));
        self.connections.retain(|&socket, connection| {
            if connection.watched.is_some() {
                let last = if io.rng.one_in(2) { gone.clone() } else { b"0\r\n\r\n".to_vec() };
                io.send(socket, last);
                io.close(socket);
            }
            connection.watched.is_none()
        });
    }

    fn delete_lease(&mut self, io: &mut Io, lock: &str) -> Disturbance {
        let (method, name, time) = ("DELETE".to_owned(), lock.to_owned(), self.epoch + io.now);
        let meta =
            self.store.leases.get(lock).map_or(Value::Null, |lease| lease["metadata"].clone());
        self.store.serve(&Request { method, name, query: String::new(), body: Value::Null }, time);
        self.publish(io);
        self.troubles.has_deleted = true;
        // The documented limit: the next Lease is created no later than the second of this one, by
        // the clock of the server that creates it.
        let created = meta["creationTimestamp"].as_str().map(humantime::parse_rfc3339);
        let is_young =
            matches!(created, Some(Ok(at)) if at + ms(1_000) > std::time::UNIX_EPOCH + time);
        Disturbance {
            lock: Some(lock.to_owned()),
            breaks_exclusion: true,
            ends_leases: true,
            breaks_fencing: is_young || !self.skew.is_zero() || self.troubles.has_stepped_back,
            ..Disturbance::outage(io.now, Duration::ZERO)
        }
    }
}
