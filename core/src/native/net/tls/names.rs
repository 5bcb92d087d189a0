//! Matches a host against a certificate's names where webpki's rules are too strict.

#[cfg(feature = "postgres")]
use std::net::IpAddr;

use rustls::pki_types::ServerName;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use super::x509::Certificate;

/// Whether a certificate names a host by its common name. As in OpenSSL, that counts only if no
/// alternative name is a DNS name. For an IP address, there must be no alternative name at all.
pub(super) fn has_common_name_of(leaf: &Certificate, host: &ServerName<'_>) -> bool {
    let Ok(names) = leaf.fields.get_extension::<SubjectAltName>() else { return false };
    let names = names.map(|(_, names)| names.0).unwrap_or_default();
    let ServerName::DnsName(host) = host else {
        let is_address = |name: &[u8]| name.eq_ignore_ascii_case(host.to_str().as_bytes());
        return names.is_empty() && leaf.common_names().last().is_some_and(is_address);
    };
    !names.iter().any(|name| matches!(name, GeneralName::DnsName(_)))
        && leaf.common_names().last().is_some_and(|name| matches(name, host.as_ref()))
}

/// Whether a certificate is for a host, by libpq's rules. The common name counts only if no
/// alternative name is of the host's kind, and not if a CA limits names (`is_limited`): webpki does
/// not check it then.
#[cfg(feature = "postgres")]
pub(super) fn is_valid_for_host(
    leaf: &Certificate,
    host: &ServerName<'_>,
    is_limited: bool,
) -> bool {
    let host = host.to_str();
    let address = host.parse().ok().map(|address| match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    });
    let Ok(names) = leaf.fields.get_extension::<SubjectAltName>() else { return false };
    let mut has_same_kind = false;
    for name in names.map(|(_, names)| names.0).unwrap_or_default() {
        let (fits, is_same_kind) = match name {
            GeneralName::DnsName(name) => (matches(name.as_bytes(), &host), address.is_none()),
            GeneralName::IpAddress(own) => {
                (address.as_deref() == Some(own.as_bytes()), address.is_some())
            }
            _ => continue,
        };
        if fits {
            return true;
        }
        has_same_kind |= is_same_kind;
    }
    let common = leaf.common_names().next();
    !has_same_kind && !is_limited && common.is_some_and(|name| matches(name, &host))
}

/// Whether a certificate's name matches a host. A leading `*.` stands for exactly one label.
fn matches(pattern: &[u8], host: &str) -> bool {
    match (pattern.strip_prefix(b"*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => {
            !domain.is_empty() && domain.eq_ignore_ascii_case(rest.as_bytes())
        }
        _ => pattern.eq_ignore_ascii_case(host.as_bytes()),
    }
}
