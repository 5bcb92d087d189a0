//! Compares the scripts for sets of readers and slots with those for one lock: a set must do what
//! its claims would do one after another.

use std::cell::RefCell;

use fencelock::model;
use fencelock_reference::compare::{START_US, cases, check};
use fencelock_reference::scripted::LOCKS;
use fencelock_reference::{FakeServer, Keyspace, Scripts, Server};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use redis::Value;

/// The lock of a claim, the end of its token, and its TTL in ms.
type Wanted = (usize, &'static str, i64);

#[derive(Clone, Debug)]
enum Step {
    /// Requests these locks. The flag says whether the caller waits.
    Acquire(Vec<Wanted>, bool),
    /// Repeats an earlier request, whose index is taken modulo their number.
    Repeat(usize),
    /// Releases the claims of an earlier request.
    Release(usize),
    /// This many ms pass.
    Wait(i64),
}

#[derive(Clone, Debug)]
struct Claim {
    lock: usize,
    token: String,
    ttl: i64,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let of_lock = |lock: usize| {
        let mode = select(vec!["", ":r", ":r", ":2", ":5", ":5"]);
        (mode, select(vec![500, 5000]), 0_usize..4).prop_map(move |(mode, ttl, count)| {
            let may_repeat = matches!(mode, ":2" | ":5");
            vec![(lock, mode, ttl); if may_repeat { count } else { count / 2 }]
        })
    };
    let set = [0, 1, 2].map(of_lock).prop_map(|parts| parts.concat());
    let set = set.prop_filter("a set has a lock", |claims| !claims.is_empty());
    let step = prop_oneof![
        5 => (set, prop::bool::weighted(0.3)).prop_map(|(set, waits)| Step::Acquire(set, waits)),
        1 => any::<usize>().prop_map(Step::Repeat),
        4 => any::<usize>().prop_map(Step::Release),
        1 => (0_i64..3000).prop_map(Step::Wait),
    ];
    vec(step, 1..40)
}

fn run(server: &mut FakeServer, name: &str, claims: &[Claim], args: &[String]) -> Value {
    let script = model::scripts().into_iter().find(|script| script.name == name);
    let keys: Vec<_> = claims.iter().flat_map(|claim| LOCKS[claim.lock]).collect();
    server.run(script.map_or("", |script| script.sha1), &keys, args)
}

fn word(text: &str) -> Value {
    Value::BulkString(text.into())
}

/// Requests one lock, and returns its fence and slot, or else the reply's parts.
fn acquire_one(
    server: &mut FakeServer,
    claim: &Claim,
    place: &str,
) -> Result<[Value; 2], Vec<Value>> {
    let args = [claim.token.clone(), claim.ttl.to_string(), place.to_owned(), "a b".to_owned()];
    match run(server, "acquire_shared", std::slice::from_ref(claim), &args) {
        Value::Array(parts) if parts[0] == word("held") => Ok([parts[1].clone(), parts[2].clone()]),
        Value::Array(parts) => Err(parts),
        fence => Ok([fence, Value::Int(0)]),
    }
}

/// Requests the locks one by one, and returns the reply that a set must give.
fn acquire_each(server: &mut FakeServer, claims: &[Claim], place: &str) -> Vec<Value> {
    let mut reply = vec![word("holders")];
    for (index, claim) in (0..).zip(claims) {
        match acquire_one(server, claim, if index == 0 { place } else { "" }) {
            Ok(grant) => reply.extend(grant),
            Err(parts) if parts[0] != word("busy") => return parts,
            Err(_) if place.is_empty() => return vec![word("taken"), Value::Int(index)],
            Err(_) => break,
        }
    }
    reply
}

/// Whether each claim holds its lock.
fn are_held(server: &mut FakeServer, claims: &[Claim]) -> Vec<bool> {
    let before = server.keyspace.clone();
    let is_held = |claim: &Claim| {
        let args = [claim.token.clone()];
        run(server, "release_shared", std::slice::from_ref(claim), &args) != Value::Int(0)
    };
    let held = claims.iter().map(is_held).collect();
    server.keyspace = before;
    held
}

/// What `inspect` shows of each lock.
fn inspect_all(server: &mut FakeServer) -> [Value; 3] {
    [0, 1, 2]
        .map(|lock| run(server, "inspect", &[Claim { lock, token: String::new(), ttl: 0 }], &[]))
}

/// Removes the slots from the reply to a set.
fn without_slots(reply: &[Value]) -> Vec<&Value> {
    let is_granted = reply[0] == word("holders");
    let is_slot = |at: usize| is_granted && at > 0 && at.is_multiple_of(2);
    reply.iter().enumerate().filter(|(at, _)| !is_slot(*at)).map(|(_, part)| part).collect()
}

/// `has_time_passed` allows other slots, as a set removes expired holders earlier than single claims.
fn compare_acquire(
    server: &mut FakeServer,
    claims: &[Claim],
    waits: bool,
    has_time_passed: bool,
) -> Result<(), String> {
    let place = if waits { "client P 30000 0" } else { "" };
    let before = server.keyspace.clone();
    let held_before = are_held(server, claims);
    let expected = acquire_each(server, claims, place);
    let expected_locks = inspect_all(server);
    server.keyspace = before;
    let args = claims.iter().map(|claim| format!("{} {} a b", claim.token, claim.ttl));
    let args: Vec<_> = args.chain([place.to_owned()]).collect();
    let Value::Array(reply) = run(server, "acquire_shared_set", claims, &args) else {
        return Err("the reply is no list".to_owned());
    };
    let is_refused = [word("taken"), word("kind")].contains(&expected[0]);
    let is_same = if has_time_passed {
        without_slots(&reply) == without_slots(&expected)
    } else {
        reply == expected
    };
    if !is_same {
        return Err(format!("the reply is {reply:?}, not {expected:?}"));
    }
    // The first claim of a repeated request may get its lock from the queue.
    let skipped = usize::from(waits);
    if is_refused && are_held(server, claims)[skipped..] != held_before[skipped..] {
        return Err("a refused set has got a lock".to_owned());
    }
    if !is_refused && !has_time_passed && inspect_all(server) != expected_locks {
        return Err(format!("the locks are {:?}, not {expected_locks:?}", inspect_all(server)));
    }
    Ok(())
}

fn compare_release(server: &mut FakeServer, claims: &[Claim]) -> Result<(), String> {
    let before = server.keyspace.clone();
    let release = |claim: &Claim| {
        run(
            server,
            "release_shared",
            std::slice::from_ref(claim),
            std::slice::from_ref(&claim.token),
        )
    };
    let expected = Value::Array(claims.iter().map(release).collect());
    let expected_keys = std::mem::replace(&mut server.keyspace, before);
    let tokens: Vec<_> = claims.iter().map(|claim| claim.token.clone()).collect();
    let reply = run(server, "release_shared_set", claims, &tokens);
    let is_same = reply == expected && server.keyspace == expected_keys;
    if is_same { Ok(()) } else { Err(format!("the release gives {reply:?}, not {expected:?}")) }
}

fn compare(server: &mut FakeServer, steps: &[Step]) -> Result<(), String> {
    server.keyspace = Keyspace::new(START_US);
    server.listen(0, "fl:c:client", true);
    let mut now_us = START_US;
    // The requests that may be repeated: none of their leases has expired.
    let mut recent: Vec<(Vec<Claim>, bool)> = Vec::new();
    let mut all: Vec<Vec<Claim>> = Vec::new();
    for (number, step) in steps.iter().enumerate() {
        let result = match step {
            Step::Acquire(wanted, waits) => {
                let claim = |(index, &(lock, mode, ttl)): (usize, &Wanted)| Claim {
                    lock,
                    token: format!("fl1-{number}-{index}{mode}"),
                    ttl,
                };
                let claims: Vec<_> = wanted.iter().enumerate().map(claim).collect();
                recent.push((claims.clone(), *waits));
                all.push(claims.clone());
                compare_acquire(server, &claims, *waits, now_us > START_US)
            }
            Step::Repeat(which) if !recent.is_empty() => {
                let (claims, waits) = &recent[which % recent.len()];
                compare_acquire(server, claims, *waits, now_us > START_US)
            }
            Step::Release(which) if !all.is_empty() => {
                compare_release(server, &all[which % all.len()])
            }
            Step::Repeat(_) | Step::Release(_) => Ok(()),
            Step::Wait(ms) => {
                now_us += ms * 1000;
                server.set_clock(now_us);
                recent.clear();
                Ok(())
            }
        };
        result.map_err(|problem| format!("{:?}\n{problem}", &steps[..=number]))?;
    }
    server.received();
    Ok(())
}

#[test]
fn a_set_does_what_its_claims_would_do_alone() {
    let server = RefCell::new(FakeServer::new(Scripts::new()));
    check(cases(300), &steps(), |steps| compare(&mut server.borrow_mut(), &steps));
}
