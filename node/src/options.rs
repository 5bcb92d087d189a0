//! Conversion of arguments for the core.

use std::time::Duration;

use fencelock::{ClientOptions, Error, Pem, TlsVersion};
use napi::Either;
use napi::bindgen_prelude::Uint8Array;
use napi_derive::napi;

use crate::credentials::with_credentials;
use crate::port::Port;

/// Options of a client. Times are in ms, certificates are a path or PEM.
#[napi(object)]
#[expect(missing_debug_implementations, reason = "napi's arrays have none")]
pub struct ConnectParts {
    /// The text before every lock's name.
    pub prefix: Option<String>,
    /// How long connecting may take, in ms.
    pub connect_timeout: Option<f64>,
    /// How long a response may take, in ms.
    pub response_timeout: Option<f64>,
    /// How long Redis grants no lock after a restart or a fail-over, in ms; 0 for no pause.
    pub recovery_pause: Option<f64>,
    /// Whether to take locks on a Redis that reports that it can't keep them.
    pub danger_accept_unsafe_server: Option<bool>,
    /// The CAs to trust.
    pub tls_ca: Option<Either<String, Uint8Array>>,
    /// The client certificate.
    pub tls_cert: Option<Either<String, Uint8Array>>,
    /// The certificate's key.
    pub tls_key: Option<Either<String, Uint8Array>>,
    /// The name in the server's certificate.
    pub tls_server_name: Option<String>,
    /// The oldest accepted version of TLS: "1.2" or "1.3".
    pub tls_min_version: Option<String>,
    /// Whether to accept any certificate.
    pub danger_accept_invalid_certs: Option<bool>,
    /// The number of the credentials function, which each `CredentialsRequest` has as its source.
    pub credentials: Option<u32>,
}

/// Converts ms, which TypeScript has validated. A value out of range becomes `Duration::MAX`.
pub(crate) fn millis(ms: f64) -> Duration {
    Duration::try_from_secs_f64(ms / 1000.0).unwrap_or(Duration::MAX)
}

/// Converts a duration to ms. `Duration::MAX` becomes infinity.
pub(crate) fn to_millis(time: Duration) -> f64 {
    if time == Duration::MAX { f64::INFINITY } else { time.as_secs_f64() * 1000.0 }
}

/// Converts a whole number for JavaScript. It is exact below 2^53, as fencing tokens are.
#[expect(clippy::cast_precision_loss, reason = "larger numbers don't occur")]
pub(crate) fn number(whole: u64) -> f64 {
    whole as f64
}

/// Converts a fencing token. A negative one becomes 0, which the core rejects.
pub(crate) fn to_fence(fence: i64) -> u64 {
    u64::try_from(fence).unwrap_or(0)
}

/// Returns bytes as they are, and a text as UTF-8.
pub(crate) fn as_bytes(value: &Either<String, Uint8Array>) -> &[u8] {
    match value {
        Either::A(text) => text.as_bytes(),
        Either::B(bytes) => bytes,
    }
}

pub(crate) fn client_options(port: &Port, parts: ConnectParts) -> Result<ClientOptions, Error> {
    let mut options = ClientOptions::new();
    if let Some(source) = parts.credentials {
        options = with_credentials(options, port, source);
    }
    if let Some(prefix) = parts.prefix {
        options = options.prefix(prefix);
    }
    if let Some(ms) = parts.connect_timeout {
        options = options.connect_timeout(millis(ms));
    }
    if let Some(ms) = parts.response_timeout {
        options = options.response_timeout(millis(ms));
    }
    if let Some(ms) = parts.recovery_pause {
        options = options.recovery_pause(millis(ms));
    }
    if let Some(accept) = parts.danger_accept_unsafe_server {
        options = options.danger_accept_unsafe_server(accept);
    }
    if let Some(ca) = parts.tls_ca {
        options = options.tls_ca(pem(ca));
    }
    if let Some(cert) = parts.tls_cert {
        options = options.tls_cert(pem(cert));
    }
    if let Some(key) = parts.tls_key {
        options = options.tls_key(pem(key));
    }
    if let Some(name) = parts.tls_server_name {
        options = options.tls_server_name(name);
    }
    if let Some(version) = parts.tls_min_version {
        options = options.tls_min_version(TlsVersion::parse(&version)?);
    }
    if let Some(accept) = parts.danger_accept_invalid_certs {
        options = options.danger_accept_invalid_certs(accept);
    }
    Ok(options)
}

fn pem(value: Either<String, Uint8Array>) -> Pem {
    match value {
        Either::A(path) => Pem::file(path),
        Either::B(text) => Pem::text(&*text),
    }
}
