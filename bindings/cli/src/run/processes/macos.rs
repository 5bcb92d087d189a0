//! Reads the process table through libproc.

#![expect(unsafe_code, reason = "there is no safe interface for libproc")]

use std::mem::MaybeUninit;

use rustix::process::Pid;

use super::Process;

/// The flag of a process with a controlling terminal, from `<sys/proc_info.h>`.
const PROC_FLAG_CONTROLT: u32 = 0x80;

pub(in crate::run) fn list() -> Vec<Process> {
    let mut pids: Vec<libc::pid_t> = vec![0; 2048];
    loop {
        let size = size_of_val(pids.as_slice()).try_into().unwrap_or(libc::c_int::MAX);
        // SAFETY: the call writes at most `size` bytes, for which `pids` has room.
        let count = unsafe { libc::proc_listallpids(pids.as_mut_ptr().cast(), size) };
        let count = usize::try_from(count).unwrap_or(0);
        if count < pids.len() {
            return pids[..count].iter().filter_map(|&pid| read(Pid::from_raw(pid)?)).collect();
        }
        // A list that fills the buffer may have been cut.
        pids.resize(count * 2, 0);
    }
}

pub(in crate::run) fn read(pid: Pid) -> Option<Process> {
    // Unlike `PROC_PIDTBSDINFO`, the short form is also permitted for other users' processes.
    let flavor = libc::PROC_PIDT_SHORTBSDINFO;
    let mut info = MaybeUninit::<libc::proc_bsdshortinfo>::uninit();
    let size = size_of_val(&info).try_into().ok()?;
    // SAFETY: the call writes at most `size` bytes, for which `info` has room.
    if unsafe { libc::proc_pidinfo(pid.as_raw_pid(), flavor, 0, info.as_mut_ptr().cast(), size) }
        != size
    {
        return None;
    }
    // SAFETY: the call has filled all of `info`.
    let info = unsafe { info.assume_init() };
    // SAFETY: `getsid` accepts any number. (rustix's assumes that no session has the id 0.)
    let session = unsafe { libc::getsid(pid.as_raw_pid()) };
    (session >= 0).then_some(Process {
        pid,
        parent: info.pbsi_ppid.cast_signed(),
        group: info.pbsi_pgid.cast_signed(),
        session,
        has_terminal: info.pbsi_flags & PROC_FLAG_CONTROLT != 0,
        is_zombie: info.pbsi_status == libc::SZOMB,
    })
}
