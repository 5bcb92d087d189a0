//! Turns the API server's refusals into errors.

use serde_json::Value;

use crate::base::error::{Error, ErrorKind};

/// The Role that a client needs, as the command that creates it.
const ROLE: &str = "check the namespace, and bind this Role to the account there: kubectl create \
    role fencelock --resource=leases --verb=get,create,patch,watch,list,delete";
const LOGIN: &str = "give a valid token as password_file, or a certificate as tls_cert";
const QUOTA: &str = "raise the namespace's ResourceQuota for Leases, or delete unused ones";
const ADMISSION: &str = "check the cluster's admission rules for Leases";

pub(super) fn unsupported(what: &str, advice: &'static str) -> Error {
    Error::new(ErrorKind::Unsupported, format!("{what} does not work on Kubernetes"), advice)
}

/// The error for a response that no API server sends.
pub(super) fn garbled() -> Error {
    Error::new(
        ErrorKind::Backend,
        "the server does not answer like the API server of Kubernetes",
        "check the URL's host and port; the API server itself needs kubernetes://, with TLS",
    )
}

/// The error for a change whose preconditions failed every time.
pub(super) fn contended() -> Error {
    let what = "the API server rejected each change of the Lease";
    let advice = "try again; if this persists, look for an admission webhook that rejects Leases";
    Error::new(ErrorKind::Backend, what, advice).retryable()
}

pub(super) fn throttled() -> Error {
    Error::new(
        ErrorKind::Unavailable,
        "the API server asks this client to send fewer requests",
        "try again later, or give the account a FlowSchema with a higher priority",
    )
}

/// The error for a denial that will probably pass.
pub(super) fn starting(denial: &Error) -> Error {
    Error::new(
        ErrorKind::Unavailable,
        format!("the API server may still be starting ({})", denial.what()),
        "try again; if the denial stays, fencelock doctor says what the account lacks",
    )
}

/// The error for a status that the caller has no use for.
pub(super) fn refusal(status: u16, body: &Value) -> Error {
    let message = body["message"].as_str().unwrap_or("no reason given");
    let message = message.replace(char::is_control, " ");
    let what = format!("Kubernetes answered {status}: {message}");
    let denied = |what, advice| Error::new(ErrorKind::Denied, what, advice);
    match status {
        401 => denied(what, LOGIN),
        403 if message.contains("system:anonymous") => denied(what, LOGIN),
        // Only the message tells the authorizer's denial from that of an admission plug-in.
        403 if message.contains("\" cannot ") => denied(what, ROLE),
        403 if message.contains(" quota: ") => denied(what, QUOTA),
        403 if message.contains("being terminated") => denied(what, "use another namespace"),
        403 if body["kind"] != "Status" => denied(what, "check the proxy before the API server"),
        403 => denied(what, ADMISSION),
        408 | 409 | 500.. => Error::unavailable(what),
        _ if body["kind"] != "Status" => garbled(),
        404 => Error::new(ErrorKind::Backend, what, "create the namespace, or correct the URL"),
        _ => Error::new(ErrorKind::Backend, what, ADMISSION),
    }
}
