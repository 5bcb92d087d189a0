//! What a failed TLS handshake means, and what to do about it.

use std::fmt::Display;

use crate::base::error::{Error, ErrorKind};

const NO_TLS: &str =
    "check that this is the server's TLS port (tls-port of Redis, secureClientPort of ZooKeeper)";
const NOT_TRUSTED: &str =
    "give the CA that signed the certificate as tls_ca; by default, the system's CAs are trusted";
const OTHER_NAME: &str =
    "connect by a name in the certificate, or give such a name as tls_server_name";
const OUT_OF_DATE: &str = "renew the server's certificate, or correct this host's clock";
const BAD_CERTIFICATE: &str = "give the server a certificate for servers that a CA has signed";
const SHOW_ONE: &str = "give a client certificate and its key as tls_cert and tls_key";
const SHOW_ANOTHER: &str = "give a valid certificate as tls_cert that the server's CA has signed";
const VERSIONS: &str =
    "let both sides use TLS 1.2 or 1.3 (tls_min_version, the server's tls-protocols)";

/// Why a TLS handshake failed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cause<'a> {
    /// The server closed the connection, and said nothing about TLS.
    Ended(&'a str),
    /// The server answered, but not in TLS.
    NoTls,
    /// No trusted CA has signed the server's certificate.
    Untrusted,
    /// The server's certificate is not valid for this name.
    OtherName(&'a str),
    OutOfDate,
    /// Something else is wrong with the server's certificate.
    BadCertificate(&'a str),
    NoCommonVersion,
    /// The server wants a client certificate, or does not accept the one that we have shown.
    ClientCertificate(&'a str),
    Other(&'a str),
}

/// The error of a failed handshake; `identified` if we have shown a certificate.
pub(crate) fn failed(server: &dyn Display, cause: Cause<'_>, identified: bool) -> Error {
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
            refused(&format!("it is not valid for the name {name:?}"), OTHER_NAME)
        }
        Cause::OutOfDate => refused("it has expired, or is not valid yet", OUT_OF_DATE),
        Cause::BadCertificate(why) => refused(why, BAD_CERTIFICATE),
        Cause::NoCommonVersion => {
            unavailable(format!("{server} and this client have no TLS version in common"), VERSIONS)
        }
        Cause::ClientCertificate(why) => denied(why, identified),
        Cause::Other(why) => {
            unavailable(format!("the TLS handshake with {server} failed: {why}"), NO_TLS)
        }
    }
}

/// The error of a server that refused our certificate, or misses one. With TLS 1.3, the server says
/// so only after the handshake, in place of its first answer.
pub(crate) fn denied(why: &str, identified: bool) -> Error {
    let (what, advice) = if identified {
        ("the server rejected the client's TLS certificate", SHOW_ANOTHER)
    } else {
        ("the server wants a client certificate, or refused the TLS handshake", SHOW_ONE)
    };
    Error::new(ErrorKind::Denied, format!("{what} ({why})"), advice)
}

/// The error of a connection that was not open in time, be it before or during the handshake.
pub(crate) fn silent_or_unreachable(server: &str) -> Error {
    Error::new(
        ErrorKind::Unavailable,
        format!("{server} did not accept the connection and complete the TLS handshake in time"),
        "check that the server runs and can be reached, and that this is its TLS port (tls-port)",
    )
}

/// The error of a handshake that the server did not complete in time.
#[cfg(feature = "tls")]
pub(crate) fn silent(server: &dyn Display) -> Error {
    let what = format!("{server} did not complete the TLS handshake in time");
    Error::new(ErrorKind::Unavailable, what, NO_TLS)
}
