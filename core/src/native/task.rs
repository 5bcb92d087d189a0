//! The engine's task for one client. It serves the shared connections, and runs the timers.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::time::Sleep;

use super::connection::{Connection, Progress};
use super::deferred::Deferred;
use super::session::{Session, State};
use crate::base::clock::Moment;
use crate::client::{Client, ConnectionEvent};
use crate::process::background::log_panic;
use crate::process::signals::without_sigpipe;
use crate::protocol::{ConnectionId, Input};

/// How many reads one connection gets in a pass. A server that never stops sending must not starve
/// timers and other clients.
const MAX_READS: usize = 16;

/// The pause after a pass has panicked. Repeated panics would otherwise keep a core busy.
const PANIC_BACKOFF: Duration = Duration::from_millis(100);

/// A client's shared connections.
pub(super) type Connections = BTreeMap<ConnectionId, Connection>;

/// Access to the connections during one pass of the task.
struct Pass<'a> {
    session: &'a Arc<Session>,
    connections: &'a mut Connections,
    deferred: &'a mut Deferred,
}

/// Serves the client until it is closed, and the program has dropped it.
pub(super) async fn run(session: Arc<Session>) {
    let mut woken = pin!(session.wake.notified());
    let mut timer = pin!(tokio::time::sleep_until(Moment::NEVER.to_tokio_instant()));
    let mut timer_at = Moment::NEVER;
    poll_fn(|cx| {
        while woken.as_mut().poll(cx).is_ready() {
            woken.set(session.wake.notified());
        }
        session.passes.fetch_add(1, Ordering::Relaxed);
        let mut next = Some(Moment::now() + PANIC_BACKOFF);
        session.serve(|deferred| {
            log_panic(|| {
                let connections = &mut session.connections.lock();
                next = Pass { session: &session, connections, deferred }.run(cx);
            });
        });
        let Some(next) = next else { return Poll::Ready(()) };
        set_timer(cx, timer.as_mut(), &mut timer_at, next);
        Poll::Pending
    })
    .await;
}

/// Arms the timer for `next`.
fn set_timer(
    cx: &mut Context<'_>,
    mut timer: Pin<&mut Sleep>,
    timer_at: &mut Moment,
    next: Moment,
) {
    if next <= Moment::now() {
        return cx.waker().wake_by_ref();
    }
    if next != *timer_at || timer.is_elapsed() {
        *timer_at = next;
        timer.as_mut().reset(next.to_tokio_instant());
    }
    if timer.poll(cx).is_ready() {
        cx.waker().wake_by_ref();
    }
}

/// Writes the queued requests on the calling thread. The task handles what follows.
pub(super) fn flush(session: &Arc<Session>) {
    session.serve(|deferred| {
        let connections = &mut session.connections.lock();
        let was_due = session.step(deferred, |state, now| {
            let was_due = state.client.needs_poll();
            state.client.submit_queued(now);
            take_output(&mut state.client, connections);
            was_due
        });
        // Node's drop-ins flush after each release, which a lane has usually sent. Waking the task
        // for nothing would cost them a switch of threads.
        if !was_due && connections.values().all(|connection| connection.output.is_empty()) {
            return;
        }
        let mut pass = Pass { session, connections, deferred };
        // tokio-rustls writes by writev, which raises SIGPIPE if the server has closed the socket.
        without_sigpipe(|| pass.write(&mut Context::from_waker(Waker::noop())));
        deferred.wakes_task = true;
    });
}

/// Moves the bytes that the client has to send to their connections.
fn take_output(client: &mut Client, connections: &mut Connections) {
    let mut bytes = Vec::new();
    while let Some(id) = client.poll_transmit(&mut bytes) {
        match connections.get_mut(&id) {
            Some(connection) => connection.output.append(&mut bytes),
            None => bytes.clear(),
        }
    }
}

/// What a pass does after a step of the client.
enum Next {
    Handle(ConnectionEvent),
    /// Write, and then sleep until this moment. `None` ends the task.
    Sleep(Option<Moment>),
}

impl Pass<'_> {
    /// Processes all pending I/O, and returns when the next pass is due; `None` if there is none.
    fn run(&mut self, cx: &mut Context<'_>) -> Option<Moment> {
        self.read(cx);
        let mut has_run_timers = false;
        loop {
            // This step does all that the earlier ones have asked the task for.
            self.deferred.wakes_task = false;
            let connections = &mut *self.connections;
            let poll = |state: &mut State, now| poll(state, connections, &mut has_run_timers, now);
            match self.session.step(self.deferred, poll) {
                Next::Handle(event) => self.handle(event, cx),
                Next::Sleep(next) if !self.write(cx) => return next,
                Next::Sleep(_) => {}
            }
        }
    }

    fn report(session: &Arc<Session>, deferred: &mut Deferred, input: Input<'_>) {
        session.step(deferred, |state, now| state.client.handle(input, now));
    }

    fn read(&mut self, cx: &mut Context<'_>) {
        let (session, mut buffer) = (self.session, [MaybeUninit::uninit(); 16_384]);
        self.connections.retain(|&id, connection| {
            let mut report = |input: Input<'_>| Self::report(session, self.deferred, input);
            for _ in 0..MAX_READS {
                match connection.poll_progress(cx, &session.dialer, &mut buffer) {
                    Poll::Pending => return true,
                    Poll::Ready(Progress::Connected(endpoints)) => {
                        report(Input::Connected { connection: id, endpoints });
                    }
                    Poll::Ready(Progress::TlsStarted(handshake)) => {
                        report(Input::TlsStarted(id, handshake));
                    }
                    Poll::Ready(Progress::Received(bytes)) => {
                        report(Input::Received(id, bytes.filled()));
                    }
                    Poll::Ready(Progress::Broken(failure)) => {
                        report(Input::Broken(id, failure));
                        return false;
                    }
                }
            }
            cx.waker().wake_by_ref();
            true
        });
    }

    fn handle(&mut self, event: ConnectionEvent, cx: &mut Context<'_>) {
        let dialer = &self.session.dialer;
        match event {
            ConnectionEvent::Connect(id, dial) => {
                self.connections.insert(id, Connection::open(dialer, dial));
                cx.waker().wake_by_ref();
            }
            ConnectionEvent::StartTls(id, host) => {
                let secure =
                    self.connections.remove(&id).map(|plain| plain.start_tls(dialer, host));
                self.connections.extend(secure.map(|secure| (id, secure)));
                cx.waker().wake_by_ref();
            }
            ConnectionEvent::IdentifyPeer(id) => {
                let user = self.connections.get(&id).and_then(Connection::peer_user);
                Self::report(self.session, self.deferred, Input::PeerUser(id, user));
            }
            ConnectionEvent::Reset(id) => {
                if let Some(connection) = self.connections.remove(&id) {
                    connection.reset_on_close();
                }
            }
            ConnectionEvent::ResetOnClose(id) => {
                if let Some(connection) = self.connections.get(&id) {
                    connection.reset_on_close();
                }
            }
            ConnectionEvent::Close(id) => {
                // The connection closes whether or not the socket takes its last bytes.
                drop(self.connections.remove(&id).map(|mut closed| closed.poll_write(cx)));
            }
        }
    }

    /// Writes the connections' bytes. Returns whether one of them has broken.
    fn write(&mut self, cx: &mut Context<'_>) -> bool {
        let (session, before) = (self.session, self.connections.len());
        self.connections.retain(|&id, connection| {
            let Poll::Ready(Err(error)) = connection.poll_write(cx) else { return true };
            // Read once more, as the server may have sent an error before it closed the connection.
            let mut buffer = [MaybeUninit::uninit(); 4096];
            let mut failure = session.dialer.diagnose(&error);
            match connection.poll_progress(cx, &session.dialer, &mut buffer) {
                Poll::Ready(Progress::Received(bytes)) => {
                    Self::report(session, self.deferred, Input::Received(id, bytes.filled()));
                }
                Poll::Ready(Progress::Broken(reported)) => failure = reported,
                _ => {}
            }
            Self::report(session, self.deferred, Input::Broken(id, failure));
            false
        });
        self.connections.len() < before
    }
}

/// Runs the client until it needs the task to act. The timers run after all that was read, so that
/// after a stall a response that has arrived does not time out.
fn poll(
    state: &mut State,
    connections: &mut Connections,
    has_run_timers: &mut bool,
    now: Moment,
) -> Next {
    loop {
        if let Some(event) = state.client.poll_protocol(now) {
            return Next::Handle(event);
        }
        if !std::mem::replace(has_run_timers, true) {
            state.client.handle_timeout(now);
        }
        if !state.client.needs_poll() {
            take_output(&mut state.client, connections);
        }
        if !state.client.needs_poll() {
            break;
        }
    }
    // An early pass is cheaper than the wake-ups of callers that would each set the timer again.
    let earlier = if state.timer_at > now { state.timer_at } else { Moment::NEVER };
    state.timer_at = earlier.min(state.client.poll_timeout());
    Next::Sleep((!state.is_dropped || !state.client.is_closed()).then_some(state.timer_at))
}
