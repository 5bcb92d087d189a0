//! Refuses an API server on which the protocol is unsafe.

use super::api::{Api, Call, Verb};
use super::errors::{garbled, refusal};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::protocol::tasks::timeout_at;

/// The first release that stamps each renewal in `managedFields`. On an older one, a renewed lease
/// looks as if it had ended.
const OLDEST_MINOR: u32 = 25;

/// Checks a `gitVersion`, such as `v1.24.17-eks-1`. A build without a release's number passes.
pub(super) fn check(version: &str) -> Result<()> {
    let rest = version.trim_start_matches('v').strip_prefix("1.").unwrap_or_default();
    let digits = rest.split(|letter: char| !letter.is_ascii_digit()).next().unwrap_or_default();
    match digits.parse::<u32>() {
        Ok(minor) if minor < OLDEST_MINOR => Err(Error::new(
            ErrorKind::Unsupported,
            format!(
                "Kubernetes 1.{minor} does not record renewals, so a lock could have two holders"
            ),
            "upgrade the cluster to 1.25 or later, or use another backend",
        )),
        _ => Ok(()),
    }
}

impl Api {
    /// Returns the server's version, if it is supported. Every account may read it, so this checks
    /// the address, the certificate and the token, but not the Role.
    pub(super) async fn version(&self, deadline: Moment) -> Result<String> {
        let reply = self.request(&Call::new(Verb::Get, "/version", None), deadline).await?;
        if reply.status >= 300 {
            return Err(refusal(reply.status, &reply.body));
        }
        let version = reply.body["gitVersion"].as_str().ok_or_else(garbled)?;
        check(version)?;
        // Only the first result is stored.
        let _ = self.is_supported.set(());
        Ok(version.to_owned())
    }

    /// Checks the version, unless that has been done. A lazy client has not connected before.
    pub(super) async fn require_version(&self, deadline: Moment) -> Result<()> {
        let check = || async { self.version(deadline).await.map(drop) };
        let checked = timeout_at(deadline, self.is_supported.get_or_try_init(check)).await;
        checked.map_err(|_| self.silent())?.copied()
    }
}
