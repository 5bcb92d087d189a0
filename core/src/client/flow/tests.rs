//! Flow control alone, without a client. `send/tests.rs` and the simulator test it within one.

use std::sync::Arc;
use std::time::Duration;

use super::{Credit, Description, Destination, Event, Flow, Next, ServerIndex, Sizes, Times};
use crate::base::clock::Moment;
use crate::base::error::Error;
use crate::base::ids::ServerId;
use crate::base::token::Token;
use crate::decisions::priority::Priority;
use crate::protocol::{Claim, Request, RequestId, Response};

const START: Moment = Moment::from_nanos(1_000_000_000);
const TIMEOUT: Duration = Duration::from_millis(500);
/// The first destination of a [`flow`].
pub(in crate::client) const SERVER: ServerIndex = ServerIndex(0);

/// The moment this many ms after the start.
pub(in crate::client) fn at(ms: u64) -> Moment {
    START + Duration::from_millis(ms)
}

/// Returns flow control for one server, whose window always has this size.
pub(in crate::client) fn flow(size: usize) -> Flow {
    with_sizes(Sizes { uncounted: 0, min: size, initial: size, max: size })
}

fn with_sizes(sizes: Sizes) -> Flow {
    let mut flow = Flow { sizes, ..Flow::default() };
    assert_eq!(flow.server_index(Destination { server: ServerId::ONLY, replicas: 0 }), SERVER);
    flow
}

pub(in crate::client) fn claim(lock: &str) -> Arc<Claim> {
    Arc::new(Claim::new(lock.into(), Token::from_bits(1), 10_000, "".into()))
}

fn description(priority: Priority) -> Description {
    Description { server: SERVER, priority, cost: 1 }
}

/// The times of a request that is made at `now`, and whose caller waits for only its timeout.
fn times(priority: Priority, now: Moment) -> Times {
    let deadline = now + TIMEOUT;
    let called_at = (priority == Priority::Attempt).then_some(now);
    Times { deadline, send_by: deadline, called_at, expiry: Moment::NEVER }
}

/// Queues a request that is made at `now`.
pub(in crate::client) fn enqueue(
    flow: &mut Flow,
    id: RequestId,
    request: Request,
    priority: Priority,
    now: Moment,
) {
    flow.enqueue(id, request, description(priority), times(priority, now), None, now);
}

/// Queues a request at the start. Flow control goes by its description, so any request will do.
fn enqueue_with(flow: &mut Flow, id: RequestId, priority: Priority, times: Times) {
    let request = Request::Inspect { name: id.to_string().into() };
    flow.enqueue(id, request, description(priority), times, None, START);
}

fn enqueue_any(flow: &mut Flow, id: RequestId, priority: Priority) {
    enqueue_with(flow, id, priority, times(priority, START));
}

fn enqueue_renewal(flow: &mut Flow, id: RequestId, half_over: Moment, expiry: Moment) {
    let times = Times { deadline: half_over, send_by: Moment::NEVER, called_at: None, expiry };
    enqueue_with(flow, id, Priority::Renewal, times);
}

/// Admits requests until one has no room.
fn fill(flow: &mut Flow, priority: Priority, now: Moment) -> Vec<Credit> {
    std::iter::from_fn(|| flow.admit(description(priority), now)).collect()
}

/// Takes requests from the backlog until none has room, and returns them in that order.
fn drain(flow: &mut Flow, now: Moment) -> Vec<RequestId> {
    let mut sent = Vec::new();
    while let Some(Next::First(id) | Next::Newest(id)) = flow.next(SERVER, RequestId::MAX, now) {
        let queued = flow.remove(id).unwrap();
        flow.take_credit(queued.description, queued.times.called_at, now);
        sent.push(id);
    }
    sent
}

fn answer(flow: &mut Flow, credit: Credit, now: Moment) {
    flow.return_credit(credit, &Ok(Response::Done), false, now);
}

/// The events that are due, in short.
fn events(flow: &mut Flow, now: Moment) -> Vec<String> {
    let describe = |event| match event {
        Event::Expired(id, _, error) => format!("{id}: {error}"),
        other => format!("{other:?}"),
    };
    std::iter::from_fn(|| flow.poll_event(now)).map(describe).collect()
}

#[test]
fn each_priority_has_a_reserve_in_a_full_window() {
    let mut flow = flow(16);
    assert_eq!(fill(&mut flow, Priority::Attempt, START).len(), 16);
    let reserves = Priority::ALL.map(|priority| fill(&mut flow, priority, START).len());
    assert_eq!(reserves, [16, 8, 2, 2, 2, 0]);
}

#[test]
fn each_destination_has_its_own_window() {
    let mut flow = flow(16);
    fill(&mut flow, Priority::Attempt, START);
    let server = flow.server_index(Destination { server: ServerId::ONLY, replicas: 1 });
    assert!(flow.admit(Description { server, ..description(Priority::Attempt) }, START).is_some());
}

#[test]
fn a_response_makes_room_for_the_backlog_and_not_for_a_new_request() {
    let mut flow = flow(16);
    let credits = fill(&mut flow, Priority::Attempt, START);
    (1..=3).for_each(|id| enqueue_any(&mut flow, id, Priority::Attempt));
    assert!(drain(&mut flow, START).is_empty());
    answer(&mut flow, credits[0], at(1));
    assert!(flow.admit(description(Priority::Attempt), at(1)).is_none());
    assert_eq!(drain(&mut flow, at(1)), [1]);
}

#[test]
fn requests_leave_by_priority_and_renewals_by_expiry() {
    let mut flow = flow(16);
    enqueue_any(&mut flow, 1, Priority::Attempt);
    enqueue_any(&mut flow, 2, Priority::Cancel);
    enqueue_any(&mut flow, 3, Priority::Release);
    enqueue_any(&mut flow, 4, Priority::Holding);
    enqueue_renewal(&mut flow, 5, at(100), at(900));
    enqueue_renewal(&mut flow, 6, at(100), at(800));
    assert_eq!(drain(&mut flow, START), [6, 5, 4, 3, 2, 1]);
}

#[test]
fn only_holders_are_served_while_a_renewal_is_late() {
    for (now, expected) in [(at(99), vec![2, 1]), (at(101), vec![2])] {
        let mut flow = flow(16);
        fill(&mut flow, Priority::Renewal, START);
        enqueue_any(&mut flow, 1, Priority::Attempt);
        enqueue_any(&mut flow, 2, Priority::Release);
        enqueue_renewal(&mut flow, 3, at(100), at(200));
        assert_eq!(drain(&mut flow, now), expected);
    }
}

#[test]
fn the_newest_attempt_goes_first_while_callers_give_up() {
    let mut flow = flow(16);
    (1..=4).for_each(|id| enqueue_any(&mut flow, id, Priority::Attempt));
    assert_eq!(flow.next(SERVER, RequestId::MAX, at(100)), Some(Next::First(1)));
    flow.give_up(1, at(100)).unwrap();
    assert_eq!(flow.next(SERVER, RequestId::MAX, at(100)), Some(Next::Newest(4)));
    assert_eq!(flow.next(SERVER, 4, at(100)), Some(Next::Newest(3)));
    assert_eq!(flow.next(SERVER, 2, at(100)), None);
    // The oldest caller has now waited far longer than the one that gave up.
    assert_eq!(flow.next(SERVER, RequestId::MAX, at(150)), Some(Next::First(2)));
}

#[test]
fn a_request_expires_when_its_caller_stops_waiting() {
    let mut flow = flow(16);
    let credits = fill(&mut flow, Priority::Attempt, START);
    enqueue_any(&mut flow, 1, Priority::Attempt);
    let patient = Times { send_by: at(1200), ..times(Priority::Attempt, START) };
    enqueue_with(&mut flow, 2, Priority::Attempt, patient);
    answer(&mut flow, credits[0], at(400));
    assert_eq!(flow.next_deadline(), at(500));
    let overloaded = "Overloaded(2)".to_owned();
    assert_eq!(events(&mut flow, at(500)), [overloaded, format!("1: {}", Error::backlog(2))]);
    assert_eq!(flow.next_deadline(), at(1200));
    assert_eq!(events(&mut flow, at(1200)), [format!("2: {}", Error::backlog(1))]);
    assert_eq!(flow.next_deadline(), at(2200));
    assert_eq!(events(&mut flow, at(2200)), ["CaughtUp"]);
    assert_eq!(flow.next_deadline(), Moment::NEVER);
}

#[test]
fn a_request_expires_with_its_servers_failure_and_logs_no_overload() {
    let mut flow = flow(16);
    let credits = fill(&mut flow, Priority::Attempt, START);
    enqueue_any(&mut flow, 1, Priority::Attempt);
    let failure = Error::unavailable("the connection was refused");
    flow.return_credit(credits[0], &Err(failure.clone()), false, at(1));
    assert_eq!(events(&mut flow, at(500)), [format!("1: {}", failure.behind_backlog(1))]);
}

#[test]
fn a_request_is_too_late_with_less_than_a_round_trip_left() {
    let mut flow = flow(16);
    let credits = fill(&mut flow, Priority::Attempt, START);
    enqueue_any(&mut flow, 1, Priority::Attempt);
    answer(&mut flow, credits[0], at(80));
    let is_too_late = |now| flow.is_too_late(flow.queued(1), now);
    assert_eq!([at(420), at(440)].map(is_too_late), [false, true]);
}

#[test]
fn a_fast_start_needs_permission_and_a_distant_server() {
    let sent_after_one_round_trip = |allows_fast_start, round_trip_ms| {
        let mut flow = with_sizes(Sizes::default());
        let credits = fill(&mut flow, Priority::Attempt, START);
        (1..=1000).for_each(|id| enqueue_any(&mut flow, id, Priority::Attempt));
        for credit in credits {
            flow.return_credit(credit, &Ok(Response::Done), allows_fast_start, at(round_trip_ms));
        }
        drain(&mut flow, at(round_trip_ms)).len()
    };
    let doubled = 2 * Sizes::default().initial;
    assert_eq!(sent_after_one_round_trip(false, 20), doubled);
    assert_eq!(sent_after_one_round_trip(true, 2), doubled);
    assert_eq!(sent_after_one_round_trip(true, 20), 1000);
}
