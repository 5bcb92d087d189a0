//! Taking a lock: for a task, a thread or an event loop. The caller makes the first attempt itself, on its own connection
//! where it has one; if it has to wait, the engine goes on.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use super::lease::Lease;
use super::slot::Slot;
use super::{LockDescription, Manner, Outcome, Own, Session, Turned, Waiting, several};
use crate::backend::{Attempted, Backend, GrantListener, Heard, Interrupt, Pipeline, Queueing};
use crate::base::Boxed;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
pub(crate) use crate::decisions::attempt::Patience;
pub(crate) use crate::decisions::machine::ONCE;
use crate::decisions::machine::{Counted, Hearing, Terms, Tokens};
use crate::decisions::waiter::timed_out;
use crate::process::engine;
use crate::process::event_loop::EventLoop;
use crate::process::fork::Native;
use crate::process::interrupt::{INTERRUPT_CHECK, interrupted};

/// If the engine has not ended a blocked thread's wait this long after its time limit, the thread ends it by itself: the
/// limit holds even if the engine stands still.
const OVERDUE: Duration = Duration::from_secs(1);

/// So long a caller's thread waits itself for what it begins: longer than an answer takes from the other side of the earth.
const MOMENT: Duration = Duration::from_millis(300);

/// For a caller that can block for a [`MOMENT`]: says when that is over.
pub(crate) fn a_moment_passed() -> impl FnMut() -> bool {
    let over = Moment::now() + MOMENT;
    move || Moment::now() >= over
}

/// Somebody's wish for a lock. Dropped before its end, it is given up.
#[derive(Debug)]
pub(crate) struct Call {
    session: Native<Arc<Session>>,
    number: u32,
    /// Where its outcome comes to if it does not come at once.
    slot: Arc<Slot>,
    patience: Patience,
    /// When a blocked thread stops waiting for an engine that stands still.
    overdue_at: Moment,
    is_over: bool,
}

/// The connection on which a thread can wait for its grant.
type WaitsOn = Option<Box<dyn GrantListener>>;

/// The error of a wait that had no time to begin.
pub(crate) fn busy() -> Error {
    timed_out(Duration::ZERO)
}

fn engine_stands_still() -> Error {
    Error::new(
        ErrorKind::Unavailable,
        "not acquired in time, as fencelock's own thread is blocked",
        "look for a callback (on_lost, logging) that blocks, or for a machine without a free core",
    )
}

/// For a caller that does not wait, a taken lock is no error.
pub(crate) fn taken(patience: Patience, outcome: Result<Lease>) -> Outcome {
    match outcome {
        Err(error) if !patience.waits() && error.kind() == ErrorKind::AcquireTimeout => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// The terms of a caller that wants its lock from now on.
pub(crate) fn terms(patience: Patience, counted: Counted) -> Terms {
    Terms { counted, ..Terms::new(patience, !patience.waits(), Moment::now()) }
}

impl Call {
    /// Begins to take a lock. `listener` chooses which of the client's connections hears of its grant.
    fn begin(
        description: &LockDescription,
        mut terms: Terms,
        listener: impl FnOnce(&dyn Backend) -> u32,
    ) -> Result<(Self, Turned)> {
        description.check()?;
        let session = description.shared.session()?;
        let (name, slot) = (&description.lock.name, Arc::new(Slot::default()));
        let Terms { patience, since, .. } = terms;
        let options = &description.lock.options;
        // Single attempts before and after the wait have times of their own.
        let limit = if options.tries_first() { Moment::NEVER } else { patience.until(since) };
        if patience.waits() || options.replaces.is_some() {
            let by = listener(&*session.backend);
            terms.hearing =
                Hearing { arrives: session.backend.listening(name), by, ..terms.hearing };
        }
        let reports_losses = |name| session.backend.reports_losses(name);
        terms.hearing.reports_losses = description.lock.names().all(reports_losses);
        let tokens = Tokens::draw();
        let mut state = session.state();
        state.machine.set_tokens(tokens);
        let number = state.begin_call(Waiting::Slot(slot.clone()));
        state.machine.acquire(number, &description.lock, terms, Moment::now());
        let turned = session.follow(state, Manner::Call(number));
        let (is_over, session) = (turned.ended, Native::new(session));
        let overdue_at = limit + OVERDUE;
        Ok((Self { session, number, slot, patience, overdue_at, is_over }, turned))
    }

    /// Resumes the acquire of a lease that was not accepted. The engine sends its requests.
    fn resume(lease: &Lease) -> Result<Self> {
        let (session, old) = lease.take_back()?;
        let hearing = Hearing {
            arrives: session.backend.listening(lease.name()),
            reports_losses: session.backend.reports_losses(lease.name()),
            ..Hearing::default()
        };
        let (slot, mut state) = (Arc::new(Slot::default()), session.state());
        let number = state.begin_call(Waiting::Slot(slot.clone()));
        state.machine.resume(old, number, hearing, Moment::now());
        session.follow(state, Manner::Engine);
        // The machine knows the time limit.
        let (session, overdue_at) = (Native::new(session), Moment::NEVER);
        Ok(Self { session, number, slot, patience: Patience::Forever, overdue_at, is_over: false })
    }

    /// Its own attempt was answered.
    fn attempted(&mut self, own: Own, answer: Attempted) -> Turned {
        let Attempted { answer, listener, .. } = answer;
        let turned = own.attempted(self.number, answer, listener, Manner::Call(self.number));
        self.is_over = turned.ended;
        turned
    }

    /// Makes its attempts on the calling thread, which `stays` if it waits there as well. It comes to an end, or has to
    /// wait.
    pub(crate) fn attempt_here(
        &mut self,
        mut turned: Turned,
        stays: bool,
        interrupt: &mut Option<Interrupt<'_>>,
    ) -> std::result::Result<Outcome, WaitsOn> {
        let mut waits_on = None;
        while let Some(own) = turned.own.take() {
            let mut attempted = attempt(&own, stays, interrupt);
            waits_on = attempted.waits_on.take();
            turned = self.attempted(own, attempted);
        }
        turned.outcome.ok_or(waits_on)
    }

    /// Calls this with the outcome, on the thread that ends the wait; at once if it has ended already.
    pub(crate) fn on_end(&self, done: impl FnOnce(Outcome) + Send + 'static) {
        let patience = self.patience;
        self.slot.on_end(Box::new(move |outcome| done(taken(patience, outcome))));
    }

    /// Waits for the end. Dropping this future gives the wait up.
    async fn wait(mut self) -> Outcome {
        let outcome = poll_fn(|cx| self.slot.poll(cx)).await;
        self.is_over = true;
        taken(self.patience, outcome)
    }

    /// As [`wait`](Self::wait), but blocks the calling thread, which listens on its own connection if it has one.
    fn block(mut self, listener: WaitsOn, interrupt: Option<Interrupt<'_>>) -> Outcome {
        let last = self.overdue_at;
        let left = last.since(Moment::now());
        let each = if interrupt.is_some() { INTERRUPT_CHECK } else { left };
        let endless = interrupt.is_none() && last == Moment::NEVER;
        let (mut interrupt, mut overdue) = (interrupt, false);
        let mut is_over = || {
            overdue = Moment::now() >= last;
            overdue || interrupt.as_mut().is_some_and(|interrupt| interrupt())
        };
        let mut is_over: Option<Interrupt<'_>> = if endless { None } else { Some(&mut is_over) };
        let heard =
            listener.and_then(|mut listener| self.listen(&mut *listener, each, &mut is_over));
        let outcome = heard.unwrap_or_else(|| self.slot.block(each, is_over));
        if overdue {
            return Err(engine_stands_still());
        }
        self.is_over = outcome.is_ok();
        taken(self.patience, outcome)
    }

    /// Listens on the caller's connection until the wait ends; `None` if the connection is lost first.
    fn listen(
        &self,
        listener: &mut dyn GrantListener,
        each: Duration,
        interrupt: &mut Option<Interrupt<'_>>,
    ) -> Option<Result<Lease>> {
        let waker = listener.waker();
        let within = interrupt.as_ref().map(|_| each);
        loop {
            if let Poll::Ready(outcome) = self.slot.poll(&mut Context::from_waker(&waker)) {
                return Some(outcome);
            }
            match listener.listen(within) {
                Ok(Heard::Signal(signal)) => {
                    // This thread is awake: nobody needs to wake it.
                    self.slot.clear_waker();
                    self.session.get()?.signalled(signal);
                }
                Ok(Heard::WakeUp) => {}
                Ok(Heard::Nothing) => {
                    if interrupt.as_mut().is_some_and(|interrupt| interrupt()) {
                        return Some(Err(interrupted()));
                    }
                }
                Err(error) => {
                    tracing::debug!("the engine continues a wait: {error}");
                    return None;
                }
            }
        }
    }

    /// Ends it, if it has not ended. Whether its own attempt is still under way, which is to be given up, too.
    fn give_up(&mut self) -> bool {
        // In a forked child the state may be locked for ever.
        let Some(session) = self.session.get() else { return false };
        if std::mem::replace(&mut self.is_over, true) || self.slot.give_up() {
            return false;
        }
        let mut state = session.state();
        let nobody = state.forget_call(self.number);
        state.machine.give_up(self.number, Moment::now());
        let gave_up = session.follow(state, Manner::Leaving(None)).gave_up;
        drop(nobody);
        gave_up
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.give_up();
    }
}

/// Makes an attempt on the calling thread.
fn attempt(own: &Own, stays: bool, interrupt: &mut Option<Interrupt<'_>>) -> Attempted {
    let queueing = match (own.queue, stays) {
        (false, _) => Queueing::No,
        (true, true) => Queueing::Thread,
        (true, false) => Queueing::Engine,
    };
    let Some(session) = own.asked.session() else { return Err(Error::closed()).into() };
    if let Some(direct) = session.backend.direct() {
        let mut never = || false;
        return match interrupt {
            Some(interrupt) => direct.attempt(&own.claim, queueing, own.deadline, &mut **interrupt),
            None => direct.attempt(&own.claim, queueing, own.deadline, &mut never),
        };
    }
    let (claim, queue, deadline) = (own.claim.clone(), own.queue, own.deadline);
    let session = session.clone();
    let attempt = async move { session.backend.attempt(&claim, queue, deadline).await };
    engine::block_on_with(attempt, reborrow(interrupt)).into()
}

/// Acquires for a future; `None` if somebody else has the lock and `patience` is `Once`.
pub(crate) async fn acquire(description: Arc<LockDescription>, patience: Patience) -> Outcome {
    let outcome = if description.others.is_empty() {
        acquire_one(&description, terms(patience, Counted::Whole)).await
    } else {
        Box::pin(several::acquire(&description, patience, Moment::now())).await
    };
    outcome.map_err(|error| error.at(&description.lock.name))
}

/// As [`acquire`], for this lock alone.
pub(crate) async fn acquire_one(description: &LockDescription, terms: Terms) -> Outcome {
    if let Some(lease) = description.take_lingering() {
        return Ok(Some(lease));
    }
    let listener = |backend: &dyn Backend| backend.listener(&description.lock.name);
    let (mut call, mut turned) = Call::begin(description, terms, listener)?;
    while let Some(own) = turned.own.take() {
        let Some(session) = own.asked.session().cloned() else { return Err(Error::closed()) };
        let answer = session.backend.attempt(&own.claim, own.queue, own.deadline).await;
        let listener = own.claim.heard_by;
        turned = call.attempted(own, Attempted { answer, listener, waits_on: None });
    }
    match turned.outcome {
        Some(outcome) => outcome,
        None => call.wait().await,
    }
}

/// Resumes the acquire of a lease that was not accepted, and releases what is left of the lease.
/// Dropping the future gives the acquire up. A taken lock ends it with `AcquireTimeout`.
pub(crate) fn resume(lease: &Lease) -> Result<impl Future<Output = Result<Lease>> + use<>> {
    let resumed: Boxed<'static, Outcome> = match lease.group.clone() {
        None => Box::pin(Call::resume(lease)?.wait()),
        Some(group) => {
            lease.release_unawaited(None);
            while lease.take_other().is_some() {}
            Box::pin(group.resume())
        }
    };
    let name = lease.name().to_owned();
    Ok(
        async move { resumed.await.and_then(|lease| lease.ok_or_else(busy)).map_err(|e| e.at(&name)) },
    )
}

/// Acquires on the calling thread.
pub(crate) fn acquire_blocking(
    description: &Arc<LockDescription>,
    patience: Patience,
    mut interrupt: Option<Interrupt<'_>>,
) -> Outcome {
    if description.others.is_empty()
        && let Some(lease) = description.take_lingering()
    {
        return Ok(Some(lease));
    }
    let mut outcome = block_until_granted(description, patience, reborrow(&mut interrupt))?;
    // The process may have been stopped since the grant.
    while let Some(lease) = outcome.take_if(|lease| !lease.accept()) {
        let resumed = resume(&lease)?;
        drop(lease);
        outcome = taken(patience, engine::block_on_with(resumed, reborrow(&mut interrupt)))?;
    }
    Ok(outcome)
}

fn reborrow<'a>(interrupt: &'a mut Option<Interrupt<'_>>) -> Option<Interrupt<'a>> {
    interrupt.as_mut().map(|interrupt| &mut **interrupt as Interrupt<'_>)
}

fn block_until_granted(
    description: &Arc<LockDescription>,
    patience: Patience,
    mut interrupt: Option<Interrupt<'_>>,
) -> Outcome {
    if !description.others.is_empty() {
        return engine::block_on_with(acquire(description.clone(), patience), interrupt);
    }
    let outcome = Call::begin(description, terms(patience, Counted::Whole), |_| 0).and_then(
        |(mut call, turned)| match call.attempt_here(turned, true, &mut interrupt) {
            Ok(outcome) => outcome,
            Err(waits_on) => call.block(waits_on, interrupt),
        },
    );
    outcome.map_err(|error| error.at(&description.lock.name))
}

/// An acquire for a caller on an event loop. Dropping it gives the lock up.
pub(crate) struct OnLoop {
    call: Call,
    /// Its own attempt.
    attempt: Option<(Arc<dyn Pipeline>, u64)>,
}

impl std::fmt::Debug for OnLoop {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.call.fmt(f)
    }
}

impl Drop for OnLoop {
    fn drop(&mut self) {
        if self.call.give_up()
            && let Some((pipeline, request)) = &self.attempt
        {
            pipeline.give_up(*request);
        }
    }
}

impl From<Call> for OnLoop {
    fn from(call: Call) -> Self {
        Self { call, attempt: None }
    }
}

/// Begins to take a lock for a thread that can block for a moment: it makes the first attempt itself.
pub(crate) fn begin_here(
    description: &LockDescription,
    patience: Patience,
    interrupt: Interrupt<'_>,
) -> Result<std::result::Result<Outcome, Call>> {
    let (mut call, turned) = Call::begin(description, terms(patience, Counted::First), |_| 0)?;
    Ok(call.attempt_here(turned, false, &mut Some(interrupt)).map_err(|_| call))
}

/// Acquires for a caller on an event loop. If the loop has an open connection, the first attempt goes there; the engine does
/// the rest. `done` is called with the outcome, at a turn of the loop or on the engine's thread, or at once.
pub(crate) fn acquire_by(
    event_loop: &EventLoop,
    description: &LockDescription,
    terms: Terms,
    done: impl FnOnce(Outcome) + Send + 'static,
) -> Result<OnLoop> {
    let session = description.shared.session()?;
    let pipeline = session.backend.pipeline(event_loop, &description.lock.name);
    let listener = pipeline.as_ref().map_or(0, |pipeline| pipeline.listener());
    let (call, turned) = Call::begin(description, terms, |_| listener)?;
    if let Some(outcome) = turned.outcome {
        done(outcome);
        return Ok(call.into());
    }
    call.on_end(done);
    let attempt = match (turned.own, pipeline) {
        (Some(own), Some(pipeline)) => {
            let (number, claim) = (call.number, own.claim.clone());
            let (queue, deadline) = (own.queue, own.deadline);
            let answered = move |answer| {
                let turned = own.attempted(number, answer, listener, Manner::Carrier(number));
                if let Some(again) = turned.own {
                    again.attempt_by_engine();
                }
            };
            let request = pipeline.attempt(&claim, queue, deadline, Box::new(answered));
            Some((pipeline, request))
        }
        (Some(own), None) => {
            own.attempt_by_engine();
            None
        }
        (None, _) => None,
    };
    Ok(OnLoop { call, attempt })
}

impl LockDescription {
    /// The lock, if it lingers in its client and nobody uses it at the moment.
    pub(crate) fn take_lingering(&self) -> Option<Lease> {
        self.lock.options.linger?;
        self.check().ok()?;
        let session = self.shared.session().ok()?;
        let mut state = session.state();
        let lease = state.machine.take_lingering(&self.lock, Moment::now());
        let lease = lease.and_then(|lease| {
            let grant = state.machine.grant(lease)?;
            Lease::new(&session, &state.machine, lease, grant).ok()
        });
        session.follow_if_needed(state);
        lease
    }
}
