//! Explains why a file or text has no usable certificate or key: the error names the format that it
//! has instead, and says how to convert it.

use crate::base::error::Error;
use crate::base::file_text;

const ADVICE: &str = "give a PEM file or text, with -----BEGIN ...----- lines";
const DER: &str = "convert it to PEM: openssl x509 -inform der -in FILE, for a key openssl pkey \
    -inform der -in FILE";
const STORE: &str = "extract the certificate or key: openssl pkcs12 -in FILE -nodes";
const ENCRYPTED: &str = "remove its password: openssl pkey -in FILE -out NEW-FILE";
const OTHER: &str = "tls_ca and tls_cert take certificates, tls_key takes the key of tls_cert";

/// The error of a text without a `wanted` certificate or key. The reader's errors are left out, as
/// they may quote a key.
pub(crate) fn pem_error(content: &[u8], place: &str, wanted: &str) -> Error {
    let text = file_text::decode(content).text;
    let has = |words: &str| text.contains(words);
    if has("ENCRYPTED") {
        return Error::invalid(format!("{place} has an encrypted key"), ENCRYPTED);
    }
    match content {
        // An ASN.1 sequence that begins with the version number 3.
        [0x30, 0x82, _, _, 2, 1, 3, ..] | [0x30, 0x80, 2, 1, 3, ..] => {
            Error::invalid(format!("{place} is a PKCS#12 store, not PEM"), STORE)
        }
        [0x30, 0x81 | 0x82, ..] => Error::invalid(format!("{place} is DER, not PEM"), DER),
        _ if has("PRIVATE KEY-----") || has("CERTIFICATE-----") => {
            Error::invalid(format!("{place} has no {wanted} that can be read"), OTHER)
        }
        _ => Error::invalid(format!("{place} has no {wanted} in PEM"), ADVICE),
    }
}
