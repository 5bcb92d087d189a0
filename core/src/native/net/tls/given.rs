//! Verifies servers by the certificates that the user trusts (`tls_ca`). Usually these are CAs, and
//! one of them has signed the server's certificate. More kinds are in use, and OpenSSL accepts them,
//! too: the server's own certificate, certificates with only a common name, and certificates without
//! extensions, as `openssl x509 -req` makes them.

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore};
use x509_cert::ext::pkix::NameConstraints;
use x509_cert::ext::pkix::constraints::name::GeneralSubtrees;
use x509_cert::ext::pkix::name::GeneralName;

use super::names::has_common_name_of;
use super::verifier::{Policy, Presented, Result};
use super::x509::Certificate;

/// The certificates of `tls_ca`, for a client without a `TlsPolicy`.
#[derive(Debug)]
pub(super) struct GivenRoots {
    pub(super) roots: RootCertStore,
    pub(super) certificates: Vec<CertificateDer<'static>>,
    /// Whether the server's certificate has to be for its name.
    pub(super) checks_name: bool,
}

/// Whether a certificate was rejected only for being a CA certificate. That implies that it is within
/// its validity period.
fn is_ca_used_as_leaf(error: &rustls::Error) -> bool {
    let rustls::Error::InvalidCertificate(CertificateError::Other(why)) = error else {
        return false;
    };
    matches!(why.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

/// Whether a CA's constraints on DNS names allow a common name for this host. A name without a dot
/// belongs to no domain, and is allowed.
fn permits_host(ca: &Certificate, host: &ServerName<'_>) -> bool {
    let Ok(constraints) = ca.fields.get_extension::<NameConstraints>() else { return false };
    let (Some((_, constraints)), ServerName::DnsName(host)) = (constraints, host) else {
        return true;
    };
    let host = host.as_ref().to_ascii_lowercase();
    let is_in = |domain: &str| {
        host.strip_suffix(&domain.to_ascii_lowercase()).is_some_and(|rest| {
            rest.is_empty() || rest.ends_with('.') || domain.is_empty() || domain.starts_with('.')
        })
    };
    // `None` if no subtree is about DNS names.
    let has_host = |subtrees: Option<GeneralSubtrees>| {
        let each = subtrees.into_iter().flatten().filter_map(|subtree| match subtree.base {
            GeneralName::DnsName(domain) => Some(is_in(domain.as_str())),
            _ => None,
        });
        each.max()
    };
    !host.contains('.')
        || has_host(constraints.permitted_subtrees) != Some(false)
            && has_host(constraints.excluded_subtrees) != Some(true)
}

impl Policy for GivenRoots {
    fn check(&self, presented: &Presented<'_>) -> Result<()> {
        let &Presented { leaf, intermediates, name, now, algorithms } = presented;
        if let Some(certificate) = Certificate::read(leaf).filter(Certificate::is_version_1) {
            return self.check_version_1(&certificate, presented);
        }
        let parsed = ParsedCertificate::try_from(leaf)?;
        let roots = &self.roots;
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            roots,
            intermediates,
            now,
            algorithms,
        ) {
            Err(error)
                if is_ca_used_as_leaf(&error)
                    && self.certificates.iter().any(|own| own == leaf) => {}
            verified => verified?,
        }
        match verify_server_name(&parsed, name) {
            Err(_) if !self.checks_name || self.accepts_common_name(presented) => Ok(()),
            verified => verified,
        }
    }
}

impl GivenRoots {
    /// Whether the common name of a trusted certificate is the host. webpki applies a CA's name
    /// constraints only to alternative names, so they are checked here, for each CA that may be in
    /// the chain.
    fn accepts_common_name(&self, presented: &Presented<'_>) -> bool {
        let sent = std::iter::once(presented.leaf).chain(presented.intermediates);
        let Some(sent) = sent.map(Certificate::read).collect::<Option<Vec<_>>>() else {
            return false;
        };
        let is_issuer =
            |ca: &Certificate| sent.iter().any(|one| one.fields.issuer() == ca.fields.subject());
        let permits = |ca: &Certificate| match presented.name {
            ServerName::DnsName(_) => permits_host(ca, presented.name),
            _ => matches!(ca.fields.get_extension::<NameConstraints>(), Ok(None)),
        };
        let mut given = self.certificates.iter().filter_map(Certificate::read).filter(is_issuer);
        sent.first().is_some_and(|leaf| has_common_name_of(leaf, presented.name))
            && sent.iter().skip(1).all(permits)
            && given.all(|ca| permits(&ca))
    }

    /// A given certificate must have signed this one directly, and its common name must be the host.
    fn check_version_1(&self, leaf: &Certificate, presented: &Presented<'_>) -> Result<()> {
        let is_issuer = |issuer: Certificate| {
            issuer.fields.subject() == leaf.fields.issuer()
                && issuer.has_signed(&leaf.signed, presented.algorithms) == Some(true)
                && (!self.checks_name || permits_host(&issuer, presented.name))
        };
        if !self.certificates.iter().filter_map(Certificate::read).any(is_issuer) {
            return Err(CertificateError::UnknownIssuer.into());
        }
        leaf.check_time(presented.now)?;
        if self.checks_name && !has_common_name_of(leaf, presented.name) {
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::crypto::ring;
    use rustls::pki_types::UnixTime;
    use rustls::pki_types::pem::PemObject;

    use super::*;

    const OWN: &[u8] = include_bytes!("fixtures/own.pem");
    const CA: &[u8] = include_bytes!("fixtures/ca.pem");
    const VERSION_1: &[u8] = include_bytes!("fixtures/version1.pem");
    /// In 2030: the fixtures are valid for a hundred years.
    const NOW: u64 = 1_893_456_000;

    /// Verifies the server certificate `presented` against the trusted certificate `given`.
    fn verify_pem(presented: &[u8], given: &[u8], name: &'static str, now: u64) -> Result<()> {
        verify_der(&certificate(presented), given, name, now)
    }

    fn certificate(text: &[u8]) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(text).unwrap()
    }

    fn verify_der(
        presented: &CertificateDer<'_>,
        given: &[u8],
        name: &'static str,
        now: u64,
    ) -> Result<()> {
        let algorithms = ring::default_provider().signature_verification_algorithms.all;
        let mut roots = RootCertStore::empty();
        roots.add(certificate(given)).unwrap();
        let given = GivenRoots { roots, certificates: vec![certificate(given)], checks_name: true };
        let (name, now) = (ServerName::try_from(name).unwrap(), Duration::from_secs(now));
        let now = UnixTime::since_unix_epoch(now);
        given.check(&Presented {
            leaf: presented,
            intermediates: &[],
            name: &name,
            now,
            algorithms,
        })
    }

    #[test]
    fn self_signed_and_version_1_certificates_are_accepted() {
        assert_eq!(verify_pem(OWN, OWN, "localhost", NOW), Ok(()));
        assert_eq!(verify_pem(VERSION_1, CA, "localhost", NOW), Ok(()));
    }

    #[test]
    fn a_wrong_name_time_issuer_or_signature_is_rejected() {
        for (certificate, given, other) in [(OWN, OWN, CA), (VERSION_1, CA, OWN)] {
            assert!(verify_pem(certificate, given, "elsewhere", NOW).is_err());
            assert!(verify_pem(certificate, given, "localhost", 1_000_000_000).is_err());
            assert!(verify_pem(certificate, given, "localhost", 9_000_000_000).is_err());
            assert!(verify_pem(certificate, other, "localhost", NOW).is_err());
        }
        let mut forged = certificate(VERSION_1).to_vec();
        *forged.last_mut().unwrap() ^= 1;
        assert!(verify_der(&forged.into(), CA, "localhost", NOW).is_err());
    }
}
