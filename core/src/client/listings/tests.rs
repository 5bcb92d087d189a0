//! Listings beside other calls, on a slow server in simulated time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::base::clock::Moment;
use crate::base::error::{ErrorKind, Result};
use crate::base::expiry::ExpirySupport;
use crate::base::ids::CallId;
use crate::base::options::ClientOptions;
use crate::base::test_cost::cost_of;
use crate::client::requests::Submission;
use crate::client::{Client, Command, LockDefaults, Outcome, Output, Route, Settings, Tokens};
use crate::decisions::listing::Selection;
use crate::protocol::factory::AnyProtocol;
use crate::protocol::{
    Capabilities, ConnectionId, Event, Input, Inspection, Protocol, Request, RequestId, Response,
};

/// How long the server takes for a request. All locks together take four response timeouts.
const STEP: Duration = Duration::from_millis(20);
const LOCKS: usize = 1000;

/// The requests in flight, each with the time of its response.
#[derive(Debug, Default)]
struct SlowServer(VecDeque<(Moment, RequestId, Request)>);

impl Protocol for SlowServer {
    fn capabilities(&self) -> Capabilities {
        let (expiries, check_options) = (ExpirySupport::Lease, |_: &_| Ok(()));
        Capabilities {
            name: "",
            lingers: false,
            expiries,
            inspects_in_bulk: false,
            expires_leases: true,
            max_set_size: 1,
            check_options,
        }
    }

    fn submit(&mut self, id: RequestId, request: Request, _: Moment, now: Moment) {
        let start = self.0.back().map_or(now, |(at, ..)| *at);
        self.0.push_back((start + STEP, id, request));
    }

    fn cancel(&mut self, _: RequestId, _: Moment) {}

    fn handle(&mut self, _: Input<'_>, _: Moment) {}

    fn poll_event(&mut self, now: Moment) -> Option<Event> {
        let (_, id, request) = (self.poll_timeout() <= now).then(|| self.0.pop_front())??;
        let response = Ok(match request.lock() {
            Some(name) => Response::Inspection(Inspection::new(name.into(), Vec::new(), 1)),
            None => Response::Names((0..LOCKS).map(|number| number.to_string()).collect()),
        });
        Some(Event::Response { id, response, is_last: true })
    }

    fn poll_transmit(&mut self, _: &mut Vec<u8>) -> Option<ConnectionId> {
        None
    }

    fn poll_timeout(&self) -> Moment {
        self.0.front().map_or(Moment::NEVER, |(at, ..)| *at)
    }
}

/// Returns a client with this many listings, whose calls count from 1.
fn client_with_listings(count: u32) -> Client {
    let (server, now) = (SlowServer::default(), Moment::from_nanos(1));
    let (defaults, options) = (LockDefaults::default(), ClientOptions::new());
    let settings = Settings::new(String::new(), defaults, &options, server.capabilities());
    let protocol = AnyProtocol::Other(Box::new(server));
    let mut client = Client::new(Arc::new(settings), protocol, Tokens::draw(), "".into(), now);
    for call in 1..=count {
        start(&mut client, call, Command::List(Selection::Pattern("*".into()), usize::MAX));
    }
    client
}

fn start(client: &mut Client, call: u32, command: Command<'_>) {
    client.start(CallId(call), command, Route::Background, client.now).unwrap();
}

/// Lets the server answer this many requests, and returns the calls that have ended.
fn run(client: &mut Client, steps: usize) -> Vec<(u32, Result<Outcome>)> {
    for _ in 0..steps {
        assert!(client.poll_protocol(client.now + STEP).is_none());
        client.handle_timeout(client.now);
    }
    let ended = std::iter::from_fn(|| client.poll_output()).filter_map(|output| match output {
        Output::Ended(call, outcome) => Some((call.0, outcome)),
        _ => None,
    });
    ended.collect()
}

fn is_whole((_, outcome): &(u32, Result<Outcome>)) -> bool {
    matches!(outcome, Ok(Outcome::Inspections(locks)) if locks.len() == LOCKS)
}

#[test]
fn listings_neither_time_out_nor_crowd_out_another_call() {
    let mut client = client_with_listings(10);
    assert!(run(&mut client, 100).is_empty());
    start(&mut client, 11, Command::Inspect("a"));
    assert!(matches!(run(&mut client, 70)[..], [(11, Ok(_))]));
    assert_eq!(run(&mut client, 10 * LOCKS).into_iter().filter(is_whole).count(), 10);
}

#[test]
fn a_listing_ends_although_other_calls_overload_the_server() {
    let mut client = client_with_listings(1);
    let mut ended = Vec::new();
    for round in 1..100 {
        (0..200).for_each(|call| start(&mut client, 200 * round + call, Command::Inspect("a")));
        ended.extend(run(&mut client, 100));
    }
    assert!(ended.iter().any(is_whole));
}

#[test]
fn a_cancelled_listing_asks_for_no_more() {
    let mut client = client_with_listings(1);
    run(&mut client, 10);
    client.cancel(CallId(1), Route::Background, client.now);
    assert!(run(&mut client, 70).is_empty());
    assert!(!client.has_requests());
}

#[test]
fn a_close_ends_a_listing() {
    let mut client = client_with_listings(1);
    run(&mut client, 10);
    start(&mut client, 2, Command::Close(Duration::ZERO));
    let (_, outcome) = run(&mut client, 70).into_iter().find(|(call, _)| *call == 1).unwrap();
    assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Closed);
}

/// Returns a client whose listing has just got this many long names, and one that matches. Also
/// returns the steps that their response took. The pattern is one of the slowest.
fn client_with_long_names(count: usize) -> (Client, usize) {
    let mut client = client_with_listings(0);
    let pattern = format!("*{}b*", "a?".repeat(50));
    start(&mut client, 1, Command::List(Selection::Pattern(pattern.into()), usize::MAX));
    let mut names: Vec<_> = (0..count).map(|number| format!("{number:a>200}")).collect();
    names.insert(count / 2, format!("{}b", "a".repeat(100)));
    let Some(Submission::Request(id, ..)) = client.requests.queue.pop_front() else {
        panic!("no request for the names")
    };
    let [steps, _] = cost_of(|| client.respond(id, Ok(Response::Names(names))));
    (client, steps)
}

#[test]
fn a_slice_of_matching_does_not_grow_with_the_number_of_names() {
    let [few, many] = [100, 800].map(|count| {
        let (mut client, mut longest) = client_with_long_names(count);
        while client.poll_timeout() <= client.now {
            let [steps, _] = cost_of(|| client.handle_timeout(client.now));
            longest = longest.max(steps);
        }
        let ended = run(&mut client, 2);
        assert!(matches!(&ended[..], [(1, Ok(Outcome::Inspections(locks)))] if locks.len() == 1));
        longest
    });
    assert!(many <= 2 * few, "the longest slice grows from {few} to {many} steps");
}

#[test]
fn a_close_or_a_cancel_ends_the_matching() {
    let (mut client, _) = client_with_long_names(800);
    start(&mut client, 2, Command::Close(Duration::ZERO));
    let (_, outcome) = run(&mut client, 0).into_iter().find(|(call, _)| *call == 1).unwrap();
    assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Closed);

    let (mut client, _) = client_with_long_names(800);
    client.cancel(CallId(1), Route::Background, client.now);
    assert!(run(&mut client, 2).is_empty());
    assert_eq!(client.poll_timeout(), Moment::NEVER);
}
