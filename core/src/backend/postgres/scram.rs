//! The client's side of SCRAM-SHA-256 (RFC 5802 and 7677). It has no socket.

use std::num::NonZeroU32;

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use ring::{digest, hmac, pbkdf2};
use stringprep::tables;

use crate::base::error::Result;
use crate::base::token::client_id;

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
        Ok(Self { channel, password: prepared(password), first, expected: None })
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
        let (rounds, salt) = (NonZeroU32::new(rounds?)?, BASE64.decode(part("s=")?).ok()?);
        let mut salted = [0; 32];
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            rounds,
            &salt,
            self.password.as_bytes(),
            &mut salted,
        );
        let (header, hash) = self.header();
        let last = format!("c={},r={nonce}", BASE64.encode([header.as_bytes(), hash].concat()));
        let exchange = format!("{},{challenge},{last}", self.first);
        let key = sign(&salted, "Client Key");
        let signature = sign(digest::digest(&digest::SHA256, key.as_ref()).as_ref(), &exchange);
        let proof: Vec<u8> =
            key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        let expected = sign(sign(&salted, "Server Key").as_ref(), &exchange);
        self.expected = Some(format!("v={}", BASE64.encode(expected)));
        Some(format!("{last},p={}", BASE64.encode(proof)))
    }

    /// Whether the server's last message proves that it knows the password.
    pub(super) fn is_proved_by(&self, last: &[u8]) -> bool {
        self.expected.as_ref().is_some_and(|expected| expected.as_bytes() == last)
    }
}

fn sign(key: &[u8], text: &str) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes())
}

/// Prepares a password as the server did when it stored it: by `SASLprep` (RFC 4013), or not at all
/// if that forbids the password.
fn prepared(password: &str) -> String {
    // PostgreSQL looks for these before it normalizes, and the crate only afterwards.
    let is_forbidden = |letter| {
        tables::unassigned_code_point(letter)
            || tables::change_display_properties_or_deprecated(letter)
    };
    match stringprep::saslprep(password) {
        Ok(text) if !text.is_empty() && !password.contains(is_forbidden) => text.into_owned(),
        _ => password.to_owned(),
    }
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
