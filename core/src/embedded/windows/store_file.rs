//! Creates a store's file if it is missing, and rejects a file that is unsafe for locks: on a network
//! drive, or with hard links.

#![expect(unsafe_code, reason = "drives, links and access lists have no safe interface")]

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::windows::io::AsRawHandle;
use std::path::{Component, Path, PathBuf, Prefix};

use windows_sys::Win32::Storage::FileSystem::{
    BY_HANDLE_FILE_INFORMATION, CreateDirectoryW, GetDriveTypeW, GetFileInformationByHandle,
};
use windows_sys::Win32::System::WindowsProgramming::DRIVE_REMOTE;

use super::fault;
use super::system::{Private, check, wide};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};

/// The longest path of a store, in UTF-16 units. Windows allows 247 for the directory beside it.
const MAX_PATH_UNITS: usize = 240;

/// A file's unique identity: its final path. File ids are unsuitable, as those of `ReFS` are not
/// unique in 64 bits, and those of FAT change.
pub(super) type Identity = PathBuf;

/// A file that exists and has passed every check.
#[derive(Clone, Debug)]
pub(super) struct StoreFile {
    /// The file's path, spelled as on the disk, without links and short names.
    pub(super) path: PathBuf,
    /// The directory beside it, where each process that uses the store has its file.
    pub(super) dir: PathBuf,
    /// Files have no mode on Windows.
    pub(super) mode: (),
}

impl StoreFile {
    pub(super) fn identity(&self) -> Identity {
        self.path.clone()
    }

    /// Always true: while `SQLite` has the file open, Windows lets nobody delete or rename it.
    #[expect(clippy::unused_self, reason = "Unix has to look")]
    pub(super) fn is_in_place(&self) -> bool {
        true
    }

    /// Keeps other users out of the store's files. Call it when the store is open: `SQLite` makes its
    /// log and index with the access list of the directory.
    pub(super) fn make_private(&self) {
        let applied = Private::new().and_then(|private| {
            let mut files = ["", "-wal", "-shm"].into_iter();
            files.try_for_each(|ending| private.apply_to(&with_suffix(&self.path, ending)))
        });
        // Some file systems, such as FAT, have no access lists.
        if let Err(error) = applied {
            tracing::warn!("{} may be open to other users: {error}", self.path.display());
        }
    }
}

/// Identifies the file at a path.
pub(super) fn identity_of(path: &Path) -> Option<Identity> {
    check_drive(path).and_then(|_| resolve(path)).ok()
}

/// Makes the file if it is missing, and checks it. `SQLite` itself drops a log that a deleted file
/// has left, as no process can have that open.
pub(super) fn prepare(
    path: &Path,
    group: bool,
    is_default: bool,
    _deadline: Moment,
) -> Result<StoreFile> {
    if group {
        return Err(Error::new(
            ErrorKind::Unsupported,
            "a store can't be shared with a group on Windows",
            "leave ?mode=group out, and run all programs that share the file as one user",
        ));
    }
    check_drive(path)?;
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(not_a_file_error(path));
    };
    if is_default {
        fs::create_dir_all(parent).map_err(|error| fault::io("can't make", parent, &error))?;
    }
    let path = resolve(parent)?.join(name);
    check_length(&path)?;
    if path.is_dir() {
        return Err(not_a_file_error(&path));
    }
    let opened = OpenOptions::new().write(true).create(true).truncate(false).open(&path);
    let names = opened.and_then(|file| count_names(&file));
    let names = names.map_err(|error| fault::io("can't open", &path, &error))?;
    if names > 1 {
        return Err(Error::invalid(
            format!("{} has {names} names (hard links)", path.display()),
            "keep the store under one name, as the names of the files beside it depend on it",
        ));
    }
    // The file itself may be a link, or be spelled in another way.
    let path = resolve(&path)?;
    check_length(&path)?;
    let dir = with_suffix(&path, ".d");
    make_private_dir(&dir).map_err(|error| fault::io("can't make", &dir, &error))?;
    Ok(StoreFile { path, dir, mode: () })
}

/// The final path of an existing file or directory on a local drive. It has no `\\?\` prefix, which
/// `SQLite` would mistake for a network path.
fn resolve(path: &Path) -> Result<PathBuf> {
    let found = fs::canonicalize(path).map_err(|error| fault::io("can't open", path, &error))?;
    let drive = check_drive(&found)?;
    Ok(drive.join(found.components().skip(1).collect::<PathBuf>()))
}

/// Returns the root of a path's drive. Refuses network drives: `SQLite` needs shared memory, which
/// works between processes of one machine only.
fn check_drive(path: &Path) -> Result<PathBuf> {
    let Some(Component::Prefix(prefix)) = path.components().next() else {
        return Err(not_a_file_error(path));
    };
    match prefix.kind() {
        Prefix::Disk(letter) | Prefix::VerbatimDisk(letter) => {
            let root = PathBuf::from(format!(r"{}:\", char::from(letter)));
            // SAFETY: the path ends with a 0.
            if unsafe { GetDriveTypeW(wide(&root).as_ptr()) } != DRIVE_REMOTE {
                return Ok(root);
            }
        }
        Prefix::UNC(..) | Prefix::VerbatimUNC(..) => {}
        // Windows resolves a reserved name such as `NUL` to a device path.
        Prefix::DeviceNS(_) | Prefix::Verbatim(_) => return Err(not_a_file_error(path)),
    }
    Err(Error::new(
        ErrorKind::Unsupported,
        format!("{} is on a network drive, which other machines may share", path.display()),
        "name a file on a local disk; to lock across machines, use redis://",
    ))
}

fn check_length(path: &Path) -> Result<()> {
    if wide(path).len() - 1 <= MAX_PATH_UNITS {
        return Ok(());
    }
    Err(Error::invalid(
        format!("{} is too long for Windows", path.display()),
        "name a file whose path has at most 240 characters",
    ))
}

fn not_a_file_error(path: &Path) -> Error {
    Error::invalid(
        format!("{} is not a regular file", path.display()),
        r"name the file that is to hold the locks, such as file:C:\path\locks.db",
    )
}

fn count_names(file: &File) -> io::Result<u32> {
    let mut found = BY_HANDLE_FILE_INFORMATION::default();
    // SAFETY: the file is open, and the record valid for the length of the call.
    check(unsafe { GetFileInformationByHandle(file.as_raw_handle(), &raw mut found) })?;
    Ok(found.nNumberOfLinks)
}

fn make_private_dir(dir: &Path) -> io::Result<()> {
    let (name, private) = (wide(dir), Private::new()?);
    // SAFETY: the name ends with a 0, and the list lives for the length of the call.
    match check(unsafe { CreateDirectoryW(name.as_ptr(), private.attributes()) }) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

fn with_suffix(path: &Path, ending: &str) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(ending);
    path.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A mapped drive and a link to a share have such a final path.
    #[test]
    fn a_share_is_refused_by_its_path_alone() {
        for share in [r"\\?\UNC\localhost\share\locks.db", r"\\localhost\share\locks.db"] {
            assert_eq!(check_drive(Path::new(share)).unwrap_err().kind(), ErrorKind::Unsupported);
        }
    }
}
