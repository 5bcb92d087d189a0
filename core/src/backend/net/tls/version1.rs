//! X.509 certificates of version 1, which have no extensions. `openssl x509 -req` makes them up to
//! OpenSSL 3.1 if it is given none, and webpki can't read them. We accept one if a certificate that
//! the user trusts has signed it directly.

use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::{CertificateError, Error};

type Algorithms<'a> = &'a [&'a dyn SignatureVerificationAlgorithm];

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const INTEGER: u8 = 0x02;
const BITS: u8 = 0x03;
const VERSION: u8 = 0xA0;
const SHORT_TIME: u8 = 0x17;
const LONG_TIME: u8 = 0x18;
const COMMON_NAME: &[u8] = &[0x06, 0x03, 0x55, 0x04, 0x03];

/// A public key.
#[derive(Clone, Copy)]
pub(super) struct Key<'a> {
    pub(super) whole: &'a [u8],
    algorithm: &'a [u8],
    bits: &'a [u8],
}

/// The parts of a certificate that we use, of any version.
struct Certificate<'a> {
    is_version_1: bool,
    issuer: &'a [u8],
    subject: &'a [u8],
    validity: &'a [u8],
    key: Key<'a>,
    signed: &'a [u8],
    algorithm: &'a [u8],
    signature: &'a [u8],
}

/// A certificate of version 1.
pub(super) struct Version1<'a> {
    certificate: Certificate<'a>,
    pub(super) key: Key<'a>,
}

/// An element of DER: its content, the whole element, and the bytes after it.
struct Element<'a> {
    content: &'a [u8],
    whole: &'a [u8],
    behind: &'a [u8],
}

fn element(bytes: &[u8], kind: u8) -> Option<Element<'_>> {
    let [found, length, rest @ ..] = bytes else { return None };
    let (length, rest) = match *length {
        short @ 0..=0x7F => (usize::from(short), rest),
        0x81 => (usize::from(*rest.first()?), &rest[1..]),
        0x82 => (usize::from(u16::from_be_bytes([*rest.first()?, *rest.get(1)?])), &rest[2..]),
        _ => return None,
    };
    let (content, behind) = rest.split_at_checked(length).filter(|_| *found == kind)?;
    Some(Element { content, whole: &bytes[..bytes.len() - behind.len()], behind })
}

/// The content of a bit string, if it has whole bytes.
fn bits(bytes: &[u8]) -> Option<&[u8]> {
    element(bytes, BITS)?.content.strip_prefix(&[0])
}

impl<'a> Certificate<'a> {
    fn read(bytes: &'a [u8]) -> Option<Self> {
        let signed = element(element(bytes, SEQUENCE)?.content, SEQUENCE)?;
        let algorithm = element(signed.behind, SEQUENCE)?;
        let version = element(signed.content, VERSION);
        let is_version_1 = version.is_none();
        let number = element(version.map_or(signed.content, |version| version.behind), INTEGER)?;
        let same_algorithm = element(number.behind, SEQUENCE)?;
        let issuer = element(same_algorithm.behind, SEQUENCE)?;
        let validity = element(issuer.behind, SEQUENCE)?;
        let subject = element(validity.behind, SEQUENCE)?;
        let key = element(subject.behind, SEQUENCE)?;
        let key_algorithm = element(key.content, SEQUENCE)?;
        (same_algorithm.content == algorithm.content).then_some(())?;
        Some(Self {
            is_version_1,
            issuer: issuer.content,
            subject: subject.content,
            validity: validity.content,
            key: Key {
                whole: key.whole,
                algorithm: key_algorithm.content,
                bits: bits(key_algorithm.behind)?,
            },
            signed: signed.whole,
            algorithm: algorithm.content,
            signature: bits(algorithm.behind)?,
        })
    }

    /// The first and the last moment at which the certificate is valid, in seconds since 1970.
    fn times(&self) -> Option<(u64, u64)> {
        let (from, behind) = time(self.validity)?;
        Some((from, time(behind)?.0))
    }

    /// The common name: the host that the certificate is for.
    fn name(&self) -> Option<&'a str> {
        let mut rest = self.subject;
        let mut name = None;
        while let Some(part) = element(rest, SET) {
            rest = part.behind;
            let text = element(part.content, SEQUENCE)?.content.strip_prefix(COMMON_NAME);
            if let Some([kind, ..]) = text {
                name = std::str::from_utf8(element(text?, *kind)?.content).ok();
            }
        }
        name
    }
}

fn time(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (element, years) = match element(bytes, SHORT_TIME) {
        Some(short) => (short, 2),
        None => (element(bytes, LONG_TIME)?, 4),
    };
    let digits = std::str::from_utf8(element.content).ok()?.strip_suffix('Z')?;
    let number = |from: usize, to: usize| digits.get(from..to)?.parse::<u64>().ok();
    let year = match number(0, years)? {
        short @ 0..50 if years == 2 => 2000 + short,
        short if years == 2 => 1900 + short,
        year => year,
    };
    let part = |at: usize| number(years + 2 * at, years + 2 * at + 2);
    let (month, day) = (part(0).filter(|month| (1..=12).contains(month))?, part(1)?);
    // Years that begin in March end with the day that not all of them have.
    let (year, month) = if month < 3 { (year - 1, month + 9) } else { (year, month - 3) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day;
    let days = days.checked_sub(719_469)?;
    Some((((days * 24 + part(2)?) * 60 + part(3)?) * 60 + part(4)?, element.behind))
}

impl Key<'_> {
    /// Verifies a signature by this key. It must be made by the algorithm `way` if that is given,
    /// otherwise by any of these.
    pub(super) fn verify(
        &self,
        algorithms: Algorithms<'_>,
        way: Option<&[u8]>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), Error> {
        let fits = |known: &&&dyn SignatureVerificationAlgorithm| {
            known.public_key_alg_id().as_ref() == self.algorithm
                && way.is_none_or(|way| known.signature_alg_id().as_ref() == way)
        };
        let mut known = algorithms.iter().filter(fits);
        let is_signed =
            known.any(|known| known.verify_signature(self.bits, message, signature).is_ok());
        if is_signed { Ok(()) } else { Err(CertificateError::BadSignature.into()) }
    }
}

/// The algorithm by which a certificate of any version is signed, in DER.
#[cfg(feature = "postgres")]
pub(super) fn signature_algorithm(certificate: &[u8]) -> Option<&[u8]> {
    Certificate::read(certificate).map(|certificate| certificate.algorithm)
}

impl<'a> Version1<'a> {
    /// Reads a certificate; `None` if it has another version.
    pub(super) fn read(certificate: &'a CertificateDer<'_>) -> Option<Self> {
        let certificate = Certificate::read(certificate).filter(|found| found.is_version_1)?;
        Some(Self { key: certificate.key, certificate })
    }

    /// Checks that one of the given certificates has signed this one, and that it is for this name
    /// and valid now.
    pub(super) fn verify(
        &self,
        given: &[CertificateDer<'_>],
        algorithms: Algorithms<'_>,
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let own = &self.certificate;
        let is_signed_by = |issuer: &CertificateDer<'_>| {
            Certificate::read(issuer).is_some_and(|issuer| {
                let by =
                    issuer.key.verify(algorithms, Some(own.algorithm), own.signed, own.signature);
                issuer.subject == own.issuer && by.is_ok()
            })
        };
        if !given.iter().any(is_signed_by) {
            return Err(CertificateError::UnknownIssuer.into());
        }
        let (from, to) = own.times().ok_or(CertificateError::BadEncoding)?;
        if now.as_secs() < from {
            return Err(CertificateError::NotValidYet.into());
        }
        if now.as_secs() > to {
            return Err(CertificateError::Expired.into());
        }
        let is_for = own.name().is_some_and(|own| own.eq_ignore_ascii_case(&name.to_str()));
        if is_for { Ok(()) } else { Err(CertificateError::NotValidForName.into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_the_standard_has_them() {
        let at = |text: &str| {
            let kind = if text.len() == 13 { SHORT_TIME } else { LONG_TIME };
            let mut bytes = vec![kind, u8::try_from(text.len()).unwrap()];
            bytes.extend(text.bytes());
            time(&bytes).map(|(time, _)| time)
        };
        assert_eq!(at("700101000000Z"), Some(0));
        assert_eq!(at("000229235959Z"), Some(951_868_799));
        assert_eq!(at("20500301000000Z"), Some(2_529_705_600));
        for wrong in ["701301000000Z", "7001010000xxZ", "691231235959Z"] {
            assert_eq!(at(wrong), None, "{wrong}");
        }
    }
}
