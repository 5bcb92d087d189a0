//! Where a lock's name may have a slash. On `ZooKeeper` a name is one node, and its slashes are escaped.
//! A path from kazoo or Curator would therefore name another lock than theirs.

use crate::base::error::{Error, Result};

const ADVICE: &str = "on ZooKeeper a name is no path: put the path into the URL, and lock its last \
    part, as zookeeper://host/locks and \"invoice\" for /locks/invoice";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Slashes {
    #[default]
    Anywhere,
    /// `ZooKeeper` without `layout`, where a program may use `a/b` as on any other store, unless
    /// that path exists on the server.
    NotFirst,
    /// `ZooKeeper` with `layout`, which says that the locks are shared with another library.
    Nowhere,
}

impl Slashes {
    /// Checks a lock's name or a prefix; `what` says which.
    pub(crate) fn check(self, what: &str, text: &str) -> Result<()> {
        let fault = match self {
            Self::NotFirst | Self::Nowhere if text.starts_with('/') => "begins with a slash",
            Self::Nowhere if text.contains('/') => "has a slash, and the URL has a layout",
            _ => return Ok(()),
        };
        let what = format!("{what} {fault}, so kazoo or Curator would take another lock");
        Err(Error::invalid(what, ADVICE))
    }
}
