//! Connects our checks of a server's certificate to rustls, and verifies the handshake's signature
//! also for certificates that webpki can't read, such as those of version 1.

use std::fmt::Debug;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, OtherError, SignatureScheme};

use super::trust::with_key_of;
use super::x509::Algorithms;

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
        verify_tls12_signature(message, &with_key_of(cert), dss, &self.1)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid> {
        verify_tls13_signature(message, &with_key_of(cert), dss, &self.1)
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

pub(super) fn rejected(why: impl Into<String>, advice: &'static str) -> rustls::Error {
    CertificateError::Other(OtherError(Arc::new(Rejection { why: why.into(), advice }))).into()
}

impl std::fmt::Display for Rejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.why)
    }
}

impl std::error::Error for Rejection {}
