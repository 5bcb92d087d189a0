//! What a failed TLS handshake means, and what to do about it.

use std::error::Error as StdError;
use std::io;

use rustls::{AlertDescription as Alert, CertificateError as Certificate};

use super::Settings;
use super::verifier::Rejection;
use crate::base::error::Error;
use crate::base::tls::handshake::{self, Cause};
use crate::native::net::tcp::ServerLabel;

/// Converts the I/O error of a failed handshake to our error.
pub(super) fn failed(server: ServerLabel<'_>, settings: &Settings, error: &io::Error) -> Error {
    let why;
    let cause = match cause(error) {
        None => {
            why = error.to_string();
            Cause::Ended(&why)
        }
        Some(rustls::Error::InvalidCertificate(problem)) => match problem {
            Certificate::UnknownIssuer => Cause::Untrusted,
            Certificate::NotValidForName | Certificate::NotValidForNameContext { .. } => {
                why = settings.name.to_str().into_owned();
                Cause::OtherName(&why)
            }
            Certificate::Expired
            | Certificate::ExpiredContext { .. }
            | Certificate::NotValidYet
            | Certificate::NotValidYetContext { .. } => Cause::OutOfDate,
            problem => {
                if let Certificate::Other(other) = problem
                    && let Some(Rejection { why, advice }) = other.0.downcast_ref()
                {
                    return handshake::failed(server, Cause::BadCertificate(why), false)
                        .advise(advice);
                }
                why = problem.to_string();
                Cause::BadCertificate(&why)
            }
        },
        Some(rustls::Error::InvalidMessage(_)) => Cause::NoTls,
        Some(
            rustls::Error::AlertReceived(Alert::ProtocolVersion)
            | rustls::Error::PeerIncompatible(_),
        ) => Cause::NoCommonVersion,
        Some(cause) => {
            if let Some(refused) = certificate_refused(cause, settings.has_client_cert) {
                return refused;
            }
            why = cause.to_string();
            Cause::Other(&why)
        }
    };
    handshake::failed(server, cause, settings.has_client_cert)
}

/// Whether the connection failed without a TLS error or alert.
pub(super) fn is_transport_failure(error: &io::Error) -> bool {
    cause(error).is_none()
}

impl Settings {
    /// The error if the server rejected our certificate, or requires one. With TLS 1.3, the server
    /// reports this only after the handshake, in place of its first response.
    pub(crate) fn denied(&self, error: &io::Error) -> Option<Error> {
        certificate_refused(cause(error)?, self.has_client_cert)
    }
}

fn certificate_refused(cause: &rustls::Error, has_client_cert: bool) -> Option<Error> {
    let rustls::Error::AlertReceived(alert) = cause else { return None };
    let named = matches!(
        alert,
        Alert::CertificateRequired
            | Alert::HandshakeFailure
            | Alert::NoCertificate
            | Alert::BadCertificate
            | Alert::UnsupportedCertificate
            | Alert::CertificateRevoked
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::UnknownCA
            | Alert::AccessDenied
    );
    named.then(|| handshake::denied(&format!("{alert:?}"), has_client_cert))
}

/// Finds the rustls error in an error's chain of sources.
pub(super) fn cause<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a rustls::Error> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref::<rustls::Error>() {
            return Some(found);
        }
        next = match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(inner) => Some(inner),
            None => error.source(),
        };
    }
    None
}
