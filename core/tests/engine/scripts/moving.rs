//! Scripts that need only the lock's main key, for use while its cluster slot migrates.

use redis::Cmd;

use super::lua;
use super::stage::{Request, Stage, State, non_waiting, polling, request};

fn call(stage: &Stage, mut cmd: Cmd, args: &[&str]) -> i64 {
    for arg in args {
        cmd.arg(*arg);
    }
    redis::from_redis_value(stage.call(&cmd).unwrap()).unwrap()
}

#[test]
fn a_waiter_whose_channel_has_changed_joins_again() {
    let stage = Stage::new();
    stage.acquire(&non_waiting("a"));
    stage.acquire(&polling("b"));
    assert_eq!(stage.poll(&polling("b")).states, [State::Queued(0)]);
    let moved = Request { client: "b{1}".to_owned(), ..polling("b") };
    assert_eq!(stage.poll(&moved).states, [State::Gone]);
    stage.acquire(&moved);
    assert_eq!(stage.poll(&moved).states, [State::Queued(0)]);
}

#[test]
fn a_lease_is_extended_and_released_by_its_key_alone() {
    let stage = Stage::new();
    stage.acquire(&non_waiting("a"));
    let (own, other) = (request("a").token, request("b").token);
    let extend =
        |token: &str, ttl| call(&stage, stage.command(lua::extend_key(), 1), &[token, ttl]);
    assert_eq!(extend(&own, "60000"), 1);
    let remaining: i64 = stage.send("PTTL L");
    assert!(remaining > 50_000);
    assert_eq!(extend(&own, "1000"), 1);
    assert!(stage.send::<i64>("PTTL L") > 50_000, "it never shortens");
    assert_eq!(extend(&other, "90000"), 0);
    let release = |token: &str| call(&stage, stage.command(lua::release_key(), 1), &[token]);
    assert_eq!(release(&other), 0);
    assert_eq!(release(&own), 1);
    assert_eq!(release(&own), 0);
    assert_eq!(extend(&own, "1000"), 0);
}
