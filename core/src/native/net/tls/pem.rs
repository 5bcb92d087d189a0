//! Reads certificates and keys from PEM.

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::base::error::{Error, Result};
use crate::base::file_text;
use crate::base::tls::pem_error::pem_error;
use crate::base::tls::{Pem, PemSource};
use crate::native::net::small_file;

impl Pem {
    /// Returns the normalized PEM text, and its origin for error messages. Lines are trimmed, and in a
    /// single-line text a literal `\n` counts as a line break, as is common in environment variables.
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
        let text = file_text::decode(&content).text;
        // A key may be in DER, which is binary.
        if !text.contains("-----BEGIN ") {
            return Ok((content, place));
        }
        let text = if text.contains('\n') { text.into_owned() } else { text.replace("\\n", "\n") };
        let lines: Vec<_> = text.lines().map(str::trim).collect();
        Ok((lines.join("\n").into_bytes(), place))
    }

    /// Reads the certificates, also those with OpenSSL's labels `TRUSTED CERTIFICATE` and
    /// `X509 CERTIFICATE`. The first kind has trust settings behind its DER.
    pub(super) fn certificates(&self, option: &str) -> Result<Vec<CertificateDer<'static>>> {
        let (text, place) = self.lines(option)?;
        let relabeled = String::from_utf8_lossy(&text)
            .replace(" TRUSTED CERTIFICATE-----", " CERTIFICATE-----")
            .replace(" X509 CERTIFICATE-----", " CERTIFICATE-----");
        let found: std::result::Result<Vec<_>, pem::Error> =
            CertificateDer::pem_slice_iter(relabeled.as_bytes()).collect();
        match found {
            Ok(found) if !found.is_empty() => Ok(found),
            _ => Err(pem_error(&text, &format!("{option}: {place}"), "certificate")),
        }
    }

    /// As [`key`](Self::key), but the key may also be in DER, which libpq and JDBC read.
    #[cfg(feature = "postgres")]
    pub(super) fn key_in_pem_or_der(&self, option: &str) -> Result<PrivateKeyDer<'static>> {
        let (content, place) = self.lines(option)?;
        let der = || PrivateKeyDer::try_from(content.as_slice()).ok().map(|key| key.clone_key());
        let key = PrivateKeyDer::from_pem_slice(&content).ok().or_else(der);
        key.ok_or_else(|| pem_error(&content, &format!("{option}: {place}"), "private key"))
    }

    pub(super) fn key(&self, option: &str) -> Result<PrivateKeyDer<'static>> {
        let (text, place) = self.lines(option)?;
        PrivateKeyDer::from_pem_slice(&text)
            .map_err(|_| pem_error(&text, &format!("{option}: {place}"), "private key"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_the_format_of_input_that_is_not_pem() {
        let error_for =
            |text: &[u8]| Pem::text(text).certificates("tls_ca").unwrap_err().to_string();
        for (text, what) in [
            (&b"hello"[..], "no certificate in PEM"),
            (&[0x30, 0x82, 1, 1, 0x30, 0x82, 1, 1], "is DER"),
            (&[0x30, 0x82, 1, 1, 2, 1, 3, 0x30], "PKCS#12"),
            (
                b"-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----",
                "no certificate that",
            ),
        ] {
            assert!(error_for(text).contains(what), "{}", error_for(text));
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
        let marked = format!("\u{feff}{text}");
        let utf_16: Vec<_> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(marked), expected);
        assert_eq!(Pem::text(utf_16).certificates("tls_ca").unwrap(), expected);
    }
}
