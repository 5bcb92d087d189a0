//! Connections for tasks. The bytes pass through buffers, which the driver fills and empties.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use super::executor::{Shared, current};
use super::time::{Elapsed, timeout_at};
use crate::base::error::{Error, Result};
use crate::base::ids::Id;
use crate::base::tls::handshake::silent_or_unreachable;
use crate::protocol::{ConnectionId, Dial, Event, Failure, Handshake};

/// A connection breaks if its task leaves more bytes than this unread.
const MAX_UNREAD_BYTES: usize = 64 << 20;

#[derive(Default)]
pub(super) struct Streams {
    buffers: BTreeMap<ConnectionId, Buffers>,
    last: ConnectionId,
    /// The tasks' events for the driver, except `Close`.
    events: VecDeque<Event>,
}

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
struct Buffers {
    input: Vec<u8>,
    output: Vec<u8>,
    is_open: bool,
    /// Whether the task waits for a TLS handshake, so that any input is plain text.
    is_in_handshake: bool,
    handshake: Option<Handshake>,
    is_peer_identified: bool,
    peer_user: Option<String>,
    failure: Option<Failure>,
    /// Whether the task has dropped its [`Stream`].
    is_dropped: bool,
    /// As the task has last said by [`Stream::set_needs_reset`].
    needs_reset: bool,
    reader: Option<Waker>,
}

impl Streams {
    fn change(&mut self, id: ConnectionId, change: impl FnOnce(&mut Buffers)) {
        if let Some(buffers) = self.buffers.get_mut(&id) {
            change(buffers);
            buffers.reader.take().inspect(Waker::wake_by_ref);
        }
    }

    pub(super) fn connected(&mut self, id: ConnectionId) {
        self.change(id, |buffers| buffers.is_open = true);
    }

    pub(super) fn received(&mut self, id: ConnectionId, bytes: &[u8]) {
        self.change(id, |buffers| {
            if buffers.is_in_handshake {
                buffers.failure.get_or_insert_with(plain_text);
            } else if buffers.input.len() > MAX_UNREAD_BYTES {
                buffers.failure = Some(Failure::Broken("the server sent too much".to_owned()));
            } else if buffers.failure.is_none() {
                buffers.input.extend_from_slice(bytes);
            }
        });
    }

    pub(super) fn tls_started(&mut self, id: ConnectionId, handshake: Handshake) {
        self.change(id, |buffers| {
            if std::mem::take(&mut buffers.is_in_handshake) && buffers.failure.is_none() {
                buffers.handshake = Some(handshake);
            }
        });
    }

    pub(super) fn peer_identified(&mut self, id: ConnectionId, user: Option<String>) {
        self.change(id, |buffers| (buffers.is_peer_identified, buffers.peer_user) = (true, user));
    }

    pub(super) fn broken(&mut self, id: ConnectionId, failure: Failure) {
        self.change(id, |buffers| {
            buffers.output.clear();
            buffers.failure = Some(failure);
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.buffers.is_empty()
    }

    /// Returns the next event about a connection. `Close` comes only after its last bytes were
    /// taken.
    pub(super) fn next_event(&mut self) -> Option<Event> {
        if let Some(event) = self.events.pop_front() {
            return Some(event);
        }
        let is_over = |buffers: &Buffers| buffers.is_dropped && buffers.output.is_empty();
        let (&id, _) = self.buffers.iter().find(|(_, buffers)| is_over(buffers))?;
        let resets = self.buffers.remove(&id)?.needs_reset;
        Some(if resets { Event::Reset(id) } else { Event::Close(id) })
    }

    pub(super) fn poll_transmit(&mut self, out: &mut Vec<u8>) -> Option<ConnectionId> {
        let (&id, buffers) =
            self.buffers.iter_mut().find(|(_, buffers)| !buffers.output.is_empty())?;
        out.append(&mut buffers.output);
        Some(id)
    }
}

fn plain_text() -> Failure {
    Failure::Broken("the server sent plain text in place of TLS".to_owned())
}

/// An open connection. Dropping it closes the connection, or [resets](Self::set_needs_reset) it.
pub(crate) struct Stream {
    shared: Arc<Shared>,
    id: ConnectionId,
}

/// Opens a connection. Dropping the future closes it.
pub(crate) async fn connect(dial: Dial) -> Result<Stream> {
    let shared = current();
    let id = {
        let mut streams = shared.streams.lock();
        streams.last.advance();
        let id = streams.last;
        streams.buffers.insert(id, Buffers::default());
        streams.events.push_back(Event::Connect(id, dial.clone()));
        id
    };
    let stream = Stream { shared, id };
    let opened = poll_fn(|cx| stream.poll(cx, |buffers| buffers.is_open.then_some(())));
    let name = &dial.name;
    match timeout_at(dial.deadline, opened).await {
        Ok(Ok(())) => Ok(stream),
        Ok(Err(failure)) => Err(failure.into_error(name)),
        Err(Elapsed) if dial.tls => Err(silent_or_unreachable(name)),
        Err(Elapsed) => {
            Err(Error::unavailable(format!("{name} did not accept the connection in time")))
        }
    }
}

impl Stream {
    /// Waits until `ready` returns something, or the connection has failed.
    fn poll<T>(
        &self,
        cx: &Context<'_>,
        ready: impl FnOnce(&mut Buffers) -> Option<T>,
    ) -> Poll<Result<T, Failure>> {
        let mut streams = self.shared.streams.lock();
        let buffers = streams.buffers.entry(self.id).or_default();
        if let Some(value) = ready(buffers) {
            return Poll::Ready(Ok(value));
        }
        if let Some(failure) = &buffers.failure {
            return Poll::Ready(Err(failure.clone()));
        }
        buffers.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Whether the driver has taken all bytes that were written.
    pub(crate) fn is_flushed(&self) -> bool {
        self.shared
            .streams
            .lock()
            .buffers
            .get(&self.id)
            .is_none_or(|buffers| buffers.output.is_empty())
    }

    /// Waits for bytes, and appends them. Cancel-safe.
    pub(crate) async fn read(&self, into: &mut Vec<u8>) -> Result<(), Failure> {
        let mut take = |buffers: &mut Buffers| {
            (!buffers.input.is_empty()).then(|| into.append(&mut buffers.input))
        };
        poll_fn(|cx| self.poll(cx, &mut take)).await
    }

    /// Waits for one byte, and leaves the others unread. Cancel-safe.
    pub(crate) async fn read_byte(&self) -> Result<u8, Failure> {
        let take =
            |buffers: &mut Buffers| (!buffers.input.is_empty()).then(|| buffers.input.remove(0));
        poll_fn(|cx| self.poll(cx, take)).await
    }

    /// Performs a TLS handshake with the host of this name. The server must have answered all that
    /// was written, and the caller limits the time.
    ///
    /// Fails if a byte is unread or arrives meanwhile: an attacker could have injected it, and it
    /// would be taken for encrypted data.
    pub(crate) async fn start_tls(self, host: &str) -> Result<(Self, Handshake), Failure> {
        {
            let mut streams = self.shared.streams.lock();
            let buffers = streams.buffers.entry(self.id).or_default();
            if !buffers.input.is_empty() {
                return Err(plain_text());
            }
            buffers.is_in_handshake = true;
            streams.events.push_back(Event::StartTls(self.id, host.to_owned()));
        }
        let handshake = poll_fn(|cx| self.poll(cx, |buffers| buffers.handshake.take())).await?;
        Ok((self, handshake))
    }

    /// The user that the other end of a Unix socket runs as; `None` if the driver can't find it
    /// out.
    pub(crate) async fn peer_user(&self) -> Result<Option<String>, Failure> {
        self.shared.streams.lock().events.push_back(Event::IdentifyPeer(self.id));
        let user =
            |buffers: &mut Buffers| buffers.is_peer_identified.then(|| buffers.peer_user.clone());
        poll_fn(|cx| self.poll(cx, user)).await
    }

    /// Queues bytes for the driver. If the connection has failed, the next read says so.
    pub(crate) fn write(&self, bytes: &[u8]) {
        let mut streams = self.shared.streams.lock();
        if let Some(buffers) =
            streams.buffers.get_mut(&self.id).filter(|buffers| buffers.failure.is_none())
        {
            buffers.output.extend_from_slice(bytes);
        }
    }

    /// Notes whether an unanswered request can take or prolong a lock. Keep this up to date, as a
    /// shutdown may drop the task at any `await`.
    pub(crate) fn set_needs_reset(&self, needs_reset: bool) {
        if let Some(buffers) = self.shared.streams.lock().buffers.get_mut(&self.id) {
            buffers.needs_reset = needs_reset;
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if let Some(buffers) = self.shared.streams.lock().buffers.get_mut(&self.id) {
            buffers.is_dropped = true;
        }
    }
}
