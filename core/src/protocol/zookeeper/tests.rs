//! Tests the timing on which a lease's validity relies, with a fake server and a simulated clock.

mod new_locks;

use std::time::Duration;

use super::jute::{Reader, Writer};
use super::*;
use crate::base::clock::valid_until;
use crate::base::options::ClientOptions;
use crate::base::token::Token;
use crate::base::url::{self, Url};
use crate::protocol::NameFilter;
use crate::protocol::tasks::Tasks;
use crate::protocol::{ConnectionId, Event, Failure, Input, Mode, Protocol, RequestId, Signal};

/// The session timeout that the server grants.
const TIMEOUT: Duration = Duration::from_secs(12);
const DELETE: i32 = 2;
const EXISTS: i32 = 3;
const READ: i32 = 4;
const WRITE: i32 = 5;
const CHILDREN: i32 = 8;
const SYNC: i32 = 9;
const MULTI: i32 = 14;
const CREATE: i32 = 15;
const CREATE_CONTAINER: i32 = 19;
const CLOSE: i32 = -11;

/// Drives a client, and fakes a server that has one lock.
struct Simulation {
    client: Tasks<EnsembleClient>,
    now: Moment,
    last_request: RequestId,
    /// The newest connection.
    connection: ConnectionId,
    is_greeted: bool,
    is_reachable: bool,
    /// How many addresses the newest connection was to skip.
    skip: usize,
    /// The bytes that the client has sent on the newest connection, and the server has not served.
    unserved: Vec<u8>,
    has_lock_node: bool,
    /// The names of the nodes in the lock's queue.
    queue: Vec<String>,
    /// The queue as a follower shows it until it catches up with the leader.
    stale_queue: Option<Vec<String>>,
    deletions: usize,
    writes: usize,
    offset: &'static str,
    /// The transaction that has last written the fence offset. All claims' nodes are of number 70.
    offset_written: i64,
    events: Vec<Event>,
}

impl Simulation {
    fn new(hosts: &str, now: Moment) -> Self {
        let Ok(Url::ZooKeeper(url)) = url::parse(&format!("zookeeper://{hosts}")) else {
            panic!("not a URL of ZooKeeper")
        };
        let options = ClientOptions::new();
        let ensemble = Ensemble::new(url, &options, || Duration::from_hours(500_000)).unwrap();
        Self {
            client: Tasks::new(EnsembleClient::new(Arc::new(ensemble), &options)),
            now,
            last_request: 0,
            connection: ConnectionId::NONE,
            is_greeted: false,
            is_reachable: true,
            skip: 0,
            unserved: Vec::new(),
            has_lock_node: true,
            queue: Vec::new(),
            stale_queue: None,
            deletions: 0,
            writes: 0,
            offset: "1800000001000000",
            offset_written: 0,
            events: Vec::new(),
        }
    }

    /// A client whose session has just begun.
    fn connected() -> Self {
        let mut simulation = Self::new("server", Moment::from_nanos(1_000_000_000));
        simulation.submit(Request::Connect);
        simulation.serve();
        assert!(matches!(simulation.response(), Response::Done));
        simulation
    }

    fn submit(&mut self, request: Request) {
        self.last_request += 1;
        self.client.submit(self.last_request, request, Moment::NEVER, self.now);
    }

    /// Submits an attempt with the TTL of the first session.
    fn attempt(&mut self) -> Arc<Claim> {
        let claim = Arc::new(Claim::new("x".into(), Token::generate().unwrap(), 10_000, "".into()));
        self.submit(Request::Attempt { claim: claim.clone(), queue: true });
        claim
    }

    fn response(&mut self) -> Response {
        let last = self.events.iter().find_map(|event| match event {
            Event::Response { id, response, .. } if *id == self.last_request => Some(response),
            _ => None,
        });
        last.expect("no response").clone().unwrap()
    }

    /// Takes the client's events and bytes.
    fn flush(&mut self) {
        loop {
            match self.client.poll_event(self.now) {
                Some(Event::Connect(connection, dial)) => {
                    self.skip = dial.skip;
                    (self.connection, self.is_greeted) = (connection, false);
                    self.unserved.clear();
                    let input = if self.is_reachable {
                        Input::Connected { connection, endpoints: None }
                    } else {
                        Input::Broken(connection, Failure::Unreachable(Error::unavailable("down")))
                    };
                    self.client.handle(input, self.now);
                }
                Some(event) => self.events.push(event),
                None if self.client.poll_transmit(&mut self.unserved).is_none() => return,
                None => {}
            }
        }
    }

    fn fire_next_timer(&mut self) {
        self.now = self.now.max(self.client.poll_timeout());
        self.client.handle(Input::Timeout, self.now);
        self.flush();
    }

    /// Responds until the client has nothing more to send.
    fn serve(&mut self) {
        self.flush();
        while let Some(response) = self.next_response() {
            self.client.handle(Input::Received(self.connection, &response), self.now);
            self.flush();
        }
    }

    /// Carries out the oldest request.
    fn next_response(&mut self) -> Option<Vec<u8>> {
        let end = 4 + u32::from_be_bytes(*self.unserved.first_chunk()?) as usize;
        let request: Vec<u8> = self.unserved.drain(..end).skip(4).collect();
        Some(self.respond(Reader(&request)).finish())
    }

    fn respond(&mut self, mut request: Reader<'_>) -> Writer {
        if !std::mem::replace(&mut self.is_greeted, true) {
            let timeout_ms = i32::try_from(TIMEOUT.as_millis()).unwrap();
            return Writer::new().int(0).int(timeout_ms).long(9).bytes(&[1; 16]).flag(false);
        }
        let number = request.int().unwrap();
        let header = Writer::new().int(number).long(70).int(0);
        let written = self.offset_written;
        let stat = |response: Writer| {
            (0..13).fold(response.long(70).long(written), |response, _| response.int(0))
        };
        let operation = request.int().unwrap();
        if [CREATE, DELETE, SYNC, MULTI].contains(&operation) {
            self.stale_queue = None;
        }
        match operation {
            CREATE | CHILDREN if !self.has_lock_node => {
                Writer::new().int(number).long(70).int(Code::NO_NODE.0)
            }
            CREATE => stat(header.text(&self.create_claim(request))),
            MULTI if Reader(request.0).int() == Some(CREATE_CONTAINER) => {
                let result = if std::mem::replace(&mut self.has_lock_node, true) {
                    let failed =
                        |reply: Writer, code| reply.int(-1).flag(false).int(code).int(code);
                    failed(failed(header, Code::NODE_EXISTS.0), -2)
                } else {
                    // The claim's path follows two headers of 9 bytes, and a container of 41.
                    let path = self.create_claim(Reader(&request.0[59..]));
                    let container = stat(header.int(CREATE).flag(false).int(0).text("/x"));
                    container.int(1).flag(false).int(0).text(&path)
                };
                result.int(-1).flag(true).int(-1)
            }
            DELETE => {
                self.deletions += 1;
                let path = request.text().unwrap();
                self.queue.retain(|node| !path.ends_with(node));
                header
            }
            CHILDREN => {
                let queue = self.stale_queue.as_ref().unwrap_or(&self.queue);
                let header = header.int(i32::try_from(queue.len()).unwrap());
                queue.iter().fold(header, |response, node| response.text(node))
            }
            SYNC => header.text(&request.text().unwrap()),
            READ => match request.text().unwrap().strip_prefix("/x/") {
                Some(node) if !self.queue.iter().any(|known| known == node) => {
                    Writer::new().int(number).long(70).int(Code::NO_NODE.0)
                }
                _ => stat(header.text(self.offset)),
            },
            WRITE => {
                self.writes += 1;
                stat(header)
            }
            EXISTS => stat(header),
            MULTI => header.int(-1).flag(true).int(-1),
            CLOSE => header,
            other => panic!("the fake server has no operation {other}"),
        }
    }

    /// Adds the node of a request to the queue, and returns its path.
    fn create_claim(&mut self, mut request: Reader<'_>) -> String {
        let path = format!("{}{:010}", request.text().unwrap(), self.queue.len());
        self.queue.push(path["/x/".len()..].to_owned());
        path
    }

    fn break_connection(&mut self) {
        let reset = Failure::Broken("reset".to_owned());
        self.client.handle(Input::Broken(self.connection, reset), self.now);
        self.flush();
    }

    fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
    }
}

#[test]
fn grant_and_renewal_count_from_the_request_and_not_from_its_response() {
    let mut simulation = Simulation::connected();
    simulation.pass(TIMEOUT / 12);
    let (claim, sent) = (simulation.attempt(), simulation.now);
    simulation.flush();
    simulation.pass(TIMEOUT / 12);
    simulation.serve();
    let Response::Attempt(Answer::Granted { valid_until: until, .. }) = simulation.response()
    else {
        panic!("not granted")
    };
    assert_eq!(until, valid_until(sent, TIMEOUT / 2), "[broken promise]");

    let sent = simulation.now;
    simulation.submit(Request::Extend { claims: vec![claim] });
    simulation.flush();
    simulation.pass(TIMEOUT / 12);
    simulation.serve();
    let Response::Extended(renewed) = simulation.response() else { panic!("not renewed") };
    let until = renewed[0].1.clone().unwrap();
    assert_eq!(until, Some(valid_until(sent, TIMEOUT / 2)), "[broken promise]");
}

#[test]
fn a_waiter_keeps_its_node_if_the_fence_offset_was_raised_just_before() {
    let mut simulation = Simulation::connected();
    simulation.attempt();
    simulation.serve();
    simulation.attempt();
    simulation.flush();
    // A watch reports that the data has changed, ahead of the reply to the node's creation.
    let raised = offset_raised();
    simulation.client.handle(Input::Received(simulation.connection, &raised), simulation.now);
    simulation.serve();
    assert!(matches!(simulation.response(), Response::Attempt(Answer::Queued { .. })));
    assert_eq!(simulation.deletions, 0, "[broken promise]");
}

/// The event of a watch on the fence offset.
fn offset_raised() -> Vec<u8> {
    Writer::new().int(-1).long(-1).int(0).int(3).int(3).text("/fencelock%").finish()
}

#[test]
fn a_waiter_keeps_its_node_if_the_fence_offset_is_raised_just_after() {
    let mut simulation = Simulation::connected();
    simulation.attempt();
    simulation.serve();
    simulation.attempt();
    simulation.flush();
    let bytes = [simulation.next_response().unwrap(), offset_raised()].concat();
    simulation.offset_written = 71;
    simulation.client.handle(Input::Received(simulation.connection, &bytes), simulation.now);
    for _ in 0..10 {
        simulation.flush();
        let bytes = simulation.next_response().unwrap_or_default();
        simulation.client.handle(Input::Received(simulation.connection, &bytes), simulation.now);
    }
    assert_eq!(simulation.deletions, 0, "[broken promise]");
    assert!(matches!(simulation.response(), Response::Attempt(Answer::Queued { .. })));
}

#[test]
fn the_offset_in_a_label_is_corrected_although_the_connection_breaks() {
    let mut simulation = Simulation::connected();
    simulation.offset = "1800000002000000";
    simulation.attempt();
    simulation.flush();
    while Reader(&simulation.unserved[8..]).int() != Some(WRITE) {
        let bytes = simulation.next_response().unwrap();
        simulation.client.handle(Input::Received(simulation.connection, &bytes), simulation.now);
        simulation.flush();
    }
    simulation.break_connection();
    simulation.serve();
    assert_eq!(simulation.writes, 1);
}

#[test]
fn readers_poll_again_if_the_writer_leaves_before_their_watch_is_set() {
    let mut simulation = Simulation::connected();
    simulation.queue.push("_c_other-lock-0000000000".to_owned());
    let claims = [(); 2].map(|()| {
        let token = Token::generate().unwrap().wanting(Mode::Shared);
        let claim = Arc::new(Claim::new("x".into(), token, 10_000, "".into()));
        simulation.submit(Request::Attempt { claim: claim.clone(), queue: true });
        simulation.serve();
        claim
    });
    // A new connection has no watches, and the first reader requests the one that both need.
    simulation.break_connection();
    simulation.serve();
    simulation.events.clear();
    simulation.submit(Request::Poll { claims: claims.into() });
    simulation.flush();
    let queue = simulation.next_response().unwrap();
    simulation.queue.remove(0);
    simulation.client.handle(Input::Received(simulation.connection, &queue), simulation.now);
    simulation.serve();
    let is_poll = |event: &Event| matches!(event, Event::Signal(Signal::Poll(_)));
    assert!(simulation.events.iter().any(is_poll), "{:?}", simulation.events);
}

#[test]
fn a_resumed_session_deletes_the_nodes_of_expired_leases_at_once() {
    let mut simulation = Simulation::connected();
    simulation.attempt();
    simulation.serve();
    simulation.break_connection();
    simulation.pass(TIMEOUT * 3 / 4);
    simulation.serve();
    assert_eq!(simulation.queue, [""; 0]);
}

#[test]
fn a_lease_that_is_left_to_lapse_ends_at_its_ttl() {
    for ttl_ms in [1_500, 30_500] {
        let mut simulation = Simulation::connected();
        let claim = simulation.attempt();
        simulation.serve();
        let claim = Arc::new(Claim { ttl_ms, ..Claim::clone(&claim) });
        let end = simulation.now + claim.ttl();
        simulation.submit(Request::LetLapse { claim: claim.clone() });
        // A renewal that was under way does not move the end.
        simulation.submit(Request::Extend { claims: vec![claim] });
        simulation.serve();
        while !simulation.queue.is_empty() {
            simulation.fire_next_timer();
            simulation.serve();
            assert!(simulation.now <= end);
        }
        assert_eq!(simulation.now, end);
    }
}

#[test]
fn idle_session_keeps_its_connection_by_heartbeats() {
    let mut simulation = Simulation::connected();
    for _ in 0..20 {
        let before = simulation.now;
        simulation.fire_next_timer();
        assert!(!simulation.unserved.is_empty() && simulation.now.since(before) <= TIMEOUT / 4);
        simulation.serve();
    }
    assert_eq!(simulation.connection.0, 1);
}

#[test]
fn connection_without_responses_is_replaced() {
    let mut simulation = Simulation::connected();
    simulation.fire_next_timer();
    let sent = simulation.now;
    while simulation.connection.0 == 1 {
        simulation.fire_next_timer();
        assert!(simulation.now <= sent + TIMEOUT / 3);
    }
}

#[test]
fn heartbeats_go_through_the_leader() {
    let mut simulation = Simulation::connected();
    simulation.fire_next_timer();
    // The operation follows the length and the request's number.
    assert_eq!(Reader(&simulation.unserved[8..]).int(), Some(SYNC), "[broken promise]");
}

#[test]
fn connect_goes_on_to_another_server_if_its_own_stops() {
    let mut simulation = Simulation::new("a,b,c", Moment::from_nanos(1_000_000_000));
    simulation.submit(Request::Connect);
    simulation.flush();
    let hello = std::mem::take(&mut simulation.unserved);
    let welcome = simulation.respond(Reader(&hello[4..])).finish();
    simulation.client.handle(Input::Received(ConnectionId(1), &welcome), simulation.now);
    simulation.flush();
    simulation.break_connection();
    for _ in 0..5 {
        simulation.fire_next_timer();
        simulation.serve();
    }
    assert!(matches!(simulation.response(), Response::Done));
}

#[test]
fn a_single_call_gets_past_two_addresses_of_a_name_that_do_not_serve() {
    let mut simulation = Simulation::new("all", Moment::from_nanos(1_000_000_000));
    simulation.submit(Request::Names(NameFilter::all()));
    simulation.flush();
    simulation.break_connection();
    simulation.break_connection();
    simulation.serve();
    assert!(matches!(simulation.response(), Response::Names(_)));
}

#[test]
fn only_an_address_that_speaks_another_protocol_is_skipped() {
    let mut simulation = Simulation::new("all", Moment::from_nanos(1_000_000_000));
    simulation.submit(Request::Connect);
    simulation.flush();
    let http = Input::Received(simulation.connection, b"HTTP/1.1 400 Bad Request\r\n\r\n");
    simulation.client.handle(http, simulation.now);
    simulation.flush();
    assert_eq!(simulation.skip, 1);
    simulation.break_connection();
    simulation.serve();
    assert!(simulation.skip == 1 && matches!(simulation.response(), Response::Done));
}

#[test]
fn a_deletion_waits_out_an_outage_without_hurrying_the_connections() {
    let mut simulation = Simulation::connected();
    let claim = simulation.attempt();
    simulation.serve();
    simulation.is_reachable = false;
    simulation.break_connection();
    simulation.submit(Request::Release { claim });
    let end = simulation.now + Duration::from_secs(100);
    while simulation.now < end {
        simulation.fire_next_timer();
    }
    assert!(simulation.connection.0 < 150, "{} connections", simulation.connection.0);
    simulation.is_reachable = true;
    simulation.fire_next_timer();
    simulation.fire_next_timer();
    simulation.serve();
    assert_eq!(simulation.queue, [""; 0]);
}

#[test]
fn request_after_a_long_silence_is_not_sent_on_the_old_connection() {
    for (silence, connection) in [(TIMEOUT / 4, 1), (TIMEOUT / 4 + Duration::from_millis(1), 2)] {
        let mut simulation = Simulation::connected();
        simulation.pass(silence);
        simulation.attempt();
        simulation.serve();
        assert_eq!(simulation.connection.0, connection, "[broken promise] after {silence:?}");
        assert_eq!(simulation.queue.is_empty(), connection == 2);
    }
}

#[test]
fn bytes_that_wait_for_the_driver_do_not_end_a_silence() {
    for (is_flushed, connection) in [(true, 1), (false, 2)] {
        let mut simulation = Simulation::connected();
        simulation.pass(TIMEOUT / 5);
        simulation.submit(Request::Names(NameFilter::all()));
        if is_flushed {
            simulation.flush();
        }
        simulation.pass(TIMEOUT / 5);
        simulation.attempt();
        simulation.flush();
        assert_eq!(simulation.connection.0, connection, "[broken promise]");
    }
}

#[test]
fn cancelled_attempt_deletes_the_node_that_was_on_its_way() {
    let mut simulation = Simulation::connected();
    simulation.attempt();
    simulation.flush();
    assert!(!simulation.unserved.is_empty());
    simulation.client.cancel(simulation.last_request, simulation.now);
    simulation.submit(Request::Drain);
    simulation.serve();
    assert!(matches!(simulation.response(), Response::Done));
    assert_eq!(simulation.queue, [""; 0]);
}

#[test]
fn attempt_behind_its_withdrawal_leaves_no_node() {
    let mut simulation = Simulation::connected();
    let claim = simulation.attempt();
    simulation.serve();
    simulation.submit(Request::Withdraw { claim: claim.clone() });
    simulation.submit(Request::Attempt { claim: claim.clone(), queue: true });
    simulation.serve();
    simulation.submit(Request::Withdraw { claim });
    simulation.serve();
    assert_eq!(simulation.queue.len(), 0);
}

#[test]
fn shutdown_without_a_deadline_ends_although_a_withdrawal_reaches_no_server() {
    let mut simulation = Simulation::connected();
    simulation.attempt();
    simulation.is_reachable = false;
    let start = simulation.now;
    simulation.client.cancel(simulation.last_request, start);
    simulation
        .client
        .handle(Input::Broken(ConnectionId(1), Failure::Broken("reset".to_owned())), start);
    simulation.client.handle(Input::Shutdown { until: Moment::NEVER }, start);
    while !matches!(simulation.events.last(), Some(Event::Closed)) {
        simulation.fire_next_timer();
        assert!(simulation.now <= start + TIMEOUT);
    }
}

/// Returns the response of a follower that has missed the change of the queue from `old` to `new`
/// nodes.
fn response_of_lagging_follower(old: usize, new: usize, request: Request) -> Response {
    let nodes = |count| (0..count).map(|number| format!("_c_other-lock-{number:010}")).collect();
    let mut simulation = Simulation::connected();
    (simulation.stale_queue, simulation.queue) = (Some(nodes(old)), nodes(new));
    simulation.submit(request);
    simulation.serve();
    simulation.response()
}

#[test]
fn single_attempt_sees_a_release_through_another_server() {
    let claim = Arc::new(Claim::new("x".into(), Token::generate().unwrap(), 10_000, "".into()));
    let response = response_of_lagging_follower(1, 0, Request::Attempt { claim, queue: false });
    assert!(matches!(response, Response::Attempt(Answer::Granted { .. })), "{response:?}");
}

#[test]
fn administration_sees_grants_and_waiters_of_other_servers() {
    let respond = |request| response_of_lagging_follower(0, 2, request);
    let forced = respond(Request::ForceRelease { name: "x".into() });
    assert_eq!(format!("{forced:?}"), format!("{:?}", Response::forced(true)));
    let inspected = respond(Request::Inspect { name: "x".into() });
    assert!(matches!(&inspected, Response::Inspection(seen) if seen.waiters == 1), "{inspected:?}");
    let waiters = respond(Request::Waiters { name: "x".into() });
    assert!(matches!(&waiters, Response::Waiters(all) if all.len() == 1), "{waiters:?}");
    let names = respond(Request::Names(NameFilter::all()));
    assert!(matches!(&names, Response::Names(all) if !all.is_empty()), "{names:?}");
}

#[test]
fn clients_spread_over_the_servers_with_a_clock_of_milliseconds() {
    let first_server = |ms: u64| {
        let mut simulation = Simulation::new("a,b,c,d,e", Moment::from_nanos(ms * 1_000_000));
        simulation.submit(Request::Connect);
        let Some(Event::Connect(_, dial)) = simulation.client.poll_event(simulation.now) else {
            panic!("no connection")
        };
        dial.name
    };
    assert_eq!((1..100).map(first_server).collect::<std::collections::BTreeSet<_>>().len(), 5);
}

/// Inspects a queue of nodes of this kind. After each look at the queue, as many nodes as `leaving`
/// says for that look leave, and as many join. Returns the holders' ids, and the number of waiters.
fn inspect_busy_lock(kind: &str, length: usize, leaving: &[usize]) -> (Vec<String>, u64) {
    let mut simulation = Simulation::connected();
    let mut nodes = (0..).map(|number| format!("_c_{number:08}-{kind}{number:010}"));
    simulation.queue.extend(nodes.by_ref().take(length));
    simulation.submit(Request::Inspect { name: "x".into() });
    simulation.flush();
    let mut leaving = leaving.iter();
    while let Some(operation) = simulation.unserved.get(8..12) {
        let is_look = operation == CHILDREN.to_be_bytes();
        let response = simulation.next_response().unwrap();
        if is_look {
            let leaving = *leaving.next().expect("the inspection has started again");
            simulation.queue.drain(..leaving);
            simulation.queue.extend(nodes.by_ref().take(leaving));
        }
        simulation.client.handle(Input::Received(simulation.connection, &response), simulation.now);
        simulation.flush();
    }
    let Response::Inspection(seen) = simulation.response() else { panic!("no inspection") };
    (seen.holders.into_iter().map(|holder| holder.id).collect(), seen.waiters)
}

#[test]
fn an_inspection_leaves_out_a_holder_that_leaves_meanwhile() {
    let (holders, waiters) = inspect_busy_lock("read-lock-", 3, &[1]);
    assert_eq!(holders, ["00000001", "00000002"]);
    assert_eq!(waiters, 0);
    assert_eq!(inspect_busy_lock("lock-", 1, &[1, 1]), (Vec::new(), 0));
}

#[test]
fn an_inspection_shows_the_successor_of_a_holder_that_leaves_meanwhile() {
    assert_eq!(inspect_busy_lock("lock-", 5, &[2]), (vec!["00000002".to_owned()], 2));
    assert_eq!(inspect_busy_lock("lock-", 1, &[1, 0]), (vec!["00000001".to_owned()], 0));
}
