//! The protocol of one connection to a `ZooKeeper` server, as a state machine without a socket.
//! Bytes go in, and bytes and events come out. `T` names the receiver of a reply.

use std::collections::VecDeque;

use super::jute::{Reader, Writer};
use super::protocol::{Code, Reply, Request};
use crate::base::clock::Moment;

/// The reserved ids (xids) of watch events and of login replies.
const CHANGE: i32 = -1;
const LOGIN: i32 = -4;
/// The watch event type of a deleted node.
const DELETED: i32 = 2;
/// The maximum size of a message. A node has 1 MB at most by default.
const MAX_MESSAGE_BYTES: usize = 4 << 20;
/// The maximum size of a list of children, which a server does not limit: a million nodes in a
/// queue.
const MAX_LIST_BYTES: usize = 64 << 20;
/// The maximum size of the server's first message, which normally has 41 bytes.
const MAX_WELCOME_BYTES: usize = 1_000;
/// The capacity that the receive buffer keeps after a large message.
const BUFFER_CAPACITY: usize = 64 << 10;

/// The credentials with which a connection resumes a session.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Ticket {
    /// The session's number; 0 for a new session.
    pub id: i64,
    /// The session's password: a client that knows it can take the session over.
    pub password: Vec<u8>,
}

impl std::fmt::Debug for Ticket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Ticket(0x{:x})", self.id)
    }
}

/// A message from the server.
#[derive(Debug)]
pub enum Event<T> {
    /// The server has accepted the session, which expires after `timeout_ms` without activity.
    Welcome {
        /// The credentials with which another connection can resume the session.
        ticket: Ticket,
        /// The session's time-out.
        timeout_ms: u64,
    },
    /// The session to be resumed has expired.
    Expired,
    /// Whether the server has accepted the user and password.
    LoggedIn(bool),
    /// A watched node has changed, or is gone.
    Changed {
        /// The node's path.
        path: String,
        /// Whether the node is gone.
        deleted: bool,
    },
    /// The reply to a request.
    Answer {
        /// The receiver of the reply, as given with the request.
        to: T,
        /// The request that was answered.
        request: Request,
        /// When the request was sent.
        sent: Moment,
        /// The reply, or the server's error.
        answer: Result<Reply, Code>,
    },
    /// A message that the client ignores.
    Nothing,
}

/// The error of bytes that no `ZooKeeper` would send.
#[derive(Debug)]
pub struct Garbled;

/// One connection to a server, without a socket.
#[derive(Debug)]
pub struct ConnectionState<T> {
    to_write: Vec<u8>,
    received: Vec<u8>,
    has_handshake: bool,
    /// The login request, until the server has accepted the session. A server that uses Netty could
    /// answer an earlier one before the handshake.
    login: Vec<u8>,
    last_number: i32,
    /// The requests without a reply, in the order in which the server replies to them.
    outstanding: VecDeque<Outstanding<T>>,
    /// The id of the newest transaction that a server has reported.
    pub newest: i64,
}

/// A request without a reply.
#[derive(Debug)]
pub struct Outstanding<T> {
    number: i32,
    request: Request,
    /// When the request was sent.
    pub sent: Moment,
    /// The receiver of its reply.
    pub to: T,
}

impl<T> ConnectionState<T> {
    /// Starts a connection for a new or resumed session. `newest` is the newest transaction that
    /// the session has seen: a server that lags behind it refuses the connection. The login
    /// becomes output with [`Event::Welcome`].
    pub fn open(ticket: &Ticket, timeout_ms: u64, newest: i64, login: Option<&str>) -> Self {
        let timeout_ms = i32::try_from(timeout_ms).unwrap_or(i32::MAX);
        let password: &[u8] = if ticket.id == 0 { &[0; 16] } else { &ticket.password };
        let hello = Writer::new().int(0).long(newest).int(timeout_ms).long(ticket.id);
        let request = |login| Writer::new().int(LOGIN).int(100).int(0).text("digest").text(login);
        Self {
            to_write: hello.bytes(password).flag(false).finish(),
            login: login.map_or_default(|login| request(login).finish()),
            received: Vec::new(),
            has_handshake: false,
            last_number: 0,
            outstanding: VecDeque::new(),
            newest,
        }
    }

    /// Sends a request.
    pub fn send(&mut self, request: Request, to: T, now: Moment) {
        self.last_number = self.last_number.checked_add(1).unwrap_or(1);
        let number = self.last_number;
        self.to_write.extend(request.encode(number));
        self.outstanding.push_back(Outstanding { number, request, sent: now, to });
    }

    /// Takes the bytes that are to be written now.
    pub fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.to_write)
    }

    /// Buffers bytes from the server.
    pub fn receive(&mut self, bytes: &[u8]) {
        self.received.extend(bytes);
    }

    /// Returns when the oldest outstanding request was sent.
    pub fn waits_since(&self) -> Option<Moment> {
        self.outstanding.front().map(|oldest| oldest.sent)
    }

    /// Whether an outstanding request can take or prolong a lock, and no end of the session follows
    /// that would undo it.
    pub(crate) fn needs_reset(&self) -> bool {
        let verdict = |sent: &Outstanding<T>| match sent.request {
            Request::Close => Some(false),
            Request::Create(_)
            | Request::CreateAll(_)
            | Request::Write { .. }
            | Request::Check(_) => Some(true),
            _ => None,
        };
        self.outstanding.iter().rev().find_map(verdict).unwrap_or(false)
    }

    /// Returns the requests that get no reply any more, as the connection has ended.
    pub fn into_outstanding(self) -> impl Iterator<Item = Outstanding<T>> {
        self.outstanding.into_iter()
    }

    /// The next event of what was received.
    ///
    /// # Errors
    ///
    /// [`Garbled`], after which the connection is unusable.
    pub fn next_event(&mut self) -> Result<Option<Event<T>>, Garbled> {
        loop {
            let Some((length, rest)) = self.received.split_first_chunk::<4>() else {
                return Ok(None);
            };
            let length = u32::from_be_bytes(*length) as usize;
            if length > self.longest() {
                return Err(Garbled);
            }
            if rest.len() < length {
                return Ok(None);
            }
            let mut received = std::mem::take(&mut self.received);
            let event = self.read(Reader(&received[4..4 + length]));
            received.drain(..4 + length);
            received.shrink_to(BUFFER_CAPACITY);
            self.received = received;
            match event.ok_or(Garbled)? {
                Event::Nothing => {}
                event => return Ok(Some(event)),
            }
        }
    }

    /// How long the next message may be.
    fn longest(&self) -> usize {
        match self.outstanding.front().map(|oldest| &oldest.request) {
            _ if !self.has_handshake => MAX_WELCOME_BYTES,
            Some(Request::Children(_)) => MAX_LIST_BYTES,
            _ => MAX_MESSAGE_BYTES,
        }
    }

    /// Reads one message; `None` if it can't be read.
    fn read(&mut self, mut message: Reader<'_>) -> Option<Event<T>> {
        if !self.has_handshake {
            self.has_handshake = true;
            let (_version, timeout_ms, id) = (message.int()?, message.int()?, message.long()?);
            let password = message.bytes()?.to_vec();
            let timeout_ms = u64::try_from(timeout_ms).ok()?;
            return Some(if timeout_ms == 0 || id == 0 {
                Event::Expired
            } else {
                self.to_write.append(&mut self.login);
                Event::Welcome { ticket: Ticket { id, password }, timeout_ms }
            });
        }
        let (number, newest, code) = (message.int()?, message.long()?, message.int()?);
        self.newest = self.newest.max(newest);
        Some(match number {
            CHANGE => {
                let (kind, _state, path) = (message.int()?, message.int()?, message.text()?);
                // Without a path, the message is about the server's own state.
                if path.is_empty() {
                    Event::Nothing
                } else {
                    Event::Changed { path, deleted: kind == DELETED }
                }
            }
            LOGIN => Event::LoggedIn(code == 0),
            _ => {
                let Outstanding { number: expected, request, sent, to } =
                    self.outstanding.pop_front()?;
                let answer = match code {
                    _ if number != expected => return None,
                    0 => request.read_reply(message)?,
                    code => Err(Code(code)),
                };
                Event::Answer { to, request, sent, answer }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Moment = Moment::from_nanos(5);

    fn welcomed() -> ConnectionState<&'static str> {
        let mut state = ConnectionState::open(&Ticket::default(), 4000, 0, None);
        let hello = state.take_output();
        let mut hello = Reader(&hello[4..]);
        assert_eq!((hello.int(), hello.long(), hello.int()), (Some(0), Some(0), Some(4000)));
        state
            .receive(&Writer::new().int(0).int(6000).long(9).bytes(b"secret").flag(false).finish());
        let event = state.next_event().unwrap();
        assert!(
            matches!(&event, Some(Event::Welcome { ticket, timeout_ms: 6000 }) if ticket.id == 9),
            "{event:?}"
        );
        assert!(!format!("{event:?}").contains("secret"));
        state
    }

    #[test]
    fn replies_come_in_order_however_the_bytes_are_split() {
        let mut state = welcomed();
        state.send(Request::Delete("/a".to_owned()), "first", NOW);
        state.send(Request::Children("/a".to_owned()), "second", NOW);
        assert_eq!(state.waits_since(), Some(NOW));
        let mut answers = Writer::new().int(1).long(70).int(-101).finish();
        answers.extend(Writer::new().int(-1).long(-1).int(0).int(2).int(3).text("/b").finish());
        answers.extend(Writer::new().int(2).long(71).int(0).int(1).text("c").finish());
        let mut events = Vec::new();
        for byte in answers {
            state.receive(&[byte]);
            events.extend(state.next_event().unwrap());
        }
        let [
            Event::Answer { to: "first", answer: Err(Code::NO_NODE), .. },
            Event::Changed { path, deleted: true },
            last,
        ] = &events[..]
        else {
            panic!("{events:?}")
        };
        assert_eq!((path.as_str(), state.newest), ("/b", 71));
        let children = Reply::Children(vec!["c".to_owned()]);
        assert!(matches!(last, Event::Answer { answer: Ok(reply), .. } if *reply == children));
        assert_eq!(state.waits_since(), None);
    }

    #[test]
    fn the_login_waits_for_the_reply_to_the_handshake() {
        let has_login = |output: Vec<u8>| output.ends_with(b"me:secret");
        let mut state = ConnectionState::<()>::open(&Ticket::default(), 4000, 0, Some("me:secret"));
        assert!(!has_login(state.take_output()));
        state.receive(&Writer::new().int(0).int(6000).long(9).bytes(&[1; 16]).flag(false).finish());
        assert!(matches!(state.next_event(), Ok(Some(Event::Welcome { .. }))));
        assert!(has_login(state.take_output()));
    }

    #[test]
    fn a_session_that_has_ended_is_known_by_its_empty_ticket() {
        let mut state =
            ConnectionState::<()>::open(&Ticket { id: 9, password: vec![1; 16] }, 4000, 70, None);
        state.receive(&Writer::new().int(0).int(0).long(0).bytes(&[0; 16]).flag(false).finish());
        assert!(matches!(state.next_event(), Ok(Some(Event::Expired))));
    }

    #[test]
    fn malformed_messages_are_refused() {
        let mut state = ConnectionState::<()>::open(&Ticket::default(), 4000, 0, None);
        state.receive(b"HTTP/1.1 400 Bad Request\r\n");
        assert!(state.next_event().is_err());
        let mut state = welcomed();
        state.receive(&Writer::new().int(1).long(70).int(0).finish());
        assert!(state.next_event().is_err(), "an answer to nothing");
        // An excessive length is refused before the message's body has arrived.
        let mut state = welcomed();
        state.send(Request::Exists("/a".to_owned()), "first", NOW);
        state.receive(&(5_u32 << 20).to_be_bytes());
        assert!(state.next_event().is_err());
        let mut state = welcomed();
        state.send(Request::Children("/a".to_owned()), "first", NOW);
        state.receive(&(5_u32 << 20).to_be_bytes());
        assert!(matches!(state.next_event(), Ok(None)), "a long line");
    }
}
