//! A thread or task of a user's program: it acquires a lock, holds it, and releases it.

mod following;
mod jobs;
mod lengths;
mod outcomes;
mod passing;
mod pauses;
mod sets;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use fencelock::portable::{Event, Lock};
use fencelock::{Error, Expiry, TokenAction};

use self::following::Watch;
use self::lengths::Extension;
pub(crate) use self::passing::Detached;
use self::passing::Passing;
use self::sets::HeldSet;
use crate::deployment::Handover;
use crate::disturbance::Subject;
use crate::history::{Access, CallerId, Holding, Waiting};
use crate::host::Process;
use crate::ms;
use crate::plan::{Feature, WORK_TIME};
use crate::rng::Rng;
use crate::rules::{self, Backing, End, periodic};
use crate::violation::Rule;
use crate::workload::{Role, SLOTS, Task, Wait};
use crate::world::Context;

/// The client's default limit for a response.
pub(crate) const RESPONSE_TIMEOUT: Duration = ms(5_000);
/// What a holder adds to a fixed expiry.
const ADDITION: Duration = ms(500);
/// How long after its time limit a call may end.
const SLACK: Duration = ms(1_000);

#[derive(Debug)]
pub(crate) struct Caller {
    id: CallerId,
    role: Role,
    rng: Rng,
    /// The task in progress, and when its acquire was called.
    task: Option<(Task, Duration)>,
    step: Step,
    /// When the caller acts next, unless a call ends first.
    pub(crate) next: Duration,
    pub(crate) call: Option<Call>,
    /// When the last call began.
    called: Duration,
    /// How often the task's acquire was resumed.
    resumes: u32,
    leases: Vec<Lease>,
    /// Set if the caller treats its several locks as one.
    set: Option<HeldSet>,
    /// The lease whose release is in progress, unless its loss was reported.
    released: Option<Holding>,
    /// The task's extension, once it has begun.
    extension: Option<Extension>,
    /// The task that the caller has just given up, and now tries once more without waiting.
    given_up: Option<Task>,
    passing: Passing,
    watch: Watch,
}

/// What the caller does at its next moment, or when its call ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Start,
    Acquire,
    Extend,
    MarkDone,
    Release,
    Detach,
}

/// A call in progress.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) id: u32,
    began: Duration,
    /// When the call must have ended by its own time limit.
    own_deadline: Duration,
    /// When the call must have ended, with what the faults may add.
    pub(crate) deadline: Duration,
    /// The call's result, until the caller runs.
    pub(crate) result: Option<Event>,
}

#[derive(Debug)]
struct Lease {
    lock: Rc<str>,
    handle: Handle,
    /// Whether the client has reported the lease as lost.
    is_lost: bool,
}

impl Lease {
    /// The lease's id; `None` for a lock with a fixed expiry.
    fn id(&self) -> Option<u32> {
        if let Handle::Lease(id) = self.handle { Some(id) } else { None }
    }
}

#[derive(Debug)]
enum Handle {
    Lease(u32),
    /// The owner token of a lock with a fixed expiry.
    Token(String),
}

impl Caller {
    pub(crate) fn new(id: CallerId, role: Role, mut rng: Rng, now: Duration) -> Self {
        let next = if role.acts_once() { now } else { role.next_start(&mut rng, now) };
        Self {
            id,
            role,
            rng,
            task: None,
            step: Step::Start,
            next,
            call: None,
            called: now,
            resumes: 0,
            leases: Vec::new(),
            set: None,
            released: None,
            extension: None,
            given_up: None,
            passing: Passing::default(),
            watch: Watch::default(),
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.task.is_none()
    }

    /// Acts on the result of a call or on the time. Returns whether there was anything to do.
    pub(crate) fn run(&mut self, process: &mut Process, cx: &mut Context<'_>) -> bool {
        if self.role == Role::Watcher {
            return self.run_watcher(process, cx);
        }
        if let Some(call) = self.call.take_if(|call| call.result.is_some()) {
            self.handle_result(call, process, cx);
        } else if self.next <= cx.io.now {
            self.next = Duration::MAX;
            match self.step {
                Step::Start => self.start(process, cx),
                Step::Acquire => self.cancel(process, cx),
                Step::Extend => self.extend(process, cx),
                Step::MarkDone | Step::Release | Step::Detach => self.finish(process, cx),
            }
        } else {
            return false;
        }
        true
    }

    fn begin_call(&mut self, process: &mut Process, now: Duration, limit: Duration) -> u32 {
        let id = process.next_call();
        // The client's clock may be 1 % slow.
        let deadline = now.saturating_add(limit).saturating_add(limit / 100 + SLACK);
        self.called = now;
        self.call = Some(Call { id, began: now, own_deadline: deadline, deadline, result: None });
        id
    }

    fn start(&mut self, process: &mut Process, cx: &mut Context<'_>) {
        let now = cx.io.now;
        if process.is_closing() || now >= WORK_TIME && !self.role.acts_once() {
            return;
        }
        let mut task = match self.given_up.take() {
            Some(task) => Task { wait: Wait::Try, cancel_after: None, ..task },
            None => Task::choose((self.role, self.id), (cx.plan, cx.profile), &mut self.rng, now),
        };
        if let Role::Campaigner { outlasts, .. } = self.role {
            Self::plan_campaign(&mut task, outlasts, cx);
        } else if self.role == Role::Adopter && !self.receive_text(&mut task, cx) {
            return self.end_task(cx);
        }
        self.resumes = 0;
        self.record_acquire(&mut task, cx);
        let lock = match describe(&task, process) {
            Ok(lock) => lock,
            Err(error) => panic!("the workload has made an invalid lock: {error}"),
        };
        cx.io.note(|| format!("{} acquires {}", self.id, summary(&task)));
        let has_more = task.has_requests_after_wait(cx.profile);
        // The lookup of a finished job is retried for one response timeout.
        let extra = RESPONSE_TIMEOUT * (u32::from(has_more) + u32::from(task.is_job()));
        let limit = match task.wait {
            Wait::Try => {
                let timeout =
                    if has_more { RESPONSE_TIMEOUT } else { RESPONSE_TIMEOUT.min(task.ttl) };
                timeout * u32::try_from(task.names.len()).unwrap_or(1) + extra
            }
            Wait::For(time) => time + extra,
            Wait::Forever => self.wait_limit(cx),
        };
        let (call, moment) = (self.begin_call(process, now, limit), process.moment(now));
        match task.wait {
            // An adoption is one attempt, whatever its timeout.
            _ if task.settings.adopt.is_some() => process.client.acquire(call, &lock, None, moment),
            Wait::Try => process.client.try_acquire(call, &lock, None, moment),
            Wait::For(time) => process.client.acquire(call, &lock, Some(time), moment),
            Wait::Forever => process.client.acquire(call, &lock, None, moment),
        }
        self.record_wait(&task, limit.saturating_sub(extra + limit / 20), cx);
        self.next = task.cancel_after.map_or(Duration::MAX, |time| now + time);
        (self.step, self.task) = (Step::Acquire, Some((task, now)));
    }

    /// Adds an acquire to the history, and gives it the label by which the rules know it.
    fn record_acquire(&self, task: &mut Task, cx: &mut Context<'_>) {
        let (locks, client) = (lock_names(task), self.id.client);
        if task.settings.linger.is_some() {
            cx.history.lingering.insert((client, locks[0].clone()));
            cx.history.acquires.begin_lingering(client, &locks[0]);
        }
        let lingers =
            locks.iter().any(|lock| cx.history.lingering.contains(&(client, lock.clone())));
        let (caller, acquire) = ((self.role, self.id), (&*task, locks.clone()));
        let label = cx.history.acquires.begin(caller, acquire, lingers, cx.io.now);
        if task.settings.every.is_some() {
            periodic::called(self.id, label.clone(), cx);
        }
        task.settings.label = Some(label);
        for lock in &locks {
            rules::look_at(lock, cx);
        }
    }

    /// Adds a wait of at least `time` to the history, if it has a place that others must respect.
    fn record_wait(&self, task: &Task, time: Duration, cx: &mut Context<'_>) {
        let (lock, profile) = (task.names[0].clone(), cx.profile);
        let lingers = cx.history.lingering.contains(&(self.id.client, lock.clone()));
        if lingers || !task.is_simple() || task.wait == Wait::Try {
            return;
        }
        // If the replicas don't confirm a grant, its caller releases it and queues again.
        let is_fragile = profile.waits_for_replicas || profile.handover == Handover::Watch;
        let waiting = Waiting {
            lock,
            access: task.access(0),
            began: cx.io.now,
            until: cx.io.now.saturating_add(time),
            tolerated_outage: if is_fragile {
                Duration::ZERO
            } else {
                (profile.tolerated_outage)(task.ttl)
            },
            returns_by: (!is_fragile && profile.handover != Handover::Session).then_some(task.ttl),
        };
        cx.history.waiters.insert(self.id, waiting);
    }

    fn cancel(&mut self, process: &mut Process, cx: &mut Context<'_>) {
        cx.io.note(|| format!("{} gives up {}", self.id, self.lock_name()));
        if let Some(call) = self.call.take() {
            process.give_up(call.id, cx.io.now);
        }
        let tries_again = self.role == Role::Worker && cx.plan.has(Feature::TryAfterCancel);
        self.given_up = self.task.take().map(|(task, _)| task).filter(|_| tries_again);
        self.end_task(cx);
        if tries_again {
            self.next = cx.io.now;
        }
    }

    fn end_task(&mut self, cx: &mut Context<'_>) {
        cx.history.waiters.remove(&self.id);
        cx.history.acquires.finish(self.id, cx.io.now);
        (self.step, self.task, self.released, self.extension) = (Step::Start, None, None, None);
        self.set = None;
        let is_over = self.role.acts_once();
        self.next =
            if is_over { Duration::MAX } else { self.role.next_start(&mut self.rng, cx.io.now) };
    }

    pub(crate) fn lock_name(&self) -> Rc<str> {
        self.task.as_ref().map_or_else(|| "".into(), |(task, _)| lock_names(task).remove(0))
    }

    /// How the task in progress uses its locks. A slot's number has no meaning here.
    fn access(&self) -> Access {
        self.task.as_ref().map_or(Access::Exclusive, |(task, _)| task.access(0))
    }

    fn handle_result(&mut self, call: Call, process: &mut Process, cx: &mut Context<'_>) {
        let Some(result) = call.result else { return };
        let (id, step, lock) = (self.id, self.step, self.lock_name());
        self.check_set_release(&result, cx);
        if let Event::Failed { error, .. } = &result {
            cx.io.note(|| format!("{id}: {step:?} of {lock} failed: {error}"));
            self.check_campaign(error, process, cx);
            self.check_error(error, process, cx);
        } else {
            self.check_result(&result, cx);
        }
        self.check_speed(cx);
        match (step, result) {
            (Step::Acquire, Event::Acquired { lease, .. }) => self.accept(lease, process, cx),
            (Step::Acquire, result) => {
                self.check_failed_adoption(&result, cx);
                self.check_refused_job(&result, cx);
                self.end_task(cx);
            }
            (Step::Detach, result) => self.end_detach(&result, process, cx),
            (Step::Extend, result) => {
                self.check_extension(&result, process, cx);
                if let Event::HeldLocks { held, .. } = result {
                    self.check_set_extension(held, process, cx);
                }
                if let (
                    Event::Done { found, valid, .. },
                    Some(Lease { handle: Handle::Token(_), .. }),
                ) = (result, self.leases.first())
                {
                    let end = process.true_time(process.moment(call.began) + valid);
                    cx.history.renewed(cx.io, id, &lock, if found { end } else { Duration::ZERO });
                }
                let rest = self.task.as_ref().map_or(Duration::ZERO, |(task, _)| task.hold / 2);
                (self.step, self.next) = (Step::Release, cx.io.now + rest);
            }
            (_, result) => {
                if step == Step::MarkDone && matches!(result, Event::Done { .. }) {
                    self.note_success(call.began, cx);
                }
                self.step = Step::Release;
                self.finish(process, cx);
            }
        }
    }

    /// Ends an acquire as the bindings do: returns its leases, or lets the client try again.
    fn accept(&mut self, first: u32, process: &mut Process, cx: &mut Context<'_>) {
        let Some((task, began)) = self.task.clone() else { return };
        let (now, moment) = (cx.io.now, process.moment(cx.io.now));
        if !process.client.accept(first, moment) {
            cx.io.note(|| format!("{} resumes its acquire of {}", self.id, self.lock_name()));
            let rest = match task.wait {
                Wait::Try => Duration::ZERO,
                Wait::For(time) => (began + time).saturating_sub(now),
                Wait::Forever => Duration::MAX,
            };
            let call = self.begin_call(process, now, rest.saturating_add(RESPONSE_TIMEOUT * 3));
            self.resumes += 1;
            cx.history.acquires.set_pending(self.id, true);
            return process.client.resume(first, call, moment);
        }
        if self.skip_without_lock(first, process, cx) {
            return;
        }
        let others = std::iter::from_fn(|| process.client.next(first));
        let ids: Vec<u32> = std::iter::once(first).chain(others).collect();
        self.step = if task.extends { Step::Extend } else { Step::Release };
        self.next = now + if task.extends { task.hold / 2 } else { task.hold };
        if self.role == Role::Burst {
            // The leases of a burst are released together, so that the releases make a bundle.
            self.next = began + ms(100);
        }
        for (lease, lock) in ids.into_iter().zip(lock_names(&task)) {
            let holding = self.holding(lease, lock.clone(), (&task, began), process, cx);
            let (id, Holding { fence, access, until, .. }) = (self.id, &holding);
            cx.io.note(|| {
                format!("{id} HOLDS {lock} ({access:?}), fence {fence}, until {until:.3?}")
            });
            if holding.until <= now || matches!(holding.access, Access::Slot(SLOTS..)) {
                let message = format!("{id} got a lease of {lock} that has ended or has no slot");
                cx.io.fail(Rule::LeaseIsHeld, Some(&lock), message);
            }
            self.start_job((lease, &holding), &task, process, cx);
            self.check_grant(&holding, cx);
            cx.history.acquired(cx.io, holding);
            let handle = if task.settings.expiry.is_some() {
                let token = process.client.owner_token(lease);
                if task.settings.token.as_ref().is_some_and(|own| *own != token.as_bytes().into()) {
                    let message = format!("{id} got {lock} without the token that it chose");
                    cx.io.fail(Rule::LeaseIsHeld, Some(&lock), message);
                }
                process.client.discard(lease, moment);
                Handle::Token(token)
            } else {
                Handle::Lease(lease)
            };
            self.leases.push(Lease { lock, handle, is_lost: false });
        }
        self.form_set(process, now);
    }

    fn holding(
        &self,
        lease: u32,
        lock: Rc<str>,
        (task, began): (&Task, Duration),
        process: &mut Process,
        cx: &Context<'_>,
    ) -> Holding {
        let moment = process.moment(cx.io.now);
        let access = task.access(process.client.slot(lease));
        let remaining = process.client.remaining(lease, moment);
        // Callers without `linger` share a lock that lingers in their client.
        let lingers = cx.history.lingering.contains(&(self.id.client, lock.clone()));
        let ttl = if lingers { cx.profile.longest_ttl() } else { task.ttl };
        Holding {
            caller: self.id,
            shard: cx.deployment.shard_of_lock(&lock),
            lock,
            access,
            fence: process.client.fence(lease),
            lingers,
            ttl: task.settings.expiry.is_none().then_some(ttl),
            is_adopted: task.settings.adopt.is_some(),
            began,
            returned: cx.io.now,
            until: process.true_time(moment + remaining),
            left_at: Duration::MAX,
            stale_renewals: 0,
            backing: Backing {
                id: cx.deployment.entry_id(&process.client.owner_token(lease)),
                renewal_interval: task.is_renewed().then_some(task.ttl / 3),
                is_notified: task.settings.expiry.is_none(),
                renewed_at: task.settings.max_hold.is_none().then_some(cx.io.now),
                missing_since: None,
            },
        }
    }

    fn extend(&mut self, process: &mut Process, cx: &mut Context<'_>) {
        let Some(ttl) = self.task.as_ref().map(|(task, _)| task.ttl) else { return };
        if self.extend_set(ttl, process, cx) {
            return;
        }
        let (now, moment) = (cx.io.now, process.moment(cx.io.now));
        let call = self.begin_call(process, now, RESPONSE_TIMEOUT * 2);
        let action = self.rng.pick(&[
            TokenAction::Set(Expiry::After(ttl)),
            TokenAction::Add(ADDITION.subsec_millis().into()),
            TokenAction::Check,
        ]);
        let Lease { lock, handle, .. } = &self.leases[0];
        cx.io.note(|| format!("{} extends {lock}: {action:?}", self.id));
        let old_end = cx.history.holding(self.id, lock).and_then(|it| rules::end_on_server(it, cx));
        self.extension = Some(Extension { action, old_end });
        match handle {
            Handle::Lease(lease) => process.client.renew(*lease, call, moment),
            Handle::Token(token) => {
                let key = (&**lock, token.as_bytes());
                process.client.token_action(call, key, Ok(action), None, moment);
            }
        }
    }

    /// Marks the job as done, or releases the next lease, or ends the task.
    fn finish(&mut self, process: &mut Process, cx: &mut Context<'_>) {
        let (now, moment) = (cx.io.now, process.moment(cx.io.now));
        if let (Step::MarkDone, Some(&Lease { handle: Handle::Lease(lease), .. })) =
            (self.step, self.leases.first())
        {
            let call = self.begin_call(process, now, RESPONSE_TIMEOUT * 2);
            cx.history.marked_jobs.insert(self.lock_name());
            if let Some(period) = self.period() {
                periodic::marking(self.id, period, cx);
            } else {
                cx.history.markings.push((self.id.client, self.lock_name(), now));
            }
            return process.client.mark_done(lease, call, moment);
        }
        if self.detach(process, cx) || self.release_set(process, cx) {
            return;
        }
        if self.abandon(process, cx) {
            return self.end_task(cx);
        }
        while let Some(lease) = self.leases.pop() {
            self.check_is_held(&lease, process, cx);
            let Lease { lock, handle, is_lost, .. } = lease;
            if is_lost {
                cx.history.acquires.end_grace(self.id);
            }
            cx.io.note(|| format!("{} releases {lock}", self.id));
            self.released = cx.history.ended(self.id, &lock);
            let has_left = matches!(handle, Handle::Lease(it) if process.client.leave(it, moment));
            if self.leases.is_empty() {
                let is_left =
                    has_left && self.task.as_ref().is_some_and(|it| it.0.names.len() == 1);
                cx.history.acquires.end(
                    self.id,
                    if is_left { End::Left } else { End::Released },
                    now,
                );
            }
            match handle {
                Handle::Lease(_) if has_left => {}
                Handle::Lease(lease) => {
                    let call = self.begin_call(process, now, RESPONSE_TIMEOUT);
                    process.discard_after(call, lease);
                    return process.client.release(lease, call, None, moment);
                }
                Handle::Token(token) => {
                    if process.is_closing() {
                        // A client that is being closed refuses calls by a token.
                        cx.history.acquires.end(self.id, End::Kept, now);
                    }
                    let call = self.begin_call(process, now, RESPONSE_TIMEOUT * 2);
                    let (key, action) = ((&*lock, token.as_bytes()), Ok(TokenAction::Release));
                    return process.client.token_action(call, key, action, None, moment);
                }
            }
        }
        self.end_task(cx);
    }

    /// Drops the caller's lease without a release, if its task says so. Returns whether it has.
    fn abandon(&mut self, process: &mut Process, cx: &mut Context<'_>) -> bool {
        let ([Lease { lock, handle: Handle::Lease(lease), is_lost: false }], Some((task, _))) =
            (&self.leases[..], &self.task)
        else {
            return false;
        };
        let lingers = cx.history.lingering.contains(&(self.id.client, lock.clone()));
        if !task.abandons || lingers || process.is_closing() {
            return false;
        }
        cx.io.note(|| format!("{} drops its lease of {lock}", self.id));
        process.client.discard(*lease, process.moment(cx.io.now));
        cx.history.abandoned(self.id, lock, cx.io.now);
        cx.history.acquires.end(self.id, End::Abandoned, cx.io.now);
        self.leases.clear();
        true
    }

    /// Updates the history with the ends of the leases, and checks that nothing is overdue. The
    /// process must have handled its timers.
    pub(crate) fn check(&mut self, process: &Process, cx: &mut Context<'_>) {
        let now = cx.io.now;
        self.check_failed_detaches(process, cx);
        self.check_closed_watch(process, cx);
        // During a fault, a job is marked as done with retries for as long as its lease lasts.
        if let (Step::MarkDone, Some(call), [Lease { lock, is_lost: false, .. }]) =
            (self.step, &mut self.call, &self.leases[..])
        {
            let subject = Subject::new(self.id.client, lock, Access::Exclusive);
            if cx.io.disturbances.affecting(subject, now, now).count() > 0 {
                call.deadline = call.deadline.max(now + RESPONSE_TIMEOUT + SLACK);
            }
        }
        self.allow_for_pauses(cx);
        // After its time limit, a set with a fixed expiry still tries each remaining lock once. A fault
        // can delay each of those requests.
        if let (Step::Acquire, Some((task, began)), Some(call)) =
            (self.step, &self.task, &mut self.call)
            && let (Wait::For(time), Some(_)) = (task.wait, task.settings.expiry)
            && task.names.len() > 1
        {
            let subject = Subject::new(self.id.client, &task.names[0], task.access(0));
            if cx.io.disturbances.affecting(subject, *began + time, now).count() > 0 {
                let requests = u32::try_from(task.names.len()).unwrap_or(1);
                let timeout = RESPONSE_TIMEOUT.min(task.ttl);
                call.deadline = call.deadline.max(*began + time + timeout * requests + SLACK);
            }
        }
        // Closing a client ends its waits at once.
        let is_ended = self.step == Step::Acquire && process.is_closing();
        let is_late = |call: &Call| call.result.is_none() && (call.deadline <= now || is_ended);
        if self.call.as_ref().is_some_and(is_late) {
            let (lock, step) = (self.lock_name(), self.step);
            let message = format!("{step:?} of {lock} by {} has not ended in time", self.id);
            cx.io.fail(Rule::Deadline, Some(&lock), message);
        }
        for Lease { lock, handle, .. } in self.leases.iter().filter(|lease| !lease.is_lost) {
            let Handle::Lease(lease) = handle else { continue };
            let until = process.client.lease(*lease).map(|held| process.true_time(held.until));
            let until = until.unwrap_or_default();
            rules::note_restoration((self.id, lock), until, cx);
            cx.history.renewed(cx.io, self.id, lock, until);
            if let (Some(holding), Some((task, _))) =
                (cx.history.holding(self.id, lock), &self.task)
                && let Err(message) = self.check_length(holding, task)
            {
                cx.io.fail(Rule::LeaseIsBacked, Some(lock), message);
            }
            if until.saturating_add(ms(20)) < now {
                let message =
                    format!("{} was not told that its lease of {lock} has ended", self.id);
                cx.io.fail(Rule::LossIsReported, Some(lock), message);
            }
        }
    }
}

/// The names of a task's locks, as the history knows them.
fn lock_names(task: &Task) -> Vec<Rc<str>> {
    match &task.tick {
        Some(tick) => vec![format!("{}@{tick}", task.names[0]).into()],
        None => task.names.clone(),
    }
}

fn describe(task: &Task, process: &Process) -> Result<Arc<Lock>, Error> {
    let client = &process.client;
    let locks = task.names.iter().map(|name| client.lock(name, &task.settings).map(Arc::new));
    let mut locks = locks.collect::<Result<Vec<_>, _>>()?;
    let first = locks.remove(0);
    match &task.tick {
        Some(tick) => client.once(&first, tick, Some(ms(100_000))).map(Arc::new),
        None if locks.is_empty() => Ok(first),
        None => client.several(&first, locks).map(Arc::new),
    }
}

fn summary(task: &Task) -> String {
    let settings = &task.settings;
    let options = [
        (settings.shared, "shared"),
        (settings.every.is_some(), "periodic"),
        (settings.adopt.is_some(), "adoption"),
        (settings.outlast_outage == Some(true), "outlast_outage"),
        (settings.expiry.is_some(), "fixed expiry"),
        (settings.token.is_some(), "chosen token"),
        (settings.linger.is_some(), "linger"),
        (settings.max_hold.is_some(), "max_hold"),
        (settings.renew == Some(false), "not renewed"),
        (settings.confirm_release == Some(false), "unconfirmed release"),
    ];
    let options = options.iter().filter(|(is_set, _)| *is_set).flat_map(|(_, name)| [", ", name]);
    let (names, options) = (lock_names(task).join(" + "), options.collect::<String>());
    let label = settings.label.as_deref().unwrap_or_default();
    format!("{names} as {label}: {:.0?}, TTL {:?}{options}", task.wait, task.ttl)
}
