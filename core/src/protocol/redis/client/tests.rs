//! Tests the client in simulated time, against a fake server.

#[path = "spare_tests.rs"]
mod spare;

use super::*;
use crate::base::ids::{ConnectionId, ServerId};
use crate::base::options::ClientOptions;
use crate::base::token::Token;
use crate::base::url::{self, Url};
use crate::protocol::lane::{Closing, LaneEnd, LaneReport, LaneSource};
use crate::protocol::redis::resp::{Received, decode};
use crate::protocol::redis::scripts;
use crate::protocol::{Claim, Failure, Input, Protocol, Scope, Signal};

/// A client with a fake driver and server, and the events that these did not consume.
struct TestDriver {
    client: RedisProtocol,
    now: Moment,
    events: Vec<Event>,
    open: Vec<ConnectionId>,
    /// How many more times the server hangs up at `HELLO`.
    hang_ups: u32,
    hangs_up_at_client: bool,
    /// Whether the connection breaks at the next script.
    breaks_at_script: bool,
    /// How many connections the server accepts.
    max_clients: usize,
    /// The connection on which the server answers nothing.
    stalled: Option<ConnectionId>,
    /// What the client has written on that connection.
    unread: Vec<u8>,
    /// How many subscribers an identity check finds.
    subscribers: u32,
    commands: Vec<String>,
    /// How often the client has written, and then waited for the replies.
    round_trips: usize,
}

impl TestDriver {
    fn is_connected(&self) -> bool {
        self.client.servers.all.values().any(|server| server.link.is_some())
    }

    fn new(url: &str) -> Self {
        let Ok(Url::Redis(parsed)) = url::parse(url) else { panic!("{url}") };
        let config = Config::new(parsed, &ClientOptions::new(), "c".to_owned(), |_, _| Ok(vec![]));
        let (client, now) = (RedisProtocol::new(config), Moment::from_nanos(1));
        Self {
            client,
            now,
            events: vec![],
            open: vec![],
            hang_ups: 0,
            hangs_up_at_client: false,
            breaks_at_script: false,
            max_clients: usize::MAX,
            stalled: None,
            unread: vec![],
            subscribers: 1,
            commands: vec![],
            round_trips: 0,
        }
    }

    fn connect(&mut self) {
        let request = Request::Connect;
        self.client.submit(
            self.commands.len() as u64 + 1,
            request,
            self.now + Duration::from_secs(5),
            self.now,
        );
        self.settle();
    }

    fn advance(&mut self, seconds: u64) {
        self.advance_ms(seconds * 1000);
    }

    fn advance_ms(&mut self, time: u64) {
        let until = self.now + Duration::from_millis(time);
        while self.client.poll_timeout() <= until {
            self.now = self.now.max(self.client.poll_timeout());
            self.client.handle(Input::Timeout, self.now);
            self.settle();
        }
        self.now = until;
    }

    fn settle(&mut self) {
        loop {
            let mut bytes = Vec::new();
            match self.client.poll_event(self.now) {
                Some(Event::Connect(connection, _)) => {
                    self.open.push(connection);
                    self.client.handle(Input::Connected { connection, endpoints: None }, self.now);
                }
                Some(Event::Close(connection) | Event::Reset(connection)) => {
                    self.open.retain(|open| *open != connection);
                }
                Some(event) => self.events.push(event),
                None => match self.client.poll_transmit(&mut bytes) {
                    Some(connection) if self.stalled == Some(connection) => {
                        self.unread.extend(bytes);
                    }
                    Some(connection) => self.serve(connection, &bytes),
                    None => return,
                },
            }
        }
    }

    fn serve(&mut self, connection: ConnectionId, bytes: &[u8]) {
        self.round_trips += 1;
        if self.open.iter().skip(self.max_clients).any(|open| *open == connection) {
            let full = b"-ERR max number of clients reached\r\n";
            self.client.handle(Input::Received(connection, full), self.now);
            self.open.retain(|open| *open != connection);
            let failure = Failure::Broken("it hung up".to_owned());
            return self.client.handle(Input::Broken(connection, failure), self.now);
        }
        for received in decode(bytes, bytes.len()) {
            let Ok(Received::Reply(command)) = received else { panic!("{received:?}") };
            let name = command.list().unwrap()[0].text().unwrap();
            self.commands.push(name.to_owned());
            let has_source = |part: &str| command.list().unwrap()[1].text().unwrap().contains(part);
            let subscribers = format!(":{}\r\n", self.subscribers);
            let reply = match name {
                "HELLO" | "CLIENT" | "EVALSHA" if self.hangs_up_at(name) => {
                    self.open.retain(|open| *open != connection);
                    let failure = Failure::Broken("it hung up".to_owned());
                    return self.client.handle(Input::Broken(connection, failure), self.now);
                }
                "SUBSCRIBE" | "SSUBSCRIBE" => ">3\r\n+subscribe\r\n+c\r\n:1\r\n",
                "CLUSTER" => "*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n$1\r\nh\r\n:1\r\n",
                // The server's first recovery pause is over.
                "EVALSHA" if has_source(&scripts::pause(scripts::PauseCopy::Served).sha1) => {
                    "*3\r\n:0\r\n:0\r\n+-\r\n"
                }
                "EVALSHA" => "-ERR the test runs no scripts\r\n",
                "EVAL"
                    if ["-- extend", "-- expire", "-- acquire", "-- inspect"]
                        .into_iter()
                        .any(has_source) =>
                {
                    "-ERR the test runs no scripts\r\n"
                }
                "EVAL" if has_source("NUMSUB") => &subscribers,
                _ => ":1\r\n",
            };
            self.client.handle(Input::Received(connection, reply.as_bytes()), self.now);
        }
    }

    fn hangs_up_at(&mut self, command: &str) -> bool {
        if command == "CLIENT" {
            return self.hangs_up_at_client;
        }
        if command == "EVALSHA" {
            return std::mem::take(&mut self.breaks_at_script);
        }
        self.hang_ups.checked_sub(1).map(|left| self.hang_ups = left).is_some()
    }

    fn signals(&mut self) -> Vec<Signal> {
        let signal = |event| if let Event::Signal(signal) = event { Some(signal) } else { None };
        self.events.drain(..).filter_map(signal).collect()
    }

    fn has_sent(&self, command: &str) -> bool {
        self.commands.iter().any(|sent| sent == command)
    }
}

#[test]
fn the_first_acquire_follows_two_round_trips_for_the_login_and_the_checks() {
    let mut driver = TestDriver::new("redis://:secret@h:1/1");
    let claim = Claim::new("a".into(), Token::from_bits(1), 10_000, "".into());
    let request = Request::Attempt { claim: claim.into(), queue: false };
    driver.client.submit(1, request, driver.now + Duration::from_secs(5), driver.now);
    driver.settle();
    let checks = ["AUTH", "SUBSCRIBE", "INFO", "EVALSHA"];
    assert!(checks.iter().all(|it| driver.has_sent(it)), "{:?}", driver.commands);
    assert_eq!(driver.commands.last().unwrap(), "EVAL");
    assert_eq!(driver.round_trips, 3, "{:?}", driver.commands);
}

#[test]
fn an_idle_node_is_disconnected() {
    // The URL has a database, so that `Connect` connects to a node.
    let mut driver = TestDriver::new("redis+cluster://h:1/1");
    driver.connect();
    let group = driver.client.group(Some("a")).unwrap();
    for _ in 0..5 {
        driver.advance(59);
        assert_eq!((driver.client.group(Some("a")), driver.open.len()), (Some(group), 1));
    }
    driver.advance(90);
    assert_eq!(driver.open.len(), 0);
    assert!(
        driver
            .events
            .iter()
            .any(|event| matches!(event, Event::EndLanes(ended, _) if *ended == group))
    );
    assert_eq!(driver.client.poll_timeout(), Moment::NEVER);
    driver.connect();
    assert!(driver.is_connected());
}

#[test]
fn a_silent_lane_has_the_shared_connection_replaced() {
    let mut driver = TestDriver::new("redis://h:1");
    assert_eq!(driver.client.group(None), None, "no lane comes before the shared connection");
    driver.connect();
    driver.connect();
    assert_eq!(driver.signals(), [], "nothing was missed");
    let (group, first) = (driver.client.group(None).unwrap(), driver.open.clone());
    let end = LaneEnd { why: connection::timed_out(), how: Closing::KeepSubscription };
    driver.client.report(group, LaneReport::Unusable(end), driver.now);
    driver.settle();
    let suspect = Signal::Suspect(Scope::Server(ServerId::ONLY));
    assert_eq!(driver.signals(), [suspect.clone(), Signal::Reconnected, suspect]);
    assert!(driver.open.len() == 1 && driver.open != first, "{:?}", driver.open);
    assert!(driver.client.group(None).is_some_and(|new| new != group));
}

#[test]
fn a_request_that_is_not_retried_is_awaited_on_a_replaced_connection() {
    let mut driver = TestDriver::new("redis://h:1");
    driver.connect();
    driver.advance(1);
    let stalled = driver.open[0];
    driver.stalled = Some(stalled);
    let claim = Claim::new("a".into(), Token::from_bits(1), 10_000, "".into());
    let retried = Request::Attempt { claim: claim.into(), queue: false };
    for (id, request) in [(100, retried), (101, Request::ForceRelease { name: "b".into() })] {
        driver.client.submit(id, request, driver.now + Duration::from_secs(5), driver.now);
    }
    driver.settle();
    driver.advance(1);
    driver.connect();
    assert!(driver.is_connected());
    let has_ended = |request| {
        driver.events.iter().any(|it| matches!(it, Event::Response { id, .. } if *id == request))
    };
    assert_eq!([100, 101].map(has_ended), [true, false], "{:?}", driver.events);

    // The server runs a sweep and the abandoned attempt after all. That is reported before the
    // awaited reply.
    driver.events.clear();
    driver.client.handle(Input::Received(stalled, b":0\r\n:0\r\n:0\r\n"), driver.now);
    driver.settle();
    let late = Signal::LateAttempts(Scope::Server(ServerId::ONLY));
    assert!(
        matches!(&driver.events[..], [Event::Signal(first), Event::Response { id: 101, .. }, ..] if *first == late),
        "{:?}",
        driver.events
    );
}

#[test]
fn a_retired_connection_makes_way_on_a_full_server() {
    let mut driver = TestDriver { max_clients: 1, ..TestDriver::new("redis://h:1") };
    driver.connect();
    let (group, first) = (driver.client.group(None).unwrap(), driver.open.clone());
    let end = LaneEnd { why: connection::timed_out(), how: Closing::KeepSubscription };
    driver.client.report(group, LaneReport::Unusable(end), driver.now);
    driver.settle();
    driver.advance(1);
    assert!(driver.open.len() == 1 && driver.open != first, "{:?}", driver.open);
    assert!(driver.is_connected());
}

#[test]
fn a_replication_connection_stays_until_the_next_renewal() {
    for (ttl_ms, open_seconds) in [(10_000, 30), (300_000, 110)] {
        let mut driver = TestDriver::new("redis://h:1");
        driver.connect();
        let claim = Claim::new("a".into(), Token::from_bits(1), ttl_ms, "".into());
        let request = Request::Replicate { claims: vec![claim.into()], wanted: 1 };
        driver.client.submit(100, request, driver.now + Duration::from_secs(5), driver.now);
        driver.settle();
        driver.advance(open_seconds - 1);
        assert_eq!(driver.open.len(), 2, "{:?}", driver.events);
        driver.advance(1);
        assert_eq!(driver.open.len(), 1);
    }
}

#[test]
fn a_proxy_that_hangs_up_at_hello_gets_only_scripts() {
    let mut driver = TestDriver { hang_ups: u32::MAX, ..TestDriver::new("redis://h:1") };
    driver.connect();
    assert!(
        matches!(driver.events[..], [Event::Response { response: Ok(_), .. }]),
        "{:?}",
        driver.events
    );
    assert_eq!(driver.commands.join(" "), "HELLO PING HELLO PING HELLO PING HELLO EVALSHA");
}

#[test]
fn a_server_that_hangs_up_once_is_not_taken_for_such_a_proxy() {
    let mut driver = TestDriver { hang_ups: 1, ..TestDriver::new("redis://h:1") };
    driver.connect();
    assert!(driver.is_connected() && driver.has_sent("SUBSCRIBE"), "{:?}", driver.commands);
}

#[test]
fn a_link_that_also_breaks_without_hello_is_not_taken_for_such_a_proxy() {
    let mut driver =
        TestDriver { hang_ups: 4, breaks_at_script: true, ..TestDriver::new("redis://h:1") };
    driver.connect();
    driver.advance(1);
    driver.connect();
    assert!(driver.is_connected() && driver.has_sent("SUBSCRIBE"), "{:?}", driver.commands);
}

#[test]
fn a_proxy_that_hangs_up_at_client_tracking_is_connected_without_it() {
    let mut driver = TestDriver { hangs_up_at_client: true, ..TestDriver::new("redis://h:1") };
    driver.connect();
    assert!(
        matches!(driver.events[..], [Event::Response { response: Ok(_), .. }]),
        "{:?}",
        driver.events
    );
}
