//! A file that only the newest holder of a lock can replace.
//!
//! To compare a token and then rename is not enough, as a process can pause between the two. So each
//! holder writes into a folder of its own, `FILE.fence/FENCE-RANDOM`, and renames from there. A newer
//! holder removes the older folders before it reads, which makes their renames fail.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::Lease;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::token::client_id;
use crate::protocol::redis::fenced::check_fence;

/// How many symbolic links are followed, as on Linux.
const MAX_LINKS: usize = 40;

/// A file that a holder reads and replaces as a whole, and that no late holder can change.
///
/// Once a holder has opened the file, the calls of all holders with a smaller fencing token fail.
/// The lock may be on any backend, but must be exclusive. No kernel lock is held, so a stopped
/// process blocks nobody. All calls block on the file system.
///
/// ```
/// # fn main() -> fencelock::Result<()> {
/// # let client = fencelock::blocking::Client::connect("memory:")?;
/// # let path = std::env::temp_dir().join(format!("report-{}", std::process::id()));
/// let lease = client.lock("report").acquire()?;
/// let file = lease.fenced_file(&path)?; // before reading
/// let mut report = file.read()?.unwrap_or_default();
/// report.extend(b"one more line\n");
/// file.replace(&report)?;
/// # std::fs::remove_file(&path).and(std::fs::remove_dir_all(path.with_extension("fence"))).unwrap();
/// # Ok(()) }
/// ```
///
/// The folder `FILE.fence` keeps the greatest token: don't delete it. All writers need the
/// permission to create and delete files in it.
#[derive(Clone, Debug)]
pub struct FencedFile {
    /// The absolute path, with all symbolic links resolved.
    path: PathBuf,
    /// This holder's folder.
    folder: PathBuf,
    /// The lock's name, for errors.
    lock: Option<String>,
}

impl Lease {
    /// Opens a [`FencedFile`] under this lease. The file need not exist, but its folder must.
    ///
    /// # Errors
    ///
    /// `Lost` and `NotHeld` as [`check`](Self::check), and those of [`FencedFile::with_fence`].
    pub fn fenced_file(&self, path: impl AsRef<Path>) -> Result<FencedFile> {
        self.check()?;
        FencedFile::open(path.as_ref(), self.fence(), Some(self.name()))
    }
}

impl FencedFile {
    /// Opens the file for a process that was only told the fencing token.
    ///
    /// # Errors
    ///
    /// `Lost` if a holder with a greater token has opened the file. `InvalidArgument` if the path
    /// is a folder, or its folder is missing. `Denied` without permission, and `Backend` for any
    /// other failure of the file system.
    pub fn with_fence(path: impl AsRef<Path>, fence: u64) -> Result<Self> {
        Self::open(path.as_ref(), fence, None)
    }

    /// As [`with_fence`](Self::with_fence), with the lock's name for errors.
    ///
    /// # Errors
    ///
    /// As [`with_fence`](Self::with_fence).
    #[doc(hidden)]
    pub fn open(path: &Path, fence: u64, lock: Option<&str>) -> Result<Self> {
        let lock = lock.map(str::to_owned);
        let mut file = Self { path: path.to_owned(), folder: PathBuf::new(), lock };
        check_fence(fence).map_err(|error| file.with_lock(error))?;
        file.path = resolve(path).map_err(|error| file.failed("opened", &error))?;
        let mut marks = file.path.clone().into_os_string();
        marks.push(".fence");
        // Without the random part, opening the file again would revive an older handle.
        file.folder = Path::new(&marks).join(format!("{fence}-{}", client_id()?));
        match take_over(Path::new(&marks), &file.folder, fence) {
            Ok(true) => Ok(file),
            Ok(false) => Err(file.refused()),
            Err(error) => Err(file.failed("opened", &error)),
        }
    }

    /// The file's absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the file's content; `None` if the file does not exist.
    ///
    /// # Errors
    ///
    /// `Lost` if a newer holder has opened the file, `Denied` without permission, and `Backend` for
    /// any other failure of the file system.
    pub fn read(&self) -> Result<Option<Vec<u8>>> {
        let content = ignore_missing(fs::read(&self.path));
        // Checked after the read, which may have seen a newer holder's content.
        match content.and_then(|content| Ok((self.folder.try_exists()?, content))) {
            Ok((true, content)) => Ok(content),
            Ok((false, _)) => Err(self.refused()),
            Err(error) => Err(self.failed("read", &error)),
        }
    }

    /// Replaces the file atomically, and waits for the disk. The file keeps its permissions.
    ///
    /// # Errors
    ///
    /// As [`read`](Self::read). The file is unchanged then, unless the error
    /// [is ambiguous](Error::is_ambiguous).
    pub fn replace(&self, content: &[u8]) -> Result<()> {
        let draft = self.folder.join(client_id()?);
        let written = write_draft(&draft, &self.path, content);
        if let Err(error) = written.and_then(|()| fs::rename(&draft, &self.path)) {
            // If this fails, the next holder removes the draft.
            let _ = fs::remove_file(&draft);
            let is_late = error.kind() == io::ErrorKind::NotFound;
            return Err(if is_late { self.refused() } else { self.failed("replaced", &error) });
        }
        sync_parent(&self.path).map_err(|error| self.failed("synced", &error).maybe_done())
    }

    fn refused(&self) -> Error {
        let what = format!("a newer holder has opened {}", self.path.display());
        let advice =
            "stop the work; if no other holder exists, check that one lock guards the file";
        self.with_lock(Error::lost(LossReason::Refused).with_message(what).advise(advice))
    }

    fn failed(&self, action: &str, error: &io::Error) -> Error {
        use io::ErrorKind as Io;
        let (kind, advice) = match error.kind() {
            Io::PermissionDenied | Io::ReadOnlyFilesystem => (
                ErrorKind::Denied,
                "let all writers change the file's folder, and all in the folder FILE.fence",
            ),
            Io::NotFound | Io::NotADirectory | Io::IsADirectory | Io::InvalidInput => {
                (ErrorKind::InvalidArgument, "name a file in a folder that exists")
            }
            _ => (ErrorKind::Backend, "check the file system, and that it has room"),
        };
        let what = format!("{} can't be {action}: {error}", self.path.display());
        self.with_lock(Error::new(kind, what, advice))
    }

    fn with_lock(&self, error: Error) -> Error {
        match &self.lock {
            Some(lock) => error.at(lock),
            None => error,
        }
    }
}

fn ignore_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Resolves symbolic links, also to a file that is missing, so that each file has one fence.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    let mut path = std::path::absolute(path)?;
    for _ in 0..MAX_LINKS {
        let (Some(parent), Some(name), false) = (path.parent(), path.file_name(), path.is_dir())
        else {
            return Err(io::ErrorKind::IsADirectory.into());
        };
        match fs::read_link(&path) {
            Ok(target) => path = parent.join(target),
            Err(_) => return Ok(parent.canonicalize()?.join(name)),
        }
    }
    Err(io::Error::new(io::ErrorKind::InvalidInput, "too many symbolic links"))
}

/// Creates the holder's folder, and removes those of older holders. Returns false if a newer holder
/// has come.
fn take_over(marks: &Path, own: &Path, fence: u64) -> io::Result<bool> {
    create_shared_folder(marks)?;
    create_shared_folder(own)?;
    let mut folders = Vec::new();
    for entry in fs::read_dir(marks)? {
        let entry = entry?;
        let name = entry.file_name();
        let theirs = name.to_str().and_then(|name| name.split_once('-')?.0.parse::<u64>().ok());
        folders.extend(theirs.map(|theirs| (theirs, entry.path())));
    }
    if folders.iter().any(|(theirs, _)| *theirs > fence) {
        // If this fails, the next holder removes the folder.
        let _ = fs::remove_dir(own);
        return Ok(false);
    }
    // Oldest first: a late holder's listing may miss a folder that is being removed, and its own
    // must be gone by then.
    folders.sort_unstable();
    for (_, folder) in folders.iter().filter(|(theirs, _)| *theirs < fence) {
        remove_folder(folder)?;
    }
    own.try_exists()
}

/// Removes a folder in which a late holder may still create files.
fn remove_folder(folder: &Path) -> io::Result<()> {
    loop {
        match ignore_missing(fs::remove_dir_all(folder)) {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
            Err(error) => return Err(error),
            Ok(_) if folder.try_exists()? => {}
            Ok(_) => return Ok(()),
        }
    }
}

/// Creates a folder that the group of its parent may change if it may change the parent, whatever
/// the umask is.
fn create_shared_folder(folder: &Path) -> io::Result<()> {
    match fs::create_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        created => created?,
    }
    #[cfg(unix)]
    if let Some(Ok(parent)) = folder.parent().map(fs::metadata) {
        use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
        // In a sticky folder such as /tmp, others may not replace the file.
        if parent.mode() & 0o1000 == 0 {
            // Some file systems have no owners or permissions, and only root may give a folder away.
            let _ = chown(folder, Some(parent.uid()), None);
            let _ = chown(folder, None, Some(parent.gid()));
            let _ = fs::set_permissions(folder, fs::Permissions::from_mode(parent.mode() & 0o2777));
        }
    }
    Ok(())
}

/// Writes the new content with the permissions of the file that it will replace.
fn write_draft(draft: &Path, target: &Path, content: &[u8]) -> io::Result<()> {
    let (old, mut options) = (ignore_missing(fs::metadata(target))?, OpenOptions::new());
    #[cfg(unix)]
    if old.is_some() {
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    }
    let mut file = options.write(true).create_new(true).open(draft)?;
    if let Some(old) = old {
        #[cfg(unix)]
        {
            use std::os::unix::fs::{MetadataExt, fchown};
            // Only root may keep another user as the owner.
            let _ = fchown(&file, Some(old.uid()), None);
            let _ = fchown(&file, None, Some(old.gid()));
        }
        file.set_permissions(old.permissions())?;
    }
    file.write_all(content)?;
    file.sync_all()
}

/// Makes a rename durable. Windows can't open a folder as a file.
fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent().filter(|_| cfg!(unix)) {
        Some(parent) => File::open(parent)?.sync_all(),
        None => Ok(()),
    }
}
