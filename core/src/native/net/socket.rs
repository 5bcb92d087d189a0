//! A socket over TCP, TLS or a Unix socket, in blocking or non-blocking mode.

#![cfg_attr(windows, expect(clippy::match_same_arms, reason = "see `without_unix.rs`"))]

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use super::socket_timeout::{SocketTimeout, peek};
use crate::native::net::tls::TlsSocket;
use crate::native::net::unix::UnixStream;
use crate::process::descriptor::{AsFd, AsRawFd, BorrowedFd, RawFd};
use crate::process::fork::{Inherited, ProcessLocal};

/// The timeout of a blocking write.
pub(super) const WRITE_TIME: Duration = Duration::from_secs(5);

/// A socket that a forked child closes on its own and never touches again.
#[derive(Debug)]
pub(crate) struct Socket {
    bytes: ProcessLocal<Bytes>,
    timeout: SocketTimeout,
    _inherited: Inherited,
}

/// The stream underneath a [`Socket`].
#[derive(Debug)]
pub(crate) enum Bytes {
    Tcp(TcpStream),
    Unix(UnixStream),
    Tls(Box<TlsSocket>),
}

impl AsFd for Bytes {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Tcp(stream) => stream.as_fd(),
            Self::Unix(stream) => stream.as_fd(),
            Self::Tls(tls) => tls.as_fd(),
        }
    }
}

fn forked() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the connection belongs to the parent process")
}

impl Socket {
    pub(crate) fn new(bytes: Bytes) -> Self {
        let inherited = Inherited::register(bytes.as_fd().as_raw_fd());
        Self {
            bytes: ProcessLocal::new(bytes),
            timeout: SocketTimeout::default(),
            _inherited: inherited,
        }
    }

    /// The socket's descriptor.
    pub(crate) fn descriptor(&self) -> io::Result<BorrowedFd<'_>> {
        self.bytes.get().map(AsFd::as_fd).ok_or_else(forked)
    }

    /// Makes the close discard the bytes that the server has not received.
    pub(crate) fn reset_on_close(&self) {
        if let Ok(socket) = self.descriptor() {
            super::reset_on_close(socket);
        }
    }

    pub(crate) fn raw_descriptor(&self) -> io::Result<RawFd> {
        Ok(self.descriptor()?.as_raw_fd())
    }

    /// Makes the socket blocking, or non-blocking if `read_timeout` is `None`. A blocking read times out
    /// after `read_timeout`, so that the caller can check its deadline.
    pub(crate) fn set_blocking(&mut self, read_timeout: Option<Duration>) -> io::Result<()> {
        self.timeout.set(self.bytes.get().ok_or_else(forked)?.as_fd(), read_timeout)
    }

    fn pause_blocking(&mut self, paused: bool) -> io::Result<()> {
        self.timeout.pause(self.bytes.get().ok_or_else(forked)?.as_fd(), paused)
    }

    /// Runs `work` with a blocking socket temporarily in non-blocking mode.
    pub(crate) fn without_blocking<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> io::Result<T>,
    ) -> io::Result<T> {
        self.pause_blocking(true)?;
        let done = work(self);
        self.pause_blocking(false)?;
        done
    }

    /// Whether a read would return at once: with bytes, the end of the stream, or an error.
    pub(crate) fn is_readable(&self) -> bool {
        let peeked = self.descriptor().and_then(peek);
        self.has_read_ahead() || !peeked.is_err_and(|error| is_transient(&error))
    }

    /// Whether TLS has buffered decrypted bytes, which polling the descriptor would not reveal.
    pub(crate) fn has_read_ahead(&self) -> bool {
        match self.bytes.get() {
            Some(Bytes::Tls(tls)) => tls.has_read_ahead(),
            _ => false,
        }
    }

    /// Whether a read that fills only a part of the buffer may leave more to be read.
    pub(crate) fn reads_by_record(&self) -> bool {
        matches!(self.bytes.get(), Some(Bytes::Tls(_)))
    }

    /// Whether TLS has buffered bytes that are still to be written. An empty write flushes them.
    pub(crate) fn has_unsent_bytes(&self) -> bool {
        matches!(self.bytes.get(), Some(Bytes::Tls(tls)) if tls.has_unsent_bytes())
    }
}

impl Read for Socket {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.timeout.reading(self.bytes.get_mut().ok_or_else(forked)?, |bytes| match bytes {
            Bytes::Tcp(stream) => stream.read(buf),
            Bytes::Unix(stream) => stream.read(buf),
            Bytes::Tls(tls) => tls.read(buf),
        })
    }
}

impl Write for Socket {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.timeout.writing(self.bytes.get_mut().ok_or_else(forked)?, |bytes| match bytes {
            Bytes::Tcp(stream) => stream.write(buf),
            Bytes::Unix(stream) => stream.write(buf),
            Bytes::Tls(tls) => tls.write(buf),
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        self.timeout.writing(self.bytes.get_mut().ok_or_else(forked)?, |bytes| match bytes {
            // These streams have no buffer.
            Bytes::Tcp(_) | Bytes::Unix(_) => Ok(()),
            Bytes::Tls(tls) => tls.flush_records(),
        })
    }
}

/// Whether a read or a write has only been interrupted, or has timed out.
pub(crate) fn is_transient(error: &io::Error) -> bool {
    use io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
    matches!(error.kind(), Interrupted | TimedOut | WouldBlock)
}
