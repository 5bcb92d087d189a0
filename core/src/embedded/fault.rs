//! Converts failures of a store's file to the errors that callers see.

use std::io;
use std::path::Path;

use rusqlite::ErrorCode;
use rusqlite::ffi::{self, SQLITE_IOERR_SHMSIZE};

use super::blocking_process::BlockingProcess;
use crate::base::error::{Error, ErrorKind};

/// Why a transaction failed.
#[derive(Debug)]
pub(crate) enum Fault {
    Sql(rusqlite::Error),
    Error(Error),
    /// Other threads or processes used the store until the deadline; nothing was changed.
    Busy,
    /// The file was deleted or replaced since it was opened; nothing was changed.
    Replaced,
    /// The file has an older format, and has to be converted first.
    OlderFormat,
    /// The file has an older format, and the named program is still using it in that format.
    /// Nothing was changed.
    OlderProgram(String),
    /// An observer has found a file without tables, which another process may be creating.
    NotCreated,
}

impl From<rusqlite::Error> for Fault {
    fn from(error: rusqlite::Error) -> Self {
        match error.sqlite_error_code() {
            // `FileLockingProtocolFailed` means that a process was stopped while it wrote the
            // header of the WAL index.
            Some(
                ErrorCode::DatabaseBusy
                | ErrorCode::DatabaseLocked
                | ErrorCode::FileLockingProtocolFailed,
            ) => Self::Busy,
            _ => Self::Sql(error),
        }
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

impl Fault {
    pub(super) fn into_error(self, store: &str) -> Error {
        match self {
            Self::Error(error) => error,
            Self::Sql(error) => sql(&error, store),
            Self::Busy => Error::new(
                ErrorKind::Unavailable,
                format!("{store} was in use by other processes until the time limit"),
                "try again; if the error stays, look for a process that is stopped in a \
                 transaction",
            ),
            Self::Replaced => Error::new(
                ErrorKind::Unavailable,
                format!("{store} was deleted or replaced while in use"),
                "leave the file in place while any process uses its locks",
            ),
            Self::OlderFormat => Error::new(
                ErrorKind::Unavailable,
                format!("{store} was replaced by a file of an older format while in use"),
                "try again; leave the file in place while any process uses its locks",
            ),
            Self::OlderProgram(program) => Error::new(
                ErrorKind::Unavailable,
                format!("{store} has the format of an older fencelock, and {program} has it open"),
                "end that program, or upgrade its fencelock; the file is converted once that \
                 program has closed it",
            ),
            Self::NotCreated => Error::new(
                ErrorKind::Unavailable,
                format!("{store} holds no store yet"),
                "try again after a program has taken a lock in it",
            ),
        }
    }
}

fn sql(error: &rusqlite::Error, store: &str) -> Error {
    let unavailable = |what: &str, advice| {
        Error::new(ErrorKind::Unavailable, format!("{store}: {what} ({error})"), advice)
    };
    let disk_full =
        || unavailable("the disk is full", "free some space; held leases end at their TTL");
    match error.sqlite_error_code() {
        Some(ErrorCode::DiskFull) => disk_full(),
        // The WAL index could not grow. Compare whole errors, as the type of the extended code
        // differs between versions of rusqlite.
        Some(ErrorCode::SystemIoFailure)
            if error.sqlite_error() == Some(&ffi::Error::new(SQLITE_IOERR_SHMSIZE)) =>
        {
            disk_full()
        }
        Some(ErrorCode::SystemIoFailure) => {
            unavailable("reading or writing failed", "check the disk, and the system's log")
                .maybe_done()
        }
        Some(ErrorCode::NotADatabase | ErrorCode::DatabaseCorrupt) => damaged(store, error),
        Some(ErrorCode::ReadOnly | ErrorCode::PermissionDenied | ErrorCode::CannotOpen) => {
            Error::new(
                ErrorKind::Denied,
                format!("{store} can't be opened for writing ({error})"),
                "give this user write permission for the file and its directory",
            )
        }
        Some(ErrorCode::OutOfMemory) => unavailable("out of memory", "free some memory"),
        _ => Error::new(
            ErrorKind::Backend,
            format!("{store}: {error}"),
            "report this as a bug of fencelock",
        ),
    }
}

fn damaged(store: &str, why: &dyn std::fmt::Display) -> Error {
    Error::new(
        ErrorKind::Backend,
        format!("{store} is not a fencelock store, or is damaged ({why})"),
        "name another file; if the store is damaged, stop all programs that use it, and move it \
         away",
    )
}

/// The error for a store that one process keeps locked.
pub(super) fn in_use(store: &str, blocking_process: &BlockingProcess) -> Error {
    Error::new(
        ErrorKind::Unavailable,
        format!("{store} was in use until the time limit: {blocking_process}"),
        "resume that process, or end it",
    )
}

/// The error for an observer that finds a store in an older format, which it must not convert.
pub(super) fn not_converted(store: &str) -> Error {
    Error::new(
        ErrorKind::Unsupported,
        format!("{store} has the format of an older fencelock, and a look does not convert it"),
        "look with that version, or take a lock with this one, after which older programs can't \
         open the file",
    )
}

/// The error for a file that is not a fencelock store.
pub(super) fn foreign(store: &str) -> Error {
    damaged(store, &"it holds something else")
}

/// The error for a store that contains a value which this code never writes.
pub(super) fn unreadable(what: &str) -> Error {
    damaged("the store", &what)
}

/// The error for a system call that failed while a store was being opened.
pub(super) fn io(what: &str, path: &Path, error: &io::Error) -> Error {
    use io::ErrorKind as Io;
    let path = path.display();
    let say = |kind, advice| Error::new(kind, format!("{what} {path}: {error}"), advice);
    match error.kind() {
        Io::NotFound | Io::NotADirectory | Io::IsADirectory => say(
            ErrorKind::InvalidArgument,
            "name a file in a directory that exists, such as file:/path/locks.db",
        ),
        Io::InvalidInput => say(
            ErrorKind::InvalidArgument,
            "name a file with a short and plain path, such as file:/path/locks.db",
        ),
        Io::PermissionDenied | Io::ReadOnlyFilesystem => say(
            ErrorKind::Denied,
            "give this user write permission for the file and its directory; locks in \
             another file don't exclude those in this one",
        ),
        Io::StorageFull | Io::QuotaExceeded => {
            say(ErrorKind::Unavailable, "free some space; held leases end at their TTL")
        }
        _ => say(ErrorKind::Unavailable, "check the disk, and the process's limits"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_that_can_not_grow_means_a_full_disk() {
        for code in [ffi::SQLITE_FULL, SQLITE_IOERR_SHMSIZE] {
            let error = rusqlite::Error::SqliteFailure(ffi::Error::new(code), None);
            let error = Fault::from(error).into_error("x");
            assert!(error.to_string().contains("the disk is full"), "{error}");
        }
    }

    /// A half-written index header is waited out, like any other process's unfinished transaction.
    #[test]
    fn a_half_written_index_header_counts_as_busy() {
        let error = rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_PROTOCOL), None);
        assert!(matches!(Fault::from(error), Fault::Busy));
    }
}
