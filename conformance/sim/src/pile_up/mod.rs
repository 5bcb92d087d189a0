//! Runs a pile-up: hundreds of callers in one client, on servers with a limited rate. The servers
//! have the capacity for the renewals, so the client must keep what it holds.
//!
//! The rules of other runs read the servers for each acquire, and expect responses at once. So a
//! pile-up has a program and rules of its own.

mod process;
mod script;
mod throttle;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use fencelock::Error;
use fencelock::portable::{CallerKind, Event};

use self::process::{Process, moment};
pub use self::script::Overload;
use self::script::{PROMPT, SLOW_AT, Script, Step, Wish};
use self::throttle::{Throttled, name_of};
use crate::deployment::{Deployment, Handover};
use crate::io::Io;
use crate::network::Direction;
use crate::plan::Plan;
use crate::tally::Tally;
use crate::violation::Rule;
use crate::world::Outcome;
use crate::{host, ms, secrets};

/// A run lasts at least until this moment, so that each short lease is renewed several times.
const EARLIEST_END: Duration = ms(25_000);
/// By this moment, each call and the backlog must have ended.
const LATEST_END: Duration = ms(120_000);
/// How many requests a client sends before it can know that the server is slow.
const FIRST_WINDOW: usize = 80;

#[derive(Clone, Copy, Debug)]
struct Call {
    lock: u32,
    /// `None` for a release.
    wish: Option<Wish>,
    since: Duration,
}

struct PileUp {
    script: Script,
    servers: Throttled,
    io: Io,
    /// The client under test, and one that holds the locks for which it waits.
    processes: [Process; 2],
    /// The first client's calls whose end is checked, by id.
    calls: BTreeMap<u32, Call>,
    last_call: u32,
    /// For each wait that was given up, how many writes had named its lock by then.
    given_up: BTreeMap<u32, usize>,
    /// The locks of a stream's calls that have failed.
    failed_locks: BTreeSet<u32>,
    /// How many tries have timed out in flight.
    late_tries: usize,
    /// Whether a call has failed in the backlog of a server that answers.
    has_overflowed: bool,
    broken_at: Duration,
    events: u64,
    leases: u64,
}

pub(crate) fn run(plan: &Plan, overload: Overload, has_timeline: bool) -> Outcome {
    host::seed_clients(plan.seed);
    let servers = plan.backend.deploy(plan.seed);
    let script = Script::new(plan, overload, &*servers);
    let mut run = PileUp {
        processes: [0, 1].map(|number| Process::new(number, &servers.url())),
        servers: Throttled::new(servers, script.time_per_name / script.speed_up),
        script,
        io: Io::new(plan.seed, has_timeline),
        calls: BTreeMap::new(),
        last_call: 0,
        given_up: BTreeMap::new(),
        failed_locks: BTreeSet::new(),
        late_tries: 0,
        has_overflowed: false,
        broken_at: Duration::ZERO,
        events: 0,
        leases: 0,
    };
    run.io.defect = plan.defect;
    let (Script { rate, caller, window, .. }, client) = (&run.script, &mut run.processes[0].client);
    run.io.note(|| format!("{rate} requests a second, callers: {caller:?}, window: {window:?}"));
    run.io.note(|| format!("a round trip takes {:?} more", run.script.round_trip));
    run.io.network.distance = run.script.round_trip / 2;
    client.set_caller(*caller);
    window.inspect(|size| client.set_window(*size));
    secrets::record_log(matches!(overload, Overload::Tries | Overload::AtFullServer));
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| run.run_to_end())) {
        run.io.fail_by_panic(&*panic);
    }
    let (digest, timeline) = (run.io.timeline.digest(), run.io.timeline.take_lines());
    let PileUp { io: Io { violation, .. }, events, leases, .. } = run;
    Outcome { violation, digest, events, leases, tally: Tally::default(), timeline }
}

impl PileUp {
    fn run_to_end(&mut self) {
        while self.io.violation.is_none() && !self.is_over() {
            self.advance();
            self.events += 1;
            if self.io.now > LATEST_END || self.events > 3_000_000 {
                let message = format!("the backlog or {} calls don't end", self.calls.len());
                self.io.fail(Rule::Recovery, None, message);
            }
        }
        self.check_given_up();
        self.check_useful_work();
        self.check_log();
    }

    fn is_over(&self) -> bool {
        self.io.now >= EARLIEST_END
            && self.script.steps.is_empty()
            && self.calls.is_empty()
            && !self.processes[0].client.has_backlog()
    }

    /// Runs the next step, packet or timer.
    fn advance(&mut self) {
        let step = self.script.steps.last().map_or(Duration::MAX, |(at, _)| *at);
        let (packet, server) = (self.io.network.next_arrival(), self.servers.next_timeout());
        let timers = self.processes.each_ref().map(Process::next_timeout);
        let now = self.io.now.max(timers.into_iter().fold(step.min(packet).min(server), Ord::min));
        self.io.now = now;
        host::set_time_of_day(now);
        if let Some((_, step)) = self.script.steps.pop_if(|(at, _)| *at <= now) {
            self.take(step);
        } else if server <= now {
            self.servers.handle_timeout(&mut self.io);
        } else if packet > now {
            self.processes[usize::from(timers[0] > now)].client.wake(moment(now));
        } else if let Some(packet) = self.io.deliver(&mut self.servers) {
            self.processes[self.io.network.socket(packet.socket).client].receive(&packet, now);
        }
        while let Some(event) = self.processes[1].next_event(&mut self.io, &self.servers) {
            if let Event::Acquired { call, lease, .. } = event {
                self.processes[1].leases.insert(call - 1, lease);
            }
        }
        while let Some(event) = self.processes[0].next_event(&mut self.io, &self.servers) {
            self.check(event);
        }
        if self.processes[0].subscribed_at == now && self.servers.profile().nodes == 1 {
            self.check_replacement();
        }
    }

    fn take(&mut self, step: Step) {
        self.last_call += 1;
        let (call, since, now) = (self.last_call, self.io.now, moment(self.io.now));
        self.io.note(|| format!("call {call}: {step:?}"));
        let [own, other] = &mut self.processes;
        match step {
            Step::Acquire { lock, ttl, wish } => {
                self.calls.insert(call, Call { lock, wish: Some(wish), since });
                let lock = own.lock(lock, ttl, wish == Wish::Hold { is_shared: true });
                match wish {
                    Wish::Hold { .. } | Wish::Wait | Wish::Patient(_) => {
                        own.client.acquire(call, &lock, None, now);
                    }
                    Wish::Within(timeout) => own.client.acquire(call, &lock, Some(timeout), now),
                    Wish::Impatient { timeout, second } => {
                        let lock =
                            second.map_or(lock.clone(), |second| own.pair(&lock, second, ttl));
                        own.client.acquire(call, &lock, timeout, now);
                    }
                    Wish::Try(within) => own.client.try_acquire(call, &lock, Some(within), now),
                    Wish::Probe => own.client.try_acquire(call, &lock, None, now),
                }
            }
            Step::Block(lock) => {
                other.client.acquire(lock + 1, &other.lock(lock, ms(120_000), false), None, now);
            }
            Step::Unblock(lock) => other.client.release(other.leases[&lock], lock + 1, None, now),
            Step::Release(lock) => {
                self.calls.insert(call, Call { lock, wish: None, since });
                own.client.release(own.leases[&lock], call, None, now);
            }
            Step::GiveUp(lock) => {
                self.given_up.insert(lock, own.writes.get(&lock).copied().unwrap_or(0));
                if let Some((&id, _)) = self.calls.iter().find(|(_, call)| call.lock == lock) {
                    self.calls.remove(&id);
                    own.client.give_up(id, now);
                }
            }
            Step::Cancel(lock) => {
                if let Some((&id, &call)) = self.calls.iter().find(|(_, call)| call.lock == lock) {
                    self.calls.remove(&id);
                    own.client.give_up(id, now);
                    self.note_failure(lock, call.wish);
                }
            }
            Step::ExpectNoWaiter(lock) => {
                let state = self.servers.lock_state(&name_of(lock), since).unwrap_or_default();
                if state.entries.iter().any(|entry| !entry.is_holder) {
                    self.fail(Rule::NothingLeft, lock, "still has a waiter that has given up");
                }
            }
            Step::SlowDown => self.servers.time_per_name = self.script.time_per_name,
            Step::BreakConnections => {
                self.broken_at = since;
                for &socket in own.sockets.values() {
                    self.io.network.reset(socket, &[Direction::ToNode, Direction::ToClient], since);
                }
            }
            Step::RefuseConnections => self.servers.is_full = true,
            Step::StallFirstNode(time) => self.io.stall(0, since + time),
        }
    }

    fn check(&mut self, event: Event) {
        match event {
            Event::Acquired { call, lease, .. } => self.check_lease(call, lease),
            Event::Done { call, .. } => drop(self.end_call(call)),
            Event::Failed { call, error } => self.check_error(call, &error),
            Event::Busy { call } => {
                self.fail(Rule::ErrorHasCause, self.calls[&call].lock, "is busy, though free");
            }
            Event::Lost { lease, reason } => {
                self.io.fail(Rule::LeaseIsKept, None, format!("lease {lease} is lost: {reason:?}"));
            }
            Event::Reset(_) => self.check_replacement(),
            _ => {}
        }
    }

    /// Checks that the client had a reason for replacing a connection just now.
    fn check_replacement(&mut self) {
        // On Kubernetes, a request is given up with its connection.
        if self.io.now > SLOW_AT
            && self.io.now > self.broken_at + PROMPT
            && self.script.overload != Overload::AtSilentNode
            && self.servers.profile().handover != Handover::Watch
        {
            let message = "the client replaces a connection that answers".to_owned();
            self.io.fail(Rule::NoWaste, None, message);
        }
    }

    fn end_call(&mut self, id: u32) -> Option<Call> {
        let call = self.calls.remove(&id)?;
        let limit = match call.wish {
            None | Some(Wish::Probe) => PROMPT,
            Some(Wish::Patient(limit) | Wish::Within(limit)) => limit,
            _ => LATEST_END,
        };
        if self.io.now > call.since + limit {
            self.fail(Rule::Progress, call.lock, "has a call that waited behind the backlog");
        }
        Some(call)
    }

    fn check_lease(&mut self, id: u32, lease: u32) {
        let Some(call) = self.end_call(id) else { return };
        self.leases += 1;
        if self.calls.range(..id).any(|(_, earlier)| earlier.lock == call.lock) {
            self.fail(Rule::Order, call.lock, &format!("went to call {id} before an earlier one"));
        }
        let own = &mut self.processes[0];
        if let Some(Wish::Hold { .. }) = call.wish {
            own.leases.insert(call.lock, lease);
        } else {
            if let Some(second) = own.client.next(lease) {
                self.last_call += 1;
                own.client.release(second, self.last_call, None, moment(self.io.now));
            }
            own.client.release(lease, id, None, moment(self.io.now));
        }
    }

    fn check_error(&mut self, id: u32, error: &Error) {
        let Some(call) = self.end_call(id) else { return };
        let is_silent = self.script.overload == Overload::AtSilentNode;
        self.late_tries += usize::from(!is_silent && !error.to_string().contains("backlog"));
        self.has_overflowed |= error.to_string().contains("could not be sent in time");
        match call.wish {
            Some(Wish::Impatient { timeout: Some(_), .. }) => {
                self.note_failure(call.lock, call.wish);
            }
            Some(Wish::Try(within)) if error.is_retryable() && self.late_tries <= FIRST_WINDOW => {
                if self.io.now > call.since + within + ms(20)
                    && !self.servers.profile().waits_for_replicas
                {
                    self.fail(Rule::Deadline, call.lock, &format!("fails late: {error}"));
                }
            }
            _ => self.fail(Rule::ErrorHasCause, call.lock, &format!("has a failed call: {error}")),
        }
    }

    /// Checks that a wait that was given up has cost nothing but its cancel, if it was sent at all.
    fn check_given_up(&mut self) {
        let (mut further_writes, given_up) = (0, std::mem::take(&mut self.given_up));
        for (&lock, &before) in &given_up {
            let after = self.processes[0].writes.get(&lock).copied().unwrap_or(0) - before;
            further_writes += after.saturating_sub(1);
            if before == 0 && after > 0 && self.servers.profile().handover == Handover::Message {
                self.fail(Rule::NoWaste, lock, "got a request that was given up unsent");
            }
        }
        // A request that a break has cut off is cancelled three times. So is a join that follows the
        // loss of a lane.
        let is_exact = self.servers.profile().handover == Handover::Message
            && self.script.caller == CallerKind::Hosted;
        if is_exact && further_writes > 3 * self.script.window.unwrap_or(FIRST_WINDOW) + 20 {
            let message = format!("{} cancels had {further_writes} more requests", given_up.len());
            self.io.fail(Rule::NoWaste, None, message);
        }
    }

    /// Checks that tries which have failed in the backlog are logged once, and so is its end. A
    /// refused spare connection is logged once, too.
    fn check_log(&mut self) {
        let Some(log) = secrets::take_log() else { return };
        let refusals = log.matches("could not open a second connection").count();
        if refusals != usize::from(self.servers.is_full) {
            let message = format!("a refused spare connection is {refusals} times in the log");
            self.io.fail(Rule::ErrorHasCause, None, message);
        }
        let counts = ["is overloaded", "has caught up"].map(|line| log.matches(line).count());
        if self.has_overflowed && counts != [1, 1] {
            let message = format!("an overload begins and ends {counts:?} times in the log");
            self.io.fail(Rule::ErrorHasCause, None, message);
        }
    }

    fn fail(&mut self, rule: Rule, lock: u32, what: &str) {
        let name = name_of(lock);
        self.io.fail(rule, Some(&name), format!("{name} {what}"));
    }
}
