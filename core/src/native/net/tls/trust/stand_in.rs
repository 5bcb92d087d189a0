//! Lets webpki verify a chain whose certificates it would not read as they are.
//!
//! webpki refuses version 1 and a server's certificate with `CA:TRUE`, which the usual `openssl`
//! commands make. It also ignores common names, and a trusted certificate's dates and limits. So it
//! gets a *stand-in* for each certificate: one of version 3 with the same key, dates, signature and
//! limits. The signature of a stand-in is verified over the bytes of its original.
//!
//! The subject of a stand-in is its depth in the chain, so webpki can find no other path. The last
//! certificate is an intermediate CA under an empty trust anchor, so webpki checks it like the others.

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
    TrustAnchor,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error, RootCertStore};
use x509_cert::der::asn1::{AnyRef, BitStringRef, OctetString};
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::oid::db::rfc5280::ID_CE_EXT_KEY_USAGE;
use x509_cert::der::oid::db::rfc5912::RSA_ENCRYPTION;
use x509_cert::der::{Encode, Tag, TagNumber};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, KeyUsage, SubjectAltName};
use x509_cert::ext::{Extension, Extensions};

use super::chain::is_self_signed;
use super::{constraints, extensions};
use crate::native::net::tls::verifier::{Presented, Result, rejected};
use crate::native::net::tls::x509::{Certificate, malformed};

/// The DER of the fields for version 3 and the serial number 1.
const VERSION_AND_SERIAL: &[u8] = &[0xa0, 3, 2, 1, 2, 2, 1, 1];
/// The DER of `id-alg-noSignature` (RFC 5272), the algorithm of the empty trust anchor.
const NO_SIGNATURE: &[u8] = &[6, 8, 43, 6, 1, 5, 5, 7, 6, 2];
/// The DER of a key without bits.
const EMPTY_KEY: &[u8] = &[3, 1, 0];
/// The length of the DER of an RSA key with 2048 bits and the smallest exponent.
const MIN_RSA_KEY_BYTES: usize = 268;

const NO_ALGORITHM: AlgorithmIdentifier = AlgorithmIdentifier::from_slice(NO_SIGNATURE);
const NOT_A_CA: BasicConstraints = BasicConstraints { ca: false, path_len_constraint: None };

/// Verifies a chain whose last certificate needs no signature. `names` are those of the server.
pub(super) fn verify(
    chain: &[&Certificate],
    names: Vec<GeneralName>,
    presented: &Presented<'_>,
) -> Result<()> {
    if let Some(weak) = chain.iter().find(|own| has_short_rsa_key(own)) {
        let why = format!("the RSA key of {:?} has fewer than 2048 bits", weak.name());
        return Err(rejected(why, "replace that key"));
    }
    let mut stand_ins = vec![StandIn::new(chain, 0, &server_extensions(chain[0], names)?)?];
    for depth in 1..chain.len() {
        stand_ins.push(StandIn::new(chain, depth, &ca_extensions(chain, depth)?)?);
    }
    let anchor = TrustAnchor {
        subject: name_content(chain.len())?.into(),
        subject_public_key_info: [&sequence(&[NO_SIGNATURE])?, EMPTY_KEY].concat().into(),
        name_constraints: None,
    };
    let real = presented.algorithms.iter().map(|&real| Some(real));
    let algorithms = real.chain([None]).map(|real| Algorithm { real, stand_ins: &stand_ins });
    let algorithms: Vec<_> = algorithms.collect();
    verify_server_cert_signed_by_trust_anchor(
        &ParsedCertificate::try_from(&stand_ins[0].der)?,
        &RootCertStore { roots: vec![anchor] },
        &stand_ins[1..].iter().map(|ca| ca.der.clone()).collect::<Vec<_>>(),
        presented.now,
        &algorithms
            .iter()
            .map(|one| one as &dyn SignatureVerificationAlgorithm)
            .collect::<Vec<_>>(),
    )
    .map_err(|error| explain(error, chain, presented))
}

/// A stand-in for a server's certificate with these alternative names.
pub(super) fn with_names(
    leaf: &Certificate,
    names: Vec<GeneralName>,
) -> Result<CertificateDer<'static>> {
    Ok(StandIn::new(&[leaf], 0, &server_extensions(leaf, names)?)?.der)
}

/// A certificate in which webpki can read the key of `leaf`.
pub(in crate::native::net::tls) fn with_key_of<'a>(
    leaf: &CertificateDer<'a>,
) -> CertificateDer<'a> {
    let stand_in = Certificate::read(leaf).and_then(|leaf| with_names(&leaf, Vec::new()).ok());
    stand_in.unwrap_or_else(|| leaf.clone())
}

#[derive(Debug)]
struct StandIn<'a> {
    original: &'a Certificate,
    /// The part of `der` that a signature covers.
    body: Vec<u8>,
    der: CertificateDer<'static>,
}

impl<'a> StandIn<'a> {
    fn new(chain: &[&'a Certificate], depth: usize, extensions: &Extensions) -> Result<Self> {
        let original = chain[depth];
        let algorithm = if depth == chain.len() - 1 {
            sequence(&[NO_SIGNATURE])?
        } else {
            encode(&original.signed.algorithm)?
        };
        let extensions_tag = Tag::ContextSpecific { constructed: true, number: TagNumber(3) };
        let body = sequence(&[
            VERSION_AND_SERIAL,
            &algorithm,
            &sequence(&[&name_content(depth + 1)?])?,
            &encode(original.fields.validity())?,
            &sequence(&[&name_content(depth)?])?,
            &original.public_key()?,
            &tagged(extensions_tag, &encode(extensions)?)?,
        ])?;
        let signature = BitStringRef::from_bytes(&original.signed.signature).map_err(malformed)?;
        let der = sequence(&[&body, &algorithm, &encode(&signature)?])?.into();
        Ok(Self { original, body, der })
    }
}

fn server_extensions(leaf: &Certificate, names: Vec<GeneralName>) -> Result<Extensions> {
    // The flag `CA:TRUE` does no harm in a server's certificate, but it must be well-formed.
    leaf.extension::<BasicConstraints>()?;
    common_extensions(leaf, &NOT_A_CA, names)
}

fn ca_extensions(chain: &[&Certificate], depth: usize) -> Result<Extensions> {
    let ca = chain[depth];
    let usage = ca.extension::<KeyUsage>()?;
    // Old roots lack the extension that marks a CA.
    let is_old_root =
        depth == chain.len() - 1 && (usage.is_some() || ca.is_version_1() && is_self_signed(ca));
    let mut basic = ca.extension()?.unwrap_or(BasicConstraints { ca: is_old_root, ..NOT_A_CA });
    basic.ca &= usage.is_none_or(|usage| usage.key_cert_sign());
    // A CA's certificate for its own new key adds nothing to a path's length, but webpki counts it.
    let renewals = chain[1..depth].iter().filter(|lower| lower.is_self_issued());
    basic.path_len_constraint =
        basic.path_len_constraint.map(|most| renewals.fold(most, |most, _| most.saturating_add(1)));
    let mut extensions = common_extensions(ca, &basic, ca.alternative_names()?)?;
    if let Some(own) = ca.extension()? {
        extensions.push(extension(&constraints::for_webpki(own))?);
    }
    Ok(extensions)
}

fn common_extensions(
    original: &Certificate,
    basic: &BasicConstraints,
    names: Vec<GeneralName>,
) -> Result<Extensions> {
    let purposes = original.extensions().filter(|found| found.extn_id == ID_CE_EXT_KEY_USAGE);
    let mut extensions: Vec<_> = purposes.cloned().collect();
    extensions.push(extension(basic)?);
    if !names.is_empty() {
        extensions.push(extension(&SubjectAltName(names))?);
    }
    Ok(extensions)
}

/// An algorithm that verifies the signatures of stand-ins.
#[derive(Debug)]
struct Algorithm<'a> {
    /// `None` for the algorithm of the empty trust anchor, which vouches only for the last stand-in.
    real: Option<&'a dyn SignatureVerificationAlgorithm>,
    stand_ins: &'a [StandIn<'a>],
}

impl SignatureVerificationAlgorithm for Algorithm<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        body: &[u8],
        signature: &[u8],
    ) -> std::result::Result<(), InvalidSignature> {
        let depth =
            self.stand_ins.iter().position(|own| own.body == body).ok_or(InvalidSignature)?;
        match self.real {
            Some(real) => {
                real.verify_signature(key, &self.stand_ins[depth].original.signed.body, signature)
            }
            None if depth == self.stand_ins.len() - 1 => Ok(()),
            None => Err(InvalidSignature),
        }
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.real.map_or(NO_ALGORITHM, SignatureVerificationAlgorithm::public_key_alg_id)
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.real.map_or(NO_ALGORITHM, SignatureVerificationAlgorithm::signature_alg_id)
    }
}

/// webpki would report such a key's signatures as wrong, which hides the cause.
fn has_short_rsa_key(certificate: &Certificate) -> bool {
    let key = certificate.fields.subject_public_key_info();
    key.algorithm.oid == RSA_ENCRYPTION
        && key.subject_public_key.raw_bytes().len() < MIN_RSA_KEY_BYTES
}

/// Turns webpki's error into one that says what to do.
fn explain(error: Error, chain: &[&Certificate], presented: &Presented<'_>) -> Error {
    use CertificateError as Problem;
    let Error::InvalidCertificate(problem) = &error else { return error };
    let out_of_date = chain.iter().position(|own| !own.is_current(presented.now));
    match (problem, out_of_date) {
        (Problem::BadSignature, _) => Problem::UnknownIssuer.into(),
        (_, Some(0)) => error,
        (_, Some(depth)) => rejected(
            format!("its CA {:?} has expired, or is not valid yet", chain[depth].name()),
            "renew that CA's certificate, also where it is trusted, or correct this host's clock",
        ),
        (Problem::InvalidPurpose | Problem::InvalidPurposeContext { .. }, _) => {
            extensions::not_for_servers()
        }
        (
            Problem::UnsupportedSignatureAlgorithmContext { .. }
            | Problem::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
            _,
        ) => rejected(
            "a signature in its chain has an algorithm that fencelock lacks",
            "sign with SHA-256 or SHA-384, by RSA, P-256, P-384 or Ed25519; SHA-512 needs RSA, and \
             RSA-PSS a salt as long as its hash",
        ),
        (Problem::Other(other), _) => match other.0.downcast_ref() {
            Some(webpki::Error::EndEntityUsedAsCa) => rejected(
                "a certificate in its chain may not sign others",
                "give each CA basicConstraints=CA:TRUE, and keyCertSign if it has a keyUsage",
            ),
            Some(webpki::Error::PathLenConstraintViolated) => rejected(
                "its chain has more CAs than the pathlen of one of them allows",
                "let a CA nearer to the root sign it",
            ),
            Some(
                webpki::Error::NameConstraintViolation | webpki::Error::MalformedDnsIdentifier,
            ) => constraints::violation(),
            _ => error,
        },
        _ => error,
    }
}

/// The DER of the name `CN=DEPTH`, without its header.
fn name_content(depth: usize) -> Result<Vec<u8>> {
    const COMMON_NAME: &[u8] = &[6, 3, 85, 4, 3];
    let text = tagged(Tag::Utf8String, depth.to_string().as_bytes())?;
    tagged(Tag::Set, &sequence(&[COMMON_NAME, &text])?)
}

fn extension<T: Encode + AssociatedOid>(value: &T) -> Result<Extension> {
    let extn_value = OctetString::new(encode(value)?).map_err(malformed)?;
    Ok(Extension { extn_id: T::OID, critical: true, extn_value })
}

fn sequence(parts: &[&[u8]]) -> Result<Vec<u8>> {
    tagged(Tag::Sequence, &parts.concat())
}

fn tagged(tag: Tag, content: &[u8]) -> Result<Vec<u8>> {
    encode(&AnyRef::new(tag, content).map_err(malformed)?)
}

fn encode(value: &impl Encode) -> Result<Vec<u8>> {
    value.to_der().map_err(malformed)
}
