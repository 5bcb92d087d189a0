//! The controlling terminal, which we share with the command and any enclosing pipeline or script.

use std::fs::File;

use rustix::process::{Pid, test_kill_process_group};
use rustix::termios::{tcgetpgrp, tcsetpgrp};

use super::family;

/// A terminal whose foreground is our process group.
pub(super) struct Foreground {
    terminal: File,
    group: Pid,
}

impl Foreground {
    pub(super) fn ours() -> Option<Self> {
        let terminal = File::options().read(true).write(true).open("/dev/tty").ok()?;
        let group = family::group()?;
        (tcgetpgrp(&terminal).ok()? == group).then_some(Self { terminal, group })
    }

    /// Takes the foreground back if its group no longer exists, as after the command's shell was
    /// killed.
    pub(super) fn restore(&self) {
        let is_lost = |group: Pid| group != self.group && test_kill_process_group(group).is_err();
        if tcgetpgrp(&self.terminal).is_ok_and(is_lost) {
            self.take();
        }
    }

    /// Makes our group the foreground. SIGTTOU is blocked meanwhile, as it would stop a background
    /// process that does this.
    #[expect(unsafe_code, reason = "there is no safe interface for a thread's blocked signals")]
    fn take(&self) {
        let mut only = std::mem::MaybeUninit::<libc::sigset_t>::uninit();
        let mut before = std::mem::MaybeUninit::<libc::sigset_t>::uninit();
        // SAFETY: the first two calls fill `only`, the third `before`.
        unsafe {
            libc::sigemptyset(only.as_mut_ptr());
            libc::sigaddset(only.as_mut_ptr(), libc::SIGTTOU);
            libc::pthread_sigmask(libc::SIG_BLOCK, only.as_ptr(), before.as_mut_ptr());
        }
        let _ = tcsetpgrp(&self.terminal, self.group);
        // SAFETY: `before` was filled above.
        unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, before.as_ptr(), std::ptr::null_mut()) };
    }
}
