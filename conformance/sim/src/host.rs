//! A client's machine: its clock, and the process that runs the shipped client and its callers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::ErrorKind::NotFound;
use std::rc::Rc;
use std::time::Duration;

use fencelock::ClientOptions;
use fencelock::portable::{Address, Client, Event, HostFunctions, Moment, Platform};

use crate::caller::Caller;
use crate::caller_kinds::CallerKinds;
use crate::deployment::Handover;
use crate::disturbance::Disturbance;
use crate::history::CallerId;
use crate::io::START;
use crate::ms;
use crate::network::{Direction, Payload, SocketId, endpoints};
use crate::passwords::Answer;
use crate::plan::{Feature, WORK_TIME};
use crate::rng::Rng;
use crate::violation::Rule;
use crate::workload::Role;
use crate::world::Context;

/// The number of callers in a burst. Bundles of acquires need 16 different hash tags.
const BURST_SIZE: usize = 18;
/// How long closing a client may take after its grace period, or after the server's last response.
const CLOSE_TIME: Duration = ms(1_500);
/// How long responses can prolong a close.
const MAX_RELEASE_TIME: Duration = ms(20_000);
/// How long a process that has crashed in a job takes to start again.
const RESTART_TIME: Duration = ms(500);
/// After how long without a packet a lane counts as idle.
const LANE_IDLE_TIME: Duration = ms(50);

thread_local! {
    /// The randomness and the time of day for the clients, which take plain functions for both.
    static RANDOM: RefCell<Rng> = RefCell::new(Rng::new(0, 0));
    static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

pub(crate) fn seed_clients(seed: u64) {
    RANDOM.set(Rng::new(seed, 4));
}

pub(crate) fn set_time_of_day(now: Duration) {
    NOW.set(now);
}

fn random() -> u128 {
    RANDOM.with_borrow_mut(|rng| u128::from(rng.bits()) << 64 | u128::from(rng.bits()))
}

/// The functions of a simulated host: seeded randomness, simulated time, and no files.
pub const FUNCTIONS: HostFunctions = HostFunctions {
    random,
    unix_time: || START + NOW.get(),
    platform: Platform {
        random: || Ok(random()),
        read: |_, _| Err("there are no files".to_owned()),
        metadata: |_| Err(NotFound.into()),
        variable: |_| None,
        home: || None,
        user: || None,
        host_name: || None,
        process_id: || None,
        is_windows: false,
    },
};

#[derive(Debug)]
pub(crate) struct Host {
    number: usize,
    rng: Rng,
    process: Option<Process>,
    callers: Vec<Caller>,
    /// When to run the process next, or to start one.
    pub(crate) next: Duration,
    paused_until: Duration,
    /// Until when the callers don't run, while the engine does.
    blocked_until: Duration,
    /// Whether the process has not run since its last pause.
    was_paused: bool,
    /// Until when the threads' lanes break as soon as they are idle.
    pub(crate) lanes_break_until: Duration,
    has_probed: bool,
    /// The locks to release by force at the next pass.
    to_force: Vec<&'static str>,
}

/// A running client with its sockets and its clock.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) client: Client,
    kinds: CallerKinds,
    /// How many ns the client's clock advances in a true ms.
    rate: u64,
    sockets: BTreeMap<u32, SocketId>,
    last_call: u32,
    /// When the program closes the client, and by when that must have ended.
    close_at: Duration,
    closing: Option<(u32, Duration)>,
    /// When the grace period of that close may end.
    grace_end: Duration,
    /// When the process crashes.
    pub(crate) crash_at: Duration,
    /// The leases that are being released, by call. A binding frees them when the call ends.
    releases: BTreeMap<u32, Vec<u32>>,
    /// The index of each forced release among the disturbances, by call.
    forced: BTreeMap<u32, usize>,
    /// The results of the credentials function that the client has yet to get.
    answers: Vec<Answer>,
}

/// What a client's clock shows at the start of a run.
const UPTIME_NANOS: u128 = 1_000_000_000_000;

impl Process {
    /// The client's time at a true time.
    pub(crate) fn moment(&self, now: Duration) -> Moment {
        let nanos = UPTIME_NANOS + now.as_nanos() * u128::from(self.rate) / 1_000_000;
        Moment::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// The first true time at which the client's clock has reached a moment.
    pub(crate) fn true_time(&self, moment: Moment) -> Duration {
        if moment == Moment::NEVER {
            return Duration::MAX;
        }
        let elapsed = u128::from(moment.nanos()).saturating_sub(UPTIME_NANOS);
        let nanos = (elapsed * 1_000_000).div_ceil(self.rate.into());
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    pub(crate) fn next_call(&mut self) -> u32 {
        self.last_call += 1;
        self.last_call
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.is_some()
    }

    pub(crate) fn grace_end(&self) -> Duration {
        self.grace_end
    }

    pub(crate) fn give_up(&mut self, call: u32, now: Duration) {
        self.client.give_up(call, self.moment(now));
    }

    pub(crate) fn discard_after(&mut self, call: u32, lease: u32) {
        self.releases.entry(call).or_default().push(lease);
    }

    fn flush(&mut self, cx: &mut Context<'_>) {
        for (connection, bytes) in self.client.take_writes() {
            if let Some(&socket) = self.sockets.get(&connection) {
                cx.io.network.send(socket, Direction::ToNode, Payload::Data(bytes), cx.io.now);
            }
        }
    }

    /// Breaks the idle lanes that no thread reads, so that the client notices at their next use.
    fn break_idle_lanes(&mut self, cx: &mut Context<'_>) {
        self.sockets.retain(|&connection, &mut socket| {
            let is_idle = cx.io.network.last_arrival(socket) + LANE_IDLE_TIME < cx.io.now;
            let breaks = is_idle && self.client.break_unread_lane(connection);
            if breaks {
                cx.io.note_on(socket, || "the idle lane breaks".to_owned());
                cx.io.network.abort(socket, cx.io.now);
            }
            !breaks
        });
    }

    fn connect(
        &mut self,
        (number, connection): (usize, u32),
        to: &Address,
        probes_often: bool,
        cx: &mut Context<'_>,
    ) {
        let node = match to {
            Address::Host((host, port)) => cx.deployment.resolve(host, *port),
            Address::Socket(_) => None,
        };
        let Some(node) = node else { panic!("no node listens at {to:?}") };
        let socket = cx.io.network.connect_with(number, node, probes_often, cx.io.now);
        cx.io.note_on(socket, || "connects".to_owned());
        self.sockets.insert(connection, socket);
    }
}

impl Host {
    pub(crate) fn new(number: usize, seed: u64) -> Self {
        let mut rng = Rng::new(seed, 100 + number as u64);
        Self {
            number,
            next: rng.millis(0..500),
            rng,
            process: None,
            callers: Vec::new(),
            paused_until: Duration::ZERO,
            blocked_until: Duration::ZERO,
            was_paused: false,
            lanes_break_until: Duration::ZERO,
            has_probed: false,
            to_force: Vec::new(),
        }
    }

    /// Starts a process without callers.
    fn start_process(&mut self, cx: &mut Context<'_>) {
        let (now, plan, number) = (cx.io.now, cx.plan, self.number);
        // The guarantees allow a client's clock to be up to 1 % slower than the server's.
        let rate = self.rng.pick(&[1_000_000, 1_000_000, 991_000, 1_020_000]);
        cx.io.note(|| format!("client {number} starts; its clock takes {rate} ns for a ms"));
        let start = Moment::from_nanos(0);
        let mut options = ClientOptions::new();
        if plan.has(Feature::Credentials) {
            options = options.credentials_from_host();
        }
        let client = match Client::new(&cx.deployment.url(), options, FUNCTIONS, start) {
            Ok(client) => client,
            Err(error) => panic!("the deployment's URL is invalid: {error}"),
        };
        let close_at = Some(now + self.rng.millis(1_000..90_000));
        let close_at =
            close_at.filter(|at| plan.has(Feature::Close) && *at + ms(5_000) < WORK_TIME);
        let mut process = Process {
            client,
            kinds: CallerKinds::hosted(),
            rate,
            sockets: BTreeMap::new(),
            last_call: 0,
            close_at: close_at.unwrap_or(Duration::MAX),
            closing: None,
            grace_end: Duration::MAX,
            crash_at: Duration::MAX,
            releases: BTreeMap::new(),
            forced: BTreeMap::new(),
            answers: Vec::new(),
        };
        if plan.has(Feature::SmallWindow) {
            process.client.set_window(1);
        }
        // Sets have up to five locks, so the second client needs up to three parts for one.
        if plan.has(Feature::Sets) && self.number % 2 == 1 {
            process.client.limit_set_size(2);
        }
        if plan.has(Feature::Lanes) && !self.rng.one_in(4) {
            process.client.open_lanes_eagerly();
            process.kinds = CallerKinds::native(Rng::new(self.rng.bits(), 0));
        }
        if !(plan.has(Feature::Lazy) && self.rng.one_in(2)) {
            let (call, moment) = (process.next_call(), process.moment(now));
            process.client.connect(call, moment);
        }
        self.process = Some(process);
    }

    /// Starts a process with the callers of the plan.
    fn start(&mut self, cx: &mut Context<'_>) {
        self.start_process(cx);
        let plan = cx.plan;
        let number = self.number;
        let mut roles = vec![Role::Worker; 1 + self.rng.index(3)];
        roles.extend(plan.has(Feature::Election).then_some(Role::Candidate));
        roles.extend(plan.has(Feature::LongHolds).then_some(Role::LongHolder));
        if plan.has(Feature::Bursts) && number == 0 {
            roles.extend([Role::Burst; BURST_SIZE]);
        }
        roles.extend(plan.extra_roles(number));
        roles.extend(plan.timer_roles(number));
        for role in roles {
            self.add_caller(role, cx.io.now);
        }
    }

    /// Adds a caller after the run, and starts a process for it if none is running.
    pub(crate) fn add_visitor(&mut self, role: Role, cx: &mut Context<'_>) {
        if self.process.is_none() {
            self.start_process(cx);
        }
        self.add_caller(role, cx.io.now);
        self.next = cx.io.now;
    }

    fn add_caller(&mut self, role: Role, now: Duration) {
        let id = CallerId { client: self.number, index: self.callers.len() };
        self.callers.push(Caller::new(id, role, Rng::new(self.rng.bits(), 0), now));
    }

    /// Ends the process at once, and starts another at `restart`.
    pub(crate) fn stop(&mut self, cx: &mut Context<'_>, restart: Duration) {
        for socket in self.process.take().into_iter().flat_map(|old| old.sockets.into_values()) {
            cx.io.network.send(socket, Direction::ToNode, Payload::Close, cx.io.now);
        }
        self.callers.clear();
        cx.history.forget_client(self.number, cx.io.now);
        cx.history.acquires.exit(self.number, false, cx.io.now);
        self.next = restart.max(self.paused_until);
    }

    pub(crate) fn pause(&mut self, until: Duration) {
        self.paused_until = self.paused_until.max(until);
        self.next = self.next.max(until);
        self.was_paused = true;
        for call in self.callers.iter_mut().filter_map(|caller| caller.call.as_mut()) {
            // A request that is retried after the pause gets a new response timeout.
            call.deadline = call.deadline.max(until + ms(11_000));
        }
        if let Some((_, deadline)) = self.process.as_mut().and_then(|one| one.closing.as_mut()) {
            *deadline = (*deadline).max(until + CLOSE_TIME);
        }
    }

    pub(crate) fn block_callers(&mut self, until: Duration) {
        self.blocked_until = self.blocked_until.max(until);
    }

    pub(crate) fn force_release(&mut self, lock: &'static str, now: Duration) {
        if self.process.is_some() {
            self.to_force.push(lock);
            self.next = self.next.min(now).max(self.paused_until);
        }
    }

    /// Has the program close its client, without starting another.
    pub(crate) fn close(&mut self, now: Duration) {
        if let Some(process) = &mut self.process {
            (process.close_at, self.next) = (now, now);
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Whether no caller is at work, and the client has no lease, wait or background job.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.callers.iter().all(Caller::is_idle)
            && self.process.as_ref().is_none_or(|process| process.client.is_at_rest())
    }

    /// The lock of a caller that is at work.
    pub(crate) fn lock_in_use(&self) -> Option<Rc<str>> {
        self.callers.iter().find(|caller| !caller.is_idle()).map(Caller::lock_name)
    }

    /// After half of the pauses, lets the callers run before the client's timers and sockets do.
    fn resume(&mut self, cx: &mut Context<'_>) {
        let callers_are_first = std::mem::take(&mut self.was_paused)
            && self.blocked_until <= cx.io.now
            && self.rng.one_in(2);
        let Some(mut process) = self.process.take_if(|_| callers_are_first) else { return };
        // `is_held` makes the client notice a loss, which would hide a stale clock in other calls.
        if self.rng.one_in(2) {
            self.callers.iter().for_each(|caller| caller.check_leases(&mut process, cx));
        }
        self.run_callers(&mut process, cx);
        self.process = Some(process);
    }

    /// Passes a packet to the client, if its connection is still open.
    pub(crate) fn receive(&mut self, socket: SocketId, payload: &Payload, cx: &mut Context<'_>) {
        let mut sockets = self.process.iter().flat_map(|process| &process.sockets);
        let Some((&connection, _)) = sockets.find(|(_, known)| **known == socket) else { return };
        self.resume(cx);
        let Some(process) = &mut self.process else { return };
        let moment = process.moment(cx.io.now);
        process.client.block_loops(cx.io.now < self.blocked_until, moment);
        match payload {
            Payload::Open => {
                process.client.connected_from(connection, endpoints(socket), moment);
            }
            Payload::Data(bytes) => {
                // Any response may confirm a release, which prolongs a close.
                if let Some((_, deadline)) = &mut process.closing {
                    let confirmed = cx.io.now.min(process.grace_end + MAX_RELEASE_TIME);
                    *deadline = (*deadline).max(confirmed + CLOSE_TIME);
                }
                process.client.received(connection, bytes, moment);
            }
            Payload::Close => {
                cx.io.note_on(socket, || "the client sees the connection end".to_owned());
                process.sockets.remove(&connection);
                cx.io.network.end_retransmissions(socket, cx.io.now);
                if !process.client.break_unread_lane(connection) {
                    process.client.broken(connection, 0, "connection reset", moment);
                }
            }
        }
        self.run(cx);
    }

    /// Runs the client's timers and the callers until neither has anything left to do now.
    pub(crate) fn run(&mut self, cx: &mut Context<'_>) {
        let now = cx.io.now;
        if self.process.as_ref().is_some_and(|process| process.crash_at <= now) {
            cx.io.note(|| format!("FAULT client {} crashes in its job", self.number));
            return self.stop(cx, now + RESTART_TIME);
        }
        self.resume(cx);
        if self.process.is_none() {
            self.start(cx);
        }
        if now >= WORK_TIME && !std::mem::replace(&mut self.has_probed, true) {
            self.add_caller(Role::Probe, now);
        }
        let Some(mut process) = self.process.take() else { return };
        let moment = process.moment(now);
        process.client.block_loops(now < self.blocked_until, moment);
        if now < self.lanes_break_until {
            process.break_idle_lanes(cx);
        }
        for Answer { call, result, .. } in process.answers.extract_if(.., |it| it.at <= now) {
            process.client.credentials(call, result, moment);
        }
        if process.client.wake_at() <= moment {
            process.client.wake(moment);
        }
        self.run_program(&mut process, cx);
        let mut is_closed = self.handle_events(&mut process, cx);
        while now >= self.blocked_until && self.run_callers(&mut process, cx) {
            cx.io.network.has_calls = true;
            is_closed |= self.handle_events(&mut process, cx);
            cx.io.network.has_calls = false;
        }
        if process.client.wake_at() > moment {
            self.callers.iter_mut().for_each(|caller| caller.check(&process, cx));
        }
        cx.io.check_log();
        let close_deadline = process.closing.map_or(Duration::MAX, |(_, deadline)| deadline);
        if is_closed && !process.sockets.is_empty() || !is_closed && close_deadline <= now {
            let message = format!("client {} has not closed its connections in time", self.number);
            cx.io.fail(Rule::Deadline, None, message);
        }
        self.next = self.next_pass(&process, now).min(close_deadline).max(now);
        self.process = Some(process);
        if is_closed {
            cx.io.note(|| format!("client {} is closed", self.number));
            cx.history.acquires.exit(self.number, true, now);
            self.stop(cx, if now < WORK_TIME { now } else { Duration::MAX });
        }
    }

    fn next_pass(&self, process: &Process, now: Duration) -> Duration {
        let callers = self.callers.iter().map(|caller| match &caller.call {
            Some(call) if call.result.is_some() => self.blocked_until,
            Some(call) => call.deadline.min(caller.next.max(self.blocked_until)),
            None => caller.next.max(self.blocked_until),
        });
        let probe = if self.has_probed { Duration::MAX } else { WORK_TIME };
        let timer = process.true_time(process.client.wake_at());
        let answers = process.answers.iter().map(|answer| answer.at);
        callers
            .chain(answers)
            .chain([probe, timer, process.close_at, process.crash_at])
            .chain((self.blocked_until > now).then_some(self.blocked_until))
            .min()
            .unwrap_or(Duration::MAX)
    }

    /// Makes the calls that belong to no caller: forced releases, and the close.
    fn run_program(&mut self, process: &mut Process, cx: &mut Context<'_>) {
        let (now, moment) = (cx.io.now, process.moment(cx.io.now));
        for lock in self.to_force.drain(..) {
            let call = process.next_call();
            process.forced.insert(call, cx.io.disturbances.0.len());
            cx.io.note(|| format!("client {} releases {lock} by force", self.number));
            // Without a response, the request may reach the server at any later time.
            let (lock_name, until) = (Some(lock.to_owned()), Duration::MAX);
            let forced = Disturbance { breaks_exclusion: true, ..Disturbance::outage(now, ms(0)) };
            let is_announced = matches!(cx.profile.handover, Handover::Message | Handover::Session);
            let forced = Disturbance { ends_leases: true, is_announced, ..forced };
            cx.io.disturb(Disturbance { lock: lock_name, until, ..forced });
            process.client.force_release(call, lock, moment);
        }
        if process.close_at <= now {
            let (call, grace) = (process.next_call(), ms(self.rng.pick(&[0, 10_000, 2_000])));
            cx.io.note(|| format!("client {} closes, with a grace of {grace:?}", self.number));
            process.close_at = Duration::MAX;
            process.closing = Some((call, now + grace + CLOSE_TIME));
            process.grace_end = now + grace * 98 / 100;
            cx.history.closing(self.number, now);
            cx.history.acquires.begin_grace(self.number, process.grace_end);
            process.client.close(call, grace, moment);
        }
    }

    /// Runs each caller that is due. Their requests are written together, as an event loop does.
    fn run_callers(&mut self, process: &mut Process, cx: &mut Context<'_>) -> bool {
        process.client.set_corked(true);
        let mut ran = Vec::new();
        for (index, caller) in self.callers.iter_mut().enumerate() {
            process.client.set_caller(process.kinds.of(index));
            ran.extend(caller.run(process, cx).then_some((index, caller.call.is_none())));
        }
        process.client.set_corked(false);
        let moment = process.moment(cx.io.now);
        for (index, _) in ran.iter().filter(|(_, has_no_call)| *has_no_call) {
            process.kinds.between_calls(*index, &mut process.client, moment);
        }
        !ran.is_empty()
    }

    /// Carries out the client's events. Returns whether its close has ended.
    fn handle_events(&mut self, process: &mut Process, cx: &mut Context<'_>) -> bool {
        let mut is_closed = false;
        loop {
            process.flush(cx);
            let Some(event) = process.client.next_event() else {
                cx.io.check_invariants(self.number, &process.client);
                return is_closed;
            };
            match event {
                Event::Connect { connection, place, probes_often, .. } => {
                    process.connect((self.number, connection), &place, probes_often, cx);
                }
                Event::StartTls { .. } => panic!("the simulated servers have no TLS"),
                Event::CredentialsWanted { call } => {
                    let (number, now) = (self.number, cx.io.now);
                    let answer = cx.io.passwords.as_mut().and_then(|it| it.call(call, now));
                    cx.io.note(|| format!("client {number} asks for credentials: {answer:?}"));
                    process.answers.extend(answer);
                }
                Event::Reset(connection) => {
                    if let Some(socket) = process.sockets.remove(&connection) {
                        cx.io.note_on(socket, || "the client resets the connection".to_owned());
                        cx.io.network.abort(socket, cx.io.now);
                        cx.io.disturbances.note_reset(self.number, cx.io.now);
                    }
                }
                Event::Close(connection) => {
                    if let Some(socket) = process.sockets.remove(&connection) {
                        cx.io.note_on(socket, || "the client closes the connection".to_owned());
                        cx.io.network.send(socket, Direction::ToNode, Payload::Close, cx.io.now);
                    }
                }
                Event::Lost { lease, reason } => {
                    self.callers
                        .iter_mut()
                        .for_each(|caller| caller.handle_loss((lease, reason), process, cx));
                }
                Event::MemberLost { set, index, .. } => {
                    self.callers
                        .iter_mut()
                        .for_each(|caller| caller.handle_set_loss(set, index, cx));
                }
                Event::Acquired { call, .. }
                | Event::Done { call, .. }
                | Event::HeldLocks { call, .. }
                | Event::Busy { call }
                | Event::Failed { call, .. }
                | Event::Listed { call, .. }
                | Event::Told { call, .. } => {
                    is_closed |= process.closing.is_some_and(|(close, _)| close == call);
                    self.end_call(call, event, process, cx);
                }
            }
        }
    }

    fn end_call(&mut self, id: u32, result: Event, process: &mut Process, cx: &mut Context<'_>) {
        let (has_failed, moment) =
            (matches!(result, Event::Failed { .. }), process.moment(cx.io.now));
        if let Event::Failed { error, .. } = &result {
            cx.io.check_error_text(error);
        }
        for lease in process.releases.remove(&id).filter(|_| has_failed).unwrap_or_default() {
            process.client.discard(lease, moment);
        }
        if let Some(at) = process.forced.remove(&id).filter(|_| !has_failed) {
            cx.io.disturbances.0[at].until = cx.io.now;
        }
        let callers = self.callers.iter_mut().enumerate();
        let mut calls = callers.filter_map(|(index, caller)| Some((index, caller.call.as_mut()?)));
        if let Some((index, call)) = calls.find(|(_, call)| call.id == id) {
            cx.history.call_ended(CallerId { client: self.number, index });
            call.result = Some(result);
        } else if let Event::Acquired { lease, .. } = result {
            // The caller gave up just as its acquire ended.
            let call = process.next_call();
            process.discard_after(call, lease);
            process.client.release(lease, call, None, moment);
        } else if let Event::Told { .. } = result {
            let message = format!("a cancelled watch of client {} has reported", self.number);
            cx.io.fail(Rule::Watch, None, message);
        }
    }
}
