//! One holder: acquire, its retries, extend, release, the cap, inspect.

use redis::{Cmd, ConnectionLike, Value};

use super::lua;
use super::stage::{AcquireReply, Request, State, TTL, non_waiting, polling, request};
use super::stage::{DAY, MINUTE, Stage};

#[test]
fn a_free_lock_is_held_and_recorded() {
    let stage = Stage::new();
    let taken = stage.acquire(&non_waiting("a"));
    let fence = taken.fence();
    assert_eq!(taken, AcquireReply::Held { fence });
    assert_eq!(stage.holder(), Some(request("a").token));
    assert_eq!(stage.record(), Some(format!("{fence} {TTL} {} ", request("a").token)));
    assert!((TTL - 1000..=TTL).contains(&stage.send("PTTL L")));
    assert!((7 * DAY..=7 * DAY + TTL).contains(&stage.send("PTTL F")));
}

#[test]
fn a_retry_is_answered_with_the_grants_fence_and_a_full_ttl() {
    let stage = Stage::new();
    let fence = stage.acquire(&request("a")).fence();
    let _: () = stage.send("PEXPIRE L 700");
    assert_eq!(stage.acquire(&request("a")), AcquireReply::Held { fence });
    assert!((TTL - 500..=TTL).contains(&stage.send("PTTL L")));
    let _: () = stage.send("PEXPIRE L 700");
    let polled = stage.poll(&request("a"));
    assert_eq!(polled.states, [State::Held(fence)]);
    assert!((TTL - 500..=TTL).contains(&polled.remaining));
    assert!((TTL - 500..=TTL).contains(&stage.send("PTTL L")));
}

#[test]
fn a_retry_leaves_no_place_in_the_queue() {
    let stage = Stage::new();
    for retry in 0..2 {
        stage.acquire(&request("b"));
        stage.acquire(&polling("a")).place();
        let _: () = stage.send(&format!("SET L {} PX 5000", request("a").token));
        if retry == 0 {
            stage.acquire(&polling("a")).fence();
        } else {
            assert!(matches!(stage.poll(&polling("a")).states[..], [State::Held(_)]));
        }
        assert_eq!(stage.send::<i64>("EXISTS Q W"), 0);
        let _: () = stage.send("DEL L");
    }
}

#[test]
fn a_retry_with_another_ttl_is_recorded() {
    let stage = Stage::new();
    let fence = stage.acquire(&request("a")).fence();
    let longer = Request { ttl: 40_000, label: b"x".to_vec(), ..request("a") };
    assert_eq!(stage.acquire(&longer), AcquireReply::Held { fence });
    assert_eq!(stage.record(), Some(format!("{fence} 40000 {} ", longer.token)));
}

#[test]
fn a_retry_does_not_shorten_an_extension() {
    let stage = Stage::new();
    let fence = stage.acquire(&request("a")).fence();
    assert_eq!(stage.extend(&request("a"), 60_000), 1);
    assert_eq!(stage.poll(&request("a")).states, [State::Held(fence)]);
    stage.acquire(&request("a")).fence();
    assert!(stage.send::<i64>("PTTL L") > 50_000);
    assert_eq!(stage.record(), Some(format!("{fence} 60000 {} ", request("a").token)));
}

#[test]
fn a_retry_after_the_record_was_lost_gets_a_greater_fence() {
    let stage = Stage::new();
    let fence = stage.acquire(&request("a")).fence();
    let _: () = stage.send("DEL F");
    let second = stage.acquire(&request("a")).fence();
    assert!(second > fence);
    assert_eq!(stage.acquire(&request("a")).fence(), second);
}

#[test]
fn a_second_acquire_is_busy_or_queued() {
    let stage = Stage::new();
    stage.acquire(&request("a"));
    match stage.acquire(&non_waiting("b")) {
        AcquireReply::Busy { remaining, foreign: 0 } => assert!((1..=TTL).contains(&remaining)),
        other => panic!("{other:?}"),
    }
    assert_eq!(stage.send::<i64>("EXISTS Q W"), 0);
    match stage.acquire(&request("b")) {
        AcquireReply::Queued { rank: 0, remaining, foreign: 0, .. } => {
            assert!((1..=TTL).contains(&remaining));
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn release_frees_only_what_the_token_holds() {
    let stage = Stage::new();
    assert_eq!(stage.release(&request("a")), 0);
    stage.acquire(&request("a"));
    assert_eq!(stage.release(&request("b")), 0);
    assert_eq!(stage.holder(), Some(request("a").token));
    assert_eq!(stage.release(&request("a")), 1);
    assert_eq!(stage.release(&request("a")), 0);
    assert_eq!(stage.holder(), None);
}

#[test]
fn extend_is_for_the_holder_only() {
    let stage = Stage::new();
    assert_eq!(stage.extend(&request("a"), TTL), 0);
    stage.acquire(&request("a"));
    assert_eq!(stage.extend(&request("b"), 60_000), 0);
    assert!(stage.send::<i64>("PTTL L") <= TTL);
    let _: () = stage.send("PEXPIRE L 500");
    assert_eq!(stage.extend(&request("a"), TTL), 1);
    assert!(stage.send::<i64>("PTTL L") > TTL - 1000);
    let _: () = stage.send("DEL L");
    assert_eq!(stage.extend(&request("a"), TTL), 0);
    assert_eq!(stage.holder(), None);
}

#[test]
fn extend_never_shortens_and_records_what_is_in_force() {
    let stage = Stage::new();
    let fence = stage.acquire(&request("a")).fence();
    let record = |ttl| Some(format!("{fence} {ttl} {} ", request("a").token));
    assert_eq!(stage.extend(&request("a"), 60_000), 1);
    assert_eq!(stage.record(), record(60_000));
    assert_eq!(stage.extend(&request("a"), 20_000), 1);
    assert!(stage.send::<i64>("PTTL L") > 50_000);
    assert_eq!(stage.record(), record(60_000));
    // When the longer one has nearly run out, the shorter one is what is in force.
    let _: () = stage.send("PEXPIRE L 5000");
    assert_eq!(stage.extend(&request("a"), 20_000), 1);
    assert!((19_000..=20_000).contains(&stage.send("PTTL L")));
    assert_eq!(stage.record(), record(20_000));
}

/// WAIT covers only its own connection's writes. After no write, it would count all replicas.
#[test]
fn an_extension_always_writes() {
    let stage = Stage::new();
    let writes = || -> u64 {
        let said: String = stage.send("INFO persistence");
        let count = |line: &str| line.strip_prefix("rdb_changes_since_last_save:")?.parse().ok();
        said.lines().find_map(count).unwrap()
    };
    let reader =
        |name: &str| Request { token: format!("{}:r", request(name).token), ..request(name) };
    let extend_key = |request: &Request, ttl| {
        let mut cmd = stage.command(lua::extend_key(), 1);
        cmd.arg(&request.token).arg(ttl);
        cmd
    };
    let extend_shared = |request: &Request, ttl| {
        let [lock, fence, .., holders, details] = stage.keys();
        let mut cmd = redis::cmd("EVAL");
        cmd.arg(&lua::extend_shared().plain.source).arg(4).arg(&[lock, fence, holders, details]);
        cmd.arg(&request.token).arg(ttl);
        cmd
    };
    let each_writes = |extend: &dyn Fn(i64) -> Cmd| {
        for ttl in [TTL, TTL / 2, 3 * TTL, TTL] {
            let (extend, before) = (extend(ttl), writes());
            assert_eq!(stage.call(&extend).unwrap(), Value::Int(1));
            assert!(writes() > before, "{ttl}");
        }
    };
    stage.acquire(&request("a"));
    each_writes(&|ttl| stage.extend_command(&request("a"), ttl));
    each_writes(&|ttl| extend_key(&request("a"), ttl));
    stage.release(&request("a"));
    for name in ["b", "c"] {
        let mut cmd = stage.command(lua::acquire_shared(), 6);
        stage.call(cmd.arg(&reader(name).token).arg(10 * TTL)).unwrap();
        each_writes(&|ttl| extend_shared(&reader(name), ttl));
    }
}

#[test]
fn an_extension_under_a_clock_that_stepped_back_is_recorded() {
    let stage = Stage::new();
    stage.acquire(&request("a"));
    let _: () = stage.send("PEXPIRE L 3600000");
    assert_eq!(stage.extend(&request("a"), 60_000), 1);
    // The cap must leave the holder what it was just promised.
    stage.acquire(&non_waiting("b"));
    assert!((59_000..=60_000).contains(&stage.send("PTTL L")));
}

#[test]
fn a_short_renewal_under_a_clock_that_stepped_back_leaves_a_reader_its_ttl() {
    let stage = Stage::new();
    let [lock, fence, .., holders, details] = stage.keys();
    let token = "fl1-a:r";
    for token in [token, "fl1-b:r"] {
        stage.call(stage.command(lua::acquire_shared(), 6).arg(token).arg(DAY)).unwrap();
    }
    let promised = stage.now_ms() + DAY;
    // The clock has stepped back by a day.
    stage.call(redis::cmd("ZINCRBY").arg(&holders).arg(DAY * 1024).arg(token)).unwrap();
    let mut extend = redis::cmd("EVAL");
    extend.arg(&lua::extend_shared().plain.source).arg(4).arg(&[&lock, &fence, &holders, &details]);
    assert_eq!(stage.call(extend.arg(token).arg(1)).unwrap(), Value::Int(1));
    let score = stage.call(redis::cmd("ZSCORE").arg(&holders).arg(token)).unwrap();
    let ends = redis::from_redis_value::<i64>(score).unwrap() / 1024;
    assert!((promised..=stage.now_ms() + DAY).contains(&ends), "{ends} {promised}");
}

#[test]
fn extend_keeps_the_fence_remembered() {
    let stage = Stage::new();
    stage.acquire(&request("a"));
    assert_eq!(stage.extend(&request("a"), TTL), 1);
    assert!(stage.send::<i64>("PTTL F") > 7 * DAY - MINUTE, "a long retention is not cut");
    let _: () = stage.send("PEXPIRE F 20000");
    assert_eq!(stage.extend(&request("a"), TTL), 1);
    assert!(stage.send::<i64>("PTTL F") > TTL + 2 * MINUTE);
    // The record of a new TTL outlasts the lock, too, but does not live for ever.
    assert_eq!(stage.extend(&request("a"), DAY), 1);
    assert!((DAY + 2 * MINUTE..=DAY + 3 * MINUTE).contains(&stage.send("PTTL F")));
}

#[test]
fn extensions_can_be_pipelined() {
    let stage = Stage::new();
    stage.acquire(&request("a"));
    let mut pipe = redis::pipe();
    pipe.add_command(stage.extend_command(&request("a"), 20_000));
    pipe.add_command(stage.extend_command(&request("b"), 20_000));
    pipe.add_command(stage.extend_command(&request("a"), 30_000));
    let replies: Vec<i64> = pipe.query(&mut stage.server.connection()).unwrap();
    assert_eq!(replies, [1, 0, 1]);
    assert!(stage.send::<i64>("PTTL L") > 29_000);
}

#[test]
fn one_call_extends_many_locks_independently() {
    let stage = Stage::new();
    stage.acquire(&request("a"));
    assert_eq!(stage.extend(&request("a"), TTL), 1);
    let _: () = stage.send("RPUSH list x");
    let mut cmd = redis::cmd("EVALSHA");
    cmd.arg(&lua::extend().plain.sha1).arg(6);
    cmd.arg("list").arg("{list}:fl:f").arg(&stage.keys()[..2]).arg("free").arg("{free}:fl:f");
    for _ in 0..3 {
        cmd.arg(&request("a").token).arg(20_000);
    }
    let Value::Array(each) = stage.server.connection().req_command(&cmd).unwrap() else {
        panic!("no list")
    };
    assert_eq!(each[1..], [Value::Int(1), Value::Int(0)]);
    let refused = each[0].clone().extract_error().unwrap_err().to_string();
    assert!(refused.contains("WRONGTYPE"), "{refused}");
    assert!(stage.send::<i64>("PTTL L") > 19_000);
}

#[test]
fn a_remainder_above_the_recorded_ttl_is_cut() {
    let stage = Stage::new();
    stage.acquire(&request("a"));
    let stepped_back = ["PEXPIRE L 3600000", "PERSIST L"];
    for disturb in stepped_back {
        let _: () = stage.send(disturb);
        match stage.acquire(&non_waiting("b")) {
            AcquireReply::Busy { remaining, .. } => assert!((1..=TTL).contains(&remaining)),
            other => panic!("{other:?}"),
        }
        assert!((1..=TTL).contains(&stage.send("PTTL L")));
        let _: () = stage.send(disturb);
        assert!((1..=TTL).contains(&stage.poll(&request("b")).remaining));
        assert!((1..=TTL).contains(&stage.send("PTTL L")));
    }
}

#[test]
fn an_extension_is_not_cut() {
    let stage = Stage::new();
    stage.acquire(&request("a"));
    assert_eq!(stage.extend(&request("a"), 60_000), 1);
    stage.acquire(&non_waiting("b"));
    assert!(stage.send::<i64>("PTTL L") > 59_000);
}

#[test]
fn a_value_that_is_not_the_recorded_grant_is_never_cut() {
    let stage = Stage::new();
    stage.acquire(&request("a"));
    for other in ["foreign", &request("c").token] {
        let _: () = stage.send(&format!("SET L {other} PX 3600000"));
        stage.acquire(&non_waiting("b"));
        stage.poll(&request("b"));
        assert!(stage.send::<i64>("PTTL L") > 3_500_000, "{other}");
        let _: () = stage.send("PERSIST L");
        stage.acquire(&non_waiting("b"));
        assert_eq!(stage.poll(&request("b")).remaining, -1, "{other}");
        assert_eq!(stage.send::<i64>("PTTL L"), -1, "{other}");
    }
}

#[test]
fn foreign_holders_are_recognized_and_left_alone() {
    let stage = Stage::new();
    let _: () = stage.send("SET L foreign PX 5000");
    assert!(matches!(stage.acquire(&non_waiting("a")), AcquireReply::Busy { foreign: 1, .. }));
    assert!(matches!(stage.acquire(&request("a")), AcquireReply::Queued { foreign: 1, .. }));
    assert_eq!(stage.poll(&request("a")).foreign, 1);
    assert_eq!(stage.release(&request("a")), 0);
    assert_eq!(stage.extend(&request("a"), TTL), 0);
    assert_eq!(stage.cancel(&request("a")), 1);
    assert_eq!(stage.holder(), Some("foreign".to_owned()));
    assert!((1..=5000).contains(&stage.send("PTTL L")));
}

/// Returns the holder's hash, the foreign flag, fence, TTL, remaining time, label, and number of waiters.
fn inspect(stage: &Stage) -> (String, i64, String, i64, i64, Vec<u8>, i64) {
    let reply = stage.call(&stage.inspect_command()).unwrap();
    let mut parts: Vec<Value> = redis::from_redis_value(reply).unwrap();
    let waiters = redis::from_redis_value(parts.remove(0)).unwrap();
    let Some(holder) = parts.pop() else {
        return (String::new(), 0, String::new(), 0, -2, Vec::new(), waiters);
    };
    let (hash, foreign, fence, ttl, remaining, label, slot, _now): (_, _, _, _, _, _, i64, i64) =
        redis::from_redis_value(holder).unwrap();
    assert_eq!(slot, 0);
    (hash, foreign, fence, ttl, remaining, label, waiters)
}

#[test]
fn inspect_reports_the_state_and_changes_nothing() {
    let stage = Stage::new();
    let nobody = (String::new(), 0, String::new(), 0, -2, vec![], 0);
    assert_eq!(inspect(&stage), nobody);

    let label = b"host 1 \0 {x}".to_vec();
    let holder = Request { label: label.clone(), ..request("a") };
    let fence = stage.acquire(&holder).fence();
    stage.acquire(&polling("b"));
    stage.acquire(&polling("c"));
    let (hash, foreign, shown, ttl, remaining, text, waiters) = inspect(&stage);
    assert_eq!(hash, sha1_smol::Sha1::from(&holder.token).digest().to_string()[..8]);
    assert_eq!((foreign, shown, ttl, text, waiters), (0, fence.to_string(), TTL, label, 2));
    assert!((1..=TTL).contains(&remaining));

    // For a foreign value, `inspect` doesn't report the details of the last grant.
    let _: () = stage.send("SET L foreign");
    let (hash, foreign, fence, ttl, remaining, label, waiters) = inspect(&stage);
    assert_eq!(hash, sha1_smol::Sha1::from("foreign").digest().to_string()[..8]);
    assert_eq!((foreign, &*fence, ttl, remaining, label, waiters), (1, "", 0, -1, vec![], 2));

    // `inspect` doesn't even cut an expiry that exceeds the recorded TTL.
    let _: () = stage.send(&format!("SET L {} PX 3600000", holder.token));
    assert!(inspect(&stage).4 > 3_500_000);
    assert!(stage.send::<i64>("PTTL L") > 3_500_000);
}

#[test]
fn the_scripts_are_named_by_their_hash() {
    let stage = Stage::new();
    for script in [
        lua::acquire(),
        lua::poll(),
        lua::release(),
        lua::force_release(),
        lua::cancel(),
        lua::extend(),
        lua::inspect(),
        lua::waiters(),
        lua::acquire_shared(),
        lua::release_shared(),
        lua::extend_shared(),
        lua::admit(),
        lua::release_set(),
        lua::acquire_shared_set(),
        lua::release_shared_set(),
        lua::expire_set(),
    ] {
        let loaded =
            stage.call(redis::cmd("SCRIPT").arg("LOAD").arg(&script.plain.source)).unwrap();
        assert_eq!(loaded, Value::BulkString(script.plain.sha1.clone().into_bytes()));
    }
}
