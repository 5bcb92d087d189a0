//! A backlog for a server that can't be reached, or refuses. The simulator has the slow servers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::base::error::Error;
use crate::base::options::ClientOptions;
use crate::base::test_cost::assert_linear;
use crate::portable::{Client, Event, HostFunctions, LockSettings, Moment};
use crate::protocol::redis::resp::{Received, Reply, decode};

const START: Moment = Moment::from_nanos(1_000_000_000);

/// Returns a client in which this many calls wait for a lock each.
fn crowd(count: u32, timeout: Option<Duration>) -> Client {
    static TOKENS: AtomicU64 = AtomicU64::new(1);
    let random = || TOKENS.fetch_add(1, Ordering::Relaxed).into();
    let host = HostFunctions::for_redis(random, |_, _| Err(String::new()));
    let mut client = Client::new("redis://redis.test", ClientOptions::new(), host, START).unwrap();
    for call in 1..=count {
        let lock = client.lock(&call.to_string(), &LockSettings::default()).unwrap();
        client.acquire(call, &Arc::new(lock), timeout, START);
    }
    client
}

/// Runs a client until this many calls have failed, and returns when and how the last one did. Its
/// connections are refused, or never open.
fn last_failure(client: &mut Client, mut count: u32, refuses: bool) -> (Duration, Error) {
    let mut now = START;
    loop {
        match client.next_event() {
            Some(Event::Failed { error, .. }) if count == 1 => return (now.since(START), error),
            Some(Event::Failed { .. }) => count -= 1,
            Some(Event::Connect { connection, .. }) if refuses => {
                client.broken(connection, 0, "refused", now);
            }
            Some(_) => {}
            None => {
                now = now.max(client.wake_at());
                assert!(now.since(START).as_secs() < 100, "{count} calls never end");
                client.wake(now);
            }
        }
    }
}

#[test]
fn a_call_costs_the_same_in_a_long_backlog() {
    for refuses in [false, true] {
        assert_linear(|count| {
            let mut client = crowd(count, Some(Duration::from_millis(200)));
            (1..=count).step_by(2).for_each(|call| client.give_up(call, START));
            last_failure(&mut client, count / 2, refuses);
        });
    }
}

#[test]
fn a_call_in_a_backlog_fails_at_its_timeout() {
    let timeout = Duration::from_millis(700);
    let mut client = crowd(200, Some(timeout));
    let (at, error) = last_failure(&mut client, 100, false);
    assert_eq!(at, timeout);
    assert!(error.is_retryable() && error.to_string().contains("backlog of"), "{error}");
}

#[test]
fn an_outage_ends_all_waits_of_a_crowd_after_the_usual_time() {
    for refuses in [false, true] {
        let mut client = crowd(300, None);
        let (first, _) = last_failure(&mut client, 1, refuses);
        let (last, error) = last_failure(&mut crowd(300, None), 300, refuses);
        assert!(
            first.as_secs() >= 30 && last.as_secs() < 43,
            "from {first:?} to {last:?}: {error}"
        );
    }
}

#[test]
fn a_cancelled_inspection_leaves_the_backlog() {
    let mut client = crowd(100, None);
    client.inspect(101, "a", START);
    client.give_up(101, START);
    let (at, error) = last_failure(&mut client, 1, false);
    assert_eq!((at, error.lock()), (Duration::ZERO, Some("a")));
}

/// Answers the client's requests as a replica does: it refuses each call with an owner token.
fn answer_as_replica(client: &mut Client, now: Moment) {
    for (connection, bytes) in client.take_writes().collect::<Vec<_>>() {
        for received in decode(&bytes, bytes.len()) {
            let Ok(Received::Reply(Reply::List(parts))) = received else { panic!("{received:?}") };
            let words: Vec<_> = parts.iter().filter_map(Reply::text).collect();
            let reply = match words[0] {
                _ if words.iter().any(|word| word.starts_with("fl1-")) => "-READONLY No.\r\n",
                "SUBSCRIBE" => ">3\r\n+subscribe\r\n+c\r\n:1\r\n",
                _ => ":1\r\n",
            };
            client.received(connection, reply.as_bytes(), now);
        }
    }
}

#[test]
fn a_call_in_a_backlog_reports_the_servers_refusal() {
    let (mut client, mut now, mut errors) = (crowd(0, None), START, Vec::new());
    for call in 1..=3000 {
        let lock = client.lock(&call.to_string(), &LockSettings::default()).unwrap();
        client.try_acquire(call, &Arc::new(lock), None, START);
    }
    while errors.len() < 3000 {
        match client.next_event() {
            Some(Event::Failed { error, .. }) => errors.push(error.to_string()),
            Some(Event::Connect { connection, .. }) => client.connected(connection, now),
            Some(_) => {}
            None if client.to_write().next().is_some() => {
                now = now + Duration::from_millis(1);
                answer_as_replica(&mut client, now);
            }
            None => {
                now = now.max(client.wake_at());
                client.wake(now);
            }
        }
    }
    assert!(errors.iter().any(|error| error.contains("backlog of")), "each call was sent");
    assert_eq!(errors.iter().find(|error| !error.contains("READONLY")), None);
}
