//! The task of a session: it connects, moves the bytes, and sends heartbeats.

use std::time::Duration;

use super::connect::PAUSE;
use super::{Failure, HEARTBEATS, Session, SessionEvent, fence};
use crate::base::clock::Moment;
use crate::base::log::log;
use crate::protocol::tasks::{self, Stream};
use crate::protocol::zookeeper::connection::Event;
use crate::protocol::zookeeper::protocol::{Code, Reply, Request};

/// A connection is replaced if the client has sent nothing for the session timeout divided by this.
const SILENCE_DIVISOR: u32 = 4;
/// A connection is dead if a reply is overdue by the session timeout divided by this.
const REPLY_DIVISOR: u32 = 3;
/// A silent connection is also replaced when the session's leases have only the session timeout
/// divided by this left, so that another server can still renew them.
const MARGIN_DIVISOR: u32 = 5;
/// Even then, a reply may take the session timeout divided by this, and [`MIN_REPLY_TIME`].
const URGENT_REPLY_DIVISOR: u32 = 12;
const MIN_REPLY_TIME: Duration = Duration::from_millis(400);

/// Measures how long the client has sent nothing on a connection.
struct Silence {
    /// The time at which the most recent bytes that the driver has taken were queued.
    since: Moment,
    /// When bytes were last queued.
    last_write: Moment,
}

impl Silence {
    fn starting_now() -> Self {
        Self { since: tasks::now(), last_write: tasks::now() }
    }

    /// Notes a write, and returns the length of the silence before it.
    ///
    /// A driver may make many calls before it takes their bytes, and the server receives nothing in
    /// all that time.
    fn before_write(&mut self, stream: &Stream) -> Duration {
        if stream.is_flushed() {
            self.since = self.last_write;
        }
        self.last_write = tasks::now();
        self.last_write.since(self.since)
    }
}

/// When a connection counts as dead if it has owed a reply `since` then. `valid_until` is the end
/// of the session's leases.
fn reply_deadline(since: Moment, timeout: Duration, valid_until: Moment) -> Moment {
    let latest = since + timeout / REPLY_DIVISOR;
    if valid_until <= since {
        return latest;
    }
    let earliest = since + (timeout / URGENT_REPLY_DIVISOR).max(MIN_REPLY_TIME);
    (valid_until - timeout / MARGIN_DIVISOR).max(earliest).min(latest)
}

impl Session {
    /// Keeps the session alive until it ends or is closed.
    pub(in crate::protocol::zookeeper) async fn run(
        &self,
        notify: impl Fn(SessionEvent) + Send + Sync,
    ) {
        // After a panic, this task runs again, and may find an old connection.
        self.close_connection();
        let (mut pause, mut was_connected) = (PAUSE, false);
        while let Some(stream) = self.connect(&mut pause).await {
            if std::mem::replace(&mut was_connected, true) {
                notify(SessionEvent::Reconnected);
            }
            let begun = tasks::now();
            self.connection_changed.notify_waiters();
            self.serve(&stream, &notify).await;
            drop(stream);
            self.close_connection();
            notify(SessionEvent::ConnectionLost);
            // Back off if the server closed the connection without any reply.
            if self.state().replied < begun {
                self.back_off(&mut pause).await;
            } else {
                pause = PAUSE;
            }
        }
        self.end(&notify);
    }

    fn end(&self, notify: &impl Fn(SessionEvent)) {
        self.close_connection();
        self.state().ended = true;
        self.connection_changed.notify_waiters();
        notify(SessionEvent::Ended);
    }

    /// Closes the connection. Requests without a reply fail.
    fn close_connection(&self) {
        let mut state = self.state();
        state.watches.clear();
        state.fence_offset = None;
        let Some(connection) = state.connection.take() else { return };
        state.newest = connection.newest;
        state.disconnected_at = tasks::now();
        drop(state);
        for outstanding in connection.into_outstanding() {
            // Sending fails if the caller has stopped waiting.
            let _ = outstanding.to.send(Err(Failure::Lost));
        }
    }

    /// Writes requests and reads replies until the connection ends.
    async fn serve(&self, stream: &Stream, notify: &impl Fn(SessionEvent)) {
        let timeout = self.state().timeout;
        let mut silence = Silence::starting_now();
        let mut next_heartbeat = tasks::now() + timeout / HEARTBEATS;
        loop {
            let (output, dead) = {
                let mut state = self.state();
                let Some(connection) = &mut state.connection else { return };
                let output = connection.take_output();
                stream.set_needs_reset(connection.needs_reset());
                let since = connection.waits_since().map(|since| since.max(state.replied));
                (
                    output,
                    since
                        .map_or(Moment::NEVER, |at| reply_deadline(at, timeout, state.valid_until)),
                )
            };
            if !output.is_empty() {
                if silence.before_write(stream) > timeout / SILENCE_DIVISOR {
                    log!(debug, "the process stood still, so the session is confirmed again");
                    return;
                }
                stream.write(&output);
            }
            let mut bytes = Vec::new();
            tokio::select! {
                // The timer comes first, so that steady work can't starve it.
                biased;
                () = tasks::sleep_until(next_heartbeat.min(dead)) => {
                    let now = tasks::now();
                    if now >= dead {
                        return;
                    }
                    if now >= next_heartbeat {
                        next_heartbeat = now + timeout / HEARTBEATS;
                        notify(SessionEvent::Tick);
                        self.send_heartbeat();
                    }
                }
                read = stream.read(&mut bytes) => {
                    if read.is_err() || !self.handle_bytes(&bytes, notify) {
                        return;
                    }
                }
                () = self.work.notified() => {}
            }
        }
    }

    /// Sends a request that counts as activity of the session, and that only the leader can answer.
    ///
    /// A follower answers reads by itself while its leader is paused or out of reach. The client
    /// would not notice that its session runs out, and a leader that resumes could grant it a lock
    /// just before it ends the session. Without a reply, the client replaces the connection, and the
    /// new handshake restarts the session's timeout.
    fn send_heartbeat(&self) {
        drop(self.send(Request::Sync("/".to_owned())));
    }

    /// Handles bytes from the server. Returns false if the connection has to be closed.
    fn handle_bytes(&self, bytes: &[u8], notify: &impl Fn(SessionEvent)) -> bool {
        {
            let mut state = self.state();
            let Some(connection) = &mut state.connection else { return false };
            connection.receive(bytes);
        }
        loop {
            let mut state = self.state();
            let Some(connection) = &mut state.connection else { return false };
            let Ok(event) = connection.next_event() else {
                state.last_failure = Some(self.ensemble.garbled(state.server));
                return false;
            };
            match event {
                None => return true,
                Some(Event::Answer { to, request, sent, answer }) => {
                    state.replied = tasks::now();
                    if answer.is_ok() && request.needs_quorum() {
                        let until = state.handshake_times.lease_end(sent, state.timeout);
                        state.valid_until = state.valid_until.max(until);
                    }
                    if let (Request::Read { path, watch: true }, Ok(Reply::Data { data, .. })) =
                        (&request, &answer)
                        && *path == self.fence_node
                    {
                        state.fence_offset = fence::parse(data);
                    }
                    // Several claims may rely on one watch, so all are told if it was not set.
                    let deleted = match (&request, &answer) {
                        (Request::Read { path, watch: true }, Err(Code::NO_NODE)) => {
                            state.watches.remove(path).unwrap_or_default()
                        }
                        _ => Vec::new(),
                    };
                    // A handshake that the client gave up has reached the leader late, which now
                    // refuses this connection's writes. Not every server closes it then.
                    let has_moved = answer == Err(Code::SESSION_MOVED);
                    let is_over = has_moved || state.closing && request == Request::Close;
                    drop(state);
                    // Sending fails if the caller has stopped waiting.
                    let _ = to.send(answer.map_err(Failure::Refused));
                    for reason in deleted {
                        notify(SessionEvent::Changed { reason, deleted: true });
                    }
                    if is_over {
                        return false;
                    }
                }
                Some(Event::Changed { path, deleted }) => {
                    if path == self.fence_node {
                        let newest = state.connection.as_ref().map(|connection| connection.newest);
                        state.former_offset = state.fence_offset.take().zip(newest);
                    }
                    let watched = state.watches.remove(&path).unwrap_or_default();
                    drop(state);
                    for reason in watched {
                        notify(SessionEvent::Changed { reason, deleted });
                    }
                }
                // The other events are valid only during the handshake.
                Some(_) => return false,
            }
        }
    }
}
