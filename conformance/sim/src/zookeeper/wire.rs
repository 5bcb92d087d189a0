//! The server's side of `ZooKeeper`'s wire protocol. It shares no code with the client's side.

use super::tree::{Stat, Watched};

pub(super) type SessionId = i64;

/// An error code.
pub(super) type Code = i32;
pub(super) const NO_NODE: Code = -101;
pub(super) const BAD_VERSION: Code = -103;
pub(super) const NO_CHILDREN_FOR_EPHEMERALS: Code = -108;
pub(super) const NODE_EXISTS: Code = -110;
pub(super) const NOT_EMPTY: Code = -111;
pub(super) const SESSION_EXPIRED: Code = -112;
pub(super) const SESSION_MOVED: Code = -118;
/// The result of the operations in a multi that follow a failed one.
const SKIPPED: Code = -2;

const CREATE: i32 = 1;
const CHECK: i32 = 13;
const CREATE_WITH_STAT: i32 = 15;
const CREATE_CONTAINER: i32 = 19;
const ALL_PERMISSIONS: i32 = 31;
/// The `ZooKeeper` type of `SyncConnected`, which each watch event carries.
const CONNECTED: i32 = 3;

/// The first message on a connection.
#[derive(Debug)]
pub(super) struct Handshake {
    pub(super) last_zxid: i64,
    pub(super) timeout_ms: u64,
    /// 0 for a new session.
    pub(super) session: SessionId,
    pub(super) password: Vec<u8>,
}

#[derive(Clone, Debug)]
pub(super) enum Request {
    Login,
    Read(Read),
    Write(Write),
}

/// A request that a server answers from its own copy of the tree.
#[derive(Clone, Debug)]
pub(super) enum Read {
    Exists(String),
    Data { path: String, watch: bool },
    Children(String),
    Acl(String),
}

/// A request that goes through the leader and a quorum.
#[derive(Clone, Debug)]
pub(super) enum Write {
    Create(NewNode),
    /// A multi that creates all of these nodes, or none.
    CreateAll(Vec<NewNode>),
    Delete(String),
    SetData {
        path: String,
        data: Vec<u8>,
        version: i32,
    },
    /// A multi that checks whether these nodes exist.
    Multi(Vec<String>),
    /// A sync, faked as a transaction that changes nothing. A real one needs no quorum or zxid.
    Sync(String),
    CreateSession {
        timeout_ms: u64,
    },
    CloseSession,
    /// The leader's deletion of a container that has become empty.
    DeleteContainer(String),
}

#[derive(Clone, Debug)]
pub(super) struct NewNode {
    pub(super) path: String,
    pub(super) data: Vec<u8>,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Persistent,
    Ephemeral,
    EphemeralSequential,
    Container,
}

#[derive(Clone, Debug)]
pub(super) enum Response {
    Done,
    Failed(Code),
    Created(String, Stat),
    /// The paths of a multi's new nodes. Only a container has its stat in the response.
    CreatedAll(Vec<(String, Option<Stat>)>),
    /// The ACL that admits everybody, which the fake reports for every node.
    OpenAcl(Stat),
    Stat(Stat),
    Data(Vec<u8>, Stat),
    Children(Vec<String>),
    Synced(String),
    /// The number of operations, and the index and the error of the first that failed.
    Multi(usize, Option<(usize, Code)>),
}

/// Removes the first message from a connection's input, if all of it has arrived.
pub(super) fn take_message(input: &mut Vec<u8>) -> Option<Vec<u8>> {
    let end = 4 + u32::from_be_bytes(*input.first_chunk()?) as usize;
    let message = input.get(4..end)?.to_vec();
    input.drain(..end);
    Some(message)
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> [u8; N] {
        let Some((first, rest)) = self.0.split_first_chunk() else {
            panic!("a message is cut off")
        };
        self.0 = rest;
        *first
    }

    fn int(&mut self) -> i32 {
        i32::from_be_bytes(self.take())
    }

    fn long(&mut self) -> i64 {
        i64::from_be_bytes(self.take())
    }

    fn flag(&mut self) -> bool {
        self.take() != [0]
    }

    fn bytes(&mut self) -> Vec<u8> {
        let length = usize::try_from(self.int()).unwrap_or(0);
        let (bytes, rest) = self.0.split_at(length);
        self.0 = rest;
        bytes.to_vec()
    }

    fn text(&mut self) -> String {
        String::from_utf8_lossy(&self.bytes()).into_owned()
    }

    fn unwatched_path(&mut self) -> String {
        let path = self.text();
        assert!(!self.flag(), "the fake has only the watches of getData");
        path
    }

    fn path_of_any_version(&mut self) -> String {
        let path = self.text();
        assert_eq!(self.int(), -1, "the fake compares versions only in setData");
        path
    }

    fn new_node(&mut self) -> NewNode {
        let (path, data) = (self.text(), self.bytes());
        // All clients of a run are one user, so the ACL decides nothing.
        for _ in 0..self.int() {
            let _entry = (self.int(), self.text(), self.text());
        }
        let kind = match self.int() {
            0 => Kind::Persistent,
            1 => Kind::Ephemeral,
            3 => Kind::EphemeralSequential,
            4 => Kind::Container,
            flags => panic!("the fake has no nodes with the flags {flags}"),
        };
        NewNode { path, data, kind }
    }

    fn multi(&mut self) -> Write {
        let mut paths = Vec::new();
        let mut nodes = Vec::new();
        loop {
            match (self.int(), self.flag(), self.int()) {
                (_, true, _) if nodes.is_empty() => return Write::Multi(paths),
                (_, true, _) => {
                    assert!(paths.is_empty(), "the fake has no multi that checks and creates");
                    return Write::CreateAll(nodes);
                }
                (CHECK, ..) => paths.push(self.path_of_any_version()),
                (CREATE | CREATE_CONTAINER, ..) => nodes.push(self.new_node()),
                (operation, ..) => panic!("the fake has no operation {operation} in a multi"),
            }
        }
    }
}

pub(super) fn parse_handshake(message: &[u8]) -> Handshake {
    let mut reader = Reader(message);
    let (_version, last_zxid) = (reader.int(), reader.long());
    let timeout_ms = u64::try_from(reader.int()).unwrap_or(0);
    Handshake { last_zxid, timeout_ms, session: reader.long(), password: reader.bytes() }
}

/// Returns a request with its id (xid).
pub(super) fn parse_request(message: &[u8]) -> (i32, Request) {
    let mut reader = Reader(message);
    let xid = reader.int();
    let request = match reader.int() {
        2 => Request::Write(Write::Delete(reader.path_of_any_version())),
        3 => Request::Read(Read::Exists(reader.unwatched_path())),
        4 => Request::Read(Read::Data { path: reader.text(), watch: reader.flag() }),
        5 => {
            let (path, data, version) = (reader.text(), reader.bytes(), reader.int());
            Request::Write(Write::SetData { path, data, version })
        }
        6 => Request::Read(Read::Acl(reader.text())),
        8 => Request::Read(Read::Children(reader.unwatched_path())),
        9 => Request::Write(Write::Sync(reader.text())),
        14 => Request::Write(reader.multi()),
        CREATE_WITH_STAT | CREATE_CONTAINER => Request::Write(Write::Create(reader.new_node())),
        100 => Request::Login,
        -11 => Request::Write(Write::CloseSession),
        operation => panic!("the fake has no operation {operation}"),
    };
    (xid, request)
}

#[derive(Default)]
struct Writer(Vec<u8>);

impl Writer {
    fn int(&mut self, number: impl TryInto<i32>) -> &mut Self {
        self.0.extend(number.try_into().unwrap_or(i32::MAX).to_be_bytes());
        self
    }

    fn long(&mut self, number: i64) -> &mut Self {
        self.0.extend(number.to_be_bytes());
        self
    }

    fn flag(&mut self, is_set: bool) -> &mut Self {
        self.0.push(is_set.into());
        self
    }

    fn bytes(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        self.int(bytes.as_ref().len()).0.extend_from_slice(bytes.as_ref());
        self
    }

    /// Writes a stat. The fields that the client doesn't read are 0.
    fn stat(&mut self, stat: &Stat) -> &mut Self {
        self.long(stat.created).long(stat.written).long(stat.created_ms).long(stat.written_ms);
        self.int(stat.version).int(0).int(0).long(stat.owner).int(0).int(0).long(0)
    }

    fn multi(&mut self, count: usize, failed: Option<(usize, Code)>) -> &mut Self {
        for index in 0..count {
            let code = failed.map(|(first, code)| match index.cmp(&first) {
                std::cmp::Ordering::Less => 0,
                std::cmp::Ordering::Equal => code,
                std::cmp::Ordering::Greater => SKIPPED,
            });
            match code {
                None => self.int(CHECK).flag(false).int(0),
                Some(code) => self.int(-1).flag(false).int(code).int(code),
            };
        }
        self.int(-1).flag(true).int(-1)
    }

    fn created_all(&mut self, nodes: &[(String, Option<Stat>)]) -> &mut Self {
        for (path, stat) in nodes {
            match stat {
                Some(stat) => self.int(CREATE_WITH_STAT).flag(false).int(0).bytes(path).stat(stat),
                None => self.int(CREATE).flag(false).int(0).bytes(path),
            };
        }
        self.int(-1).flag(true).int(-1)
    }

    fn finish(&self) -> Vec<u8> {
        std::mem::take(&mut Self::default().bytes(&self.0).0)
    }
}

pub(super) fn password_of(session: SessionId) -> Vec<u8> {
    session.to_le_bytes().repeat(2)
}

/// The response to a handshake. The session 0 with the timeout 0 stands for an expired session.
pub(super) fn welcome(session: SessionId, timeout_ms: u64) -> Vec<u8> {
    let password = password_of(session);
    Writer::default().int(0).int(timeout_ms).long(session).bytes(password).flag(false).finish()
}

pub(super) fn watch_event(event: Watched, path: &str) -> Vec<u8> {
    Writer::default().int(-1).long(-1).int(0).int(event as i32).int(CONNECTED).bytes(path).finish()
}

pub(super) fn response(xid: i32, zxid: i64, response: &Response) -> Vec<u8> {
    let mut writer = Writer::default();
    writer.int(xid).long(zxid).int(if let Response::Failed(code) = response { *code } else { 0 });
    match response {
        Response::Done | Response::Failed(_) => &mut writer,
        Response::Created(path, stat) => writer.bytes(path).stat(stat),
        Response::CreatedAll(nodes) => writer.created_all(nodes),
        Response::OpenAcl(stat) => {
            writer.int(1).int(ALL_PERMISSIONS).bytes("world").bytes("anyone").stat(stat)
        }
        Response::Stat(stat) => writer.stat(stat),
        Response::Data(data, stat) => writer.bytes(data).stat(stat),
        Response::Children(names) => names.iter().fold(writer.int(names.len()), Writer::bytes),
        Response::Synced(path) => writer.bytes(path),
        Response::Multi(count, failed) => writer.multi(*count, *failed),
    }
    .finish()
}

/// Describes a request and its response in a few words, for the timeline.
pub(super) fn describe(request: &Request, response: &Response) -> String {
    let request = match request {
        Request::Write(Write::Create(node)) => format!("Create({:?})", node.path),
        Request::Write(Write::CreateAll(nodes)) => {
            format!("CreateAll({:?})", nodes.iter().map(|node| &node.path).collect::<Vec<_>>())
        }
        Request::Write(Write::SetData { path, .. }) => format!("SetData({path:?})"),
        Request::Write(write) => format!("{write:?}"),
        Request::Read(read) => format!("{read:?}"),
        Request::Login => "Login".to_owned(),
    };
    match response {
        Response::Created(path, _) => format!("{request} -> {}", &path[path.len().max(10) - 10..]),
        Response::Stat(_) | Response::Data(..) | Response::CreatedAll(_) | Response::OpenAcl(_) => {
            format!("{request} -> Done")
        }
        response => format!("{request} -> {response:?}"),
    }
}
