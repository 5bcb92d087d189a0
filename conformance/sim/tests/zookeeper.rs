//! Compares the simulated ensemble with three real `ZooKeeper` servers.

use std::cell::RefCell;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream};

use fencelock::model::Moment;
use fencelock::model::zookeeper::{
    Acl, ConnectionState, Event, NewNode, NodeKind, Reply, Request, Stat, Ticket,
};
use fencelock_sim::Direct;
use fencelock_sim::network::SocketId;
use fencelock_sim::rng::Rng;
use fencelock_sim::zookeeper::Ensemble;
use fencelock_testserver::TestEnsemble;
use fencelock_testserver::report::HANG_LIMIT;

const TICK_MS: u64 = 1_000;
/// A session timeout that both kinds of servers grant, and that no test reaches.
const LONG_MS: u64 = 20 * TICK_MS;
const PATHS: [&str; 5] = ["/a", "/b", "/a/x", "/a/y", "/b/x"];

enum Servers {
    Real(TestEnsemble),
    Fake(Box<RefCell<Direct<Ensemble>>>),
}

enum Socket<'a> {
    Real(TcpStream),
    Fake(&'a RefCell<Direct<Ensemble>>, SocketId),
}

/// A connection that writes what it receives into a transcript.
struct Connection<'a> {
    name: &'static str,
    socket: Socket<'a>,
    state: ConnectionState<()>,
    ticket: Ticket,
    transcript: &'a RefCell<Vec<String>>,
}

struct Run {
    servers: Servers,
    transcript: RefCell<Vec<String>>,
}

impl Run {
    /// Connects to the leader (0) or to a follower (1 or 2), and waits for the handshake's result.
    fn connect(
        &self,
        name: &'static str,
        node: usize,
        state: ConnectionState<()>,
    ) -> Connection<'_> {
        let socket = match &self.servers {
            Servers::Real(real) => {
                let port = real.port((real.leader().unwrap() + node) % 3);
                let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
                stream.set_read_timeout(Some(HANG_LIMIT)).unwrap();
                Socket::Real(stream)
            }
            Servers::Fake(fake) => Socket::Fake(fake, fake.borrow_mut().connect(node)),
        };
        let (ticket, transcript) = (Ticket::default(), &self.transcript);
        let mut connection = Connection { name, socket, state, ticket, transcript };
        connection.receive();
        connection
    }
}

impl Connection<'_> {
    /// Records the next message. Returns false if it is a watch event, which no request waits for.
    fn receive(&mut self) -> bool {
        let event = self.next_event();
        let line = match &event {
            None => "closed".to_owned(),
            Some(Event::Welcome { ticket, timeout_ms }) => {
                self.ticket = ticket.clone();
                format!("welcome for {timeout_ms} ms")
            }
            Some(Event::Answer { request, answer, .. }) => {
                format!("{request:?}: {:?}", answer.clone().map(|reply| self.describe(reply)))
            }
            Some(other) => format!("{other:?}"),
        };
        self.transcript.borrow_mut().push(format!("{}: {line}", self.name));
        !matches!(event, Some(Event::Changed { .. }))
    }

    fn next_event(&mut self) -> Option<Event<()>> {
        let output = self.state.take_output();
        match &mut self.socket {
            Socket::Real(stream) => stream.write_all(&output).ok()?,
            Socket::Fake(fake, socket) => fake.borrow_mut().send(*socket, output),
        }
        loop {
            if let Some(event) = self.state.next_event().unwrap() {
                return Some(event);
            }
            let bytes = match &mut self.socket {
                Socket::Real(stream) => {
                    let mut buffer = [0; 4096];
                    let count = match stream.read(&mut buffer) {
                        Err(error) if error.kind() == ErrorKind::ConnectionReset => 0,
                        read => read.unwrap(),
                    };
                    buffer[..count].to_vec()
                }
                Socket::Fake(fake, socket) => {
                    // A connection that is silent for 5 s counts as closed.
                    let mut reads =
                        (0..10).map(|_| std::mem::take(fake.borrow_mut().input(*socket)));
                    reads.find(|bytes| !bytes.is_empty())?
                }
            };
            if bytes.is_empty() {
                return None;
            }
            self.state.receive(&bytes);
        }
    }

    /// Describes a reply without its ids and times.
    fn describe(&self, reply: Reply) -> String {
        let describe = |stat: Stat| {
            let owner = [0, self.ticket.id].iter().position(|&id| id == stat.owner);
            format!("version {}, {:?}, {owner:?}", stat.version, stat.written.cmp(&stat.created))
        };
        match reply {
            Reply::Created { path, stat } => format!("{path}, {}", describe(stat)),
            Reply::Found(stat) => describe(stat),
            Reply::Data { data, stat } => format!("{data:?}, {}", describe(stat)),
            Reply::Children(mut names) => {
                names.sort();
                names.join(" ")
            }
            other => format!("{other:?}"),
        }
    }

    /// Sends requests together, and records all messages up to the last response.
    fn pipeline(&mut self, requests: Vec<Request>) {
        let count = requests.len();
        for request in requests {
            self.state.send(request, (), Moment::from_nanos(0));
        }
        for _ in 0..count {
            while !self.receive() {}
        }
    }

    /// Waits until the server has caught up with the leader.
    fn sync(&mut self) {
        self.pipeline(vec![Request::Check(vec!["/".to_owned()])]);
    }
}

fn new_session(timeout_ms: u64) -> ConnectionState<()> {
    ConnectionState::open(&Ticket::default(), timeout_ms, 0, None)
}

fn new_node(path: &str, kind: NodeKind) -> NewNode {
    NewNode { path: path.to_owned(), data: vec![1], kind, acl: Acl::Open }
}

fn create(path: &str, kind: NodeKind) -> Request {
    Request::Create(new_node(path, kind))
}

fn watch(path: &str) -> Request {
    Request::Read { path: path.to_owned(), watch: true }
}

fn random_request(rng: &mut Rng) -> Request {
    let path = rng.pick(&PATHS).to_owned();
    match rng.index(11) {
        0 => create(&path, rng.pick(&[NodeKind::Persistent, NodeKind::OfSession])),
        1 => create(&path, NodeKind::Persistent),
        2 => create(rng.pick(&["/a/n-", "/queue/n-"]), NodeKind::InLine),
        3 => Request::Delete(path),
        4 => Request::Delete(format!("/queue/n-{:010}", rng.index(8))),
        5 => Request::Exists(path),
        6 => Request::Read { path, watch: !rng.one_in(4) },
        7 => Request::Write { path, data: vec![rng.pick(&[2, 3])], version: rng.pick(&[-1, 0, 1]) },
        8 => Request::Children(rng.pick(&["/a", "/b", "/queue"]).to_owned()),
        9 => Request::Sync(path),
        _ => Request::Check((0..=rng.index(3)).map(|_| rng.pick(&PATHS).to_owned()).collect()),
    }
}

fn send_random_requests(run: &Run) {
    let mut rng = Rng::new(1, 0);
    let mut sessions = [("on the leader", 0), ("on a follower", 1)]
        .map(|(name, node)| run.connect(name, node, new_session(LONG_MS)));
    // A container with a lasting child is never deleted, however long the test takes.
    let queue = [("/queue", NodeKind::Container), ("/queue/kept", NodeKind::Persistent)];
    sessions[0].pipeline(queue.map(|(path, kind)| create(path, kind)).to_vec());
    for _ in 0..150 {
        sessions.iter_mut().for_each(Connection::sync);
        let requests = (0..=rng.index(3)).map(|_| random_request(&mut rng)).collect();
        sessions[rng.index(2)].pipeline(requests);
    }
}

fn create_in_transactions(run: &Run) {
    let mut session = run.connect("transactions", 1, new_session(LONG_MS));
    let both = |parent: &str, kind, child: &str| {
        Request::CreateAll(vec![new_node(parent, kind), new_node(child, NodeKind::InLine)])
    };
    session.pipeline(vec![
        both("/container", NodeKind::Container, "/container/n-"),
        both("/container", NodeKind::Container, "/container/n-"),
        create("/container/n-", NodeKind::InLine),
        both("/persistent", NodeKind::Persistent, "/persistent/n-"),
        both("/undone", NodeKind::Container, "/missing/n-"),
        Request::Exists("/undone".to_owned()),
        Request::ReadAcl("/container".to_owned()),
        Request::ReadAcl("/missing".to_owned()),
    ]);
}

fn move_and_close_a_session(run: &Run) {
    let mut first = run.connect("first", 1, new_session(LONG_MS));
    first.pipeline(["/moved", "/moved/x"].map(|path| create(path, NodeKind::OfSession)).to_vec());
    let ticket = first.ticket.clone();
    let resume = |last_zxid| ConnectionState::open(&ticket, LONG_MS, last_zxid, None);
    run.connect("ahead of the server", 2, resume(i64::MAX));
    let mut second = run.connect("second", 2, resume(0));
    // The old connection still serves reads, and ends at a write.
    first.pipeline(vec![Request::Exists("/moved".to_owned())]);
    first.sync();
    second.sync();
    let login = ConnectionState::open(&Ticket::default(), LONG_MS, 0, Some("app:secret"));
    let mut watcher = run.connect("watcher", 0, login);
    watcher.receive();
    watcher.pipeline(vec![watch("/moved")]);
    second.pipeline(vec![Request::Close]);
    second.receive();
    watcher.receive();
    run.connect("after the close", 1, resume(0));
}

fn let_a_session_expire(run: &Run) {
    let mut watcher = run.connect("watcher", 0, new_session(LONG_MS));
    let mut silent = run.connect("silent", 1, new_session(1));
    silent.pipeline(vec![create("/expires", NodeKind::OfSession)]);
    watcher.pipeline(vec![watch("/expires")]);
    watcher.receive();
    silent.receive();
    run.connect("after the expiry", 2, ConnectionState::open(&silent.ticket, LONG_MS, 0, None));
}

fn transcript(servers: Servers) -> Vec<String> {
    let run = Run { servers, transcript: RefCell::default() };
    send_random_requests(&run);
    create_in_transactions(&run);
    move_and_close_a_session(&run);
    let_a_session_expire(&run);
    run.transcript.take()
}

#[test]
fn the_fake_ensemble_responds_like_a_real_one() {
    let fake = Direct::new(Ensemble::with_tick(TICK_MS, 10, 0));
    let fake = transcript(Servers::Fake(Box::new(fake.into())));
    let real = transcript(Servers::Real(TestEnsemble::start(3, TICK_MS)));
    for (index, (fake, line)) in fake.iter().zip(&real).enumerate() {
        assert_eq!(fake, line, "after {:#?}", &real[index.saturating_sub(8)..index]);
    }
    assert_eq!(fake.len(), real.len());
    let cases = ["Code(-101)", "Code(-103)", "Code(-108)", "Code(-110)", "Code(-111)", "Expired"];
    for case in cases.into_iter().chain(["deleted: true", "deleted: false", "first: closed"]) {
        assert!(real.iter().any(|line| line.contains(case)), "no request has led to {case}");
    }
}
