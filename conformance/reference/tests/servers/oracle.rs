//! The scripts match the protocol, on the fake server and on a real one.

use std::cell::RefCell;

use fencelock_reference::compare::{START_US, cases, check, compare, sequence};
use fencelock_reference::locks::Features;
use fencelock_reference::scripted::{KEYS, LOCKS};
use fencelock_reference::sets::{compare_sets, set_steps};
use fencelock_reference::sharing::{check_sharing_steps, steps};
use fencelock_reference::{FakeServer, Keyspace, Scripted, Scripts};

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

use crate::real::RealServer;

#[test]
fn the_scripts_match_the_oracle() {
    let locks = RefCell::new(Scripted::new(FakeServer::new(Scripts::new())));
    check(cases(3000), &sequence(Features::REDIS), |ops| {
        let locks = &mut *locks.borrow_mut();
        locks.server.keyspace = Keyspace::new(START_US);
        compare(locks, &ops).map_err(|disagreement| disagreement.to_string())
    });
}

#[test]
fn the_scripts_match_the_oracle_on_a_real_server() {
    let keys = KEYS.map(|key| key.as_bytes().to_vec());
    let locks = RefCell::new(Scripted::new(RealServer::start(&keys)));
    check(cases(120), &sequence(Features::REDIS), |ops| {
        let locks = &mut *locks.borrow_mut();
        locks.server.reset(START_US);
        compare(locks, &ops).map_err(|disagreement| disagreement.to_string())
    });
}

#[test]
fn the_scripts_keep_the_sharing_rules_on_a_real_server() {
    let keys = KEYS.map(|key| key.as_bytes().to_vec());
    let locks = RefCell::new(Scripted::new(RealServer::start(&keys)));
    check(cases(60), &steps(), |steps| {
        let locks = &mut *locks.borrow_mut();
        locks.server.reset(START_US);
        check_sharing_steps(locks, &steps)
    });
}

/// Planted bugs: a script's name (empty for all scripts), a text in it, and its replacement.
const BUGS: [(&str, &str, &str); 12] = [
    ("release", "if call('GET', KEYS[1]) ~= ARGV[1] then return 0 end", ""),
    ("extend", "if call('GET', L) ~= token then return 0 end", ""),
    ("acquire", "if not granted and call('EXISTS', Q) == 0", "if not granted"),
    ("", "if remaining < ttl then call('PEXPIRE', L, ttl) end", "call('PEXPIRE', L, ttl)"),
    ("", "last and last.token == holder and (remaining", "last and (remaining"),
    ("", "+ 1, now_us)", "+ 1, 1)"),
    ("", "math.max(deadline or 0, now + window)", "now + window"),
    ("", "WALK_LIMIT, QUEUE_LIMIT, QUEUE_LIFE = 1000,", "WALK_LIMIT, QUEUE_LIMIT, QUEUE_LIFE = 1,"),
    ("poll", "if deadline then record_heartbeat(client, window, 0) end", ""),
    ("", "stamp == expiry_stamp() and ", ""),
    ("acquire_fixed", "(holder or call('EXISTS', Q) == 1)", "holder"),
    ("expire", "if last_client == client and", "if false and"),
];

#[test]
fn a_planted_bug_in_a_script_is_found() {
    for (name, text, bug) in BUGS {
        let scripts = Scripts::with(|script, source| {
            let here = name.is_empty() || name == script;
            if here { source.replace(text, bug) } else { source.to_owned() }
        });
        let mut locks = Scripted::new(FakeServer::new(scripts));
        let (mut runner, ops) = (TestRunner::deterministic(), sequence(Features::REDIS));
        let seen = (0..10_000).find_map(|_| {
            locks.server.keyspace = Keyspace::new(START_US);
            compare(&mut locks, &ops.new_tree(&mut runner).unwrap().current()).err()
        });
        assert!(seen.is_some(), "nobody sees it: {bug:?} for {text:?}");
    }
}

#[test]
fn sets_match_the_oracle() {
    let locks = RefCell::new(Scripted::new(FakeServer::new(Scripts::new())));
    check(cases(1000), &set_steps(), |steps| {
        let locks = &mut *locks.borrow_mut();
        locks.server.keyspace = Keyspace::new(START_US);
        compare_sets(locks, &steps)
    });
}

#[test]
fn sets_match_the_oracle_on_a_real_server() {
    let keys: Vec<_> = LOCKS.iter().flatten().map(|key| key.as_bytes().to_vec()).collect();
    let locks = RefCell::new(Scripted::new(RealServer::start(&keys)));
    check(cases(40), &set_steps(), |steps| {
        let locks = &mut *locks.borrow_mut();
        locks.server.reset(START_US);
        compare_sets(locks, &steps)
    });
}

/// Planted bugs in the scripts for sets: a text in one of them, and its replacement.
const SET_BUGS: [(&str, &str); 11] = [
    ("unpack(KEYS, 1, 2 * total)", "unpack(KEYS, 1, total)"),
    ("last:byte(17) == 32 and last < fence)", "last:byte(17) == 32)"),
    ("if nobody_waits and redis.pcall('GET', keys[i]) == tokens[i]", "if nobody_waits"),
    ("if nobody_waits and redis.pcall(", "if redis.pcall("),
    ("args[4] == 'all' and count or 0", "0"),
    ("if not client then", "if not client and i == 1 then"),
    ("call('EXISTS', L, Q) > 0", "call('EXISTS', L) > 0"),
    ("elseif holder or call('EXISTS', Q) == 1", "elseif holder"),
    ("if holder == token or fences[i] then", "if holder == token then"),
    ("if holder == token or fences[i] then", "if fences[i] then"),
    ("holders[i] and confirm_sole_holder or grant_lock", "grant_lock"),
];

#[test]
fn a_planted_bug_in_the_script_for_sets_is_found() {
    for (text, bug) in SET_BUGS {
        let scripts = Scripts::with(|script, source| {
            if script.ends_with("_set") { source.replace(text, bug) } else { source.to_owned() }
        });
        let mut locks = Scripted::new(FakeServer::new(scripts));
        let mut runner = TestRunner::deterministic();
        let steps = set_steps();
        let is_seen = (0..10_000).any(|_| {
            locks.server.keyspace = Keyspace::new(START_US);
            compare_sets(&mut locks, &steps.new_tree(&mut runner).unwrap().current()).is_err()
        });
        assert!(is_seen, "nobody sees it: {bug:?} for {text:?}");
    }
}
