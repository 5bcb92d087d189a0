use std::sync::Arc;

use super::*;
use crate::base::clock::Moment;
use crate::base::error::ErrorKind;
use crate::protocol::Answer;
use crate::protocol::poll_times::PollPace;
use crate::protocol::redis::replies::*;
use crate::protocol::redis::resp::Reply;
use crate::protocol::redis::slots::slot_of;

fn claim(name: &str) -> Claim {
    Claim { ticket: 7, ..Claim::new(name.into(), Token::generate().unwrap(), 10_000, "".into()) }
}

fn commands(prefix: &str) -> CommandBuilder {
    CommandBuilder::new("c", prefix)
}

fn exchange() -> Exchange {
    let sent = Moment::from_nanos(1_000_000_000);
    Exchange {
        sent,
        now: sent + Duration::from_millis(1),
        mode: PushMode::Channel,
        jitter: 0.0,
        connection: 0,
    }
}

fn text(text: &str) -> Reply {
    Reply::Text(text.as_bytes().to_vec())
}

fn keys(lock: &str, letters: &str) -> Vec<String> {
    let mut command = Command::new("");
    add_keys(&mut command, lock, letters);
    command.args().skip(1).map(|arg| String::from_utf8(arg.to_vec()).unwrap()).collect()
}

#[test]
fn a_name_and_its_hash_tag_have_different_side_keys() {
    assert_eq!(keys("x", "fq"), ["x", "{x}:fl:f", "{x}:fl:q"]);
    assert_eq!(keys("{x}", "q"), ["{x}", "{x}:flt:q"]);
    assert_eq!(keys("a{x}b", "f"), ["a{x}b", "a{x}b:flt:f"]);
    assert_eq!(keys("a{b", "f"), ["a{b", "{a{b}:fl:f"]);
    let beside = keys("job:{}", "f");
    assert!(beside[1].ends_with("}job:{}:fl:f") && slot_of(&beside[1]) == slot_of("job:{}"));
}

#[test]
fn the_prefix_is_part_of_every_key() {
    let call = commands("p:").release(&claim("x"));
    let keys: Vec<_> = call.command.args().skip(3).take(4).collect();
    assert_eq!(keys, [&b"p:x"[..], b"{p:x}:fl:f", b"{p:x}:fl:q", b"{p:x}:fl:w"]);
}

#[test]
fn a_retried_addition_is_the_same_request_after_the_channel_has_moved() {
    let request = Arc::new(ExpiryRequest {
        name: "x".into(),
        value: b"value"[..].into(),
        change: Change::Add { ms: 500, number: 1 },
        limit: Limit::None,
    });
    let requests = |client: &str| {
        let commands = CommandBuilder::new(client, "");
        let set = commands.expire_set(std::slice::from_ref(&request), false).unwrap();
        [commands.expire(&request, false), set]
            .map(|call| call.command.args().map(<[u8]>::to_vec).collect::<Vec<_>>())
    };
    assert_eq!(requests("c{3}"), requests("c{7}"));
    assert_ne!(requests("c{3}"), requests("d{3}"));
}

#[test]
fn a_message_counts_only_when_it_is_whole_and_ours() {
    let token = Token::generate().unwrap();
    let token_text = String::from_utf8(token.as_bytes().to_vec()).unwrap();
    let message = format!("G {token_text} 42 1000 p:a name with spaces");
    let granted =
        Signal::Granted { name: "a name with spaces".to_owned(), token, grant: Granted::alone(42) };
    let granted = Message { signal: granted, others_may_enter: false };
    assert_eq!(commands("p:").read_message(message.as_bytes()), Some(granted));
    assert_eq!(commands("q:").read_message(message.as_bytes()), None);
    for cut in 0..message.find("p:").unwrap() {
        assert_eq!(commands("p:").read_message(&message.as_bytes()[..cut]), None);
    }
    assert_eq!(commands("").read_message(b"G foreign 1 2 x"), None);
}

#[test]
fn a_shared_grant_says_whether_more_waiters_may_enter() {
    let token = Token::generate().unwrap().wanting(Mode::Slots(4));
    let text = String::from_utf8(token.as_bytes().to_vec()).unwrap();
    for (message, slot, others_may_enter) in [
        (format!("S {text} 42 1000 3 0 a b"), 3, false),
        (format!("S {text} 42 1000 3 1 a b"), 3, true),
        // This message comes from a release script that does not handle sharing.
        (format!("G {text} 42 1000 a b"), 0, true),
    ] {
        let grant = Granted::new(42, slot);
        let signal = Signal::Granted { name: "a b".to_owned(), token, grant };
        let heard = commands("").read_message(message.as_bytes());
        assert_eq!(heard, Some(Message { signal, others_may_enter }));
    }
}

#[test]
fn a_lease_counts_from_the_moment_of_sending() {
    let (claim, exchange) = (claim("x"), exchange());
    let value = text("9007199254740991");
    let answer = read_acquire(&claim, exchange, &value).unwrap();
    let valid_until = exchange.sent + Duration::from_millis(10_000 - 100 - 2);
    assert_eq!(
        answer,
        Answer::Granted { grant: Granted::alone(9_007_199_254_740_991), valid_until }
    );
}

#[test]
fn garbage_never_means_granted() {
    let claim = claim("x");
    let garbage = [
        Reply::Nil,
        text("OK"),
        Reply::Int(1),
        Reply::List(vec![]),
        Reply::List(vec![text("held")]),
        text("-1"),
        text(""),
        text("OK"),
        Reply::List(vec![text("queued"), Reply::Int(0)]),
        Reply::List(vec![text("else")]),
    ];
    for value in garbage {
        assert!(read_acquire(&claim, exchange(), &value).is_err(), "{value:?}");
        let claims = [Arc::new(claim.clone())];
        assert!(read_poll(&claims, exchange(), &value).is_err(), "{value:?}");
    }
}

#[test]
fn a_full_queue_is_an_error_of_its_own() {
    let full = Reply::List(vec![text("full")]);
    let error = read_acquire(&claim("x"), exchange(), &full).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Backend);
    assert!(error.to_string().contains("10,000 waiters"));
}

fn poll_delay_ms(rank: u64, remaining: i64, foreign: bool) -> u128 {
    let timing = PollTiming { rank, remaining, foreign, mode: PushMode::Channel, jitter: 0.0 };
    timing.after(Duration::from_secs(9), Duration::ZERO).as_millis()
}

#[test]
fn the_first_four_waiters_poll_when_the_lease_expires() {
    assert_eq!(poll_delay_ms(0, 500, false), 502);
    assert_eq!(poll_delay_ms(3, 500, false), 652);
    assert_eq!(poll_delay_ms(4, 500, false), 3000, "the rest at the heartbeat");
    assert_eq!(poll_delay_ms(0, 9000, false), 3000);
}

#[test]
fn waiters_poll_a_free_lock_in_queue_order() {
    assert_eq!(poll_delay_ms(0, -2, false), 50);
    assert_eq!(poll_delay_ms(9, -2, false), 500);
}

#[test]
fn only_the_head_polls_for_a_foreign_holder() {
    assert_eq!(poll_delay_ms(0, 8000, true), 100);
    assert_eq!(poll_delay_ms(1, 8000, true), 3000);
    assert_eq!(poll_delay_ms(0, -1, true), 100);
    assert_eq!(poll_delay_ms(1, -1, true), 3000, "no expiry sets no timer");
}

#[test]
fn a_pace_slows_only_the_polls_that_stand_in_for_messages() {
    let ms = Duration::from_millis;
    let after = |mode, remaining, interval, time_left| {
        let now = Moment::from_nanos(1);
        let pace = PollPace { interval: ms(interval), until: now + ms(time_left) };
        let timing = PollTiming { rank: 0, remaining, foreign: true, mode, jitter: 0.0 };
        timing.after(ms(9000), pace.pause(now)).as_millis()
    };
    for mode in [PushMode::Channel, PushMode::None] {
        assert_eq!(after(mode, -1, 700, 60_000), 700);
        assert_eq!(after(mode, -1, 1, 60_000), 100, "never faster than without a pace");
        assert_eq!(after(mode, -1, 5000, 60_000), 3000, "the heartbeat");
        assert_eq!(after(mode, 500, 5000, 60_000), 502, "the holder's expiry");
        assert_eq!(after(mode, -1, 700, 700), 650, "the last poll precedes the time limit");
        assert_eq!(after(mode, -1, 700, 49), 100, "no further poll precedes it");
    }
    assert_eq!(after(PushMode::Channel, -2, 700, 60_000), 50);
    assert_eq!(after(PushMode::None, -2, 700, 60_000), 700);
}

#[test]
fn the_heartbeat_follows_the_ttl_and_is_jittered() {
    let poll_after = |ttl, jitter| {
        let timing =
            PollTiming { rank: 9, remaining: -1, foreign: false, mode: PushMode::Channel, jitter };
        timing.after(Duration::from_millis(ttl), Duration::ZERO).as_millis()
    };
    assert_eq!((poll_after(50, 0.0), poll_after(86_400_000, 0.0)), (1000, 10_000));
    assert_eq!(poll_after(3000, 1.0), 900);
}

#[test]
fn without_messages_waiters_near_the_head_poll_more_often() {
    let after = |rank| {
        let timing =
            PollTiming { rank, remaining: 9000, foreign: false, mode: PushMode::None, jitter: 0.0 };
        timing.after(Duration::from_secs(9), Duration::ZERO).as_millis()
    };
    assert_eq!([0, 1, 9, 29, 100].map(after), [100, 200, 1000, 3000, 3000]);
}

#[test]
fn eval_replaces_the_hash_with_the_source() {
    let call = commands("").release(&claim("x"));
    let with_source = call.with_source();
    let (by_hash, by_text) = (call.command.args(), with_source.args());
    assert!(by_hash.skip(2).eq(by_text.skip(2)));
    let begin: Vec<_> = with_source.args().take(2).collect();
    let (marked, plain) = (&call.script.marked, &call.script.plain);
    assert_eq!(begin, [&b"EVAL"[..], marked.source.as_bytes()]);
    let (_, script) = plain.source.split_once('\n').unwrap();
    assert!(marked.source.contains(script) && marked.sha1 != plain.sha1);
}

#[test]
fn a_renewed_lease_counts_from_the_request() {
    let (claim, exchange) = (claim("a"), exchange());
    let extended = read_extend(&claim, exchange, &Reply::Int(1)).unwrap();
    assert_eq!(extended, Some(crate::base::clock::valid_until(exchange.sent, claim.ttl())));
}
