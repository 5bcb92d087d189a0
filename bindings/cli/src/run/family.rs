//! The command's family: the command and all of its descendants.
//!
//! A process group is not enough: `timeout`, shells with job control and `sudo` start groups of
//! their own. In a terminal the command shares our group with the rest of a pipeline and the
//! enclosing script. A process that has started a session without a terminal, by `setsid`, is a
//! daemon: it and its descendants no longer belong to the family.

use std::collections::{HashMap, HashSet};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, kill_process};

/// An entry of the system's process table.
#[derive(Clone, Copy, Debug)]
struct Process {
    pid: Pid,
    parent: i32,
    /// The process group; 0 if it was created outside our container. The same holds for `session`.
    group: i32,
    session: i32,
    has_terminal: bool,
}

/// Which members of the family get a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SignalScope {
    /// Only processes of our session. `sudo` and `script` forward signals to the commands that they
    /// run in a new session.
    Session,
    All,
}

/// Sends a signal to all descendants of this process, except `spared`. Returns the processes that
/// we lack the permission to signal, such as those that `sudo` runs as another user.
pub(super) fn signal(signal: Signal, scope: SignalScope, spared: Option<Pid>) -> Vec<Pid> {
    let (mut signalled, mut refused) = (HashSet::new(), Vec::new());
    // Repeat, as a process may have been spawned during the scan.
    loop {
        let found = descendants(scope);
        let new: Vec<_> = found.into_iter().filter(|pid| signalled.insert(*pid)).collect();
        if new.is_empty() {
            return refused;
        }
        for pid in new.into_iter().filter(|pid| Some(*pid) != spared) {
            if kill_process(pid, signal) == Err(Errno::PERM) {
                refused.push(pid);
            }
        }
    }
}

/// Whether a child of this process still belongs to the family. Daemons don't count.
pub(super) fn has_children() -> bool {
    let (us, session) = (getpid().as_raw_pid(), session());
    let mut children = processes().into_iter().filter(|process| process.parent == us).peekable();
    // If no child is visible, /proc may be hiding other users' processes, so assume that one
    // exists.
    children.peek().is_none() || children.any(|child| !child.is_daemon(session))
}

/// Whether this child of ours has become a daemon.
pub(super) fn is_daemon(child: Pid) -> bool {
    Process::read(child.as_raw_pid()).is_some_and(|process| process.is_daemon(session()))
}

pub(super) fn session() -> i32 {
    Process::read(getpid().as_raw_pid()).map_or(0, |us| us.session)
}

/// Returns our process group; `None` if it belongs to another container.
pub(super) fn group() -> Option<Pid> {
    Process::read(getpid().as_raw_pid()).and_then(|us| Pid::from_raw(us.group))
}

/// Returns the ancestors of this process, starting with its parent.
pub(super) fn ancestors() -> impl Iterator<Item = i32> {
    let all: HashMap<i32, i32> =
        processes().into_iter().map(|process| (process.pid.as_raw_pid(), process.parent)).collect();
    let parent = move |pid: &i32| all.get(pid).copied().filter(|&parent| parent > 0);
    std::iter::successors(parent(&getpid().as_raw_pid()), parent)
}

/// Lists parents before their children, so that a shell is signalled before it can spawn more.
fn descendants(scope: SignalScope) -> Vec<Pid> {
    let session = session();
    let mut children: HashMap<i32, Vec<Process>> = HashMap::new();
    for process in processes() {
        children.entry(process.parent).or_default().push(process);
    }
    let mut found = Vec::new();
    let mut parents = vec![getpid().as_raw_pid()];
    while let Some(parent) = parents.pop() {
        for child in children.remove(&parent).unwrap_or_default() {
            if child.session == session || scope == SignalScope::All && !child.is_daemon(session) {
                found.push(child.pid);
                parents.push(child.pid.as_raw_pid());
            }
        }
    }
    found
}

impl Process {
    fn is_daemon(&self, session: i32) -> bool {
        self.session != session && !self.has_terminal
    }

    #[cfg(target_os = "linux")]
    fn read(pid: i32) -> Option<Self> {
        let text = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
        // The program's name, in parentheses, may contain any byte. It is followed by the state,
        // the parent, the group, the session and the terminal.
        let end = text.iter().rposition(|&letter| letter == b')')?;
        let rest = String::from_utf8_lossy(&text[end + 1..]);
        let mut numbers = rest.split_whitespace().skip(1).map_while(|field| field.parse().ok());
        let (parent, group, session) = (numbers.next()?, numbers.next()?, numbers.next()?);
        let has_terminal = numbers.next()? != 0;
        Some(Self { pid: Pid::from_raw(pid)?, parent, group, session, has_terminal })
    }

    #[cfg(not(target_os = "linux"))]
    fn read(pid: i32) -> Option<Self> {
        processes().into_iter().find(|process| process.pid.as_raw_pid() == pid)
    }
}

#[cfg(target_os = "linux")]
fn processes() -> Vec<Process> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter_map(Process::read).collect()
}

#[cfg(not(target_os = "linux"))]
fn processes() -> Vec<Process> {
    let mut ps = std::process::Command::new("ps");
    let output = ps.args(["-A", "-o", "pid=,ppid=,pgid=,tty="]).output().map(|done| done.stdout);
    let output = String::from_utf8_lossy(&output.unwrap_or_default()).into_owned();
    let read = |line: &str| {
        let mut fields = line.split_whitespace();
        let pid = Pid::from_raw(fields.next()?.parse().ok()?)?;
        let (parent, group) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        let has_terminal = !matches!(fields.next()?, "?" | "??" | "-");
        let session = rustix::process::getsid(Some(pid)).map_or(0, Pid::as_raw_pid);
        Some(Process { pid, parent, group, session, has_terminal })
    };
    output.lines().filter_map(read).collect()
}
