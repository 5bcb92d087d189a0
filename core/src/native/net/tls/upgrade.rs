//! Performs the TLS handshake on an open connection, and reports the details that a login needs.

use std::io;
use std::sync::{Arc, OnceLock};

use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;
use rustls::{AlertDescription, ClientConfig, SignatureScheme};
use tokio_rustls::TlsConnector;

use super::{Settings, handshake};
use crate::base::error::{Error, ErrorKind};
use crate::native::net::Stream;
use crate::native::net::tcp::ServerLabel;
use crate::protocol::{Failure, Handshake};

/// Notes whether the server of one handshake asks for the client's certificate.
#[derive(Debug)]
struct ClientCertObserver {
    identity: Arc<dyn ResolvesClientCert>,
    /// Set at the server's request: whether we had a certificate that it can verify.
    has_sent: OnceLock<bool>,
}

impl ResolvesClientCert for ClientCertObserver {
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
pub(crate) async fn upgrade(
    server: ServerLabel<'_>,
    settings: &Settings,
    mut stream: Stream,
) -> Result<(Stream, Handshake), Failure> {
    let mut config = ClientConfig::clone(&settings.config);
    let identity = config.client_auth_cert_resolver.clone();
    let observer = Arc::new(ClientCertObserver { identity, has_sent: OnceLock::new() });
    config.client_auth_cert_resolver = observer.clone();
    let connected =
        TlsConnector::from(Arc::new(config)).connect(settings.name.clone(), stream.bytes).await;
    let has_sent = observer.has_sent.get().copied();
    let opened = connected
        .map_err(|error| classify_failure(server, settings, &error, has_sent.is_some()))?;
    let session = opened.get_ref().1;
    let handshake = Handshake {
        certificate: session.peer_certificates().and_then(<[_]>::first).map(|der| der.to_vec()),
        has_sent_certificate: Some(has_sent == Some(true)),
        alpn: session.alpn_protocol().map(<[u8]>::to_vec),
    };
    stream.bytes = Box::new(opened);
    Ok((stream, handshake))
}

/// The error of a handshake; `was_asked` if the server had asked for a client certificate by then.
fn classify_failure(
    server: ServerLabel<'_>,
    settings: &Settings,
    error: &io::Error,
    was_asked: bool,
) -> Failure {
    Failure::Tls(match handshake::cause(error) {
        None => return Failure::Broken(error.to_string()),
        Some(rustls::Error::InvalidMessage(_)) => {
            return Failure::Broken("its answer is not TLS".to_owned());
        }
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
        _ => handshake::failed(server, settings, error),
    })
}
