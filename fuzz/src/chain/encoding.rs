//! Writes certificates and revocation lists in DER. Libraries for that refuse to write version 1, and
//! malformed extensions.

use std::sync::LazyLock;

use ring::signature::{Ed25519KeyPair, KeyPair};

use super::{Certificate, Flaw, IDENTITIES, Kind, List, NAMES};

/// Ed25519's signatures need no randomness, so an input always gives the same bytes.
const ED25519: &[u8] = &[0x30, 5, 6, 3, 43, 101, 112];
const TRUE: &[u8] = &[1, 1, 0xff];

#[expect(clippy::expect_used, reason = "any 32 bytes are a seed")]
static KEYS: LazyLock<Vec<Ed25519KeyPair>> = LazyLock::new(|| {
    let key = |number| Ed25519KeyPair::from_seed_unchecked(&[number; 32]).expect("it is a seed");
    (0..IDENTITIES).map(key).collect()
});

fn value(tag: u8, content: &[u8]) -> Vec<u8> {
    match content.len().to_le_bytes() {
        [low @ ..0x80, 0, ..] => [&[tag, low], content].concat(),
        [low, 0, ..] => [&[tag, 0x81, low], content].concat(),
        [low, high, ..] => [&[tag, 0x82, high, low], content].concat(),
    }
}

fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    value(0x30, &parts.concat())
}

fn bit_string(bytes: &[u8]) -> Vec<u8> {
    value(3, &[&[0], bytes].concat())
}

/// The start of a year of this century.
fn year(year: u8) -> Vec<u8> {
    value(0x17, format!("{year}0101000000Z").as_bytes())
}

fn common_name(number: u8) -> Vec<u8> {
    let text = value(12, NAMES[usize::from(number)].as_bytes());
    sequence(&[&value(0x31, &sequence(&[&value(6, &[85, 4, 3]), &text]))])
}

/// The critical extension 2.5.29.`id`.
fn extension(id: u8, content: &[u8]) -> Vec<u8> {
    sequence(&[&value(6, &[85, 29, id]), TRUE, &value(4, content)])
}

fn sign(body: &[u8], key: u8) -> Vec<u8> {
    sequence(&[body, ED25519, &bit_string(KEYS[usize::from(key)].sign(body).as_ref())])
}

impl Certificate<'_> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let (from, until) = match self.flaw {
            Flaw::Expired => (20, 29),
            Flaw::NotValidYet => (31, 40),
            _ => (20, 40),
        };
        let key = KEYS[usize::from(self.key)].public_key();
        let fields = [
            value(2, &[self.serial]),
            ED25519.to_vec(),
            common_name(self.issuer),
            sequence(&[&year(from), &year(until)]),
            common_name(self.subject),
            sequence(&[ED25519, &bit_string(key.as_ref())]),
        ];
        let body = if self.kind == Kind::Version1 {
            sequence(&[&fields.concat()])
        } else {
            sequence(&[
                &value(0xa0, &[2, 1, 2]),
                &fields.concat(),
                &value(0xa3, &self.extensions()),
            ])
        };
        let mut bytes = sign(&body, self.signer);
        if let Flaw::Damaged { at, bit } = self.flaw {
            let at = usize::from(at) % bytes.len();
            bytes[at] ^= 1 << (bit % 8);
        }
        bytes
    }

    fn extensions(&self) -> Vec<u8> {
        let constraints = match (self.kind, self.flaw) {
            (Kind::Ca, Flaw::SignsNoCa) => sequence(&[TRUE, &[2, 1, 0]]),
            (Kind::Ca, _) => sequence(&[TRUE]),
            _ => sequence(&[]),
        };
        let dns = |name: &str| sequence(&[&value(0x82, name.as_bytes())]);
        let name = self.alternative_name.map(|name| extension(17, &dns(name)));
        let further = match self.flaw {
            Flaw::ForClients => extension(37, &sequence(&[&value(6, &[43, 6, 1, 5, 5, 7, 3, 2])])),
            Flaw::SignsNothing => extension(15, &[3, 2, 7, 0x80]),
            Flaw::ForOtherDomain => extension(30, &sequence(&[&value(0xa0, &dns("other.test"))])),
            Flaw::UnknownExtension => extension(99, &[5, 0]),
            Flaw::AnyExtension { id, content } => extension(id, content),
            _ => Vec::new(),
        };
        sequence(&[&extension(19, &constraints), &name.unwrap_or_default(), &further])
    }
}

impl List<'_> {
    /// A list without a scope has version 1.
    pub(super) fn encode(&self) -> Vec<u8> {
        let version: &[u8] = if self.scope.is_some() { &[2, 1, 1] } else { &[] };
        let times = [year(20), year(if self.is_current { 40 } else { 29 })].concat();
        let entries = sequence(&[&sequence(&[&value(2, &[self.revoked]), &year(20)])]);
        let scope = self.scope.map(|scope| value(0xa0, &sequence(&[&extension(28, scope)])));
        let (issuer, scope) = (common_name(self.issuer), scope.unwrap_or_default());
        sign(&sequence(&[version, ED25519, &issuer, &times, &entries, &scope]), self.signer)
    }
}
