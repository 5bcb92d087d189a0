//! Verifies servers by the certificates that the user trusts (`tls_ca`). Usually these are CAs, and
//! one of them has signed the server's certificate. Two more kinds are in use, and OpenSSL accepts
//! them, too: the server's own certificate, and certificates without extensions, as
//! `openssl x509 -req` makes them.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{
    CryptoProvider, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, SignatureScheme};

use super::version1::Version1;

type Result<T> = std::result::Result<T, rustls::Error>;

/// Verifies the certificate that a server shows, unless the system's CAs decide.
#[derive(Debug)]
pub(super) struct Given {
    /// Without it, any certificate is accepted.
    pub(super) usual: Option<Arc<WebPkiServerVerifier>>,
    /// Whether a trusted certificate may be for another name.
    pub(super) any_name: bool,
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) provider: Arc<CryptoProvider>,
}

/// Whether a certificate was refused only because it is a CA's. Then it is valid at this time.
fn is_of_ca(error: &rustls::Error) -> bool {
    let rustls::Error::InvalidCertificate(CertificateError::Other(why)) = error else {
        return false;
    };
    why.0.to_string() == "CaUsedAsEndEntity"
}

impl Given {
    /// The name is the last thing that is checked.
    fn verify(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified> {
        let Some(usual) = &self.usual else { return Ok(ServerCertVerified::assertion()) };
        let error = match usual.verify_server_cert(shown, others, name, ocsp, now) {
            Err(error) => error,
            verified => return verified,
        };
        if is_of_ca(&error) && self.certificates.iter().any(|given| given == shown) {
            rustls::client::verify_server_name(&ParsedCertificate::try_from(shown)?, name)?;
            return Ok(ServerCertVerified::assertion());
        }
        let Some(certificate) = Version1::read(shown) else { return Err(error) };
        let algorithms = self.provider.signature_verification_algorithms.all;
        certificate.verify(&self.certificates, algorithms, name, now)?;
        Ok(ServerCertVerified::assertion())
    }
}

impl ServerCertVerifier for Given {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified> {
        match self.verify(shown, others, name, ocsp, now) {
            Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if self.any_name => Ok(ServerCertVerified::assertion()),
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid> {
        let algorithms = &self.provider.signature_verification_algorithms;
        let Some(certificate) = Version1::read(cert) else {
            return verify_tls12_signature(message, cert, dss, algorithms);
        };
        let known = algorithms.mapping.iter().find(|(scheme, _)| *scheme == dss.scheme);
        let known = known.map_or(&[][..], |(_, algorithms)| algorithms);
        certificate.key.verify(known, None, message, dss.signature())?;
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid> {
        let algorithms = &self.provider.signature_verification_algorithms;
        match Version1::read(cert) {
            None => verify_tls13_signature(message, cert, dss, algorithms),
            Some(certificate) => {
                let key = SubjectPublicKeyInfoDer::from(certificate.key.whole);
                verify_tls13_signature_with_raw_key(message, &key, dss, algorithms)
            }
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::RootCertStore;
    use rustls::crypto::ring;
    use rustls::pki_types::pem::PemObject;

    use super::*;

    const OWN: &[u8] = include_bytes!("fixtures/own.pem");
    const CA: &[u8] = include_bytes!("fixtures/ca.pem");
    const VERSION_1: &[u8] = include_bytes!("fixtures/version1.pem");
    /// In 2030: the fixtures are valid for a hundred years.
    const NOW: u64 = 1_893_456_000;

    /// What comes of a server that shows one certificate where another was given.
    fn shown(shown: &[u8], given: &[u8], name: &'static str, now: u64) -> Result<()> {
        verified(&certificate(shown), given, name, now)
    }

    fn certificate(text: &[u8]) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(text).unwrap()
    }

    fn verified(
        shown: &CertificateDer<'_>,
        given: &[u8],
        name: &'static str,
        now: u64,
    ) -> Result<()> {
        let provider = Arc::new(ring::default_provider());
        let mut roots = RootCertStore::empty();
        roots.add(certificate(given)).unwrap();
        let usual = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone());
        let given = Given {
            usual: Some(usual.build().unwrap()),
            any_name: false,
            certificates: vec![certificate(given)],
            provider,
        };
        let (name, now) = (ServerName::try_from(name).unwrap(), Duration::from_secs(now));
        let now = UnixTime::since_unix_epoch(now);
        given.verify_server_cert(shown, &[], &name, &[], now).map(drop)
    }

    #[test]
    fn the_servers_own_certificate_and_one_without_extensions_are_taken() {
        assert_eq!(shown(OWN, OWN, "localhost", NOW), Ok(()));
        assert_eq!(shown(VERSION_1, CA, "localhost", NOW), Ok(()));
    }

    #[test]
    fn they_count_for_their_name_their_time_and_their_issuer_alone() {
        for (certificate, given, other) in [(OWN, OWN, CA), (VERSION_1, CA, OWN)] {
            assert!(shown(certificate, given, "elsewhere", NOW).is_err());
            assert!(shown(certificate, given, "localhost", 1_000_000_000).is_err());
            assert!(shown(certificate, given, "localhost", 9_000_000_000).is_err());
            assert!(shown(certificate, other, "localhost", NOW).is_err());
        }
        let mut forged = certificate(VERSION_1).to_vec();
        *forged.last_mut().unwrap() ^= 1;
        assert!(verified(&forged.into(), CA, "localhost", NOW).is_err());
    }
}
