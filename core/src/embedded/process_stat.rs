//! Reads when a process started, and whether it has ended. The pid alone does not show this: a zombie
//! keeps its pid until its parent has waited for it, and then another process may reuse the pid.

/// The state and start time of a process.
pub(super) struct Stat {
    pub(super) has_ended: bool,
    /// In ticks since the machine started; on macOS in µs since 1970.
    pub(super) started: u64,
}

#[cfg(not(target_vendor = "apple"))]
impl Stat {
    pub(super) fn ours() -> Option<Self> {
        Self::read("self")
    }

    pub(super) fn of(pid: i32) -> Option<Self> {
        Self::read(&pid.to_string())
    }

    fn read(pid: &str) -> Option<Self> {
        let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The program's name, in parentheses, may contain anything. After it come the state, which
        // is field 3, and later the start time, which is field 22.
        let mut fields = text.rsplit_once(')')?.1.split_whitespace();
        let state = fields.next()?;
        Some(Self { has_ended: matches!(state, "Z" | "X"), started: fields.nth(18)?.parse().ok()? })
    }
}

#[cfg(target_vendor = "apple")]
impl Stat {
    pub(super) fn ours() -> Option<Self> {
        Self::of(std::process::id().cast_signed())
    }

    /// Uses `sysctl`, as `proc_pidinfo` reports nothing on zombies or on other users' processes.
    #[expect(unsafe_code, reason = "sysctl has no safe interface")]
    pub(super) fn of(pid: i32) -> Option<Self> {
        let mut name = [libc::CTL_KERN, libc::KERN_PROC, libc::KERN_PROC_PID, pid];
        // The kernel's `kinfo_proc` has 648 bytes, so this buffer is large enough.
        let mut record = [0_u8; 1024];
        let (into, mut length) = (record.as_mut_ptr().cast(), record.len());
        // SAFETY: the name has four parts, the record has room for `length` bytes, and nothing is set.
        let failed = unsafe {
            libc::sysctl(name.as_mut_ptr(), 4, into, &raw mut length, std::ptr::null_mut(), 0)
        };
        Self::from_record(record.get(..length).filter(|_| failed == 0)?, pid)
    }
}

#[cfg(any(target_vendor = "apple", test))]
impl Stat {
    /// Parses the start of macOS's `kinfo_proc`, which the `libc` crate lacks. Returns `None` if the
    /// record does not have the expected pid at the expected offset.
    fn from_record(record: &[u8], pid: i32) -> Option<Self> {
        const ZOMBIE: u8 = 5;
        let seconds = u64::from_ne_bytes(*record.first_chunk()?);
        let micros = u32::from_ne_bytes(*record.get(8..)?.first_chunk()?);
        let state = *record.get(36)?;
        let found = i32::from_ne_bytes(*record.get(40..)?.first_chunk()?);
        let started = seconds.checked_mul(1_000_000)?.checked_add(micros.into())?;
        (found == pid).then_some(Self { has_ended: state == ZOMBIE, started })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_macos_is_read() {
        // The layout is: start time, two pointers and the flags (ignored), state, pid.
        let record = |state: u8| {
            let (seconds, micros, pid) = (7_u64.to_ne_bytes(), 9_u32.to_ne_bytes(), 42_i32);
            [&seconds[..], &micros, &[0xFF; 24], &[state, 0, 0, 0], &pid.to_ne_bytes()].concat()
        };
        let read = |record: &[u8], pid| {
            Stat::from_record(record, pid).map(|stat| (stat.has_ended, stat.started))
        };
        assert_eq!(read(&record(2), 42), Some((false, 7_000_009)));
        assert_eq!(read(&record(5), 42), Some((true, 7_000_009)));
        assert_eq!(read(&record(5), 43), None);
        assert_eq!(read(&[], 42), None, "no process has the pid");
    }
}
