//! Makes the configuration of rustls from the TLS options.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};

use super::given::Given;
use crate::base::error::{Error, Result};
use crate::base::tls::{TlsOptions, TlsVersion};

/// How to open a TLS connection to one server. Nothing in it changes, so a forked child may use it,
/// too.
#[derive(Clone, Debug)]
pub(in crate::backend) struct Settings {
    pub(super) config: Arc<ClientConfig>,
    pub(super) name: ServerName<'static>,
    /// Whether the name was given, and does not follow from the host.
    has_given_name: bool,
    /// Whether we have a certificate to show.
    pub(super) identified: bool,
}

impl Settings {
    pub(in crate::backend) fn new(options: &TlsOptions, host: &str) -> Result<Self> {
        Self::checking(options, host, false)
    }

    /// As [`new`](Self::new), but a certificate that `tls_ca` has signed may be for any name.
    #[cfg(feature = "postgres")]
    pub(in crate::backend) fn for_any_name(options: &TlsOptions, host: &str) -> Result<Self> {
        Self::checking(options, host, true)
    }

    fn checking(options: &TlsOptions, host: &str, any_name: bool) -> Result<Self> {
        options.check()?;
        let name = server_name(options.server_name.as_deref().unwrap_or(host))?;
        let provider = Arc::new(ring::default_provider());
        let versions: &[_] = match options.min_version.unwrap_or_default() {
            TlsVersion::V1_2 => rustls::ALL_VERSIONS,
            TlsVersion::V1_3 => &[&rustls::version::TLS13],
        };
        let verifier: Arc<dyn ServerCertVerifier> =
            if options.danger_accept_invalid_certs == Some(true) {
                Arc::new(Given {
                    usual: None,
                    any_name,
                    certificates: Vec::new(),
                    provider: provider.clone(),
                })
            } else if let Some(ca) = &options.ca {
                let certificates = ca.certificates("tls_ca")?;
                let usual = Some(verifier(given_roots(&certificates)?, &provider)?);
                Arc::new(Given { usual, any_name, certificates, provider: provider.clone() })
            } else {
                verifier(system_roots()?, &provider)?
            };
        let config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .map_err(|error| unusable(&error))?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut config = match (&options.cert, &options.key) {
            (Some(cert), Some(key)) => config
                .with_client_auth_cert(cert.certificates("tls_cert")?, key.key("tls_key")?)
                .map_err(|error| {
                    Error::invalid(
                        format!("tls_cert and tls_key can't be used: {error}"),
                        "give a certificate and the key that belongs to it",
                    )
                })?,
            _ => config.with_no_client_auth(),
        };
        // Connections are kept, so little is lost; and a store of tickets would need a mutex,
        // which a fork could leave locked.
        config.resumption = Resumption::disabled();
        Ok(Self {
            config: Arc::new(config),
            name,
            has_given_name: options.server_name.is_some(),
            identified: options.cert.is_some(),
        })
    }

    /// The same settings for another server of the group.
    pub(in crate::backend) fn for_host(&self, host: &str) -> Result<Self> {
        let name = if self.has_given_name { self.name.clone() } else { server_name(host)? };
        Ok(Self { name, ..self.clone() })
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

fn verifier(
    roots: RootCertStore,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<WebPkiServerVerifier>> {
    WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone())
        .build()
        .map_err(|error| unusable(&error))
}

fn given_roots(certificates: &[CertificateDer<'static>]) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    // Bundles may have old certificates that can't be parsed any more.
    let (found, _) = roots.add_parsable_certificates(certificates.iter().cloned());
    if found > 0 {
        return Ok(roots);
    }
    Err(Error::invalid("tls_ca has no certificate that can be read", "give the CA's certificate"))
}

fn system_roots() -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    let system = rustls_native_certs::load_native_certs();
    roots.add_parsable_certificates(system.certs);
    if roots.is_empty() {
        let why = system.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
        return Err(Error::invalid(
            format!("this system has no CA certificates{why}"),
            "install them (Debian: ca-certificates), or give the server's CA as tls_ca",
        ));
    }
    Ok(roots)
}
