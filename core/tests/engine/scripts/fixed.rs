//! Locks with a fixed expiry: what their scripts do in states that a client can't bring about at will.

use redis::Value;

use super::lua::{self, Script};
use super::stage::{Stage, non_waiting};

fn call(stage: &Stage, script: &'static Script, keys: usize, args: &[&str]) -> Value {
    stage.call(stage.command(script, keys).arg(args)).unwrap()
}

/// Takes the lock with the value `job`, and returns the fence.
fn take(stage: &Stage, token: &str, expiry: &str) -> String {
    let reply = call(stage, lua::acquire_fixed(), 4, &[token, expiry, "job", ""]);
    let (word, fence, _): (String, String, i64) = redis::from_redis_value(reply).unwrap();
    assert_eq!(word, "fixed");
    fence
}

#[test]
fn a_cancel_frees_only_an_unclaimed_grant_of_its_own_attempt() {
    let stage = Stage::new();
    let (own, other) = (non_waiting("a").token, non_waiting("b").token);
    let cancel = |args: &[&str]| call(&stage, lua::cancel(), 6, args);
    let fence = take(&stage, &own, "60000");
    assert_eq!(take(&stage, &own, "60000"), fence);
    for args in [&[&*own][..], &[&own, &fence], &[&other, "0"]] {
        assert_eq!(cancel(args), Value::Int(0), "[broken promise] {args:?}");
    }
    assert_eq!(cancel(&[&own, "0"]), Value::Int(2));
    assert_eq!(stage.holder(), None);
}

#[test]
fn a_late_cancel_spares_another_library_with_the_same_value() {
    let stage = Stage::new();
    let own = non_waiting("a").token;
    take(&stage, &own, "1");
    let taken = stage.now_ms();
    crate::common::eventually("the expiry is over", || stage.now_ms() > taken + 2);
    stage.send::<()>("SET L job PX 60000");
    assert_eq!(call(&stage, lua::cancel(), 6, &[&own, "0"]), Value::Int(0), "[broken promise]");
}

#[test]
fn an_expiry_is_changed_and_ended_by_its_key_alone() {
    let stage = Stage::new();
    take(&stage, &non_waiting("a").token, "0");
    let expire = |action, ms| {
        let reply = call(&stage, lua::expire(), 1, &["job", action, ms, "client", "1"]);
        redis::from_redis_value::<[i64; 1]>(reply).unwrap()[0]
    };
    assert_eq!(expire("touch", "0"), -1);
    assert_eq!(expire("set", "60000"), 60_000);
    assert!(expire("add", "60000") > 100_000 && stage.send::<i64>("PTTL L") > 100_000);
    assert_eq!((expire("release", "0"), expire("check", "0")), (0, -2));
}

#[test]
fn a_repeated_release_spares_the_next_holder_with_the_same_value() {
    let stage = Stage::new();
    let own = non_waiting("a").token;
    let release = || call(&stage, lua::cancel(), 6, &[&own, "0", "release"]);
    take(&stage, &own, "0");
    assert_eq!(release(), Value::Int(2));
    stage.send::<()>("SET L job");
    assert_eq!(release(), Value::Int(0), "[broken promise]");
}
