//! `recovery_pause` on real servers. The pause outlasts each test, which ends it for new clients by
//! the server's memo. The simulator checks its timing.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use fencelock::blocking::{Client, Lease, Lock};
use fencelock::{Error, ErrorKind, LockSettings, LossReason};
use fencelock_testserver::{TestCluster, TestGroup, TestServer};

use crate::common::{HANG_LIMIT, LONG_TTL, Stage, eventually, has_own_engine, patient};
use crate::default_pause::MEMO;
use crate::other_servers::Log;
use crate::proxy::{self, Action};

fn with_pause(url: &str) -> String {
    format!("{url}{}recovery_pause=10m", if url.contains('?') { '&' } else { '?' })
}

fn connect(url: &str) -> Client {
    Client::connect_with(&with_pause(url), patient()).unwrap()
}

/// Returns a client for which the pause of `server` is over. That server has the lock `a`.
fn connect_after_pause(url: &str, server: &TestServer) -> Client {
    connect(url).inspect("a").unwrap();
    let mut connection = server.connection();
    let memos: Vec<String> = redis::Cmd::keys("*pause:fl:w").query(&mut connection).unwrap();
    let memo: String = redis::Cmd::get(&memos[0]).query(&mut connection).unwrap();
    let (id, _) = memo.split_once(' ').unwrap();
    redis::Cmd::set(&memos[0], format!("{id} 1 0 0")).exec(&mut connection).unwrap();
    connect(url)
}

pub(crate) fn take(lock: Lock) -> Lease {
    lock.ttl(LONG_TTL).acquire_timeout(HANG_LIMIT).unwrap()
}

pub(crate) fn names_pause(error: &Error) -> bool {
    error.kind() == ErrorKind::Unavailable
        && error.is_retryable()
        && error.to_string().contains("grants no lock for another")
}

/// Waits until the server has the lease again, without a call by its holder.
pub(crate) fn await_restored(observer: &Client, lease: &Lease) {
    eventually("the lease is restored", || {
        let holders = observer.inspect(lease.name()).map_or_default(|seen| seen.holders);
        holders.iter().any(|of| (of.fence, of.slot) == (Some(lease.fence()), lease.slot()))
    });
    assert!(lease.is_held());
}

#[test]
fn many_restored_leases_share_one_warning() {
    if !has_own_engine() {
        return;
    }
    let log = Log::capture();
    let stage = Stage::new();
    let client = connect_after_pause(&stage.url(), &stage.server);
    let leases = ["a", "b", "c"].map(|name| take(client.lock(name)));
    stage.server.restart_empty();
    for lease in &leases {
        await_restored(&client, lease);
    }
    eventually("a warning", || log.count("has it back") > 0);
    client.close();
    assert_eq!(log.count("has it back"), 1);
}

#[test]
fn every_kind_of_lease_outlasts_an_empty_restart() {
    for query in ["", "?protocol=2&prefix=app:&fence_retention=1h"] {
        let stage = Stage::new();
        let url = stage.url() + query;
        let client = connect_after_pause(&url, &stage.server);
        let (first_slot, pool) = (take(client.lock("pool").slots(3)), client.lock("pool").slots(3));
        let reader = client.lock("book").shared(true);
        let locks = [
            client.lock("a"),
            client.lock("b"),
            client.lock("c").renew(false),
            reader.clone(),
            reader,
            pool.clone(),
            pool,
        ];
        let leases = locks.map(take);
        first_slot.release().unwrap();
        stage.server.restart_empty();

        let rival = connect(&url);
        assert!(names_pause(&rival.lock("a").try_acquire().unwrap_err()));
        for lease in &leases {
            await_restored(&rival, lease);
        }
        let later = connect_after_pause(&url, &stage.server);
        assert!(later.lock("a").try_acquire().unwrap().is_none());
        let slot = take(later.lock("pool").slots(3));
        assert_eq!(slot.slot(), 0);
        assert!(later.lock("pool").slots(3).try_acquire().unwrap().is_none());
        for lease in &leases {
            lease.release().unwrap();
        }
        assert!(take(later.lock("book")).fence() > slot.fence());
    }
}

#[test]
fn a_lease_displaces_the_holder_of_an_old_snapshot() {
    let stage = Stage::new();
    let client = connect_after_pause(&stage.url(), &stage.server);
    let earlier = take(client.lock("a"));
    stage.query::<()>("SAVE");
    earlier.release().unwrap();
    let lease = take(client.lock("a"));
    stage.server.restart();
    assert_eq!(stage.query::<u8>("EXISTS a"), 1);
    await_restored(&client, &lease);
}

#[test]
fn a_running_job_is_marked_as_done_in_the_pause() {
    let stage = Stage::new();
    let client = connect_after_pause(&stage.url(), &stage.server);
    let job = take(client.lock("job").once_in(LONG_TTL));
    stage.server.restart_empty();
    await_restored(&client, &job);
    job.mark_done_with(None).unwrap();
    job.release().unwrap();
    assert_eq!(stage.query::<u8>("EXISTS job:done"), 1);
}

pub(crate) fn periodic_job(client: &Client) -> Lock {
    client.lock("job").settings(&LockSettings { every: Some(LONG_TTL), ..LockSettings::default() })
}

#[test]
fn a_due_job_runs_at_the_end_of_the_pause() {
    let stage = Stage::new();
    let client = Client::connect_with(&(stage.url() + "?recovery_pause=3s"), patient()).unwrap();
    assert!(periodic_job(&client).ttl(Duration::from_secs(3)).try_acquire().unwrap().is_some());
}

#[test]
fn a_success_replaces_the_marker_of_an_old_snapshot() {
    let stage = Stage::new();
    let client = connect_after_pause(&stage.url(), &stage.server);
    let first = take(periodic_job(&client));
    first.mark_done_with(None).unwrap();
    first.release().unwrap();
    stage.query::<()>("SAVE");
    let old: String = stage.query("GETDEL job:every:done");
    let second = take(periodic_job(&client));
    stage.server.restart();
    await_restored(&client, &second);
    second.mark_done_with(None).unwrap();
    assert_ne!(stage.query::<String>("GET job:every:done"), old);
}

#[test]
fn a_success_spares_the_marker_of_a_later_run() {
    let stage = Stage::new();
    let client = Client::connect_with(&stage.url(), patient()).unwrap();
    let earlier = take(periodic_job(&client));
    stage.query::<()>("DEL job");
    let later = take(periodic_job(&client));
    later.mark_done_with(None).unwrap();
    let marker: String = stage.query("GET job:every:done");
    earlier.mark_done_with(None).unwrap();
    assert_eq!(stage.query::<String>("GET job:every:done"), marker);
}

#[test]
fn a_forced_lease_is_not_restored() {
    let stage = Stage::new();
    stage.query::<()>("ACL SETUSER mute on >secret ~* &* +@all");
    let forcer = connect_after_pause(
        &format!("redis://mute:secret@127.0.0.1:{}", stage.server.port()),
        &stage.server,
    );
    let client = connect(&stage.url());
    let lease = take(client.lock("a"));
    // Without the message about the force, only the server's record keeps the holder out.
    stage.query::<()>("ACL SETUSER mute -publish");
    assert!(forcer.force_release("a").unwrap());
    stage.query::<()>("SAVE");
    stage.server.restart();
    eventually("the lease is lost", || lease.loss() == Some(LossReason::Refused));
}

// Clients of the last release leave such a memo after their default pause.
#[test]
fn a_shorter_pause_of_another_client_does_not_end_this_one() {
    let stage = Stage::new();
    stage.query::<()>("SCRIPT FLUSH");
    take(Client::connect_with(&stage.url(), patient()).unwrap().lock("a")).release().unwrap();
    assert!(names_pause(&connect(&stage.url()).lock("a").try_acquire().unwrap_err()));
    let memo: String = stage.query(&format!("GET {MEMO}"));
    let (id, _) = memo.split_once(' ').unwrap();
    redis::Cmd::set(MEMO, format!("{id} 0 0 0")).exec(&mut stage.server.connection()).unwrap();
    assert!(names_pause(&connect(&stage.url()).lock("a").try_acquire().unwrap_err()));
    // Nor does the longer pause delay a client without the option.
    let default = Client::connect_with(&stage.url(), patient()).unwrap();
    assert!(default.lock("a").try_acquire().unwrap().is_some());
}

#[test]
fn clients_of_the_last_release_do_not_repeat_the_pause() {
    let stage = Stage { server: TestServer::start_with_clock() };
    let is_paused_after_erasure = || {
        connect(&stage.url()).inspect("a").unwrap();
        let memo: String = stage.query(&format!("GET {MEMO}"));
        let (id, _) = memo.split_once(' ').unwrap();
        redis::Cmd::set(MEMO, format!("{id} 0 0 0")).exec(&mut stage.server.connection()).unwrap();
        connect(&stage.url()).lock("a").try_acquire().is_err_and(|error| names_pause(&error))
    };
    // A promoted server's uptime can't end the pause.
    stage.query::<()>(&format!("REPLICAOF 127.0.0.1 {}", stage.server.port()));
    stage.query::<()>("REPLICAOF NO ONE");
    assert!(is_paused_after_erasure());
    stage.server.set_clock(crate::eviction::DAY_MS);
    assert!(!is_paused_after_erasure());
}

#[test]
fn a_wait_names_the_pause_or_outlasts_it() {
    let stage = Stage::new();
    let lock = connect(&stage.url()).lock("a");
    for lock in [lock.clone(), lock.linger(Duration::from_millis(5))] {
        eventually("the error names the pause", || {
            names_pause(&lock.acquire_timeout(Duration::from_millis(100)).unwrap_err())
        });
    }
    let brief = Client::connect(&format!("{}?recovery_pause=3s", stage.url())).unwrap();
    let lease = brief.lock("a").ttl(Duration::from_secs(3)).acquire_timeout(HANG_LIMIT).unwrap();
    assert!(lease.is_held());
}

#[test]
fn what_would_void_the_promise_is_refused_by_name() {
    let stage = Stage::new();
    let port = stage.server.port();
    stage.query::<()>("ACL SETUSER app on >secret ~* &* +@all -info");
    let proxy = proxy::start(vec![port], |words| {
        if words[0] == b"INFO" {
            Action::Refuse("ERR unsupported command")
        } else {
            Action::Pass(0)
        }
    });
    let refusal = |url: String| Client::connect_with(&url, patient()).unwrap_err();
    let too_long = connect(&stage.url()).lock("a").ttl(Duration::from_secs(601));
    for (error, kind) in [
        (too_long.try_acquire().unwrap_err(), ErrorKind::InvalidArgument),
        (refusal(stage.url() + "?recovery_pause=10"), ErrorKind::InvalidArgument),
        (refusal(stage.url() + "?recovery_pause=500ms"), ErrorKind::InvalidArgument),
        (refusal(with_pause(&format!("redis://app:secret@127.0.0.1:{port}"))), ErrorKind::Denied),
        (refusal(with_pause(&format!("redis://127.0.0.1:{proxy}"))), ErrorKind::Unsupported),
    ] {
        assert!(error.kind() == kind && error.to_string().contains("recovery_pause"), "{error:?}");
    }
}

#[test]
fn without_a_pause_nothing_of_it_is_stored() {
    let stage = Stage::new();
    let client = Client::connect_with(&stage.server.url_without_pause(), patient()).unwrap();
    let lease = take(client.lock("a"));
    assert!(client.force_release("a").unwrap());
    assert!(stage.query::<String>("GET {a}:fl:f").starts_with(&lease.fence().to_string()));
    assert_eq!(stage.query::<Vec<String>>("KEYS *:fl:w"), ["watermark:fl:w"]);
}

#[test]
fn the_client_option_means_the_same_as_the_parameter() {
    let stage = Stage::new();
    let connect = |url: &str, seconds| {
        Client::connect_with(url, patient().recovery_pause(Duration::from_secs(seconds)))
    };
    let error = connect(&stage.url(), 600).unwrap().lock("a").try_acquire().unwrap_err();
    assert!(names_pause(&error), "{error}");
    assert!(connect(&with_pause(&stage.url()), 600).is_ok() && connect("memory:", 0).is_ok());
    for refused in
        [connect(&with_pause(&stage.url()), 0), connect(&stage.url(), 3601), connect("memory:", 1)]
    {
        let error = refused.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidArgument);
        assert!(error.to_string().contains("recovery_pause"), "{error}");
    }
}

mod ci {
    use super::*;

    #[test]
    fn a_lease_outlasts_a_fail_over_to_a_replica_that_lacks_it() {
        let group = TestGroup::start(1);
        group.ignore_silence();
        let client = connect_after_pause(&group.url(), group.primary());
        group.cut_replicas_off();
        let lease = take(client.lock("a"));
        group.primary().kill();
        group.resume_replicas();
        group.notice_silence();
        await_restored(&client, &lease);
        eventually("the pause is named", || {
            names_pause(&client.lock("b").try_acquire().unwrap_err())
        });
    }

    #[test]
    fn a_lease_outlasts_the_restart_of_its_cluster_node() {
        let cluster = TestCluster::start(3, 0);
        cluster.ignore_silence();
        let owner = cluster.owner_of(cluster.slot_of("a"));
        let client = connect_after_pause(&cluster.whole_url(), owner);
        let lease = take(client.lock("a"));
        owner.restart();
        await_restored(&client, &lease);
        eventually("the pause is named", || {
            names_pause(&client.lock("{a}b").try_acquire().unwrap_err())
        });
    }
}

#[test]
fn no_set_is_granted_in_the_pause() {
    let stage = Stage::new();
    let error = crate::several::set(&connect(&stage.url()), "a b").try_acquire().unwrap_err();
    assert!(names_pause(&error), "{error}");
    assert_eq!(stage.query::<u32>("EXISTS a b"), 0);
}
