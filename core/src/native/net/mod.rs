//! Opens connections to servers: TCP, and TLS over TCP.

pub(crate) mod silent_addresses;
#[cfg(feature = "tls")]
mod small_file;
pub(crate) mod socket;
#[cfg_attr(windows, path = "socket_timeout_windows.rs")]
mod socket_timeout;
pub(crate) mod tcp;
#[cfg(feature = "tls")]
pub(crate) mod tls;
#[cfg(not(feature = "tls"))]
#[path = "without_tls.rs"]
pub(crate) mod tls;
#[cfg_attr(windows, path = "without_unix.rs")]
pub(crate) mod unix;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::process::descriptor::AsRawFd;
use crate::process::fork::Inherited;

/// A connection that Tokio reads and writes.
pub(crate) struct Stream {
    pub(crate) bytes: Box<dyn Bytes>,
    /// Registers the descriptor, so that a forked child closes it.
    _inherited: Inherited,
}

impl Stream {
    pub(crate) fn new(bytes: impl Bytes + AsRawFd + 'static) -> Self {
        Self { _inherited: Inherited::register(bytes.as_raw_fd()), bytes: Box::new(bytes) }
    }
}

pub(crate) trait Bytes: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Bytes for T {}
