//! Bad input and bad server states. Each must give a typed error that says what to do, and leave
//! nothing on the server.

use fencelock::ErrorKind;
use fencelock_conformance::backend::{Backend, UNUSED_TOKEN};
use fencelock_conformance::line::{DriverError, Fields};
use fencelock_conformance::party::AcquireBuilder;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("unreachable_server", unreachable_server).quick().on(Backend::Redis),
    Scenario::solo("a_lazy_client_needs_no_server_yet", a_lazy_client_needs_no_server_yet)
        .on(Backend::Redis),
    Scenario::solo("a_wrong_password_is_denied", a_wrong_password_is_denied).on(Backend::Redis),
    Scenario::solo("a_missing_permission_is_named", a_missing_permission_is_named)
        .on(Backend::Redis),
    Scenario::solo("malformed_urls_are_rejected", malformed_urls_are_rejected).on(Backend::Redis),
    Scenario::solo("a_key_of_another_type_is_left_alone", a_key_of_another_type_is_left_alone)
        .on(Backend::Redis),
    Scenario::solo("invalid_names_are_rejected", invalid_names_are_rejected),
    Scenario::solo("out_of_range_options_are_rejected", out_of_range_options_are_rejected).quick(),
    Scenario::solo("a_closed_client_rejects_calls", a_closed_client_rejects_calls).quick(),
    // Queues on ZooKeeper have no length limit, and those on Kubernetes a lower one.
    Scenario::solo("a_full_queue_rejects_new_waiters", a_full_queue_rejects_new_waiters)
        .not_on(Backend::ZooKeeper)
        .not_on(Backend::Kubernetes),
    Scenario::solo("a_server_out_of_memory_still_releases", a_server_out_of_memory_still_releases)
        .on(Backend::Redis),
];

/// Asserts an error's kind and code, and that its message says what happened and what to do.
pub(crate) fn assert_error(error: &DriverError, kind: ErrorKind) {
    assert_eq!(error.kind, kind.name(), "{error:?}");
    assert_eq!(error.fields.number("code"), Ok(u64::try_from(kind.code()).unwrap()), "{error:?}");
    assert!(
        error.message().contains("; "),
        "the error should say what happened and what to do: {error:?}"
    );
}

pub(crate) fn connect_error(stage: &Stage, url: &str) -> DriverError {
    let options = Fields::default().with("url", url);
    match stage.connect(stage.driver(0), &options) {
        Ok(_) => panic!("{url} was accepted"),
        Err(error) => error,
    }
}

/// Asserts that the acquire is rejected as invalid before anything is sent.
fn assert_refused(stage: &Stage, acquire: AcquireBuilder) {
    let calls = || match stage.backend {
        // An acquire reads the lock's key. The script in a new connection's login does not.
        Backend::Redis => stage.command_count("get") + stage.command_count("set"),
        _ => 0,
    };
    let before = calls();
    assert_error(&acquire.clone().expect_error(), ErrorKind::InvalidArgument);
    let error = acquire.attempt_error();
    assert_error(&error, ErrorKind::InvalidArgument);
    assert_eq!(calls(), before);
    stage.assert_untouched();
}

fn unreachable_server(stage: &Stage) {
    let party = stage.party(0);
    stage.server.kill();
    let error = connect_error(stage, stage.url());
    assert_error(&error, ErrorKind::Unavailable);
    assert_eq!(error.fields.get("retryable"), Some("1"));

    // This client connected before the server went down.
    assert_error(&party.acquire("x").timeout(500).expect_error(), ErrorKind::Unavailable);
    assert_error(&party.acquire("x").attempt_error(), ErrorKind::Unavailable);
}

/// Programs that create their client at import time rely on this.
fn a_lazy_client_needs_no_server_yet(stage: &Stage) {
    let options = |url: &str| Fields::default().with("url", url).with("lazy", 1);
    let Err(error) = stage.connect(stage.driver(0), &options("redis://host/none")) else {
        panic!("an invalid URL was accepted");
    };
    assert_error(&error, ErrorKind::InvalidArgument);

    stage.server.kill();
    let party = stage.connect(stage.driver(0), &options(stage.url())).unwrap();
    assert_error(&party.acquire("x").timeout(500).expect_error(), ErrorKind::Unavailable);
    assert_error(&party.acquire("x").attempt_error(), ErrorKind::Unavailable);
    stage.server.restart();
    party.acquire("x").lease().release().unwrap();
}

fn a_wrong_password_is_denied(stage: &Stage) {
    let port = stage.server.port();
    stage.redis::<()>(&["CONFIG", "SET", "requirepass", "right"]);
    for url in [
        format!("redis://:wrong@127.0.0.1:{port}/0"),
        format!("redis://nobody:right@127.0.0.1:{port}/0"),
        format!("redis://127.0.0.1:{port}/0"),
    ] {
        let error = connect_error(stage, &url);
        assert_error(&error, ErrorKind::Denied);
        assert_eq!(error.fields.get("retryable"), Some("0"));
    }
    let party = stage.party_at(0, &format!("redis://:right@127.0.0.1:{port}/0"));
    party.acquire("x").lease().release().unwrap();
}

fn a_missing_permission_is_named(stage: &Stage) {
    let rules = ["on", ">pw", "~*", "&*", "+@all", "-evalsha", "-eval"];
    stage.redis::<()>(&[&["ACL", "SETUSER", "poor"], &rules[..]].concat());
    let url = format!("redis://poor:pw@127.0.0.1:{}/0", stage.server.port());
    let party = stage.party_at(0, &url);
    let error = party.acquire("x").expect_error();
    assert_error(&error, ErrorKind::Denied);
    assert!(error.message().contains("+eval"), "the error should name what is missing: {error:?}");
    stage.assert_nothing_left("x");
}

fn malformed_urls_are_rejected(stage: &Stage) {
    let at = format!("127.0.0.1:{}", stage.server.port());
    let driver = stage.driver(0);
    for url in [
        String::new(),
        at.clone(),
        "redis://".to_owned(),
        "redis:///0".to_owned(),
        format!("rediss:{at}"),
        format!("http://{at}"),
        "redis://127.0.0.1:0/0".to_owned(),
        "redis://127.0.0.1:port/0".to_owned(),
        "redis://127.0.0.1:65536/0".to_owned(),
        format!("redis://{at}/zero"),
        format!("redis://{at}/-1"),
        format!("redis://{at}/0?db=1"),
        format!("redis://{at}/0?unknown=1"),
        format!("redis://{at}/0?db=0&db=0"),
        format!("redis://{at}/0#part"),
        format!("redis://user@{at}/0"),
        format!("redis://a b@{at}/0"),
        format!("redis://:%zz@{at}/0"),
    ] {
        let error =
            stage.connect(driver.clone(), &Fields::default().with("url", &url)).expect_err(&url);
        assert_error(&error, ErrorKind::InvalidArgument);
    }
    assert_eq!(stage.redis::<u64>(&["DBSIZE"]), 0);
}

fn a_key_of_another_type_is_left_alone(stage: &Stage) {
    let party = stage.party(0);
    stage.redis::<()>(&["RPUSH", "x", "mine"]);
    assert_error(&party.acquire("x").expect_error(), ErrorKind::Backend);
    assert_error(&party.acquire("x").attempt_error(), ErrorKind::Backend);
    assert_eq!(stage.redis::<Vec<String>>(&["LRANGE", "x", "0", "-1"]), ["mine"]);
    assert_eq!(stage.redis::<Vec<String>>(&["KEYS", "*x*"]), ["x"]);
}

fn invalid_names_are_rejected(stage: &Stage) {
    let party = stage.party(0);
    for name in ["", "x:fl:f", "x:fl:q", "x:fl:w", "{x}:flt:h"] {
        assert_refused(stage, party.acquire(name));
    }
    assert_refused(stage, party.acquire(&"n".repeat(513)));
    // The limit is in bytes, not characters.
    assert_refused(stage, party.acquire(&"é".repeat(257)));
}

fn out_of_range_options_are_rejected(stage: &Stage) {
    let party = stage.party(0);
    for acquire in [
        party.acquire("x").ttl(0),
        party.acquire("x").ttl(49),
        // Ten seconds in the wrong unit.
        party.acquire("x").ttl(10_000_000),
        party.acquire("x").ttl(24 * 3_600_000 + 1).unrenewed(),
        party.acquire("x").max_hold(1),
        party.acquire("x").label(&"l".repeat(129)),
    ] {
        assert_refused(stage, acquire);
    }
    let longest = party.acquire("x").ttl(24 * 3_600_000).unrenewed().lease();
    longest.release().unwrap();
}

fn a_closed_client_rejects_calls(stage: &Stage) {
    let party = stage.party(0);
    let lease = party.acquire("x").lease();
    party.close();
    party.close();
    assert_error(&party.acquire("y").expect_error(), ErrorKind::Closed);
    assert_error(&party.acquire("y").attempt_error(), ErrorKind::Closed);
    let error = lease.release().unwrap_err();
    assert_error(&error, ErrorKind::Lost);
    assert_eq!(error.loss(), Some("closed"));
    stage.await_free("x");
    stage.await_free("y");
}

fn a_full_queue_rejects_new_waiters(stage: &Stage) {
    let party = stage.party(0);
    stage.plant_holder("x", UNUSED_TOKEN);
    // Overfill the queue, as each attempt first removes a few dead waiters from its head.
    stage.add_dead_waiters("x", 12_000);
    // The acquire retries until its timeout.
    let error = party.acquire("x").error_with_timeout(2_000);
    assert_error(&error, ErrorKind::Backend);
    assert!(error.message().contains("10,000"), "{error:?}");
    let (filled, others) = stage.count_dead_waiters("x");
    assert!(
        filled >= 10_000 && others == 0,
        "the queue should hold only the dead waiters: {others} others"
    );
    assert_eq!(stage.holder_token("x").as_deref(), Some(UNUSED_TOKEN));
}

fn a_server_out_of_memory_still_releases(stage: &Stage) {
    let party = stage.party(0);
    let lease = party.acquire("x").lease();
    stage.redis::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    assert_error(&party.acquire("y").attempt_error(), ErrorKind::Unavailable);
    assert_error(&party.acquire("y").timeout(500).expect_error(), ErrorKind::Unavailable);
    lease.release().unwrap();
    stage.assert_nothing_left("x");
    stage.assert_nothing_left("y");
}
