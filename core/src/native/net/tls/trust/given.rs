//! A certificate that the user or the system has given as trusted.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5280::{ANY_EXTENDED_KEY_USAGE, ID_KP_SERVER_AUTH};
use x509_cert::der::{self, Decode, Reader, SliceReader, Tag, TagMode, TagNumber, Tagged};

use crate::native::net::tls::x509::{Certificate, split_settings};

/// What the settings in a `TRUSTED CERTIFICATE` say about servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Marking {
    None,
    /// `openssl x509 -addtrust serverAuth`: it counts as a root.
    Trusted,
    /// `openssl x509 -addreject serverAuth`, or trust only for other purposes.
    Rejected,
}

#[derive(Clone, Debug)]
pub(in crate::native::net::tls) struct Given {
    pub(super) certificate: Arc<Certificate>,
    pub(super) marking: Marking,
}

impl Given {
    /// Reads certificates in DER, each of which OpenSSL's trust settings may follow. It skips
    /// malformed ones, as bundles may have old certificates that can't be parsed any more.
    pub(in crate::native::net::tls) fn read_all(all: &[CertificateDer<'_>]) -> Vec<Self> {
        all.iter().filter_map(|bytes| Self::read(bytes)).collect()
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (own, settings) = split_settings(bytes);
        let certificate = Arc::new(Certificate::read(&own)?);
        let marking = match settings {
            [] => Marking::None,
            settings => read_marking(settings).ok()?,
        };
        Some(Self { certificate, marking })
    }
}

/// Reads OpenSSL's `X509_CERT_AUX`. It begins with the trusted and the rejected purposes, which
/// are both optional.
fn read_marking(settings: &[u8]) -> der::Result<Marking> {
    let mut reader = SliceReader::new(AnyRef::from_der(settings)?.value())?;
    let has_trusted =
        !reader.is_finished() && reader.clone().decode::<AnyRef<'_>>()?.tag() == Tag::Sequence;
    let trusted = has_trusted.then(|| reader.decode()).transpose()?;
    let rejected = reader.context_specific(TagNumber(0), TagMode::Implicit)?;
    let has_servers = |purposes: Vec<ObjectIdentifier>| {
        purposes.contains(&ID_KP_SERVER_AUTH) || purposes.contains(&ANY_EXTENDED_KEY_USAGE)
    };
    Ok(match (trusted.map(has_servers), rejected.is_some_and(has_servers)) {
        (_, true) | (Some(false), _) => Marking::Rejected,
        (Some(true), false) => Marking::Trusted,
        (None, false) => Marking::None,
    })
}
