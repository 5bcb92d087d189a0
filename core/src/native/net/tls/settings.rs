//! Makes the configuration of rustls from the TLS options.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};

use super::given::GivenRoots;
use super::identity::{Identity, ReadKey};
use super::rotating::Rotating;
use super::verifier::{Unchecked, Verifier};
use crate::base::error::{Error, Result};
use crate::base::tls::{Pem, TlsOptions, TlsVersion};
use crate::native::net::runtime_cas::runtime_cas;

/// How to open a TLS connection to one server. It has no mutex, so a forked child may use it, too.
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
        let checks_name = options.checks_name();
        let verifier: Arc<dyn ServerCertVerifier> =
            if options.danger_accept_invalid_certs == Some(true) {
                Arc::new(Verifier(Unchecked, algorithms))
            } else if let Some(ca) = &options.ca {
                let build = move |certificates: Vec<_>| {
                    Ok(GivenRoots { roots: given_roots(&certificates)?, certificates, checks_name })
                };
                Arc::new(Verifier(Rotating::new(ca, build)?, algorithms))
            } else if !runtime_cas().is_empty() || !checks_name {
                // Node verifies by OpenSSL, so its list may also have a server's own certificate.
                // And rustls's verifier always checks the name.
                let certificates = default_certificates()?;
                let roots = given_roots(&certificates)?;
                Arc::new(Verifier(GivenRoots { roots, certificates, checks_name }, algorithms))
            } else {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(default_certificates()?);
                let builder =
                    WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone());
                builder.build().map_err(|error| unusable(&error))?
            };
        Self::build(options, host, versions(options), verifier, Pem::key)
    }

    /// Builds the settings around a verifier. `read_key` parses `options.key`.
    pub(super) fn build(
        options: &TlsOptions,
        host: &str,
        versions: &[&'static SupportedProtocolVersion],
        verifier: Arc<dyn ServerCertVerifier>,
        read_key: ReadKey,
    ) -> Result<Self> {
        let name = server_name(options.server_name.as_deref().unwrap_or(host))?;
        let provider = Arc::new(ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(versions)
            .map_err(|error| unusable(&error))?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut config = match (options.cert.clone(), options.key.clone()) {
            (Some(cert), Some(key)) => {
                let identity = Identity::new(cert, key, read_key, provider)?;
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

/// Returns the CAs that are trusted without `tls_ca`: the system's and the runtime's.
pub(super) fn default_certificates() -> Result<Vec<CertificateDer<'static>>> {
    let system = rustls_native_certs::load_native_certs();
    let mut certificates = system.certs;
    for text in runtime_cas().iter() {
        // Like Node, use the certificates of a text up to the first broken one.
        let parsed = CertificateDer::pem_slice_iter(text.as_bytes());
        certificates.extend(parsed.map_while(std::result::Result::ok));
    }
    certificates.sort_unstable_by(|one, other| one[..].cmp(&other[..]));
    certificates.dedup();
    if certificates.is_empty() {
        let why = system.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
        return Err(Error::invalid(
            format!("this system has no CA certificates{why}"),
            "install them (Debian: ca-certificates), or give the server's CA as tls_ca",
        ));
    }
    Ok(certificates)
}
