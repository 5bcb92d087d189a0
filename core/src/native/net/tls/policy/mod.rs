//! Verifies servers by a [`TlsPolicy`] and by OpenSSL's rules, which accept some certificates that
//! webpki refuses, and the reverse.

mod chain;
#[cfg(feature = "model")]
pub(crate) mod offline;
mod revocation;

use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::ring;
use rustls::{CertificateError, OtherError};

use self::chain::Authorities;
use super::names;
use super::rotating::Rotating;
use super::settings::{Settings, default_certificates, given_roots, versions};
use super::verifier::{self, Policy, Presented, Rejection, Unchecked, Verifier};
use super::x509::Certificate;
use crate::base::error::Result;
use crate::base::tls::policy::{ListFiles, TlsPolicy, Trust};
use crate::base::tls::{Pem, TlsVersion};

impl Settings {
    pub(crate) fn with_policy(policy: &TlsPolicy, host: &str) -> Result<Self> {
        let options = &policy.options;
        options.check()?;
        let algorithms = ring::default_provider().signature_verification_algorithms;
        let verifier: Arc<dyn ServerCertVerifier> = if policy.trust == Trust::Everybody {
            Arc::new(Verifier(Unchecked, algorithms))
        } else {
            let (lists, checks_name) = (policy.lists.clone(), policy.checks_name);
            let needs_root = policy.trust == Trust::Roots;
            let build = move |given: Vec<_>| {
                given_roots(&given)?;
                let certificates = given.iter().filter_map(Certificate::read).collect();
                let authorities = Authorities { certificates, needs_root };
                Ok(OpenSslRules { authorities, lists: lists.clone(), checks_name })
            };
            match &options.ca {
                Some(ca) => Arc::new(Verifier(Rotating::new(ca, build)?, algorithms)),
                None => Arc::new(Verifier(build(default_certificates()?)?, algorithms)),
            }
        };
        let versions = match policy.max_version {
            Some(TlsVersion::V1_2) => &[&rustls::version::TLS12],
            _ => versions(options),
        };
        let mut settings = Self::build(options, host, versions, verifier, Pem::key_in_pem_or_der)?;
        let config = Arc::make_mut(&mut settings.config);
        config.enable_sni = policy.sends_name;
        config.alpn_protocols.extend(policy.alpn.map(Vec::from));
        Ok(settings)
    }
}

#[derive(Debug)]
struct OpenSslRules {
    authorities: Authorities,
    lists: ListFiles,
    checks_name: bool,
}

impl Policy for OpenSslRules {
    fn check(&self, presented: &Presented<'_>) -> verifier::Result<()> {
        let leaf = Certificate::read(presented.leaf).ok_or(CertificateError::BadEncoding)?;
        let sent: Vec<_> = presented.intermediates.iter().filter_map(Certificate::read).collect();
        let chain = self.authorities.find_chain(&leaf, &sent, presented)?;
        self.lists.check(&chain, presented)?;
        if self.checks_name
            && !names::is_valid_for_host(&leaf, presented.name, chain::limits_names(&chain))
        {
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(())
    }
}

fn rejected(why: impl Into<String>, advice: &'static str) -> rustls::Error {
    CertificateError::Other(OtherError(Arc::new(Rejection { why: why.into(), advice }))).into()
}
