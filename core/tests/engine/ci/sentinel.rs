//! Redis Sentinel: finding the primary, and following a failover.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use fencelock::blocking::{Client, Lease};
use fencelock::{ClientOptions, Error, ErrorKind, LossReason};
use fencelock_testserver::{TestGroup, TestServer};

use crate::common::{
    FAILING_WAIT, HANG_LIMIT, LONG_TTL, RENEWED_TTL, await_too_few_replicas, eventually,
    has_own_engine, patient,
};

/// Starts a group that fails over only when the test says so.
fn steady_group(replicas: usize) -> TestGroup {
    let group = TestGroup::start(replicas);
    group.ignore_silence();
    group
}

fn kill_primary(group: &TestGroup) {
    group.primary().kill();
    group.notice_silence();
}

fn connect(url: &str) -> Client {
    Client::connect_with(url, patient()).unwrap()
}

/// Connects a client that restores no lease, so that a loss shows when it has reached a new server.
fn connect_without_pause(group: &TestGroup) -> Client {
    connect(&format!("{}?recovery_pause=0", group.url()))
}

fn refused(url: &str) -> Error {
    let soon = ClientOptions::new().connect_timeout(FAILING_WAIT);
    Client::connect_with(url, soon).unwrap_err()
}

fn take(client: &Client, name: &str) -> Lease {
    client.lock(name).ttl(LONG_TTL).acquire_timeout(HANG_LIMIT).unwrap()
}

#[track_caller]
fn assert_error(error: &Error, kind: ErrorKind, words: &[&str]) {
    assert_eq!(error.kind(), kind, "{error}");
    for word in words {
        assert!(error.to_string().contains(word), "{word:?} is missing: {error}");
    }
}

#[test]
fn a_forced_fail_over_is_followed_by_holder_and_waiters() {
    let group = steady_group(1);
    let holder = connect(&group.url());
    // This URL names one Sentinel, which the client must recognize as such.
    let other = connect(&group.one_url());
    let lease = take(&holder, "a");
    assert!(other.lock("a").try_acquire().unwrap().is_none());
    let old = group.primary();
    let waiting = std::thread::spawn(move || {
        let next = take(&other, "a");
        (next.fence(), next.release())
    });
    eventually("a waiter is queued", || holder.inspect("a").unwrap().waiters == 1);
    group.await_replicas();
    group.fail_over();
    eventually("another one is the primary", || group.primary().port() != old.port());
    lease.renew().unwrap();
    eventually("it waits there, too", || holder.inspect("a").unwrap().waiters == 1);
    let fence = lease.fence();
    lease.release().unwrap();
    let (next, released) = waiting.join().unwrap();
    assert!(next > fence);
    released.unwrap();
}

#[test]
fn a_killed_primary_costs_no_lease_that_its_replica_has() {
    let group = steady_group(1);
    let client = connect(&group.url());
    let lease = take(&client, "a");
    group.await_replicas();
    kill_primary(&group);
    let another = take(&client, "b");
    lease.renew().unwrap();
    another.release().unwrap();
    lease.release().unwrap();
}

#[test]
fn a_lease_missing_on_the_new_primary_is_lost_as_failed_over() {
    let group = steady_group(1);
    let client = connect_without_pause(&group);
    drop(take(&client, "before"));
    group.await_replicas();
    group.cut_replicas_off();
    let lease = take(&client, "a");
    kill_primary(&group);
    group.resume_replicas();
    let (send, lost) = std::sync::mpsc::channel();
    lease.on_lost(move |reason| send.send(reason).unwrap());
    assert_eq!(lost.recv_timeout(HANG_LIMIT).unwrap(), LossReason::FailedOver);
    let next = take(&client, "a");
    assert!(next.fence() > lease.fence());
}

#[test]
fn a_lock_released_on_the_old_primary_is_free_on_the_new_one() {
    let group = steady_group(1);
    let client = connect(&group.url());
    let lease = client.lock("a").ttl(Duration::from_secs(600)).acquire().unwrap();
    group.await_replicas();
    group.cut_replicas_off();
    lease.release().unwrap();
    kill_primary(&group);
    group.resume_replicas();
    // The lock is free long before its TTL would end on the new primary.
    take(&connect(&group.url()), "a").release().unwrap();
}

#[test]
fn connecting_during_a_failover_reaches_the_new_primary() {
    let group = steady_group(1);
    group.await_replicas();
    kill_primary(&group);
    drop(take(&Client::connect_with(&group.url(), patient()).unwrap(), "a"));
}

#[test]
fn a_lease_with_min_replicas_expires_when_renewals_stop_replicating() {
    let group = steady_group(1);
    let client = connect(&group.url());
    let lease = client.lock("a").min_replicas(1).ttl(RENEWED_TTL).acquire().unwrap();
    lease.renew().unwrap();
    group.cut_replicas_off();
    let (send, lost) = std::sync::mpsc::channel();
    lease.on_lost(move |reason| send.send(reason).unwrap());
    assert_eq!(lost.recv_timeout(HANG_LIMIT).unwrap(), LossReason::Expired);
    // Closing the client also ends an acquire that waits for replicas.
    let other = connect(&group.url());
    let waiting = other.clone();
    let waiting = std::thread::spawn(move || waiting.lock("b").min_replicas(1).acquire());
    eventually("it waits for them", || !other.inspect("b").unwrap().holders.is_empty());
    other.close();
    assert_eq!(waiting.join().unwrap().unwrap_err().kind(), ErrorKind::Closed);
}

#[test]
fn errors_explain_a_misconfigured_sentinel() {
    let group = TestGroup::start(0);
    let url = group.url();
    assert_error(
        &refused(&format!("{url}?master=jobs")),
        ErrorKind::Unavailable,
        &["jobs", "locks"],
    );
    let port = group.servers()[0].port();
    let mut sentinel = group.sentinels()[0].connection();
    let monitor = |name: &str| {
        let mut command = redis::cmd("SENTINEL");
        command.arg("MONITOR").arg(name).arg("127.0.0.1").arg(port).arg(2);
        command
    };
    monitor("jobs").exec(&mut sentinel).unwrap();
    let one = group.one_url();
    assert_error(&refused(&one), ErrorKind::InvalidArgument, &["jobs, locks", "master=NAME"]);
    drop(take(&connect(&format!("{one}?master=locks")), "a"));

    let nothing = TestServer::start_sentinel();
    assert_error(&refused(&nothing.url()), ErrorKind::Unavailable, &["watches no primary"]);
    let server = TestServer::start();
    let sentinels = server.url().replace("redis:", "redis+sentinel:");
    assert_error(
        &refused(&sentinels),
        ErrorKind::Unsupported,
        &["is not a Sentinel", "unknown command"],
    );
    nothing.kill();
    assert_error(
        &refused(&nothing.url().replace("redis:", "redis+sentinel:")),
        ErrorKind::Unavailable,
        &[],
    );
}

#[test]
fn a_single_sentinel_is_trusted_only_with_a_quorum_of_one() {
    let server = TestServer::start();
    let sentinel = TestServer::start_sentinel();
    let mut connection = sentinel.connection();
    let monitor = ("MONITOR", "locks", "127.0.0.1", server.port(), 2);
    redis::cmd("SENTINEL").arg(monitor).exec(&mut connection).unwrap();
    let name = format!("the Sentinel 127.0.0.1:{} is not trusted", sentinel.port());
    eventually("a round ends within the timeout", || {
        let error = refused(&sentinel.url());
        error.kind() == ErrorKind::Unavailable && error.to_string().contains(&name)
    });
    redis::cmd("SENTINEL").arg(("SET", "locks", "quorum", 1)).exec(&mut connection).unwrap();
    drop(take(&connect(&sentinel.url()), "a"));
}

#[test]
fn sentinels_and_servers_may_have_passwords_of_their_own() {
    let group = TestGroup::start(0);
    let set_password = |server: &TestServer, password: &str| {
        let mut set = redis::cmd("ACL");
        set.arg("SETUSER").arg("default").arg("resetpass").arg(format!(">{password}"));
        set.exec(&mut server.connection()).unwrap();
    };
    let with = |query: &str| group.url().replace("//", "//:server@") + query;
    set_password(&group.servers()[0], "server");
    // Sentinels without a password refuse one.
    drop(take(&connect(&with("")), "a"));
    assert_error(
        &refused(&with("?sentinel_password=x")),
        ErrorKind::Denied,
        &["has no password", "leave sentinel_password out"],
    );
    drop(take(&connect(&group.one_url().replace("//", "//:server@")), "a"));
    for sentinel in group.sentinels() {
        set_password(sentinel, "sentinel");
    }
    assert_error(&refused(&with("")), ErrorKind::Denied, &["sentinel_password"]);
    assert_error(
        &refused(&with("?sentinel_password=wrong")),
        ErrorKind::Denied,
        &["sentinel_password"],
    );
    drop(take(&connect(&with("?sentinel_password=sentinel")), "a"));
}

#[test]
fn a_lock_can_require_replicas() {
    let group = steady_group(2);
    let client = connect(&group.url());
    let lease = client.lock("a").min_replicas(2).acquire().unwrap();
    assert_eq!(lease.replicas(), 2);
    // A grant to a waiter is written by the releasing client's connection, and must replicate too.
    let other = connect(&format!("{}?min_replicas=1", group.url()));
    let waiting = std::thread::spawn(move || {
        let next = other.lock("a").acquire().unwrap();
        (next.replicas(), next.release())
    });
    eventually("a waiter is queued", || client.inspect("a").unwrap().waiters == 1);
    lease.release().unwrap();
    let (replicas, released) = waiting.join().unwrap();
    assert!(replicas >= 1);
    released.unwrap();
    assert_eq!(take(&client, "a").replicas(), 0);

    let wanted = client.lock("a").min_replicas(3);
    await_too_few_replicas("2 of 3", || {
        let outcome = wanted.acquire_timeout(FAILING_WAIT).map(|_| true);
        outcome.inspect_err(|error| assert_eq!(error.lock(), Some("a")))
    });
    eventually("it is given back", || client.inspect("a").unwrap().holders.is_empty());
    let error =
        Client::connect("memory:").unwrap().lock("a").min_replicas(1).acquire().unwrap_err();
    assert_error(&error, ErrorKind::Unsupported, &["min_replicas"]);
}

/// Points every Sentinel at this server, as an operator on Kubernetes does. That resets their epoch.
fn reconfigure(group: &TestGroup, port: u16, meanwhile: impl FnOnce()) {
    let send = |words: &[&str]| {
        for sentinel in group.sentinels() {
            redis::cmd("SENTINEL").arg(words).exec(&mut sentinel.connection()).unwrap();
        }
    };
    send(&["REMOVE", "locks"]);
    meanwhile();
    send(&["MONITOR", "locks", "127.0.0.1", &port.to_string(), "2"]);
}

#[test]
fn a_client_follows_sentinels_that_are_reconfigured_after_a_fail_over() {
    if !has_own_engine() {
        return;
    }
    let group = steady_group(1);
    let client = connect_without_pause(&group);
    group.fail_over();
    let lease = take(&client, "a");
    // The old primary stays up, so only the Sentinels can make the client leave it.
    let next = TestServer::start();
    reconfigure(&group, next.port(), || {
        let error = refused(&format!("{}?master=locks", group.url()));
        assert_error(&error, ErrorKind::Unavailable, &["watches no primary"]);
        lease.renew().unwrap();
    });
    eventually("the client checks its lease on the next primary", || !lease.is_held());
    let _lease = take(&client, "b");
    assert!(redis::Cmd::exists("b").query::<bool>(&mut next.connection()).unwrap());
}

#[test]
fn a_client_stays_with_its_group_when_the_sentinels_watch_another() {
    let (group, other) = (steady_group(0), TestServer::start());
    let client = connect_without_pause(&group);
    let (primary, lease) = (group.primary(), take(&client, "a"));
    reconfigure(&group, primary.port(), || {
        for sentinel in group.sentinels() {
            let mut monitor = redis::cmd("SENTINEL");
            monitor.arg(("MONITOR", "jobs", "127.0.0.1", other.port(), 2));
            monitor.exec(&mut sentinel.connection()).unwrap();
        }
        // The reconnect asks the Sentinels.
        primary.restart_empty();
        eventually("the client checks its lease", || !lease.is_held());
        let _lease = take(&client, "b");
        assert!(redis::Cmd::exists("b").query::<bool>(&mut primary.connection()).unwrap());
    });
}
