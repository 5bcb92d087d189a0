//! A socket that reports a broken pipe as an error and never by SIGPIPE, which kills a C program
//! that does not ignore it. The standard library's `write` suppresses the signal, but its
//! `write_vectored` (writev), which rustls prefers, does not.

use std::io::{self, Read, Write};
use std::net::TcpStream;

/// A TCP socket that never raises SIGPIPE.
#[derive(Debug)]
pub(super) struct NoSigpipeStream(pub(super) TcpStream);

impl Read for NoSigpipeStream {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.0.read(buf)
    }
}

/// Omits `write_vectored` on purpose: the default passes the first buffer to `write`.
impl Write for NoSigpipeStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::io::IoSlice;
    use std::mem::MaybeUninit;
    use std::net::{Shutdown, TcpListener};
    use std::ptr;

    use super::*;
    use crate::process::signals::without_sigpipe;

    /// Whether writing to a closed socket raises SIGPIPE. The signal is blocked, so it stays pending.
    #[expect(unsafe_code, reason = "signal masks have no safe interface")]
    fn raises_sigpipe(write: impl FnOnce(TcpStream) -> io::Result<usize> + Send) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        let on_a_thread = || {
            let mut signals = MaybeUninit::uninit();
            // SAFETY: the set is initialised before it is read, and the mask is this thread's.
            unsafe {
                libc::sigemptyset(signals.as_mut_ptr());
                libc::sigaddset(signals.as_mut_ptr(), libc::SIGPIPE);
                libc::pthread_sigmask(libc::SIG_BLOCK, signals.as_ptr(), ptr::null_mut());
            }
            assert_eq!(write(stream).unwrap_err().kind(), io::ErrorKind::BrokenPipe);
            // SAFETY: sigpending initialises the set that is read then.
            unsafe {
                libc::sigpending(signals.as_mut_ptr());
                libc::sigismember(signals.as_ptr(), libc::SIGPIPE) == 1
            }
        };
        std::thread::scope(|scope| scope.spawn(on_a_thread).join().unwrap())
    }

    #[test]
    fn a_broken_pipe_is_an_error_and_no_signal() {
        let pieces = || [IoSlice::new(b"a"), IoSlice::new(b"b")];
        // Control: a plain `TcpStream` does raise the signal.
        assert!(raises_sigpipe(|mut stream| stream.write_vectored(&pieces())));
        assert!(!raises_sigpipe(|stream| NoSigpipeStream(stream).write_vectored(&pieces())));
        assert!(!raises_sigpipe(|stream| NoSigpipeStream(stream).write(b"a")));
        assert!(!raises_sigpipe(|mut stream| without_sigpipe(|| stream.write_vectored(&pieces()))));
    }
}
