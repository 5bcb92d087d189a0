//! Reads certificates with the crate `x509-cert`, for the checks that webpki does not offer: it
//! can't read version 1, which `openssl x509 -req` makes up to OpenSSL 3.1, nor a common name.

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use rustls::{CertificateError, Error};
use x509_cert::Version;
use x509_cert::certificate::{Raw, TbsCertificateInner};
use x509_cert::der::asn1::{AnyRef, BitStringRef};
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{self, Decode, Encode, Reader};
use x509_cert::spki::AlgorithmIdentifierOwned;

pub(super) type Algorithms<'a> = &'a [&'a dyn SignatureVerificationAlgorithm];

/// The envelope of a certificate or a revocation list, with the signed bytes exactly as received.
#[derive(Debug)]
pub(super) struct Signed {
    pub(super) body: Vec<u8>,
    pub(super) algorithm: AlgorithmIdentifierOwned,
    signature: Vec<u8>,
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
    #[cfg_attr(not(feature = "postgres"), expect(dead_code, reason = "only chains need it"))]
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
        let key = self.fields.subject_public_key_info().to_der();
        key.map_err(|_| CertificateError::BadEncoding.into())
    }

    /// The subject's common names, as bytes.
    pub(super) fn common_names(&self) -> impl Iterator<Item = &[u8]> {
        let names = self.fields.subject().iter().filter(|part| part.oid == COMMON_NAME);
        names.map(|name| name.value.value())
    }

    pub(super) fn check_time(&self, now: UnixTime) -> Result<(), Error> {
        let validity = self.fields.validity();
        if now.as_secs() < validity.not_before.to_unix_duration().as_secs() {
            return Err(CertificateError::NotValidYet.into());
        }
        if now.as_secs() > validity.not_after.to_unix_duration().as_secs() {
            return Err(CertificateError::Expired.into());
        }
        Ok(())
    }

    /// Whether this certificate's key has signed a certificate or a list. `None` if none of the
    /// algorithms fits the key and the signature.
    pub(super) fn has_signed(&self, signed: &Signed, algorithms: Algorithms<'_>) -> Option<bool> {
        let used = algorithm_der(&signed.algorithm)?;
        let fitting = algorithms.iter().filter(|known| known.signature_alg_id().as_ref() == used);
        self.verifies(&fitting.copied().collect::<Vec<_>>(), &signed.body, &signed.signature)
    }

    /// Whether this certificate's key has made a signature by one of the algorithms. `None` if none
    /// of them fits the key.
    pub(super) fn verifies(
        &self,
        algorithms: Algorithms<'_>,
        message: &[u8],
        signature: &[u8],
    ) -> Option<bool> {
        let key = self.fields.subject_public_key_info();
        let (kind, bits) = (algorithm_der(&key.algorithm)?, key.subject_public_key.as_bytes()?);
        let fitting = algorithms.iter().filter(|known| known.public_key_alg_id().as_ref() == kind);
        fitting.map(|known| known.verify_signature(bits, message, signature).is_ok()).max()
    }
}

/// An algorithm's DER without its header, which is how rustls identifies it.
fn algorithm_der(algorithm: &AlgorithmIdentifierOwned) -> Option<Vec<u8>> {
    Some(AnyRef::from_der(&algorithm.to_der().ok()?).ok()?.value().to_vec())
}
