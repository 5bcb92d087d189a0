//! Reads certificates with the crate `x509-cert`. webpki shows few of a certificate's fields, and
//! can't read version 1, which `openssl x509 -req` makes up to OpenSSL 3.1.

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use rustls::{CertificateError, Error};
use x509_cert::Version;
use x509_cert::certificate::{Raw, TbsCertificateInner};
use x509_cert::der::asn1::{AnyRef, BitStringRef};
use x509_cert::der::oid::{AssociatedOid, ObjectIdentifier};
use x509_cert::der::{self, Any, Decode, Encode, Reader, SliceReader, Tag, Tagged};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::name::{Name, RelativeDistinguishedName};
use x509_cert::spki::AlgorithmIdentifierOwned;

pub(super) type Algorithms<'a> = &'a [&'a dyn SignatureVerificationAlgorithm];

/// The envelope of a certificate or a revocation list, with the signed bytes exactly as received.
#[derive(Debug)]
pub(super) struct Signed {
    pub(super) body: Vec<u8>,
    pub(super) algorithm: AlgorithmIdentifierOwned,
    pub(super) signature: Vec<u8>,
}

impl Signed {
    pub(super) fn read(bytes: &[u8]) -> der::Result<Self> {
        AnyRef::from_der(bytes)?.sequence(|reader| {
            let (body, algorithm) = (reader.tlv_bytes()?.to_vec(), reader.decode()?);
            // A signature with unused bits becomes empty, and so is never valid.
            let signature = reader.decode::<BitStringRef<'_>>()?.as_bytes().unwrap_or_default();
            Ok(Self { body, algorithm, signature: signature.to_vec() })
        })
    }
}

/// A certificate of any version.
#[derive(Debug)]
pub(super) struct Certificate {
    pub(super) der: CertificateDer<'static>,
    pub(super) signed: Signed,
    pub(super) fields: TbsCertificateInner<Raw>,
}

impl Certificate {
    pub(super) fn read(der: &CertificateDer<'_>) -> Option<Self> {
        let signed = Signed::read(der).ok()?;
        let fields = TbsCertificateInner::from_der(&signed.body).ok()?;
        let is_consistent = *fields.signature() == signed.algorithm
            && (fields.version() == Version::V3 || fields.extensions().is_none());
        is_consistent.then(|| Self { der: der.clone().into_owned(), signed, fields })
    }

    pub(super) fn is_version_1(&self) -> bool {
        self.fields.version() == Version::V1
    }

    /// The public key with its algorithm, in DER.
    pub(super) fn public_key(&self) -> Result<Vec<u8>, Error> {
        self.fields.subject_public_key_info().to_der().map_err(malformed)
    }

    /// The subject, for messages.
    pub(super) fn name(&self) -> String {
        self.fields.subject().to_string()
    }

    /// The parts of the subject that are of one kind, such as its common names.
    pub(super) fn subject_texts(&self, kind: ObjectIdentifier) -> impl Iterator<Item = String> {
        let parts = self.fields.subject().iter().filter(move |part| part.oid == kind);
        parts.map(|part| text_of(&part.value))
    }

    pub(super) fn is_self_issued(&self) -> bool {
        is_same_name(self.fields.subject(), self.fields.issuer())
    }

    pub(super) fn is_current(&self, now: UnixTime) -> bool {
        let validity = self.fields.validity();
        let from = validity.not_before.to_unix_duration().as_secs();
        (from..=validity.not_after.to_unix_duration().as_secs()).contains(&now.as_secs())
    }

    pub(super) fn extensions(&self) -> impl Iterator<Item = &Extension> {
        self.fields.extensions().into_iter().flatten()
    }

    /// Reads an extension. A malformed or repeated extension is an error.
    pub(super) fn extension<'a, T: Decode<'a> + AssociatedOid>(
        &'a self,
    ) -> Result<Option<T>, Error> {
        Ok(self.fields.get_extension().map_err(malformed)?.map(|(_, value)| value))
    }

    pub(super) fn alternative_names(&self) -> Result<Vec<GeneralName>, Error> {
        Ok(self.extension::<SubjectAltName>()?.map_or_default(|names| names.0))
    }

    /// Whether this certificate's key has signed a revocation list, by one of the algorithms.
    pub(super) fn has_signed(&self, signed: &Signed, algorithms: Algorithms<'_>) -> bool {
        let key = self.fields.subject_public_key_info();
        let key_kind = algorithm_der(&key.algorithm);
        let signature_kind = algorithm_der(&signed.algorithm);
        let bits = key.subject_public_key.as_bytes().unwrap_or_default();
        algorithms.iter().any(|known| {
            key_kind.as_deref() == Some(known.public_key_alg_id().as_ref())
                && signature_kind.as_deref() == Some(known.signature_alg_id().as_ref())
                && known.verify_signature(bits, &signed.body, &signed.signature).is_ok()
        })
    }
}

/// Splits a certificate from the trust settings that follow it in a `TRUSTED CERTIFICATE`.
pub(super) fn split_settings(bytes: &[u8]) -> (CertificateDer<'_>, &[u8]) {
    let own = SliceReader::new(bytes).and_then(|mut reader| reader.tlv_bytes()).unwrap_or(bytes);
    (own.into(), &bytes[own.len()..])
}

pub(super) fn malformed<E>(_: E) -> Error {
    CertificateError::BadEncoding.into()
}

pub(super) fn is_same_name(one: &Name, other: &Name) -> bool {
    one.len() == other.len()
        && one.iter_rdn().map(canonical_level).eq(other.iter_rdn().map(canonical_level))
}

/// The levels of a name in the form that OpenSSL compares, which ignores the type of a string, its
/// case, and surplus spaces.
pub(super) fn canonical(name: &Name) -> Vec<Vec<(ObjectIdentifier, String)>> {
    name.iter_rdn().map(canonical_level).collect()
}

fn canonical_level(level: &RelativeDistinguishedName) -> Vec<(ObjectIdentifier, String)> {
    let fold = |text: String| {
        text.to_ascii_lowercase().split_ascii_whitespace().collect::<Vec<_>>().join(" ")
    };
    let mut parts: Vec<_> =
        level.iter().map(|part| (part.oid, fold(text_of(&part.value)))).collect();
    parts.sort_unstable();
    parts
}

fn text_of(value: &Any) -> String {
    let bytes = value.value();
    match value.tag() {
        Tag::BmpString => {
            let units =
                bytes.as_chunks::<2>().0.iter().map(|pair| u16::from_be_bytes([pair[0], pair[1]]));
            String::from_utf16_lossy(&units.collect::<Vec<_>>())
        }
        Tag::Utf8String => String::from_utf8_lossy(bytes).into_owned(),
        _ => bytes.iter().copied().map(char::from).collect(),
    }
}

/// An algorithm's DER without its header, which is how rustls identifies it.
fn algorithm_der(algorithm: &AlgorithmIdentifierOwned) -> Option<Vec<u8>> {
    Some(AnyRef::from_der(&algorithm.to_der().ok()?).ok()?.value().to_vec())
}
