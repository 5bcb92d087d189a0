//! A file lock that lasts exactly as long as this process, whatever the host program opens, closes
//! or forks. Other processes use it to see whether this one is alive.
//!
//! The kernel ends an `flock` lock when nothing refers to the opened file any more. A mapping into
//! memory refers to it, as a descriptor does. So we map the file and close its descriptor: then the
//! program can't close it by accident, and a child can't inherit it. The mapping is left out of
//! children, too.

#![expect(unsafe_code, reason = "mappings have no safe interface")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

use crate::base::sync::Mutex;
use crate::process::fork::{self, Inherited};

/// The locked files for a child process to inherit; `None` until [`hand_down_life`] is called.
static INHERITABLE_FILES: Mutex<Option<Vec<File>>> = Mutex::new(None);

/// Returns the locked files that show other processes that this one is alive. A process that inherits
/// them keeps our locks held after we exit, until their TTL. Call this once before a store is opened,
/// as the store's file is not recorded otherwise, and again afterwards to get the files.
///
/// # Errors
///
/// The operating system's error, if there are too many open files.
#[doc(hidden)]
pub fn hand_down_life() -> io::Result<Vec<File>> {
    let mut files = INHERITABLE_FILES.lock();
    files.get_or_insert_default().iter().map(File::try_clone).collect()
}

/// Keeps a file locked until it is dropped, or the process ends.
#[derive(Debug)]
pub(super) struct LifetimeLock {
    _mapping: Option<Mapping>,
    /// Where a mapping does not keep the lock, as on an overlay file system, the descriptor does.
    kept: Option<(File, Inherited)>,
}

impl LifetimeLock {
    /// Locks a file that no other process checks yet.
    pub(super) fn take(path: &Path, file: File) -> io::Result<Self> {
        let mut lock = Self::take_uninherited(path, file)?;
        let mut inheritable = INHERITABLE_FILES.lock();
        if let Some(files) = inheritable.as_mut() {
            let file = if let Some((file, _)) = &lock.kept {
                file.try_clone()?
            } else {
                // A mapping has no descriptor to pass on, so lock the file again through a new one.
                drop(lock);
                let file = File::open(path)?;
                flock(&file, FlockOperation::NonBlockingLockExclusive)?;
                lock = Self { _mapping: Mapping::of(&file), kept: None };
                file
            };
            files.push(file);
        }
        Ok(lock)
    }

    fn take_uninherited(path: &Path, file: File) -> io::Result<Self> {
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        let mapping = Mapping::of(&file);
        // The test below can't be trusted here: a child that another thread has just forked holds
        // the lock, too, but only until its `exec`.
        if mapping.is_none() {
            let inherited = Inherited::register(file.as_raw_fd());
            return Ok(Self { _mapping: None, kept: Some((file, inherited)) });
        }
        drop(file);
        let file = File::open(path)?;
        let kept = match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {
                let inherited = Inherited::register(file.as_raw_fd());
                Some((file, inherited))
            }
            Err(rustix::io::Errno::WOULDBLOCK) => None,
            Err(error) => return Err(error.into()),
        };
        Ok(Self { _mapping: mapping, kept })
    }

    /// Whether the lock lasts even if every descriptor of the process is closed.
    pub(super) fn survives_closed_descriptors(&self) -> bool {
        self.kept.is_none()
    }
}

/// Whether any process holds a [`LifetimeLock`] on this file.
pub(super) fn is_locked(file: &File) -> io::Result<bool> {
    match flock(file, FlockOperation::NonBlockingLockShared) {
        Ok(()) => {
            // Closing the file would not be enough: a child that was forked meanwhile may have it
            // open too.
            flock(file, FlockOperation::Unlock)?;
            Ok(false)
        }
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(true),
        Err(error) => Err(error.into()),
    }
}

/// One page of a file, mapped to refer to the file, and never read.
#[derive(Debug)]
struct Mapping {
    address: usize,
    generation: u64,
}

/// The system maps the whole page that this byte is in.
const LENGTH: usize = 1;

impl Mapping {
    #[cfg(target_os = "linux")]
    fn of(file: &File) -> Option<Self> {
        // On an overlay file system, a mapping refers to the file below, and keeps no lock.
        if rustix::fs::fstatfs(file).is_ok_and(|system| system.f_type == 0x794c_7630) {
            return None;
        }
        let (none, shared) = (libc::PROT_NONE, libc::MAP_SHARED);
        // SAFETY: a new mapping at an address that the kernel chooses affects no existing memory.
        let address =
            unsafe { libc::mmap(std::ptr::null_mut(), LENGTH, none, shared, file.as_raw_fd(), 0) };
        if address == libc::MAP_FAILED {
            return None;
        }
        let mapping = Self { address: address as usize, generation: fork::generation() };
        // SAFETY: the address is that of the mapping that was just created.
        let failed = unsafe { libc::madvise(address, LENGTH, libc::MADV_DONTFORK) };
        (failed == 0).then_some(mapping)
    }

    #[cfg(not(target_os = "linux"))]
    fn of(_file: &File) -> Option<Self> {
        None
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // A forked child does not inherit the mapping, and may have another one at this address.
        if self.generation == fork::generation() {
            // SAFETY: this value owns the mapping, which is never read.
            unsafe { libc::munmap(self.address as *mut libc::c_void, LENGTH) };
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_forked_childs_descriptor_is_not_taken_for_a_mapping() {
        let path = std::env::temp_dir().join(format!("fl-unmapped-{}", std::process::id()));
        // A file that is open only for writing can't be mapped.
        let file = File::create(&path).unwrap();
        let of_child = file.try_clone().unwrap();
        let _lock = LifetimeLock::take(&path, file).unwrap();
        drop(of_child);
        assert!(is_locked(&File::open(&path).unwrap()).unwrap());
        fs::remove_file(path).unwrap();
    }

    #[test]
    fn the_lock_needs_no_descriptor_and_ends_on_drop() {
        let path = std::env::temp_dir().join(format!("fl-presence-{}", std::process::id()));
        let locked = || is_locked(&File::open(&path).unwrap()).unwrap();
        fs::write(&path, "").unwrap();
        let lock = LifetimeLock::take(&path, File::open(&path).unwrap()).unwrap();
        assert!(locked() && locked(), "a check does not change the lock");
        let open = fs::read_dir("/proc/self/fd").unwrap().flatten();
        let to_it = open.filter(|fd| fs::read_link(fd.path()).is_ok_and(|to| to == path)).count();
        assert_eq!(to_it == 0, lock.survives_closed_descriptors());
        drop(lock);
        // A child that another test starts has a copy of each descriptor until its `exec`.
        let dropped = std::time::Instant::now();
        while locked() {
            assert!(dropped.elapsed() < crate::HANG_LIMIT, "the lock outlasts its drop");
            std::thread::yield_now();
        }
        fs::remove_file(path).unwrap();
    }
}
