//! The command's parent, as `fencelock run` sees it: a process of its own (`parent.rs`), which ends the command if
//! this one is killed. If that one is killed, this one does so: see `Event::Alone`.

use std::cell::Cell;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{IoSlice, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::sync::mpsc::Sender;
use std::thread;
use std::time::Duration;

use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::process::{Pid, Signal, WaitOptions, wait};

use super::Event;
use super::family::{self, Reach};
use super::protocol::{self, GUARD, VARIABLES};
use super::system::has_terminal;
use crate::exit::{Failure, NOT_EXECUTABLE};

/// What it is called in lists of processes: `killall fencelock` is not to find both.
pub(super) const NAME: &str = "command-guard";

/// The guard reads lines: first the command to run, then again and again for how many ms the
/// command may go on. If we end, its connection ends. The guard answers in lines, too: see
/// [`protocol`].
pub(super) struct Guard {
    pid: Option<Pid>,
    socket: UnixStream,
    /// The guard's process, unless it has to outlive this one.
    child: Cell<Option<Child>>,
}

/// Ends the guard, and waits for it: the first process of a container may wait for no orphans. The
/// command's family has ended by now, or was never started, so the guard has nothing left to do.
impl Drop for Guard {
    fn drop(&mut self) {
        // After a panic the command may still run, and the guard has to end it.
        let Some(mut child) = self.child.take().filter(|_| !thread::panicking()) else { return };
        // If `end_alone` has waited for the guard, its pid may be another process's by now.
        if matches!(child.try_wait(), Ok(None)) && child.kill().is_ok() {
            let _ = child.wait();
        }
    }
}

impl Guard {
    pub(super) fn start(events: Sender<Event>) -> Result<Self, Failure> {
        let cannot =
            |error| Failure::new(NOT_EXECUTABLE, format!("can't start a process: {error}"));
        let (socket, its) = UnixStream::pair().map_err(cannot)?;
        fcntl_setfd(&its, FdFlags::empty()).map_err(|error| cannot(error.into()))?;
        let program = std::env::current_exe().map_err(cannot)?;
        let mut command = Command::new(program);
        command.arg0(NAME).arg(GUARD).arg(its.as_raw_fd().to_string());
        if !has_terminal() {
            // A signal that kills our group must not kill the guard.
            command.process_group(0);
        }
        let child = command.spawn().map_err(cannot)?;
        protocol::report(socket.try_clone().map_err(cannot)?, events).map_err(cannot)?;
        Ok(Self { pid: Some(Pid::from_child(&child)), socket, child: Cell::new(Some(child)) })
    }

    /// Lets the guard outlive this process, as the parent of a command that has become a daemon.
    pub(super) fn detach(&self) {
        self.child.take();
    }

    /// Has the guard start the command. The files stay open for as long as the command lives.
    pub(super) fn begin(
        &self,
        environment: &[String; VARIABLES.len()],
        command: &[OsString],
        files: &[File],
    ) -> Result<(), Failure> {
        let mut text = format!("run {}\n", environment.len() + command.len()).into_bytes();
        let words = environment.iter().map(OsStr::new);
        for word in words.chain(command.iter().map(OsString::as_os_str)) {
            text.extend_from_slice(word.as_bytes());
            text.push(0);
        }
        let files: Vec<BorrowedFd<'_>> = files.iter().map(File::as_fd).take(1).collect();
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !files.is_empty() {
            control.push(SendAncillaryMessage::ScmRights(&files));
        }
        let first = [IoSlice::new(&text[..1])];
        sendmsg(&self.socket, &first, &mut control, SendFlags::empty())
            .map_err(std::io::Error::from)
            .and_then(|_| (&self.socket).write_all(&text[1..]))
            .map_err(|error| {
                Failure::new(
                    NOT_EXECUTABLE,
                    format!("the process that guards the command was killed: {error}"),
                )
            })
    }

    pub(super) fn may_go_on_for(&self, time: Duration) {
        self.tell(&format!("go {}", time.as_millis()));
    }

    /// Has it tell whether it has got a signal, and then [`Event::AllTold`].
    pub(super) fn ask_for(&self, signal: i32) {
        self.tell(&format!("heard {signal}"));
    }

    /// Asks the command's family to end, even if it is stopped. Returns whether all got the signal.
    pub(super) fn ask_to_end(&self) -> bool {
        let refused = family::signal(Signal::TERM, Reach::Near, self.pid);
        family::signal(Signal::CONT, Reach::Near, self.pid);
        refused.is_empty()
    }

    /// Sends a signal to the command's family. Returns whether all got it.
    pub(super) fn pass_on(&self, signal: i32) -> bool {
        Signal::from_named_raw(signal)
            .is_none_or(|signal| family::signal(signal, Reach::Near, self.pid).is_empty())
    }

    pub(super) fn kill_family(&self) {
        family::signal(Signal::KILL, Reach::All, self.pid);
    }

    /// The command's parent was killed. The family is ours now, and the command itself was killed with it.
    #[expect(clippy::unused_self, reason = "Windows needs it")]
    pub(super) fn end_alone(&self) {
        loop {
            family::signal(Signal::KILL, Reach::All, None);
            loop {
                match wait(WaitOptions::NOHANG) {
                    Ok(Some(_)) | Err(Errno::INTR) => {}
                    Ok(None) => break,
                    Err(_) => return,
                }
            }
            if !family::has_children() && !family::has_children() {
                return;
            }
            thread::sleep(Duration::from_millis(5));
        }
    }

    fn tell(&self, what: &str) {
        // An event reports its end.
        let _ = (&self.socket).write_all(format!("{what}\n").as_bytes());
    }
}
