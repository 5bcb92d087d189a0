//! Reads the process table from `/proc`.

use rustix::process::Pid;

use super::Process;

pub(in crate::run) fn list() -> Vec<Process> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter_map(Pid::from_raw).filter_map(read).collect()
}

pub(in crate::run) fn read(pid: Pid) -> Option<Process> {
    let text = std::fs::read(format!("/proc/{}/stat", pid.as_raw_pid())).ok()?;
    // The program's name, in parentheses, may contain any byte. It is followed by the state, the
    // parent, the group, the session and the terminal.
    let end = text.iter().rposition(|&letter| letter == b')')?;
    let rest = String::from_utf8_lossy(&text[end + 1..]);
    let mut fields = rest.split_whitespace();
    let is_zombie = fields.next()? == "Z";
    let mut numbers = fields.map_while(|field| field.parse().ok());
    let (parent, group, session) = (numbers.next()?, numbers.next()?, numbers.next()?);
    let has_terminal = numbers.next()? != 0;
    Some(Process { pid, parent, group, session, has_terminal, is_zombie })
}
