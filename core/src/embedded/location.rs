//! Where a store's file is.

use std::fmt;
use std::path::{Path, PathBuf};

use super::{fault, system};
use crate::base::error::{Error, Result};
use crate::base::options::ClientOptions;

/// The file in which a client keeps its locks.
#[derive(Clone, Debug)]
pub(crate) struct StoreLocation {
    /// The absolute path.
    pub(super) path: PathBuf,
    /// Whether the file's group may use the store.
    pub(super) group: bool,
    /// Whether this is the user's default file, whose directory we create.
    pub(super) is_default: bool,
    /// Whether the file must stay as it is: not created, converted or cleaned up.
    pub(super) is_observed: bool,
}

impl fmt::Display for StoreLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "file:{}", self.path.display())
    }
}

impl StoreLocation {
    /// Locates the store at `path`, or the user's default store if there is no path.
    pub(crate) fn new(path: Option<&Path>, group: bool, options: &ClientOptions) -> Result<Self> {
        let is_default = path.is_none();
        let path = match path {
            // Made absolute now: the program may change its working directory later.
            Some(path) => {
                std::path::absolute(path).map_err(|error| fault::io("can't find", path, &error))?
            }
            None => default_path()?,
        };
        Ok(Self { path, group, is_default, is_observed: options.is_observer })
    }

    /// Whether an observer's file has yet to be created. A path at which no client could create it
    /// is left to the error of opening it.
    pub(super) fn is_missing(&self) -> bool {
        self.is_observed
            && match std::fs::metadata(&self.path) {
                Ok(found) => found.is_file() && found.len() == 0,
                Err(error) => {
                    error.kind() == std::io::ErrorKind::NotFound
                        && (self.is_default || self.path.parent().is_some_and(Path::is_dir))
                }
            }
    }
}

/// `~/.local/state/fencelock/locks.db`. The home directory comes from the user database, not from
/// `$HOME`: that may differ between a login shell, cron and a service of one user, and clients with
/// different stores would not exclude each other.
fn default_path() -> Result<PathBuf> {
    let home = system::home().ok_or_else(|| {
        Error::invalid(
            "this user has no home directory for file:, the default store",
            "name a file, such as file:/var/lib/my-service/locks.db",
        )
    })?;
    Ok(home.join(system::DEFAULT_FILE))
}
