//! `acquire_set`, on the lock `first` and then the stage's own.

use redis::{RedisResult, Value};

use super::lua;
use super::stage::{Stage, TTL, non_waiting, polling, request};

fn attempt(stage: &Stage) -> RedisResult<Vec<String>> {
    let mut command = redis::cmd("EVAL");
    command.arg(&lua::acquire_set().plain.source).arg(8);
    command.arg(&["first", "{first}:fl:f", "{first}:fl:q", "{first}:fl:w"]).arg(&stage.keys()[..4]);
    for name in ["one", "two"] {
        command.arg(request(name).token).arg(TTL).arg("").arg("");
    }
    stage.call(command.arg("")).map(|reply: Value| redis::from_redis_value(reply).unwrap())
}

#[test]
fn a_repeated_request_gets_the_same_grants() {
    let stage = Stage::new();
    let granted = attempt(&stage).unwrap();
    assert_eq!((&*granted[0], granted.len()), ("set", 5));
    assert_eq!(attempt(&stage).unwrap(), granted);
}

#[test]
fn a_set_passes_no_waiter_and_then_takes_nothing() {
    let stage = Stage::new();
    stage.acquire(&non_waiting("holder"));
    stage.acquire(&polling("waiter"));
    stage.release(&request("holder"));
    assert_eq!(stage.holder(), None, "the lock stays free until its waiter polls");
    assert_eq!(attempt(&stage).unwrap(), ["taken", "1"]);
    assert_eq!(stage.send::<i64>("EXISTS first {first}:fl:f L"), 0);
}

#[test]
fn a_lock_without_fences_left_undoes_the_earlier_grants() {
    let stage = Stage::new();
    stage.set_record("9007199254740991 1000 old");
    assert_eq!(attempt(&stage).unwrap_err().code(), Some("FENCELIMIT"));
    assert_eq!(stage.send::<i64>("EXISTS first L"), 0);
}
