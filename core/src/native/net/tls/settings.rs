//! Makes the configuration of rustls from the TLS options.

use std::fmt;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, SupportedProtocolVersion};

use super::identity::{Identity, ReadKey};
use super::rotating::Rotating;
use super::trust::{Given, NameCheck, Trusted};
use super::verifier::{Unchecked, Verifier};
use crate::base::error::{Error, Result};
use crate::base::tls::policy::{TlsPolicy, Trust};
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
        Self::build(&TlsPolicy::of(options.clone()), host, NameCheck::Usual, Pem::key)
    }

    /// The settings for PostgreSQL, which reads names and keys as libpq does.
    #[cfg(feature = "postgres")]
    pub(crate) fn with_policy(policy: &TlsPolicy, host: &str) -> Result<Self> {
        Self::build(policy, host, NameCheck::Libpq, Pem::key_in_pem_or_der)
    }

    /// `name_check` applies if the policy checks the name. `read_key` parses the client's key.
    fn build(
        policy: &TlsPolicy,
        host: &str,
        name_check: NameCheck,
        read_key: ReadKey,
    ) -> Result<Self> {
        let options = &policy.options;
        options.check()?;
        let verifier = verifier(policy, name_check)?;
        let name = server_name(options.server_name.as_deref().unwrap_or(host))?;
        let provider = crypto_provider();
        let config = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(versions(policy))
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
        config.enable_sni = policy.sends_name;
        config.alpn_protocols.extend(policy.alpn.map(Vec::from));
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

/// Returns the provider that the program has installed in rustls, or else that of our features.
/// It installs none, so the program can still install its own later.
pub(super) fn crypto_provider() -> Arc<CryptoProvider> {
    CryptoProvider::get_default().cloned().unwrap_or_else(|| Arc::new(built_in_provider()))
}

fn built_in_provider() -> CryptoProvider {
    cfg_select! {
        feature = "ring" => {
            #[expect(deprecated, reason = "ring lacks post-quantum algorithms, but is small")]
            rustls::crypto::ring::default_provider()
        }
        feature = "aws-lc-rs" => rustls::crypto::aws_lc_rs::default_provider(),
        _ => compile_error!(
            "the features `tls`, `postgres` and `kubernetes` of fencelock need cryptography: add \
             its feature `aws-lc-rs`, or `ring` if the program's own rustls uses ring"
        ),
    }
}

fn verifier(policy: &TlsPolicy, name_check: NameCheck) -> Result<Arc<dyn ServerCertVerifier>> {
    let algorithms = crypto_provider().signature_verification_algorithms;
    if policy.trust == Trust::Everybody {
        return Ok(Arc::new(Verifier(Unchecked, algorithms)));
    }
    let options = &policy.options;
    let defaults = match options.ca {
        None => default_certificates()?,
        // `tls_ca` is enough on a system without CAs.
        Some(_) if options.keeps_system_cas => default_certificates().unwrap_or_default(),
        Some(_) => Vec::new(),
    };
    let without_ca = Trusted {
        given: Given::read_all(&defaults),
        needs_root: matches!(policy.trust, Trust::Roots),
        lists: policy.lists.clone(),
        name_check: if policy.checks_name { name_check } else { NameCheck::Off },
    };
    let Some(ca) = &options.ca else { return Ok(Arc::new(Verifier(without_ca, algorithms))) };
    let with_ca = move |certificates: Vec<_>| {
        let own = Given::read_all(&certificates);
        if own.is_empty() {
            let what = "tls_ca has no certificate that can be read";
            return Err(Error::invalid(what, "give the CA's certificate"));
        }
        let mut trusted = without_ca.clone();
        trusted.given.splice(..0, own);
        Ok(trusted)
    };
    Ok(Arc::new(Verifier(Rotating::new(ca, with_ca)?, algorithms)))
}

fn versions(policy: &TlsPolicy) -> &'static [&'static SupportedProtocolVersion] {
    static ONLY_1_2: [&SupportedProtocolVersion; 1] = [&rustls::version::TLS12];
    static ONLY_1_3: [&SupportedProtocolVersion; 1] = [&rustls::version::TLS13];
    match (policy.options.min_version, policy.max_version) {
        (_, Some(TlsVersion::V1_2)) => &ONLY_1_2,
        (Some(TlsVersion::V1_3), _) => &ONLY_1_3,
        _ => rustls::ALL_VERSIONS,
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

/// Returns the CAs that are trusted without `tls_ca`: the system's and the runtime's.
fn default_certificates() -> Result<Vec<CertificateDer<'static>>> {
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
        let why = system.errors.first().map_or_default(|error| format!(" ({error})"));
        return Err(Error::invalid(
            format!("this system has no CA certificates{why}"),
            "install them (Debian: ca-certificates), or give the server's CA as tls_ca",
        ));
    }
    Ok(certificates)
}
