//! Runs the property test of `src/sharing.rs` on the scripts and on the embedded store.

use std::cell::RefCell;

use fencelock_reference::compare::{START_US, cases, check};
use fencelock_reference::sharing::{check_sharing_steps, steps};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

use fencelock_reference::{Embedded, FakeServer, Keyspace, Scripted, Scripts};

#[test]
fn the_scripts_keep_the_sharing_rules() {
    let locks = RefCell::new(Scripted::new(FakeServer::new(Scripts::new())));
    check(cases(600), &steps(), |steps| {
        let locks = &mut *locks.borrow_mut();
        locks.server.keyspace = Keyspace::new(START_US);
        check_sharing_steps(locks, &steps)
    });
}

#[test]
fn the_embedded_store_does_so_too() {
    check_sharing(Embedded::in_memory());
}

#[test]
fn a_file_keeps_the_sharing_rules() {
    let dir = std::env::temp_dir().join(format!("fl-sharing-{}", std::process::id()));
    std::fs::create_dir_all(&dir).unwrap();
    check_sharing(Embedded::in_file(&dir.join("locks.db")).unwrap());
    std::fs::remove_dir_all(dir).unwrap();
}

fn check_sharing(store: Embedded) {
    let store = RefCell::new(store);
    check(cases(300), &steps(), |steps| {
        let store = &mut *store.borrow_mut();
        store.reset().map_err(|error| error.to_string())?;
        check_sharing_steps(store, &steps)
    });
}

/// Planted bugs: a script's name (empty for all scripts), a text in it, and its replacement. Each
/// breaks a rule of `core/src/protocol/redis/README.md`.
const BUGS: [(&str, &str, &str); 9] = [
    ("", "  call('DEL', H, I)\n  set_lease_end(", "  set_lease_end("),
    (
        "",
        "record_grant(fence, math.max(longest_ttl(mark), ttl), mark, '')",
        "record_grant(fence, ttl, mark, '')",
    ),
    ("", "    call('PEXPIRE', L, math.max(1, math.min(latest - now, longest_ttl(mark))))\n", ""),
    ("", "    remove_shared_holder(first, mark)\n", "    return nil\n"),
    ("", "  call('ZREM', H, 'free' .. slot)\n", ""),
    ("", "if mark ~= 'fl1-=:r' then call('ZADD', H, slot, 'free' .. slot) end", ""),
    ("", "if not sharing or sharing_mode(holder) ~= sharing then return nil end", ""),
    ("cancel", "\ntry_admit_waiters()\n", "\nif held or not holder then try_admit_waiters() end\n"),
    ("release_shared", "local count = try_admit_waiters()", "local count = 0"),
];

#[test]
fn a_planted_bug_in_sharing_is_found() {
    for (name, text, bug) in BUGS {
        let scripts = Scripts::with(|script, source| {
            let here = name.is_empty() || name == script;
            if here { source.replace(text, bug) } else { source.to_owned() }
        });
        let mut locks = Scripted::new(FakeServer::new(scripts));
        let (mut runner, steps) = (TestRunner::deterministic(), steps());
        let seen = (0..3000).find_map(|_| {
            locks.server.keyspace = Keyspace::new(START_US);
            check_sharing_steps(&mut locks, &steps.new_tree(&mut runner).unwrap().current()).err()
        });
        assert!(seen.is_some(), "nobody sees it: {bug:?} for {text:?}");
    }
}
