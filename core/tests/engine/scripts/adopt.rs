//! The scripts that take a lock over: `adopt` from a detached lease, and `supersede` from a marker.

use super::lua;
use super::stage::{Stage, TTL, non_waiting, polling, request};

/// Has `client` adopt the lease of `a` with this fence. Returns the new fence; `None` if refused.
fn adopt(stage: &Stage, client: &str, fence: i64) -> Option<i64> {
    let mut command = stage.command(lua::adopt(), 4);
    command.arg(&request(client).token).arg(TTL).arg(&request("a").token).arg(fence).arg("");
    let reply = stage.call(&command).unwrap();
    if reply.as_sequence().is_some() { None } else { Some(redis::from_redis_value(reply).unwrap()) }
}

#[test]
fn a_repeated_adoption_gets_the_same_grant_and_no_other_token_gets_one() {
    let stage = Stage::new();
    let old = stage.acquire(&non_waiting("a")).fence();
    stage.acquire(&polling("waiter"));
    assert_eq!(adopt(&stage, "b", old + 1), None);
    let new = adopt(&stage, "b", old).unwrap();
    assert!(new > old);
    assert_eq!([adopt(&stage, "b", old), adopt(&stage, "c", old)], [Some(new), None]);
    assert_eq!(stage.queue().len(), 1);
}

#[test]
fn a_free_lock_is_not_adopted() {
    let stage = Stage::new();
    let old = stage.acquire(&non_waiting("a")).fence();
    stage.release(&request("a"));
    assert_eq!((adopt(&stage, "b", old), stage.holder()), (None, None));
}

#[test]
fn without_memory_a_lease_is_adopted() {
    let stage = Stage::new();
    let old = stage.acquire(&non_waiting("a")).fence();
    stage.out_of_memory();
    assert!(adopt(&stage, "b", old).unwrap() > old);
}

#[test]
fn a_late_marker_does_not_replace_a_newer_one() {
    let stage = Stage::new();
    stage.acquire(&non_waiting("old"));
    let id = sha1_smol::Sha1::from(&request("old").token).digest().to_string();
    for marker in ["new", "late"] {
        let mut command = stage.command(lua::supersede(), 4);
        stage.call(command.arg(&request(marker).token).arg(TTL).arg(&id[..8]).arg("")).unwrap();
        assert_eq!(stage.holder(), Some(request("new").token));
    }
}
