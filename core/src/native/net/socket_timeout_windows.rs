//! Read and write timeouts of a socket. Windows may lose data when a socket's native timeout
//! expires, so the socket stays non-blocking, and the thread polls it.

use std::io;
use std::mem::MaybeUninit;
use std::time::Duration;

use socket2::SockRef;

use super::socket::{Bytes, WRITE_TIME};
use crate::process::descriptor::{AsFd, BorrowedFd, wait_readable, wait_writable};

/// A socket's timeouts. A new socket has none, and is non-blocking.
#[derive(Debug, Default)]
pub(super) struct SocketTimeout {
    time: Option<Duration>,
    paused: bool,
}

type Wait = fn([BorrowedFd<'_>; 1], Option<Duration>) -> io::Result<[bool; 1]>;

#[expect(clippy::unnecessary_wraps, reason = "they can fail on Unix")]
impl SocketTimeout {
    /// Makes the socket blocking with this read timeout, or non-blocking for `None`.
    pub(super) fn set(&mut self, _: BorrowedFd<'_>, time: Option<Duration>) -> io::Result<()> {
        self.time = time;
        Ok(())
    }

    /// Temporarily makes a blocking socket non-blocking, or makes it blocking again.
    pub(super) fn pause(&mut self, _: BorrowedFd<'_>, paused: bool) -> io::Result<()> {
        self.paused = paused;
        Ok(())
    }

    pub(super) fn reading<T>(
        &self,
        bytes: &mut Bytes,
        read: impl FnMut(&mut Bytes) -> io::Result<T>,
    ) -> io::Result<T> {
        self.retry_until_timeout(bytes, read, wait_readable, self.time)
    }

    pub(super) fn writing<T>(
        &self,
        bytes: &mut Bytes,
        write: impl FnMut(&mut Bytes) -> io::Result<T>,
    ) -> io::Result<T> {
        self.retry_until_timeout(bytes, write, wait_writable, self.time.and(Some(WRITE_TIME)))
    }

    fn retry_until_timeout<T>(
        &self,
        bytes: &mut Bytes,
        mut work: impl FnMut(&mut Bytes) -> io::Result<T>,
        wait: Wait,
        within: Option<Duration>,
    ) -> io::Result<T> {
        loop {
            let done = work(bytes);
            let would_block =
                matches!(&done, Err(error) if error.kind() == io::ErrorKind::WouldBlock);
            let waits = would_block && within.is_some() && !self.paused;
            if !waits || wait([bytes.as_fd()], within)? == [false] {
                return done;
            }
        }
    }
}

/// Returns the next byte without blocking or consuming it. `None` at the end of the stream.
#[expect(unsafe_code, reason = "socket2 peeks into bytes that may be uninitialised")]
pub(super) fn peek(socket: BorrowedFd<'_>) -> io::Result<Option<u8>> {
    let mut first = [MaybeUninit::new(0)];
    let count = SockRef::from(&socket).peek(&mut first)?;
    // SAFETY: the byte was initialised above.
    Ok((count > 0).then_some(unsafe { first[0].assume_init() }))
}
