//! A backlog for a server that can't be reached, refuses, or is slow. These tests run a whole client.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::base::error::Error;
use crate::base::expiry::TokenAction;
use crate::base::options::ClientOptions;
use crate::base::test_cost::assert_linear;
use crate::base::token::Token;
use crate::client::flow::Sizes;
use crate::portable::{Client, Event, HostFunctions, Lock, LockSettings, Moment};
use crate::protocol::redis::resp::{Received, Reply, decode};

const START: Moment = Moment::from_nanos(1_000_000_000);

/// Returns a client in which this many calls wait for a lock each.
fn with_waiters(count: u32, timeout: Option<Duration>) -> Client {
    static TOKENS: AtomicU64 = AtomicU64::new(1);
    let random = || TOKENS.fetch_add(1, Ordering::Relaxed).into();
    let host = HostFunctions::for_redis(random, |_, _| Err(String::new()));
    let mut client = Client::new("redis://redis.test", ClientOptions::new(), host, START).unwrap();
    for call in 1..=count {
        client.acquire(call, &lock(&client, call), timeout, START);
    }
    client
}

fn lock(client: &Client, number: u32) -> Arc<Lock> {
    Arc::new(client.lock(&number.to_string(), &LockSettings::default()).unwrap())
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
            let mut client = with_waiters(count, Some(Duration::from_millis(200)));
            (1..=count).step_by(2).for_each(|call| client.give_up(call, START));
            last_failure(&mut client, count / 2, refuses);
        });
    }
}

#[test]
fn a_call_in_a_backlog_fails_at_its_timeout() {
    let timeout = Duration::from_millis(700);
    let mut client = with_waiters(200, Some(timeout));
    let (at, error) = last_failure(&mut client, 100, false);
    assert_eq!(at, timeout);
    assert!(error.is_retryable() && error.to_string().contains("backlog of"), "{error}");
}

#[test]
fn an_outage_ends_all_waits_in_a_backlog_after_the_usual_time() {
    for refuses in [false, true] {
        let mut client = with_waiters(300, None);
        let (first, _) = last_failure(&mut client, 1, refuses);
        let (last, error) = last_failure(&mut with_waiters(300, None), 300, refuses);
        assert!(
            first.as_secs() >= 30 && last.as_secs() < 43,
            "from {first:?} to {last:?}: {error}"
        );
    }
}

#[test]
fn a_cancelled_inspection_leaves_the_backlog() {
    let mut client = with_waiters(100, None);
    client.inspect(101, "a", START);
    client.give_up(101, START);
    let (at, error) = last_failure(&mut client, 1, false);
    assert_eq!((at, error.lock()), (Duration::ZERO, Some("a")));
}

/// Returns the replies to the client's requests, by connection. `answer` gives the reply to a call
/// from its owner token and all its words.
fn replies(
    client: &mut Client,
    mut answer: impl FnMut(&str, &[&str]) -> String,
) -> Vec<(u32, String)> {
    let mut replies = Vec::new();
    for (connection, bytes) in client.take_writes() {
        for received in decode(&bytes, bytes.len()) {
            let Ok(Received::Reply(Reply::List(parts))) = received else { panic!("{received:?}") };
            let words: Vec<_> = parts.iter().filter_map(Reply::text).collect();
            let reply = match (words[0], words.iter().find(|word| word.starts_with("fl1-"))) {
                (_, Some(token)) => answer(token, &words),
                ("SUBSCRIBE", _) => ">3\r\n+subscribe\r\n+c\r\n:1\r\n".to_owned(),
                _ => ":1\r\n".to_owned(),
            };
            replies.push((connection, reply));
        }
    }
    replies
}

fn serve(client: &mut Client, answer: impl Fn(&str) -> String, now: Moment) {
    for (connection, reply) in replies(client, |token, _| answer(token)) {
        client.received(connection, reply.as_bytes(), now);
    }
}

fn grant(token: &str) -> String {
    format!("${}\r\n7{token}\r\n", token.len() + 1)
}

fn try_acquire(client: &mut Client, call: u32, within: Option<Duration>, now: Moment) {
    client.try_acquire(call, &lock(client, call), within, now);
}

/// Makes this many single attempts at once, which the server refuses with this `error`. Returns the
/// client, the time of the last refusal, and the calls' errors.
fn refused_burst(count: u32, error: &str) -> (Client, Moment, Vec<String>) {
    let mut client = with_waiters(0, None);
    let mut now = START;
    let mut errors = Vec::new();
    (1..=count).for_each(|call| try_acquire(&mut client, call, None, now));
    loop {
        match client.next_event() {
            Some(Event::Failed { error, .. }) => errors.push(error.to_string()),
            Some(Event::Connect { connection, .. }) => client.connected(connection, now),
            Some(_) => {}
            None if client.to_write().next().is_some() => {
                now = now + Duration::from_millis(1);
                serve(&mut client, |_| format!("-{error} No.\r\n"), now);
            }
            None if errors.len() == count as usize => return (client, now, errors),
            None => {
                now = now.max(client.wake_at());
                client.wake(now);
            }
        }
    }
}

#[test]
fn a_call_in_a_backlog_reports_the_servers_refusal() {
    let (.., errors) = refused_burst(3000, "READONLY");
    assert!(errors.iter().any(|error| error.contains("backlog of")), "each call was sent");
    assert_eq!(errors.iter().find(|error| !error.contains("READONLY")), None);
}

#[test]
fn a_refusal_is_reported_until_the_server_serves_an_attempt() {
    for has_recovered in [false, true] {
        let (mut client, now, _) = refused_burst(100, "OOM");
        if has_recovered {
            try_acquire(&mut client, 101, None, now);
            serve(&mut client, grant, now);
            let mut events = std::iter::from_fn(|| client.next_event());
            assert!(events.any(|event| matches!(event, Event::Acquired { .. })));
        }
        let within = Some(Duration::from_millis(200));
        (102..3000).for_each(|call| try_acquire(&mut client, call, within, now));
        let mut errors = (102..3000).map(|_| last_failure(&mut client, 1, false).1.to_string());
        let error = errors.find(|error| error.contains("backlog of")).unwrap();
        assert_eq!(error.contains("OOM"), !has_recovered, "{error}");
    }
}

/// A server that sends one reply every 20 ms. Of a set, it grants only the first lock.
#[derive(Default)]
struct SlowServer {
    time: Duration,
    unsent: VecDeque<(u32, String)>,
    holders: BTreeSet<String>,
}

impl SlowServer {
    fn run_until(&mut self, client: &mut Client, is_last: impl Fn(&Event) -> bool) {
        loop {
            match client.next_event() {
                Some(event) if is_last(&event) => return,
                Some(Event::Connect { connection, .. }) => {
                    client.connected(connection, START + self.time);
                }
                Some(event @ (Event::Reset(_) | Event::Failed { .. })) => panic!("{event:?}"),
                Some(_) => {}
                None => self.step(client),
            }
        }
    }

    fn step(&mut self, client: &mut Client) {
        self.unsent.extend(replies(client, |token, words| {
            if words.iter().filter(|word| word.starts_with("fl1-")).count() > 1 {
                format!("*4\r\n+set\r\n$1\r\n7\r\n:10000\r\n${}\r\n{token}\r\n", token.len())
            } else if self.holders.remove(token) {
                format!("${}\r\n{token}\r\n", token.len())
            } else {
                self.holders.insert(token.to_owned());
                grant(token)
            }
        }));
        self.time += Duration::from_millis(20);
        assert!(self.time.as_secs() < 15, "the awaited event does not come");
        if let Some((connection, reply)) = self.unsent.pop_front() {
            client.received(connection, reply.as_bytes(), START + self.time);
        }
        client.wake(START + self.time);
    }
}

#[test]
fn a_set_that_holds_a_lock_passes_the_backlog() {
    let mut client = with_waiters(0, None);
    let second = lock(&client, 1001);
    let set = client.several(&lock(&client, 1000), vec![second]).unwrap();
    client.acquire(1000, &Arc::new(set), None, START);
    (1..1000).for_each(|call| client.acquire(call, &lock(&client, call), None, START));
    let mut server = SlowServer::default();
    server.run_until(&mut client, |event| matches!(event, Event::Acquired { call: 1000, .. }));
    let granted = server.holders.len() - server.unsent.len();
    // Only the calls in flight go first: a window, the uncounted calls, and the window's growth.
    assert!(granted < 2 * Sizes::default().initial, "{granted} calls went first");
}

/// Begins 1,000 extensions by token.
fn extend_by_token(client: &mut Client, now: Moment) {
    for call in 2000..3000 {
        let (name, token) = (call.to_string(), Token::from_bits(call.into()));
        let action = Ok(TokenAction::Replace(Duration::from_secs(3)));
        client.token_action(call, (&name, token.as_bytes()), action, None, now);
    }
}

/// Answers the extensions that the client has sent, and returns their number.
fn serve_extensions(client: &mut Client, now: Moment) -> usize {
    while client.next_event().is_some() {}
    let mut count = 0;
    let answer = |token: &str, words: &[&str]| {
        let is_extension = words.contains(&"replace") || words.contains(&"prolong");
        count += usize::from(is_extension);
        let id = words[words.len() - 1];
        if is_extension {
            format!("*2\r\n:3000\r\n${}\r\n{id}\r\n", id.len())
        } else {
            grant(token)
        }
    };
    for (connection, reply) in replies(client, answer) {
        client.received(connection, reply.as_bytes(), now);
    }
    count
}

#[test]
fn extensions_by_token_have_half_of_a_full_window() {
    let mut client = with_waiters(1000, None);
    SlowServer::default().run_until(&mut client, |event| matches!(event, Event::Acquired { .. }));
    let now = START + Duration::from_millis(200);
    extend_by_token(&mut client, now);
    assert_eq!(serve_extensions(&mut client, now), Sizes::default().initial / 2);
}

#[test]
fn extensions_by_token_have_a_fast_start_unless_a_short_lease_is_renewed() {
    for (ttl, renew, starts_fast) in [(9, true, false), (9, false, true), (10, true, true)] {
        let ttl = Some(Duration::from_secs(ttl));
        let mut client =
            holder(&LockSettings { ttl, renew: Some(renew), ..Default::default() }, true);
        extend_by_token(&mut client, START);
        let counts =
            [20, 40].map(|time| serve_extensions(&mut client, START + Duration::from_millis(time)));
        assert!(counts[1] > counts[0], "{counts:?}");
        assert_eq!(counts[1] > 2 * counts[0], starts_fast, "{counts:?}");
    }
}

#[test]
fn extensions_by_token_keep_the_window_that_they_have_grown() {
    let settings = LockSettings { ttl: Some(Duration::from_secs(9)), ..Default::default() };
    let mut client = holder(&settings, true);
    let at = |round: u64| START + Duration::from_millis(20 * round);
    extend_by_token(&mut client, START);
    assert_eq!((1..=6).map(|round| serve_extensions(&mut client, at(round))).sum::<usize>(), 1000);
    extend_by_token(&mut client, at(6));
    let count = serve_extensions(&mut client, at(7));
    assert!(count > 500, "{count} extensions");
}

#[test]
fn a_close_in_a_backlog_sends_all_releases_and_awaits_them() {
    let mut client = with_waiters(50, None);
    let mut server = SlowServer::default();
    server.run_until(&mut client, |event| matches!(event, Event::Acquired { call: 50, .. }));
    // The first window of these calls and their cancels take longer than a close waits for a reply.
    server.time += Duration::from_secs(1);
    let now = START + server.time;
    (51..1000).for_each(|call| client.acquire(call, &lock(&client, call), None, now));
    client.close(1000, Duration::ZERO, now);
    while client.next_event().is_some() {}
    server.step(&mut client);
    assert_eq!(server.holders.len(), 0, "releases wait in the backlog");
    server.run_until(&mut client, |event| matches!(event, Event::Close(_)));
    // The login of a spare connection may remain.
    server.unsent.retain(|(_, reply)| reply.contains("fl1-"));
    assert_eq!(server.unsent, [], "the close has ended before the last reply");
}

/// Makes 1,000 single attempts at one taken lock, which are retried as a drop-in's are. Returns how
/// many replies that takes of a server that sends one every 10 ms after a `stall`. Each call takes
/// the host the time `per_call`, and it writes only after the last one.
fn replies_to_flood(per_call: Duration, stall: Duration) -> u32 {
    let mut client = with_waiters(0, None);
    let settings = LockSettings { outage: Some(Duration::from_secs(60)), ..Default::default() };
    let lock = Arc::new(client.lock("taken", &settings).unwrap());
    // The first call opens the connection.
    client.try_acquire(1, &lock, None, START);
    let (mut now, mut resumes_at, mut ended, mut served) = (START, START, 0, 0);
    let (mut unsent, mut attempts) = (VecDeque::new(), BTreeSet::new());
    while ended < 1000 {
        match client.next_event() {
            Some(Event::Busy { call: 1, .. }) => {
                for call in 2..=1001 {
                    now = now + per_call;
                    client.try_acquire(call, &lock, None, now);
                }
                (resumes_at, served) = (now + stall, 0);
            }
            Some(Event::Busy { .. }) => ended += 1,
            Some(Event::Connect { connection, .. }) => client.connected(connection, now),
            Some(event @ Event::Failed { .. }) => panic!("{event:?}"),
            Some(_) => {}
            None => {
                unsent.extend(replies(&mut client, |token, _| {
                    let is_attempt = attempts.insert(token.to_owned());
                    let start = if is_attempt { "*2\r\n+busy\r\n" } else { "" };
                    format!("{start}${}\r\n{token}\r\n", token.len())
                }));
                now = now + Duration::from_millis(10);
                if now >= resumes_at
                    && let Some((connection, reply)) = unsent.pop_front()
                {
                    served += 1;
                    client.received(connection, reply.as_bytes(), now);
                }
                client.wake(now);
            }
        }
    }
    served
}

#[test]
fn a_cancel_that_was_confirmed_during_the_backlog_costs_no_second_attempt() {
    // The stall counts as the round trip, so a window of attempts times out in flight, and is
    // cancelled and retried. The other attempts must not need a second request.
    for stall in [800, 1600].map(Duration::from_millis) {
        let replies = replies_to_flood(Duration::ZERO, stall);
        assert!((1100..1600).contains(&replies), "{replies} replies after a stall of {stall:?}");
    }
}

#[test]
fn the_time_before_a_write_does_not_count_as_the_round_trip() {
    let replies = replies_to_flood(Duration::from_millis(2), Duration::ZERO);
    assert!(replies < 1020, "{replies} replies");
}

/// Returns a client that holds a lock with these settings.
fn holder(settings: &LockSettings, allows_spare: bool) -> Client {
    let mut client = with_waiters(0, None);
    client.acquire(1, &client.lock("held", settings).unwrap().into(), None, START);
    // A further connection can't recognize a server that counts no subscribers.
    let count = if allows_spare { ":1" } else { ":0" };
    loop {
        match client.next_event() {
            Some(Event::Connect { connection, .. }) => client.connected(connection, START),
            Some(Event::Acquired { .. }) => return client,
            Some(_) => {}
            None => {
                for (connection, reply) in replies(&mut client, |token, _| grant(token)) {
                    client.received(connection, reply.replace(":1", count).as_bytes(), START);
                }
            }
        }
    }
}

#[test]
fn a_burst_has_a_fast_start_for_a_distant_server_unless_that_endangers_a_short_lease() {
    // The round trip in ms, a lease's TTL in seconds, whether a spare is allowed, and whether a fast start follows.
    let cases =
        [(20, 9, true, true), (2, 9, true, false), (20, 9, false, false), (20, 10, false, true)];
    for (round_trip_ms, ttl, allows_spare, starts_fast) in cases {
        let settings = LockSettings { ttl: Some(Duration::from_secs(ttl)), ..Default::default() };
        let mut client = holder(&settings, allows_spare);
        (2..1002).for_each(|call| try_acquire(&mut client, call, None, START));
        while client.next_event().is_some() {}
        serve(&mut client, grant, START + Duration::from_millis(round_trip_ms));
        while client.next_event().is_some() {}
        let count = replies(&mut client, |token, _| grant(token)).len();
        assert_eq!(count > 150, starts_fast, "{count} calls after {round_trip_ms} ms");
        assert!(count >= Sizes::default().initial, "{count} calls");
    }
}
