//! The scripts of released clients, on a key that has a fixed expiry.

use std::fs;

use fencelock::TokenAction::Release;
use redis::Value;

use super::{HOUR, MINUTE, endless, finish, fixed, queue, set, take, with_token};
use crate::common::Stage;
use crate::either::{Kind, on_both_clients};

pub(crate) const RELEASES: [&str; 7] =
    ["f35c339", "ef130c7e", "d5c6ccda", "e043aae4", "d5e882e5", "79aba32f", "9fe878a7"];
const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../conformance/released/lua");
/// The TTL of the older client's leases in ms, which outlasts the test.
const TTL: &str = "300000";
pub(crate) const TOKEN: &str = "fl1-0000000000000000000000";
/// The queue argument of a client that polls, and so needs no subscription.
const PLACE: &str = "old - 60000 0";

/// Returns the keys of the lock `a` that a script's title lists, as in `| KEYS L f q w [m] |`.
fn keys_of(source: &str) -> Vec<String> {
    let key = |letter| match letter {
        'L' => Some("a".to_owned()),
        'm' => Some("watermark:fl:w".to_owned()),
        'a'..='z' => Some(format!("{{a}}:fl:{letter}")),
        _ => None,
    };
    source.split('|').nth(1).unwrap().chars().filter_map(key).collect()
}

/// Returns a release's Lua file. Its folder has only the files that it has changed.
fn read_lua(release: &str, name: &str) -> String {
    let mut history = RELEASES.into_iter().rev().skip_while(|later| *later != release);
    history
        .find_map(|folder| fs::read_to_string(format!("{SCRIPTS}/{folder}/{name}.lua")).ok())
        .unwrap()
}

/// Runs a script from a released commit, without the suffix that identifies its reply.
pub(crate) fn run(stage: &Stage, release: &str, script: &str, arguments: &[&str]) -> Value {
    let mut source = read_lua(release, script);
    for part in ["retention", "trim", "quick", "common", "shared", "fixed"] {
        let line = format!("--@{part}\n");
        if source.contains(&line) {
            source = source.replacen(&line, &read_lua(release, part), 1);
        }
    }
    let keys = keys_of(&source);
    let mut command = redis::cmd("EVAL");
    command.arg(source).arg(keys.len()).arg(keys).arg(arguments);
    command.query(&mut stage.server.connection()).unwrap()
}

fn contains_word(reply: &Value, word: &str) -> bool {
    format!("{reply:?}").contains(word)
}

/// Runs each script that an older client uses on a lock that another client holds.
fn contend(stage: &Stage, release: &str) {
    let reader = format!("{TOKEN}:r");
    let busy = run(stage, release, "acquire", &[TOKEN, TTL, "", ""]);
    assert!(contains_word(&busy, "busy"), "[broken promise] {busy:?}");
    assert!(contains_word(&run(stage, release, "acquire_shared", &[&reader, TTL, "", ""]), "busy"));
    assert!(contains_word(&run(stage, release, "acquire", &[TOKEN, TTL, PLACE, ""]), "queued"));
    assert!(contains_word(&run(stage, release, "poll", &["old", "60000", TOKEN, TTL]), "queued"));
    run(stage, release, "inspect", &[]);
    assert_eq!(run(stage, release, "cancel", &[TOKEN]), Value::Int(1));
}

on_both_clients!(older_clients_never_shorten_a_fixed_expiry);
fn older_clients_never_shorten_a_fixed_expiry(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    for release in RELEASES {
        for settings in [fixed(5 * MINUTE), with_token("job", fixed(5 * MINUTE)), endless()] {
            let lease = client.acquire("a", &settings).unwrap();
            let (fence, token) = (lease.fence(), lease.abandon());
            let was_endless = stage.query::<i64>("PTTL a") == -1;
            contend(&stage, release);
            assert_eq!(
                stage.query::<i64>("PTTL a") == -1,
                was_endless,
                "[broken promise] {release}"
            );
            // This is how redis-py extends a lock.
            stage.query::<()>("PEXPIRE a 3600000");
            contend(&stage, release);
            assert!(stage.query::<i64>("TTL a") > 3500, "[broken promise] {release} has cut it");
            client.act("a", &token, Release).unwrap().unwrap();
            let next: u64 =
                redis::from_redis_value(run(&stage, release, "acquire", &[TOKEN, TTL, "", ""]))
                    .unwrap();
            assert!(next > fence, "[broken promise] the fence has fallen");
            run(&stage, release, "release", &[TOKEN]);
        }
    }
}

on_both_clients!(older_clients_hand_over_and_share_tokens);
fn older_clients_hand_over_and_share_tokens(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    for release in RELEASES {
        run(&stage, release, "acquire", &[TOKEN, TTL, "", ""]);
        assert!(client.try_acquire("a", &fixed(HOUR)).unwrap().is_none(), "[broken promise]");
        let waiter = queue(&client, "a", &fixed(HOUR), 1);
        assert_eq!(run(&stage, release, "release", &[TOKEN]), Value::Int(2));
        let token = finish(waiter).abandon();
        assert_eq!(run(&stage, release, "extend", &[&token, "7200000"]), Value::Int(1));
        contend(&stage, release);
        assert!(stage.query::<i64>("TTL a") > 7100);
        assert_eq!(run(&stage, release, "release", &[&token]), Value::Int(1));

        let theirs = "fl1-1111111111111111111111";
        run(&stage, release, "acquire", &[theirs, TTL, "", ""]);
        client.act("a", theirs, set(48 * HOUR)).unwrap().unwrap();
        contend(&stage, release);
        assert!(stage.query::<i64>("TTL a") > 47 * 3600, "[broken promise] {release} has cut it");
        client.act("a", theirs, Release).unwrap().unwrap();
    }
    take(&client, "a", &fixed(HOUR));
}
