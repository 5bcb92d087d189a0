//! The messages between the processes of a store, and their encoding.

use crate::base::token::Token;
use crate::protocol::Granted;
use crate::protocol::ledger::Grant;

/// The maximum size of a message, in bytes. A lock's name has at most 512 of them.
pub(super) const MAX_MESSAGE_BYTES: usize = 2048;

/// A message from another process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Message {
    /// A waiter was granted a lock.
    Granted(Grant),
    /// The lease with this token was ended by force.
    Ended(Token),
}

/// The result of sending a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    /// The process will read the message. This includes a full socket: the process then polls the
    /// store after it has read the queued messages.
    Delivered,
    /// The process has ended.
    Refused,
    /// The result is unknown. If the process is alive, it finds the grant at its next poll.
    Unknown,
}

/// Encodes a grant as `G <client> <token> <fence>.<slot> <lock>`. The lock's name comes last, as it
/// may contain any byte.
pub(super) fn write(grant: &Grant) -> Vec<u8> {
    let mut message = format!("G {} ", grant.client).into_bytes();
    message.extend(grant.token.as_bytes());
    message.extend(
        format!(" {}.{} {}", grant.granted.fence, grant.granted.slot, grant.name).into_bytes(),
    );
    message
}

/// Encodes the forced end of a lease as `E <token>`.
pub(super) fn write_ended(token: &Token) -> Vec<u8> {
    [b"E ", token.as_bytes()].concat()
}

/// Decodes a message. A grant's `process` is left empty, as the message does not contain it.
pub(super) fn read(message: &[u8]) -> Option<Message> {
    let mut parts = message.splitn(5, |&byte| byte == b' ');
    match parts.next()? {
        b"G" => {}
        b"E" => return Token::parse(parts.next()?).map(Message::Ended),
        _ => return None,
    }
    let mut text = || std::str::from_utf8(parts.next()?).ok();
    let client = text()?.to_owned();
    let token = Token::parse(text()?.as_bytes())?;
    let (fence, slot) = text()?.split_once('.')?;
    let granted = Granted::new(fence.parse().ok()?, slot.parse().ok()?);
    let name = text()?.to_owned();
    Some(Message::Granted(Grant { name, token, granted, client, process: String::new() }))
}

/// A buffer with room for any message.
pub(super) fn buffer() -> Vec<u8> {
    vec![0; MAX_MESSAGE_BYTES]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_read_as_it_was_written() {
        let grant = Grant {
            name: "a b \u{0}é".to_owned(),
            token: Token::generate().unwrap(),
            granted: Granted::new(7, 3),
            client: "c".to_owned(),
            process: String::new(),
        };
        assert_eq!(read(&write(&grant)), Some(Message::Granted(grant)));
        let token = Token::generate().unwrap();
        assert_eq!(read(&write_ended(&token)), Some(Message::Ended(token)));
        assert_eq!(read(b"G c fl1- 7 x"), None);
        assert_eq!(read(b""), None);
    }
}
