//! Fuzzes the checks of a server's certificates, with generated chains and revocation lists. A server
//! is trusted only if it has a valid chain, and always if its chain is flawless.
//!
//! An input of zeros describes a flawless chain, and each other byte may change one property.

mod encoding;
mod validity;

use std::path::PathBuf;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use fencelock::model::tls::Verification;

use crate::bytes::Bytes;

const HOST: &str = "db.shop.test";
const WILDCARD: &str = "*.shop.test";
/// The number of subjects, and of keys.
const IDENTITIES: u8 = 6;
const NAMES: [&str; IDENTITIES as usize] =
    [HOST, "shop.test", "*.test", "db.shop.test.other.test", "*.db.shop.test", WILDCARD];
/// The start of 2030.
const NOW: Duration = Duration::from_hours(525_960);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Server,
    Ca,
    /// A certificate without extensions.
    Version1,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw<'a> {
    None,
    Expired,
    NotValidYet,
    /// A bit is changed after the certificate was signed.
    Damaged {
        at: u16,
        bit: u8,
    },
    ForClients,
    /// The key's usage allows neither certificates nor lists.
    SignsNothing,
    /// The path length is 0.
    SignsNoCa,
    /// A name constraint excludes the host.
    ForOtherDomain,
    UnknownExtension,
    AnyExtension {
        id: u8,
        content: &'a [u8],
    },
}

/// The properties of a certificate. Subjects and keys are numbered.
#[derive(Debug, PartialEq, Eq)]
struct Certificate<'a> {
    serial: u8,
    subject: u8,
    key: u8,
    issuer: u8,
    signer: u8,
    kind: Kind,
    alternative_name: Option<&'static str>,
    flaw: Flaw<'a>,
    is_trusted: bool,
}

/// The properties of a revocation list.
#[derive(Debug, PartialEq, Eq)]
struct List<'a> {
    issuer: u8,
    signer: u8,
    /// The serial number of its one entry.
    revoked: u8,
    is_current: bool,
    /// Any bytes as its issuing distribution point.
    scope: Option<&'a [u8]>,
}

/// The certificates, with the server's first. Without lists, revocation is not checked.
#[derive(Debug, PartialEq, Eq)]
struct Case<'a> {
    certificates: Vec<Certificate<'a>>,
    lists: Vec<List<'a>>,
}

/// Reads the number of a subject or a key, which a zero leaves at its `usual` value.
fn read_identity(bytes: &mut Bytes<'_>, usual: u8) -> u8 {
    (usual + bytes.byte() % IDENTITIES) % IDENTITIES
}

impl<'a> Flaw<'a> {
    fn read(bytes: &mut Bytes<'a>, kind: Kind) -> Self {
        match bytes.byte() % 10 {
            1 => Self::Expired,
            2 => Self::NotValidYet,
            3 => Self::Damaged {
                at: u16::from_le_bytes([bytes.byte(), bytes.byte()]),
                bit: bytes.byte(),
            },
            _ if kind == Kind::Version1 => Self::None,
            4 => Self::ForClients,
            5 => Self::SignsNothing,
            6 => Self::SignsNoCa,
            7 => Self::ForOtherDomain,
            8 => Self::UnknownExtension,
            9 => Self::AnyExtension { id: bytes.byte(), content: bytes.some() },
            _ => Self::None,
        }
    }
}

impl<'a> Certificate<'a> {
    fn read(bytes: &mut Bytes<'a>, depth: u8, root: u8) -> Self {
        let above = root.min(depth + 1);
        let [subject, key, issuer, signer] =
            [depth, depth, above, above].map(|usual| read_identity(bytes, usual));
        let kinds = [Kind::Server, Kind::Ca, Kind::Version1];
        let kind = kinds[(usize::from(depth > 0) + usize::from(bytes.byte())) % kinds.len()];
        let name = NAMES.get(usize::from(bytes.byte() % 8)).copied();
        let alternative_name = name.filter(|_| depth == 0 && kind != Kind::Version1);
        let is_trusted = (depth == root) == bytes.byte().is_multiple_of(2);
        let (serial, flaw) = (depth + 1, Flaw::read(bytes, kind));
        Self { serial, subject, key, issuer, signer, kind, alternative_name, flaw, is_trusted }
    }
}

impl<'a> Case<'a> {
    fn read(data: &'a [u8]) -> Self {
        let bytes = &mut Bytes::new(data);
        let shape = bytes.byte();
        let (root, has_lists) = (shape / 2 % IDENTITIES, shape % 2 == 1);
        let certificates = (0..=root).map(|depth| Certificate::read(bytes, depth, root)).collect();
        let lists = (0..=root).filter(|_| has_lists).map(|depth| List {
            issuer: read_identity(bytes, depth),
            signer: read_identity(bytes, depth),
            revoked: bytes.byte() % 8,
            is_current: bytes.byte().is_multiple_of(2),
            scope: Some(bytes.some()).filter(|scope| !scope.is_empty()),
        });
        Self { certificates, lists: lists.collect() }
    }
}

/// A file of revocation lists, which is removed when this is dropped.
struct ListFile(PathBuf);

impl ListFile {
    fn write(lists: &[List<'_>]) -> Self {
        let (process, thread) = (std::process::id(), std::thread::current().id());
        let path = std::env::temp_dir().join(format!("fencelock-fuzz-{process}-{thread:?}.crl"));
        let pem = |list: &List<'_>| {
            let text = BASE64_STANDARD.encode(list.encode());
            format!("-----BEGIN X509 CRL-----\n{text}\n-----END X509 CRL-----\n")
        };
        let written = std::fs::write(&path, lists.iter().map(pem).collect::<String>());
        assert!(written.is_ok(), "{}: {written:?}", path.display());
        Self(path)
    }
}

impl Drop for ListFile {
    fn drop(&mut self) {
        drop(std::fs::remove_file(&self.0));
    }
}

pub(crate) fn run(data: &[u8]) {
    let case = Case::read(data);
    let is_flawless = case == Case::read(data.get(..1).unwrap_or_default());
    let sent: Vec<_> = case.certificates.iter().map(Certificate::encode).collect();
    let trusted = case.certificates.iter().zip(&sent).filter(|(one, _)| one.is_trusted);
    let trusted: Vec<_> = trusted.map(|(_, bytes)| bytes.clone()).collect();
    let file = (!case.lists.is_empty()).then(|| ListFile::write(&case.lists));
    let revocation_file = file.as_ref().map(|file| &*file.0);
    for needs_root in [true, false] {
        let verification =
            Verification { trusted: &trusted, revocation_file, host: HOST, needs_root, now: NOW };
        match verification.verify(&sent) {
            Ok(()) => assert!(case.may_be_trusted(needs_root), "{needs_root}: trusts {case:#?}"),
            Err(error) => assert!(!is_flawless, "{needs_root}: refuses {case:#?}: {error}"),
        }
    }
}
