//! Removes the keys that the eviction guard has kept for leases that ended without a release. They have
//! no expiry, and a *ledger* lists them by the lease's end (`lua/guard.lua`, `lua/sweep.lua`).
//!
//! Attempts start the sweeps, so an idle client makes none. A sweep is a series of short script calls:
//! first for the ledger of the attempt's lock, and then for those of all other slots and servers, if the
//! client may have several. If the server is full, a scan also looks for the ledgers of other clients.

use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use super::{Operation, RedisProtocol, ReplyTo};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::ids::ServerId;
use crate::protocol::Request;
use crate::protocol::redis::command::Command;
use crate::protocol::redis::connection::Times;
use crate::protocol::redis::errors::is_out_of_memory;
use crate::protocol::redis::guard::LONG_TAG;
use crate::protocol::redis::resp::Reply;
use crate::protocol::redis::slots::{SLOTS, number_in_slot, slot_of};
use crate::protocol::redis::watermark::WatermarkScope;

const SCRIPT: &str = include_str!("../lua/sweep.lua");
/// How many leases one call removes at most. `lua/sweep.lua` has the same number.
const CALL_LIMIT: u64 = 500;
/// The least time between two sweeps.
pub(super) const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two walks through all slots, and between two scans. On a full server, the next one
/// is due sooner if a lease ends that the last one has seen.
const WALK_INTERVAL: Duration = Duration::from_secs(5);
const SCAN_INTERVAL: Duration = Duration::from_secs(60);
/// One call for this many slots blocks the server for less than a millisecond.
const SLOTS_PER_CALL: usize = 256;
/// The calls of one scan, for 1,000 keys each. The next scan goes on from there.
const SCAN_CALLS: usize = 256;

/// What a sweep's next call covers.
#[derive(Clone, Copy, Debug)]
enum Step {
    OwnLedger,
    /// These are the last `left` slots of a walk.
    Walk {
        left: usize,
    },
    Scan {
        calls_left: usize,
    },
}

#[derive(Clone, Debug)]
struct Sweep {
    /// The lock whose key leads the calls to their server, also behind a proxy.
    lock: Arc<str>,
    step: Step,
    /// Whether the server has refused an attempt for lack of memory.
    is_full: bool,
    has_found_any: bool,
    /// The attempts that are repeated at the end, each with its entry in `delayed`.
    attempts: Vec<(Moment, u64)>,
}

/// A server's running sweep, and when each kind of sweep may follow.
#[derive(Clone, Debug, Default)]
pub(super) struct Sweeps {
    running: Option<Sweep>,
    next_usual: Option<Moment>,
    next_if_full: Option<Moment>,
    next_walk: Option<Moment>,
    next_walk_if_full: Option<Moment>,
    next_scan: Option<Moment>,
    scan_cursor: u64,
    /// How many walks have begun.
    walks: usize,
}

/// Whether `next` has come. If so, moves it `interval` ahead.
fn take_turn(next: &mut Option<Moment>, interval: Duration, now: Moment) -> bool {
    let is_due = next.is_none_or(|at| at <= now);
    if is_due {
        *next = Some(now + interval);
    }
    is_due
}

impl RedisProtocol {
    /// Notes an attempt at `lock`, and starts a sweep if one is due. Only a full server is swept by a
    /// client without the guard.
    pub(super) fn sweep(&mut self, server: ServerId, lock: &Arc<str>, is_full: bool, now: Moment) {
        let Some(entry) = self.servers.all.get_mut(&server) else { return };
        let sweeps = &mut *entry.sweeps;
        let next = if is_full { &mut sweeps.next_if_full } else { &mut sweeps.next_usual };
        if !(is_full || entry.commands.may_evict) || !take_turn(next, SWEEP_INTERVAL, now) {
            return;
        }
        if let Some(running) = &mut sweeps.running {
            running.is_full |= is_full;
            return;
        }
        let (lock, step) = (lock.clone(), Step::OwnLedger);
        sweeps.running =
            Some(Sweep { lock, step, is_full, has_found_any: false, attempts: vec![] });
        self.send_sweep(server, now);
    }

    /// Delays an attempt that a full server has refused until a sweep has made room, once and for
    /// half its time at most. Returns whether it does.
    pub(super) fn await_room(&mut self, number: u64, error: &Error, now: Moment) -> bool {
        let Some(pending) = self.pending.get(&number).filter(|_| is_out_of_memory(error)) else {
            return false;
        };
        let (Operation::Request(Request::Attempt { claim, .. }), Some(server), false) =
            (&pending.operation, pending.route.server, pending.is_retried)
        else {
            return false;
        };
        let at = now + pending.times.deadline.since(now) / 2;
        self.sweep(server, &claim.name.clone(), true, now);
        let running = self.servers.all.get_mut(&server).and_then(|it| it.sweeps.running.as_mut());
        let (Some(running), Some(pending)) = (running, self.pending.get_mut(&number)) else {
            return false;
        };
        pending.is_retried = true;
        pending.on = None;
        pending.route.failure = Some(error.clone());
        running.attempts.push((at, number));
        self.delayed.insert((at, number))
    }

    fn send_sweep(&mut self, server: ServerId, now: Moment) {
        let Some(entry) = self.servers.all.get(&server) else { return };
        let (commands, sweeps) = (&entry.commands, &entry.sweeps);
        let Some(sweep) = &sweeps.running else { return };
        let mut key = commands.key_of(&sweep.lock).to_string();
        let (mut tags, mut gate, mut cursor) = (String::new(), String::new(), String::new());
        // The first tag is empty, for the ledger of the clients whose locks share a watermark.
        let cluster = self.topology.cluster();
        let mut add_tag = |slot: usize| _ = write!(tags, " {{{}}}", number_in_slot(slot));
        match sweep.step {
            Step::OwnLedger if commands.watermark == WatermarkScope::Server => {}
            Step::OwnLedger => {
                add_tag(slot_of(&key));
                if sweeps.next_walk.is_none_or(|at| at <= now) {
                    let tag = entry.pause.memo_tag.as_deref().unwrap_or("0");
                    gate = format!("{}fl:c:{{{tag}}}sweep:fl:w", commands.prefix);
                }
            }
            // A walk begins at the lock's slot, so that short-lived clients cover different slots.
            Step::Walk { left } => {
                let first = slot_of(&key) + SLOTS - left;
                (first..first + SLOTS_PER_CALL)
                    .map(|slot| slot % SLOTS)
                    .filter(|&slot| cluster.is_none_or(|map| map.node_for_slot(slot) == server))
                    .for_each(add_tag);
                if tags.is_empty() {
                    return self.handle_sweep_reply(server, &Ok(Reply::Nil), now);
                }
                // A proxy routes a call by its key, so other keys reach its other servers.
                let slot = (first + sweeps.walks % SLOTS_PER_CALL) % SLOTS;
                if cluster.is_none() && !sweep.is_full {
                    key = format!("{}fl:c:{{{}}}", commands.prefix, number_in_slot(slot));
                }
            }
            Step::Scan { .. } => cursor = sweeps.scan_cursor.to_string(),
        }
        let mut command = Command::new("EVAL");
        command.arg(SCRIPT).arg("1").arg(key).number(commands.record_life_ms());
        command.joined_arg(&[&commands.prefix, "fl:c:"]);
        if cluster.is_none() {
            tags.insert_str(0, &format!(" {LONG_TAG}"));
        }
        command.arg(tags).arg(gate).arg(cursor);
        command.number(commands.record_life_ms_of(true)).number(commands.record_life_ms_of(false));
        let times = Times { sent: now, deadline: now + self.servers.config.connect_timeout };
        self.begin(Some(ReplyTo::Sweep(server)), Operation::Command { server, command }, times);
    }

    /// Goes on with a server's sweep, or ends it. An error ends it, too: the next one follows soon.
    pub(super) fn handle_sweep_reply(
        &mut self,
        server: ServerId,
        reply: &Result<Reply>,
        now: Moment,
    ) {
        let Some(entry) = self.servers.all.get_mut(&server) else { return };
        let has_slots = entry.commands.watermark != WatermarkScope::Server;
        let sweeps = &mut *entry.sweeps;
        let Some(sweep) = &mut sweeps.running else { return };
        let number = |at: usize| reply.as_ref().ok()?.list()?.get(at)?.unsigned();
        let found = number(0).unwrap_or(0);
        sweep.has_found_any |= found > 0;
        let room_at = number(3).map_or(Moment::NEVER, |left| now + Duration::from_millis(left));
        let next_turn = match sweep.step {
            Step::OwnLedger => None,
            Step::Walk { .. } => sweeps.next_walk_if_full.as_mut(),
            Step::Scan { .. } => sweeps.next_scan.as_mut(),
        };
        if let Some(at) = next_turn {
            *at = room_at.min(*at);
        }
        let next = match sweep.step {
            _ if reply.is_err() => None,
            step if found >= CALL_LIMIT => Some(step),
            Step::OwnLedger
                if sweep.is_full
                    && has_slots
                    && take_turn(&mut sweeps.next_walk_if_full, WALK_INTERVAL, now)
                    || number(1) == Some(1)
                        && take_turn(&mut sweeps.next_walk, WALK_INTERVAL, now) =>
            {
                sweeps.walks += 1;
                Some(Step::Walk { left: SLOTS })
            }
            Step::Walk { left } if left > SLOTS_PER_CALL => {
                Some(Step::Walk { left: left - SLOTS_PER_CALL })
            }
            Step::Scan { calls_left } => {
                sweeps.scan_cursor = number(2).unwrap_or(0);
                let calls_left = calls_left - 1;
                (calls_left > 0 && sweeps.scan_cursor > 0).then_some(Step::Scan { calls_left })
            }
            _ => (sweep.is_full
                && !sweep.has_found_any
                && take_turn(&mut sweeps.next_scan, SCAN_INTERVAL, now))
            .then_some(Step::Scan { calls_left: SCAN_CALLS }),
        };
        if let Some(step) = next {
            sweep.step = step;
            return self.send_sweep(server, now);
        }
        for attempt in sweeps.running.take().map_or_default(|sweep| sweep.attempts) {
            if self.delayed.remove(&attempt) {
                self.send(attempt.1, now);
            }
        }
    }
}
