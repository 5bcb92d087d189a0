//! Describes how a server's certificate is verified, including rules that TLS options can't express.

use std::path::PathBuf;

use super::pem_error::pem_error;
use super::{MAX_PEM_BYTES, Pem, PemSource, TlsOptions, TlsVersion, check_pem_size};
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::file_text;
use crate::base::platform::Platform;

/// Which certificates are trusted. The CAs are those of `tls_ca`, or else the system's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    Everybody,
    /// A chain has to end in a self-signed CA, as with `sslrootcert`.
    Roots,
    /// A chain may end in any of the CAs, as with `tls_ca` on the other backends.
    AnyGiven,
}

/// The TLS options, and what a backend's own parameters add to them.
#[derive(Clone, Debug)]
pub(crate) struct TlsPolicy {
    pub(crate) options: TlsOptions,
    pub(crate) trust: Trust,
    /// Whether the certificate has to be for the host's name.
    pub(crate) checks_name: bool,
    pub(crate) lists: ListFiles,
    pub(crate) max_version: Option<TlsVersion>,
    /// Whether the handshake names the host (SNI).
    pub(crate) sends_name: bool,
    /// The application protocol that the handshake offers (ALPN).
    pub(crate) alpn: Option<&'static str>,
}

/// Where the revocation lists are. They are read for each handshake, as CAs replace them often.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListFiles {
    /// A missing or empty file turns the check off.
    pub(crate) file: Option<PathBuf>,
    /// A folder that `openssl rehash` has prepared.
    pub(crate) folder: Option<PathBuf>,
    /// The file of the CAs. OpenSSL also uses the lists in there, but they don't turn the check on.
    pub(crate) authorities: Option<PathBuf>,
}

/// What a WebAssembly host has to do in a TLS handshake. It may be stricter, but never more lenient.
///
/// | `sslmode` | `accept_invalid` | `checks_name` |
/// |---|---|---|
/// | `prefer` or `require`, without a file of CAs | true | false |
/// | `verify-ca`, or one of those with a file of CAs | false | false |
/// | `verify-full`, or the system's CAs | false | true |
#[derive(Clone, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent settings")]
pub struct HostTls {
    /// Whether any certificate is accepted. If not, it needs a valid chain to one of the CAs.
    pub accept_invalid: bool,
    /// Whether `accept_invalid` is due to `danger_accept_invalid_certs`, and not to a missing CA.
    pub is_check_waived: bool,
    /// The certificates of the CAs, in PEM; `None` for the system's.
    pub ca: Option<Vec<u8>>,
    /// Whether the chain has to end in a self-signed CA, and not in just any certificate of `ca`.
    pub needs_root: bool,
    /// Whether the certificate has to be for the server's name.
    pub checks_name: bool,
    /// The server's name; `None` to use the name in the handshake request.
    pub server_name: Option<String>,
    /// Whether the handshake has the server's name (SNI).
    pub sends_name: bool,
    /// The client's certificate, in PEM.
    pub cert: Option<Vec<u8>>,
    /// The key of `cert`, in PEM.
    pub key: Option<Vec<u8>>,
    /// Whether TLS 1.3 is refused.
    pub only_1_2: bool,
    /// Whether TLS 1.2 is refused. Older versions always are.
    pub only_1_3: bool,
    /// The application protocol to offer (ALPN). The host reports the server's choice.
    pub alpn: Option<&'static str>,
}

/// Hides the key.
impl std::fmt::Debug for HostTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HostTls").finish_non_exhaustive()
    }
}

impl TlsPolicy {
    /// The policy of a backend that adds nothing to the options.
    pub(crate) fn of(options: TlsOptions) -> Self {
        let is_waived = options.danger_accept_invalid_certs == Some(true);
        Self {
            checks_name: options.checks_name(),
            options,
            trust: if is_waived { Trust::Everybody } else { Trust::AnyGiven },
            lists: ListFiles::default(),
            max_version: None,
            sends_name: true,
            alpn: None,
        }
    }

    /// Reads the certificates and the key for a WebAssembly host.
    ///
    /// # Errors
    ///
    /// `Unsupported` if there are revocation lists, which no host checks. `InvalidArgument` for a
    /// file that can't be read, or that lacks the certificate or key in PEM.
    pub(crate) fn for_host(&self, platform: &Platform) -> Result<HostTls> {
        let options = &self.options;
        options.check()?;
        let file = self.lists.file.as_ref().filter(|file| platform.has_content(file));
        if let Some(path) = file.or(self.lists.folder.as_ref()) {
            return Err(native_only_error(&format!("the revocation lists in {}", path.display())));
        }
        let read = |option, wanted, pem: &Option<Pem>| {
            pem.as_ref().map(|pem| read_pem(platform, option, wanted, pem)).transpose()
        };
        Ok(HostTls {
            accept_invalid: self.trust == Trust::Everybody,
            is_check_waived: options.danger_accept_invalid_certs == Some(true),
            ca: read("tls_ca", "certificate", &options.ca)?,
            needs_root: self.trust == Trust::Roots,
            checks_name: self.checks_name,
            server_name: options.server_name.clone(),
            sends_name: self.sends_name,
            cert: read("tls_cert", "certificate", &options.cert)?,
            key: read("tls_key", "private key", &options.key)?,
            only_1_2: self.max_version == Some(TlsVersion::V1_2),
            only_1_3: options.min_version == Some(TlsVersion::V1_3),
            alpn: self.alpn,
        })
    }
}

/// The error of a setting that a WebAssembly host can't enforce.
pub(crate) fn native_only_error(setting: &str) -> Error {
    Error::new(
        ErrorKind::Unsupported,
        format!("fencelock's WebAssembly module can't check {setting}"),
        "use fencelock's native library, or do without this check",
    )
}

/// Reads PEM that has a block whose label ends with `wanted`. The host parses the block.
fn read_pem(platform: &Platform, option: &str, wanted: &str, pem: &Pem) -> Result<Vec<u8>> {
    let content = match &pem.0 {
        PemSource::Text(text) => text.clone(),
        PemSource::File(path) => (platform.read)(path, MAX_PEM_BYTES + 1).map_err(|why| {
            Error::invalid(
                format!("{option}: {} can't be read: {why}", path.display()),
                "give the path of a PEM file that this process can read",
            )
        })?,
    };
    check_pem_size(option, &content)?;
    let text = file_text::decode(&content).text;
    // A host could mistake an empty list of CAs for a request to use the system's.
    let label = format!("{}-----", wanted.to_ascii_uppercase());
    if !text.contains("-----BEGIN ") || !text.contains(&label) {
        let place = match &pem.0 {
            PemSource::Text(_) => format!("{option}: the text"),
            PemSource::File(path) => format!("{option}: {}", path.display()),
        };
        return Err(pem_error(&content, &place, wanted));
    }
    Ok(text.into_owned().into_bytes())
}
