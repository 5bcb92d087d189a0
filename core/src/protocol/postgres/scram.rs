//! The client's side of SCRAM-SHA-256 (RFC 5802 and 7677). It has no socket.

use std::num::NonZeroU32;

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use stringprep::tables;

use crate::protocol::tasks::yield_now;

/// The iteration limit: more would make each login take seconds. A server usually asks for 4,096.
const MAX_ROUNDS: u32 = 1_000_000;
/// Hashing yields to the driver after this many iterations, about 1 ms, so that leases are renewed.
const ROUNDS_PER_YIELD: u32 = 1024;

/// The channel binding of a login.
pub(super) enum Channel {
    Unbound,
    /// The client supports binding, but the server did not offer it. Saying so lets a server notice
    /// that its offer was stripped.
    NotOffered,
    /// The login is bound to the server's certificate, which has this hash.
    Bound(Vec<u8>),
}

/// The state of one SCRAM exchange.
pub(super) struct Scram {
    channel: Channel,
    password: String,
    /// Our first message, without its header.
    first: String,
    /// The server signature that has to follow the client's proof.
    expected: Option<String>,
}

impl Scram {
    /// Starts an exchange. `nonce` must be random, and contain no comma.
    pub(super) fn new(channel: Channel, password: &str, nonce: &str) -> Self {
        // PostgreSQL takes the user's name from the first message of the connection.
        let first = format!("n=,r={nonce}");
        Self { channel, password: prepare_password(password), first, expected: None }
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

    /// Returns the client's proof for the server's challenge; `None` if the challenge is invalid.
    pub(super) async fn prove(&mut self, challenge: &[u8]) -> Option<String> {
        let challenge = str::from_utf8(challenge).ok()?;
        let part = |name| challenge.split(',').find_map(|part| part.strip_prefix(name));
        let (_, ours) = self.first.split_once("r=")?;
        let nonce = part("r=").filter(|nonce| nonce.starts_with(ours))?;
        let rounds = part("i=")?.parse().ok().filter(|&rounds| rounds <= MAX_ROUNDS);
        let (rounds, salt) = (NonZeroU32::new(rounds?)?, BASE64.decode(part("s=")?).ok()?);
        let salted = salt_password(&self.password, &salt, rounds).await?;
        let (header, hash) = self.header();
        let last = format!("c={},r={nonce}", BASE64.encode([header.as_bytes(), hash].concat()));
        let exchange = format!("{},{challenge},{last}", self.first);
        let key = sign(&salted, "Client Key")?;
        let signature = sign(&Sha256::digest(key), &exchange)?;
        let proof: Vec<u8> = key.iter().zip(signature).map(|(a, b)| a ^ b).collect();
        let expected = sign(&sign(&salted, "Server Key")?, &exchange)?;
        self.expected = Some(format!("v={}", BASE64.encode(expected)));
        Some(format!("{last},p={}", BASE64.encode(proof)))
    }

    /// Whether the server's last message proves that it knows the password.
    pub(super) fn is_proved_by(&self, last: &[u8]) -> bool {
        self.expected.as_ref().is_some_and(|expected| expected.as_bytes() == last)
    }
}

/// HMAC-SHA-256. It takes keys of any length, so the result is never `None`.
fn sign(key: &[u8], text: &str) -> Option<[u8; 32]> {
    let mac = Hmac::<Sha256>::new_from_slice(key).ok()?;
    Some(mac.chain_update(text).finalize().into_bytes().into())
}

/// The function `Hi` of RFC 5802, which is PBKDF2 with one block of output.
async fn salt_password(password: &str, salt: &[u8], rounds: NonZeroU32) -> Option<[u8; 32]> {
    let mac = Hmac::<Sha256>::new_from_slice(password.as_bytes()).ok()?;
    let next = |bytes: &[u8]| -> [u8; 32] {
        mac.clone().chain_update(bytes).finalize().into_bytes().into()
    };
    let mut last = next(&[salt, &1_u32.to_be_bytes()].concat());
    let mut sum = last;
    for round in 1..rounds.get() {
        if round % ROUNDS_PER_YIELD == 0 {
            yield_now().await;
        }
        last = next(&last);
        sum.iter_mut().zip(last).for_each(|(sum, byte)| *sum ^= byte);
    }
    Some(sum)
}

/// Prepares a password as the server did when it stored it: by `SASLprep` (RFC 4013), or not at all
/// if that forbids the password.
fn prepare_password(password: &str) -> String {
    // PostgreSQL checks for these characters before it normalizes, and `stringprep` only
    // afterwards.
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
    use crate::protocol::postgres::tests::run;

    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

    fn of_rfc_7677() -> Scram {
        let first = "n=user,r=rOprNGfwEbeRWgbNEkqO".to_owned();
        Scram { first, ..Scram::new(Channel::Unbound, "pencil", "") }
    }

    #[test]
    fn the_example_of_rfc_7677_is_proved_both_ways() {
        let mut scram = of_rfc_7677();
        let signature = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        assert!(!scram.is_proved_by(signature) && !scram.is_proved_by(b""));
        let challenge = format!("r={NONCE},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        let ((proof, scram), yields) =
            run(async move { (scram.prove(challenge.as_bytes()).await, scram) });
        assert_eq!(yields, 3, "the hashing has to yield to the driver");
        let expected = format!("c=biws,r={NONCE},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        assert_eq!(proof, Some(expected));
        assert!(scram.is_proved_by(signature) && !scram.is_proved_by(b"v=AAAA"));
    }

    #[test]
    fn another_nonce_and_endless_rounds_get_no_proof() {
        let many = format!("r={NONCE},s=AAAA,i=2000000000");
        for challenge in ["r=other,s=AAAA,i=4096", &many, &format!("r={NONCE},s=AAAA,i=0")] {
            let bytes = challenge.as_bytes().to_vec();
            let (proof, _) = run(async move { of_rfc_7677().prove(&bytes).await });
            assert_eq!(proof, None, "{challenge}");
        }
    }
}
