//! Verifies a server against trusted certificates, for every backend. It accepts no chain that
//! `openssl verify -partial_chain -purpose sslserver` refuses.
//!
//! | step | file |
//! |---|---|
//! | choose the chain that OpenSSL would choose | `chain.rs` |
//! | let webpki check its signatures, dates, CA flags, path lengths, purposes and name constraints | `stand_in.rs` |
//! | check what webpki ignores | `extensions.rs`, `constraints.rs`, `revocation.rs` |
//! | let webpki match the host | `names.rs` |

mod chain;
mod constraints;
mod extensions;
mod given;
mod names;
#[cfg(all(feature = "model", feature = "postgres"))]
pub(crate) mod offline;
mod revocation;
mod stand_in;

use rustls::CertificateError;

pub(super) use self::given::Given;
pub(super) use self::names::NameCheck;
pub(super) use self::stand_in::with_key_of;
use super::verifier::{Policy, Presented, Result};
use super::x509::Certificate;
use crate::base::tls::policy::ListFiles;

/// The trusted certificates, and what else a server must satisfy.
#[derive(Clone, Debug)]
pub(super) struct Trusted {
    pub(super) given: Vec<Given>,
    /// Whether a chain must end in a root CA, and not in just any certificate of `given`.
    pub(super) needs_root: bool,
    pub(super) lists: ListFiles,
    pub(super) name_check: NameCheck,
}

impl Policy for Trusted {
    fn check(&self, presented: &Presented<'_>) -> Result<()> {
        let leaf = Certificate::read(presented.leaf).ok_or(CertificateError::BadEncoding)?;
        let sent: Vec<_> = presented.intermediates.iter().filter_map(Certificate::read).collect();
        let chain = self.choose_chain(&leaf, &sent, presented.now)?;
        let host = self.name_check.verify(&leaf, presented.name);
        let names = names::constrained_names(&leaf, host.clone().unwrap_or_default())?;
        stand_in::verify(&chain, names, presented)?;
        extensions::check(&chain)?;
        constraints::check(&chain)?;
        self.lists.check(&chain, presented)?;
        host.map(drop)
    }
}
