//! Makes the configuration of rustls from the TLS options.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{ResolvesClientCert, Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, SignatureScheme, SupportedProtocolVersion};

use super::given::GivenRoots;
use super::verifier::{Unchecked, Verifier};
use super::x509::Certificate;
use crate::base::error::{Error, Result};
use crate::base::tls::{TlsOptions, TlsVersion};

/// How to open a TLS connection to one server. Nothing in it changes, so a forked child may use it,
/// too.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(super) config: Arc<ClientConfig>,
    pub(super) name: ServerName<'static>,
    /// Whether `name` comes from `tls_server_name`, and not from the host.
    has_given_name: bool,
    /// Whether we have a client certificate to present.
    pub(super) has_client_cert: bool,
}

impl Settings {
    pub(crate) fn new(options: &TlsOptions, host: &str) -> Result<Self> {
        options.check()?;
        let provider = Arc::new(ring::default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let verifier: Arc<dyn ServerCertVerifier> =
            if options.danger_accept_invalid_certs == Some(true) {
                Arc::new(Verifier(Unchecked, algorithms))
            } else if let Some(ca) = &options.ca {
                let certificates = ca.certificates("tls_ca")?;
                let roots = given_roots(&certificates)?;
                Arc::new(Verifier(GivenRoots { roots, certificates }, algorithms))
            } else {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(system_certificates()?);
                let builder =
                    WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone());
                builder.build().map_err(|error| unusable(&error))?
            };
        let key = options.key.as_ref().map(|key| key.key("tls_key")).transpose()?;
        Self::build(options, host, versions(options), verifier, key)
    }

    /// Builds the settings around a verifier. `key` is the content of `options.key`.
    pub(super) fn build(
        options: &TlsOptions,
        host: &str,
        versions: &[&'static SupportedProtocolVersion],
        verifier: Arc<dyn ServerCertVerifier>,
        key: Option<PrivateKeyDer<'static>>,
    ) -> Result<Self> {
        let name = server_name(options.server_name.as_deref().unwrap_or(host))?;
        let provider = Arc::new(ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(versions)
            .map_err(|error| unusable(&error))?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut config = match (&options.cert, key) {
            (Some(cert), Some(key)) => {
                let identity = Identity::new(cert.certificates("tls_cert")?, key, &provider)?;
                config.with_client_cert_resolver(Arc::new(identity))
            }
            _ => config.with_no_client_auth(),
        };
        // Connections are long-lived, so resumption would gain little. A ticket store would also
        // need a mutex, which a fork could leave locked.
        config.resumption = Resumption::disabled();
        Ok(Self {
            config: Arc::new(config),
            name,
            has_given_name: options.server_name.is_some(),
            has_client_cert: options.cert.is_some(),
        })
    }

    /// The same settings for another server of the group.
    pub(crate) fn for_host(&self, host: &str) -> Result<Self> {
        let name = if self.has_given_name { self.name.clone() } else { server_name(host)? };
        Ok(Self { name, ..self.clone() })
    }
}

/// The client's certificate and key. The resolver of rustls refuses certificates of version 1.
#[derive(Debug)]
struct Identity(Arc<CertifiedKey>);

impl Identity {
    fn new(
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        provider: &CryptoProvider,
    ) -> Result<Self> {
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
        matched.map_err(|error| {
            refused(&error, "give a certificate and the key that belongs to it")
        })?;
        Ok(Self(Arc::new(certified)))
    }
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

pub(super) fn versions(options: &TlsOptions) -> &'static [&'static SupportedProtocolVersion] {
    static ONLY_1_3: [&SupportedProtocolVersion; 1] = [&rustls::version::TLS13];
    match options.min_version.unwrap_or_default() {
        TlsVersion::V1_2 => rustls::ALL_VERSIONS,
        TlsVersion::V1_3 => &ONLY_1_3,
    }
}

fn server_name(name: &str) -> Result<ServerName<'static>> {
    ServerName::try_from(name.to_owned()).map_err(|_| {
        Error::invalid(
            format!("{name:?} can't be a name in a certificate"),
            "give a host name or an IP address, in the URL or as tls_server_name",
        )
    })
}

fn unusable(error: &dyn fmt::Display) -> Error {
    Error::invalid(
        format!("the TLS options can't be used: {error}"),
        "check tls_ca and tls_min_version",
    )
}

pub(super) fn given_roots(certificates: &[CertificateDer<'static>]) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    // Bundles may have old certificates that can't be parsed any more.
    let (found, _) = roots.add_parsable_certificates(certificates.iter().cloned());
    if found > 0 {
        return Ok(roots);
    }
    Err(Error::invalid("tls_ca has no certificate that can be read", "give the CA's certificate"))
}

pub(super) fn system_certificates() -> Result<Vec<CertificateDer<'static>>> {
    let system = rustls_native_certs::load_native_certs();
    if system.certs.is_empty() {
        let why = system.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
        return Err(Error::invalid(
            format!("this system has no CA certificates{why}"),
            "install them (Debian: ca-certificates), or give the server's CA as tls_ca",
        ));
    }
    Ok(system.certs)
}
