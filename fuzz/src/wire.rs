//! Fuzzes a Redis connection against a server that the input controls: every reply reaches its own
//! request, no request gets two replies, and a request's undo is always sent after it.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use fencelock::model::{
    Claim, CommandBuilder, ConnectionState, Moment, Received, Reply, RequestId, Times, Token, Undo,
    WireEvent, decode,
};

use crate::bytes::Bytes;

const START: Moment = Moment::from_nanos(1_000_000_000);

/// A request that the server has received. `of` is the id of its caller.
struct Command {
    of: u64,
    by_hash: bool,
}

#[derive(Default)]
struct Server {
    commands: VecDeque<Command>,
    /// The ids of the requests that were undone.
    undone: BTreeSet<u64>,
}

impl Server {
    /// Receives the bytes that the client has written. `last_id` is the highest request id so far.
    fn take(&mut self, bytes: &[u8], last_id: u64) {
        for command in decode(bytes, bytes.len().max(1)) {
            let Ok(Received::Reply(Reply::List(words))) = command else {
                unreachable!("what was written is no command")
            };
            let texts: Vec<&[u8]> = words.iter().map(text).collect();
            let is =
                |of: &u64| texts.iter().any(|text| *text == Token::from_number(*of).as_bytes());
            let Some(of) = (1..=last_id).find(is) else { continue };
            let undoes = texts.iter().any(|text| text.starts_with(b"-- cancel"));
            assert!(!self.undone.contains(&of), "{of} was sent behind its undoing");
            if undoes {
                self.undone.insert(of);
            }
            self.commands.push_back(Command { of, by_hash: texts[0] == b"EVALSHA" });
        }
    }

    /// Replies to the oldest request, or sends an unsolicited push message.
    fn answer(&mut self, how: u8) -> Vec<u8> {
        if how % 4 == 3 {
            return b">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n".to_vec();
        }
        let Some(command) = self.commands.pop_front() else { return Vec::new() };
        if command.by_hash && how % 4 == 2 {
            return b"-NOSCRIPT No matching script.\r\n".to_vec();
        }
        // Append the correlation id, as the scripts do.
        let mut answer = command.of.to_string().into_bytes();
        answer.extend(Token::from_number(command.of).as_bytes());
        [format!("${}\r\n", answer.len()).as_bytes(), &answer, b"\r\n"].concat()
    }
}

fn text(word: &Reply) -> &[u8] {
    match word {
        Reply::Text(text) => text,
        _ => b"",
    }
}

pub(crate) fn run(data: &[u8]) {
    let mut bytes = Bytes::new(data);
    let builder = CommandBuilder::new("c", "");
    let claim = |of| Claim::new("x".into(), Token::from_number(of), 1000, "".into());
    let (mut now, mut last_id) = (START, 0);
    let times = |now: Moment| Times { sent: now, deadline: now + Duration::from_secs(5) };
    let mut wire: ConnectionState<u64> =
        ConnectionState::new(&[], Duration::from_millis(1), times(now));
    let mut server = Server::default();
    let mut waiting = BTreeSet::new();
    let mut coming = Vec::new();
    while !bytes.is_empty() {
        match bytes.byte() % 6 {
            0 => {
                last_id += 1;
                wire.call(builder.release(&claim(last_id)), times(now), last_id);
                waiting.insert(last_id);
            }
            1 => {
                let id = RequestId(u64::from(bytes.byte()));
                wire.abandon(Some(id), now, |of| {
                    // No caller waits for the undo, so its reply receiver is 0.
                    waiting.remove(&of).then(|| {
                        let call = builder.cancel(&claim(of));
                        Undo { call, deadline: times(now).deadline, reply_receiver: 0 }
                    })
                });
            }
            2 => {
                server.take(wire.to_write(), last_id);
                wire.written(wire.to_write().len());
            }
            3 => coming.extend(server.answer(bytes.byte())),
            4 => {
                let some = usize::from(bytes.byte()).min(coming.len());
                let piece: Vec<u8> = coming.drain(..some).collect();
                let mut piece = &piece[..];
                while !piece.is_empty() {
                    assert!(wire.receive(&mut piece).is_ok());
                }
                while let Some(event) = wire.next_event() {
                    let WireEvent::Answer(of, answer) = event else { continue };
                    if of != 0 {
                        let own = Reply::Text(of.to_string().into_bytes());
                        assert_eq!(answer.ok(), Some(own), "another's answer");
                        assert!(waiting.remove(&of), "{of} was answered, and does not wait");
                    }
                }
            }
            _ => {
                now = now + Duration::from_secs(u64::from(bytes.byte() % 8));
                for late in wire.expire(now) {
                    assert!(late == 0 || waiting.remove(&late), "{late} does not wait");
                }
            }
        }
    }
    wire.end(fencelock::model::unavailable(true));
    while let Some(event) = wire.next_event() {
        if let WireEvent::Answer(of, answer) = event {
            assert!(answer.is_err() && (of == 0 || waiting.remove(&of)));
        }
    }
    assert!(waiting.is_empty(), "{waiting:?} hear nothing");
}
