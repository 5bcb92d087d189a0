//! Reads the process table from `ps`, on systems other than Linux and macOS.

use std::io::read_to_string;
use std::process::{Command, Stdio};

use rustix::process::{Pid, getsid};

use super::Process;

pub(in crate::run) fn list() -> Vec<Process> {
    let options = ["-A", "-opid=", "-oppid=", "-opgid=", "-otty=", "-ostat="];
    let Ok(mut ps) = Command::new("ps").args(options).stdout(Stdio::piped()).spawn() else {
        return Vec::new();
    };
    let text = ps.stdout.take().and_then(|pipe| read_to_string(pipe).ok()).unwrap_or_default();
    // This may fail in the parent, where another thread reaps all children.
    let _ = ps.wait();
    text.lines().filter_map(parse).filter(|process| process.pid != Pid::from_child(&ps)).collect()
}

pub(in crate::run) fn read(pid: Pid) -> Option<Process> {
    list().into_iter().find(|process| process.pid == pid)
}

fn parse(line: &str) -> Option<Process> {
    let mut fields = line.split_whitespace();
    let pid = Pid::from_raw(fields.next()?.parse().ok()?)?;
    let (parent, group) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    let has_terminal = !matches!(fields.next()?, "?" | "??" | "-");
    let is_zombie = fields.next()?.starts_with('Z');
    // The kernel's own processes have the group and the session 0, which is no valid `Pid`.
    let session = if group == 0 { 0 } else { getsid(Some(pid)).map_or(0, Pid::as_raw_pid) };
    Some(Process { pid, parent, group, session, has_terminal, is_zombie })
}
