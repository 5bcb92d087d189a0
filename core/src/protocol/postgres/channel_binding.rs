//! Computes the hash that binds a login to the server's certificate (RFC 5929).

use sha2::{Digest, Sha256, Sha384, Sha512};
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5912 as oid;
use x509_cert::der::{self, Decode, Reader, TagMode, TagNumber};
use x509_cert::spki::AlgorithmIdentifierOwned;

/// The SHA-1 signature of ECDSA, which the crate has no name for.
const ECDSA_WITH_SHA_1: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.4.1");

/// The hash of a certificate in DER; `None` if its signature names no hash that we know.
pub(super) fn hash(certificate: &[u8]) -> Option<Vec<u8>> {
    let algorithm = signature_algorithm(certificate).ok()?;
    let is_pss = algorithm.oid == oid::ID_RSASSA_PSS;
    Some(match if is_pss { pss_hash(&algorithm)? } else { algorithm.oid } {
        // SHA-256 stands in for MD5 and SHA-1.
        oid::MD_5_WITH_RSA_ENCRYPTION
        | oid::SHA_1_WITH_RSA_ENCRYPTION
        | ECDSA_WITH_SHA_1
        | oid::ID_SHA_1
        | oid::SHA_256_WITH_RSA_ENCRYPTION
        | oid::ECDSA_WITH_SHA_256
        | oid::ID_SHA_256 => Sha256::digest(certificate).to_vec(),
        oid::SHA_384_WITH_RSA_ENCRYPTION | oid::ECDSA_WITH_SHA_384 | oid::ID_SHA_384 => {
            Sha384::digest(certificate).to_vec()
        }
        oid::SHA_512_WITH_RSA_ENCRYPTION | oid::ECDSA_WITH_SHA_512 | oid::ID_SHA_512 => {
            Sha512::digest(certificate).to_vec()
        }
        _ => return None,
    })
}

/// A certificate consists of its signed fields, the signature's algorithm, and the signature.
fn signature_algorithm(certificate: &[u8]) -> der::Result<AlgorithmIdentifierOwned> {
    let mut reader = der::SliceReader::new(AnyRef::from_der(certificate)?.value())?;
    reader.tlv_bytes()?;
    reader.decode()
}

/// RSA-PSS names its hash in its first parameter, and SHA-1 by leaving that out (RFC 4055).
fn pss_hash(algorithm: &AlgorithmIdentifierOwned) -> Option<ObjectIdentifier> {
    let mut reader = der::SliceReader::new(algorithm.parameters.as_ref()?.value()).ok()?;
    let hash = reader.context_specific::<AlgorithmIdentifierOwned>(TagNumber(0), TagMode::Explicit);
    Some(hash.ok()?.map_or(oid::ID_SHA_1, |hash| hash.oid))
}
