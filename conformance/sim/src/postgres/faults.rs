//! The faults of PostgreSQL and of its pooler.

use std::rc::Rc;
use std::time::Duration;

use super::Postgres;
use super::server::{State, TERMINATED, micros};
use super::tables::Tables;
use super::wal::{MAX_FLUSH_DELAY, MAX_REPLICA_LAG};
use crate::caller::RESPONSE_TIMEOUT;
use crate::disturbance::Disturbance;
use crate::io::Io;
use crate::ms;
use crate::network::NodeId;
use crate::plan::Fault;
use crate::rng::Rng;
use crate::timers::{JOB, MARKER};

/// Only a pooler has the last two faults. Those that are listed twice are chosen more often.
const NAMES: [&str; 16] = [
    "stall",
    "slow-calls",
    "restart",
    "crash",
    "crash",
    "fail-over-crashed",
    "fail-over-silent",
    "terminate-sessions",
    "too-many-connections",
    "late-errors",
    "clock-back",
    "clock-forward",
    "open-check",
    "locked-row",
    "restart-pooler",
    "crowded-pool",
];
/// The locks whose rows the application locks.
const VICTIMS: [&str; 6] = ["alpha", "beta", "gamma", "catalog", "pool", "leader"];
/// How long a client may take to go on after an outage: its pause between connection attempts, and
/// the round trips of a login.
const BACKOFF: Duration = ms(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timer {
    Enter(NodeId, State),
    Promote(NodeId),
    /// The connections of a silent node end.
    Reset(NodeId),
    EndTransactions,
}

pub(super) fn names(has_pooler: bool) -> &'static [&'static str] {
    if has_pooler { &NAMES } else { &NAMES[..NAMES.len() - 2] }
}

impl Postgres {
    pub(super) fn begin_fault(&mut self, io: &mut Io, fault: &Fault) {
        let (mut rng, now, length) = (fault.rng(), io.now, fault.length);
        let until = now + length;
        // Only a waiter that listens loses its place when its session ends.
        let reorders = !self.has_pooler();
        let lasting = Disturbance { outage: length + BACKOFF, ..Disturbance::outage(now, length) };
        // A client closes a connection on which a call has timed out, which ends the session.
        let delayed = |outage| Disturbance {
            outage,
            reorders: reorders && outage >= RESPONSE_TIMEOUT,
            ..lasting.clone()
        };
        let (server, pool) = (&mut self.endpoint.server, &mut self.endpoint.pool);
        let disturbance = match (fault.name, pool) {
            ("stall", pool) => {
                match pool {
                    Some(_) if rng.one_in(2) => extend(&mut server.faults.stalled_until, until),
                    Some(_) => io.stall(0, until),
                    None => io.stall(self.primary, until),
                }
                Disturbance { invites_replacement: reorders, ..delayed(length + ms(100)) }
            }
            ("slow-calls", pool) => {
                let delay = length / rng.pick(&[2, 10, 50]);
                (server.faults.slow_until, server.faults.delay) = (until, delay);
                // A call waits for all earlier ones of its connection.
                // Behind a pooler, a client can't end the session of a call that it has given up.
                let delays_requests = pool.is_some();
                Disturbance { until: until + delay, delays_requests, ..delayed(length + delay) }
            }
            ("terminate-sessions", _) => {
                let (pids, takes_all) = (server.sessions.keys().copied(), rng.one_in(2));
                for pid in pids.filter(|_| takes_all || rng.one_in(2)).collect::<Vec<_>>() {
                    server.end_session(pid, Some(TERMINATED));
                }
                Disturbance { until: now, outage: ms(300), reorders, ..lasting }
            }
            ("too-many-connections", pool) => {
                let full_until = pool.as_mut().map(|pool| &mut pool.full_until);
                extend(full_until.unwrap_or(&mut server.faults.full_until), until);
                Disturbance { blocks_connections: true, ..delayed(Duration::ZERO) }
            }
            ("late-errors", _) => {
                extend(&mut server.faults.late_errors_until, until);
                Disturbance { reorders, ..lasting }
            }
            ("clock-back" | "clock-forward", _) => self.step_clock(io, fault),
            ("open-check" | "locked-row", _) => return self.open_transaction(io, fault),
            ("restart-pooler", _) => {
                self.endpoint.restart_pooler(until);
                Disturbance { reorders, ..lasting }
            }
            ("crowded-pool", Some(pool)) => {
                (pool.crowded_until, pool.delay) = (until, length / rng.pick(&[1, 4, 20]));
                // A call waits for the session of the previous batch, for its own, and for `use()`.
                let outage = (pool.delay * 4).min(length) + ms(100);
                Disturbance { response_time: pool.delay * 2, ..delayed(outage) }
            }
            _ if now <= self.busy_until => return,
            (name, _) => {
                self.busy_until = until;
                self.stop_primary(io, fault);
                let undoes_writes = name != "restart";
                Disturbance { reorders: reorders || undoes_writes, undoes_writes, ..lasting }
            }
        };
        let breaks_fencing = self.stepped_back > self.shortest_pause;
        io.disturb(Disturbance { breaks_fencing, ..disturbance });
    }

    /// Stops the primary. It is back at the end of the fault, as a replica after a fail-over.
    fn stop_primary(&mut self, io: &mut Io, fault: &Fault) {
        let (mut rng, node, now) = (fault.rng(), self.primary, io.now);
        let until = now + fault.length;
        let server = &mut self.endpoint.server;
        server.database.end_transactions();
        if fault.name == "fail-over-silent" && self.endpoint.pool.is_none() {
            // The machine is gone, so nothing tells its clients that their sessions have ended.
            io.stall(node, until);
            server.sessions.retain(|_, session| session.node != node);
            server.database.advisory_locks.clear();
            server.nodes[node] = State::Starting;
            self.timers.push((until, Timer::Reset(node)));
        } else {
            server.end_sessions_of(node, (fault.name == "restart").then_some(TERMINATED));
            server.nodes[node] = State::Down;
            let downtime = fault.length * rng.pick(&[0, 1, 2, 4]) / 4;
            self.timers.push((now + downtime, Timer::Enter(node, State::Starting)));
        }
        let state = match fault.name {
            "restart" => State::Primary,
            "crash" => {
                let end = now.saturating_sub(some_of(MAX_FLUSH_DELAY, &mut rng));
                let end = end.max(server.wal.flushed());
                self.lose_commits(io, end);
                State::Primary
            }
            _ => {
                let old =
                    self.lose_commits(io, now.saturating_sub(some_of(MAX_REPLICA_LAG, &mut rng)));
                self.report_lost_leases(io, &old);
                let promotion = now + fault.length * rng.pick(&[1, 2, 4]) / 4;
                self.timers.push((promotion, Timer::Promote(1 - node)));
                State::Replica
            }
        };
        self.endpoint.server.wal.flush(now);
        self.timers.push((until, Timer::Enter(node, state)));
    }

    /// Drops the commits after a moment, and returns the state with them.
    fn lose_commits(&mut self, io: &mut Io, end: Duration) -> Rc<Tables> {
        io.note(|| format!("servers: the commits after {:.4} are lost", end.as_secs_f64()));
        let server = &mut self.endpoint.server;
        let old = server.database.tables.clone();
        server.database.recover(server.wal.truncate(end));
        if old != server.database.tables {
            self.shortest_pause = self.shortest_pause.min(self.next_pause());
        }
        old
    }

    fn next_pause(&self) -> Duration {
        let used = self.endpoint.server.database.tables.used;
        ms(used.map_or(0, |used| used.longest.unsigned_abs()))
    }

    /// Reports what a new primary lacks, and the pause doesn't make up for: notes of finished jobs,
    /// and leases that outlast the pause. A crash must lose neither.
    fn report_lost_leases(&self, io: &mut Io, old: &Tables) {
        let (server, now) = (&self.endpoint.server, io.now);
        let (new, clock) = (&server.database.tables, server.clock(now));
        let lost = old.leases(clock).filter(|lease| !new.leases(clock).any(|it| it == *lease));
        // The marker of the last run comes back if its removal is lost, and blocks the next one.
        let revived = new.leases(clock).filter(|lease| lease.name == MARKER);
        for lease in lost.chain(revived.filter(|lease| !old.leases(clock).any(|it| it == *lease))) {
            let job =
                if lease.name == MARKER { Some(JOB) } else { lease.name.strip_suffix(":done") };
            let outlasts_pause = lease.until > clock + micros(self.next_pause());
            if job.is_some() || outlasts_pause {
                io.disturb(Disturbance {
                    from: now,
                    until: self.busy_until,
                    lock: Some(job.unwrap_or(lease.name).to_owned()),
                    loses_data: true,
                    breaks_exclusion: job.is_none(),
                    ..Disturbance::default()
                });
            }
        }
    }

    /// Reports the rest of the pause, which only explains errors of acquires.
    pub(super) fn report_pause(&self, io: &mut Io) {
        let server = &self.endpoint.server;
        let Some(boot) = server.database.boot else { return };
        if let Ok(rest @ 1..) = u64::try_from(boot.opens - server.clock(io.now)) {
            let (from, until) = (io.now, io.now + Duration::from_micros(rest));
            io.disturb(Disturbance { from, until, delays_jobs: true, ..Disturbance::default() });
        }
    }

    /// Steps the clocks of both nodes by the fault's length.
    fn step_clock(&mut self, io: &mut Io, fault: &Fault) -> Disturbance {
        let (is_forward, step) = (fault.name == "clock-forward", micros(fault.length));
        self.endpoint.server.clock_offset += if is_forward { step } else { -step };
        if !is_forward {
            self.stepped_back += fault.length;
            self.report_pause(io);
        }
        let instant = Disturbance::outage(io.now, Duration::ZERO);
        let instant = Disturbance { steps_clock_back: !is_forward, ..instant };
        Disturbance {
            breaks_exclusion: is_forward,
            reorders: is_forward,
            forgets_places: is_forward,
            ..instant
        }
    }

    /// Opens a transaction of the application, which calls `check` for all leases of some locks, or
    /// locks the row of one.
    fn open_transaction(&mut self, io: &mut Io, fault: &Fault) {
        let (mut rng, server) = (fault.rng(), &mut self.endpoint.server);
        let (tables, clock) = (server.database.tables.clone(), server.clock(io.now));
        self.timers.push((io.now + fault.length, Timer::EndTransactions));
        if fault.name == "open-check" {
            for lease in tables.leases(clock).filter(|lease| VICTIMS.contains(&lease.name)) {
                if !rng.one_in(3) && server.database.check(lease.name, lease.fence, clock) {
                    io.note(|| format!("servers: a writer has checked {lease:?}"));
                }
            }
            return;
        }
        let (lock, lasting) = (rng.pick(&VICTIMS), Disturbance::outage(io.now, fault.length));
        io.note(|| format!("servers: the row of {lock} is locked"));
        server.database.lock_row(lock);
        io.disturb(Disturbance { lock: Some(lock.to_owned()), ..lasting.clone() });
        // Calls for other locks wait behind those for this one, but renewals must get through.
        io.disturb(Disturbance { outage: ms(500), delays_calls: true, ..lasting });
    }

    pub(super) fn fire(&mut self, io: &mut Io, timer: Timer) {
        io.note(|| format!("servers: {timer:?}"));
        let server = &mut self.endpoint.server;
        match timer {
            Timer::Enter(node, state) => server.nodes[node] = state,
            Timer::Promote(node) => {
                (self.primary, server.nodes[node]) = (node, State::Primary);
                server.database.timeline += 1;
            }
            Timer::Reset(node) => {
                for socket in self.endpoint.sockets_of(node) {
                    self.endpoint.close(socket, None);
                }
            }
            Timer::EndTransactions => {
                server.database.end_transactions();
                let calls = server.sessions.values_mut().filter_map(|it| it.running.as_mut());
                calls.for_each(|call| call.wakes = io.now);
            }
        }
    }
}

fn extend(end: &mut Duration, until: Duration) {
    *end = until.max(*end);
}

/// Chooses a part of a time, which is often all of it.
fn some_of(time: Duration, rng: &mut Rng) -> Duration {
    time * rng.pick(&[0, 1, 10, 50, 100, 100]) / 100
}
