//! What a machine is told about its client and its backend.

use std::sync::Arc;
use std::time::Duration;

use crate::base::expiry::ExpirySupport;
use crate::base::recovery_pause::RecoveryPause;

/// The settings of a [`Machine`](super::Machine).
pub(crate) struct MachineConfig {
    /// How long the server may take to respond.
    pub(crate) response_timeout: Duration,
    /// The client's prefix. The names in requests don't have it.
    pub(crate) prefix: Arc<str>,
    /// The label of the locks that have none.
    pub(crate) default_label: Arc<str>,
    pub(crate) recovery_pause: RecoveryPause,
    /// The URL that the log names in an outage. It must have no password.
    pub(crate) url: Arc<str>,
    /// The value of the measurements' attribute `fencelock.backend`.
    pub(crate) backend: &'static str,
    /// Whether the backend supports lingering locks.
    pub(crate) lets_linger: bool,
    pub(crate) expiries: ExpirySupport,
    /// Whether a lease ends within a TTL of its last renewal, even in an outage.
    pub(crate) expires_leases: bool,
    /// How many locks one request may acquire or release.
    pub(crate) max_set_size: usize,
}
