//! The handle of `fencelock run` to the *parent*: a separate process (`parent.rs`) that starts the
//! command, and kills it if `fencelock run` is killed. If the parent is killed,
//! `fencelock run` kills the command instead: see `Event::ParentExited`.

use std::cell::Cell;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{IoSlice, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::mpsc::Sender;
use std::thread;
use std::time::Duration;

use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::process::{Pid, Signal, WaitOptions, wait};

use super::Event;
use super::family::{Family, SignalScope};
use super::protocol::{self, PARENT_SUBCOMMAND, VARIABLES};
use super::system::has_terminal;
use crate::exit::{Failure, NOT_EXECUTABLE};

/// The parent's process name. It differs from ours, so that `killall fencelock` doesn't kill both.
pub(super) const NAME: &str = "command-guard";

/// The connection to the parent. The parent reads lines: first the command to run, then repeatedly
/// for how many ms the command may continue. It detects our exit by the closed socket. It responds
/// in lines, too: see [`protocol`].
pub(super) struct ParentHandle {
    pid: Option<Pid>,
    socket: UnixStream,
    /// The parent's process, unless it has to outlive this one.
    child: Cell<Option<Child>>,
    family: Family,
}

/// Kills and reaps the parent, as the init process of a container may not reap orphans. The
/// command's family has exited by now, or was never started, so the parent has nothing left to do.
impl Drop for ParentHandle {
    fn drop(&mut self) {
        // After a panic the command may still be running, and the parent has to kill it.
        let Some(mut child) = self.child.take().filter(|_| !thread::panicking()) else { return };
        // If `kill_orphans` has reaped the parent, its pid may have been reused.
        if matches!(child.try_wait(), Ok(None)) && child.kill().is_ok() {
            let _ = child.wait();
        }
    }
}

/// Returns the path of this program, which the parent runs, too. Linux has it in `/proc`, without
/// which the command's family couldn't be found either.
fn own_program() -> Result<PathBuf, Failure> {
    std::env::current_exe().map_err(|error| {
        let what = if cfg!(target_os = "linux") {
            format!("fencelock run needs /proc to supervise the command; mount it ({error})")
        } else {
            format!("fencelock run can't find its own program, to supervise the command: {error}")
        };
        Failure::new(NOT_EXECUTABLE, what)
    })
}

impl ParentHandle {
    pub(super) fn start(events: Sender<Event>) -> Result<Self, Failure> {
        let cannot =
            |error| Failure::new(NOT_EXECUTABLE, format!("can't start a process: {error}"));
        let (socket, parent_socket) = UnixStream::pair().map_err(cannot)?;
        fcntl_setfd(&parent_socket, FdFlags::empty()).map_err(|error| cannot(error.into()))?;
        let mut command = Command::new(own_program()?);
        command.arg0(NAME).arg(PARENT_SUBCOMMAND).arg(parent_socket.as_raw_fd().to_string());
        if !has_terminal() {
            // A signal that kills our group must not kill the parent.
            command.process_group(0);
        }
        let child = command.spawn().map_err(cannot)?;
        protocol::spawn_reader(socket.try_clone().map_err(cannot)?, events).map_err(cannot)?;
        Ok(Self {
            pid: Some(Pid::from_child(&child)),
            socket,
            child: Cell::new(Some(child)),
            family: Family::new(),
        })
    }

    /// Lets the parent outlive this process, for a command that has become a daemon.
    pub(super) fn detach(&self) {
        self.child.take();
    }

    /// Makes the parent start the command. The command inherits `files`, and so keeps them open.
    ///
    /// The first time limit is in the same write, as this process may stall right after it.
    pub(super) fn begin(
        &self,
        environment: &[String; VARIABLES.len()],
        command: &[OsString],
        files: &[File],
        time_limit: Duration,
    ) -> Result<(), Failure> {
        let mut text = format!("run {}\n", environment.len() + command.len()).into_bytes();
        let words = environment.iter().map(OsStr::new);
        for word in words.chain(command.iter().map(OsString::as_os_str)) {
            text.extend_from_slice(word.as_bytes());
            text.push(0);
        }
        text.extend_from_slice(format!("go {}\n", time_limit.as_millis()).as_bytes());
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

    /// Notes the command's process, so that its family can be found without the parent.
    pub(super) fn track(&self, command: Pid) {
        self.family.add(command);
    }

    pub(super) fn set_time_limit(&self, time: Duration) {
        self.send_line(&format!("go {}", time.as_millis()));
        self.family.refresh();
    }

    /// Makes the parent report any pending signal, followed by [`Event::SignalsReported`].
    pub(super) fn query_signal(&self, signal: i32) {
        self.send_line(&format!("heard {signal}"));
    }

    /// Sends SIGTERM to the command's family, and SIGCONT in case it is stopped. Returns whether
    /// every process could be signalled.
    pub(super) fn terminate_family(&self) -> bool {
        let is_permitted = self.signal_family(Signal::TERM);
        self.signal_family(Signal::CONT);
        is_permitted
    }

    /// Sends a signal to the command's family. Returns whether every process could be signalled.
    pub(super) fn forward_signal(&self, signal: i32) -> bool {
        Signal::from_named_raw(signal).is_none_or(|signal| self.signal_family(signal))
    }

    fn signal_family(&self, signal: Signal) -> bool {
        if !self.family.loses_orphans() {
            return self.family.signal(signal, SignalScope::Session, self.pid);
        }
        let is_permitted = self.family.may_signal(SignalScope::Session);
        // The parent sends the signal, as it has to see each member while the tree is still whole.
        self.send_line(&format!("signal {}", signal.as_raw()));
        is_permitted
    }

    pub(super) fn kill_family(&self) {
        self.family.signal(Signal::KILL, SignalScope::All, self.pid);
        if self.family.loses_orphans() {
            // The parent scans more often, so it may know further members.
            self.send_line(&format!("signal {}", Signal::KILL.as_raw()));
        }
    }

    /// Kills and reaps the family after the parent was killed.
    pub(super) fn kill_orphans(&self) {
        loop {
            self.family.signal(Signal::KILL, SignalScope::All, None);
            loop {
                match wait(WaitOptions::NOHANG) {
                    Ok(Some(_)) | Err(Errno::INTR) => {}
                    Err(_) if !self.family.loses_orphans() => return,
                    Ok(None) | Err(_) => break,
                }
            }
            if self.family.has_exited() {
                return;
            }
            thread::sleep(Duration::from_millis(5));
        }
    }

    fn send_line(&self, what: &str) {
        // If the write fails, the parent has exited, which is reported as an event.
        let _ = (&self.socket).write_all(format!("{what}\n").as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn the_command_comes_with_its_time_limit() {
        let (socket, mut other_end) = UnixStream::pair().unwrap();
        let parent =
            ParentHandle { pid: None, socket, child: Cell::new(None), family: Family::new() };
        let environment = VARIABLES.map(|_| String::new());
        let begun = parent.begin(&environment, &["true".into()], &[], Duration::from_secs(2));
        assert!(begun.is_ok());
        drop(parent);
        let mut sent = String::new();
        other_end.read_to_string(&mut sent).unwrap();
        assert!(sent.ends_with("true\0go 2000\n"), "{sent:?}");
    }
}
