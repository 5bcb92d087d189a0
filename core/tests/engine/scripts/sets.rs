//! `acquire_set` and `acquire_shared_set`, on the lock `first` and then the stage's own.

use redis::{RedisResult, Value};

use super::lua;
use super::stage::{Stage, TTL, non_waiting, polling, request};

fn attempt(stage: &Stage) -> RedisResult<Vec<String>> {
    let mut command = redis::cmd("EVAL");
    command.arg(&lua::acquire_set().plain.source).arg(8);
    let first = ["first", "{first}:fl:f", "{first}:fl:q", "{first}:fl:w"];
    for kind in [0, 2, 1, 3] {
        command.arg(first[kind]).arg(&stage.keys()[kind]);
    }
    command.arg(request("one").token).arg(request("two").token).arg("").arg("");
    stage
        .call(command.arg(1).arg(TTL).arg(""))
        .map(|reply: Value| redis::from_redis_value(reply).unwrap())
}

#[test]
fn a_repeated_request_gets_the_same_grants() {
    let stage = Stage::new();
    let granted = attempt(&stage).unwrap();
    assert_eq!((&*granted[0], &*granted[2]), ("quick", "0"));
    let repeated = attempt(&stage).unwrap();
    assert_eq!((&*repeated[0], &repeated[1], &repeated[3]), ("set", &granted[1], &granted[1]));
}

#[test]
fn a_record_ahead_of_the_clock_ends_the_fast_path_of_a_set() {
    let stage = Stage::new();
    stage.set_record("8000000000000000 1000 old");
    let granted = attempt(&stage).unwrap();
    assert_eq!((&*granted[0], &*granted[3]), ("set", "8000000000000001"));
    assert_eq!(stage.send::<i64>("EXISTS first L"), 2);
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

/// Requests the lock `first` as a writer, two slots of `pool`, and the stage's own lock as a reader.
fn shared_attempt(stage: &Stage) -> RedisResult<Vec<String>> {
    let mut command = redis::cmd("EVAL");
    command.arg(&lua::acquire_shared_set().plain.source).arg(24);
    for lock in ["first", "pool", "pool"] {
        command
            .arg(lock)
            .arg(&["f", "q", "w", "h", "i"].map(|side| format!("{{{lock}}}:fl:{side}")));
    }
    command.arg(&stage.keys());
    for token in ["fl1-a", "fl1-b:2", "fl1-c:2", "fl1-d:r"] {
        command.arg(format!("{token} {TTL} a label"));
    }
    stage.call(command.arg("")).map(|reply: Value| redis::from_redis_value(reply).unwrap())
}

#[test]
fn a_repeated_request_gets_the_same_slots() {
    let stage = Stage::new();
    let granted = shared_attempt(&stage).unwrap();
    assert_eq!([0, 4, 6].map(|at| &*granted[at]), ["holders", "0", "1"]);
    assert_eq!(shared_attempt(&stage).unwrap(), granted);
}

#[test]
fn a_lock_without_fences_left_undoes_the_earlier_slots() {
    let stage = Stage::new();
    stage.set_record("9007199254740991 1000 old");
    assert_eq!(shared_attempt(&stage).unwrap_err().code(), Some("FENCELIMIT"));
    assert_eq!(stage.send::<i64>("EXISTS first pool {pool}:fl:h L"), 0);
}

#[test]
fn a_set_that_finds_room_for_only_some_of_its_slots_takes_nothing() {
    let stage = Stage::new();
    stage.send::<()>("SET pool fl1-other:2 PX 60000");
    assert_eq!(shared_attempt(&stage).unwrap(), ["taken", "2"]);
    assert_eq!(stage.send::<i64>("EXISTS first {pool}:fl:h L"), 0);
}
