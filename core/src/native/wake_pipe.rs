//! Wakes a thread that waits on its lane for a grant.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::task::Wake;
use std::time::Duration;

use crate::process::descriptor::{
    AsFd, AsRawFd, BorrowedFd, PipeReader, PipeWriter, pipe, wait_readable,
};
use crate::process::fork::{Inherited, ProcessLocal, are_descriptors_closed};

/// A pipe by which another thread wakes a thread that is blocked on its lane.
#[derive(Debug)]
pub(super) struct WakePipe(ProcessLocal<Pipe>);

#[derive(Debug)]
struct Pipe {
    reader: PipeReader,
    writer: PipeWriter,
    _inherited: [Inherited; 2],
}

impl Wake for WakePipe {
    fn wake(self: Arc<Self>) {
        if let Some(pipe) = self.0.get() {
            // The pipe can't be full: each wait drains it, and is woken only once.
            let _ = (&pipe.writer).write(&[1]);
        }
    }
}

impl WakePipe {
    pub(super) fn new() -> io::Result<Self> {
        let (reader, writer) = pipe()?;
        let inherited = [reader.as_raw_fd(), writer.as_raw_fd()].map(Inherited::register);
        Ok(Self(ProcessLocal::new(Pipe { reader, writer, _inherited: inherited })))
    }

    /// Waits until the socket is readable or the pipe is woken, for at most `within`. Returns
    /// whether the socket is to be read.
    pub(super) fn wait(
        &self,
        socket: BorrowedFd<'_>,
        within: Option<Duration>,
    ) -> io::Result<bool> {
        let Some(pipe) = self.0.get() else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        let [socket, wake_pipe] = wait_readable([socket, pipe.reader.as_fd()], within)?;
        // If the program has closed all descriptors, their numbers may belong to other files by now.
        if are_descriptors_closed() {
            return Err(io::ErrorKind::NotConnected.into());
        }
        if wake_pipe {
            let _ = (&pipe.reader).read(&mut [0; 16]);
        }
        Ok(socket && !wake_pipe)
    }
}
