//! Checks what OpenSSL demands of a chain's extensions, and webpki does not look at.

use x509_cert::der::Decode;
use x509_cert::der::asn1::BitStringRef;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5280 as oid;
use x509_cert::ext::pkix::{
    AuthorityKeyIdentifier, CrlDistributionPoints, KeyUsage, SubjectKeyIdentifier,
};

use crate::native::net::tls::verifier::{Result, rejected};
use crate::native::net::tls::x509::Certificate;

/// `nsCertType`, which Redis's script for certificates sets.
const NETSCAPE_TYPE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113730.1.1");
/// The bit of `nsCertType` that stands for servers.
const NETSCAPE_SERVER: usize = 1;

/// The extensions that may be critical. OpenSSL does not enforce policies by default.
const KNOWN: [ObjectIdentifier; 11] = [
    oid::ID_CE_BASIC_CONSTRAINTS,
    oid::ID_CE_KEY_USAGE,
    oid::ID_CE_EXT_KEY_USAGE,
    oid::ID_CE_SUBJECT_ALT_NAME,
    oid::ID_CE_NAME_CONSTRAINTS,
    oid::ID_CE_CRL_DISTRIBUTION_POINTS,
    oid::ID_CE_CERTIFICATE_POLICIES,
    oid::ID_CE_POLICY_CONSTRAINTS,
    oid::ID_CE_POLICY_MAPPINGS,
    oid::ID_CE_INHIBIT_ANY_POLICY,
    NETSCAPE_TYPE,
];

/// The extensions that OpenSSL enforces even if they are not critical, and fencelock can't: blocks
/// of addresses and AS numbers (RFC 3779), and the mark of a proxy certificate (RFC 3820).
const UNSUPPORTED: [ObjectIdentifier; 3] = [
    ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.1.7"),
    ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.1.8"),
    ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.1.14"),
];

pub(super) fn check(chain: &[&Certificate]) -> Result<()> {
    for (depth, certificate) in chain.iter().enumerate() {
        // OpenSSL refuses a certificate in which one of these is malformed.
        certificate.extension::<AuthorityKeyIdentifier>()?;
        certificate.extension::<SubjectKeyIdentifier>()?;
        certificate.extension::<CrlDistributionPoints>()?;
        let unknown = certificate.extensions().find(|found| {
            UNSUPPORTED.contains(&found.extn_id)
                || found.critical && !KNOWN.contains(&found.extn_id)
        });
        if let Some(unknown) = unknown {
            let name = certificate.name();
            return Err(rejected(
                format!(
                    "{name:?} has the extension {}, which fencelock can't check",
                    unknown.extn_id
                ),
                "issue that certificate without this extension",
            ));
        }
        if depth == 0 && !is_for_servers(certificate)? {
            return Err(not_for_servers());
        }
    }
    Ok(())
}

pub(super) fn not_for_servers() -> rustls::Error {
    rejected(
        "it or one of its CAs is not meant for servers",
        "allow serverAuth in extendedKeyUsage, digitalSignature in the server's keyUsage, and \
         server in its nsCertType, or leave these extensions out",
    )
}

fn is_for_servers(leaf: &Certificate) -> Result<bool> {
    let is_for_tls = |usage: KeyUsage| {
        usage.digital_signature() || usage.key_encipherment() || usage.key_agreement()
    };
    let mut types = leaf.extensions().filter(|found| found.extn_id == NETSCAPE_TYPE);
    Ok(leaf.extension()?.is_none_or(is_for_tls)
        && types.all(|found| {
            BitStringRef::from_der(found.extn_value.as_bytes())
                .is_ok_and(|types| types.bits().nth(NETSCAPE_SERVER) == Some(true))
        }))
}
