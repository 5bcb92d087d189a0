use super::*;
use crate::base::error::Result;
use crate::base::token::Token;
use crate::protocol::Claim;
use crate::protocol::redis::connection::{Event, Times, Undo};
use crate::protocol::redis::protocol::{CommandBuilder, PushMode};

const START: Moment = Moment::from_nanos(1_000_000_000);
const OWNER: &str = "fl1-AAAAAAAAAAAAAAAAAAAAAA";

fn times() -> Times {
    Times { sent: START, deadline: START + Duration::from_secs(5) }
}

fn claim(lock: usize, ttl_ms: u64) -> Claim {
    let token = Token::parse(OWNER.as_bytes()).unwrap();
    Claim::new(format!("x{lock}").into(), token, ttl_ms, "".into())
}

fn acquire(lock: usize, ttl_ms: u64) -> Call {
    CommandBuilder::new("c", "").acquire(&claim(lock, ttl_ms), false, PushMode::Channel)
}

fn release(lock: usize) -> Call {
    CommandBuilder::new("c", "").release(&claim(lock, 1000))
}

fn endpoints(local: &str, remote: &str) -> Endpoints {
    Endpoints { local: local.parse().unwrap(), remote: remote.parse().unwrap() }
}

/// Returns a connection that may bundle everything. One request is outstanding, so the next ones
/// gather.
fn busy_connection() -> ConnectionState<usize> {
    let mut state = ConnectionState::new(&[], Duration::from_millis(1), times());
    state.begin_bundling(endpoints("127.0.0.1:40000", "127.0.0.1:6379"));
    let bundles = state.bundles().unwrap();
    (bundles.allowed, bundles.has_source) = (Allowed::All, [true; 2]);
    state.call(release(999), times(), 999);
    written(&mut state);
    state
}

/// Drains the unsent bytes, and returns the lock names of each call in them.
fn written(state: &mut ConnectionState<usize>) -> Vec<String> {
    state.bundle();
    let text = String::from_utf8_lossy(state.to_write()).into_owned();
    state.written(text.len());
    let locks = |call: &str| call.lines().filter(|word| word.starts_with('x')).collect::<String>();
    text.split("\r\nEVALSHA\r\n").skip(1).map(locks).collect()
}

fn feed(state: &mut ConnectionState<usize>, text: &str) -> Vec<(usize, Result<Reply>)> {
    state.receive(&mut text.as_bytes()).unwrap();
    let reply = |event| match event {
        Event::Answer(reply_receiver, reply) => (reply_receiver, reply),
        other => panic!("no answer: {other:?}"),
    };
    std::iter::from_fn(|| state.next_event()).map(reply).collect()
}

/// Returns a connection whose oldest request is a bundle of four releases, and the bundle's id.
fn with_a_bundle() -> (ConnectionState<usize>, u64) {
    let mut state = busy_connection();
    let ids: Vec<_> = (0..4).map(|lock| state.call(release(lock), times(), lock)).collect();
    assert_eq!(written(&mut state), ["x0x1x2x3"]);
    feed(&mut state, &format!("${}\r\n{OWNER}\r\n", OWNER.len()));
    (state, CorrelationId::number(ids[0].0, START))
}

#[test]
fn on_this_host_the_server_has_to_show_both_ends_of_the_socket() {
    for (local, remote, behind_proxy) in [
        ("127.0.0.1:40000", "127.0.0.1:6379", "127.0.0.1:7001"),
        ("127.0.0.1:40000", "127.0.0.2:6379", "127.0.0.1:6379"),
        ("[::1]:40000", "[::1]:6379", "[::1]:7001"),
        ("10.0.0.5:40000", "10.0.0.5:6379", "10.0.0.6:6379"),
    ] {
        let describes = |info: String| describes_socket(&info, endpoints(local, remote));
        assert!(describes(format!("id=1 addr={local} laddr={remote} db=0")), "{remote}");
        assert!(!describes(format!("id=1 addr={local} laddr={behind_proxy} db=0")), "{remote}");
        assert!(!describes(format!("id=1 addr={local} db=0")), "{remote}");
    }
}

#[test]
fn on_another_host_the_server_has_to_show_only_the_clients_end() {
    let to_service = endpoints("10.0.0.5:40000", "10.96.0.9:6379");
    assert!(describes_socket("id=1 addr=10.0.0.5:40000 laddr=10.0.0.6:6379 db=0", to_service));
    assert!(!describes_socket("id=1 addr=10.0.0.7:40000 laddr=10.96.0.9:6379 db=0", to_service));
}

#[test]
fn requests_with_the_same_parameters_are_bundled() {
    let mut state = busy_connection();
    for lock in 0..4 {
        state.call(acquire(lock, 1000), times(), lock);
        state.call(release(lock + 4), times(), lock + 4);
    }
    state.call(acquire(8, 2000), times(), 8);
    assert_eq!(written(&mut state), ["x0x1x2x3", "x4x5x6x7", "x8"]);
}

#[test]
fn requests_about_one_lock_keep_their_order() {
    let mut state = busy_connection();
    state.call(acquire(0, 1000), times(), 0);
    state.call(release(1), times(), 1);
    for lock in 1..5 {
        state.call(acquire(lock, 1000), times(), lock);
    }
    assert_eq!(written(&mut state), ["x0", "x1", "x1x2x3x4"]);
}

#[test]
fn a_bundle_has_a_limit() {
    let mut state = busy_connection();
    for lock in 0..2 * MAX_SIZE + 5 {
        state.call(release(lock), times(), lock);
    }
    let sizes =
        written(&mut state).iter().map(|call| call.matches('x').count()).collect::<Vec<_>>();
    assert_eq!(sizes, [MAX_SIZE, MAX_SIZE, 5]);
}

#[test]
fn a_withdrawal_goes_behind_the_bundle_of_its_attempt() {
    let mut state = busy_connection();
    let ids: Vec<_> = (0..4).map(|lock| state.call(acquire(lock, 1000), times(), lock)).collect();
    let call = CommandBuilder::new("c", "").cancel(&claim(2, 1000));
    let mut undo = Some(Undo { call, deadline: times().deadline, reply_receiver: 7 });
    assert!(state.abandon(Some(ids[2]), START, |_| undo.take()));
    assert_eq!(written(&mut state), ["x0x1x2x3", "x2"]);
}

#[test]
fn each_member_gets_its_own_reply_or_is_sent_alone() {
    let (mut state, correlation_id) = with_a_bundle();
    let replies =
        feed(&mut state, &format!("*5\r\n:1\r\n$-1\r\n:2\r\n:1\r\n$19\r\n{correlation_id}\r\n"));
    assert_eq!(replies, [(0, Ok(Reply::Int(1))), (2, Ok(Reply::Int(2))), (3, Ok(Reply::Int(1)))]);
    assert_eq!(written(&mut state), ["x1"]);
}

#[test]
fn after_a_release_has_missed_its_lock_acquires_go_alone() {
    let (mut state, correlation_id) = with_a_bundle();
    feed(&mut state, &format!("*5\r\n:1\r\n$-1\r\n:1\r\n:1\r\n$19\r\n{correlation_id}\r\n"));
    written(&mut state);
    for lock in 4..8 {
        state.call(acquire(lock, 1000), times(), lock);
    }
    assert_eq!(written(&mut state), ["x4", "x5", "x6", "x7"]);
}

#[test]
fn after_a_bundle_has_failed_requests_go_alone_for_a_while() {
    let (mut state, _) = with_a_bundle();
    assert!(feed(&mut state, "-NOPERM no permissions\r\n").is_empty());
    assert_eq!(written(&mut state), ["x0", "x1", "x2", "x3"]);
    for (sent, calls) in [(START + PAUSE / 2, 4), (START + PAUSE, 1)] {
        for lock in 4..8 {
            state.call(release(lock), Times { sent, deadline: Moment::NEVER }, lock);
        }
        assert_eq!(written(&mut state).len(), calls);
    }
}

#[test]
fn a_reply_with_a_wrong_id_or_size_ends_the_connection() {
    for (parts, off) in [(4, 1), (3, 0)] {
        let (mut state, correlation_id) = with_a_bundle();
        let reply = format!(
            "*{}\r\n{}$19\r\n{}\r\n",
            parts + 1,
            ":1\r\n".repeat(parts),
            correlation_id + off
        );
        let replies = feed(&mut state, &reply);
        assert_eq!(replies.len(), 4);
        assert!(replies.iter().all(|(_, reply)| reply.as_ref().unwrap_err().is_ambiguous()));
    }
}

#[test]
fn a_server_that_is_silent_after_a_bundle_counts_as_dead() {
    let (mut state, _) = with_a_bundle();
    state.expire(START);
    assert!(state.expire(state.next_deadline()).is_empty(), "the first check only suspects");
    let dead_at = state.next_deadline();
    assert!(dead_at < times().deadline);
    assert_eq!(state.expire(dead_at), [0, 1, 2, 3]);
    assert_eq!(state.next_deadline(), Moment::NEVER);
    assert!(!state.is_awaited());
}
