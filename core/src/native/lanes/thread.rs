//! A lane that one thread at a time writes and reads, with blocking calls.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use super::event_loop::LoopLane;
use super::open::{OpenLane, PendingRequest, RequestKind};
use super::waiting::WakePipe;
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::native::net::socket::is_transient;
use crate::native::{Delivery, Done, Shared};
use crate::process::interrupt::{INTERRUPT_CHECK, Interrupt};
use crate::protocol::lane::LaneEvent;
use crate::protocol::{Request, RequestId, Response};

/// A lane that was used within this time is assumed to be open: no server restarts that quickly.
const RECENT_USE: Duration = Duration::from_millis(5);
/// After this many reads for one response, the clock is checked: a server may never stop sending.
const MAX_READS: u32 = 16;
/// How many bytes a socket accepts without blocking, if all earlier requests have their responses.
const SAFE_WRITE_BYTES: usize = 2048;

pub(in crate::native) struct ThreadLane {
    pub(super) open: Box<OpenLane>,
    /// Wakes the thread while it waits for a grant. Set with the subscription.
    pub(super) wake_pipe: Option<Arc<WakePipe>>,
    used_at: Moment,
}

/// How a thread's request has ended.
pub(in crate::native) enum ThreadReply {
    Response(Result<Response>),
    /// The request has to be sent on the shared connection instead.
    Redirect(Request),
    /// The response to this request is still outstanding.
    Interrupted(RequestId),
}

impl ThreadLane {
    pub(super) fn new(mut open: OpenLane) -> Option<Self> {
        open.socket.set_blocking(Some(INTERRUPT_CHECK)).ok()?;
        Some(Self { open: Box::new(open), wake_pipe: None, used_at: Moment::now() })
    }

    pub(in crate::native) fn listener(&self) -> u32 {
        self.open.listener()
    }

    /// Whether the lane has begun no exchange since this moment, and awaits no response.
    pub(super) fn is_unused_since(&self, moment: Moment) -> bool {
        self.used_at <= moment && !self.open.lane.is_busy()
    }

    /// Whether the server has closed the connection since its last use. Finding out costs a system
    /// call, which is skipped if the lane was used very recently.
    pub(super) fn has_ended(&mut self, shared: &Arc<Shared>) -> bool {
        if Moment::now().since(self.used_at) > RECENT_USE {
            for _ in 0..MAX_READS {
                if !self.open.lane.is_usable() || !self.open.socket.is_readable() {
                    break;
                }
                let mut deliveries = Vec::new();
                self.read_nonblocking(shared, &mut deliveries);
                shared.deliver_all(deliveries);
            }
        }
        !self.open.lane.is_usable()
    }

    /// Makes a request, and waits for its response.
    pub(in crate::native) fn exchange(
        &mut self,
        shared: &Arc<Shared>,
        request: Request,
        deadline: Moment,
        interrupt: Interrupt<'_>,
    ) -> ThreadReply {
        self.used_at = Moment::now();
        let (own, mut reads) = (self.open.lane.submit(request, deadline, self.used_at), 0);
        loop {
            // Handling a reply may queue more output, such as a script's text after NOSCRIPT.
            self.write(shared);
            reads += 1;
            let is_quiet = self.open.lane.is_busy() && !self.read(shared);
            let now = Moment::now();
            if is_quiet || reads > MAX_READS {
                if interrupt() {
                    return ThreadReply::Interrupted(own);
                }
                match self.open.group.aborted.get() {
                    Some(why) => self.open.lane.end(why.clone()),
                    None => self.open.lane.expire(now),
                }
            }
            while let Some(event) = self.open.lane.poll_event(now) {
                match event {
                    LaneEvent::Response(id, response) if id == own => {
                        return ThreadReply::Response(response);
                    }
                    LaneEvent::Redirect(id, request) if id == own => {
                        return ThreadReply::Redirect(request);
                    }
                    event => self.deliver(shared, event),
                }
            }
        }
    }

    /// Delivers an event other than the one that the thread is waiting for.
    pub(super) fn deliver(&mut self, shared: &Arc<Shared>, event: LaneEvent) {
        let mut deliveries = Vec::new();
        self.open.handle_event(event, &mut deliveries);
        shared.deliver_all(deliveries);
    }

    /// Writes the lane's pending bytes. A fatal write error is ignored: the following read fails too,
    /// and reports the reason.
    pub(super) fn write(&mut self, shared: &Shared) {
        let OpenLane { socket, lane, .. } = &mut *self.open;
        let bytes = lane.bytes_to_write();
        let count = bytes.len();
        if count > 0 {
            match socket.write_all(bytes).and_then(|()| socket.flush()) {
                Err(error) if is_transient(&error) => lane.broken(shared.dialer.diagnose(&error)),
                _ => lane.written(count),
            }
        }
    }

    /// Reads once. Returns false if the read timed out or was interrupted.
    pub(super) fn read(&mut self, shared: &Shared) -> bool {
        let OpenLane { socket, lane, .. } = &mut *self.open;
        // Don't read from a lane that has ended: no bytes may ever arrive.
        let read = if lane.has_ended() { Ok(false) } else { lane.receive(socket) };
        self.handle_read_result(shared, read)
    }

    fn handle_read_result(&mut self, shared: &Shared, read: io::Result<bool>) -> bool {
        match read {
            Err(error) if is_transient(&error) => return false,
            Err(error) => self.open.lane.broken(shared.dialer.diagnose(&error)),
            Ok(_) => {}
        }
        true
    }

    fn write_nonblocking(&mut self, shared: &Shared) {
        let OpenLane { socket, lane, .. } = &mut *self.open;
        let bytes = lane.bytes_to_write();
        let count = bytes.len();
        if count > 0 {
            match socket.without_blocking(|socket| socket.write_all(bytes)) {
                Ok(()) => lane.written(count),
                Err(error) => lane.broken(shared.dialer.diagnose(&error)),
            }
        }
    }

    /// Reads the available bytes without blocking.
    pub(super) fn read_nonblocking(&mut self, shared: &Shared, deliveries: &mut Vec<Delivery>) {
        let OpenLane { socket, lane, .. } = &mut *self.open;
        let read = socket.without_blocking(|socket| lane.receive(socket));
        self.handle_read_result(shared, read);
        let now = Moment::now();
        for is_first in [true, false] {
            while let Some(event) = self.open.lane.poll_event(now) {
                self.open.handle_event(event, deliveries);
            }
            if is_first {
                self.write_nonblocking(shared);
                self.open.lane.expire(now);
            }
        }
    }

    /// Sends a release without blocking, and returns the lane to the pool. The lane's next user reads
    /// the release's response before its own.
    pub(in crate::native) fn submit_unawaited(
        mut self,
        shared: &Arc<Shared>,
        request: Request,
        deadline: Moment,
        done: Done,
    ) {
        let was_idle = !self.open.lane.is_busy();
        let id = self.open.lane.submit(request, deadline, Moment::now());
        self.open
            .pending
            .insert(id, PendingRequest { done, deadline, kind: RequestKind::Unawaited });
        if was_idle && self.open.lane.bytes_to_write().len() <= SAFE_WRITE_BYTES {
            // Making the socket non-blocking and back would take four system calls.
            self.write(shared);
        } else {
            self.write_nonblocking(shared);
        }
        shared.put_back(self);
    }

    /// Abandons the lane with a request in flight. An attempt is followed by its withdrawal on the same
    /// connection, and the engine reads the response to that.
    pub(in crate::native) fn abandon(mut self, shared: &Arc<Shared>, id: RequestId) {
        if let Some(claim) = self.open.lane.cancel(id, Moment::now()) {
            let done = shared.sink.on_withdrawal(claim);
            self.open.pending.insert(
                id,
                PendingRequest { done, deadline: Moment::NEVER, kind: RequestKind::Unawaited },
            );
            LoopLane::hand_to_engine(shared, *self.open);
        }
    }
}
