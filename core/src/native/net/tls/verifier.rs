//! Connects our checks of a server's certificate to rustls, and verifies the handshake's signature
//! also for certificates of version 1.

use std::fmt::Debug;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, SignatureScheme};

use super::x509::{Algorithms, Certificate};

pub(super) type Result<T> = std::result::Result<T, rustls::Error>;

/// The certificates that a server has presented, with the name, time and algorithms to verify them
/// against.
pub(super) struct Presented<'a> {
    pub(super) leaf: &'a CertificateDer<'a>,
    pub(super) intermediates: &'a [CertificateDer<'a>],
    pub(super) name: &'a ServerName<'a>,
    pub(super) now: UnixTime,
    pub(super) algorithms: Algorithms<'a>,
}

/// Decides whether a server's certificate is trusted.
pub(super) trait Policy: Debug + Send + Sync {
    fn check(&self, presented: &Presented<'_>) -> Result<()>;
}

/// Trusts every certificate. The server still has to own its key.
#[derive(Debug)]
pub(super) struct Unchecked;

impl Policy for Unchecked {
    fn check(&self, _: &Presented<'_>) -> Result<()> {
        Ok(())
    }
}

#[derive(Debug)]
pub(super) struct Verifier<P>(pub(super) P, pub(super) WebPkiSupportedAlgorithms);

impl<P: Policy> ServerCertVerifier for Verifier<P> {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified> {
        self.0.check(&Presented { leaf, intermediates, name, now, algorithms: self.1.all })?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid> {
        let Some(certificate) = Certificate::read(cert).filter(Certificate::is_version_1) else {
            return verify_tls12_signature(message, cert, dss, &self.1);
        };
        let known = self.1.mapping.iter().find(|(scheme, _)| *scheme == dss.scheme);
        let known = known.map_or(&[][..], |(_, algorithms)| algorithms);
        match certificate.verifies(known, message, dss.signature()) {
            Some(true) => Ok(HandshakeSignatureValid::assertion()),
            _ => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid> {
        let Some(certificate) = Certificate::read(cert).filter(Certificate::is_version_1) else {
            return verify_tls13_signature(message, cert, dss, &self.1);
        };
        verify_tls13_signature_with_raw_key(
            message,
            &certificate.public_key()?.into(),
            dss,
            &self.1,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.1.supported_schemes()
    }
}

/// Why a certificate is not trusted, where rustls has no error for the reason.
#[derive(Debug)]
pub(super) struct Rejection {
    pub(super) why: String,
    pub(super) advice: &'static str,
}

impl std::fmt::Display for Rejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.why)
    }
}

impl std::error::Error for Rejection {}
