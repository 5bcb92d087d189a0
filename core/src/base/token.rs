//! Owner tokens and client ids. Each is made of 128 fresh random bits from the operating system.

#[cfg(not(target_family = "wasm"))]
mod system;

use std::fmt;

#[cfg(not(target_family = "wasm"))]
pub(crate) use self::system::{client_id, random_bits};
use crate::base::mode::Mode;

pub(crate) const PREFIX: &[u8; 4] = b"fl1-";
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// The length of a token for an exclusive lock: `fl1-` and 22 random characters.
const BASE_LEN: usize = 26;
/// The length of the longest token, which ends in `:1024`.
const MAX_LEN: usize = BASE_LEN + 5;

/// Proves ownership of a lease. It is `fl1-`, 22 base64url characters, and a suffix for the mode:
/// `:r` for shared, `:4` for one of 4 slots, and none for exclusive
/// (protocol, "Locks that several hold").
///
/// The token is a secret: a client that has it can release the lock. `Debug` hides it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token {
    /// The token's text, padded with zeros.
    text: [u8; MAX_LEN],
    length: u8,
}

impl Token {
    /// The short hash that observers see in place of the token, on all stores but PostgreSQL.
    pub(crate) fn holder_id(&self) -> String {
        sha1_smol::Sha1::from(self.as_bytes()).digest().to_string()[..8].to_owned()
    }

    /// A token from 128 random bits, which no other token may have.
    pub(crate) fn from_bits(bits: u128) -> Self {
        Self::from_random_part(&base64(bits))
    }

    fn from_random_part(random: &[u8; 22]) -> Self {
        let mut text = [0; MAX_LEN];
        text[..4].copy_from_slice(PREFIX);
        text[4..BASE_LEN].copy_from_slice(random);
        Self { text, length: 26 }
    }

    /// Returns this token with the suffix for `mode`.
    #[must_use]
    pub fn wanting(self, mode: Mode) -> Self {
        if mode == self.mode() {
            return self;
        }
        let suffix = match mode {
            Mode::Exclusive => String::new(),
            Mode::Shared => ":r".to_owned(),
            Mode::Slots(count) => format!(":{count}"),
        };
        let text = [&self.text[..BASE_LEN], suffix.as_bytes()].concat();
        Self::parse(&text).unwrap_or(self)
    }

    /// Returns this token with the mark of a drop-in's lease, which `lua/guard.lua` reads. The last of the
    /// 22 characters has only two random bits, so it is one of `A` to `D`; the mark makes that `E` to `H`.
    #[must_use]
    pub(crate) fn marked_if(mut self, is_of_drop_in: bool) -> Self {
        if let last @ b'A'..=b'D' = &mut self.text[BASE_LEN - 1] {
            *last += 4 * u8::from(is_of_drop_in);
        }
        self
    }

    /// How the token's owner wants to hold the lock.
    pub fn mode(&self) -> Mode {
        match &self.as_bytes()[BASE_LEN..] {
            [] => Mode::Exclusive,
            b":r" => Mode::Shared,
            slots => {
                let digits = slots[1..].iter();
                Mode::Slots(digits.fold(0, |count, digit| count * 10 + u16::from(digit - b'0')))
            }
        }
    }

    /// Derives a token from a number, for the model checker, whose runs must be reproducible.
    #[cfg(feature = "model")]
    pub fn from_number(number: u64) -> Self {
        Self::from_random_part(&base64(u128::from(number)))
    }

    /// Parses a token that the server sent; `None` if the text is not a token.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let (random, suffix) =
            text.strip_prefix(PREFIX)?.split_at_checked(BASE_LEN - PREFIX.len())?;
        let is_valid_suffix = match suffix {
            [] | b":r" => true,
            [b':', b'1'..=b'9', rest @ ..] => rest.len() < 4 && rest.iter().all(u8::is_ascii_digit),
            _ => false,
        };
        let mut token = Self::from_random_part(random.try_into().ok().filter(|_| is_valid_suffix)?);
        token.text[BASE_LEN..text.len()].copy_from_slice(suffix);
        token.length = u8::try_from(text.len()).ok()?;
        Some(token)
    }

    /// The token's text, which is ASCII unless a server has sent it.
    pub(crate) fn reveal(&self) -> String {
        String::from_utf8_lossy(self.as_bytes()).into_owned()
    }

    /// The token's text.
    pub fn as_bytes(&self) -> &[u8] {
        &self.text[..usize::from(self.length)]
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

/// The id that names a client to the server, from 128 random bits. `fl:c:<id>` is the client's
/// channel.
pub(crate) fn client_id_from(bits: u128) -> String {
    base64(bits).iter().map(|&byte| char::from(byte)).collect()
}

fn base64(mut rest: u128) -> [u8; 22] {
    std::array::from_fn(|_| {
        let digit = ALPHABET[(rest & 63) as usize];
        rest >>= 6;
        digit
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_differ_and_survive_the_wire() {
        let (a, b) = (Token::generate().unwrap(), Token::generate().unwrap());
        assert_ne!(a, b);
        assert_eq!(Token::parse(a.as_bytes()), Some(a));
        assert_eq!(a.as_bytes().len(), 26);
    }

    #[test]
    fn foreign_values_do_not_parse_as_tokens() {
        assert_eq!(Token::parse(b"fl1-short"), None);
        assert_eq!(Token::parse(b"0123456789012345678901234x"), None);
    }

    #[test]
    fn a_token_encodes_its_mode() {
        let token = Token::generate().unwrap();
        for (mode, suffix) in [
            (Mode::Exclusive, ""),
            (Mode::Shared, ":r"),
            (Mode::Slots(4), ":4"),
            (Mode::Slots(1024), ":1024"),
        ] {
            let wanting = token.wanting(mode);
            assert_eq!(wanting.mode(), mode);
            assert_eq!(wanting.as_bytes(), [token.as_bytes(), suffix.as_bytes()].concat());
            assert_eq!(Token::parse(wanting.as_bytes()), Some(wanting));
            assert_eq!(wanting.wanting(Mode::Exclusive), token);
        }
        for suffix in [&b":"[..], b":0", b":x", b":12345", b"r", b":4x"] {
            assert_eq!(Token::parse(&[token.as_bytes(), suffix].concat()), None);
        }
    }

    #[test]
    fn debug_hides_the_token() {
        let token = Token::generate().unwrap();
        let secret = String::from_utf8_lossy(&token.as_bytes()[4..]).into_owned();
        assert!(!format!("{token:?}").contains(&secret));
    }
}
