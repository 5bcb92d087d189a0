//! The client's side of SCRAM-SHA-256 (RFC 5802 and 7677). It has no socket.

use std::num::NonZeroU32;

use ring::{digest, hmac, pbkdf2};

use crate::base::error::Result;
use crate::base::token::client_id;

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
/// More rounds would keep the engine from renewing leases. A server usually asks for 4,096.
const MOST_ROUNDS: u32 = 1_000_000;

/// How a login is tied to the connection.
pub(super) enum Channel {
    Unbound,
    /// We could bind it, and say so: a server that can, too, notices that its offer was removed.
    NotOffered,
    /// It is bound to the server's certificate, which has this hash.
    Bound(Vec<u8>),
}

/// One login.
pub(super) struct Scram {
    channel: Channel,
    password: String,
    /// Our first message, without its header.
    first: String,
    /// What the server has to answer to our proof.
    expected: Option<String>,
}

impl Scram {
    pub(super) fn new(channel: Channel, password: &str) -> Result<Self> {
        // PostgreSQL takes the user's name from the first message of the connection.
        let first = format!("n=,r={}", client_id()?);
        Ok(Self { channel, password: password.to_owned(), first, expected: None })
    }

    pub(super) fn is_bound(&self) -> bool {
        matches!(self.channel, Channel::Bound(_))
    }

    pub(super) fn mechanism(&self) -> &'static str {
        if self.is_bound() { "SCRAM-SHA-256-PLUS" } else { "SCRAM-SHA-256" }
    }

    fn header(&self) -> (&'static str, &[u8]) {
        match &self.channel {
            Channel::Unbound => ("n,,", &[]),
            Channel::NotOffered => ("y,,", &[]),
            Channel::Bound(hash) => ("p=tls-server-end-point,,", hash),
        }
    }

    pub(super) fn first(&self) -> String {
        format!("{}{}", self.header().0, self.first)
    }

    /// Answers the server's challenge; `None` if that is not valid.
    pub(super) fn prove(&mut self, challenge: &[u8]) -> Option<String> {
        let challenge = str::from_utf8(challenge).ok()?;
        let part = |name| challenge.split(',').find_map(|part| part.strip_prefix(name));
        let (_, ours) = self.first.split_once("r=")?;
        let nonce = part("r=").filter(|nonce| nonce.starts_with(ours))?;
        let rounds = part("i=")?.parse().ok().filter(|&rounds| rounds <= MOST_ROUNDS);
        let (rounds, salt) = (NonZeroU32::new(rounds?)?, from_base64(part("s=")?)?);
        let mut salted = [0; 32];
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            rounds,
            &salt,
            self.password.as_bytes(),
            &mut salted,
        );
        let (header, hash) = self.header();
        let last = format!("c={},r={nonce}", base64(&[header.as_bytes(), hash].concat()));
        let talk = format!("{},{challenge},{last}", self.first);
        let key = sign(&salted, "Client Key");
        let signature = sign(digest::digest(&digest::SHA256, key.as_ref()).as_ref(), &talk);
        let proof: Vec<u8> =
            key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        let expected = sign(sign(&salted, "Server Key").as_ref(), &talk);
        self.expected = Some(format!("v={}", base64(expected.as_ref())));
        Some(format!("{last},p={}", base64(&proof)))
    }

    /// Whether the server's last message proves that it knows the password.
    pub(super) fn is_proved_by(&self, last: &[u8]) -> bool {
        self.expected.as_ref().is_some_and(|expected| expected.as_bytes() == last)
    }
}

fn sign(key: &[u8], text: &str) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes())
}

fn base64(bytes: &[u8]) -> String {
    let mut text = String::new();
    for group in bytes.chunks(3) {
        let bits = (0..3).fold(0, |bits, at| bits << 8 | usize::from(*group.get(at).unwrap_or(&0)));
        for at in 0..4 {
            let letter = ALPHABET[bits >> (18 - 6 * at) & 63];
            text.push(if at <= group.len() { char::from(letter) } else { '=' });
        }
    }
    text
}

fn from_base64(text: &str) -> Option<Vec<u8>> {
    let (mut bytes, mut bits, mut count) = (Vec::new(), 0, 0);
    for letter in text.trim_end_matches('=').bytes() {
        bits = bits << 6 & 0xFFFF | ALPHABET.iter().position(|&known| known == letter)?;
        count += 6;
        if count >= 8 {
            count -= 8;
            bytes.push((bits >> count).to_le_bytes()[0]);
        }
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

    fn of_rfc_7677() -> Scram {
        let first = "n=user,r=rOprNGfwEbeRWgbNEkqO".to_owned();
        Scram { first, ..Scram::new(Channel::Unbound, "pencil").unwrap() }
    }

    #[test]
    fn the_example_of_rfc_7677_is_proved_both_ways() {
        let mut scram = of_rfc_7677();
        let signature = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        assert!(!scram.is_proved_by(signature) && !scram.is_proved_by(b""));
        let proof = scram.prove(format!("r={NONCE},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096").as_bytes());
        let expected = format!("c=biws,r={NONCE},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        assert_eq!(proof, Some(expected));
        assert!(scram.is_proved_by(signature) && !scram.is_proved_by(b"v=AAAA"));
    }

    #[test]
    fn another_nonce_and_endless_rounds_get_no_proof() {
        let many = format!("r={NONCE},s=AAAA,i=2000000000");
        for challenge in ["r=other,s=AAAA,i=4096", &many, &format!("r={NONCE},s=AAAA,i=0")] {
            assert_eq!(of_rfc_7677().prove(challenge.as_bytes()), None, "{challenge}");
        }
    }
}
