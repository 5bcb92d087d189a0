//! Where a store is: in the memory of this process, or in a file at an absolute path.

use std::fmt;
use std::path::PathBuf;

use super::{fault, system};
use crate::base::error::{Error, Result};
use crate::base::options::ClientOptions;
use crate::base::tls::TlsOptions;
use crate::base::url::{EmbeddedUrl, Location};

/// Where a client keeps its locks: as its URL says, and as the system finds it.
#[derive(Clone, Debug)]
pub(crate) struct StoreLocation {
    url: EmbeddedUrl,
    pub(super) resolved: ResolvedLocation,
}

/// A store's location, with the path absolute or the default one put in.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum ResolvedLocation {
    Memory(String),
    File {
        path: PathBuf,
        /// Whether the file's group may take part.
        group: bool,
        /// Whether this is the user's own default file, whose directory we make.
        is_default: bool,
        /// Whether the file must stay as it is: not created, converted or cleaned up.
        is_observed: bool,
    },
}

impl fmt::Display for StoreLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.resolved {
            ResolvedLocation::Memory(_) => self.url.fmt(f),
            ResolvedLocation::File { path, .. } => write!(f, "file:{}", path.display()),
        }
    }
}

impl ResolvedLocation {
    /// Whether an observer's file has yet to be created. A path at which no client could create it
    /// is left to the error of opening it.
    pub(super) fn is_missing(&self) -> bool {
        let Self::File { path, is_default, is_observed: true, .. } = self else { return false };
        match std::fs::metadata(path) {
            Ok(found) => found.is_file() && found.len() == 0,
            Err(error) => {
                error.kind() == std::io::ErrorKind::NotFound
                    && (*is_default || path.parent().is_some_and(std::path::Path::is_dir))
            }
        }
    }
}

impl StoreLocation {
    pub(crate) fn new(url: EmbeddedUrl, options: &ClientOptions) -> Result<Self> {
        if options.tls != TlsOptions::default() {
            return Err(Error::invalid(
                "TLS options are given, but this store has no server",
                "leave the options out, or give a rediss:// URL",
            ));
        }
        let resolved = match &url.location {
            Location::Memory(name) => ResolvedLocation::Memory(name.clone()),
            Location::File(path) => {
                let is_default = path.is_none();
                let path = match path {
                    // Made absolute now: the program may change its working directory later.
                    Some(path) => std::path::absolute(path)
                        .map_err(|error| fault::io("can't find", path, &error))?,
                    None => default_path()?,
                };
                let is_observed = options.is_observer;
                ResolvedLocation::File { path, group: url.group, is_default, is_observed }
            }
        };
        Ok(Self { url, resolved })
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
