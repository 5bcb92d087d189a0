//! Read and write timeouts of a socket. On Unix, the kernel enforces them.

use std::io;
use std::time::Duration;

use rustix::net::{RecvFlags, recv};
use socket2::SockRef;

use super::socket::{Bytes, WRITE_TIME};
use crate::process::descriptor::BorrowedFd;

/// A socket's timeouts. A new socket has none, and is non-blocking.
#[derive(Debug, Default)]
pub(super) struct SocketTimeout(());

#[expect(clippy::unused_self, reason = "Windows keeps the times here")]
impl SocketTimeout {
    /// Makes the socket blocking with this read timeout, or non-blocking for `None`.
    pub(super) fn set(&mut self, socket: BorrowedFd<'_>, time: Option<Duration>) -> io::Result<()> {
        let socket = SockRef::from(&socket);
        socket.set_nonblocking(time.is_none())?;
        if time.is_some() {
            socket.set_read_timeout(time)?;
            socket.set_write_timeout(Some(WRITE_TIME))?;
        }
        Ok(())
    }

    /// Temporarily makes a blocking socket non-blocking, or makes it blocking again.
    pub(super) fn pause(&mut self, socket: BorrowedFd<'_>, paused: bool) -> io::Result<()> {
        SockRef::from(&socket).set_nonblocking(paused)
    }

    pub(super) fn reading<T>(
        &self,
        bytes: &mut Bytes,
        mut read: impl FnMut(&mut Bytes) -> io::Result<T>,
    ) -> io::Result<T> {
        read(bytes)
    }

    pub(super) fn writing<T>(
        &self,
        bytes: &mut Bytes,
        mut write: impl FnMut(&mut Bytes) -> io::Result<T>,
    ) -> io::Result<T> {
        write(bytes)
    }
}

/// Returns the next byte without blocking or consuming it. `None` at the end of the stream.
pub(super) fn peek(socket: BorrowedFd<'_>) -> io::Result<Option<u8>> {
    let mut first = [0; 1];
    let (_, count) = recv(socket, &mut first, RecvFlags::PEEK | RecvFlags::DONTWAIT)?;
    Ok((count > 0).then_some(first[0]))
}
