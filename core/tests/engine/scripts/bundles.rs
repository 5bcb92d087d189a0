//! A bundle does with a lock what the script for one request does, whatever state the lock is in.

use redis::{Cmd, Value};

use super::lua::{self, Script};
use super::stage::{Listener, Stage, TTL, request};

/// Prepares a state of the lock. The listener keeps its waiter alive.
type State = fn(&Stage) -> Option<Listener>;

fn held_by(stage: &Stage, name: &str) -> Option<Listener> {
    stage.acquire(&request(name)).fence();
    None
}

const STATES: [State; 7] = [
    |_| None,
    |stage| held_by(stage, "a"),
    |stage| held_by(stage, "b"),
    |stage| held_by(stage, "a").or(Some(stage.queued(&request("c")))),
    |stage| held_by(stage, "b").or(Some(stage.queued(&request("c")))),
    |stage| {
        let waiter = held_by(stage, "b").or(Some(stage.queued(&request("c"))));
        stage.send::<()>("DEL L");
        waiter
    },
    |stage| {
        stage.set_record("8000000000000000 1000 fl1-x ");
        None
    },
];

/// The answer and what is stored afterwards, without the times in them.
fn outcome(prepare: State, command: impl Fn(&Stage) -> Cmd) -> (String, String) {
    let stage = Stage::new();
    let _waiter = prepare(&stage);
    let answer = stage.call(&command(&stage)).unwrap();
    let is_ahead = stage.record().is_some_and(|record| record.starts_with('8'));
    let stored = (stage.holder(), stage.record(), is_ahead, stage.queue());
    (without_times(&format!("{answer:?}")), without_times(&format!("{stored:?}")))
}

fn without_times(text: &str) -> String {
    let parts = text.split_inclusive(|letter: char| !letter.is_ascii_digit());
    parts.map(|part| if part.len() > 4 { "TIME" } else { part }).collect()
}

fn assert_same_outcome(
    alone: &'static Script,
    bundle: &'static Script,
    keys: &[usize],
    arguments: &[&str],
) {
    let token = request("a").token;
    let command = |stage: &Stage, script: &Script, keys: &[usize]| {
        let keys: Vec<_> = keys.iter().map(|&at| stage.keys()[at].clone()).collect();
        let mut command = redis::cmd("EVAL");
        command.arg(&script.plain.source).arg(keys.len()).arg(keys).arg(&token).arg(arguments);
        command
    };
    for (number, state) in STATES.into_iter().enumerate() {
        let (answer, stored) = outcome(state, |stage| command(stage, alone, &[0, 1, 2, 3]));
        // Where `release` returns 0, a bundle returns nil, and the client sends that request on its own.
        let answer = if answer == format!("{:?}", Value::Int(0)) { "nil" } else { &answer };
        let bundled = outcome(state, |stage| command(stage, bundle, keys));
        assert_eq!(bundled, (format!("array([{answer}])"), stored), "state {number}");
    }
}

#[test]
fn a_bundle_acquires_as_acquire_does() {
    let ttl = TTL.to_string();
    assert_same_outcome(lua::acquire(), lua::acquire_bundle(), &[0, 2, 1], &[&ttl]);
    assert_same_outcome(
        lua::acquire(),
        lua::acquire_bundle(),
        &[0, 2, 1],
        &[&ttl, "a P 10000 0", "a label"],
    );
}

#[test]
fn a_bundle_releases_as_release_does() {
    assert_same_outcome(lua::release(), lua::release_bundle(), &[0, 2, 1], &[]);
}
