//! In the form that clients send, each script ends its reply with an id of the request.

use redis::Value;

use super::lua::{self, Script};
use super::stage::{Stage, non_waiting, request};

/// Calls a script on the lock as a client does.
fn call(stage: &Stage, script: &Script, keys: usize, args: &[&str]) -> Value {
    let mut load = redis::cmd("SCRIPT");
    assert_eq!(
        stage.call(load.arg("LOAD").arg(&script.marked.source)).unwrap(),
        text(&script.marked.sha1)
    );
    let mut cmd = redis::cmd("EVALSHA");
    cmd.arg(&script.marked.sha1).arg(keys).arg(&stage.keys()[..keys]).arg(args);
    stage.call(&cmd).unwrap()
}

fn text(text: &str) -> Value {
    Value::BulkString(text.into())
}

#[test]
fn an_answer_ends_with_the_owners_token_or_with_the_requests_number() {
    let stage = Stage::new();
    let (owner, other) = (non_waiting("a").token, request("b").token);
    let Value::BulkString(held) = call(&stage, lua::acquire(), 4, &[&owner, "10000"]) else {
        panic!("not held")
    };
    assert_eq!(String::from_utf8(held).unwrap(), format!("{}{owner}", stage.last_grant().0));
    let Value::Array(busy) = call(&stage, lua::acquire(), 4, &[&other, "10000"]) else {
        panic!("not busy")
    };
    assert_eq!((&busy[0], busy.last()), (&text("busy"), Some(&text(&other))));
    // A result of 1 is omitted, so the reply is only the request's id.
    assert_eq!(call(&stage, lua::extend(), 2, &[&owner, "10000", "77"]), text("77"));
    assert_eq!(call(&stage, lua::extend(), 2, &[&other, "10000", "78"]), text("078"));
    assert_eq!(call(&stage, lua::release(), 4, &[&other]), text(&format!("0{other}")));
    assert_eq!(call(&stage, lua::release(), 4, &[&owner]), text(&owner));
    assert_eq!(
        call(&stage, lua::inspect(), 6, &["79"]),
        Value::Array(vec![Value::Int(0), text("79")])
    );
}
