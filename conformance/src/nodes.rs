//! Locks in a `ZooKeeper` as they are seen from outside: one server for all scenarios, a path for each.
#![expect(
    clippy::panic,
    reason = "a scenario that cannot see its locks has nothing better to do than to fail"
)]

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use fencelock::model::Moment;
use fencelock::model::zookeeper::{Code, Event, NodeKind, Others, Reply, Request, Ticket, Wire};
use fencelock_testserver::TestEnsemble;

use crate::driver::LIMIT;
use crate::kit::open;
use crate::proxy::Proxy;

/// A tick of the test's servers, in ms. Sessions last two at least.
const TICK: u64 = 100;

static SHARED: Mutex<Option<Arc<TestEnsemble>>> = Mutex::new(None);

/// Between the servers of an ensemble: from one of them to another.
type Links = Vec<([usize; 2], Proxy)>;

/// A path of a scenario's own, and a session to look at it.
#[derive(Debug)]
pub struct Nodes {
    /// The servers.
    pub ensemble: Arc<TestEnsemble>,
    links: Links,
    root: String,
    session: Mutex<Option<Connection>>,
}

#[derive(Debug)]
struct Connection {
    stream: TcpStream,
    wire: Wire<()>,
}

impl Nodes {
    /// A path in the one server that all scenarios share; in an ensemble of as many as
    /// `FENCELOCK_CONFORMANCE_ENSEMBLE` says.
    pub fn shared() -> Self {
        let size = std::env::var("FENCELOCK_CONFORMANCE_ENSEMBLE").ok();
        let size = size.and_then(|size| size.parse().ok()).unwrap_or(1);
        let start = || Arc::new(TestEnsemble::start(size, TICK));
        Self::on(open(&SHARED).get_or_insert_with(start).clone(), Vec::new())
    }

    /// A path in an ensemble of its own.
    pub fn in_ensemble_of(size: usize) -> Self {
        Self::in_ensemble_with(size, TICK)
    }

    /// As [`in_ensemble_of`](Self::in_ensemble_of), where a tick takes so many ms.
    pub fn in_ensemble_with(size: usize, tick: u64) -> Self {
        let mut links = Vec::new();
        let link = |from, to, port| {
            let proxy = Proxy::start(port);
            let reached_by = proxy.port();
            links.push(([from, to], proxy));
            reached_by
        };
        let ensemble = TestEnsemble::start_linked(size, tick, link);
        Self::on(Arc::new(ensemble), links)
    }

    /// Cuts a server off from the others while something is done: nothing passes, without a sign.
    pub fn without(&self, server: usize, work: impl FnOnce()) {
        let its = || self.links.iter().filter(|(ends, _)| ends.contains(&server));
        its().for_each(|(_, link)| link.open_hole());
        work();
        for (_, link) in its() {
            link.close_hole();
        }
    }

    /// Stops that server.
    pub fn stop_shared() {
        open(&SHARED).take();
    }

    fn on(ensemble: Arc<TestEnsemble>, links: Links) -> Self {
        static LAST: AtomicU64 = AtomicU64::new(0);
        let root = format!("/stage-{}", LAST.fetch_add(1, Ordering::Relaxed));
        let session = Mutex::default();
        let nodes = Self { ensemble, links, root, session };
        nodes.make_root();
        nodes
    }

    /// Makes its path, if it is not there.
    pub fn make_root(&self) {
        self.make(&self.root, NodeKind::Persistent, "");
    }

    /// Writes to a node under it.
    pub fn write(&self, node: &str, data: &str) {
        let path = self.path(node);
        self.make(&path, NodeKind::Persistent, data);
        let write = Request::Write { path, data: data.as_bytes().to_vec(), version: -1 };
        if let Err(code) = self.ask(&write) {
            panic!("{node} can't be written to: {code:?}")
        }
    }

    /// Where the scenario's locks are.
    pub fn url(&self) -> String {
        format!("{}{}", self.ensemble.url(), self.root)
    }

    /// The same, by way of this port alone.
    pub fn url_by(&self, port: u16) -> String {
        format!("zookeeper://127.0.0.1:{port}{}", self.root)
    }

    /// Asks any server; again if it goes away. Who planted a lock by a session that ended has lost it.
    fn ask(&self, request: &Request) -> Result<Reply, Code> {
        let mut session = open(&self.session);
        let give_up = Instant::now() + LIMIT * 6;
        for server in (0..self.ensemble.size()).cycle() {
            let known =
                session.take().or_else(|| Connection::open(self.ensemble.port(server)).ok());
            if let Some(mut connection) = known
                && let Ok(answer) = connection.ask(request)
            {
                *session = Some(connection);
                return answer;
            }
            assert!(Instant::now() < give_up, "[timing] no ZooKeeper answers to {request:?}");
            thread::sleep(Duration::from_millis(20));
        }
        panic!("an ensemble without servers")
    }

    fn make(&self, path: &str, kind: NodeKind, data: &str) {
        let (path, data) = (path.to_owned(), data.as_bytes().to_vec());
        match self.ask(&Request::Create { path, data, kind, others: Others::Everything }) {
            Ok(_) | Err(Code::NODE_EXISTS) => {}
            Err(code) => panic!("a node can't be made: {code:?}"),
        }
    }

    fn children(&self, path: &str) -> Vec<String> {
        // A follower may lag behind what a driver has done by another one.
        let _ = self.ask(&Request::Check(vec![path.to_owned()]));
        match self.ask(&Request::Children(path.to_owned())) {
            Ok(Reply::Children(nodes)) => nodes,
            Err(Code::NO_NODE) => Vec::new(),
            other => panic!("{path} can't be read: {other:?}"),
        }
    }

    fn path(&self, lock: &str) -> String {
        format!("{}/{lock}", self.root)
    }

    /// Who stands in line for a lock, the holder first. Only for names without special characters.
    pub fn line(&self, lock: &str) -> Vec<String> {
        let mut line = self.children(&self.path(lock));
        // The server's number is at the end, whoever made the node.
        line.sort_by_key(|node| node[node.len().saturating_sub(10)..].to_owned());
        line
    }

    /// How many of those in line for a lock wait: readers and slots hold it together.
    pub fn waiters(&self, lock: &str) -> usize {
        let line = self.line(lock);
        let reads = |node: &&String| node.contains("read-lock-") || node.contains("__READ__");
        let slots = |node: &String| node.split_once("-slots")?.1.split_once('-')?.0.parse().ok();
        let readers = line.iter().take_while(reads).count();
        let holders = line.first().and_then(slots).unwrap_or(readers.max(1));
        line.len().saturating_sub(holders)
    }

    /// Every lock that there ever was.
    pub fn locks(&self) -> Vec<String> {
        let mut nodes = self.children(&self.root);
        nodes.retain(|node| !node.ends_with('%'));
        nodes
    }

    /// What the holder's node says.
    pub fn holder(&self, lock: &str) -> Option<String> {
        let path = format!("{}/{}", self.path(lock), self.line(lock).first()?);
        match self.ask(&Request::Read { path, watch: false }) {
            Ok(Reply::Data { data, .. }) => Some(String::from_utf8_lossy(&data).into_owned()),
            _ => None,
        }
    }

    /// How many bytes the paths of each session's nodes have, of those who stand in line.
    pub fn sessions(&self) -> Vec<usize> {
        let mut sessions = BTreeMap::<i64, usize>::new();
        for lock in self.locks() {
            for node in self.line(&lock) {
                let path = format!("{}/{node}", self.path(&lock));
                let length = path.len();
                if let Ok(Reply::Data { stat, .. }) =
                    self.ask(&Request::Read { path, watch: false })
                {
                    *sessions.entry(stat.owner).or_default() += length;
                }
            }
        }
        sessions.into_values().collect()
    }

    /// Deletes the holder's node; whether there was one.
    pub fn delete(&self, lock: &str) -> bool {
        let Some(node) = self.line(lock).into_iter().next() else { return false };
        self.ask(&Request::Delete(format!("{}/{node}", self.path(lock)))).is_ok()
    }

    /// Puts a node in line for a lock under this number, as if so many had been there before.
    pub fn stand_at(&self, lock: &str, number: &str) {
        self.make(&self.path(lock), NodeKind::Container, "");
        self.make(&format!("{}/planted-lock-{number}", self.path(lock)), NodeKind::Persistent, "");
    }

    /// Takes the lock away from whoever has it, for somebody who never releases it.
    pub fn plant(&self, lock: &str, owner: &str) {
        self.make(&self.path(lock), NodeKind::Container, "");
        self.delete(lock);
        self.make(&format!("{}/planted-lock-", self.path(lock)), NodeKind::InLine, owner);
    }
}

impl Connection {
    fn open(port: u16) -> io::Result<Self> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        // A server that is stopped says nothing.
        stream.set_read_timeout(Some(Duration::from_secs(3)))?;
        // The observer says nothing in between, so its session is a long one.
        let mut opened = Self { stream, wire: Wire::open(&Ticket::default(), 3_600_000, 0, None) };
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

    fn ask(&mut self, request: &Request) -> io::Result<Result<Reply, Code>> {
        self.wire.send(request.clone(), (), Moment::from_nanos(0));
        loop {
            if let Event::Answer { answer, .. } = self.next()? {
                return Ok(answer);
            }
        }
    }
}
