use super::silence::SHORTEST_SILENCE;
use super::*;
use crate::base::error::ErrorKind;
use crate::base::ids::ListenerId;
use crate::base::token::Token;
use crate::protocol::redis::protocol::CommandBuilder;
use crate::protocol::{Change, Claim, ExpiryRequest, Limit};

const START: Moment = Moment::from_nanos(1_000_000_000);
const ROUND_TRIP: Duration = Duration::from_millis(1);

fn times(seconds: u64) -> Times {
    Times { sent: START, deadline: START + Duration::from_secs(seconds) }
}

fn new_connection() -> ConnectionState<u32> {
    ConnectionState::new(&[], ROUND_TRIP, times(5))
}

fn commands() -> CommandBuilder {
    CommandBuilder::new("c", "")
}

const TOKEN: &str = "fl1-AAAAAAAAAAAAAAAAAAAAAA";

fn calls() -> [Call; 2] {
    let commands = commands();
    let token = Token::parse(TOKEN.as_bytes()).unwrap();
    let claim = Claim::new("x".into(), token, 10_000, "".into());
    [commands.release(&claim), commands.cancel(&claim)]
}

/// Encodes a reply to one of `calls()`, with their token as the correlation id.
fn marked(text: &str) -> String {
    format!("${}\r\n{text}{TOKEN}\r\n", text.len() + TOKEN.len())
}

/// Returns the decoded form of `marked(text)`, without the correlation id.
fn unmarked(text: &str) -> Reply {
    Reply::Text(text.into())
}

/// Drains and returns the unsent bytes.
fn written(state: &mut ConnectionState<u32>) -> String {
    let text = String::from_utf8_lossy(state.to_write()).into_owned();
    state.written(state.to_write().len());
    text
}

/// Feeds bytes from the server, and returns the resulting events.
fn feed(state: &mut ConnectionState<u32>, mut text: &str) -> Vec<Event<u32>> {
    while !text.is_empty() {
        let mut bytes = text.as_bytes();
        state.receive(&mut bytes).unwrap();
        text = &text[text.len() - bytes.len()..];
    }
    std::iter::from_fn(|| state.next_event()).collect()
}

/// Runs each timer on time until requests time out, and returns when and which did.
fn await_timeout(state: &mut ConnectionState<u32>) -> (Moment, Vec<u32>) {
    let run = |_| {
        let at = state.next_deadline();
        (at, state.expire(at))
    };
    (0..10).map(run).find(|(_, late)| !late.is_empty()).unwrap()
}

fn replies(events: Vec<Event<u32>>) -> Vec<(u32, Result<Reply>)> {
    let reply = |event| match event {
        Event::Answer(reply_receiver, reply) => (reply_receiver, reply),
        other => panic!("no answer: {other:?}"),
    };
    events.into_iter().map(reply).collect()
}

fn kinds(replies: &[(u32, Result<Reply>)]) -> Vec<(u32, ErrorKind)> {
    replies
        .iter()
        .map(|(reply_receiver, reply)| (*reply_receiver, reply.as_ref().unwrap_err().kind()))
        .collect()
}

#[test]
fn replies_match_requests_in_order_with_messages_in_between() {
    let mut state = new_connection();
    let [release, cancel] = calls();
    state.subscribe(&commands().subscriptions(ListenerId(0)), times(5));
    state.call(release, times(5), 1);
    state.call(cancel, times(5), 2);
    let greeting = "%1\r\n$5\r\nproto\r\n:3\r\n";
    let subscribed = ">3\r\n$9\r\nsubscribe\r\n$6\r\nfl:c:a\r\n:1\r\n";
    let events = feed(&mut state, &[greeting, subscribed].concat());
    assert!(events.is_empty(), "the second channel is not confirmed yet: {events:?}");
    let events = feed(&mut state, subscribed);
    assert!(matches!(events[..], [Event::Subscribed]), "{events:?}");
    let message = ">3\r\n$7\r\nmessage\r\n$6\r\nfl:c:a\r\n$2\r\nhi\r\n";
    let mut events = feed(&mut state, &[&*marked("7"), message, &marked("8")].concat());
    let between = events.remove(1);
    assert!(matches!(&between, Event::Message(text) if text == b"hi"), "{between:?}");
    let found =
        replies(events).into_iter().map(|(reply_receiver, reply)| (reply_receiver, reply.unwrap()));
    assert_eq!(found.collect::<Vec<_>>(), [(1, unmarked("7")), (2, unmarked("8"))]);
    assert!(!state.is_busy());
}

#[test]
fn a_script_that_the_server_forgot_is_sent_with_its_text() {
    let mut state = new_connection();
    state.call(calls().into_iter().next().unwrap(), times(5), 1);
    assert!(written(&mut state).contains("EVALSHA"));
    assert!(feed(&mut state, "-NOSCRIPT No matching script.\r\n").is_empty());
    assert!(written(&mut state).contains("\r\nEVAL\r\n"));
    assert_eq!(replies(feed(&mut state, &marked("")))[0].1, Ok(Reply::Int(1)));
}

#[test]
fn a_withdrawal_follows_its_request_which_is_not_resent() {
    let mut state = new_connection();
    let [acquire, cancel] = calls();
    let id = state.call(acquire, times(5), 1);
    let mut undo = Some(Undo { call: cancel, deadline: times(5).deadline, reply_receiver: 2 });
    assert!(state.abandon(Some(id), START, |waited| undo.take().filter(|_| waited == 1)));
    assert_eq!(written(&mut state).matches("EVALSHA").count(), 2);
    // The abandoned request is not resent, as it would then run after its withdrawal.
    assert!(feed(&mut state, "-NOSCRIPT No matching script.\r\n").is_empty());
    assert_eq!(written(&mut state), "");
    assert!(feed(&mut state, "-NOSCRIPT No matching script.\r\n").is_empty());
    assert!(written(&mut state).contains("\r\nEVAL\r\n"), "the undoing is needed");
    assert_eq!(replies(feed(&mut state, &marked("0"))), [(2, Ok(unmarked("0")))]);
    assert!(!state.abandon(Some(id), START, |_| None), "it was answered");
}

#[test]
fn a_late_reply_is_not_matched_to_another_request() {
    let mut state = new_connection();
    let [first, second] = calls();
    state.call(first, times(1), 1);
    state.call(second, times(5), 2);
    assert_eq!(state.next_deadline(), times(1).deadline);
    assert_eq!(state.expire(times(1).deadline), [1]);
    assert_eq!(state.next_deadline(), times(5).deadline);
    assert_eq!(
        replies(feed(&mut state, &[marked("1"), marked("2")].concat())),
        [(2, Ok(unmarked("2")))]
    );
}

#[test]
fn only_silence_for_several_round_trips_makes_a_connection_unusable() {
    let (near, far) = (ROUND_TRIP, Duration::from_secs(2));
    for (round_trip, busy, dead) in [(near, 899, 900), (far, 5_999, 6_000)] {
        for (after, reason) in [(busy, None), (dead, Some(UnusableReason::Silent))] {
            let mut state = ConnectionState::new(&[], round_trip, times(5));
            let soon = Times { sent: START, deadline: START + ROUND_TRIP };
            state.call(calls().into_iter().next().unwrap(), soon, 1);
            assert_eq!(state.expire(START + Duration::from_millis(after)), [1]);
            assert_eq!((state.unusable_reason(), state.is_usable()), (reason, reason.is_none()));
        }
    }
}

#[test]
fn a_connection_that_was_opened_during_an_outage_notices_silence_in_time() {
    let mut state = ConnectionState::new(&[], Duration::from_secs(4), times(5));
    let [first, second] = calls();
    state.call(first, times(5), 1);
    feed(&mut state, &marked("1"));
    state.measure_round_trip(START + Duration::from_secs(3));
    state.call(second, times(5), 2);
    feed(&mut state, &marked("1"));
    state.measure_round_trip(START + ROUND_TRIP);
    state.call(calls().into_iter().next().unwrap(), times(5), 3);
    assert_eq!(await_timeout(&mut state), (START + SHORTEST_SILENCE, vec![3]));
}

#[test]
fn the_first_reply_sets_the_round_trip_behind_a_proxy() {
    let mut state = new_connection();
    let [first, second] = calls();
    state.call(first, times(5), 1);
    feed(&mut state, &marked("1"));
    assert!(state.needs_round_trip());
    state.measure_round_trip(START + ROUND_TRIP * 1_000);
    assert!(!state.needs_round_trip());
    state.call(second, Times { sent: START, deadline: START + ROUND_TRIP }, 2);
    assert_eq!(state.expire(START + ROUND_TRIP * 2_000), [2]);
    assert!(state.is_usable());
}

#[test]
fn a_late_request_costs_its_connection_only_if_the_replies_have_stopped() {
    for (last_reply_ms, is_usable) in [(1_900, true), (1_000, false)] {
        let mut state = new_connection();
        for number in 1..=3 {
            state.call(calls().into_iter().next().unwrap(), times(2), number);
        }
        for ms in [1, last_reply_ms] {
            feed(&mut state, &marked("1"));
            state.measure_round_trip(START + Duration::from_millis(ms));
        }
        assert_eq!(state.expire(START + Duration::from_secs(2)), [3]);
        assert_eq!(state.is_usable(), is_usable);
    }
}

#[test]
fn a_renewals_timeout_counts_from_the_last_reply_ahead_of_it() {
    let (mut state, at) = (new_connection(), |ms| START + Duration::from_millis(ms));
    let [ahead, last] = calls();
    state.call(ahead, times(5), 1);
    state.call(Call { is_renewal: true, ..last }, Times { sent: START, deadline: at(500) }, 2);
    feed(&mut state, &marked("1"));
    state.measure_round_trip(at(400));
    assert_eq!((state.expire(at(500)), state.next_deadline()), (vec![], at(900)));
    assert_eq!(state.expire(at(900)), [2]);
}

#[test]
fn a_forgotten_script_is_sent_once_for_all_calls_in_flight() {
    let mut state = new_connection();
    state.expect_standalone();
    for number in 0..10 {
        state.call(calls().into_iter().next().unwrap(), times(5), number);
    }
    written(&mut state);
    feed(&mut state, &"-NOSCRIPT No matching script\r\n".repeat(10));
    let again = written(&mut state);
    assert_eq!(["\nEVAL\r", "\nEVALSHA\r"].map(|name| again.matches(name).count()), [1, 9]);
    assert_eq!(feed(&mut state, &marked("1").repeat(10)).len(), 10);
}

#[test]
fn requests_behind_a_failed_login_fail() {
    let mut state = ConnectionState::new(&[Command::new("AUTH")], ROUND_TRIP, times(5));
    state.call(calls().into_iter().next().unwrap(), times(5), 1);
    let found = replies(feed(&mut state, "-WRONGPASS invalid\r\n:1\r\n"));
    assert_eq!(kinds(&found), [(1, ErrorKind::Denied)]);
    assert!(!state.is_usable());
}

/// Sends a request behind a login that gets these replies. Returns the request's result, and why
/// the connection is unusable.
fn result_after_login(
    login: &[&str],
    primary: bool,
    login_replies: &str,
) -> (std::result::Result<Reply, ErrorKind>, Option<UnusableReason>) {
    let login: Vec<_> = login.iter().map(|name| Command::new(name)).collect();
    let mut state = ConnectionState::new(&login, ROUND_TRIP, times(5));
    if primary {
        state.expect_primary();
    }
    state.call(calls().into_iter().next().unwrap(), times(5), 1);
    assert!(state.is_logging_in());
    let (_, reply) = replies(feed(&mut state, &[login_replies, &marked("")].concat())).remove(0);
    (reply.map_err(|error| error.kind()), state.unusable_reason())
}

fn hello(mode: &str, role: &str) -> String {
    let texts = ["mode", mode, "role", role];
    let texts = texts.map(|text| format!("${}\r\n{text}\r\n", text.len()));
    format!("*4\r\n{}", texts.concat())
}

#[test]
fn a_sentinel_or_cluster_node_is_detected_at_the_login() {
    let feed = |reply: &str| result_after_login(&["HELLO"], false, reply);
    assert_eq!(feed(&hello("standalone", "replica")), (Ok(Reply::Int(1)), None));
    let info = "$39\r\nredis_version:7.0.0\r\nredis_mode:cluster\r\n";
    for of_cluster in [&*hello("cluster", "master"), info] {
        assert_eq!(feed(of_cluster), (Err(ErrorKind::Unavailable), None));
    }
    let sentinel = (Err(ErrorKind::Unavailable), Some(UnusableReason::Sentinel));
    assert_eq!(feed(&hello("sentinel", "master")), sentinel);
    // A proxy may not know HELLO.
    assert_eq!(feed("-ERR unknown command 'HELLO'\r\n").0, Ok(Reply::Int(1)));
}

#[test]
fn a_replica_is_refused_where_the_primary_is_wanted() {
    let feed = |role| result_after_login(&["HELLO"], true, &hello("standalone", role));
    assert_eq!(feed("master"), (Ok(Reply::Int(1)), None));
    assert_eq!(feed("replica"), (Err(ErrorKind::Unavailable), Some(UnusableReason::WrongServer)));
}

#[test]
fn a_sentinel_that_refuses_the_servers_password_is_known_as_one() {
    let feed = |mode| {
        let refused = "-WRONGPASS invalid\r\n".to_owned() + &hello(mode, "master");
        result_after_login(&["AUTH", "HELLO"], false, &refused)
    };
    assert_eq!(feed("sentinel"), (Err(ErrorKind::Unavailable), Some(UnusableReason::Sentinel)));
    assert_eq!(feed("standalone"), (Err(ErrorKind::Denied), None));
}

#[test]
fn errors_reveal_a_resp2_server_or_a_replica() {
    let refused = |text: &str| {
        let mut state = new_connection();
        state.subscribe(&commands().subscriptions(ListenerId(1)), times(5));
        state.call(calls().into_iter().next().unwrap(), times(5), 1);
        feed(&mut state, text);
        state.unusable_reason()
    };
    for words in
        ["ERR unknown command 'HELLO'", "unsupported command 'HELLO'", "NOPROTO no", "ERR x"]
    {
        assert_eq!(refused(&format!("-{words}\r\n")), Some(UnusableReason::NoResp3), "{words}");
    }
    for words in ["NOAUTH x", "NOPERM x", "LOADING x", "ERR max number of clients reached"] {
        assert_ne!(refused(&format!("-{words}\r\n")), Some(UnusableReason::NoResp3), "{words}");
    }
    assert_eq!(refused("%1\r\n+server\r\n+miniredis\r\n"), Some(UnusableReason::NoResp3));
    assert_eq!(refused("%1\r\n+server\r\n+redis\r\n"), None);
    let lagging = "%0\r\n-ERR no\r\n-READONLY You can't write against a read only replica.\r\n";
    assert_eq!(refused(lagging), Some(UnusableReason::WrongServer));
    assert_eq!(refused("%0\r\n-ERR no\r\n-BUSY running a script\r\n"), None);
}

#[test]
fn readonly_causes_a_retry_only_if_the_server_has_served_before() {
    const READONLY: &str = "-READONLY You can't write against a read only replica.\r\n";
    for (before, repeated) in [(String::new(), false), (marked("1"), true)] {
        let mut state = new_connection();
        for (reply_receiver, call) in (1..).zip(calls()) {
            state.call(call, times(5), reply_receiver);
        }
        let found = replies(feed(&mut state, &[&*before, READONLY].concat()));
        let (_, refused) = found.last().unwrap();
        let error = refused.as_ref().unwrap_err();
        assert!(error.is_ambiguous() && error.is_refusal() != repeated);
    }
}

#[test]
fn an_expired_login_is_retryable_for_scripts_and_plain_commands() {
    let mut state = ConnectionState::new(&[Command::new("AUTH")], ROUND_TRIP, times(5));
    state.call(calls().into_iter().next().unwrap(), times(5), 1);
    state.command(&Command::new("WAIT"), times(5), 2);
    let found = replies(feed(&mut state, "+OK\r\n-NOAUTH expired\r\n-NOAUTH expired\r\n"));
    assert_eq!(kinds(&found), [(1, ErrorKind::Denied), (2, ErrorKind::Denied)]);
    assert!(found.iter().all(|(_, reply)| reply.as_ref().is_err_and(Error::is_retryable)));
    assert_eq!(state.unusable_reason(), Some(UnusableReason::LoginExpired));
}

#[test]
fn ending_a_connection_fails_all_requests_as_ambiguous() {
    let mut state = new_connection();
    for (reply_receiver, call) in (1..).zip(calls()) {
        state.call(call, times(5), reply_receiver);
    }
    state.end(broken("reset"));
    let found = replies(feed(&mut state, ""));
    assert_eq!(kinds(&found), [(1, ErrorKind::Unavailable), (2, ErrorKind::Unavailable)]);
    assert!(found.iter().all(|(_, reply)| reply.as_ref().is_err_and(Error::is_ambiguous)));
}

/// Returns the result of a release with this reply, and whether the connection is still usable.
fn released(reply: &str) -> (Result<Reply>, bool) {
    let mut state = new_connection();
    let [release, _] = calls();
    state.call(release, times(5), 1);
    let (_, reply) = replies(feed(&mut state, reply)).remove(0);
    (reply, state.is_usable())
}

#[test]
fn a_reply_to_another_request_ends_the_connection() {
    assert_eq!(released(&marked("2")), (Ok(unmarked("2")), true));
    let of_another = marked("").replace('A', "B");
    let list = format!("*2\r\n:1\r\n$26\r\n{}\r\n", TOKEN.replace('A', "B"));
    for stray in [&*of_another, &list, "+OK\r\n", ":1\r\n", "_\r\n", "*0\r\n", "$0\r\n\r\n"] {
        let (reply, is_usable) = released(stray);
        assert!(reply.unwrap_err().is_ambiguous() && !is_usable, "{stray:?}");
    }
    // A surplus reply makes the connection unusable, even before the next request.
    for more in ["+OK\r\n", "+", "*1\r\n"] {
        assert!(!released(&[&*marked(""), more].concat()).1, "{more:?}");
    }
    assert!(released(&(marked("") + ">1\r\n+x\r\n")).1);
}

#[test]
fn identical_requests_get_different_correlation_ids() {
    let mut state = new_connection();
    let number = |text: &str| text.rsplit("\r\n").nth(1).unwrap().to_owned();
    let mut inspect = |reply_receiver| {
        state.call(commands().inspect("x"), times(5), reply_receiver);
        number(&written(&mut state))
    };
    let [first, second] = [inspect(1), inspect(2)];
    let reply = format!("*2\r\n:0\r\n$19\r\n{first}\r\n");
    let found = replies(feed(&mut state, &reply.repeat(2)));
    assert_ne!(first, second);
    assert_eq!(found[0], (1, Ok(Reply::List(vec![Reply::Int(0)]))));
    assert_eq!(kinds(&found[1..]), [(2, ErrorKind::Unavailable)]);
}

#[test]
fn a_silent_connection_that_has_served_fails_before_the_deadline() {
    let mut state = new_connection();
    let mut call =
        |reply_receiver| state.call(calls().into_iter().next().unwrap(), times(5), reply_receiver);
    call(1);
    assert_eq!(state.next_deadline(), times(5).deadline);
    feed(&mut state, &marked(""));
    state.call(calls().into_iter().next().unwrap(), times(5), 2);
    assert_eq!(state.next_deadline(), START + SHORTEST_SILENCE / 2);
    state.call(calls().into_iter().next().unwrap(), times(5), 3);
    // The connection is alive as long as replies arrive, however slow they are.
    let later = START + SHORTEST_SILENCE;
    assert_eq!(replies(feed(&mut state, &marked(""))).len(), 1);
    assert!(state.expire(later).is_empty() && state.is_usable());
    assert_eq!(await_timeout(&mut state), (later + SHORTEST_SILENCE, vec![3]));
    assert_eq!(state.unusable_reason(), Some(UnusableReason::Silent));
}

#[test]
fn an_unanswered_check_counts_as_silence() {
    let mut state = new_connection();
    state.call(calls().into_iter().next().unwrap(), times(5), 1);
    feed(&mut state, &marked(""));
    state.check(&Command::new("INFO"), times(5), 2);
    assert_eq!(await_timeout(&mut state), (START + SHORTEST_SILENCE, vec![2]));
    assert_eq!(state.unusable_reason(), Some(UnusableReason::Silent));
}

#[test]
fn the_clients_own_stall_is_not_the_servers_silence() {
    for is_answered in [true, false] {
        let mut state = new_connection();
        let [first, second] = calls();
        state.call(first, times(9), 1);
        feed(&mut state, &marked(""));
        state.call(second, times(9), 2);
        // The client has stalled before it wrote the request, or before it read the reply.
        let resumed = START + Duration::from_secs(3);
        assert!(state.expire(resumed).is_empty() && state.is_usable());
        let next = resumed + SHORTEST_SILENCE / 2;
        assert_eq!(state.next_deadline(), next);
        if is_answered {
            assert_eq!(replies(feed(&mut state, &marked(""))).len(), 1);
        }
        assert_eq!((state.expire(next).is_empty(), state.is_usable()), (is_answered, is_answered));
    }
}

#[test]
fn a_servers_refusal_of_the_connection_is_reported() {
    let feed = |login: &[&str], text: &str| {
        let login: Vec<_> = login.iter().map(|name| Command::new(name)).collect();
        let mut state = ConnectionState::<u32>::new(&login, ROUND_TRIP, times(5));
        feed(&mut state, text);
        state.refusal().map(ToString::to_string)
    };
    let full = "-ERR max number of clients reached\r\n";
    for login in [&["HELLO"][..], &["AUTH", "HELLO"], &["HELLO", "SELECT"]] {
        assert!(feed(login, full).unwrap().contains("maxclients"));
    }
    let protected = feed(&["HELLO"], "-DENIED Redis is running in protected mode because\r\n");
    assert!(protected.unwrap().contains("protected mode"));
    assert_eq!(feed(&["HELLO", "SELECT"], "-ERR unknown command\r\n+OK\r\n"), None);
}

#[test]
fn an_unexpected_subscription_reply_fails_all_requests() {
    let mut state = new_connection();
    let [release, cancel] = calls();
    state.call(release, times(5), 1);
    state.call(cancel, times(5), 2);
    let events = feed(&mut state, ">3\r\n$9\r\nsubscribe\r\n$6\r\nfl:c:a\r\n:1\r\n");
    assert_eq!(
        kinds(&replies(events)),
        [1, 2].map(|reply_receiver| (reply_receiver, ErrorKind::Unavailable))
    );
}

#[test]
fn silence_also_ends_a_connection_that_has_only_listened() {
    for idle in [0, 10] {
        let mut state = new_connection();
        state.subscribe(&commands().subscriptions(ListenerId(0))[..1], times(5));
        let greeting = "%1\r\n$5\r\nproto\r\n:3\r\n";
        let subscribed = ">3\r\n$9\r\nsubscribe\r\n$6\r\nfl:c:a\r\n:1\r\n";
        assert_eq!(feed(&mut state, &[greeting, subscribed].concat()).len(), 1);
        let sent = START + Duration::from_secs(idle);
        let [release, _] = calls();
        state.call(release, Times { sent, deadline: sent + Duration::from_secs(5) }, 1);
        // On a new connection, there is nothing better to do than to wait.
        let limit = if idle == 0 { Duration::from_secs(5) } else { SHORTEST_SILENCE };
        assert_eq!(await_timeout(&mut state), (sent + limit, vec![1]));
    }
}

#[test]
fn only_a_request_that_can_take_or_prolong_a_lock_needs_a_reset() {
    let claim = std::sync::Arc::new(Claim::new("x".into(), Token::from_bits(1), 10_000, "".into()));
    let (commands, claims) = (commands(), [claim.clone()]);
    let by_value = |change| {
        let (name, value) = (claim.name.clone(), TOKEN.as_bytes().into());
        commands.expire(&ExpiryRequest { name, value, change, limit: Limit::None }, false)
    };
    for (call, needs_reset) in [
        (commands.acquire(&claim, false, commands.mode), true),
        (commands.poll(&claims), true),
        (commands.extend(&claims), true),
        (commands.force_release("x", None), true),
        (by_value(Change::Add { ms: 1, number: 1 }), true),
        (by_value(Change::Touch), false),
        (by_value(Change::Release), false),
        (commands.release(&claim), false),
        (commands.cancel(&claim), false),
        (commands.inspect("x"), false),
    ] {
        let mut state = new_connection();
        state.call(call, times(1), 1);
        assert_eq!(state.expire(times(1).deadline), [1]);
        let sent = written(&mut state);
        state.end(timed_out());
        assert!(state.next_event().is_none());
        assert_eq!(state.needs_reset(), needs_reset, "{sent}");
    }
}
