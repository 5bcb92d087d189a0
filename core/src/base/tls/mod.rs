//! TLS options, from which `native/net/tls` builds the TLS configuration. Key material is never
//! printed.

pub(crate) mod handshake;
pub(crate) mod pem_error;
#[cfg_attr(
    not(any(feature = "tls", target_family = "wasm")),
    expect(dead_code, reason = "only the native verifier uses all of it")
)]
pub(crate) mod policy;

use std::fmt;
use std::path::PathBuf;

use crate::base::error::{Error, Result};

/// The maximum size of PEM input, as text or file, in bytes. A bundle of all public CAs has 250 KB.
pub(crate) const MAX_PEM_BYTES: usize = 4 << 20;

/// Refuses certificates or a key of more than [`MAX_PEM_BYTES`] bytes.
pub(crate) fn check_pem_size(option: &str, content: &[u8]) -> Result<()> {
    if content.len() > MAX_PEM_BYTES {
        return Err(Error::invalid(
            format!("{option} is larger than {} MB", MAX_PEM_BYTES >> 20),
            "give only the certificates or the key, in PEM",
        ));
    }
    Ok(())
}

/// The oldest version of TLS that a client accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsVersion {
    /// TLS 1.2, the default.
    #[default]
    V1_2,
    /// TLS 1.3.
    V1_3,
}

impl TlsVersion {
    /// Reads `1.2` or `1.3`.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` for anything else.
    pub fn parse(text: &str) -> Result<Self> {
        match text {
            "1.2" => Ok(Self::V1_2),
            "1.3" => Ok(Self::V1_3),
            _ => Err(Error::invalid("tls_min_version is not 1.2 or 1.3", "give 1.2 or 1.3")),
        }
    }
}

/// Certificates or a private key in PEM: a file, or a text. A text is never shown.
///
/// ```
/// use fencelock::Pem;
/// let ca = Pem::file("/etc/ssl/redis-ca.pem");
/// let key = Pem::text(b"-----BEGIN PRIVATE KEY-----...".as_slice());
/// assert!(!format!("{key:?}").contains("PRIVATE"));
/// # let _ = ca;
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Pem(pub(crate) PemSource);

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum PemSource {
    File(PathBuf),
    Text(Vec<u8>),
}

impl Pem {
    /// A PEM file, which is read when the client is made.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self(PemSource::File(path.into()))
    }

    /// A PEM text.
    pub fn text(text: impl Into<Vec<u8>>) -> Self {
        Self(PemSource::Text(text.into()))
    }
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            PemSource::File(path) => write!(f, "Pem::file({path:?})"),
            PemSource::Text(_) => f.write_str("Pem::text(***)"),
        }
    }
}

/// The TLS options, as the URL or the client's options give them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TlsOptions {
    pub(crate) ca: Option<Pem>,
    /// Whether `ca` adds to the system's CAs, as in redis-py, and does not replace them.
    pub(crate) keeps_system_cas: bool,
    pub(crate) cert: Option<Pem>,
    pub(crate) key: Option<Pem>,
    pub(crate) server_name: Option<String>,
    /// Whether the certificate has to be for the server's name. Its CA is checked either way.
    pub(crate) check_hostname: Option<bool>,
    pub(crate) min_version: Option<TlsVersion>,
    pub(crate) danger_accept_invalid_certs: Option<bool>,
}

impl TlsOptions {
    pub(crate) fn checks_name(&self) -> bool {
        self.check_hostname != Some(false)
    }

    /// Refuses options that contradict each other, and texts that are too large.
    pub(crate) fn check(&self) -> Result<()> {
        for (option, pem) in
            [("tls_ca", &self.ca), ("tls_cert", &self.cert), ("tls_key", &self.key)]
        {
            if let Some(Pem(PemSource::Text(text))) = pem {
                check_pem_size(option, text)?;
            }
        }
        if self.danger_accept_invalid_certs == Some(true) && self.ca.is_some() {
            return Err(Error::invalid(
                "tls_ca and danger_accept_invalid_certs are both given",
                "leave danger_accept_invalid_certs out, as it ignores tls_ca",
            ));
        }
        if self.cert.is_some() != self.key.is_some() {
            return Err(Error::invalid(
                "only one of tls_cert and tls_key is given",
                "give both, or neither",
            ));
        }
        Ok(())
    }

    /// Merges these options with those of the URL. If both set an option, they must agree.
    pub(crate) fn merge(self, url: Self) -> Result<Self> {
        fn one<T: PartialEq>(name: &str, option: Option<T>, url: Option<T>) -> Result<Option<T>> {
            match (&option, &url) {
                (Some(a), Some(b)) if a != b => Err(Error::invalid(
                    format!("the URL and the options have a different {name}"),
                    "give only one of them",
                )),
                _ => Ok(option.or(url)),
            }
        }
        Ok(Self {
            ca: one("tls_ca", self.ca, url.ca)?,
            keeps_system_cas: self.keeps_system_cas || url.keeps_system_cas,
            cert: one("tls_cert", self.cert, url.cert)?,
            key: one("tls_key", self.key, url.key)?,
            server_name: one("tls_server_name", self.server_name, url.server_name)?,
            check_hostname: one("tls_check_hostname", self.check_hostname, url.check_hostname)?,
            min_version: one("tls_min_version", self.min_version, url.min_version)?,
            danger_accept_invalid_certs: one(
                "danger_accept_invalid_certs",
                self.danger_accept_invalid_certs,
                url.danger_accept_invalid_certs,
            )?,
        })
    }
}
