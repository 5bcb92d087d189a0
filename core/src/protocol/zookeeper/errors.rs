//! Converts failed requests into callers' errors with advice.

use super::protocol::Code;
use super::session::Failure;
use crate::base::error::{Error, ErrorKind};
use crate::base::url::Layout;

const LOGIN_ADVICE: &str = "log in as a user with that permission (zookeeper://user:password@…), check \
    the URL's password, or change the node's ACL; for several users on one path, add ?acl=inherit to \
    the URL of each";

impl Failure {
    /// Converts the failure of a request about this node into a caller's error.
    pub(super) fn into_error(self, path: &str) -> Error {
        match self {
            Self::Refused(code) => refused(code, path),
            Self::Lost => {
                Error::unavailable("the connection to ZooKeeper was lost before the answer")
                    .maybe_done()
            }
            Self::NotSent(error) => error,
            // The next request begins a new session.
            Self::Ended => Error::unavailable("the session with ZooKeeper ended"),
        }
    }
}

fn refused(code: Code, path: &str) -> Error {
    match code {
        Code::NO_AUTH => Error::new(
            ErrorKind::Denied,
            format!("this user may not use the ZooKeeper node {path}"),
            LOGIN_ADVICE,
        ),
        Code::AUTH_FAILED => login(),
        Code::SESSION_EXPIRED | Code::SESSION_MOVED => {
            Error::unavailable("the session with ZooKeeper ended")
        }
        Code::NOT_READ_ONLY => Error::new(
            ErrorKind::Unavailable,
            "this ZooKeeper server is read-only, as it can't reach a majority",
            "check the ensemble's other servers, and name all servers in the URL",
        ),
        Code::THROTTLED => Error::unavailable("ZooKeeper is overloaded, and refused the request"),
        Code::QUOTA_EXCEEDED => Error::new(
            ErrorKind::Backend,
            format!("the quota for {path} is used up"),
            "raise the quota (setquota), or find the client that leaves nodes there",
        )
        .retryable(),
        Code::UNIMPLEMENTED => Error::new(
            ErrorKind::Backend,
            "this ZooKeeper is too old for the request",
            "upgrade ZooKeeper to version 3.9.4 or later",
        ),
        Code::NEEDS_LOGIN => Error::new(
            ErrorKind::Denied,
            "this ZooKeeper accepts only clients that have logged in",
            "give a user (zookeeper://user:password@…), and have the server accept digest log-ins, \
             as fencelock has no SASL (Kerberos)",
        ),
        Code::INVALID_ACL => Error::new(
            ErrorKind::Denied,
            format!("ZooKeeper has no user that could own the node {path}"),
            "enable digest log-ins on the server, or add ?acl=open to the URL",
        ),
        Code::LOCAL_SESSION => Error::new(
            ErrorKind::Backend,
            "this ZooKeeper gives local sessions, which can't hold locks",
            "set localSessionsUpgradingEnabled=true on its servers",
        ),
        Code::PARENT_ENDS => Error::new(
            ErrorKind::Backend,
            format!("the node above {path} is ephemeral, so it can't have nodes below it"),
            "choose another name, or another path in the URL",
        ),
        Code::REQUEST_TIMEOUT => {
            Error::unavailable("ZooKeeper did not answer in time").maybe_done()
        }
        Code(code) => Error::new(
            ErrorKind::Backend,
            format!("ZooKeeper answered with the error {code} for {path}"),
            "look up the error in the server's log",
        ),
    }
}

/// The error for a refused login.
pub(super) fn login() -> Error {
    Error::new(
        ErrorKind::Denied,
        "ZooKeeper refused the user and password (the password came from the URL)",
        "correct them in the URL; only digest log-ins are supported",
    )
}

/// The error of a chroot that does not exist.
pub(super) fn no_chroot(chroot: &str) -> Error {
    Error::new(
        ErrorKind::InvalidArgument,
        format!("the URL's path {chroot} does not exist on this ZooKeeper"),
        "correct the path, or create it once: zkCli.sh -server HOST:PORT create PATH",
    )
}

/// The error for `acl=inherit` if the server shows the path's ACL without its passwords' hashes.
pub(super) fn hidden_acl_error(path: &str) -> Error {
    Error::new(
        ErrorKind::Denied,
        format!(
            "acl=inherit can't copy the ACL of {path}, as ZooKeeper shows its digest entries only \
             to a user with the admin permission"
        ),
        "check the password, and give this user the permissions cdrwa on that path",
    )
}

/// The error for `acl=inherit` if the path's ACL would not let the user release a lock.
pub(super) fn no_deletion_error(path: &str) -> Error {
    Error::new(
        ErrorKind::Denied,
        format!("this user may not delete nodes under {path}, and so could not release a lock"),
        "check the password, and give this user the permissions cdrwa on that path",
    )
}

/// The error for a lock whose sequence numbers are used up, so that new claims can't be ordered.
pub(super) fn sequence_exhausted_error(lock: &str) -> Error {
    Error::new(
        ErrorKind::Backend,
        format!(
            "ZooKeeper runs out of sequence numbers for the node {lock}, so clients would soon no \
             longer exclude each other"
        ),
        "stop all clients of this lock, delete its node (zkCli.sh -server HOST:PORT deleteall \
         NODE), and start them again",
    )
}

/// The error for a queue with a node in another layout, whose owner does not see this client's
/// nodes.
pub(super) fn other_layout_error(layout: Layout, lock: &str, node: &str) -> Error {
    let (libraries, advice) = match layout {
        Layout::Curator => (
            "kazoo or Curator's InterProcessReadWriteLock, and fencelock expects Curator's \
             InterProcessMutex",
            "add ?layout=kazoo or ?layout=curator-rw to the URL wherever this lock is used",
        ),
        Layout::CuratorReadWrite => (
            "another lock than Curator's InterProcessReadWriteLock, which fencelock expects",
            "add ?layout=curator-rw to the URL wherever this lock is used, or nowhere",
        ),
        Layout::Kazoo => (
            "Curator, or a fencelock without ?layout=kazoo",
            "remove ?layout=kazoo from the URL, or use this lock only with that layout",
        ),
    };
    let what = format!(
        "the lock is also used by {libraries}: the clients would not exclude each other \
         (the node is {lock}/{node})"
    );
    Error::new(ErrorKind::Backend, what, advice)
}

/// The error for a queue with a node that is no lock's claim.
pub(super) fn other_recipe_error(lock: &str, node: &str) -> Error {
    Error::new(
        ErrorKind::Backend,
        format!(
            "the node {lock}/{node} is not a lock's: it belongs to another recipe, such as a \
             LeaderLatch or a semaphore, or to a longer path, and fencelock would not exclude its \
             owner"
        ),
        "choose another name or another path in the URL, or delete the node if no program uses it",
    )
}

/// The error for a name with a slash, if the path that it spells exists.
pub(super) fn nested_path_error(path: &str) -> Error {
    Error::new(
        ErrorKind::Backend,
        format!(
            "the node {path} exists, and a name with a slash would not exclude a program that locks \
             that path, as with Curator or kazoo"
        ),
        "to share that lock, put the node's parent into the URL, and lock the last part; otherwise \
         choose another name, or delete the node if no program uses it",
    )
}

/// The error for a semaphore whose node has another program's data.
pub(super) fn foreign_data_error(lock: &str) -> Error {
    Error::new(
        ErrorKind::Backend,
        format!("the node {lock} has another program's data, where a semaphore keeps its slots"),
        "choose another name, or empty the node if no program reads it (zkCli.sh -server \
         HOST:PORT set NODE '')",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_required_login_gives_the_advice_to_name_a_user() {
        let error = Failure::Refused(Code(-124)).into_error("/a");
        assert!(error.to_string().contains("zookeeper://user:password@"), "{error}");
    }
}
