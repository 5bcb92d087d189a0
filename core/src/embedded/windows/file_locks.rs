//! On Windows a lock belongs to the handle that took it, so `SQLite` can't lose its own.

/// The name of the `SQLite` VFS.
pub(super) const VFS: &str = "win32";

pub(super) fn install() {}
