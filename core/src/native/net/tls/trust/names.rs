//! Decides which names a server's certificate has. webpki compares them with the host and with name
//! constraints, but by itself ignores the common name.

use std::net::IpAddr;

use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::ParsedCertificate;
use x509_cert::der::asn1::Ia5String;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::ext::pkix::name::GeneralName;

use super::stand_in;
use crate::native::net::tls::verifier::Result;
use crate::native::net::tls::x509::Certificate;

/// How the host is compared with a certificate. For a host's name, the common name counts if no
/// alternative name is a DNS name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::native::net::tls) enum NameCheck {
    Off,
    /// For an address, the common name counts if there is no alternative name at all.
    Usual,
    /// For an address, the common name counts if no alternative name is an address. Of several
    /// common names, only the first counts.
    #[cfg(feature = "postgres")]
    Libpq,
}

impl NameCheck {
    /// Checks that the certificate is for the host. Returns the host, unless the check is off.
    pub(super) fn verify(
        self,
        leaf: &Certificate,
        host: &ServerName<'_>,
    ) -> Result<Option<GeneralName>> {
        let mut names = leaf.alternative_names()?;
        let is_address = matches!(host, ServerName::IpAddress(_));
        let (hides_common_name, most_common_names) = match self {
            Self::Off => return Ok(None),
            Self::Usual if is_address => (!names.is_empty(), usize::MAX),
            Self::Usual => (has_dns_name(&names), usize::MAX),
            #[cfg(feature = "postgres")]
            Self::Libpq if is_address => {
                (names.iter().any(|name| matches!(name, GeneralName::IpAddress(_))), 1)
            }
            #[cfg(feature = "postgres")]
            Self::Libpq => (has_dns_name(&names), 1),
        };
        if !hides_common_name {
            let common_names = leaf.subject_texts(COMMON_NAME).take(most_common_names);
            names.extend(common_names.filter_map(|name| address_or_dns_name(&name)));
        }
        let names = names.into_iter().map(without_final_dot).collect();
        let stand_in = stand_in::with_names(leaf, names)?;
        verify_server_name(&ParsedCertificate::try_from(&stand_in)?, host)?;
        Ok(address_or_dns_name(host.to_str().trim_end_matches('.')))
    }
}

/// The names of a server that its CAs' constraints must allow. `host` is among them, as only a
/// common name may stand for it.
pub(super) fn constrained_names(
    leaf: &Certificate,
    host: Option<GeneralName>,
) -> Result<Vec<GeneralName>> {
    let mut names = leaf.alternative_names()?;
    if !has_dns_name(&names) {
        // OpenSSL takes such a common name for a DNS name, even if it is an address.
        let is_domain = |name: &String| {
            name.contains('.')
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._\0".contains(&byte))
        };
        let domains = leaf.subject_texts(COMMON_NAME).filter(is_domain);
        names.extend(domains.filter_map(|name| dns_name(&name)));
    }
    names.extend(host);
    Ok(names)
}

/// webpki skips a DNS name that ends with a dot, as those of Cloud SQL do. Name constraints still
/// see the dot, so that no CA may sign a name which OpenSSL would find outside its constraints.
fn without_final_dot(name: GeneralName) -> GeneralName {
    let GeneralName::DnsName(text) = &name else { return name };
    text.as_str().strip_suffix('.').and_then(dns_name).unwrap_or(name)
}

fn has_dns_name(names: &[GeneralName]) -> bool {
    names.iter().any(|name| matches!(name, GeneralName::DnsName(_)))
}

fn address_or_dns_name(text: &str) -> Option<GeneralName> {
    text.parse::<IpAddr>().map(GeneralName::from).ok().or_else(|| dns_name(text))
}

fn dns_name(text: &str) -> Option<GeneralName> {
    Ia5String::new(text).ok().map(GeneralName::DnsName)
}
