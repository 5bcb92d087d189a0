//! The Windows-specific parts of `run`. `../system.rs` has the same names.
//!
//! - Ctrl-C reaches the command, even if you launch `fencelock` with `start /b`. If the console
//!   closes, the command has a few seconds to end, and then the lock is released.
//! - Exit codes have 32 bits. After Ctrl-C or a crash, the exit code starts with `0xC`.
//! - `fencelock` searches for your command as `cmd` does: first in the current folder, then on
//!   `PATH`, including `.cmd` and `.bat` files. For a built-in command or a pipe, write
//!   `-- cmd /c "a | b"`.

use std::fs::File;

use windows_sys::Win32::Foundation::STATUS_CONTROL_C_EXIT;

use crate::output::flush;

/// Platform-specific fragments of the help text and of one message.
pub(super) const CODES_OF_SIGNALS: &str = "0xC000013A after Ctrl-C";
pub(super) const EXAMPLE: &str = "deploy.cmd";
pub(super) const DETACH_HINT: &str = "a service or a scheduled task would not count";

/// The exit code of a killed process. Windows has no such code, so that of Ctrl-C is used.
pub(super) const KILLED: u32 = STATUS_CONTROL_C_EXIT.cast_unsigned();

/// The code of a process that an event of its console has ended.
pub(super) fn code_after(_signal: i32) -> u32 {
    STATUS_CONTROL_C_EXIT.cast_unsigned()
}

/// Always `None`: exit codes don't identify console events, and a shell sees only the code.
pub(super) fn signal_in(_code: u32) -> Option<i32> {
    None
}

/// Whether Ctrl-C or a crash has ended the command: the code is one of the system's own errors.
pub(super) fn is_signalled(code: u32) -> bool {
    code >> 28 == 0xC
}

/// Returns the code for `main`, which has 8 bits. With a larger code, the process exits here.
pub(super) fn exit_with(code: u32) -> u8 {
    u8::try_from(code).unwrap_or_else(|_| {
        flush();
        fencelock::close_at_end();
        std::process::exit(code.cast_signed())
    })
}

/// The command needs no files of a `file:` store, as Windows kills it with this process.
pub(super) fn liveness_files() -> Vec<File> {
    Vec::new()
}

/// Whether the console supports the escape sequence that erases a line. This also enables it.
pub(super) fn has_escapes() -> bool {
    ratatui::crossterm::ansi_support::supports_ansi()
}

/// Always true: on Windows, a run exits the same way in a shell and in a script.
pub(super) fn is_interactive_job() -> bool {
    true
}

/// Always 0: no process can leave a job object, so all count as one session.
pub(super) fn session() -> i32 {
    0
}

/// Always true, so that no process is treated as a daemon that has left the command's family.
pub(super) fn has_terminal() -> bool {
    true
}

/// Always empty, as the environments of other processes are not read on Windows.
pub(super) fn ancestors() -> impl Iterator<Item = i32> {
    std::iter::empty()
}

/// Does nothing, as orphans stay in their job object.
pub(super) fn adopt_orphans() {}

/// A console has no foreground that could be lost.
pub(super) enum Foreground {}

impl Foreground {
    pub(super) fn ours() -> Option<Self> {
        None
    }

    pub(super) fn restore(&self) {
        match *self {}
    }
}
