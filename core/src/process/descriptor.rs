//! The descriptors of sockets and pipes, and how a thread waits for them.

use std::io;
pub(crate) use std::io::{PipeReader, PipeWriter, pipe};
pub(crate) use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::time::Duration;

/// The operating system's id of a socket: a file descriptor, or a `SOCKET` on Windows.
pub type RawFd = std::os::fd::RawFd;

/// Waits until one of the descriptors is readable or closed, for at most `within`. Returns which of
/// them are.
#[expect(unsafe_code, reason = "poll has no safe interface that needs no descriptor of its own")]
pub(crate) fn wait_readable<const N: usize>(
    descriptors: [BorrowedFd<'_>; N],
    within: Option<Duration>,
) -> io::Result<[bool; N]> {
    let mut fds =
        descriptors.map(|fd| libc::pollfd { fd: fd.as_raw_fd(), events: libc::POLLIN, revents: 0 });
    let millis = within.map_or(-1, |time| i32::try_from(time.as_millis()).unwrap_or(i32::MAX));
    // SAFETY: the pointer is valid for N entries for as long as the call lasts.
    if unsafe { libc::poll(fds.as_mut_ptr(), N.try_into().unwrap_or(0), millis) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(fds.map(|fd| fd.revents != 0))
}
