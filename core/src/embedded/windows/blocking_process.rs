//! Windows does not report which process has locked a file, so errors name none.

use std::fmt;
use std::path::Path;

/// A process in the middle of a transaction, which is never found.
pub(super) enum BlockingProcess {}

impl fmt::Display for BlockingProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("another process is in a transaction")
    }
}

pub(super) fn find(_index: &Path, _known: impl Iterator<Item = i32>) -> Option<BlockingProcess> {
    None
}
