//! The permissions in docs/operations.md suffice for everything that a client does, and errors name
//! each missing permission.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::{Duration, Instant};

use fencelock::blocking::Client;
use fencelock::{ClientOptions, Error, ErrorKind, Result};

use crate::common::{Stage, eventually};

const TTL: Duration = Duration::from_secs(3);

/// Documented permissions that `run_lifecycle` doesn't need. It fails without any of the others.
const OPTIONAL_RULES: [&str; 11] = [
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
];

pub(crate) fn rules(stage: &Stage) -> Vec<String> {
    let page = include_str!("../../../docs/operations.md");
    let line = page.lines().find_map(|line| line.strip_prefix("    ACL SETUSER app on >secret "));
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs")).unwrap() {
        let text = std::fs::read_to_string(file.unwrap().path()).unwrap_or_default();
        let mut copies =
            text.lines().filter_map(|copy| copy.split_once("ACL SETUSER app on >secret "));
        assert!(copies.all(|(_, rules)| Some(rules) == line), "each page has the same line");
    }
    let old = stage.server.is_redis_6();
    let known = |rule: &&str| !old || !["+spublish", "+pubsub|shardnumsub"].contains(rule);
    line.unwrap().split(' ').filter(known).map(str::to_owned).collect()
}

/// Creates a user with the password `secret` and these ACL rules.
pub(crate) fn grant(stage: &Stage, user: &str, rules: &[String]) {
    stage.query::<String>(&format!("ACL SETUSER {user} on >secret {}", rules.join(" ")));
}

fn connect(stage: &Stage, user: &str, query: &str) -> Result<Client> {
    let url = format!("redis://{user}:secret@127.0.0.1:{}/1{query}", stage.server.port());
    let soon = Duration::from_secs(5);
    Client::connect_with(&url, ClientOptions::new().response_timeout(soon))
}

/// Connects, acquires, waits, inspects, renews and releases. Returns the first error.
fn run_lifecycle(stage: &Stage, user: &str, query: &str) -> Result<()> {
    let (holder, other) = (connect(stage, user, query)?, connect(stage, user, query)?);
    let lock = |client: &Client| client.lock(user).ttl(TTL);
    let lease = lock(&holder).acquire()?;
    let waiter = lock(&other);
    let waiting = std::thread::spawn(move || waiter.acquire_timeout(Duration::from_secs(8)));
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
    // The waiter polls after a third of the TTL.
    let end = Instant::now() + TTL / 3 + Duration::from_millis(300);
    eventually("it polls", || waiting.is_finished() || Instant::now() > end);
    let renewed = lease.renew();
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
fn missing_channels_and_keys_are_named() {
    let stage = Stage::new();
    let all = rules(&stage);
    for (taken, query) in [("&fl:c:*", ""), ("&fl:c:*", "?protocol=2"), ("~*", "")] {
        let other = format!("{}other:*", &taken[..1]);
        let rest: Vec<String> = all
            .iter()
            .map(|rule| if rule == taken { other.clone() } else { rule.clone() })
            .collect();
        stage.query::<i64>("ACL DELUSER app");
        grant(&stage, "app", &rest);
        assert_denied(&run_lifecycle(&stage, "app", query).unwrap_err(), taken);
    }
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
        assert!(keys.contains("db1:keys=2,") && !keys.contains("db0"), "only fences: {keys}");
    }
}

#[test]
fn a_user_who_loses_its_channels_keeps_its_leases() {
    let stage = Stage::new();
    grant(&stage, "app", &rules(&stage));
    let client = connect(&stage, "app", "").unwrap();
    let lease = client.lock("a").ttl(TTL).acquire().unwrap();
    stage.query::<String>("ACL SETUSER app resetchannels");
    stage.query::<u64>("CLIENT KILL USER app");
    let end = Instant::now() + TTL * 3 / 2;
    eventually("it is renewed", || {
        assert!(lease.is_held(), "{:?}", lease.loss());
        Instant::now() > end
    });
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
