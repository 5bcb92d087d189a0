//! The command's family: the command and all of its descendants.
//!
//! A process group is not enough: `timeout`, shells with job control and `sudo` start groups of
//! their own. In a terminal the command shares our group with the rest of a pipeline and the
//! enclosing script. A process that has started a session without a terminal, by `setsid`, is a
//! daemon: it and its descendants no longer belong to the family.
//!
//! On Linux we adopt orphans, so every member stays our descendant. On macOS an orphan becomes a
//! child of init, so the family is *tracked*: we remember the members that a scan has found, and
//! count all processes in their groups. Without a terminal, the command leads such a group.
//!
//! What the search on macOS can miss:
//!
//! - In a terminal, `fencelock` can miss a background process whose parent exits quickly. An
//!   example is `sh -c 'worker &'`.
//! - Without a terminal (under cron or launchd), `fencelock` also finds most background processes
//!   whose parent has exited. It can miss only those that have left the command's process group.
//!   For example, `timeout` starts a group of its own, as in `sh -c 'timeout 60 worker &'`.
//! - If someone kills the watchdog process `command-guard`, `fencelock` kills the command.
//!   Processes that the command started in the last second or so might survive. If `fencelock` and
//!   `command-guard` are killed at the same time, the command keeps running.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::time::Instant;

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, getpid, kill_process, test_kill_process, test_kill_process_group,
};

use super::processes::{self, Process};
use super::system::adopts_orphans;

/// Which members of the family get a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SignalScope {
    /// Only processes of our session. `sudo` and `script` forward signals to the commands that they
    /// run in a new session.
    Session,
    All,
}

/// The family, as this process knows it.
pub(super) struct Family {
    loses_orphans: bool,
    /// If orphans are lost, the members' ids. They are also the ids of the groups that they created.
    known: RefCell<HashSet<Pid>>,
    /// Until when `refresh` does not scan.
    fresh_until: Cell<Instant>,
}

impl Family {
    pub(super) fn new() -> Self {
        Self {
            loses_orphans: !adopts_orphans(),
            known: RefCell::default(),
            fresh_until: Cell::new(Instant::now()),
        }
    }

    /// Whether the family may have members that are no longer our descendants.
    pub(super) fn loses_orphans(&self) -> bool {
        self.loses_orphans
    }

    /// Adds the command, which may exit before the first scan and leave its group behind.
    pub(super) fn add(&self, command: Pid) {
        if self.loses_orphans {
            self.known.borrow_mut().insert(command);
        }
    }

    /// Scans a tracked family. Call it regularly, to find new members while their parents live, and
    /// to forget ids before the system reuses them.
    ///
    /// Each scan is followed by a pause as long as it took. Callers refresh at each event, and would
    /// fall ever further behind events that come faster than scans.
    pub(super) fn refresh(&self) {
        let begun = Instant::now();
        if self.loses_orphans && begun >= self.fresh_until.get() {
            self.scan(SignalScope::Session);
            self.fresh_until.set(begun + 2 * begun.elapsed());
        }
    }

    /// Sends a signal to all members, except `spared`. Returns false if we lack the permission for
    /// one, as for a process that `sudo` runs as another user.
    pub(super) fn signal(&self, signal: Signal, scope: SignalScope, spared: Option<Pid>) -> bool {
        let (mut signalled, mut is_permitted) = (HashSet::new(), true);
        // Repeat, as a process may have been spawned during the scan.
        loop {
            let found = self.scan(scope).into_iter().map(|member| member.pid);
            let new: Vec<_> = found.filter(|pid| signalled.insert(*pid)).collect();
            if new.is_empty() {
                return is_permitted;
            }
            for pid in new.into_iter().filter(|pid| Some(*pid) != spared) {
                is_permitted &= kill_process(pid, signal) != Err(Errno::PERM);
            }
        }
    }

    /// Whether we have the permission to signal all members.
    pub(super) fn may_signal(&self, scope: SignalScope) -> bool {
        self.scan(scope).iter().all(|member| test_kill_process(member.pid) != Err(Errno::PERM))
    }

    /// Whether all members have exited. Unless the family is tracked, ask only while `wait` reports
    /// a child.
    pub(super) fn has_exited(&self) -> bool {
        // Check twice, as a member may have left an orphan during the first scan.
        (0..2).all(|_| {
            if self.loses_orphans {
                // The init process of a container may never reap a zombie.
                self.scan(SignalScope::All).iter().all(|member| member.is_zombie)
            } else {
                !has_children()
            }
        })
    }

    /// Lists parents before their children, so that a shell is signalled before it can spawn more.
    fn scan(&self, scope: SignalScope) -> Vec<Process> {
        let (us, session, all) = (getpid().as_raw_pid(), session(), processes::list());
        let mut known = self.known.borrow_mut();
        let is_known = |process: &&Process| {
            process.session == session
                && (known.contains(&process.pid)
                    || Pid::from_raw(process.group).is_some_and(|group| known.contains(&group)))
        };
        let tracked: HashSet<i32> =
            all.iter().filter(is_known).map(|process| process.pid.as_raw_pid()).collect();
        let mut children: HashMap<i32, Vec<Process>> = HashMap::new();
        for process in all {
            let is_orphan =
                tracked.contains(&process.pid.as_raw_pid()) && !tracked.contains(&process.parent);
            children.entry(if is_orphan { us } else { process.parent }).or_default().push(process);
        }
        let (mut found, mut parents) = (Vec::new(), vec![us]);
        while let Some(parent) = parents.pop() {
            for child in children.remove(&parent).unwrap_or_default() {
                if child.session == session
                    || scope == SignalScope::All && !child.is_daemon(session)
                {
                    found.push(child);
                    parents.push(child.pid.as_raw_pid());
                }
            }
        }
        if self.loses_orphans {
            known.retain(|&id| is_in_use(id));
            known.extend(found.iter().map(|member| member.pid));
        }
        found
    }
}

/// Whether a process or a group has this id. Until neither has, no new process can get it.
fn is_in_use(id: Pid) -> bool {
    test_kill_process(id) != Err(Errno::SRCH) || test_kill_process_group(id) != Err(Errno::SRCH)
}

/// Whether a child of this process still belongs to the family. Daemons don't count.
fn has_children() -> bool {
    let (us, session) = (getpid().as_raw_pid(), session());
    let mut children =
        processes::list().into_iter().filter(|process| process.parent == us).peekable();
    // If no child is visible, /proc may be hiding other users' processes, so assume that one
    // exists.
    children.peek().is_none() || children.any(|child| !child.is_daemon(session))
}

/// Whether this child of ours has become a daemon.
pub(super) fn is_daemon(child: Pid) -> bool {
    processes::read(child).is_some_and(|process| process.is_daemon(session()))
}

pub(super) fn session() -> i32 {
    processes::read(getpid()).map_or(0, |us| us.session)
}

/// Returns our process group; `None` if it belongs to another container.
pub(super) fn group() -> Option<Pid> {
    processes::read(getpid()).and_then(|us| Pid::from_raw(us.group))
}

/// Returns the ancestors of this process, starting with its parent.
pub(super) fn ancestors() -> impl Iterator<Item = i32> {
    let parent = |&pid: &i32| {
        processes::read(Pid::from_raw(pid)?).map(|process| process.parent).filter(|&it| it > 0)
    };
    std::iter::successors(parent(&getpid().as_raw_pid()), parent)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    fn count_reads() -> usize {
        let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix("syscr: ")).unwrap().parse().unwrap()
    }

    #[test]
    fn only_the_ancestors_are_read() {
        let start = |_| Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let others: Vec<_> = (0..100).map(start).collect();
        let before = count_reads();
        let found: Vec<_> = ancestors().collect();
        let reads = count_reads() - before;
        for mut other in others {
            other.wait().unwrap();
        }
        assert_eq!(found[0].cast_unsigned(), std::os::unix::process::parent_id());
        assert!(reads <= 10 * (found.len() + 2), "{reads} reads for {found:?}");
    }
}
