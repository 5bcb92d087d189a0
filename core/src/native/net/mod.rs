//! Opens connections to servers: TCP, and TLS over TCP.

pub(crate) mod runtime_cas;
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

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::process::descriptor::{AsRawFd, BorrowedFd, RawFd};
use crate::process::fork::Inherited;

/// A connection that Tokio reads and writes.
pub(crate) struct Stream {
    pub(crate) bytes: Box<dyn Bytes>,
    /// The socket that `bytes` owns.
    descriptor: RawFd,
    /// Registers the descriptor, so that a forked child closes it.
    _inherited: Inherited,
}

impl Stream {
    pub(crate) fn new(bytes: impl Bytes + AsRawFd + 'static) -> Self {
        let descriptor = bytes.as_raw_fd();
        Self { _inherited: Inherited::register(descriptor), descriptor, bytes: Box::new(bytes) }
    }

    /// Makes the connection's close discard the bytes that the server has not received.
    #[expect(unsafe_code, reason = "Tokio's TLS streams only expose a raw descriptor")]
    pub(crate) fn reset_on_close(&self) {
        // SAFETY: `bytes` owns the socket, and keeps it open until this function returns.
        reset_on_close(unsafe { BorrowedFd::borrow_raw(self.descriptor) });
    }
}

/// Makes the close of a socket discard the bytes that the server has not received.
pub(crate) fn reset_on_close(socket: BorrowedFd<'_>) {
    // Some systems refuse the option once a connection has broken, when nothing is left to send.
    let _ = socket2::SockRef::from(&socket).set_linger(Some(Duration::ZERO));
}

pub(crate) trait Bytes: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Bytes for T {}
