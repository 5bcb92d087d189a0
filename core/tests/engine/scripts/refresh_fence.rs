//! The `refresh_fence` script, which gets a new fence when a client passes a lock between its own callers.

use super::lua;
use super::stage::{Stage, non_waiting, polling, request};

/// The fence, and whether somebody waits; `None` if the lock is not held with this token.
fn refresh_fence(stage: &Stage, client: &str, ttl: &str) -> Option<(u64, bool)> {
    let mut command = stage.command(lua::refresh_fence(), 3);
    command.arg(&request(client).token).arg(ttl);
    let answer = stage.call(&command).unwrap();
    if answer == redis::Value::Int(0) {
        return None;
    }
    let (fence, waiting): (String, i64) = redis::from_redis_value(answer).unwrap();
    Some((fence.parse().unwrap(), waiting == 1))
}

#[test]
fn each_refresh_gives_the_holder_a_greater_fence_and_reports_waiters() {
    let stage = Stage::new();
    assert_eq!(refresh_fence(&stage, "a", "60000"), None);
    stage.acquire(&non_waiting("a"));
    let (first, waiting) = refresh_fence(&stage, "a", "60000").unwrap();
    assert!(!waiting && stage.send::<i64>("PTTL L") > 50_000, "it renews");
    stage.acquire(&polling("b"));
    let (second, waiting) = refresh_fence(&stage, "a", "1000").unwrap();
    assert!(waiting && second > first && stage.send::<i64>("PTTL L") > 50_000, "it never shortens");
    assert_eq!(refresh_fence(&stage, "b", "60000"), None);
    // The fence is recorded, so the next grant gets a greater one.
    assert_eq!(stage.last_grant().0.cast_unsigned(), second);
}

#[test]
fn without_memory_a_lock_lingers_on() {
    let stage = Stage::new();
    stage.acquire(&non_waiting("a"));
    stage.out_of_memory();
    let first = refresh_fence(&stage, "a", "60000").unwrap();
    assert!(refresh_fence(&stage, "a", "60000").unwrap() > first);
}
