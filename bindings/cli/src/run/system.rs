//! The Unix-specific parts of `run`. `windows/system.rs` has the same names.

use std::fs::File;

use rustix::process::getpid;

use super::family;
pub(super) use super::family::{ancestors, session};
pub(super) use super::terminal::Foreground;

/// Platform-specific fragments of the help text and of one message.
pub(super) const CODES_OF_SIGNALS: &str = "128 and the signal's number if a signal ended it";
pub(super) const EXAMPLE: &str = "./deploy.sh";
pub(super) const DETACH_HINT: &str = "setsid would exclude them";

/// Set by the npm package's script, which waits for this program and may be killed.
pub(super) const ENDS_WITH_PARENT: &str = "FENCELOCK_ENDS_WITH_PARENT";

/// Shells report a process that a signal ended as this base plus the signal's number.
pub(super) const SIGNALLED: u8 = 128;
/// The exit code of a process that SIGKILL ended.
pub(super) const KILLED: u32 = SIGNALLED as u32 + 9;

/// The code of a process that this signal has ended.
pub(super) fn code_after(signal: i32) -> u32 {
    u32::from(SIGNALLED) + signal.unsigned_abs()
}

/// Returns the signal that an exit code stands for. No system has more than 64 signals.
pub(super) fn signal_in(code: u32) -> Option<i32> {
    Some(code.cast_signed() - i32::from(SIGNALLED)).filter(|signal| (1..=64).contains(signal))
}

/// Whether a signal has ended the command.
pub(super) fn is_signalled(code: u32) -> bool {
    signal_in(code).is_some()
}

/// The code for `main` to return.
pub(super) fn exit_with(code: u32) -> u8 {
    u8::try_from(code).unwrap_or(u8::MAX)
}

/// Returns the files that make a `file:` store treat this process as alive, while any process has
/// them open.
pub(super) fn liveness_files() -> Vec<File> {
    fencelock::hand_down_life().unwrap_or_default()
}

/// Whether the terminal can erase a line.
pub(super) fn has_escapes() -> bool {
    true
}

/// Whether this process is a job of an interactive shell, as opposed to a step of a script.
pub(super) fn is_interactive_job() -> bool {
    has_terminal() && family::group() == Some(getpid())
}

/// Whether there is a controlling terminal, which may send signals and which the command may read.
pub(super) fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}

/// Makes orphaned descendants children of this process, instead of init.
pub(super) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(getpid()));
}

/// Whether [`adopt_orphans`] has had an effect.
pub(super) fn adopts_orphans() -> bool {
    #[cfg(target_os = "linux")]
    return matches!(rustix::process::child_subreaper(), Ok(Some(_)));
    #[cfg(not(target_os = "linux"))]
    false
}

#[cfg(target_os = "linux")]
pub(super) fn end_with_parent() {
    use rustix::process::{Signal, getppid, set_parent_process_death_signal};

    let before = getppid();
    // If this is not permitted, we outlive a killed parent, like any other program.
    let _ = set_parent_process_death_signal(Some(Signal::TERM));
    if getppid() != before {
        // The parent was killed before the death signal was set.
        std::process::exit(128 + 15);
    }
}
