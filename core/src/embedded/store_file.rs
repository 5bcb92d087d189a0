//! Creates a store's file if it is missing, and rejects a file that is unsafe for locks: owned by
//! another user, accessible to others, or on a network file system.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use super::fault;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};

/// A file's unique identity: its device and inode.
pub(super) type Identity = (u64, u64);

/// A file that exists and has passed every check.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct StoreFile {
    /// The file's path, without symbolic links.
    pub(super) path: PathBuf,
    /// The directory beside it, where each process that uses the store has its files.
    pub(super) dir: PathBuf,
    inode: Identity,
    /// The permission bits for each file that is created for this store.
    pub(super) mode: u32,
}

impl StoreFile {
    pub(super) fn identity(&self) -> Identity {
        self.inode
    }

    /// Whether the file is still at its path.
    pub(super) fn is_in_place(&self) -> bool {
        identity_of(&self.path) == Some(self.inode)
    }
}

/// Identifies the file at a path without opening it.
pub(super) fn identity_of(path: &Path) -> Option<Identity> {
    let found = fs::metadata(path).ok()?;
    Some((found.dev(), found.ino()))
}

/// Makes the file if it is missing, and checks it. Call it only while this process has no
/// connection to the file: closing any descriptor of a file ends the process's record locks on it.
pub(super) fn prepare(
    path: &Path,
    group: bool,
    is_default: bool,
    deadline: Moment,
) -> Result<StoreFile> {
    let (file_mode, dir_mode) = if group { (0o660, 0o2770) } else { (0o600, 0o700) };
    let parent = path.parent().unwrap_or(Path::new("/"));
    if is_default {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(parent)
            .map_err(|error| fault::io("can't make", parent, &error))?;
    }
    let path = resolve(path, parent)?;
    let parent = path.parent().unwrap_or(Path::new("/"));
    check_file_system(parent)?;
    let dir = make_process_dir(&path, dir_mode)?;
    // If the file is missing or empty, another process may be creating it right now.
    if fs::metadata(&path).map_or(0, |found| found.len()) == 0 {
        make_file(&path, &dir, file_mode, deadline)?;
    }
    let found =
        fs::symlink_metadata(&path).map_err(|error| fault::io("can't open", &path, &error))?;
    check_file(&path, &found, group)?;
    Ok(StoreFile { path, dir, inode: (found.dev(), found.ino()), mode: file_mode })
}

/// The path without symbolic links, whether the file exists or not.
fn resolve(path: &Path, parent: &Path) -> Result<PathBuf> {
    match fs::canonicalize(path) {
        Ok(path) => return Ok(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(fault::io("can't open", path, &error)),
    }
    let parent =
        fs::canonicalize(parent).map_err(|error| fault::io("can't open", parent, &error))?;
    Ok(parent.join(path.file_name().unwrap_or_default()))
}

fn make_file(path: &Path, dir: &Path, mode: u32, deadline: Moment) -> Result<()> {
    let failed = |error: io::Error| fault::io("can't make", path, &error);
    // If the file was deleted, its log and index may still be there, and `SQLite` would read them
    // into the new file. We remove them under a lock: another process may be making the file, too.
    let lock = File::open(dir).map_err(failed)?;
    while let Err(error) = flock(&lock, FlockOperation::NonBlockingLockExclusive) {
        if error != Errno::WOULDBLOCK {
            return Err(failed(error.into()));
        }
        if Moment::now() >= deadline {
            return Err(Error::new(
                ErrorKind::Unavailable,
                format!("another process was creating {} until the time limit", path.display()),
                "try again; if the error stays, look for a process that is stopped",
            ));
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    if !path.exists() {
        for ending in ["-wal", "-shm"] {
            let mut name = path.as_os_str().to_owned();
            name.push(ending);
            let _ = fs::remove_file(name);
        }
    }
    let created = OpenOptions::new().create_new(true).write(true).mode(mode).open(path);
    match created {
        Ok(file) => {
            let set = file.set_permissions(Permissions::from_mode(mode));
            set.map_err(|error| fault::io("can't set the permissions of", path, &error))
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(failed(error)),
    }
}

fn check_file(path: &Path, found: &Metadata, group: bool) -> Result<()> {
    let shown = path.display();
    if !found.is_file() {
        return Err(Error::invalid(
            format!("{shown} is not a regular file"),
            "name the file that is to hold the locks, such as file:/path/locks.db",
        ));
    }
    if found.nlink() != 1 {
        return Err(Error::invalid(
            format!("{shown} has {} names (hard links)", found.nlink()),
            "keep the store under one name, as the names of the files beside it depend on it",
        ));
    }
    if is_mounted(path) {
        return Err(Error::new(
            ErrorKind::Unsupported,
            format!("{shown} is mounted without its directory"),
            "mount its directory: the files beside it show who holds its locks",
        ));
    }
    let others = if group { 0o007 } else { 0o077 };
    if found.mode() & others != 0 && found.len() > 0 {
        return Err(Error::new(
            ErrorKind::Denied,
            format!("{shown} is open to other users (mode {:o})", found.mode() & 0o777),
            "chmod it to 600; to share it with its group, chmod it to 660 and add ?mode=group",
        ));
    }
    if !group && found.uid() != rustix::process::geteuid().as_raw() {
        return Err(wrong_owner_error(path, found));
    }
    let mode = if group { 0o660 } else { 0o600 };
    if found.mode() & 0o777 != mode {
        if found.len() > 0 && group {
            return Err(Error::new(
                ErrorKind::Denied,
                format!("{shown} is not shared with its group (mode {:o})", found.mode() & 0o777),
                "chmod it to 660 while no process uses it, or leave ?mode=group out",
            ));
        }
        fs::set_permissions(path, Permissions::from_mode(mode))
            .map_err(|error| fault::io("can't set the permissions of", path, &error))?;
    }
    Ok(())
}

fn wrong_owner_error(path: &Path, found: &Metadata) -> Error {
    let (theirs, ours) = (found.uid(), rustix::process::geteuid().as_raw());
    Error::new(
        ErrorKind::Denied,
        format!("{} belongs to user {theirs}, and this program runs as {ours}", path.display()),
        "run all programs that share the file as one user, or share it with a group: ?mode=group",
    )
}

/// Whether this file is a mount point, as when a single file is mounted into a container. The
/// container would then have its own log, index and process files.
#[cfg(target_os = "linux")]
fn is_mounted(path: &Path) -> bool {
    use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
    // Old kernels don't report this attribute.
    statx(CWD, path, AtFlags::empty(), StatxFlags::empty())
        .is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

#[cfg(not(target_os = "linux"))]
fn is_mounted(_path: &Path) -> bool {
    false
}

/// Makes the directory beside the store where each process has its files.
fn make_process_dir(path: &Path, mode: u32) -> Result<PathBuf> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".d");
    let dir = path.with_file_name(name);
    let failed = |error: io::Error| fault::io("can't make", &dir, &error);
    match DirBuilder::new().mode(mode).create(&dir) {
        Ok(()) => fs::set_permissions(&dir, Permissions::from_mode(mode)).map_err(failed)?,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) => return Err(failed(error)),
    }
    let found = fs::symlink_metadata(&dir).map_err(failed)?;
    let closed = found.mode() & if mode & 0o070 == 0 { 0o077 } else { 0o007 } == 0;
    let owned = found.uid() == rustix::process::geteuid().as_raw() || mode & 0o070 != 0;
    if !owned {
        return Err(wrong_owner_error(&dir, &found));
    }
    if !found.is_dir() || !closed {
        return Err(Error::new(
            ErrorKind::Denied,
            format!("{} is not a directory, or is open to other users", dir.display()),
            "remove it while no process uses the store; it is then created again",
        ));
    }
    Ok(dir)
}

/// Refuses network file systems: `SQLite` needs record locks and shared memory, which work between
/// processes of one machine only.
#[cfg(target_os = "linux")]
fn check_file_system(dir: &Path) -> Result<()> {
    let found = rustix::fs::statfs(dir)
        .map_err(|error| fault::io("can't tell the file system of", dir, &error.into()))?;
    // The width of `f_type` depends on the architecture, but the magic numbers all fit in 32 bits.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a bit pattern")]
    let kind = found.f_type as u32;
    match network_name(kind) {
        Some(name) => Err(network_file_system_error(dir, name)),
        None => Ok(()),
    }
}

#[cfg(target_os = "linux")]
fn network_name(kind: u32) -> Option<&'static str> {
    Some(match kind {
        0x6969 => "NFS",
        0x517B => "SMB",
        0xFF53_4D42 => "CIFS",
        0xFE53_4D42 => "SMB2",
        0x0102_1997 => "9P",
        0x6573_5546 => "FUSE",
        0x00C3_6400 => "Ceph",
        0x0BD0_0BD0 => "Lustre",
        0x0116_1970 => "GFS2",
        0x7461_636F => "OCFS2",
        0x4750_4653 => "GPFS",
        0x1983_0326 => "BeeGFS",
        0x5346_414F | 0x6B41_4653 => "AFS",
        0x7375_7245 => "Coda",
        0x564C => "NCP",
        0xAAD7_AAEA => "PanFS",
        0xBEEF_DEAD => "StorNext",
        0xA501_FCF5 => "VxFS",
        0x6163_6673 => "ACFS",
        0x0131_11A8 => "IBRIX",
        0x2003_0528 => "OrangeFS",
        0x786F_4256 => "a VirtualBox share",
        0xBACB_ACBC => "a VMware share",
        0x7C7C_6673 => "a Parallels share",
        _ => return None,
    })
}

#[cfg(target_vendor = "apple")]
fn check_file_system(dir: &Path) -> Result<()> {
    let found = rustix::fs::statfs(dir)
        .map_err(|error| fault::io("can't tell the file system of", dir, &error.into()))?;
    let local = u32::try_from(libc::MNT_LOCAL).unwrap_or(0);
    if found.f_flags & local == 0 {
        Err(network_file_system_error(dir, "a network volume"))
    } else {
        Ok(())
    }
}

#[cfg(not(any(target_os = "linux", target_vendor = "apple")))]
fn check_file_system(_dir: &Path) -> Result<()> {
    Ok(())
}

#[cfg(any(target_os = "linux", target_vendor = "apple"))]
fn network_file_system_error(dir: &Path, name: &str) -> Error {
    Error::new(
        ErrorKind::Unsupported,
        format!("{} is on {name}, which other machines may share", dir.display()),
        "name a file on a local disk; to lock across machines, use redis://",
    )
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn network_file_systems_are_known() {
        assert_eq!(network_name(0x6969), Some("NFS"));
        assert_eq!(network_name(0x6573_5546), Some("FUSE"));
        assert_eq!(network_name(0xBACB_ACBC), Some("a VMware share"));
        for local in [0xEF53, 0x0102_1994, 0x9123_683E, 0x5846_5342, 0x794C_7630] {
            assert_eq!(network_name(local), None, "ext4, tmpfs, btrfs, xfs, overlayfs");
        }
        assert!(is_mounted(Path::new("/proc")) && !is_mounted(Path::new("/proc/self")));
        let refused = network_file_system_error(Path::new("/mnt"), "NFS");
        assert_eq!(refused.kind(), ErrorKind::Unsupported);
    }
}
