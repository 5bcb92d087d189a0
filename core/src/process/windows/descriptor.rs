//! Sockets under the names that Unix has for descriptors, and how a thread waits for them.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream};
pub(crate) use std::net::{TcpStream as PipeReader, TcpStream as PipeWriter};
pub(crate) use std::os::windows::io::BorrowedSocket as BorrowedFd;
use std::os::windows::io::{AsRawSocket, AsSocket};
use std::time::Duration;

use windows_sys::Win32::Networking::WinSock::{POLLRDNORM, POLLWRNORM, WSAPOLLFD, WSAPoll};

/// The operating system's id of a socket: a file descriptor, or a `SOCKET` on Windows.
pub type RawFd = std::os::windows::io::RawSocket;

pub(crate) trait AsRawFd {
    fn as_raw_fd(&self) -> RawFd;
}

impl<T: AsRawSocket> AsRawFd for T {
    fn as_raw_fd(&self) -> RawFd {
        self.as_raw_socket()
    }
}

pub(crate) trait AsFd {
    fn as_fd(&self) -> BorrowedFd<'_>;
}

impl AsFd for TcpStream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.as_socket()
    }
}

/// Two sockets that are connected to each other, as Windows can't poll a pipe. Neither blocks.
pub(crate) fn pipe() -> io::Result<(PipeReader, PipeWriter)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
        .or_else(|_| TcpListener::bind((Ipv6Addr::LOCALHOST, 0)))?;
    let writer = TcpStream::connect(listener.local_addr()?)?;
    let ours = writer.local_addr()?;
    let reader = loop {
        // Check who the peer is, as another program may have connected to the listener first.
        let (reader, peer) = listener.accept()?;
        if peer == ours {
            break reader;
        }
    };
    writer.set_nodelay(true)?;
    writer.set_nonblocking(true)?;
    reader.set_nonblocking(true)?;
    Ok((reader, writer))
}

/// Waits until one of the sockets is readable or closed, for at most `within`. Returns which of them
/// are.
pub(crate) fn wait_readable<const N: usize>(
    sockets: [BorrowedFd<'_>; N],
    within: Option<Duration>,
) -> io::Result<[bool; N]> {
    wait_for(POLLRDNORM, sockets, within)
}

/// Like [`wait_readable`], but waits for writability.
pub(crate) fn wait_writable<const N: usize>(
    sockets: [BorrowedFd<'_>; N],
    within: Option<Duration>,
) -> io::Result<[bool; N]> {
    wait_for(POLLWRNORM, sockets, within)
}

#[expect(unsafe_code, reason = "WSAPoll has no safe interface")]
fn wait_for<const N: usize>(
    events: i16,
    sockets: [BorrowedFd<'_>; N],
    within: Option<Duration>,
) -> io::Result<[bool; N]> {
    let number = |socket: BorrowedFd<'_>| socket.as_raw_socket().try_into().unwrap_or(usize::MAX);
    let mut fds = sockets.map(|socket| WSAPOLLFD { fd: number(socket), events, revents: 0 });
    let millis = within.map_or(-1, |time| i32::try_from(time.as_millis()).unwrap_or(i32::MAX));
    // SAFETY: the pointer is valid for N entries for as long as the call lasts.
    if unsafe { WSAPoll(fds.as_mut_ptr(), N.try_into().unwrap_or(0), millis) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(fds.map(|fd| fd.revents != 0))
}
