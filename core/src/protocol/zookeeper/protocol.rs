//! The requests to a `ZooKeeper` server, and its replies.

use super::jute::{Reader, Writer};

/// A request about nodes. Paths begin at the server's root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Makes a node.
    Create(NewNode),
    /// Makes all of these nodes in one transaction, or none.
    CreateAll(Vec<NewNode>),
    /// Deletes this node.
    Delete(String),
    /// Asks whether this node exists.
    Exists(String),
    /// Reads a node.
    Read {
        /// The node's path.
        path: String,
        /// Whether the server reports, once, when the node changes or is deleted.
        watch: bool,
    },
    /// Writes to a node.
    Write {
        /// The node's path.
        path: String,
        /// The node's new data.
        data: Vec<u8>,
        /// The version that the node must still have, as its [`Stat`] says; -1 for any.
        version: i32,
    },
    /// Asks for a node's ACL.
    ReadAcl(String),
    /// Asks for the names of the nodes under this one.
    Children(String),
    /// Checks through the leader and a quorum whether these nodes exist. The server has caught up
    /// with the leader when it replies.
    Check(Vec<String>),
    /// Makes the server catch up with the leader before it serves the session's next request.
    /// Unlike a check, it writes nothing to the log, and proves nothing about the session.
    Sync(String),
    /// Ends the session.
    Close,
}

/// A node to be made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewNode {
    /// The path; a node in a queue gets a number at the end.
    pub path: String,
    /// The node's data.
    pub data: Vec<u8>,
    /// How long the node stays.
    pub kind: NodeKind,
    /// Who may use the node.
    pub acl: Acl,
}

/// How long a node stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeKind {
    /// The node exists until it is deleted.
    Persistent,
    /// The node is ephemeral: the server deletes it when the session ends.
    OfSession,
    /// The node is ephemeral, and the server appends a sequence number to its name.
    InLine,
    /// The server deletes the node some time after its last child was deleted.
    Container,
}

/// The users that may use a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Acl {
    /// Every user has all permissions.
    Open,
    /// The user that makes the node has all permissions, and other users have none.
    Creator,
    /// These users have these permissions.
    Entries(Vec<AclEntry>),
}

/// The permissions of one user, or of a group such as a range of addresses.
#[derive(Clone, PartialEq, Eq)]
pub struct AclEntry {
    /// The permissions, as the server's bits.
    pub permissions: i32,
    /// How the server recognizes the user, such as `digest` or `ip`.
    pub scheme: String,
    /// The user. With `digest`, this includes the hash of the password.
    pub id: String,
}

/// Leaves out the id, as a password can be guessed from its hash.
impl std::fmt::Debug for AclEntry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AclEntry({}, {})", self.scheme, self.permissions)
    }
}

/// The reply to a successful request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The node was made.
    Created {
        /// The node's path.
        path: String,
        /// The node's metadata.
        stat: Stat,
    },
    /// The paths of the nodes that one transaction has made.
    CreatedAll(Vec<String>),
    /// The entries of a node's ACL.
    Acl(Vec<AclEntry>),
    /// The node exists, or was written to.
    Found(Stat),
    /// The node was read.
    Data {
        /// The node's data.
        data: Vec<u8>,
        /// The node's metadata.
        stat: Stat,
    },
    /// The names of the nodes, in no order.
    Children(Vec<String>),
    /// The index and error of the first node that failed the check. Later nodes were not checked.
    Checked(Option<(usize, Code)>),
    /// The request was carried out, and has no other reply.
    Done,
}

/// The part of a node's metadata that the client needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    /// The transaction that made the node.
    pub created: i64,
    /// The last transaction that wrote to the node.
    pub written: i64,
    /// When the node was made, in ms since 1970 by the leader's clock.
    pub created_ms: i64,
    /// When the node was last written to, or created if it never was.
    pub written_ms: i64,
    /// How often the node was written to.
    pub version: i32,
    /// The session that the node belongs to; 0 if it belongs to none.
    pub owner: i64,
}

/// A `ZooKeeper` error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code(pub i32);

impl Code {
    /// The server does not know the request.
    pub const UNIMPLEMENTED: Self = Self(-6);
    /// The request is malformed, as with a path that no node can have.
    pub const BAD_ARGUMENTS: Self = Self(-8);
    /// There is no such node.
    pub const NO_NODE: Self = Self(-101);
    /// The user may not do that.
    pub const NO_AUTH: Self = Self(-102);
    /// The node was written to meanwhile.
    pub const BAD_VERSION: Self = Self(-103);
    /// The parent node is ephemeral, and can't have children.
    pub const PARENT_ENDS: Self = Self(-108);
    /// There is such a node already.
    pub const NODE_EXISTS: Self = Self(-110);
    /// The session has ended.
    pub const SESSION_EXPIRED: Self = Self(-112);
    /// No user is logged in that could own the node.
    pub const INVALID_ACL: Self = Self(-114);
    /// The user or password is wrong.
    pub const AUTH_FAILED: Self = Self(-115);
    /// Another server has the session now.
    pub const SESSION_MOVED: Self = Self(-118);
    /// The server has no contact to a majority.
    pub const NOT_READ_ONLY: Self = Self(-119);
    /// The session is local to one server, and can't have ephemeral nodes.
    pub const LOCAL_SESSION: Self = Self(-120);
    /// The leader did not reply to the server.
    pub const REQUEST_TIMEOUT: Self = Self(-122);
    /// The server wants a login, or another way to log in.
    pub const NEEDS_LOGIN: Self = Self(-124);
    /// The quota of nodes or bytes is used up.
    pub const QUOTA_EXCEEDED: Self = Self(-125);
    /// The server is overloaded.
    pub const THROTTLED: Self = Self(-127);

    /// Whether the error is about the requested node, and not about the session or the server. The
    /// latter kinds can also appear as one check's result, inside a successful reply.
    const fn is_node_error(self) -> bool {
        matches!(self, Self::NO_NODE | Self::NO_AUTH)
    }
}

const ALL_PERMISSIONS: i32 = 31;
const CREATE: i32 = 1;
const CHECK: i32 = 13;
const CREATE_WITH_STAT: i32 = 15;
const CREATE_CONTAINER: i32 = 19;
const FAILED: i32 = -1;
/// The longest request with many checks, in bytes. A server closes the connection if a request is
/// longer than its `jute.maxbuffer`, which is 1 MB by default, but may be set lower.
const MAX_CHECK_BYTES: usize = 60_000;
/// The size of one check in bytes, without its path.
const CHECK_SIZE: usize = 17;

impl Request {
    const fn operation(&self) -> i32 {
        match self {
            Self::Create(node) => node.operation_or(CREATE_WITH_STAT),
            Self::Delete(_) => 2,
            Self::Exists(_) => 3,
            Self::Read { .. } => 4,
            Self::Write { .. } => 5,
            Self::ReadAcl(_) => 6,
            Self::Children(_) => 8,
            Self::Sync(_) => 9,
            Self::Check(_) | Self::CreateAll(_) => 14,
            Self::Close => -11,
        }
    }

    /// Whether the request goes through the leader and a quorum.
    pub const fn needs_quorum(&self) -> bool {
        matches!(
            self,
            Self::Create(_)
                | Self::CreateAll(_)
                | Self::Delete(_)
                | Self::Write { .. }
                | Self::Check(_)
        )
    }

    /// Splits a check of these nodes into as few requests as the size limit allows, each with the
    /// index of its first node.
    pub fn checks(paths: &[String]) -> Vec<(usize, Self)> {
        let mut checks = Vec::new();
        let (mut first, mut length) = (0, 0);
        for (place, path) in paths.iter().enumerate() {
            length += path.len() + CHECK_SIZE;
            if length > MAX_CHECK_BYTES && place > first {
                checks.push((first, Self::Check(paths[first..place].to_vec())));
                (first, length) = (place, path.len() + CHECK_SIZE);
            }
        }
        if first < paths.len() {
            checks.push((first, Self::Check(paths[first..].to_vec())));
        }
        checks
    }

    /// Encodes the request, with an id (xid) that the reply repeats.
    pub fn encode(&self, number: i32) -> Vec<u8> {
        let begun = Writer::new().int(number).int(self.operation());
        let written = match self {
            Self::Create(node) => node.write(begun),
            Self::CreateAll(nodes) => {
                let create = |begun: Writer, node: &NewNode| {
                    node.write(begun.int(node.operation_or(CREATE)).flag(false).int(-1))
                };
                nodes.iter().fold(begun, create).int(-1).flag(true).int(-1)
            }
            // -1 stands for any version.
            Self::Delete(path) => begun.text(path).int(-1),
            Self::Exists(path) | Self::Children(path) => begun.text(path).flag(false),
            Self::Read { path, watch } => begun.text(path).flag(*watch),
            Self::Write { path, data, version } => begun.text(path).bytes(data).int(*version),
            Self::Check(paths) => {
                let check = |begun: Writer, path: &String| {
                    begun.int(CHECK).flag(false).int(-1).text(path).int(-1)
                };
                paths.iter().fold(begun, check).int(-1).flag(true).int(-1)
            }
            Self::Sync(path) | Self::ReadAcl(path) => begun.text(path),
            Self::Close => begun,
        };
        written.finish()
    }

    /// Parses the reply to this request; `None` if it is malformed.
    pub(super) fn read_reply(&self, mut reply: Reader<'_>) -> Option<Result<Reply, Code>> {
        Some(Ok(match self {
            Self::Create(_) => {
                Reply::Created { path: reply.text()?, stat: Stat::read(&mut reply)? }
            }
            Self::CreateAll(_) => return read_creations(&mut reply),
            Self::ReadAcl(_) => Reply::Acl(read_acl(&mut reply)?),
            Self::Exists(_) | Self::Write { .. } => Reply::Found(Stat::read(&mut reply)?),
            Self::Read { .. } => {
                Reply::Data { data: reply.bytes()?.to_vec(), stat: Stat::read(&mut reply)? }
            }
            Self::Children(_) => Reply::Children(reply.texts()?),
            Self::Check(_) => return read_checks(&mut reply),
            Self::Delete(_) | Self::Sync(_) | Self::Close => Reply::Done,
        }))
    }
}

impl NewNode {
    /// Returns the operation that creates this node: `usual`, unless it is a container.
    const fn operation_or(&self, usual: i32) -> i32 {
        if matches!(self.kind, NodeKind::Container) { CREATE_CONTAINER } else { usual }
    }

    fn write(&self, request: Writer) -> Writer {
        let request = request.text(&self.path).bytes(&self.data);
        let request = match &self.acl {
            Acl::Open => request.int(1).int(ALL_PERMISSIONS).text("world").text("anyone"),
            Acl::Creator => request.int(1).int(ALL_PERMISSIONS).text("auth").text(""),
            Acl::Entries(entries) => {
                let request = request.int(i32::try_from(entries.len()).unwrap_or(i32::MAX));
                entries.iter().fold(request, |request, entry| {
                    request.int(entry.permissions).text(&entry.scheme).text(&entry.id)
                })
            }
        };
        request.int(match self.kind {
            NodeKind::Persistent => 0,
            NodeKind::OfSession => 1,
            NodeKind::InLine => 3,
            NodeKind::Container => 4,
        })
    }
}

fn read_acl(reply: &mut Reader<'_>) -> Option<Vec<AclEntry>> {
    let count = reply.int()?;
    let entry =
        |_| Some(AclEntry { permissions: reply.int()?, scheme: reply.text()?, id: reply.text()? });
    (0..count).map(entry).collect()
}

fn read_creations(reply: &mut Reader<'_>) -> Option<Result<Reply, Code>> {
    let mut paths = Vec::new();
    loop {
        match (reply.int()?, reply.flag()?, reply.int()?) {
            (_, true, _) => return Some(Ok(Reply::CreatedAll(paths))),
            (CREATE, ..) => paths.push(reply.text()?),
            (CREATE_WITH_STAT, ..) => {
                paths.push(reply.text()?);
                Stat::read(reply)?;
            }
            // The operations before the one that has failed have the code 0.
            (FAILED, ..) => match reply.int()? {
                0 => {}
                code => return Some(Err(Code(code))),
            },
            _ => return None,
        }
    }
}

fn read_checks(reply: &mut Reader<'_>) -> Option<Result<Reply, Code>> {
    let mut failed = None;
    for place in 0.. {
        let (kind, is_end, _) = (reply.int()?, reply.flag()?, reply.int()?);
        if is_end {
            break;
        }
        // The first failed check has its own error. Earlier checks have the code 0, and later ones
        // a code for "skipped".
        let code = if kind == FAILED { reply.int()? } else { 0 };
        if code != 0 && failed.is_none() {
            failed = Some((place, Code(code)));
        }
    }
    Some(match failed {
        Some((_, code)) if !code.is_node_error() => Err(code),
        failed => Ok(Reply::Checked(failed)),
    })
}

impl Stat {
    fn read(reply: &mut Reader<'_>) -> Option<Self> {
        let (created, written) = (reply.long()?, reply.long()?);
        let (created_ms, written_ms) = (reply.long()?, reply.long()?);
        let version = reply.int()?;
        let _versions = (reply.int()?, reply.int()?);
        let owner = reply.long()?;
        let _size = (reply.int()?, reply.int()?, reply.long()?);
        Some(Self { created, written, created_ms, written_ms, version, owner })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_made_as_the_server_reads_it() {
        let request = Request::Create(NewNode {
            path: "/a".to_owned(),
            data: b"d".to_vec(),
            kind: NodeKind::InLine,
            acl: Acl::Open,
        });
        let sent = request.encode(7);
        let mut sent = Reader(&sent[4..]);
        assert_eq!((sent.int(), sent.int()), (Some(7), Some(15)));
        assert_eq!((sent.text().as_deref(), sent.text().as_deref()), (Some("/a"), Some("d")));
        assert_eq!((sent.int(), sent.int()), (Some(1), Some(31)));
        assert_eq!(
            (sent.text().as_deref(), sent.text().as_deref()),
            (Some("world"), Some("anyone"))
        );
        assert_eq!((sent.int(), sent.int()), (Some(3), None));
    }

    #[test]
    fn of_several_checks_the_first_that_fails_is_known() {
        let check = Request::Check(vec!["/a".to_owned(), "/b".to_owned(), "/c".to_owned()]);
        let end = |reply: Writer| reply.int(-1).flag(true).int(-1).finish();
        let failed = |reply: Writer, code| reply.int(-1).flag(false).int(code).int(code);
        let reply = end(failed(failed(failed(Writer::new(), 0), -101), -2));
        let reply = check.read_reply(Reader(&reply[4..]));
        assert_eq!(reply, Some(Ok(Reply::Checked(Some((1, Code::NO_NODE))))));
        // An expired session is an error of the whole request, and says nothing about a node.
        let reply = end(failed(failed(failed(Writer::new(), -112), -2), -2));
        assert_eq!(check.read_reply(Reader(&reply[4..])), Some(Err(Code::SESSION_EXPIRED)));
        let passed = |reply: Writer| reply.int(CHECK).flag(false).int(0);
        let reply = end(passed(passed(passed(Writer::new()))));
        let reply = check.read_reply(Reader(&reply[4..]));
        assert_eq!(reply, Some(Ok(Reply::Checked(None))));
    }

    #[test]
    fn many_nodes_are_checked_by_requests_that_a_server_reads() {
        for (count, length) in [(0, 9), (1, 65_000), (3, 65_000), (20_000, 70), (900, 1_600)] {
            let paths: Vec<_> = (0..count).map(|number| format!("/{number:0length$}")).collect();
            let mut checked = Vec::new();
            for (first, check) in Request::checks(&paths) {
                let sent = check.encode(7).len();
                let Request::Check(some) = check else { panic!("{check:?}") };
                assert!(sent <= MAX_CHECK_BYTES + 100 || some.len() == 1, "{sent}");
                assert_eq!(first, checked.len());
                checked.extend(some);
            }
            assert_eq!(checked, paths);
        }
    }
}
