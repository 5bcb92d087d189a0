//! A thread or task of a user's program: it acquires a lock, holds it, and releases it.

mod following;
mod passing;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use fencelock::portable::{Event, Lock};
use fencelock::{Error, ErrorKind, Expiry, LossReason, TokenAction};

use self::following::Watch;
pub(crate) use self::passing::Detached;
use self::passing::Passing;
use crate::disturbance::Subject;
use crate::history::{Access, CallerId, Holding, Waiting};
use crate::host::Process;
use crate::ms;
use crate::plan::{Feature, WORK_TIME};
use crate::rng::Rng;
use crate::violation::Rule;
use crate::workload::{Role, SLOTS, Task, Wait};
use crate::world::Context;

/// The client's default limit for a response.
pub(crate) const RESPONSE_TIMEOUT: Duration = ms(5_000);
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
    leases: Vec<Lease>,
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
    /// When the call must have ended.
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

#[derive(Debug)]
enum Handle {
    Lease(u32),
    /// The owner token of a lock with a fixed expiry.
    Token(String),
}

impl Caller {
    pub(crate) fn new(id: CallerId, role: Role, mut rng: Rng, now: Duration) -> Self {
        let next = if role == Role::Probe { now } else { role.next_start(&mut rng, now) };
        let (step, leases, passing, watch) =
            (Step::Start, Vec::new(), Passing::default(), Watch::default());
        Self { id, role, rng, task: None, step, next, call: None, leases, passing, watch }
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
        self.call = Some(Call { id, began: now, deadline, result: None });
        id
    }

    fn start(&mut self, process: &mut Process, cx: &mut Context<'_>) {
        let now = cx.io.now;
        if process.is_closing() || now >= WORK_TIME && self.role != Role::Probe {
            return;
        }
        let mut task =
            Task::choose((self.role, self.id), (cx.plan, cx.profile), &mut self.rng, now);
        if let Role::Campaigner { outlasts, .. } = self.role {
            Self::plan_campaign(&mut task, outlasts, cx);
        } else if self.role == Role::Adopter && !self.receive_text(&mut task, cx) {
            return self.end_task(cx);
        }
        let lock = match describe(&task, process) {
            Ok(lock) => lock,
            Err(error) => panic!("the workload has made an invalid lock: {error}"),
        };
        cx.io.note(|| format!("{} acquires {}", self.id, summary(&task)));
        let has_more = task.has_requests_after_wait(cx.profile);
        // The lookup of a finished job is retried for one response timeout.
        let extra = RESPONSE_TIMEOUT * (u32::from(has_more) + u32::from(task.tick.is_some()));
        let limit = match task.wait {
            Wait::Try => RESPONSE_TIMEOUT * u32::try_from(task.names.len()).unwrap_or(1) + extra,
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
        let key = (self.id.client, task.names[0].clone());
        if task.settings.linger.is_some() {
            cx.history.lingering.insert(key);
        } else if task.is_simple() && task.wait != Wait::Try && !cx.history.lingering.contains(&key)
        {
            let waiting = Waiting {
                lock: task.names[0].clone(),
                is_exclusive: !task.settings.shared && task.settings.slots.is_none(),
                began: now,
                until: now.saturating_add(limit.saturating_sub(extra + limit / 20)),
                // If the replicas don't confirm a grant, its caller releases it and queues again.
                tolerated_outage: if cx.profile.waits_for_replicas || cx.profile.passes_slow_waiters
                {
                    Duration::ZERO
                } else {
                    (cx.profile.tolerated_outage)(task.ttl)
                },
            };
            cx.history.waiters.insert(self.id, waiting);
        }
        self.next = task.cancel_after.map_or(Duration::MAX, |time| now + time);
        (self.step, self.task) = (Step::Acquire, Some((task, now)));
    }

    fn cancel(&mut self, process: &mut Process, cx: &mut Context<'_>) {
        cx.io.note(|| format!("{} gives up {}", self.id, self.lock_name()));
        if let Some(call) = self.call.take() {
            process.give_up(call.id, cx.io.now);
        }
        self.end_task(cx);
    }

    fn end_task(&mut self, cx: &mut Context<'_>) {
        cx.history.waiters.remove(&self.id);
        (self.step, self.task) = (Step::Start, None);
        let is_over = self.role == Role::Probe;
        self.next =
            if is_over { Duration::MAX } else { self.role.next_start(&mut self.rng, cx.io.now) };
    }

    pub(crate) fn lock_name(&self) -> Rc<str> {
        self.task.as_ref().map_or_else(|| "".into(), |(task, _)| lock_names(task).remove(0))
    }

    fn handle_result(&mut self, call: Call, process: &mut Process, cx: &mut Context<'_>) {
        let Some(result) = call.result else { return };
        let (id, step, lock) = (self.id, self.step, self.lock_name());
        if let Event::Failed { error, .. } = &result {
            cx.io.note(|| format!("{id}: {step:?} of {lock} failed: {error}"));
            self.check_campaign(error, process, cx);
            self.check_error(error, process, cx);
        }
        match (step, result) {
            (Step::Acquire, Event::Acquired { lease, .. }) => self.accept(lease, process, cx),
            (Step::Acquire, result) => {
                self.check_failed_adoption(&result, cx);
                self.end_task(cx);
            }
            (Step::Detach, result) => self.end_detach(&result, process, cx),
            (Step::Extend, result) => {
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
                    // After a loss, the next holder may have looked for the note before it was there.
                    let is_lost = self.leases.iter().any(|lease| lease.is_lost);
                    let from = if is_lost { cx.io.now } else { Duration::ZERO };
                    cx.history.job_finished(lock, call.began, from);
                }
                self.step = Step::Release;
                self.finish(process, cx);
            }
        }
    }

    /// Checks that a fault or the workload explains an error.
    fn check_error(&self, error: &Error, process: &Process, cx: &mut Context<'_>) {
        let Some((task, began)) = &self.task else { return };
        let lock = self.lock_name();
        // An acquire of a job's lock or of several locks may need any shard.
        let subject = Subject { client: self.id.client, lock: &lock, shard: None };
        let is_disturbed = cx.io.disturbances.affecting(subject, *began, cx.io.now).count() > 0;
        // A request that is sent just before the time limit can't get its response in time.
        let has_more = task.has_requests_after_wait(cx.profile);
        let is_hasty = matches!(task.wait, Wait::For(time)
            if time < ms(300) || has_more && cx.io.now >= *began + time * 9 / 10);
        let has_fault = |name| cx.plan.faults.iter().any(|fault| fault.name == name);
        let is_explained = match error.kind() {
            _ if process.is_closing() => true,
            _ if self.role == Role::Probe && self.step == Step::Acquire => {
                let message = format!("{} can't acquire after the last fault: {error}", self.id);
                return cx.io.fail(Rule::Recovery, Some(&lock), message);
            }
            // `handle_loss` checks the causes of losses.
            ErrorKind::AcquireTimeout | ErrorKind::Lost | ErrorKind::NotHeld => true,
            // An open transaction under the detached lease's fence keeps it from being adopted.
            ErrorKind::Unavailable if self.role == Role::Adopter && has_fault("open-check") => true,
            ErrorKind::Unavailable => is_disturbed || is_hasty,
            ErrorKind::Backend => is_disturbed,
            // A starting API server denies requests, which a new client can't tell from a wrong Role.
            ErrorKind::Denied if has_fault("restart-api-server") => is_disturbed,
            // The last error before a timeout may be an expired login. The client retries a release
            // by itself, so that error is never retryable.
            ErrorKind::Denied => {
                is_disturbed
                    && (error.is_retryable()
                        || matches!(self.step, Step::Release | Step::Detach)
                            && (has_fault("expire-logins") || cx.plan.has(Feature::Credentials)))
            }
            // After a step back of the server's clock, a new expiry can be shorter than the old
            // one. Only Redis shortens a lease.
            ErrorKind::Unsupported if self.step == Step::Extend => has_fault("clock-back"),
            _ => false,
        };
        if !is_explained {
            let message = format!("{:?} of {} failed without a cause: {error}", self.step, self.id);
            cx.io.fail(Rule::ErrorHasCause, Some(&lock), message);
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
            return process.client.resume(first, call, moment);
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
            if task.tick.is_some() && !process.client.is_done(lease) {
                cx.history.job_started(cx.io, &holding);
                self.step = Step::MarkDone;
            }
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
        let access = match (task.settings.shared, task.settings.slots) {
            (true, _) => Access::Read,
            (_, Some(_)) => Access::Slot(process.client.slot(lease)),
            _ => Access::Exclusive,
        };
        let remaining = process.client.remaining(lease, moment);
        // Callers without `linger` share a lock that lingers in their client.
        let lingers = cx.history.lingering.contains(&(self.id.client, lock.clone()));
        Holding {
            caller: self.id,
            shard: cx.deployment.shard_of_lock(&lock),
            lock,
            access,
            fence: process.client.fence(lease),
            lingers,
            is_adopted: task.settings.adopt.is_some(),
            began,
            returned: cx.io.now,
            until: process.true_time(moment + remaining),
            stale_renewals: 0,
        }
    }

    fn extend(&mut self, process: &mut Process, cx: &mut Context<'_>) {
        let Some(ttl) = self.task.as_ref().map(|(task, _)| task.ttl) else { return };
        let (now, moment) = (cx.io.now, process.moment(cx.io.now));
        let call = self.begin_call(process, now, RESPONSE_TIMEOUT * 2);
        let action = self.rng.pick(&[
            TokenAction::Set(Expiry::After(ttl)),
            TokenAction::Add(500),
            TokenAction::Check,
        ]);
        let Lease { lock, handle, .. } = &self.leases[0];
        cx.io.note(|| format!("{} extends {lock}", self.id));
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
            return process.client.mark_done(lease, call, moment);
        }
        if self.detach(process, cx) {
            return;
        }
        while let Some(Lease { lock, handle, .. }) = self.leases.pop() {
            cx.io.note(|| format!("{} releases {lock}", self.id));
            cx.history.ended(self.id, &lock);
            match handle {
                Handle::Lease(lease) if process.client.leave(lease, moment) => {}
                Handle::Lease(lease) => {
                    let call = self.begin_call(process, now, RESPONSE_TIMEOUT);
                    process.discard_after(call, lease);
                    return process.client.release(lease, call, None, moment);
                }
                Handle::Token(token) => {
                    let call = self.begin_call(process, now, RESPONSE_TIMEOUT * 2);
                    let (key, action) = ((&*lock, token.as_bytes()), Ok(TokenAction::Release));
                    return process.client.token_action(call, key, action, None, moment);
                }
            }
        }
        self.end_task(cx);
    }

    /// Handles the client's report of a lost lease, if the lease is this caller's.
    pub(crate) fn handle_loss(&mut self, id: u32, reason: LossReason, cx: &mut Context<'_>) {
        let is_meant = |lease: &&mut Lease| matches!(lease.handle, Handle::Lease(own) if own == id);
        let (Some(lease), Some((task, _))) = (self.leases.iter_mut().find(is_meant), &self.task)
        else {
            return;
        };
        lease.is_lost = true;
        cx.io.note(|| format!("{} has lost {}: {reason:?}", self.id, lease.lock));
        let Some(mut holding) = cx.history.ended(self.id, &lease.lock) else { return };
        holding.shard = cx.deployment.shard_of_lock(&lease.lock);
        let (faults, subject, now) = (&cx.io.disturbances, holding.subject(), cx.io.now);
        let has_cause = match reason {
            LossReason::Closed => true,
            LossReason::MaxHold => task.settings.max_hold.is_some(),
            LossReason::Expired if !task.is_renewed() => true,
            // A lease counts from its request, so a slow response can leave no time to renew it.
            LossReason::Expired
                if now < holding.returned + task.ttl / 4
                    && faults.0.iter().any(|one| {
                        one.client.is_none_or(|client| client == self.id.client)
                            && one.overlaps(now.saturating_sub(task.ttl), holding.returned)
                    }) =>
            {
                true
            }
            _ => {
                let outage = faults.outage(subject, now.saturating_sub(task.ttl), now);
                let needs_connection = cx.profile.waits_for_replicas;
                outage > (cx.profile.tolerated_outage)(task.ttl)
                    || faults.has_second_delay(subject, now, task.ttl)
                    || faults.affecting(subject, holding.earliest_grant(), now).any(|one| {
                        one.loses_data
                            || one.breaks_exclusion
                            || one.blocks_connections && needs_connection
                    })
            }
        };
        if !has_cause {
            let message = format!("{} lost {} without a cause: {reason:?}", self.id, lease.lock);
            cx.io.fail(Rule::LeaseIsKept, Some(&lease.lock), message);
        }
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
            let subject = Subject { client: self.id.client, lock, shard: None };
            if cx.io.disturbances.affecting(subject, now, now).count() > 0 {
                call.deadline = call.deadline.max(now + RESPONSE_TIMEOUT + SLACK);
            }
        }
        if self.call.as_ref().is_some_and(|call| call.result.is_none() && call.deadline <= now) {
            let (lock, step) = (self.lock_name(), self.step);
            let message = format!("{step:?} of {lock} by {} has not ended in time", self.id);
            cx.io.fail(Rule::Deadline, Some(&lock), message);
        }
        for Lease { lock, handle, .. } in self.leases.iter().filter(|lease| !lease.is_lost) {
            let Handle::Lease(lease) = handle else { continue };
            let until = process.client.lease(*lease).map(|held| process.true_time(held.until));
            let until = until.unwrap_or_default();
            cx.history.renewed(cx.io, self.id, lock, until);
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
    format!("{names}: {:.0?}, TTL {:?}{options}", task.wait, task.ttl)
}
