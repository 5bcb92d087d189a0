//! The host functions that Redis does not need: libpq's variables and files, facts about the
//! process, and the wall clock.
#![expect(unsafe_code, reason = "the host is given addresses")]

use std::io;
use std::path::Path;
use std::time::Duration;

use fencelock::portable::FileInfo;

use crate::input::{millis, text};

mod imports {
    #[link(wasm_import_module = "host")]
    unsafe extern "C" {
        pub(super) fn variable(name: *const u8, length: usize, to: *mut u8, capacity: usize)
        -> i32;
        pub(super) fn fact(which: u32, to: *mut u8, capacity: usize) -> i32;
        pub(super) fn stat(path: *const u8, length: usize, size: *mut f64) -> i32;
        pub(super) safe fn unix_time() -> f64;
    }
}

/// A property of its process that the host can report.
#[derive(Clone, Copy)]
pub(crate) enum Fact {
    User,
    Home,
    System,
    HostName,
    ProcessId,
}

/// Reads a string from the host, and retries with a larger buffer while the host fills it entirely.
fn receive(write: impl Fn(&mut [u8]) -> i32) -> Option<String> {
    let mut bytes = vec![0; 256];
    loop {
        let count = usize::try_from(write(&mut bytes)).ok()?;
        if count < bytes.len() {
            return Some(text(&bytes[..count]));
        }
        bytes.resize(bytes.len() * 8, 0);
    }
}

pub(crate) fn variable(name: &str) -> Option<String> {
    // SAFETY: the host reads the name, and writes to these bytes.
    receive(|to| unsafe { imports::variable(name.as_ptr(), name.len(), to.as_mut_ptr(), to.len()) })
}

pub(crate) fn fact(which: Fact) -> Option<String> {
    // SAFETY: the host writes to these bytes.
    receive(|to| unsafe { imports::fact(which as u32, to.as_mut_ptr(), to.len()) })
}

pub(crate) fn metadata(path: &Path) -> io::Result<FileInfo> {
    let (path, mut size) = (path.to_string_lossy(), 0.0);
    // SAFETY: the host reads the path, and writes the size.
    match unsafe { imports::stat(path.as_ptr(), path.len(), &raw mut size) } {
        -1 => Err(io::ErrorKind::NotFound.into()),
        ..0 => Err(io::ErrorKind::Other.into()),
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is a size")]
        flags => Ok(FileInfo {
            is_file: flags & 1 != 0,
            is_open_to_others: flags & 2 != 0,
            size: size as u64,
        }),
    }
}

pub(crate) fn unix_time() -> Duration {
    millis(imports::unix_time().max(0.0))
}
