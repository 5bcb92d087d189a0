//! Direct access to locks in `ZooKeeper`. Scenarios share one server, and each has its own path.
#![expect(
    clippy::panic,
    reason = "a scenario that cannot see its locks has nothing better to do than to fail"
)]

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use fencelock::model::Moment;
use fencelock::model::zookeeper::{
    Acl, Code, ConnectionState, Event, NewNode, NodeKind, Reply, Request, Ticket,
};
use fencelock_testserver::TestEnsemble;
use fencelock_testserver::report::HANG_LIMIT;

use crate::proxy::Proxy;
use crate::support::lock_mutex;

/// A tick that allows short sessions, in ms. The shortest session timeout is two ticks.
pub const SHORT_TICK_MS: u64 = 100;
/// A tick with which an ensemble survives a stall, in ms. A follower leaves after ten silent ticks.
pub const LONG_TICK_MS: u64 = 1_000;

static SHARED: Mutex<Option<Arc<TestEnsemble>>> = Mutex::new(None);

/// How many private ensembles run at a time. If all parallel scenarios started three JVMs at once,
/// the servers would miss their ticks and lose their leader.
const MAX_PRIVATE_ENSEMBLES: usize = 3;

static PRIVATE_ENSEMBLES: Mutex<usize> = Mutex::new(0);
static PRIVATE_ENSEMBLE_STOPPED: Condvar = Condvar::new();

/// The permission to run one private ensemble.
#[derive(Debug)]
struct Permit;

impl Permit {
    fn acquire() -> Self {
        let is_full = |running: &mut usize| *running == MAX_PRIVATE_ENSEMBLES;
        let running = PRIVATE_ENSEMBLE_STOPPED.wait_while(lock_mutex(&PRIVATE_ENSEMBLES), is_full);
        *running.unwrap_or_else(PoisonError::into_inner) += 1;
        Self
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        *lock_mutex(&PRIVATE_ENSEMBLES) -= 1;
        PRIVATE_ENSEMBLE_STOPPED.notify_one();
    }
}

/// The proxies between the servers of an ensemble, each with the indices of its source and target.
type Links = Vec<([usize; 2], Proxy)>;

/// A scenario's own path in `ZooKeeper`, and a session for inspecting it.
#[derive(Debug)]
pub struct ZooKeeperFixture {
    /// The servers.
    pub ensemble: Arc<TestEnsemble>,
    links: Links,
    root: String,
    session: Mutex<Option<Connection>>,
    /// Declared last, so that it is dropped after the servers have stopped.
    _permit: Option<Permit>,
}

#[derive(Debug)]
struct Connection {
    stream: TcpStream,
    wire: ConnectionState<()>,
}

impl ZooKeeperFixture {
    /// Creates a path in the shared ensemble, which has one server unless
    /// `FENCELOCK_CONFORMANCE_ENSEMBLE` gives another number.
    pub fn shared() -> Self {
        let size = std::env::var("FENCELOCK_CONFORMANCE_ENSEMBLE").ok();
        let size = size.and_then(|size| size.parse().ok()).unwrap_or(1);
        let tick = if size == 1 { SHORT_TICK_MS } else { LONG_TICK_MS };
        let start = || Arc::new(TestEnsemble::start(size, tick));
        Self::new(lock_mutex(&SHARED).get_or_insert_with(start).clone(), Vec::new(), None)
    }

    /// Starts a private ensemble of `size` servers, and creates a path in it. Waits while three
    /// others are running.
    pub fn in_private_ensemble(size: usize, tick_ms: u64) -> Self {
        let permit = Permit::acquire();
        let mut links = Vec::new();
        let link = |from, to, port| {
            let proxy = Proxy::start(port);
            let reached_by = proxy.port();
            links.push(([from, to], proxy));
            reached_by
        };
        let ensemble = TestEnsemble::start_linked(size, tick_ms, link);
        Self::new(Arc::new(ensemble), links, Some(permit))
    }

    /// Partitions a server from the others while `work` runs. Their traffic is silently dropped.
    pub fn with_partitioned(&self, server: usize, work: impl FnOnce()) {
        let links_of_server = || self.links.iter().filter(|(ends, _)| ends.contains(&server));
        links_of_server().for_each(|(_, link)| link.start_black_hole());
        work();
        for (_, link) in links_of_server() {
            link.end_black_hole();
        }
    }

    /// Stops the shared ensemble.
    pub fn stop_shared() {
        lock_mutex(&SHARED).take();
    }

    fn new(ensemble: Arc<TestEnsemble>, links: Links, permit: Option<Permit>) -> Self {
        static LAST: AtomicU64 = AtomicU64::new(0);
        let root = format!("/stage-{}", LAST.fetch_add(1, Ordering::Relaxed));
        let session = Mutex::default();
        let fixture = Self { ensemble, links, root, session, _permit: permit };
        fixture.create_root();
        fixture
    }

    /// Creates the scenario's root node if it is missing.
    pub fn create_root(&self) {
        self.create(&self.root, NodeKind::Persistent, "");
    }

    /// Writes to a child of the root node, and creates it if necessary.
    pub fn write(&self, node: &str, data: &str) {
        let path = self.path(node);
        self.create(&path, NodeKind::Persistent, data);
        let write = Request::Write { path, data: data.as_bytes().to_vec(), version: -1 };
        if let Err(code) = self.send(&write) {
            panic!("{node} can't be written to: {code:?}")
        }
    }

    /// Returns the URL for drivers.
    pub fn url(&self) -> String {
        format!("{}{}", self.ensemble.url(), self.root)
    }

    /// Returns a URL that uses only this port, such as a proxy's.
    pub fn url_via(&self, port: u16) -> String {
        format!("zookeeper://127.0.0.1:{port}{}", self.root)
    }

    /// Sends a request, and tries the next server if one fails. That opens a new session, so locks
    /// planted in the old one are lost when it expires.
    fn send(&self, request: &Request) -> Result<Reply, Code> {
        let mut session = lock_mutex(&self.session);
        let give_up = Instant::now() + HANG_LIMIT;
        for server in (0..self.ensemble.size()).cycle() {
            let cached = session.take().or_else(|| Connection::open(&self.ensemble, server).ok());
            if let Some(mut connection) = cached
                && let Ok(reply) = connection.send(request)
            {
                *session = Some(connection);
                return reply;
            }
            assert!(Instant::now() < give_up, "no ZooKeeper server responds to {request:?}");
            thread::sleep(Duration::from_millis(20));
        }
        panic!("an ensemble without servers")
    }

    fn create(&self, path: &str, kind: NodeKind, data: &str) {
        let (path, data) = (path.to_owned(), data.as_bytes().to_vec());
        match self.send(&Request::Create(NewNode { path, data, kind, acl: Acl::Open })) {
            Ok(_) | Err(Code::NODE_EXISTS) => {}
            Err(code) => panic!("a node can't be created: {code:?}"),
        }
    }

    fn children(&self, path: &str) -> Vec<String> {
        // The check goes through the leader, so that a lagging follower catches up first.
        let _ = self.send(&Request::Check(vec![path.to_owned()]));
        match self.send(&Request::Children(path.to_owned())) {
            Ok(Reply::Children(nodes)) => nodes,
            Err(Code::NO_NODE) => Vec::new(),
            other => panic!("{path} can't be read: {other:?}"),
        }
    }

    fn path(&self, lock: &str) -> String {
        format!("{}/{lock}", self.root)
    }

    /// Lists the lock's nodes in queue order, holder first. The name must have no special
    /// characters.
    pub fn queue(&self, lock: &str) -> Vec<String> {
        let mut queue = self.children(&self.path(lock));
        // Every library's nodes end in the server's ten-digit sequence number.
        queue.sort_by_key(|node| node[node.len().saturating_sub(10)..].to_owned());
        queue
    }

    /// Lists the lock's nodes as one server has them, once it has caught up with the leader.
    ///
    /// # Errors
    ///
    /// Fails if the server does not respond.
    pub fn nodes_on(&self, server: usize, lock: &str) -> io::Result<Vec<String>> {
        let mut connection = Connection::open(&self.ensemble, server)?;
        let _ = connection.send(&Request::Check(vec![self.root.clone()]))?;
        match connection.send(&Request::Children(self.path(lock)))? {
            Ok(Reply::Children(nodes)) => Ok(nodes),
            Err(Code::NO_NODE) => Ok(Vec::new()),
            other => Err(io::Error::other(format!("{other:?}"))),
        }
    }

    /// Counts the lock's waiters. With readers or slots, several of the first nodes are holders.
    pub fn waiters(&self, lock: &str) -> usize {
        let queue = self.queue(lock);
        let reads = |node: &&String| node.contains("read-lock-") || node.contains("__READ__");
        let slots = |node: &String| node.split_once("-slots")?.1.split_once('-')?.0.parse().ok();
        let readers = queue.iter().take_while(reads).count();
        let holders = queue.first().and_then(slots).unwrap_or(readers.max(1));
        queue.len().saturating_sub(holders)
    }

    /// Lists the names of the locks under the root node.
    pub fn locks(&self) -> Vec<String> {
        let mut nodes = self.children(&self.root);
        nodes.retain(|node| !node.ends_with('%'));
        nodes
    }

    /// Returns the data of the holder's node.
    pub fn holder(&self, lock: &str) -> Option<String> {
        let path = format!("{}/{}", self.path(lock), self.queue(lock).first()?);
        match self.send(&Request::Read { path, watch: false }) {
            Ok(Reply::Data { data, .. }) => Some(String::from_utf8_lossy(&data).into_owned()),
            _ => None,
        }
    }

    /// Returns, for each session that has nodes in a queue, the total length of their paths in
    /// bytes.
    pub fn sessions(&self) -> Vec<usize> {
        let mut sessions = BTreeMap::<i64, usize>::new();
        for lock in self.locks() {
            for node in self.queue(&lock) {
                let path = format!("{}/{node}", self.path(&lock));
                let length = path.len();
                if let Ok(Reply::Data { stat, .. }) =
                    self.send(&Request::Read { path, watch: false })
                {
                    *sessions.entry(stat.owner).or_default() += length;
                }
            }
        }
        sessions.into_values().collect()
    }

    /// Deletes the holder's node, and returns whether there was one.
    pub fn delete(&self, lock: &str) -> bool {
        let Some(node) = self.queue(lock).into_iter().next() else { return false };
        self.send(&Request::Delete(format!("{}/{node}", self.path(lock)))).is_ok()
    }

    /// Adds a node with this sequence number to the queue, as if that many nodes had come before
    /// it.
    pub fn plant_sequence_number(&self, lock: &str, number: &str) {
        self.create(&self.path(lock), NodeKind::Container, "");
        self.create(
            &format!("{}/planted-lock-{number}", self.path(lock)),
            NodeKind::Persistent,
            "",
        );
    }

    /// Deletes the holder's node, and queues a node for `owner` that is never released.
    pub fn plant_holder(&self, lock: &str, owner: &str) {
        self.create(&self.path(lock), NodeKind::Container, "");
        self.delete(lock);
        self.create(&format!("{}/planted-lock-", self.path(lock)), NodeKind::InLine, owner);
    }
}

impl Connection {
    fn open(ensemble: &TestEnsemble, server: usize) -> io::Result<Self> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, ensemble.port(server)))?;
        // A suspended server accepts connections, but never responds. Another one may.
        let timeout = if ensemble.size() == 1 { HANG_LIMIT } else { Duration::from_secs(3) };
        stream.set_read_timeout(Some(timeout))?;
        // This connection sends no pings, so it needs a long session timeout.
        let mut opened =
            Self { stream, wire: ConnectionState::open(&Ticket::default(), 3_600_000, 0, None) };
        match opened.next()? {
            Event::Welcome { .. } => Ok(opened),
            _ => Err(io::ErrorKind::ConnectionRefused.into()),
        }
    }

    fn next(&mut self) -> io::Result<Event<()>> {
        let output = self.wire.take_output();
        self.stream.write_all(&output)?;
        loop {
            match self.wire.next_event() {
                Ok(Some(event)) => return Ok(event),
                Ok(None) => {}
                Err(garbled) => panic!("{garbled:?}"),
            }
            let mut bytes = [0; 4096];
            match self.stream.read(&mut bytes)? {
                0 => return Err(io::ErrorKind::ConnectionReset.into()),
                length => self.wire.receive(&bytes[..length]),
            }
        }
    }

    fn send(&mut self, request: &Request) -> io::Result<Result<Reply, Code>> {
        self.wire.send(request.clone(), (), Moment::from_nanos(0));
        loop {
            if let Event::Answer { answer, .. } = self.next()? {
                return Ok(answer);
            }
        }
    }
}
