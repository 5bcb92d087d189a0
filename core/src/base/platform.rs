//! The functions by which a protocol reads files and the environment, and draws random numbers.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use super::error::Result;

/// The functions that the operating system, or a WebAssembly host, provides to a protocol. Each
/// returns immediately.
#[derive(Clone, Copy, Debug)]
pub struct Platform {
    /// Returns 128 unpredictable bits, which are independent of those of a parent process.
    pub random: fn() -> Result<u128>,
    /// Reads up to the given number of bytes of a file, or returns an error message.
    pub read: fn(&Path, usize) -> std::result::Result<Vec<u8>, String>,
    /// Describes a file, and follows links. A missing file has an error of the kind `NotFound` or
    /// `NotADirectory`.
    pub metadata: fn(&Path) -> io::Result<FileInfo>,
    /// Returns the value of an environment variable.
    pub variable: fn(&str) -> Option<OsString>,
    /// Returns the home directory of the process's user.
    pub home: fn() -> Option<PathBuf>,
    /// Returns the name of the process's user.
    pub user: fn() -> Option<String>,
    /// Returns the name of this machine.
    pub host_name: fn() -> Option<String>,
    /// Returns the id of this process.
    pub process_id: fn() -> Option<u32>,
    /// Whether the system is Windows, which has other default files and no Unix sockets.
    pub is_windows: bool,
}

/// What [`Platform::metadata`] says about a file.
#[derive(Clone, Copy, Debug)]
pub struct FileInfo {
    /// False for a directory, a pipe, a socket or a device.
    pub is_file: bool,
    /// The size in bytes.
    pub size: u64,
    /// Whether the group or other users have any permission. Always false on Windows.
    pub is_open_to_others: bool,
}

impl Platform {
    pub(crate) fn exists(&self, path: &Path) -> bool {
        (self.metadata)(path).is_ok()
    }

    /// Whether a file is known not to exist. A file that can't be examined may exist.
    pub(crate) fn is_missing(&self, path: &Path) -> bool {
        use io::ErrorKind::{NotADirectory, NotFound};
        (self.metadata)(path).is_err_and(|error| matches!(error.kind(), NotFound | NotADirectory))
    }

    pub(crate) fn has_content(&self, path: &Path) -> bool {
        (self.metadata)(path).is_ok_and(|file| file.size > 0)
    }
}
