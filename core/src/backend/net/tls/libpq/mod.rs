//! TLS as libpq does it, for PostgreSQL only. libpq leaves certificates to OpenSSL, which accepts
//! some that webpki refuses, and the reverse.

mod chain;
mod names;
mod revocation;
mod upgrade;

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::ring;
use rustls::{CertificateError, OtherError};

use self::chain::Authorities;
pub(in crate::backend) use self::revocation::ListFiles;
pub(in crate::backend) use self::upgrade::{Shown, upgrade};
use super::settings::{Settings, given_roots, system_certificates, versions};
use super::verifier::{self, Policy, Presented, Unchecked, Verifier};
use super::x509::Certificate;
use crate::base::error::Result;
use crate::base::tls::{TlsOptions, TlsVersion};

/// The protocol's name in the handshake (ALPN).
const PROTOCOL: &[u8] = b"postgresql";

/// Which certificates are trusted. The CAs are those of `tls_ca`, or else the system's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::backend) enum Trust {
    Everybody,
    /// A chain has to end in a CA that has signed itself, as with `sslrootcert`.
    Roots,
    /// A chain may end in any of the CAs, as with `tls_ca` on the other backends.
    AnyGiven,
}

/// The TLS options, and what libpq's parameters add to them.
#[derive(Debug)]
pub(in crate::backend) struct LibpqOptions {
    pub(in crate::backend) options: TlsOptions,
    pub(in crate::backend) trust: Trust,
    pub(in crate::backend) checks_name: bool,
    pub(in crate::backend) lists: ListFiles,
    pub(in crate::backend) max_version: Option<TlsVersion>,
    /// Whether the handshake names the host (SNI).
    pub(in crate::backend) sends_name: bool,
    /// Whether TLS begins without a request in plain text.
    pub(in crate::backend) is_direct: bool,
}

impl Settings {
    pub(in crate::backend) fn like_libpq(libpq: &LibpqOptions, host: &str) -> Result<Self> {
        let options = &libpq.options;
        options.check()?;
        let algorithms = ring::default_provider().signature_verification_algorithms;
        let verifier: Arc<dyn ServerCertVerifier> = if libpq.trust == Trust::Everybody {
            Arc::new(Verifier(Unchecked, algorithms))
        } else {
            let given = match &options.ca {
                Some(ca) => ca.certificates("tls_ca")?,
                None => system_certificates()?,
            };
            given_roots(&given)?;
            let authorities = Authorities {
                certificates: given.iter().filter_map(Certificate::read).collect(),
                needs_root: libpq.trust == Trust::Roots,
            };
            let (lists, checks_name) = (libpq.lists.clone(), libpq.checks_name);
            Arc::new(Verifier(Libpq { authorities, lists, checks_name }, algorithms))
        };
        let versions = match libpq.max_version {
            Some(TlsVersion::V1_2) => &[&rustls::version::TLS12],
            _ => versions(options),
        };
        let key = options.key.as_ref().map(|key| key.key_in_pem_or_der("tls_key")).transpose()?;
        let mut settings = Self::build(options, host, versions, verifier, key)?;
        let config = Arc::make_mut(&mut settings.config);
        config.enable_sni = libpq.sends_name;
        config.alpn_protocols.extend(libpq.is_direct.then(|| PROTOCOL.to_vec()));
        Ok(settings)
    }
}

#[derive(Debug)]
struct Libpq {
    authorities: Authorities,
    lists: ListFiles,
    checks_name: bool,
}

impl Policy for Libpq {
    fn check(&self, presented: &Presented<'_>) -> verifier::Result<()> {
        let leaf = Certificate::read(presented.leaf).ok_or(CertificateError::BadEncoding)?;
        let sent: Vec<_> = presented.intermediates.iter().filter_map(Certificate::read).collect();
        let chain = self.authorities.find_chain(&leaf, &sent, presented)?;
        self.lists.check(&chain, presented)?;
        if self.checks_name && !names::is_for(&leaf, presented.name, chain::limits_names(&chain)) {
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(())
    }
}

/// Why a certificate is not trusted, where rustls has no error for the reason.
#[derive(Debug)]
struct Rejection {
    why: String,
    advice: &'static str,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

impl std::error::Error for Rejection {}

fn rejected(why: impl Into<String>, advice: &'static str) -> rustls::Error {
    CertificateError::Other(OtherError(Arc::new(Rejection { why: why.into(), advice }))).into()
}
