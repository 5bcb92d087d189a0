//! The permissions in docs/stores/redis-operations.md suffice for everything that a client does,
//! and errors name each missing permission.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use fencelock::blocking::Client;
use fencelock::{Error, ErrorKind, Result};

use crate::common::{
    HANG_LIMIT, LONG_TTL, RENEWED_TTL, Stage, assert_holds_for, eventually, patient,
};
use crate::proxy::{self, Action};
use crate::several;

/// Documented permissions that `run_lifecycle` doesn't need. It fails without any of the others.
const OPTIONAL_RULES: [&str; 15] = [
    // These are always allowed, or serve other setups, such as TLS without a password.
    "+ping",
    "+hello",
    "+auth",
    "+spublish",
    "+pubsub|shardnumsub",
    "+script|load",
    "+unsubscribe",
    // Needed only when an acquire is retried after a lost reply, or a fence is ahead of the clock.
    "+zscore",
    "+hmget",
    // Only for bundles, which a client can do without.
    "+client|info",
    "+mget",
    // Without messages, waiters poll.
    "+subscribe",
    "+publish",
    "+pubsub|numsub",
    // Only to learn of a flush before the next renewal.
    "+client|tracking",
];

/// The documented rules without `+info`, which some providers withhold.
pub(crate) fn rules(stage: &Stage) -> Vec<String> {
    let page = include_str!("../../../docs/stores/redis-operations.md");
    let line = page.lines().find_map(|line| line.strip_prefix("    ACL SETUSER app on >secret "));
    let folders = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs")).unwrap();
    for file in folders.filter_map(|folder| folder.unwrap().path().read_dir().ok()).flatten() {
        let text = std::fs::read_to_string(file.unwrap().path()).unwrap_or_default();
        let mut copies =
            text.lines().filter_map(|copy| copy.split_once("ACL SETUSER app on >secret "));
        assert!(copies.all(|(_, rules)| Some(rules) == line), "each page has the same line");
    }
    let old = stage.server.is_redis_6();
    let known = |rule: &&str| !old || !["+spublish", "+pubsub|shardnumsub"].contains(rule);
    line.unwrap()
        .split(' ')
        .filter(known)
        .filter(|rule| *rule != "+info")
        .map(str::to_owned)
        .collect()
}

/// Creates a user with the password `secret` and these ACL rules.
pub(crate) fn grant(stage: &Stage, user: &str, rules: &[String]) {
    stage.query::<String>(&format!("ACL SETUSER {user} on >secret {}", rules.join(" ")));
}

fn connect(stage: &Stage, user: &str, query: &str) -> Result<Client> {
    let url = format!("redis://{user}:secret@127.0.0.1:{}/1{query}", stage.server.port());
    Client::connect_with(&url, patient())
}

/// Connects, acquires, waits, inspects, renews and releases. Returns the first error.
fn run_lifecycle(stage: &Stage, user: &str, query: &str) -> Result<()> {
    let (holder, other) = (connect(stage, user, query)?, connect(stage, user, query)?);
    let lease = holder.lock(user).ttl(LONG_TTL).acquire()?;
    let waiter = other.lock(user).ttl(RENEWED_TTL);
    let waiting = std::thread::spawn(move || waiter.acquire_timeout(HANG_LIMIT));
    let mut seen = Ok(());
    eventually("it waits, or can't", || {
        waiting.is_finished()
            || match holder.inspect(user) {
                Ok(looked) => looked.waiters == 1,
                Err(error) => {
                    seen = Err(error);
                    true
                }
            }
    });
    // A poll moves the heartbeat deadline, which is stored with the waiters.
    let mut observer = stage.server.connection();
    redis::cmd("SELECT").arg(1).exec(&mut observer).unwrap();
    let read = redis::Cmd::hvals(format!("{{{}{user}}}:fl:w", holder.prefix()));
    let mut entries = || read.query::<Vec<String>>(&mut observer).unwrap();
    let joined = entries();
    eventually("it polls", || waiting.is_finished() || entries() != joined);
    // The first call of a script on a connection has its source, and only the next one its hash.
    let renewed = lease.renew().and_then(|()| lease.renew());
    let released = lease.release();
    let next = waiting.join().unwrap();
    let polled = next.and_then(|lease| lease.release());
    seen.and(renewed).and(released).and(polled)
}

fn assert_denied(error: &Error, rule: &str) {
    assert_eq!(error.kind(), ErrorKind::Denied, "without {rule}: {error}");
    let text = error.to_string();
    // Redis 6.2 knows no subcommands.
    let named = rule.split('|').next().unwrap();
    assert!(text.contains(&format!("lacks the permission {named}")), "without {rule}: {text}");
    assert!(text.contains("ACL SETUSER"), "{text}");
}

#[test]
fn the_documented_acl_rules_suffice() {
    let stage = Stage::new();
    let rules = rules(&stage);
    grant(&stage, "app", &rules);
    for query in ["", "?protocol=2"] {
        run_lifecycle(&stage, "app", query).unwrap();
    }
}

#[test]
fn an_acquire_of_a_forbidden_key_is_not_withdrawn() {
    let stage = Stage::new();
    let rules: Vec<_> = rules(&stage).iter().map(|rule| rule.replace("~*", "~*shop:*")).collect();
    grant(&stage, "app", &rules);
    let client = connect(&stage, "app", "").unwrap();
    let error = client.lock("other").try_acquire().unwrap_err();
    // Only an ambiguous acquire is withdrawn, and each cancel would be denied as well.
    assert_eq!((error.kind(), error.is_ambiguous()), (ErrorKind::Denied, false), "{error}");
}

#[test]
fn each_missing_command_is_named() {
    let stage = Stage::new();
    let all = rules(&stage);
    let commands: Vec<&String> = all.iter().filter(|rule| rule.starts_with('+')).collect();
    assert!(commands.len() > 25, "{commands:?}");
    std::thread::scope(|scope| {
        for (number, missing) in commands.into_iter().enumerate() {
            let rest: Vec<String> = all.iter().filter(|rule| *rule != missing).cloned().collect();
            let stage = &stage;
            scope.spawn(move || {
                let user = format!("app{number}");
                grant(stage, &user, &rest);
                match run_lifecycle(stage, &user, "") {
                    Ok(()) => assert!(OPTIONAL_RULES.contains(&missing.as_str()), "{missing}"),
                    Err(error) => assert_denied(&error, missing),
                }
            });
        }
    });
}

#[test]
fn a_missing_eval_permission_is_named() {
    let stage = Stage::new();
    let mut rules = rules(&stage);
    rules.retain(|rule| rule != "+eval");
    grant(&stage, "app", &rules);
    assert_denied(&run_lifecycle(&stage, "app", "").unwrap_err(), "+eval");
}

#[test]
fn a_user_without_channels_gets_locks_by_polling() {
    let stage = Stage::new();
    stage.query::<()>("ACL SETUSER app on >secret resetchannels ~* +@all");
    for query in ["", "?protocol=2"] {
        run_lifecycle(&stage, "app", query).unwrap();
    }
}

#[test]
fn missing_keys_are_named() {
    let stage = Stage::new();
    let rules: Vec<_> = rules(&stage).iter().map(|rule| rule.replace("~*", "~other:*")).collect();
    grant(&stage, "app", &rules);
    assert_denied(&run_lifecycle(&stage, "app", "").unwrap_err(), "~*");
}

#[test]
fn a_prefix_keeps_a_user_to_its_own_keys() {
    let stage = Stage::new();
    let mut rules = rules(&stage);
    rules.retain(|rule| rule != "~*");
    rules.extend(["~app:*".to_owned(), "~{app:*".to_owned()]);
    grant(&stage, "app", &rules);
    run_lifecycle(&stage, "app", "?prefix=app%3A").unwrap();
    assert_denied(&run_lifecycle(&stage, "app", "").unwrap_err(), "~");
}

/// After a failed login, the connection must not act as the default user, who may write to database 0.
/// Connects without a prefix, as a user whose keys must begin with `app:`, or fit the `further` rule.
fn connect_to_own_keys(stages: &[Stage], port: u16, further: &str) -> Client {
    for stage in stages {
        stage.query::<()>(&format!("ACL SETUSER default resetkeys ~app:* ~{{app:* {further}"));
    }
    Client::connect_with(&format!("redis://127.0.0.1:{port}"), patient()).unwrap()
}

#[test]
fn a_set_is_one_script_if_the_acl_denies_the_watermark() {
    for (stem, has_lane) in [("app:", true), ("app:{tenant}:", false), ("{app:1}:", false)] {
        let stages = [Stage::new()];
        // A caller's own connection checks its server by such a key.
        let further = if has_lane { "~fl:c:*" } else { "on" };
        let client = connect_to_own_keys(&stages, stages[0].server.port(), further);
        if has_lane {
            stages[0].await_connection_for(&client, "app:warm");
        }
        let locks = (0..100).map(|number| client.lock(format!("{stem}{number}")).ttl(LONG_TTL));
        let try_set = || client.lock_all(locks).try_acquire().unwrap().unwrap();
        let (_leases, calls) = stages[0].count_script_calls(try_set);
        assert!(calls <= 2, "{calls} calls for {stem}");
    }
}

#[test]
fn a_narrow_acl_does_not_hide_the_servers_behind_a_proxy() {
    let stages = [Stage::new(), Stage::new()];
    let ports = stages.iter().map(|stage| stage.server.port()).collect();
    let port = proxy::start(ports, |words| match &*words[0] {
        b"EVAL" | b"EVALSHA" => Action::Pass(usize::from(words[3].contains(&b'1'))),
        _ => Action::Pass(0),
    });
    let client = connect_to_own_keys(&stages, port, "on");
    let _leases = several::set(&client, "app:0 app:1").try_acquire().unwrap().unwrap();
    assert_eq!(stages.each_ref().map(|stage| stage.query::<u8>("EXISTS app:0 app:1")), [1, 1]);
}

#[test]
fn a_failed_login_never_acquires_as_the_default_user() {
    let stage = Stage::new();
    grant(&stage, "app", &rules(&stage));
    let client = connect(&stage, "app", "").unwrap();
    let lock = client.lock("a").ttl(Duration::from_secs(600));
    lock.acquire().unwrap().release().unwrap();
    stage.query::<String>("ACL SETUSER app resetpass >another");
    for _ in 0..3 {
        stage.query::<u64>("CLIENT KILL USER app");
        assert_eq!(lock.try_acquire().unwrap_err().kind(), ErrorKind::Denied);
        let keys: String = stage.query("INFO keyspace");
        assert!(keys.contains("db1:keys=3,") && !keys.contains("db0"), "fences and memo: {keys}");
    }
}

#[test]
fn a_user_who_loses_its_channels_keeps_its_leases() {
    let stage = Stage::new();
    grant(&stage, "app", &rules(&stage));
    let client = connect(&stage, "app", "").unwrap();
    let lease = client.lock("a").ttl(RENEWED_TTL).acquire().unwrap();
    stage.query::<String>("ACL SETUSER app resetchannels");
    stage.query::<u64>("CLIENT KILL USER app");
    assert_holds_for(RENEWED_TTL, || lease.is_held());
    lease.release().unwrap();
}

#[test]
fn a_wrong_password_is_reported_as_a_password_error() {
    let stage = Stage::new();
    grant(&stage, "app", &rules(&stage));
    let url = format!("redis://app:canary@127.0.0.1:{}/1", stage.server.port());
    let Err(error) = Client::connect(&url) else { panic!("it was let in") };
    assert_eq!(error.kind(), ErrorKind::Denied);
    assert!(error.to_string().contains("password") && !error.to_string().contains("canary"));
}
