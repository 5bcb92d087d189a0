//! A lane that an event loop's thread writes and reads. The loop is asyncio's, Node's, a C
//! program's, or a Tokio runtime's. While responses are outstanding, new requests are batched until
//! the loop has run its ready tasks.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use mio::Token;

use super::open::{OpenLane, PendingRequest, RequestKind};
use crate::base::clock::Moment;
use crate::base::error::Error;
use crate::base::sync::{Mutex, MutexGuard};
use crate::native::{Delivery, Done, Shared};
use crate::process::descriptor::RawFd;
use crate::process::event_loop::{Connection, Ready, SharedLoop};
use crate::process::{engine, runtimes};
use crate::protocol::lane::{Closing, LaneEnd, LaneEvent};
use crate::protocol::{Answer, ENGINE, Request, RequestId, Response};

/// The most reads per turn, so that a server that never stops sending can't starve the loop's other
/// connections.
const MAX_READS: u32 = 64;
/// How long a loop has to read the response to an unawaited release before the engine does. The
/// caller may block the loop meanwhile, and the response may ask for a retry (a missing script, or
/// a broken connection).
const UNREAD_RESPONSE_DELAY: Duration = Duration::from_millis(20);

/// The lane of one event loop. Callbacks run in the loop's turns, or on the engine's thread if the
/// lane is closed or the loop is blocked.
pub(crate) struct LoopLane {
    me: Weak<Self>,
    shared: Weak<Shared>,
    event_loop: Arc<SharedLoop>,
    descriptor: RawFd,
    token: Token,
    state: Mutex<State>,
    /// Whether the next turn has to check for timeouts and read, even without a readiness event.
    due: AtomicBool,
    /// Mirrors the lane's state for the pool, which must not lock `state`: the session is locked while
    /// that mutex is held.
    is_usable: AtomicBool,
}

struct State {
    /// `None` once the lane has broken or was closed.
    open: Option<OpenLane>,
    /// Whether the socket's send buffer is full.
    is_full: bool,
    /// When the lane's timer next fires, which sets `due`.
    timer_at: Moment,
    /// The number of outstanding requests that a caller is waiting for.
    awaited: usize,
    /// Whether an engine task is watching for late responses to unawaited requests.
    is_watched: bool,
    /// When the last request was submitted.
    used_at: Moment,
    /// A self-reference that keeps a closing lane alive until its last response.
    keep_alive: Option<Arc<LoopLane>>,
}

impl std::fmt::Debug for LoopLane {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LoopLane").field("descriptor", &self.descriptor).finish_non_exhaustive()
    }
}

/// The interface for callers. Call these methods on the loop's thread, or on a runtime's thread.
impl LoopLane {
    /// Starts an attempt or a release.
    pub(crate) fn submit(&self, request: Request, deadline: Moment, done: Done) -> RequestId {
        let kind = if matches!(request, Request::Attempt { .. }) {
            RequestKind::Attempt
        } else {
            RequestKind::Release
        };
        self.start(self.state.lock(), request, PendingRequest { done, deadline, kind })
    }

    /// Sends a release that no caller waits for. It is written immediately, and not batched.
    pub(in crate::native) fn submit_unawaited(
        &self,
        request: Request,
        deadline: Moment,
        done: Done,
    ) {
        self.start(
            self.state.lock(),
            request,
            PendingRequest { done, deadline, kind: RequestKind::Unawaited },
        );
    }

    /// Returns the listener id that a claim can use to have its grant message sent to this lane.
    pub(crate) fn listener(&self) -> u32 {
        self.state.lock().open.as_ref().map_or(ENGINE, OpenLane::listener)
    }

    /// Cancels an attempt: sends its withdrawal after it on this lane, and drops its callback.
    /// Returns false if the attempt already has its response.
    pub(crate) fn cancel(&self, id: RequestId) -> bool {
        let Some(shared) = self.shared.upgrade() else { return false };
        let mut state = self.state.lock();
        let Some(open) = &mut state.open else { return false };
        let Some(callback) = open.cancel(&shared, id) else { return false };
        state.awaited -= 1;
        self.write(&mut state);
        self.watch_deadlines(&mut state);
        self.watch_unawaited(&mut state);
        drop(state);
        drop(callback);
        true
    }

    fn start(
        &self,
        mut state: MutexGuard<'_, State>,
        request: Request,
        pending: PendingRequest,
    ) -> RequestId {
        let (kind, deadline) = (pending.kind, pending.deadline);
        let Some(open) = &mut state.open else {
            // The lane has closed since the caller chose it.
            drop(state);
            self.deliver(vec![Delivery::Redirect(pending.done, request, deadline)]);
            return 0;
        };
        let now = Moment::now();
        let id = open.lane.submit(request, deadline, now);
        let next = deadline.min(open.lane.silence_limit());
        open.pending.insert(id, pending);
        state.used_at = now;
        // If no caller is waiting for a response, there is nothing to batch this request with.
        if kind != RequestKind::Unawaited && state.awaited > 0 {
            self.event_loop.request_flush();
        } else if !state.is_full {
            self.write(&mut state);
        }
        if kind == RequestKind::Unawaited {
            self.watch_unawaited(&mut state);
        } else {
            state.awaited += 1;
        }
        if next < state.timer_at {
            self.set_timer(&mut state, next);
        }
        id
    }
}

impl OpenLane {
    /// Cancels an attempt, and returns its callback.
    fn cancel(&mut self, shared: &Shared, id: RequestId) -> Option<Done> {
        let pending =
            self.pending.get_mut(&id).filter(|pending| pending.kind == RequestKind::Attempt)?;
        let withdrawn = shared.sink.on_withdrawal(self.lane.cancel(id, Moment::now())?);
        pending.kind = RequestKind::Unawaited;
        Some(std::mem::replace(&mut pending.done, withdrawn))
    }
}

impl LoopLane {
    /// Registers a lane with an event loop; `None` if the loop is gone.
    pub(super) fn watch(
        shared: &Arc<Shared>,
        mut open: OpenLane,
        event_loop: &Arc<SharedLoop>,
    ) -> Option<Arc<Self>> {
        open.socket.set_blocking(None).ok()?;
        let descriptor = open.socket.raw_descriptor().ok()?;
        let awaited =
            open.pending.values().filter(|pending| pending.kind != RequestKind::Unawaited).count();
        let state = State {
            open: Some(open),
            is_full: false,
            timer_at: Moment::NEVER,
            awaited,
            is_watched: false,
            used_at: Moment::now(),
            keep_alive: None,
        };
        let watched = event_loop.watch(descriptor, |token| {
            Arc::new_cyclic(|me| Self {
                me: me.clone(),
                shared: Arc::downgrade(shared),
                event_loop: event_loop.clone(),
                descriptor,
                token,
                state: Mutex::new(state),
                due: AtomicBool::new(false),
                is_usable: AtomicBool::new(true),
            })
        });
        watched
            .inspect_err(|error| tracing::debug!("an event loop can't watch a socket: {error}"))
            .ok()?
    }

    /// Hands a lane without an owner to the engine, which reads the outstanding responses and then
    /// closes it. If that fails, the callbacks are dropped, which makes their requests be retried.
    pub(super) fn hand_to_engine(shared: &Arc<Shared>, open: OpenLane) {
        let shared = shared.clone();
        engine::spawn(async move {
            if let Some(lane) =
                runtimes::here().and_then(|engine| Self::watch(&shared, open, &engine.shared))
            {
                lane.state.lock().keep_alive = Some(lane.clone());
                lane.due.store(true, Ordering::Release);
                lane.turn(Ready { readable: true, writable: true, ended: false });
                lane.watch_deadlines(&mut lane.state.lock());
            }
        });
    }

    pub(super) fn is_usable(&self) -> bool {
        self.is_usable.load(Ordering::Relaxed)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.state.lock().open.as_ref().is_some_and(|open| open.lane.is_busy())
    }

    /// Whether the lane has had no request since this moment, and awaits no response.
    pub(super) fn is_unused_since(&self, moment: Moment) -> bool {
        let used_at = self.state.lock().used_at;
        used_at <= moment && !self.is_busy()
    }

    /// Closes the lane, at once or after its last response.
    pub(super) fn close(&self, end: &LaneEnd) {
        let (mut state, mut deliveries) = (self.state.lock(), Vec::new());
        let Some(open) = &mut state.open else { return };
        match end.how {
            Closing::Abort => open.lane.end(end.why.clone()),
            Closing::KeepSubscription => open.should_retire = true,
            Closing::Finish => {}
        }
        state.keep_alive = self.me.upgrade();
        self.take_events(&mut state, &mut deliveries);
        drop(state);
        self.deliver(deliveries);
    }

    fn set_timer(&self, state: &mut State, at: Moment) {
        state.timer_at = at;
        let me = self.me.clone();
        engine::spawn(async move {
            while Moment::now() < at {
                tokio::time::sleep_until(at.to_tokio_instant()).await;
            }
            if let Some(me) = me.upgrade() {
                me.schedule_turn();
            }
        });
    }

    /// Schedules a turn for this lane, whether or not its socket is readable.
    fn schedule_turn(&self) {
        self.due.store(true, Ordering::Release);
        self.event_loop.wake();
    }

    fn watch_deadlines(&self, state: &mut State) {
        let next = state.open.as_ref().map_or(Moment::NEVER, |open| open.lane.poll_timeout());
        if next < state.timer_at {
            self.set_timer(state, next);
        }
    }

    /// Starts an engine task that takes a turn in the loop's place whenever the response to an
    /// unawaited request is late. The task ends when no such request is outstanding.
    fn watch_unawaited(&self, state: &mut State) {
        if std::mem::replace(&mut state.is_watched, true) {
            return;
        }
        let (me, mut oldest) = (self.me.clone(), state.oldest_unawaited());
        engine::spawn(async move {
            while oldest.is_some() {
                tokio::time::sleep(UNREAD_RESPONSE_DELAY).await;
                let Some(lane) = me.upgrade() else { return };
                if lane.state.lock().oldest_unawaited() == oldest {
                    lane.turn(Ready { readable: true, writable: true, ended: false });
                }
                let mut state = lane.state.lock();
                oldest = state.oldest_unawaited();
                state.is_watched = oldest.is_some();
            }
        });
    }

    /// Writes as much as the socket accepts without blocking.
    fn write(&self, state: &mut State) {
        let Some(OpenLane { socket, lane, .. }) = &mut state.open else { return };
        let is_full = loop {
            let bytes = lane.bytes_to_write();
            if bytes.is_empty() && !socket.has_unsent_bytes() {
                break false;
            }
            match io::Write::write(socket, bytes) {
                Ok(count) => lane.written(count),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break true,
                // The next read fails too, and reports the error to all callers.
                Err(_) => {
                    self.schedule_turn();
                    break false;
                }
            }
        };
        if is_full != state.is_full {
            state.is_full = is_full;
            self.event_loop.watch_writing(self.descriptor, self.token, is_full);
        }
    }

    /// Reads the available bytes. Returns whether a claim was queued on a lane without a subscription.
    fn read(&self, state: &mut State, ended: bool, deliveries: &mut Vec<Delivery>) -> bool {
        let mut waits = false;
        for _ in 0..MAX_READS {
            let Some(OpenLane { socket, lane, .. }) = &mut state.open else { return waits };
            // A read that does not fill the buffer has drained the socket. Only the end of the
            // stream may follow it.
            let more = match lane.receive(socket) {
                Ok(is_full) => is_full || ended || socket.reads_by_record(),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => true,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return waits,
                Err(error) => {
                    match self.shared.upgrade() {
                        Some(shared) => lane.broken(shared.dialer.diagnose(&error)),
                        None => lane.end(Error::closed()),
                    }
                    false
                }
            };
            waits |= self.take_events(state, deliveries);
            if !more {
                return waits;
            }
        }
        self.schedule_turn();
        waits
    }

    /// Handles the lane's events, and closes the socket if the lane is done. Returns whether a claim
    /// was queued on a lane without a subscription.
    fn take_events(&self, state: &mut State, deliveries: &mut Vec<Delivery>) -> bool {
        let (Some(open), now, mut waits) = (&mut state.open, Moment::now(), false) else {
            return false;
        };
        while let Some(event) = open.lane.poll_event(now) {
            waits |= matches!(
                event,
                LaneEvent::Response(_, Ok(Response::Attempt(Answer::Queued { .. })))
            );
            let ended = open.handle_event(event, deliveries);
            state.awaited -= usize::from(ended.is_some_and(|kind| kind != RequestKind::Unawaited));
        }
        let waits = waits && open.subscription.is_none();
        if state.keep_alive.is_some() || !open.lane.is_usable() {
            self.is_usable.store(false, Ordering::Relaxed);
            if open.pending.is_empty() {
                self.close_socket(state, deliveries);
            }
        }
        waits
    }

    fn close_socket(&self, state: &mut State, deliveries: &mut Vec<Delivery>) {
        let Some(OpenLane { socket, permit, lane, subscription, should_retire, .. }) =
            state.open.take()
        else {
            return;
        };
        self.event_loop.forget(self.descriptor, self.token);
        if should_retire
            && subscription.is_some()
            && !lane.has_ended()
            && let Some(shared) = self.shared.upgrade()
        {
            shared.lanes.retire(socket, permit);
        }
        deliveries.push(Delivery::Drop(Box::new((subscription, state.keep_alive.take()))));
    }

    /// Runs the callbacks. The state must not be locked.
    fn deliver(&self, deliveries: Vec<Delivery>) {
        if !deliveries.is_empty()
            && let Some(shared) = self.shared.upgrade()
        {
            shared.deliver_all(deliveries);
        }
    }

    /// Subscribes to grants. Called once a caller on this lane has had to wait.
    fn subscribe(&self) {
        let group = self.state.lock().open.as_ref().map(|open| open.group.id);
        let shared =
            self.shared.upgrade().filter(|of| group.is_some_and(|group| of.delivers_grants(group)));
        let (mut state, mut deliveries) = (self.state.lock(), Vec::new());
        if let (Some(shared), Some(open)) = (&shared, &mut state.open)
            && open.subscription.is_none()
        {
            open.subscribe(shared);
            self.write(&mut state);
            self.watch_deadlines(&mut state);
            self.take_events(&mut state, &mut deliveries);
        }
        drop(state);
        self.deliver(deliveries);
    }
}

impl State {
    fn oldest_unawaited(&self) -> Option<RequestId> {
        let mut pending = self.open.as_ref()?.pending.iter();
        pending.find(|(_, pending)| pending.kind == RequestKind::Unawaited).map(|(&id, _)| id)
    }
}

impl Connection for LoopLane {
    fn turn(&self, ready: Ready) -> bool {
        let (mut state, mut deliveries) = (self.state.lock(), Vec::new());
        let due = self.due.load(Ordering::Relaxed) && self.due.swap(false, Ordering::AcqRel);
        if ready.writable {
            self.write(&mut state);
        }
        let waits = (ready.readable || due) && self.read(&mut state, ready.ended, &mut deliveries);
        if due && let Some(open) = &mut state.open {
            let now = Moment::now();
            open.lane.expire(now);
            self.take_events(&mut state, &mut deliveries);
            if state.timer_at <= now {
                state.timer_at = Moment::NEVER;
                self.watch_deadlines(&mut state);
            }
        }
        if !state.is_full {
            self.write(&mut state);
        }
        drop(state);
        let has_received = !deliveries.is_empty();
        self.deliver(deliveries);
        if waits {
            self.subscribe();
        }
        has_received
    }

    fn is_idle(&self) -> bool {
        let state = self.state.lock();
        !state.is_full
            && state
                .open
                .as_ref()
                .is_none_or(|open| !open.lane.is_busy() && open.subscription.is_none())
    }

    fn flush(&self) {
        let mut state = self.state.lock();
        if !state.is_full {
            self.write(&mut state);
        }
    }

    /// Withdraws the claims of in-flight attempts, each after its attempt on this connection. The
    /// engine keeps the lane until the server has responded.
    fn loop_ended(&self) {
        self.is_usable.store(false, Ordering::Relaxed);
        let (open, keep_alive) = {
            let mut state = self.state.lock();
            (state.open.take(), state.keep_alive.take())
        };
        let (Some(mut open), Some(shared)) = (open, self.shared.upgrade()) else { return };
        self.event_loop.forget(self.descriptor, self.token);
        let requests: Vec<_> = open.pending.keys().copied().collect();
        let callbacks: Vec<_> =
            requests.into_iter().filter_map(|id| open.cancel(&shared, id)).collect();
        let is_release = |(&id, of): (&RequestId, &PendingRequest)| {
            (of.kind == RequestKind::Release).then_some(id)
        };
        let releases: Vec<_> = open.pending.iter().filter_map(is_release).collect();
        // A release whose callback is dropped is retried in the background.
        let releases: Vec<_> = releases.iter().map(|id| open.pending.remove(id)).collect();
        // Remove the pool's entry too, as it keeps the loop's descriptors open.
        let entry =
            shared.lanes.with_pool(open.group.id, |pool| pool.loops.remove(&self.event_loop.id));
        drop((callbacks, releases, entry, keep_alive, open.subscription.take()));
        if !open.pending.is_empty() {
            Self::hand_to_engine(&shared, open);
        }
    }
}

impl Drop for LoopLane {
    fn drop(&mut self) {
        if self.state.lock().open.is_some() {
            self.event_loop.forget(self.descriptor, self.token);
        }
    }
}
