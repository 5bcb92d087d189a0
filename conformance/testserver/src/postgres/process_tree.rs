//! Signals for a postmaster and its children. Each child leads its own process group, so no single
//! call reaches them all.

use std::fs;
use std::process::Child;

use rustix::process::{Pid, Signal, kill_process};

use super::wait_until;
use crate::kill_and_reap;

/// Suspends the postmaster and its children, and returns the children's ids.
pub(super) fn stop(postmaster: &Child) -> Vec<u32> {
    // A suspended postmaster neither starts nor reaps children, so their ids stay valid.
    signal(postmaster.id(), Signal::STOP);
    await_state(postmaster.id(), "TZ");
    let children = children(postmaster);
    for child in &children {
        signal(*child, Signal::STOP);
    }
    for child in &children {
        await_state(*child, "TZ");
    }
    children
}

/// Resumes the postmaster and its children.
pub(super) fn resume(postmaster: &Child) {
    for pid in children(postmaster).into_iter().chain([postmaster.id()]) {
        signal(pid, Signal::CONT);
    }
}

/// Kills the postmaster and its children. All are suspended first, so none reacts to another's
/// death.
pub(super) fn kill(mut postmaster: Child) {
    let children = stop(&postmaster);
    for child in &children {
        signal(*child, Signal::KILL);
    }
    for child in &children {
        await_state(*child, "Z");
    }
    kill_and_reap(&mut postmaster);
}

/// Sends a signal to a process that may have exited.
pub(super) fn signal(pid: u32, signal: Signal) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        let _ = kill_process(pid, signal);
    }
}

fn children(parent: &Child) -> Vec<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|pid| state_and_parent(*pid).is_some_and(|(_, of)| of == parent.id()))
        .collect()
}

/// Waits until the process is gone, or in one of these states of proc(5).
fn await_state(pid: u32, states: &str) {
    wait_until("a process has obeyed its signal", || {
        state_and_parent(pid).is_none_or(|(state, _)| states.contains(state))
    });
}

fn state_and_parent(pid: u32) -> Option<(char, u32)> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    Some((fields.next()?.chars().next()?, fields.next()?.parse().ok()?))
}
