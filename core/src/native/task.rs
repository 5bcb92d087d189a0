//! The engine's task for one protocol.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem::MaybeUninit;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rustc_hash::FxHashMap;
use tokio::time::Sleep;

use super::calls::unread_response_error;
use super::connection::{Connection, Progress};
use super::{Command, Delivery, Done, OnPart, Shared, Submission};
use crate::base::clock::Moment;
use crate::base::error::Error;
use crate::base::log::deferred;
use crate::base::panics::panicked;
use crate::process::in_flight::InFlightGuard;
use crate::protocol::{ConnectionId, Event, Input, RequestId, Response};

/// How many reads one connection gets in a turn. A server that never stops sending must not starve
/// timers and other clients.
const MAX_READS: usize = 16;

/// The pause after a turn has panicked. Repeated panics would otherwise keep a core busy.
const PANIC_BACKOFF: Duration = Duration::from_millis(100);

/// The shared connections, and the requests on them.
#[derive(Default)]
pub(super) struct Io {
    connections: BTreeMap<ConnectionId, Connection>,
    pending: FxHashMap<RequestId, (Option<OnPart>, Done)>,
    deliveries: Vec<Delivery>,
    closing: Option<InFlightGuard<Shared>>,
    is_closed: bool,
}

/// Access to the connections during one iteration of the driver's task.
struct Iteration<'a> {
    shared: &'a Shared,
    io: &'a mut Io,
}

/// Serves the protocol until it has shut down, and no command is left.
pub(super) async fn run(shared: Arc<Shared>) {
    let (mut woken, mut timer) = (
        pin!(shared.wake.notified()),
        pin!(tokio::time::sleep_until(Moment::NEVER.to_tokio_instant())),
    );
    let mut timer_at = Moment::NEVER;
    poll_fn(|cx| {
        while woken.as_mut().poll(cx).is_ready() {
            woken.set(shared.wake.notified());
        }
        let mut next = None;
        run_catching_panic(|| {
            next =
                Some(deferred(|| Iteration { shared: &shared, io: &mut shared.io.lock() }.run(cx)));
        });
        let (deliveries, is_closed) = {
            let mut io = shared.io.lock();
            (std::mem::take(&mut io.deliveries), io.is_closed)
        };
        for delivery in deliveries {
            run_catching_panic(|| shared.deliver(delivery));
        }
        if is_closed && stop(&shared) {
            return Poll::Ready(());
        }
        set_timer(
            cx,
            timer.as_mut(),
            &mut timer_at,
            next.unwrap_or_else(|| Moment::now() + PANIC_BACKOFF),
        );
        Poll::Pending
    })
    .await;
}

/// Runs `work`, and logs a panic. One failing request or callback must not stop other renewals.
fn run_catching_panic(work: impl FnOnce()) {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(work)) {
        tracing::error!("{}", panicked(&*panic));
    }
}

/// Arms the timer for `next`, unless it is already set earlier. An early timer costs one idle turn,
/// which is cheaper than resetting it for each request.
fn set_timer(
    cx: &mut Context<'_>,
    mut timer: Pin<&mut Sleep>,
    timer_at: &mut Moment,
    next: Moment,
) {
    if next <= Moment::now() {
        return cx.waker().wake_by_ref();
    }
    if next < *timer_at || timer.is_elapsed() {
        *timer_at = next;
        timer.as_mut().reset(next.to_tokio_instant());
    }
    if timer.poll(cx).is_ready() {
        cx.waker().wake_by_ref();
    }
}

/// Marks the task as stopped, so that the next command spawns a new one. Returns false, and keeps the
/// task running, if a command is already waiting.
fn stop(shared: &Shared) -> bool {
    shared.lanes.close_retired();
    drop(shared.io.lock().closing.take());
    let mut inbox = shared.inbox.lock();
    inbox.is_running = !inbox.commands.is_empty();
    !inbox.is_running
}

/// Writes the submitted requests on the calling thread. The task delivers the results.
pub(super) fn flush(shared: &Shared) {
    let (mut io, mut cx) = (shared.io.lock(), Context::from_waker(Waker::noop()));
    let mut turn = Iteration { shared, io: &mut io };
    turn.take_commands(&mut cx);
    turn.write(&mut cx);
    shared.wake.notify_one();
}

impl Iteration<'_> {
    /// Processes all pending I/O and commands, and returns the protocol's next timeout. Reading comes
    /// before the timeout check, so that after a stall a response that has arrived does not time out.
    fn run(&mut self, cx: &mut Context<'_>) -> Moment {
        self.read(cx);
        self.take_commands(cx);
        let (mut protocol, now) = (self.shared.protocol.lock(), Moment::now());
        if protocol.poll_timeout() <= now {
            protocol.handle(Input::Timeout, now);
        }
        drop(protocol);
        while self.take_events(cx) | self.write(cx) {}
        self.shared.protocol.lock().poll_timeout()
    }

    fn take_commands(&mut self, cx: &mut Context<'_>) {
        let commands = std::mem::take(&mut self.shared.inbox.lock().commands);
        for command in commands {
            match command {
                Command::Submit(Submission { request, done, .. }) if self.io.is_closed => {
                    self.io.deliveries.push(Delivery::Reply(done, request.failed(Error::closed())));
                }
                Command::Submit(Submission { id, request, deadline, on_part, done }) => {
                    self.io.pending.insert(id, (on_part, done));
                    self.shared.protocol.lock().submit(id, request, deadline, Moment::now());
                }
                Command::Cancel { id, withdrawn, is_unread } => {
                    let delivery = if let Some((_, done)) = self.io.pending.get_mut(&id) {
                        self.shared.protocol.lock().cancel(id, Moment::now());
                        Delivery::Drop(Box::new(std::mem::replace(done, withdrawn)))
                    } else {
                        Delivery::Reply(
                            withdrawn,
                            if is_unread {
                                Err(unread_response_error())
                            } else {
                                Ok(Response::Done)
                            },
                        )
                    };
                    self.io.deliveries.push(delivery);
                }
                Command::Shutdown { until, closing } => {
                    self.write(cx);
                    self.io.closing = Some(closing);
                    self.shared.protocol.lock().handle(Input::Shutdown { until }, Moment::now());
                }
            }
        }
    }

    fn read(&mut self, cx: &mut Context<'_>) {
        let (shared, mut buffer) = (self.shared, [MaybeUninit::uninit(); 16_384]);
        self.io.connections.retain(|&id, connection| {
            for _ in 0..MAX_READS {
                let Poll::Ready(progress) =
                    connection.poll_progress(cx, &shared.dialer, &mut buffer)
                else {
                    return true;
                };
                let (mut protocol, now) = (shared.protocol.lock(), Moment::now());
                match progress {
                    Progress::Connected(local) => {
                        protocol.handle(Input::Connected { connection: id, local }, now);
                    }
                    Progress::TlsStarted(handshake) => {
                        protocol.handle(Input::TlsStarted(id, handshake), now);
                    }
                    Progress::Received(bytes) => {
                        protocol.handle(Input::Received(id, bytes.filled()), now);
                    }
                    Progress::Broken(failure) => {
                        protocol.handle(Input::Broken(id, failure), now);
                        return false;
                    }
                }
            }
            cx.waker().wake_by_ref();
            true
        });
    }

    /// Acts on the protocol's events; returns whether there was one.
    fn take_events(&mut self, cx: &mut Context<'_>) -> bool {
        let mut any = false;
        loop {
            let Some(event) = self.shared.protocol.lock().poll_event(Moment::now()) else {
                return any;
            };
            any = true;
            match event {
                Event::Connect(id, dial) => {
                    self.io.connections.insert(id, Connection::open(&self.shared.dialer, dial));
                    cx.waker().wake_by_ref();
                }
                Event::StartTls(id, host) => {
                    let plain = self.io.connections.remove(&id);
                    let secure = plain.map(|plain| plain.start_tls(&self.shared.dialer, host));
                    self.io.connections.extend(secure.map(|secure| (id, secure)));
                    cx.waker().wake_by_ref();
                }
                Event::IdentifyPeer(id) => {
                    let user = self.io.connections.get(&id).and_then(Connection::peer_user);
                    self.shared.protocol.lock().handle(Input::PeerUser(id, user), Moment::now());
                }
                Event::Close(id) => {
                    // The connection closes whether or not the socket takes its last bytes.
                    drop(self.io.connections.remove(&id).map(|mut closed| closed.poll_write(cx)));
                }
                Event::Response { id, response, is_last } => {
                    if is_last {
                        let done = self.io.pending.remove(&id).map(|(_, done)| done);
                        self.io.deliveries.extend(done.map(|done| Delivery::Reply(done, response)));
                    } else if let Some((Some(on_part), _)) = self.io.pending.get(&id) {
                        self.io.deliveries.push(Delivery::Part(on_part.clone(), response));
                    }
                }
                Event::Signal(signal) => self.io.deliveries.push(Delivery::Signal(signal)),
                Event::EndLanes(group, end) => {
                    self.io.deliveries.push(Delivery::EndLanes(group, end));
                }
                Event::Closed => self.io.is_closed = true,
            }
        }
    }

    /// Writes what the protocol has to send; returns whether that may have led to an event.
    fn write(&mut self, cx: &mut Context<'_>) -> bool {
        let (shared, mut bytes, mut changed) = (self.shared, Vec::new(), false);
        loop {
            let Some(id) = shared.protocol.lock().poll_transmit(&mut bytes) else { break };
            changed = true;
            match self.io.connections.get_mut(&id) {
                Some(connection) => connection.output.append(&mut bytes),
                None => bytes.clear(),
            }
        }
        self.io.connections.retain(|&id, connection| {
            let Poll::Ready(Err(error)) = connection.poll_write(cx) else { return true };
            // Read once more, as the server may have sent an error before it closed the connection.
            let mut buffer = [MaybeUninit::uninit(); 4096];
            let last = connection.poll_progress(cx, &shared.dialer, &mut buffer);
            let (mut failure, now) = (shared.dialer.diagnose(&error), Moment::now());
            let mut protocol = shared.protocol.lock();
            match last {
                Poll::Ready(Progress::Received(bytes)) => {
                    protocol.handle(Input::Received(id, bytes.filled()), now);
                }
                Poll::Ready(Progress::Broken(reported)) => failure = reported,
                _ => {}
            }
            protocol.handle(Input::Broken(id, failure), now);
            changed = true;
            false
        });
        changed
    }
}
