//! Finds a chain from a server's certificate to a trusted CA, by OpenSSL's rules. webpki checks each
//! chain as well, unless the server's certificate is of a kind that it refuses outright.

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error, RootCertStore};
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc5280 as oid;
use x509_cert::der::oid::{AssociatedOid, ObjectIdentifier};
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage};

use super::rejected;
use crate::native::net::tls::verifier::{Presented, Result};
use crate::native::net::tls::x509::Certificate;

/// The most certificates in a chain, and the most signatures that one search verifies. A server
/// could otherwise keep the engine busy.
const MAX_LENGTH: usize = 8;
const MAX_SIGNATURES: u32 = 100;

/// The extensions that may be critical. OpenSSL does not enforce policies by default.
const KNOWN_EXTENSIONS: [ObjectIdentifier; 10] = [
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
];

const REISSUE_ADVICE: &str = "give the server a certificate for servers that a CA has signed";

/// The trusted certificates.
#[derive(Debug)]
pub(super) struct Authorities {
    pub(super) certificates: Vec<Certificate>,
    /// Whether a chain must end in a certificate that is its own issuer.
    pub(super) needs_root: bool,
}

impl Authorities {
    /// A valid chain, from `leaf` to a trusted certificate.
    pub(super) fn find_chain<'a>(
        &'a self,
        leaf: &'a Certificate,
        sent: &'a [Certificate],
        presented: &Presented<'_>,
    ) -> Result<Vec<&'a Certificate>> {
        let mut search =
            Search { authorities: self, sent, presented, chain: vec![leaf], signatures: 0 };
        search.complete().map(|()| search.chain)
    }
}

/// A depth-first search, as a CA may have several certificates of which only one is valid.
struct Search<'a, 'b> {
    authorities: &'a Authorities,
    sent: &'a [Certificate],
    presented: &'b Presented<'b>,
    /// Never empty. Each certificate is signed by the next.
    chain: Vec<&'a Certificate>,
    signatures: u32,
}

impl Search<'_, '_> {
    fn complete(&mut self) -> Result<()> {
        let (last, trusted) = (self.chain[self.chain.len() - 1], &self.authorities.certificates);
        let mut failure = Error::from(CertificateError::UnknownIssuer);
        if trusted.iter().any(|own| own.der == last.der) {
            if is_self_issued(last) || !self.authorities.needs_root && self.chain.len() > 1 {
                return check(&self.chain, self.authorities.needs_root, self.presented);
            }
            failure = rejected(
                "its chain does not end in a trusted root CA",
                "add the root CA, which has signed itself, to sslrootcert",
            );
        }
        for issuer in trusted.iter().chain(self.sent) {
            let is_candidate = issuer.fields.subject() == last.fields.issuer()
                && self.chain.iter().all(|known| known.der != issuer.der);
            if !is_candidate || self.chain.len() == MAX_LENGTH || self.signatures == MAX_SIGNATURES
            {
                continue;
            }
            self.signatures += 1;
            let error = match issuer.has_signed(&last.signed, self.presented.algorithms) {
                Some(true) => {
                    self.chain.push(issuer);
                    let Err(error) = self.complete() else { return Ok(()) };
                    self.chain.pop();
                    error
                }
                Some(false) => continue,
                None => rejected(
                    "a signature in its chain has an algorithm that fencelock lacks",
                    "sign with SHA-256 or stronger, by RSA, P-256, P-384 or Ed25519; RSA-PSS \
                     needs a salt as long as its hash",
                ),
            };
            if failure == CertificateError::UnknownIssuer.into() {
                failure = error;
            }
        }
        Err(failure)
    }
}

pub(super) fn is_self_issued(certificate: &Certificate) -> bool {
    certificate.fields.subject() == certificate.fields.issuer()
}

/// Whether a CA of the chain has name constraints.
pub(super) fn limits_names(chain: &[&Certificate]) -> bool {
    chain[1..].iter().any(|ca| has_extension(ca, oid::ID_CE_NAME_CONSTRAINTS))
}

fn has_extension(certificate: &Certificate, id: ObjectIdentifier) -> bool {
    certificate.fields.extensions().into_iter().flatten().any(|found| found.extn_id == id)
}

/// Reads an extension. A malformed or repeated extension is an error.
pub(super) fn extension<'a, T: Decode<'a> + AssociatedOid>(
    certificate: &'a Certificate,
) -> Result<Option<T>> {
    let found = certificate.fields.get_extension().map_err(|_| CertificateError::BadEncoding)?;
    Ok(found.map(|(_, value)| value))
}

/// Checks everything except the signatures of a chain that ends in a trusted certificate.
fn check(chain: &[&Certificate], needs_root: bool, presented: &Presented<'_>) -> Result<()> {
    for (depth, certificate) in chain.iter().enumerate() {
        certificate.check_time(presented.now)?;
        let mut extensions = certificate.fields.extensions().into_iter().flatten();
        if extensions.any(|found| found.critical && !KNOWN_EXTENSIONS.contains(&found.extn_id)) {
            return Err(rejected("its chain has an unknown critical extension", REISSUE_ADVICE));
        }
        let purposes = extension::<ExtendedKeyUsage>(certificate)?;
        let is_for_tls = |usage: KeyUsage| {
            usage.digital_signature() || usage.key_encipherment() || usage.key_agreement()
        };
        if purposes.is_some_and(|purposes| !purposes.0.contains(&oid::ID_KP_SERVER_AUTH))
            || depth == 0 && !extension(certificate)?.is_none_or(is_for_tls)
        {
            return Err(rejected("it or one of its CAs is not meant for servers", REISSUE_ADVICE));
        }
        if depth > 0 && !may_issue(chain, depth)? {
            return Err(rejected("a certificate in its chain may not sign others", REISSUE_ADVICE));
        }
    }
    let [leaf, intermediates @ .., anchor] = chain else { return Ok(()) };
    // OpenSSL treats such a certificate as self-signed, and looks for no issuer.
    let key_kind = |own: &Certificate| own.fields.subject_public_key_info().algorithm.oid;
    if needs_root
        && is_self_issued(leaf)
        && key_kind(leaf) == key_kind(chain[1])
        && !has_extension(leaf, oid::ID_CE_AUTHORITY_KEY_IDENTIFIER)
    {
        let advice = "give the CA and the server different subjects";
        return Err(rejected("it has the same subject as its CA", advice));
    }
    let is_ca = extension::<BasicConstraints>(leaf)?.is_some_and(|basic| basic.ca);
    let is_unusual = leaf.is_version_1() || is_ca;
    // Only webpki checks name constraints, and only against alternative names.
    if limits_names(chain) && (is_unusual || !has_extension(leaf, oid::ID_CE_SUBJECT_ALT_NAME)) {
        return Err(rejected(
            "its CA has name constraints, but it has no subjectAltName or is a CA itself",
            "give the server a certificate with a subjectAltName",
        ));
    }
    if is_unusual {
        return Ok(());
    }
    let mut roots = RootCertStore::empty();
    roots.add(anchor.der.clone())?;
    let intermediates: Vec<_> = intermediates.iter().map(|ca| ca.der.clone()).collect();
    let (leaf, now) = (ParsedCertificate::try_from(&leaf.der)?, presented.now);
    verify_server_cert_signed_by_trust_anchor(
        &leaf,
        &roots,
        &intermediates,
        now,
        presented.algorithms,
    )
}

/// Whether the certificate at `depth` is a CA whose path length constraint allows this chain.
fn may_issue(chain: &[&Certificate], depth: usize) -> Result<bool> {
    let (certificate, usage) = (chain[depth], extension::<KeyUsage>(chain[depth])?);
    if usage.is_some_and(|usage| !usage.key_cert_sign()) {
        return Ok(false);
    }
    let Some(basic) = extension::<BasicConstraints>(certificate)? else {
        // Old root certificates lack the extension that marks a CA, so accept them at the end of
        // the chain.
        return Ok(depth == chain.len() - 1 && (certificate.is_version_1() || usage.is_some()));
    };
    let below = chain[1..depth].iter().filter(|ca| !is_self_issued(ca)).count();
    Ok(basic.ca && basic.path_len_constraint.is_none_or(|most| below <= usize::from(most)))
}
