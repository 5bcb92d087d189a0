//! What a failed TLS handshake means, and what to do about it.

use std::fmt::Display;

use crate::base::error::{Error, ErrorKind};

const NO_TLS: &str =
    "check that this is the server's TLS port (tls-port of Redis, secureClientPort of ZooKeeper)";
const NOT_TRUSTED: &str = "give the CA that signed the certificate as tls_ca, and let the server send any intermediate \
     CAs; by default, the system's CAs are trusted";
const NAME_MISMATCH_ADVICE: &str =
    "connect by a name in the certificate, or give such a name as tls_server_name";
const VALIDITY_ADVICE: &str = "renew the server's certificate, or correct this host's clock";
const BAD_CERTIFICATE: &str = "give the server a certificate for servers that a CA has signed";
const CLIENT_CERT_MISSING: &str = "give a client certificate and its key as tls_cert and tls_key";
const CLIENT_CERT_REJECTED: &str =
    "give a valid certificate as tls_cert that the server's CA has signed";
const VERSIONS: &str =
    "let both sides use TLS 1.2 or 1.3 (tls_min_version, the server's tls-protocols)";

/// Why a TLS handshake failed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cause<'a> {
    /// The server closed the connection without a TLS alert.
    Ended(&'a str),
    /// The server responded, but not in TLS.
    NoTls,
    /// No trusted CA has signed the server's certificate.
    Untrusted,
    /// The server's certificate is not valid for this name.
    OtherName(&'a str),
    OutOfDate,
    /// Something else is wrong with the server's certificate.
    BadCertificate(&'a str),
    NoCommonVersion,
    /// The server requires a client certificate, or rejects the one that we presented.
    ClientCertificate(&'a str),
    Other(&'a str),
}

/// The error for a failed handshake. `has_client_cert` is true if we presented a client certificate.
pub(crate) fn failed(server: &dyn Display, cause: Cause<'_>, has_client_cert: bool) -> Error {
    let unavailable =
        |what: String, advice: &'static str| Error::new(ErrorKind::Unavailable, what, advice);
    let refused = |why: &str, advice| {
        unavailable(format!("the certificate of {server} was rejected: {why}"), advice)
    };
    match cause {
        Cause::Ended(why) => {
            unavailable(format!("{server} ended the TLS handshake: {why}"), NO_TLS)
        }
        Cause::NoTls => unavailable(format!("{server} does not speak TLS"), NO_TLS),
        Cause::Untrusted => refused("no trusted CA has signed it", NOT_TRUSTED),
        Cause::OtherName(name) => {
            refused(&format!("it is not valid for the name {name:?}"), NAME_MISMATCH_ADVICE)
        }
        Cause::OutOfDate => refused("it has expired, or is not valid yet", VALIDITY_ADVICE),
        Cause::BadCertificate(why) => refused(why, BAD_CERTIFICATE),
        Cause::NoCommonVersion => {
            unavailable(format!("{server} and this client have no TLS version in common"), VERSIONS)
        }
        Cause::ClientCertificate(why) => denied(why, has_client_cert),
        Cause::Other(why) => {
            unavailable(format!("the TLS handshake with {server} failed: {why}"), NO_TLS)
        }
    }
}

/// The error for a client certificate that is rejected or missing. With TLS 1.3, the server reports
/// this only after the handshake, in place of its first response.
pub(crate) fn denied(why: &str, has_client_cert: bool) -> Error {
    let (what, advice) = if has_client_cert {
        ("the server rejected the client's TLS certificate", CLIENT_CERT_REJECTED)
    } else {
        ("the server wants a client certificate, or refused the TLS handshake", CLIENT_CERT_MISSING)
    };
    Error::new(ErrorKind::Denied, format!("{what} ({why})"), advice)
}

/// The error for a connect timeout, whether before or during the handshake.
pub(crate) fn silent_or_unreachable(server: &str) -> Error {
    Error::new(
        ErrorKind::Unavailable,
        format!("{server} did not accept the connection and complete the TLS handshake in time"),
        "check that the server runs and can be reached, and that this is its TLS port (tls-port of \
         Redis, secureClientPort of ZooKeeper)",
    )
}

/// The error of a handshake that the server did not complete in time.
#[cfg(feature = "tls")]
pub(crate) fn silent(server: &dyn Display) -> Error {
    let what = format!("{server} did not complete the TLS handshake in time");
    Error::new(
        ErrorKind::Unavailable,
        what,
        "check that the server responds, and that this is its TLS port",
    )
}
