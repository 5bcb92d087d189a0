//! Begins TLS on a connection that has agreed on it in plain text, as PostgreSQL's do.

use ring::digest::{SHA256, SHA384, SHA512, digest};
use rustls::pki_types::CertificateDer;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{Settings, handshake, version1};
use crate::backend::net::Stream;
use crate::backend::net::tcp::ShownServer;
use crate::base::error::Result;

/// The certificate that a server has shown.
pub(in crate::backend) struct Shown(Option<CertificateDer<'static>>);

impl Shown {
    /// The hash that binds a login to it (RFC 5929); `None` if its signature names no hash that we
    /// know.
    pub(in crate::backend) fn hash(&self) -> Option<Vec<u8>> {
        const RSA: &[u8] = &[6, 9, 42, 134, 72, 134, 247, 13, 1, 1];
        const ECDSA: &[u8] = &[6, 8, 42, 134, 72, 206, 61, 4, 3];
        let certificate = self.0.as_ref()?;
        let signed_by = version1::signature_algorithm(certificate)?;
        let last_arc = |family| signed_by.strip_prefix(family).and_then(<[u8]>::first);
        let hash = match (last_arc(RSA), last_arc(ECDSA)) {
            // SHA-256 stands in for MD5 and SHA-1.
            (Some(4 | 5 | 11), _) | (_, Some(2)) => &SHA256,
            (Some(12), _) | (_, Some(3)) => &SHA384,
            (Some(13), _) | (_, Some(4)) => &SHA512,
            _ => return None,
        };
        Some(digest(hash, certificate).as_ref().to_vec())
    }
}

/// Shakes hands. The caller limits the time.
pub(in crate::backend) async fn upgrade(
    server: ShownServer<'_>,
    settings: &Settings,
    socket: TcpStream,
) -> Result<(Stream, Shown)> {
    let shaking =
        TlsConnector::from(settings.config.clone()).connect(settings.name.clone(), socket);
    let opened = shaking.await.map_err(|error| handshake::failed(server, settings, &error))?;
    let shown = opened.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned();
    Ok((Stream::new(opened), Shown(shown)))
}
