//! Chooses the chain from a server's certificate to a trusted one, and verifies no signature.
//!
//! OpenSSL chooses each issuer once, and prefers a trusted one. webpki's search would go on to
//! other issuers, and so accept servers that the program's other clients refuse.

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, SubjectKeyIdentifier};

use super::Trusted;
use super::given::Marking;
use crate::native::net::tls::verifier::{Result, rejected};
use crate::native::net::tls::x509::{Certificate, is_same_name};

/// The most certificates in a chain that webpki verifies.
const MAX_LENGTH: usize = 7;

impl Trusted {
    /// Returns a chain that begins with `leaf`. Its last certificate, or `leaf` itself, is trusted.
    pub(super) fn choose_chain<'a>(
        &'a self,
        leaf: &'a Certificate,
        sent: &'a [Certificate],
        now: UnixTime,
    ) -> Result<Vec<&'a Certificate>> {
        let mut chain = vec![leaf];
        let mut last = leaf;
        while !is_self_signed(last) && (chain.len() == 1 || !self.may_end_in(last)) {
            let given = self.given.iter().map(|given| &*given.certificate);
            let issuer = choose_issuer(&chain, given, now);
            let Some(issuer) = issuer.or_else(|| choose_issuer(&chain, sent.iter(), now)) else {
                break;
            };
            if chain.len() == MAX_LENGTH {
                let why = format!("its chain has more than {MAX_LENGTH} certificates");
                return Err(rejected(why, "give one of its intermediate CAs as tls_ca"));
            }
            chain.push(issuer);
            last = issuer;
        }
        if let Some(own) = chain.iter().find(|own| self.is_marked(own, Marking::Rejected)) {
            return Err(rejected(
                format!("the TRUSTED CERTIFICATE of {:?} is not trusted for servers", own.name()),
                "if it should be, run: openssl x509 -in FILE -clrreject -addtrust serverAuth",
            ));
        }
        if self.may_end_in(last) || !self.needs_root && self.is_given(leaf) {
            return Ok(chain);
        }
        Err(self.explain_distrust(&chain))
    }

    fn is_given(&self, certificate: &Certificate) -> bool {
        self.given.iter().any(|given| given.certificate.der == certificate.der)
    }

    fn is_marked(&self, certificate: &Certificate, marking: Marking) -> bool {
        let mut marked = self.given.iter().filter(|given| given.marking == marking);
        marked.any(|given| given.certificate.der == certificate.der)
    }

    fn may_end_in(&self, certificate: &Certificate) -> bool {
        self.is_given(certificate)
            && (!self.needs_root
                || is_self_signed(certificate)
                || self.is_marked(certificate, Marking::Trusted))
    }

    fn explain_distrust(&self, chain: &[&Certificate]) -> rustls::Error {
        if chain.iter().any(|own| self.is_given(own)) {
            return rejected(
                "its chain does not end in a trusted root CA",
                "add the root CA, which has signed itself, to sslrootcert",
            );
        }
        let has_name_of_ca = |leaf: &Certificate| {
            self.given.iter().map(|given| &given.certificate.fields).any(|ca| {
                is_same_name(ca.subject(), leaf.fields.subject())
                    && ca.subject_public_key_info() != leaf.fields.subject_public_key_info()
            })
        };
        match chain {
            [leaf] if is_self_signed(leaf) && has_name_of_ca(leaf) => rejected(
                "no trusted CA has signed it, or it has the same subject as its CA",
                "trust its CA or the certificate itself, and give a CA and its server different \
                 subjects",
            ),
            _ => CertificateError::UnknownIssuer.into(),
        }
    }
}

/// Returns the first possible issuer of a chain's last certificate that is within its dates. If
/// there is none, one that is out of date gives the better error.
fn choose_issuer<'a>(
    chain: &[&Certificate],
    candidates: impl Iterator<Item = &'a Certificate>,
    now: UnixTime,
) -> Option<&'a Certificate> {
    let last = chain.last()?;
    candidates
        .filter(|issuer| may_have_issued(issuer, last))
        .filter(|issuer| chain.iter().all(|known| known.der != issuer.der))
        .min_by_key(|issuer| !issuer.is_current(now))
}

/// Whether OpenSSL takes a certificate for self-signed, and so looks for no issuer.
pub(super) fn is_self_signed(certificate: &Certificate) -> bool {
    may_have_issued(certificate, certificate)
}

/// Whether everything that `subject` says about its issuer is true of `issuer`.
fn may_have_issued(issuer: &Certificate, subject: &Certificate) -> bool {
    // The first four numbers of an algorithm's id tell RSA, ECDSA and Ed25519 apart.
    let key_family = issuer.fields.subject_public_key_info().algorithm.oid.arcs().take(4);
    if !is_same_name(issuer.fields.subject(), subject.fields.issuer())
        || !key_family.eq(subject.signed.algorithm.oid.arcs().take(4))
    {
        return false;
    }
    let Ok(Some(wanted)) = subject.extension::<AuthorityKeyIdentifier>() else { return true };
    let key_id = issuer.extension::<SubjectKeyIdentifier>().ok().flatten();
    let serial = issuer.fields.serial_number().as_bytes();
    let issuer_of_issuer =
        wanted.authority_cert_issuer.iter().flatten().find_map(|name| match name {
            GeneralName::DirectoryName(name) => Some(name),
            _ => None,
        });
    wanted.key_identifier.zip(key_id).is_none_or(|(wanted, own)| wanted == own.0)
        && wanted.authority_cert_serial_number.is_none_or(|wanted| wanted.as_bytes() == serial)
        && issuer_of_issuer.is_none_or(|wanted| is_same_name(wanted, issuer.fields.issuer()))
}
