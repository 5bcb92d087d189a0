//! Checks that a reply belongs to its request, by a correlation id at its end. Replies are matched
//! by order, so one surplus reply from a proxy would give each later request the previous reply.

use super::resp::{Decoder, Reply};
use crate::base::clock::Moment;
use crate::base::token::Token;

/// The id that a script appends to its reply (`lua/marked.lua`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum CorrelationId {
    /// The owner token, which is the call's first argument.
    Owner(Token),
    /// A number, which is the call's last argument; `None` until the call is sent.
    Number(Option<u64>),
}

impl CorrelationId {
    /// Returns the id for the request with this number on its connection. The send time
    /// distinguishes connections. All ids have 19 digits.
    pub(super) fn number(request: u64, sent: Moment) -> u64 {
        sent.nanos().wrapping_add(request) % (1 << 62) + (1 << 62)
    }

    /// Takes the next reply, without the id, if it is a string that ends with this id. This is the
    /// fast path for most replies, which copies nothing before the id has matched.
    pub(super) fn next_text(&self, decoder: &mut Decoder) -> Option<Reply> {
        let text = decoder.next_ending_with(self.text(&mut itoa::Buffer::new()))?;
        Some(if text.is_empty() { Reply::Int(1) } else { Reply::Text(text.to_vec()) })
    }

    /// Strips the id from any other reply; `None` if the id is wrong or missing. An error needs no
    /// id, as it grants nothing.
    pub(super) fn strip_from(&self, reply: Reply) -> Option<Reply> {
        match reply {
            Reply::List(mut parts) => {
                let Some(Reply::Text(last)) = parts.pop() else { return None };
                (last == self.text(&mut itoa::Buffer::new())).then_some(Reply::List(parts))
            }
            Reply::Error(_) => Some(reply),
            Reply::Int(_) | Reply::Nil | Reply::Text(_) => None,
        }
    }

    fn text<'a>(&'a self, digits: &'a mut itoa::Buffer) -> &'a [u8] {
        match self {
            Self::Owner(token) => token.as_bytes(),
            Self::Number(number) => digits.format(number.unwrap_or_default()).as_bytes(),
        }
    }
}
