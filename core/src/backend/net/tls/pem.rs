//! Reads certificates and keys from PEM. If people give something else, the error says what it is
//! and how to convert it.

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::backend::net::small_file;
use crate::base::error::{Error, Result};
use crate::base::tls::{Pem, PemSource};

const ADVICE: &str = "give a PEM file or text, with -----BEGIN ...----- lines";
const DER: &str = "convert it to PEM: openssl x509 -inform der -in FILE, for a key openssl pkey \
    -inform der -in FILE";
const STORE: &str = "extract the certificate or key: openssl pkcs12 -in FILE -nodes";
const ENCRYPTED: &str = "remove its password: openssl pkey -in FILE -out NEW-FILE";
const OTHER: &str = "tls_ca and tls_cert take certificates, tls_key takes the key of tls_cert";

impl Pem {
    /// The PEM text for a parser, and where it came from. Blanks around its lines are removed. A
    /// text on one line may have `\n` for its line breaks, as in variables.
    fn lines(&self, option: &str) -> Result<(Vec<u8>, String)> {
        let (content, place) = match &self.0 {
            PemSource::Text(text) => (text.clone(), "the text".to_owned()),
            PemSource::File(path) => {
                let place = path.display().to_string();
                let read = small_file::read(path).map_err(|why| {
                    Error::invalid(
                        format!("{option}: {place} {why}"),
                        "give the path of a PEM file that this process can read",
                    )
                });
                (read?, place)
            }
        };
        let Ok(text) = std::str::from_utf8(&content) else { return Ok((content, place)) };
        let text = if text.contains('\n') { text.to_owned() } else { text.replace("\\n", "\n") };
        let lines: Vec<_> = text.lines().map(str::trim).collect();
        Ok((lines.join("\n").into_bytes(), place))
    }

    pub(super) fn certificates(&self, option: &str) -> Result<Vec<CertificateDer<'static>>> {
        let (text, place) = self.lines(option)?;
        let found: std::result::Result<Vec<_>, pem::Error> =
            CertificateDer::pem_slice_iter(&text).collect();
        match found {
            Ok(found) if !found.is_empty() => Ok(found),
            _ => Err(no_pem(&text, &format!("{option}: {place}"), "certificate")),
        }
    }

    /// As [`key`](Self::key), but the key may also be in DER, which libpq and JDBC read.
    #[cfg(feature = "postgres")]
    pub(super) fn key_in_pem_or_der(&self, option: &str) -> Result<PrivateKeyDer<'static>> {
        let (content, place) = self.lines(option)?;
        let der = || PrivateKeyDer::try_from(content.as_slice()).ok().map(|key| key.clone_key());
        let key = PrivateKeyDer::from_pem_slice(&content).ok().or_else(der);
        key.ok_or_else(|| no_pem(&content, &format!("{option}: {place}"), "private key"))
    }

    pub(super) fn key(&self, option: &str) -> Result<PrivateKeyDer<'static>> {
        let (text, place) = self.lines(option)?;
        PrivateKeyDer::from_pem_slice(&text)
            .map_err(|_| no_pem(&text, &format!("{option}: {place}"), "private key"))
    }
}

/// The error of a text without a `wanted` certificate or key. The reader's errors are left out, as
/// they may quote a key.
fn no_pem(content: &[u8], place: &str, wanted: &str) -> Error {
    let has = |words: &str| content.windows(words.len()).any(|found| found == words.as_bytes());
    if has("ENCRYPTED") {
        return Error::invalid(format!("{place} has an encrypted key"), ENCRYPTED);
    }
    match content {
        // A sequence that begins with the number 3.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_pem_is_named() {
        let told = |text: &[u8]| Pem::text(text).certificates("tls_ca").unwrap_err().to_string();
        for (text, what) in [
            (&b"hello"[..], "no certificate in PEM"),
            (&[0x30, 0x82, 1, 1, 0x30, 0x82, 1, 1], "is DER"),
            (&[0x30, 0x82, 1, 1, 2, 1, 3, 0x30], "PKCS#12"),
            (
                b"-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----",
                "no certificate that",
            ),
        ] {
            assert!(told(text).contains(what), "{}", told(text));
        }
        let key = Pem::text(&b"-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n"[..]).key("tls_key");
        assert!(key.unwrap_err().to_string().contains("openssl pkey"));
    }

    #[test]
    fn a_text_is_read_however_its_lines_are_written() {
        let text = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let read = |text: String| Pem::text(text.into_bytes()).certificates("tls_ca").unwrap();
        let expected = read(text.to_owned());
        assert_eq!(expected.len(), 1);
        for line_end in ["\r\n", "\n    ", "\\n"] {
            assert_eq!(read(text.replace('\n', line_end)), expected, "{line_end:?}");
        }
    }
}
