//! The client's certificate and key. Files are read for each handshake, as certificates rotate.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::CertifiedKey;

use super::x509::{Certificate, split_settings};
use crate::base::error::{Error, Result};
use crate::base::log::log;
use crate::base::tls::{Pem, PemSource};

/// Parses a private key. The second argument is the option's name, for errors.
pub(super) type ReadKey = fn(&Pem, &str) -> Result<PrivateKeyDer<'static>>;

/// Replaces the resolver of rustls, which also refuses certificates of version 1.
pub(super) struct Identity {
    cert: Pem,
    key: Pem,
    read_key: ReadKey,
    provider: Arc<CryptoProvider>,
    /// The last pair that could be used. A rotation replaces the two files one after the other.
    last: ArcSwap<CertifiedKey>,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}

impl Identity {
    pub(super) fn new(
        cert: Pem,
        key: Pem,
        read_key: ReadKey,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self> {
        let last = ArcSwap::from_pointee(load(&cert, read_key(&key, "tls_key")?, &provider)?);
        Ok(Self { cert, key, read_key, provider, last })
    }
}

fn load(
    cert: &Pem,
    key: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey> {
    let chain = cert.certificates("tls_cert")?;
    let chain: Vec<_> = chain.iter().map(|own| split_settings(own).0.into_owned()).collect();
    let refused = |why: &dyn fmt::Display, advice| {
        Error::invalid(format!("tls_cert and tls_key can't be used: {why}"), advice)
    };
    let key = provider.key_provider.load_private_key(key).map_err(|error| {
        refused(&error, "give a key of RSA (2048 to 4096 bits), P-256, P-384 or Ed25519")
    })?;
    let own = chain.first().and_then(Certificate::read).filter(Certificate::is_version_1);
    let certified = CertifiedKey::new(chain, key);
    let matched = match (own, certified.key.public_key()) {
        (Some(own), Some(key)) if own.public_key().is_ok_and(|own| own == *key) => Ok(()),
        (Some(_), _) => Err(rustls::InconsistentKeys::KeyMismatch.into()),
        (None, _) => certified.keys_match(),
    };
    matched
        .map_err(|error| refused(&error, "give a certificate and the key that belongs to it"))?;
    Ok(certified)
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        if [&self.cert, &self.key].iter().any(|pem| matches!(pem.0, PemSource::File(_))) {
            let key = (self.read_key)(&self.key, "tls_key");
            match key.and_then(|key| load(&self.cert, key, &self.provider)) {
                Ok(current) => self.last.store(Arc::new(current)),
                Err(error) => log!(warn, "the previous client certificate is used: {error}"),
            }
        }
        Some(self.last.load_full())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
