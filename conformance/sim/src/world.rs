//! Runs a plan: advances the time from event to event, and checks the state at the end.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use crate::deployment::{Deployment, Profile};
use crate::history::History;
use crate::host::{self, Host};
use crate::io::Io;
use crate::ms;
use crate::network::{Direction, SocketId};
use crate::plan::{Feature, Plan, WORK_TIME};
use crate::rules::{self, LOOK_INTERVAL};
use crate::tally::Tally;
use crate::violation::{Rule, Violation};

/// How long after the work everything must be over: waits behind dead holders have ended, and the
/// queues of dead waiters have expired.
const CLEAN_UP_TIME: Duration = ms(300_000);
/// A run with more events than this has a client that spins.
const MAX_EVENTS: u64 = 1_000_000;
/// The tally's case for a run with a small window that has ended without a verdict.
const ENDED_EARLY: &str = "small window: ended early by a rule about time";

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The first broken rule, if any.
    pub violation: Option<Violation>,
    /// A hash of every packet and its time. It is the same whenever a plan runs with the same code.
    pub digest: u64,
    /// The number of packets and timers.
    pub events: u64,
    /// The number of leases that acquires have returned.
    pub leases: u64,
    /// How often the rules about jobs have applied.
    pub tally: Tally,
    /// A line for each event; empty unless the run came from [`run_with_timeline`].
    pub timeline: Vec<String>,
}

/// Runs a plan, and checks every [`Rule`].
pub fn run(plan: &Plan) -> Outcome {
    carry_out(plan, false)
}

/// As [`run`], and records the timeline.
pub fn run_with_timeline(plan: &Plan) -> Outcome {
    carry_out(plan, true)
}

/// Checks that few of these `runs` have ended without a verdict, as runs with a small window may.
/// About one in 300 does so. If many do, requests starve in a backlog.
///
/// # Errors
///
/// A message, if there are more than three and one in 50.
pub fn check_early_ends(tally: &Tally, runs: u64) -> Result<(), String> {
    match tally.of(ENDED_EARLY) {
        count if count <= 3 + runs / 50 => Ok(()),
        count => Err(format!("{count} of {runs} runs broke a rule about time: requests starve")),
    }
}

fn carry_out(plan: &Plan, has_timeline: bool) -> Outcome {
    if let Some(overload) = plan.overload {
        return crate::pile_up::run(plan, overload, has_timeline);
    }
    let mut outcome = World::new(plan, has_timeline).run();
    // What is left at the very end is no matter of timing.
    let is_late = |found: &mut Violation| !found.rule.is_about_safety() && found.at < CLEAN_UP_TIME;
    if plan.has(Feature::SmallWindow) && outcome.violation.take_if(is_late).is_some() {
        outcome.tally.count(ENDED_EARLY);
    }
    outcome
}

pub(crate) struct World<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) profile: Profile,
    pub(crate) deployment: Box<dyn Deployment>,
    pub(crate) hosts: Vec<Host>,
    pub(crate) io: Io,
    pub(crate) history: History,
    /// When the ends of a dead connection find out that it is dead.
    pub(crate) dead_connections: Vec<(Duration, SocketId)>,
    /// The number of the last lock that a visitor has used.
    pub(crate) visits: u32,
    /// The index of the next fault in the plan.
    next_fault: usize,
    /// When the rules look at the servers next.
    pub(crate) next_look: Duration,
    events: u64,
}

/// The rest of the world, as a host sees it.
pub(crate) struct Context<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) profile: &'a Profile,
    pub(crate) deployment: &'a dyn Deployment,
    pub(crate) io: &'a mut Io,
    pub(crate) history: &'a mut History,
}

/// The sources of events. At the same moment, they act in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Fault,
    Deployment,
    DeadConnection(usize),
    Network,
    Host(usize),
    Look,
}

impl<'a> World<'a> {
    fn new(plan: &'a Plan, has_timeline: bool) -> Self {
        host::seed_clients(plan.seed);
        let mut deployment = plan.backend.deploy(plan.seed);
        if plan.has(Feature::Credentials) {
            deployment.require_login();
        }
        deployment.configure(&plan.features);
        Self {
            plan,
            profile: deployment.profile(),
            deployment,
            hosts: (0..plan.clients).map(|number| Host::new(number, plan.seed)).collect(),
            io: Io::for_plan(plan, has_timeline),
            history: History::default(),
            dead_connections: Vec::new(),
            visits: 0,
            next_fault: 0,
            next_look: LOOK_INTERVAL,
            events: 0,
        }
    }

    pub(crate) fn host(&mut self, number: usize) -> (&mut Host, Context<'_>) {
        let Self { plan, profile, deployment, hosts, io, history, .. } = self;
        (&mut hosts[number], Context { plan, profile, deployment: &**deployment, io, history })
    }

    fn run(mut self) -> Outcome {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| self.run_phases())) {
            self.io.fail_by_panic(&*panic);
        }
        self.history.tally.add(&self.io.tally);
        Outcome {
            violation: self.io.violation.take(),
            digest: self.io.timeline.digest(),
            events: self.events,
            leases: self.history.leases,
            tally: self.history.tally,
            timeline: self.io.timeline.take_lines(),
        }
    }

    fn run_phases(&mut self) {
        self.run_until(WORK_TIME + CLEAN_UP_TIME);
        if self.io.violation.is_some() {
            return;
        }
        if let Some(number) = self.hosts.iter().position(|host| !host.is_at_rest()) {
            let lock = self.hosts[number].lock_in_use();
            let what = lock.as_deref().map_or_else(
                || "a lease or a background job".to_owned(),
                |lock| format!("a call for {lock}"),
            );
            self.io.fail(
                Rule::NothingLeft,
                lock.as_deref(),
                format!("client {number} still has {what}"),
            );
        }
        let last_look = self.io.leaders.iter().flatten().next_back().map(|(at, _)| *at);
        if last_look.is_some_and(|at| self.io.now < at + ms(5_000)) {
            self.io.fail(Rule::NothingLeft, None, "a client still watches the leader".to_owned());
        }
        if self.deployment.needs_sweep() {
            self.try_further_locks();
        }
        let leftovers = self.deployment.leftovers(&mut self.io);
        if !leftovers.is_empty() {
            let message = format!("the servers still have {}", leftovers.join(", "));
            self.io.fail(Rule::NothingLeft, None, message);
        }
        let now = self.io.now;
        self.hosts.iter_mut().for_each(|host| host.close(now));
        self.run_until(now + ms(5_000));
        let open = self.io.network.sockets.iter().position(|socket| socket.is_open_at_node);
        if open.is_some() || self.hosts.iter().any(Host::is_running) {
            let message = format!("the connection {open:?} is open after all clients were closed");
            self.io.fail(Rule::NothingLeft, None, message);
        }
        if self.io.violation.is_none() {
            self.run_epilogues();
        }
    }

    fn next_event(&self) -> (Duration, Source) {
        let fault = self.plan.faults.get(self.next_fault).map_or(Duration::MAX, |fault| fault.at);
        let hosts = self.hosts.iter().enumerate().map(|(at, host)| (host.next, Source::Host(at)));
        let dead = self.dead_connections.iter().enumerate();
        let dead = dead.map(|(index, (at, _))| (*at, Source::DeadConnection(index)));
        let others = [
            (self.deployment.next_timeout(), Source::Deployment),
            (self.io.network.next_arrival(), Source::Network),
            (self.next_look, Source::Look),
        ];
        hosts.chain(dead).chain(others).fold((fault, Source::Fault), Ord::min)
    }

    pub(crate) fn run_until(&mut self, end: Duration) {
        while self.io.violation.is_none() {
            let (at, source) = self.next_event();
            self.io.now = self.io.now.max(at.min(end));
            if at > end {
                return;
            }
            host::set_time_of_day(self.io.now);
            self.events += 1;
            if self.events > MAX_EVENTS {
                self.io.fail(Rule::NoCrash, None, "a client or a server spins".to_owned());
            }
            match source {
                Source::Fault => {
                    self.next_fault += 1;
                    self.inject(&self.plan.faults[self.next_fault - 1]);
                }
                Source::Deployment => {
                    self.deployment.handle_timeout(&mut self.io);
                    rules::glance(&mut self.host(0).1);
                }
                Source::DeadConnection(index) => {
                    let (_, socket) = self.dead_connections.remove(index);
                    let ends = [Direction::ToNode, Direction::ToClient];
                    self.io.network.reset(socket, &ends, self.io.now);
                }
                Source::Network => self.deliver(),
                Source::Host(number) => {
                    let (host, mut context) = self.host(number);
                    host.run(&mut context);
                }
                Source::Look => {
                    rules::look(&mut self.host(0).1);
                    let goes_on = at < WORK_TIME || self.history.acquires.needs_looks(at);
                    self.next_look = if goes_on { at + LOOK_INTERVAL } else { Duration::MAX };
                }
            }
            self.record_hits();
        }
    }

    fn deliver(&mut self) {
        if let Some(packet) = self.io.deliver(&mut *self.deployment) {
            let client = self.io.network.socket(packet.socket).client;
            let (host, mut context) = self.host(client);
            host.receive(packet.socket, &packet.payload, &mut context);
        } else {
            rules::glance(&mut self.host(0).1);
        }
    }
}
