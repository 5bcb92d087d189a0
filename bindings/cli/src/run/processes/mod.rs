//! The system's process table.

#[cfg_attr(target_os = "linux", path = "linux.rs")]
#[cfg_attr(target_os = "macos", path = "macos.rs")]
#[cfg_attr(not(any(target_os = "linux", target_os = "macos")), path = "other.rs")]
mod table;

use rustix::process::Pid;

pub(super) use self::table::{list, read};

/// An entry of the process table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Process {
    pub(super) pid: Pid,
    pub(super) parent: i32,
    /// The process group; 0 if it was created outside our container. The same holds for `session`.
    pub(super) group: i32,
    pub(super) session: i32,
    pub(super) has_terminal: bool,
    pub(super) is_zombie: bool,
}

impl Process {
    /// Whether the process has left `session` for one without a terminal.
    pub(super) fn is_daemon(&self, session: i32) -> bool {
        self.session != session && !self.has_terminal
    }
}
