//! The lock's name, and tokens that are numbers.

use fencelock::model::Token;

/// The name of the lock that every caller wants.
pub(crate) const LOCK: &str = "a";

/// A client's token.
pub(crate) fn token(client: usize, number: u32) -> Token {
    Token::from_number(client as u64 * 1000 + u64::from(number))
}

/// The number that a token was made from: six bits in each character, the lowest first.
pub(crate) fn token_number(token: &Token) -> Option<u64> {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let digits = token.as_bytes().get(4..8)?;
    digits.iter().rev().try_fold(0, |number, digit| {
        let digit = ALPHABET.iter().position(|letter| letter == digit)?;
        Some(number * 64 + digit as u64)
    })
}
