//! Moves the bytes of a connection: by TCP, by TLS over TCP, or by a Unix socket, blocking or not.

#![cfg_attr(windows, expect(clippy::match_same_arms, reason = "see `without_unix.rs`"))]

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use socket2::SockRef;

use super::blocking::is_passing;
use super::patience::{Patience, peek};
use crate::backend::net::tls::TlsSocket;
use crate::backend::net::unix::UnixStream;
use crate::process::descriptor::{AsFd, AsRawFd, BorrowedFd, RawFd};
use crate::process::fork::{Inherited, Native};

/// A write that blocks waits so long for room.
pub(super) const WRITE_TIME: Duration = Duration::from_secs(5);

/// A socket that a forked child closes on its own and never touches again.
#[derive(Debug)]
pub(in crate::backend::redis) struct Socket {
    bytes: Native<Bytes>,
    patience: Patience,
    _inherited: Inherited,
    /// How long a round trip took when the socket was opened.
    pub(in crate::backend::redis) round_trip: Duration,
}

/// What moves the bytes.
#[derive(Debug)]
pub(super) enum Bytes {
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
    pub(super) fn new(bytes: Bytes, round_trip: Duration) -> Self {
        let inherited = Inherited::register(bytes.as_fd().as_raw_fd());
        Self {
            bytes: Native::new(bytes),
            patience: Patience::default(),
            _inherited: inherited,
            round_trip,
        }
    }

    /// The socket's descriptor.
    pub(super) fn descriptor(&self) -> io::Result<BorrowedFd<'_>> {
        self.bytes.get().map(AsFd::as_fd).ok_or_else(forked)
    }

    pub(super) fn raw_descriptor(&self) -> io::Result<RawFd> {
        Ok(self.descriptor()?.as_raw_fd())
    }

    /// The address of this end; `None` for a Unix socket.
    pub(super) fn own_address(&self) -> Option<SocketAddr> {
        SockRef::from(&self.descriptor().ok()?).local_addr().ok()?.as_socket()
    }

    /// Has reads and writes wait, or return at once if `wakes_up` is `None`. Reads that wait return
    /// this often, so that the caller can look at the clock.
    pub(super) fn set_blocking(&mut self, wakes_up: Option<Duration>) -> io::Result<()> {
        self.patience.set(self.bytes.get().ok_or_else(forked)?.as_fd(), wakes_up)
    }

    fn pause_waiting(&mut self, paused: bool) -> io::Result<()> {
        self.patience.pause(self.bytes.get().ok_or_else(forked)?.as_fd(), paused)
    }

    /// Does something without waiting, with a socket that waits otherwise.
    pub(super) fn at_once<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> io::Result<T>,
    ) -> io::Result<T> {
        self.pause_waiting(true)?;
        let done = work(self);
        self.pause_waiting(false)?;
        done
    }

    /// Whether the other end has closed the connection, or has sent something other than messages
    /// while nobody `expects` an answer. With TLS, only the first is known: it also sends messages
    /// of its own.
    pub(super) fn is_ended(&self, expects: bool) -> bool {
        let Ok(descriptor) = self.descriptor() else { return true };
        match peek(descriptor) {
            Ok(None) => true,
            Ok(Some(first)) => !expects && !self.is_by_records() && first != b'>',
            Err(error) => !is_passing(&error),
        }
    }

    /// Whether bytes have come that the descriptor does not show, as TLS has decrypted them
    /// already.
    pub(super) fn has_read_ahead(&self) -> bool {
        match self.bytes.get() {
            Some(Bytes::Tls(tls)) => tls.has_read_ahead(),
            _ => false,
        }
    }

    /// Whether a read that fills only a part of the buffer may leave more to be read.
    pub(super) fn is_by_records(&self) -> bool {
        matches!(self.bytes.get(), Some(Bytes::Tls(_)))
    }

    /// Whether TLS has bytes that were not written yet. An empty write goes on with them.
    pub(super) fn is_behind(&self) -> bool {
        matches!(self.bytes.get(), Some(Bytes::Tls(tls)) if tls.is_behind())
    }
}

impl Read for Socket {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.patience.reading(self.bytes.get_mut().ok_or_else(forked)?, |bytes| match bytes {
            Bytes::Tcp(stream) => stream.read(buf),
            Bytes::Unix(stream) => stream.read(buf),
            Bytes::Tls(tls) => tls.read(buf),
        })
    }
}

impl Write for Socket {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.patience.writing(self.bytes.get_mut().ok_or_else(forked)?, |bytes| match bytes {
            Bytes::Tcp(stream) => stream.write(buf),
            Bytes::Unix(stream) => stream.write(buf),
            Bytes::Tls(tls) => tls.write(buf),
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        self.patience.writing(self.bytes.get_mut().ok_or_else(forked)?, |bytes| match bytes {
            // These streams have no buffer.
            Bytes::Tcp(_) | Bytes::Unix(_) => Ok(()),
            Bytes::Tls(tls) => tls.seal(),
        })
    }
}
