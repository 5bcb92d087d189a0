//! The embedded store where the system does not report the end of a process: on macOS, before Linux
//! 5.3, and in a sandbox that refuses `pidfd_open`.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]
#![expect(unsafe_code, reason = "seccomp has no safe interface")]

use std::io::Read;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;
use std::{env, fs, thread};

use fencelock::blocking::Client;
use rustix::process::{PidfdFlags, getpid, pidfd_open};

use crate::common::{HANG_LIMIT, assert_needs_no_heartbeat, eventually, is_alone};

const TEST: &str = "without_pidfd::a_killed_holder_is_noticed_long_before_its_ttl";
const HOLD: &str = "FENCELOCK_TEST_HOLD";
/// With this TTL a waiter's first heartbeat comes after 9 s.
const TTL: Duration = Duration::from_secs(600);

/// Has `pidfd_open` fail as in an old kernel, for this thread and those that it starts.
fn refuse_pidfds() {
    let step =
        |code: u32, jf, k| libc::sock_filter { code: code.try_into().unwrap(), jt: 0, jf, k };
    let mut steps = [
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ, 1, libc::SYS_pidfd_open.try_into().unwrap()),
        step(libc::BPF_RET, 0, libc::SECCOMP_RET_ERRNO | libc::ENOSYS.cast_unsigned()),
        step(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let filter = libc::sock_fprog { len: 4, filter: steps.as_mut_ptr() };
    rustix::thread::set_no_new_privs(true).unwrap();
    let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
    // SAFETY: the filter has as many steps as it says, and the kernel copies it.
    unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const filter) };
    assert_eq!(pidfd_open(getpid(), PidfdFlags::empty()).unwrap_err(), rustix::io::Errno::NOSYS);
}

#[test]
fn a_killed_holder_is_noticed_long_before_its_ttl() {
    if let Ok(url) = env::var(HOLD) {
        let _lease = Client::connect(&url).unwrap().lock("x").ttl(TTL).acquire().unwrap();
        // If the test fails before it kills this process, stdin closes and ends the read.
        return drop(std::io::stdin().read(&mut [0]));
    }
    if !is_alone(TEST) {
        return;
    }
    refuse_pidfds();
    let folder = env::temp_dir().join(format!("fl-no-pidfd-{}", std::process::id()));
    fs::create_dir_all(&folder).unwrap();
    let url = format!("file:{}/locks.db", folder.display());
    let client = Client::connect(&url).unwrap();
    let mut program = Command::new(env::current_exe().unwrap());
    program.args([TEST, "--exact"]).env(HOLD, &url).stdin(Stdio::piped()).stdout(Stdio::null());
    assert_needs_no_heartbeat(|| {
        let mut holder = program.spawn().unwrap();
        eventually("a holder", || !client.inspect("x").unwrap().holders.is_empty());

        let (lock, (granted, grant)) = (client.lock("x").ttl(TTL), mpsc::channel());
        thread::spawn(move || granted.send(lock.acquire().and_then(|lease| lease.release())));
        eventually("a waiter", || client.inspect("x").unwrap().waiters == 1);
        assert!(grant.recv_timeout(Duration::from_millis(150)).is_err(), "the holder lives");
        holder.kill().unwrap();
        // The holder isn't reaped yet, so its pid still exists.
        let granted = grant.recv_timeout(HANG_LIMIT);
        holder.wait().unwrap();
        granted.unwrap().unwrap();
    });
    client.close();
    fs::remove_dir_all(folder).unwrap();
}
