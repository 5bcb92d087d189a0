//! Verifies a chain of certificates without a handshake, for the fuzzer.

use std::path::Path;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use super::{Given, ListFiles, NameCheck, Policy, Presented, Trusted};
use crate::native::net::tls::settings::crypto_provider;

/// What a client verifies a server against.
#[derive(Debug)]
pub struct Verification<'a> {
    /// The trusted certificates, in DER.
    pub trusted: &'a [Vec<u8>],
    /// A file of revocation lists, in PEM.
    pub revocation_file: Option<&'a Path>,
    /// The server's name or address.
    pub host: &'a str,
    /// Whether the chain must end in a self-signed CA.
    pub needs_root: bool,
    /// The time since 1970.
    pub now: Duration,
}

impl Verification<'_> {
    /// Verifies the certificates that a server has sent, in DER and with its own first.
    ///
    /// # Errors
    ///
    /// Why the server is not trusted.
    pub fn verify(&self, sent: &[Vec<u8>]) -> Result<(), Box<dyn std::error::Error>> {
        let [sent, certificates]: [Vec<_>; 2] =
            [sent, self.trusted].map(|all| all.iter().cloned().map(CertificateDer::from).collect());
        let (leaf, intermediates) = sent.split_first().ok_or("no certificate was sent")?;
        let presented = Presented {
            leaf,
            intermediates,
            name: &ServerName::try_from(self.host)?,
            now: UnixTime::since_unix_epoch(self.now),
            algorithms: crypto_provider().signature_verification_algorithms.all,
        };
        let lists =
            ListFiles { file: self.revocation_file.map(Path::to_owned), ..ListFiles::default() };
        let given = Given::read_all(&certificates);
        let trusted =
            Trusted { given, needs_root: self.needs_root, lists, name_check: NameCheck::Usual };
        Ok(trusted.check(&presented)?)
    }
}
