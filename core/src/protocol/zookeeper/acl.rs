//! Chooses the ACL of a session's new nodes.
//!
//! `ZooKeeper` has no inheritance: it checks only a node's own ACL. So for `acl=inherit`, the client
//! copies the ACL of the URL's path. No watch reports a change of an ACL, so each claim reads it
//! again, in the round trip that creates the claim's node.

use super::errors::{hidden_acl_error, no_chroot, no_deletion_error};
use super::names::{absent_node, root_node};
use super::protocol::{Acl, AclEntry, Code, Reply, Request};
use super::session::{Failure, PendingReply, Session};
use crate::base::error::Result;
use crate::base::sync::Mutex;
use crate::base::url::{Access, ZooKeeperUrl};

/// The ACL of a session's new nodes.
pub(super) struct NodeAcl {
    current: Mutex<Acl>,
    /// The URL's path, if its ACL is copied.
    source: Option<String>,
}

/// A read of the path's ACL that is in flight; empty unless that ACL is copied.
pub(super) struct AclRefresh<'a>(Option<(&'a NodeAcl, &'a str, PendingReply)>);

impl NodeAcl {
    pub(super) fn new(url: &ZooKeeperUrl) -> Self {
        let acl = match url.access {
            Access::Open => Acl::Open,
            Access::Creator => Acl::Creator,
            // A server refuses an empty ACL, so no node is created before the path's ACL is known.
            Access::Inherit => Acl::Entries(Vec::new()),
        };
        let source = (url.access == Access::Inherit).then(|| root_node(&url.chroot).to_owned());
        Self { current: Mutex::new(acl), source }
    }

    pub(super) fn get(&self) -> Acl {
        self.current.lock().clone()
    }

    /// Reads the path's ACL for a new session. Fails if that ACL would let this user take a lock,
    /// but not release it.
    pub(super) async fn prepare(&self, session: &Session, chroot: &str) -> Result<()> {
        let Some(path) = &self.source else { return Ok(()) };
        session.connected().await.map_err(|failure| failure.into_error(path))?;
        let refresh = self.refresh(session);
        // A server checks the permission to delete before it looks for the node.
        let deletion = session.send(Request::Delete(absent_node(chroot)));
        refresh.finish().await?;
        match deletion.reply().await {
            Ok(_) | Err(Failure::Refused(Code::NO_NODE)) => Ok(()),
            Err(Failure::Refused(Code::NO_AUTH)) => Err(no_deletion_error(path)),
            Err(failure) => Err(failure.into_error(path)),
        }
    }

    /// Sends a read of the path's ACL, if that is copied.
    pub(super) fn refresh(&self, session: &Session) -> AclRefresh<'_> {
        let read = |path: &str| session.send(Request::ReadAcl(path.to_owned()));
        AclRefresh(self.source.as_deref().map(|path| (self, path, read(path))))
    }
}

impl AclRefresh<'_> {
    /// Waits for the path's ACL, and stores it for the session's next nodes.
    pub(super) async fn finish(self) -> Result<()> {
        let Some((acl, path, read)) = self.0 else { return Ok(()) };
        let entries = match read.reply().await {
            Ok(Reply::Acl(entries)) => entries,
            Ok(_) | Err(Failure::Refused(Code::NO_NODE)) => return Err(no_chroot(path)),
            Err(failure) => return Err(failure.into_error(path)),
        };
        if entries.iter().any(is_hidden) {
            return Err(hidden_acl_error(path));
        }
        *acl.current.lock() = Acl::Entries(entries);
        Ok(())
    }
}

/// Whether the server has replaced the hash of this entry's password by `x`, as it does for a reader
/// without the admin permission. A copy of such an entry would admit nobody.
fn is_hidden(entry: &AclEntry) -> bool {
    entry.scheme == "digest" && entry.id.ends_with(":x")
}
