//! The scripts of released clients, on a key that has a fixed expiry.

use std::process::Command;

use fencelock::TokenAction::Release;
use redis::Value;

use super::{HOUR, MINUTE, endless, finish, fixed, queue, set, take, with_token};
use crate::common::Stage;
use crate::either::{Kind, on_both_clients};

pub(crate) const RELEASES: [&str; 2] = ["f35c339", "ef130c7e"];
const KEYS: [&str; 6] = ["a", "{a}:fl:f", "{a}:fl:q", "{a}:fl:w", "{a}:fl:h", "{a}:fl:i"];
pub(crate) const TOKEN: &str = "fl1-0000000000000000000000";
/// The queue argument of a client that polls, and so needs no subscription.
const PLACE: &str = "old - 30000 0";

/// Runs a script from a released commit, without the suffix that identifies its reply.
pub(crate) fn run(stage: &Stage, release: &str, script: &str, arguments: &[&str]) -> Value {
    let file = |name: &str| {
        let path = format!("{release}:core/src/backend/redis/lua/{name}.lua");
        let shown = Command::new("git").args(["show", &path]).output().unwrap();
        assert!(shown.status.success(), "git can't show {path}; fetch the whole history");
        String::from_utf8(shown.stdout).unwrap()
    };
    let mut source = file(script);
    for part in ["quick", "common", "shared"] {
        let line = format!("\n--@{part}\n");
        if source.contains(&line) {
            source = source.replacen(&line, &format!("\n{}\n", file(part)), 1);
        }
    }
    let keys = if script == "extend" { &KEYS[..2] } else { &KEYS[..] };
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
    let busy = run(stage, release, "acquire", &[TOKEN, "1000", "", ""]);
    assert!(contains_word(&busy, "busy"), "[broken promise] {busy:?}");
    assert!(contains_word(
        &run(stage, release, "acquire_shared", &[&reader, "1000", "", ""]),
        "busy"
    ));
    assert!(contains_word(&run(stage, release, "acquire", &[TOKEN, "1000", PLACE, ""]), "queued"));
    assert!(contains_word(
        &run(stage, release, "poll", &["old", "30000", TOKEN, "1000"]),
        "queued"
    ));
    run(stage, release, "inspect", &[]);
    assert_eq!(run(stage, release, "cancel", &[TOKEN]), Value::Int(1));
}

on_both_clients!(older_clients_never_shorten_a_fixed_expiry);
fn older_clients_never_shorten_a_fixed_expiry(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    for release in RELEASES {
        for settings in [fixed(MINUTE), with_token("job", fixed(MINUTE)), endless()] {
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
                redis::from_redis_value(run(&stage, release, "acquire", &[TOKEN, "1000", "", ""]))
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
        run(&stage, release, "acquire", &[TOKEN, "60000", "", ""]);
        assert!(client.try_acquire("a", &fixed(HOUR)).unwrap().is_none(), "[broken promise]");
        let waiter = queue(&client, "a", &fixed(HOUR), 1);
        assert_eq!(run(&stage, release, "release", &[TOKEN]), Value::Int(2));
        let token = finish(waiter).abandon();
        assert_eq!(run(&stage, release, "extend", &[&token, "7200000"]), Value::Int(1));
        contend(&stage, release);
        assert!(stage.query::<i64>("TTL a") > 7100);
        assert_eq!(run(&stage, release, "release", &[&token]), Value::Int(1));

        let theirs = "fl1-1111111111111111111111";
        run(&stage, release, "acquire", &[theirs, "60000", "", ""]);
        client.act("a", theirs, set(48 * HOUR)).unwrap().unwrap();
        contend(&stage, release);
        assert!(stage.query::<i64>("TTL a") > 47 * 3600, "[broken promise] {release} has cut it");
        client.act("a", theirs, Release).unwrap().unwrap();
    }
    take(&client, "a", &fixed(HOUR));
}
