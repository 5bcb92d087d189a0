//! Tests when refused or held-up requests are sent, with a mock API server and a simulated clock.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use super::Cluster;
use crate::base::clock::Moment;
use crate::base::error::{ErrorKind, Result};
use crate::base::options::ClientOptions;
use crate::base::token::Token;
use crate::base::url::{self, Url};
use crate::process::platform::NATIVE;
use crate::protocol::{
    Claim, ConnectionId, Event, Failure, Input, Protocol, Released, Request, RequestId, Response,
};

const TIMEOUT: Duration = Duration::from_secs(5);
const FORBIDDEN: &str = "403 Forbidden";
const THROTTLED: &str = "429 Too Many Requests\r\nRetry-After: 30";

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Drives a client, and mocks a server that has one Lease and ignores patches.
struct Simulation {
    client: Box<dyn Protocol>,
    now: Moment,
    last_request: RequestId,
    response: Option<Result<Response>>,
    lease: Option<Value>,
    /// Requests with this text in their first line get this status and headers, until this moment.
    refusal: (&'static str, &'static str, Moment),
    /// The first line of each request.
    requests: Vec<String>,
    /// The connection of the open watch.
    watch: Option<ConnectionId>,
    accepts_connections: bool,
}

impl Simulation {
    fn new() -> Self {
        let Ok(Url::Kubernetes(url)) = url::parse("kubernetes+http://127.0.0.1:1/n") else {
            panic!("not a URL of Kubernetes")
        };
        let options = ClientOptions::new();
        let cluster = Arc::new(Cluster::new(url, &options, NATIVE).unwrap());
        Self {
            client: super::protocol(cluster, &options),
            now: Moment::from_nanos(1_000_000_000),
            last_request: 0,
            response: None,
            lease: None,
            refusal: ("", "", Moment::PAST),
            requests: Vec::new(),
            watch: None,
            accepts_connections: true,
        }
    }

    fn refuse(&mut self, part: &'static str, status: &'static str, time: Duration) {
        self.refusal = (part, status, self.now + time);
    }

    fn count(&self, part: &str) -> usize {
        self.requests.iter().filter(|line| line.contains(part)).count()
    }

    fn call(&mut self, request: Request) -> Result<Response> {
        self.last_request += 1;
        self.client.submit(self.last_request, request, self.now + TIMEOUT, self.now);
        self.serve();
        loop {
            match self.response.take() {
                Some(response) => return response,
                None => self.pass(self.client.poll_timeout().since(self.now)),
            }
        }
    }

    fn acquire(&mut self) -> Result<Arc<Claim>> {
        let claim = Claim::new("x".into(), Token::generate().unwrap(), 3_600_000, "".into());
        let claim = Arc::new(claim);
        self.call(Request::Attempt { claim: claim.clone(), queue: false }).map(|_| claim)
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            self.now = self.client.poll_timeout().clamp(self.now, end);
            self.client.handle(Input::Timeout, self.now);
            self.serve();
            if self.now == end {
                return;
            }
        }
    }

    /// Responds until the client has nothing more to send.
    fn serve(&mut self) {
        loop {
            let mut bytes = Vec::new();
            match self.client.poll_event(self.now) {
                Some(Event::Connect(connection, _)) if self.accepts_connections => {
                    self.client.handle(Input::Connected { connection, endpoints: None }, self.now);
                }
                Some(Event::Response { response, .. }) => self.response = Some(response),
                Some(_) => {}
                None => {
                    let Some(connection) = self.client.poll_transmit(&mut bytes) else { return };
                    let response = self.respond(connection, &String::from_utf8(bytes).unwrap());
                    self.client.handle(Input::Received(connection, response.as_bytes()), self.now);
                }
            }
        }
    }

    fn respond(&mut self, connection: ConnectionId, request: &str) -> String {
        let (line, (part, refusal, until)) = (request.lines().next().unwrap(), self.refusal);
        self.requests.push(line.to_owned());
        let (status, body) = if !line.contains("/leases") {
            ("200 OK", json!({"gitVersion": "v1.34.0"}))
        } else if self.now < until && line.contains(part) {
            (refusal, json!({"kind": "Status"}))
        } else if line.contains("watch=1") {
            self.watch = Some(connection);
            return "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n".to_owned();
        } else if line.starts_with("POST") {
            let body = request.split_once("\r\n\r\n").unwrap().1;
            let lease: &mut Value = self.lease.insert(serde_json::from_str(body).unwrap());
            lease["metadata"]["uid"] = "u".into();
            lease["metadata"]["resourceVersion"] = "1".into();
            lease["metadata"]["creationTimestamp"] = "2026-01-01T00:00:00Z".into();
            ("201 Created", lease.clone())
        } else if let Some(lease) = &self.lease {
            ("200 OK", lease.clone())
        } else {
            ("404 Not Found", json!({"kind": "Status"}))
        };
        let (date, body) = ("Thu, 01 Jan 2026 00:00:00 GMT", body.to_string());
        let length = body.len();
        format!("HTTP/1.1 {status}\r\nDate: {date}\r\nContent-Length: {length}\r\n\r\n{body}")
    }
}

#[test]
fn a_denial_is_final_at_once_only_if_nothing_was_ever_permitted() {
    let mut simulation = Simulation::new();
    let mut is_retryable_after = |time, part| {
        simulation.pass(seconds(time));
        simulation.refuse(part, FORBIDDEN, TIMEOUT);
        let error = simulation.acquire().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Denied);
        error.is_retryable()
    };
    assert!(!is_retryable_after(0, "/leases"));
    // The reads that are permitted in between don't prolong the time, and a later run has its own.
    let verdicts = [0, 4, 1, 10, 100].map(|time| is_retryable_after(time, "POST"));
    assert_eq!(verdicts, [true, true, false, false, true]);
}

#[test]
fn a_release_outlasts_a_passing_refusal() {
    for status in [FORBIDDEN, THROTTLED] {
        let mut simulation = Simulation::new();
        let claim = simulation.acquire().unwrap();
        simulation.refuse("PATCH", status, seconds(3));
        let response = simulation.call(Request::Release { claim });
        assert!(matches!(response, Ok(Response::Released(Released::Freed))), "{response:?}");
    }
}

#[test]
fn a_lasting_denial_ends_a_release_with_its_cause() {
    let mut simulation = Simulation::new();
    let claim = simulation.acquire().unwrap();
    simulation.refuse("PATCH", FORBIDDEN, seconds(100));
    assert_eq!(simulation.call(Request::Release { claim }).unwrap_err().kind(), ErrorKind::Denied);
}

#[test]
fn a_release_precedes_retry_after_only_once() {
    let mut simulation = Simulation::new();
    let claim = simulation.acquire().unwrap();
    simulation.refuse("PATCH", THROTTLED, seconds(100));
    let patches = [0, 10, 20].map(|time| {
        simulation.pass(seconds(time));
        simulation.call(Request::Release { claim: claim.clone() }).unwrap_err();
        simulation.count("PATCH")
    });
    assert_eq!(patches, [2, 2, 3]);
}

#[test]
fn a_denied_watch_pauses_for_a_minute_only_if_it_has_never_worked() {
    let mut simulation = Simulation::new();
    simulation.refuse("watch=1", FORBIDDEN, seconds(2));
    simulation.acquire().unwrap();
    simulation.pass(seconds(50));
    assert_eq!(simulation.watch, None);
    simulation.pass(seconds(50));
    let reset = Input::Broken(simulation.watch.take().unwrap(), Failure::Broken("reset".into()));
    simulation.refuse("watch=1", FORBIDDEN, seconds(2));
    simulation.client.handle(reset, simulation.now);
    simulation.pass(seconds(4));
    assert!(simulation.watch.is_some());
}

#[test]
fn a_follower_gets_no_response_from_memory_while_requests_fail() {
    let (mut simulation, follow) = (Simulation::new(), || Request::Follow { name: "x".into() });
    let claim = simulation.acquire().unwrap();
    simulation.call(follow()).unwrap();
    simulation.refuse("/leases", FORBIDDEN, seconds(100));
    simulation.call(follow()).unwrap();
    simulation.call(Request::Extend { claims: vec![claim] }).unwrap();
    assert_eq!(simulation.call(follow()).unwrap_err().kind(), ErrorKind::Denied);
}

#[test]
fn requests_share_the_open_connections_if_no_other_opens() {
    let mut simulation = Simulation::new();
    simulation.acquire().unwrap();
    simulation.accepts_connections = false;
    let (names, now) = (["a", "b", "c", "d"], simulation.now);
    for (id, name) in (100..).zip(names) {
        let claim = Claim::new(name.into(), Token::generate().unwrap(), 10_000, "".into());
        let request = Request::Attempt { claim: Arc::new(claim), queue: false };
        simulation.client.submit(id, request, now + TIMEOUT, now);
    }
    simulation.serve();
    simulation.pass(seconds(2));
    for name in names {
        assert!(simulation.count(&format!("/leases/{name}")) > 0, "{:?}", simulation.requests);
    }
}
