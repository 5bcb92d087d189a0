//! Verifies servers by the CAs that `tls_ca` has now. A file is read for each handshake, as a
//! cluster's CA rotates while its clients run.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::pki_types::CertificateDer;

use super::verifier::{self, Policy, Presented};
use crate::base::error::Result;
use crate::base::log::log;
use crate::base::tls::{Pem, PemSource};

type Build<P> = Box<dyn Fn(Vec<CertificateDer<'static>>) -> Result<P> + Send + Sync>;

pub(super) struct Rotating<P> {
    ca: Pem,
    build: Build<P>,
    /// The policy of the last CAs that could be used. It serves while the file is being replaced.
    last: ArcSwap<P>,
}

impl<P> fmt::Debug for Rotating<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rotating").finish_non_exhaustive()
    }
}

impl<P> Rotating<P> {
    /// Reads the CAs for the first time. `build` makes the policy that trusts them.
    pub(super) fn new(
        ca: &Pem,
        build: impl Fn(Vec<CertificateDer<'static>>) -> Result<P> + Send + Sync + 'static,
    ) -> Result<Self> {
        let last = ArcSwap::from_pointee(build(ca.certificates("tls_ca")?)?);
        Ok(Self { ca: ca.clone(), build: Box::new(build), last })
    }
}

impl<P: Policy> Policy for Rotating<P> {
    fn check(&self, presented: &Presented<'_>) -> verifier::Result<()> {
        if matches!(self.ca.0, PemSource::File(_)) {
            match self.ca.certificates("tls_ca").and_then(&self.build) {
                Ok(current) => self.last.store(Arc::new(current)),
                Err(error) => log!(warn, "the previous CAs are used: {error}"),
            }
        }
        self.last.load_full().check(presented)
    }
}
