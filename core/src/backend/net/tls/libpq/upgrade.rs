//! Performs the TLS handshake on an open connection, and keeps what the login needs of it.

use std::io;
use std::sync::{Arc, OnceLock};

use ring::digest::{SHA256, SHA384, SHA512, digest};
use rustls::client::ResolvesClientCert;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use rustls::{AlertDescription, CertificateError, ClientConfig, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5912 as oid;
use x509_cert::der::{self, Reader, TagMode, TagNumber};
use x509_cert::spki::AlgorithmIdentifierOwned;

use super::{PROTOCOL, Rejection};
use crate::backend::net::Stream;
use crate::backend::net::tcp::ShownServer;
use crate::backend::net::tls::x509::Signed;
use crate::backend::net::tls::{Settings, handshake};
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::tls::handshake::{Cause, failed};

/// The SHA-1 signature of ECDSA, which the crate has no name for.
const ECDSA_WITH_SHA_1: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.4.1");

/// The certificates of a handshake.
pub(in crate::backend) struct Shown {
    theirs: Option<CertificateDer<'static>>,
    has_sent_ours: bool,
}

impl Shown {
    /// The hash that binds a login to the server's certificate (RFC 5929); `None` if its signature
    /// names no hash that we know.
    pub(in crate::backend) fn hash(&self) -> Option<Vec<u8>> {
        let certificate = self.theirs.as_ref()?;
        let algorithm = Signed::read(certificate).ok()?.algorithm;
        let is_pss = algorithm.oid == oid::ID_RSASSA_PSS;
        let hash = match if is_pss { pss_hash(&algorithm)? } else { algorithm.oid } {
            // SHA-256 stands in for MD5 and SHA-1.
            oid::MD_5_WITH_RSA_ENCRYPTION
            | oid::SHA_1_WITH_RSA_ENCRYPTION
            | ECDSA_WITH_SHA_1
            | oid::ID_SHA_1
            | oid::SHA_256_WITH_RSA_ENCRYPTION
            | oid::ECDSA_WITH_SHA_256
            | oid::ID_SHA_256 => &SHA256,
            oid::SHA_384_WITH_RSA_ENCRYPTION | oid::ECDSA_WITH_SHA_384 | oid::ID_SHA_384 => &SHA384,
            oid::SHA_512_WITH_RSA_ENCRYPTION | oid::ECDSA_WITH_SHA_512 | oid::ID_SHA_512 => &SHA512,
            _ => return None,
        };
        Some(digest(hash, certificate).as_ref().to_vec())
    }

    /// Whether the server has asked for a client certificate, and got one.
    pub(in crate::backend) fn has_sent_ours(&self) -> bool {
        self.has_sent_ours
    }
}

/// RSA-PSS names its hash in its first parameter, and SHA-1 by leaving that out (RFC 4055).
fn pss_hash(algorithm: &AlgorithmIdentifierOwned) -> Option<ObjectIdentifier> {
    let mut reader = der::SliceReader::new(algorithm.parameters.as_ref()?.value()).ok()?;
    let hash = reader.context_specific::<AlgorithmIdentifierOwned>(TagNumber(0), TagMode::Explicit);
    Some(hash.ok()?.map_or(oid::ID_SHA_1, |hash| hash.oid))
}

/// Notes whether the server of one handshake asks for the client's certificate.
#[derive(Debug)]
struct Observer {
    identity: Arc<dyn ResolvesClientCert>,
    /// Set at the server's request: whether we had a certificate that it can verify.
    has_sent: OnceLock<bool>,
}

impl ResolvesClientCert for Observer {
    fn resolve(&self, hints: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let identity = self.identity.resolve(hints, schemes);
        let can_sign = |own: &Arc<CertifiedKey>| own.key.choose_scheme(schemes).is_some();
        self.has_sent.get_or_init(|| identity.as_ref().is_some_and(can_sign));
        identity
    }

    fn has_certs(&self) -> bool {
        self.identity.has_certs()
    }
}

/// Performs the handshake. The caller limits the time.
pub(in crate::backend) async fn upgrade(
    server: ShownServer<'_>,
    settings: &Settings,
    socket: TcpStream,
) -> Result<(Stream, Shown)> {
    let mut config = ClientConfig::clone(&settings.config);
    let identity = config.client_auth_cert_resolver.clone();
    let observer = Arc::new(Observer { identity, has_sent: OnceLock::new() });
    config.client_auth_cert_resolver = observer.clone();
    let connected =
        TlsConnector::from(Arc::new(config)).connect(settings.name.clone(), socket).await;
    let has_sent = observer.has_sent.get().copied();
    let opened =
        connected.map_err(|error| explain(server, settings, &error, has_sent.is_some()))?;
    let session = opened.get_ref().1;
    // Without the protocol's name, another service with the same certificate could pass.
    if is_direct(settings) && session.alpn_protocol() != Some(PROTOCOL) {
        return Err(not_direct(server));
    }
    let theirs = session.peer_certificates().and_then(<[_]>::first).cloned();
    Ok((Stream::new(opened), Shown { theirs, has_sent_ours: has_sent == Some(true) }))
}

fn is_direct(settings: &Settings) -> bool {
    !settings.config.alpn_protocols.is_empty()
}

fn not_direct(server: ShownServer<'_>) -> Error {
    Error::new(
        ErrorKind::Unavailable,
        format!("{server} did not accept TLS with sslnegotiation=direct"),
        "write sslnegotiation=postgres, as direct needs PostgreSQL 17",
    )
}

/// The error of a handshake; `was_asked` if the server had asked for a client certificate by then.
fn explain(
    server: ShownServer<'_>,
    settings: &Settings,
    error: &io::Error,
    was_asked: bool,
) -> Error {
    match handshake::cause(error) {
        None | Some(rustls::Error::InvalidMessage(_)) if is_direct(settings) => not_direct(server),
        Some(rustls::Error::AlertReceived(AlertDescription::HandshakeFailure)) if !was_asked => {
            Error::new(
                ErrorKind::Unavailable,
                format!(
                    "{server} and this client have no TLS curve, cipher or signature in common"
                ),
                "let the server offer X25519, P-256 or P-384 (ssl_groups, ssl_ecdh_curve) and \
                 AES-GCM: fencelock lacks P-521, also for keys",
            )
        }
        Some(rustls::Error::InvalidCertificate(CertificateError::Other(other))) => {
            match other.0.downcast_ref() {
                Some(Rejection { why, advice }) => {
                    failed(server, Cause::BadCertificate(why), false).advise(advice)
                }
                None => handshake::failed(server, settings, error),
            }
        }
        _ => handshake::failed(server, settings, error),
    }
}
