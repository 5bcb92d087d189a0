//! The scripts on a server without memory, with missing permissions, or with unexpected keys.

use redis::{Cmd, ConnectionLike, RedisError, Value};

use super::stage::{
    Listener, Request, Stage, State, TTL, non_waiting, parse_acquire_reply, parse_poll_reply,
    polling, request,
};

fn number(value: Value) -> i64 {
    redis::from_redis_value(value).unwrap()
}

/// Whether the error has this code. Redis 6.2 wraps the errors of a script's commands in its own text.
fn has_code(error: &RedisError, code: &str) -> bool {
    error.code() == Some(code) || error.to_string().contains(&format!("{code} "))
}

#[test]
fn without_memory_a_release_still_grants_to_the_next_waiter() {
    let stage = Stage::new();
    stage.acquire(&request("a"));
    let mut b = stage.queued(&request("b"));
    let (release, again) =
        (stage.release_command(&request("a")), stage.release_command(&request("b")));
    stage.out_of_memory();
    assert_eq!(number(stage.call(&release).unwrap()), 2);
    assert!(b.next().starts_with(b"G "));
    assert_eq!(number(stage.call(&again).unwrap()), 1);
    assert_eq!(stage.holder(), None);
}

#[test]
fn without_memory_a_cancel_still_dequeues_or_passes_the_lock_on() {
    let stage = Stage::new();
    stage.acquire(&request("a"));
    let mut b = stage.queued(&request("b"));
    stage.acquire(&Request { client: "x".into(), ..polling("c") });
    stage.acquire(&Request { client: "x".into(), ..polling("d") });
    let cancels = [stage.cancel_command(&request("c")), stage.cancel_command(&request("a"))];
    stage.out_of_memory();
    assert_eq!(cancels.map(|cancel| number(stage.call(&cancel).unwrap())), [1, 2]);
    assert_eq!(stage.client("x").unwrap().1, 1);
    assert!(b.next().starts_with(b"G "));
}

#[test]
fn without_memory_a_poll_answers_and_counts_as_a_heartbeat() {
    let stage = Stage::new();
    stage.acquire(&request("a"));
    stage.acquire(&polling("b"));
    let poll = stage.poll_command("b", 10_000, &[&request("b")]);
    stage.set_client("b", stage.now_ms() + 500, 1);
    stage.out_of_memory();
    let states = |value: Value| parse_poll_reply(value).states;
    assert_eq!(states(stage.call(&poll).unwrap()), [State::Queued(0)]);
    assert!(stage.client("b").unwrap().0 > stage.now_ms() + 9000);
    // The poll also acquires a lock that has become free.
    let _: () = stage.send("DEL L");
    assert!(matches!(states(stage.call(&poll).unwrap())[..], [State::Held(_)]));
}

#[test]
fn between_heartbeats_a_poll_for_a_foreign_lock_writes_nothing() {
    let stage = Stage::new();
    let _: () = stage.send("SET L theirs");
    stage.acquire(&polling("b"));
    let poll = stage.poll_command("b", 30_000, &[&request("b")]);
    let states = || parse_poll_reply(stage.call(&poll).unwrap()).states;
    let writes = || stage.calls("pexpire") + stage.calls("hset");
    // This deadline is so far away that no heartbeat becomes due in a slow run.
    stage.set_client("b", stage.now_ms() + 3_600_000, 1);
    let before = writes();
    assert_eq!(states(), [State::Queued(0)]);
    assert_eq!(writes(), before);
    let due = stage.now_ms() + 21_000;
    stage.set_client("b", due, 1);
    stage.out_of_memory();
    assert_eq!(states(), [State::Queued(0)]);
    assert!(stage.client("b").unwrap().0 >= due + 9000);
    let _: () = stage.send("DEL L");
    assert!(matches!(states()[..], [State::Held(_)]));
}

#[test]
fn without_memory_nothing_is_granted_and_no_lease_is_lost() {
    let stage = Stage::new();
    stage.acquire(&request("a"));
    let free = Stage::new();
    let (try_b, join_b) =
        (stage.acquire_command(&non_waiting("b")), stage.acquire_command(&request("b")));
    let again = stage.acquire_command(&request("a"));
    let (same, longer) =
        (stage.extend_command(&request("a"), TTL), stage.extend_command(&request("a"), 60_000));
    let try_free = free.acquire_command(&non_waiting("b"));
    stage.out_of_memory();
    free.out_of_memory();
    assert!(has_code(&free.call(&try_free).unwrap_err(), "OOM"));
    assert_eq!(free.send::<i64>("EXISTS L F"), 0);
    assert!(has_code(&stage.call(&join_b).unwrap_err(), "OOM"));
    assert_eq!(stage.send::<i64>("EXISTS Q W"), 0);
    parse_acquire_reply(stage.call(&try_b).unwrap());
    let _: () = stage.send("PEXPIRE L 500");
    assert_eq!(number(stage.call(&same).unwrap()), 1);
    parse_acquire_reply(stage.call(&again).unwrap()).fence();
    assert!(stage.send::<i64>("PTTL L") > TTL - 1000);
    // A longer TTL that can't be recorded is refused, as the next acquire or poll would cut it.
    assert!(has_code(&stage.call(&longer).unwrap_err(), "OOM"));
    assert!(stage.send::<i64>("PTTL L") <= TTL);
}

#[test]
fn a_shorter_extension_needs_no_record() {
    let stage = Stage::new();
    stage.acquire(&request("a"));
    assert_eq!(stage.extend(&request("a"), 60_000), 1);
    let shorter = stage.extend_command(&request("a"), TTL);
    let _: () = stage.send("PEXPIRE L 500");
    stage.out_of_memory();
    assert_eq!(number(stage.call(&shorter).unwrap()), 1);
    assert!(stage.send::<i64>("PTTL L") > TTL - 1000);
}

/// Runs a command as a user who may not use the named ones.
fn run_without(stage: &Stage, commands: &[&str], cmd: &Cmd) -> i64 {
    number(stage.without(commands).req_command(cmd).unwrap())
}

#[test]
fn a_lock_given_up_is_free_even_if_it_cannot_be_granted() {
    for denies in ["set", "hdel"] {
        let stage = Stage::new();
        stage.acquire(&request("a"));
        let _b = stage.queued(&request("b"));
        assert!(
            run_without(&stage, &[denies], &stage.release_command(&request("a"))) == 1,
            "{denies}"
        );
        assert_eq!(stage.holder(), None, "{denies}");
    }
    let stage = Stage::new();
    stage.acquire(&request("a"));
    let _b = stage.queued(&request("b"));
    assert_eq!(run_without(&stage, &["set"], &stage.cancel_command(&request("a"))), 2);
    assert_eq!(stage.holder(), None);
}

#[test]
fn a_refused_message_counts_as_no_receiver() {
    let stage = Stage::new();
    stage.acquire(&request("a"));
    let mut b = stage.queued(&request("b"));
    stage.acquire(&polling("c"));
    assert_eq!(run_without(&stage, &["publish"], &stage.release_command(&request("a"))), 1);
    assert_eq!((stage.holder(), stage.queue()), (None, vec![request("c").token]));
    b.assert_no_message();
    // The same holds in an acquire, which goes on to the caller's own request after the walk.
    assert_eq!(stage.cancel(&request("c")), 1);
    stage.acquire(&non_waiting("a")).fence();
    stage.acquire(&request("b"));
    let _: () = stage.send("DEL L");
    let taken = stage.without(&["publish"]).req_command(&stage.acquire_command(&non_waiting("d")));
    parse_acquire_reply(taken.unwrap()).fence();
    assert_eq!(stage.holder(), Some(request("d").token));
}

#[test]
fn a_wrong_type_is_an_error_and_stays_as_it_is() {
    let stage = Stage::new();
    let _: i64 = stage.send("RPUSH L x");
    let commands = [
        stage.acquire_command(&non_waiting("a")),
        stage.acquire_command(&request("a")),
        stage.poll_command("a", 10_000, &[&request("a")]),
        stage.release_command(&request("a")),
        stage.cancel_command(&request("a")),
        stage.extend_command(&request("a"), TTL),
        stage.inspect_command(),
        stage.force_release_command(),
    ];
    for (i, command) in commands.iter().enumerate() {
        assert!(has_code(&stage.call(command).unwrap_err(), "WRONGTYPE"), "{i}");
        assert_eq!(stage.send::<Vec<String>>("LRANGE L 0 -1"), ["x"], "{i}");
        assert_eq!(stage.send::<i64>("DBSIZE"), 1, "{i}");
        assert_eq!(stage.send::<i64>("PTTL L"), -1, "{i}");
    }
}

#[test]
fn any_byte_may_be_in_a_name_or_a_label() {
    let names: [&[u8]; 5] =
        [b"a b  c ", b"\0\n\r\xff\xfe", b"{user 1}:job", b"G x 1 2 y", b"%d(.-)[]"];
    let label = b" \0 label\xff\n ".to_vec();
    for name in names {
        let stage = Stage::named(name);
        stage.acquire(&non_waiting("a")).fence();
        let mut b = stage.queued(&Request { label: label.clone(), ..request("b") });
        assert_eq!(stage.poll(&request("b")).states, [State::Queued(0)]);
        assert_eq!(stage.release(&request("a")), 2);
        let record: Vec<u8> = stage.send("GET F");
        let text = String::from_utf8_lossy(&record).into_owned();
        let fence = text.split(' ').next().unwrap();
        let token = request("b").token;
        let start = format!("G {token} {fence} {TTL} ");
        assert_eq!(b.next(), [start.as_bytes(), name].concat());
        let start = format!("{fence} {TTL} {token} ");
        assert_eq!(record, [start.as_bytes(), &label].concat());
        assert_eq!(stage.extend(&request("b"), 2 * TTL), 1);
        let start = format!("{fence} {} {token} ", 2 * TTL);
        assert_eq!(stage.send::<Vec<u8>>("GET F"), [start.as_bytes(), &label].concat());
        assert_eq!(stage.release(&request("b")), 1);
        assert_eq!(stage.send::<i64>("EXISTS L Q W"), 0);
        assert_eq!(stage.send::<i64>("DBSIZE"), 1);
    }
}

#[test]
fn the_permissions_that_are_documented_suffice() {
    // As in docs/stores/redis-operations.md, "Permissions".
    let page = include_str!("../../../../docs/stores/redis-operations.md");
    let rule = page.lines().find_map(|line| line.strip_prefix("    ACL SETUSER app on >secret "));
    let mut rule = rule.unwrap().to_owned();
    let stage = Stage::new();
    if stage.server.is_redis_6() {
        rule = rule.replace("+spublish +pubsub|shardnumsub ", "");
    }
    let _: () = stage.send(&format!("ACL SETUSER app on nopass {rule}"));
    let mut app = stage.as_user("app");
    let mut run = |cmd: Cmd| app.req_command(&cmd).unwrap().extract_error().unwrap();
    let mut b = stage.listen("b");
    run(stage.acquire_command(&request("a")));
    run(stage.acquire_command(&request("a")));
    run(stage.acquire_command(&polling("c")));
    run(stage.acquire_command(&request("dead")));
    run(stage.acquire_command(&request("b")));
    run(stage.poll_command("c", 10_000, &[&request("c")]));
    run(stage.inspect_command());
    assert_eq!(number(run(stage.extend_command(&request("a"), 20_000))), 1);
    let _: () = stage.send("PEXPIRE F 1000");
    assert_eq!(number(run(stage.extend_command(&request("a"), TTL))), 1);
    let mut refresh = stage.command(super::lua::refresh_fence(), 3);
    run(refresh.arg(&request("a").token).arg(TTL).to_owned());
    let _: () = stage.send("PERSIST L");
    assert_eq!(number(run(stage.cancel_command(&request("c")))), 1);
    assert_eq!(number(run(stage.release_command(&request("a")))), 2);
    assert!(b.next().starts_with(b"G "));
    assert_eq!(number(run(stage.release_command(&request("b")))), 1);
    run(stage.acquire_command(&non_waiting("a")));
    assert_eq!(number(run(stage.force_release_command())), 1);
    // The permissions allow little more than what is needed.
    let mut flush = redis::cmd("FLUSHALL");
    assert!(has_code(&app.req_command(&flush).unwrap().extract_error().unwrap_err(), "NOPERM"));
    flush = redis::cmd("SUBSCRIBE");
    assert!(has_code(
        &app.req_command(flush.arg("other")).unwrap().extract_error().unwrap_err(),
        "NOPERM"
    ));
    let mut channel = redis::cmd("SUBSCRIBE");
    app.send_packed_command(&channel.arg("fl:c:b").get_packed_command()).unwrap();
    assert!(app.recv_response().is_ok());
    drop(Listener::on(&stage, "SUBSCRIBE", "x"));
}
