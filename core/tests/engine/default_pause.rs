//! The default recovery pause on real servers. The simulator checks its timing.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use fencelock::blocking::{Client, Lease};
use fencelock::{ClientOptions, Expiry, LockSettings};
use fencelock_testserver::{TestCluster, TestGroup, TestServer};

use crate::acl;
use crate::common::{LONG_TTL, Stage, eventually, has_own_engine, patient};
use crate::either::{Kind, on_both_clients};
use crate::proxy::{self, Action};
use crate::recovery_pause::{await_restored, names_pause, periodic_job, take};
use crate::several;

pub(crate) const MEMO: &str = "fl:c:{0}pause:fl:w";
/// The arguments for a server whose user `app` lacks `INFO`, also after a restart.
const WITHOUT_INFO: [&str; 8] = ["--user", "app", "on", ">secret", "~*", "&*", "+@all", "-info"];

fn connect(url: &str) -> Client {
    Client::connect_with(url, patient()).unwrap()
}

fn as_app(url: &str) -> String {
    url.replace("//", "//app:secret@")
}

/// A server that no client has used since its start.
fn new_server() -> Stage {
    let stage = Stage::new();
    stage.query::<()>("SCRIPT FLUSH");
    stage
}

/// Starts a proxy that counts the pauses to whose end its clients wait. `edit` sees each command first.
fn count_pauses(
    stage: &Stage,
    edit: impl Fn(&mut Vec<Vec<u8>>) + Send + Sync + 'static,
) -> (String, Arc<AtomicU32>) {
    let count = Arc::new(AtomicU32::new(0));
    let counted = count.clone();
    let port = proxy::start(vec![stage.server.port()], move |words| {
        edit(words);
        // The fourth argument from the end is the end that the client has awaited.
        let is_end = words[0] == b"EVAL"
            && words[1].starts_with(b"-- pause")
            && words.len() > 8
            && words[words.len() - 4] != b"0";
        counted.fetch_add(is_end.into(), Ordering::SeqCst);
        Action::Pass(0)
    });
    (format!("redis://127.0.0.1:{port}"), count)
}

on_both_clients!(the_first_pause_of_a_server_fails_no_call);
fn the_first_pause_of_a_server_fails_no_call(kind: Kind) {
    if !has_own_engine() {
        return;
    }
    let stage = new_server();
    let plain = LockSettings::default;
    // This is long enough to connect, but ends within the pause.
    let short = Some(Duration::from_millis(900));
    let calls = [
        (None, plain()),
        (short, plain()),
        (None, LockSettings { linger: Some(Duration::from_millis(5)), ..plain() }),
        (short, LockSettings { linger: Some(Duration::from_millis(5)), ..plain() }),
        (short, LockSettings { slots: Some(2), ..plain() }),
        (None, LockSettings { expiry: Some(Expiry::After(LONG_TTL)), ..plain() }),
        (short, LockSettings { expiry: Some(Expiry::After(LONG_TTL)), ..plain() }),
        (None, LockSettings { every: Some(LONG_TTL), ..plain() }),
    ];
    let (url, begun) = (stage.url(), Instant::now());
    std::thread::scope(|threads| {
        for (number, (wait, settings)) in calls.iter().enumerate() {
            let client = kind.lazy(&url, patient()).unwrap();
            threads.spawn(move || {
                let lease = client.acquire_within(&number.to_string(), settings, *wait).unwrap();
                assert!(lease.is_some(), "{settings:?}");
                assert!(begun.elapsed() >= Duration::from_secs(1), "{settings:?} was early");
            });
        }
    });
}

#[test]
fn a_set_outlasts_the_first_pause() {
    if !has_own_engine() {
        return;
    }
    let stage = new_server();
    let client = Client::lazy(&stage.url(), patient()).unwrap();
    let leases = several::set(&client, "a b").acquire_timeout(Duration::from_millis(900)).unwrap();
    assert_eq!((leases.len(), stage.query::<u8>("EXISTS a b")), (2, 2));
}

#[test]
fn connect_waits_for_the_first_pause_if_its_timeout_allows_that() {
    if !has_own_engine() {
        return;
    }
    let stage = new_server();
    let hasty = ClientOptions::new().connect_timeout(Duration::from_secs(1));
    let begun = Instant::now();
    Client::connect_with(&stage.url(), hasty).unwrap();
    connect(&stage.url());
    assert!(begun.elapsed() >= Duration::from_secs(1));
}

#[test]
fn a_server_has_one_first_pause_for_all_clients_and_prefixes() {
    // The second user lacks INFO, and the third also the memo's key.
    for keys in [None, Some("~*"), Some("~*job*")] {
        let stage = new_server();
        let (mut url, pauses) = count_pauses(&stage, |_| {});
        if let Some(keys) = keys {
            let rules = acl::rules(&stage).join(" ").replace("~*", keys);
            acl::grant(&stage, "app", &[rules]);
            url = as_app(&url);
        }
        let use_lock =
            |query| take(connect(&format!("{url}{query}")).lock("job")).release().unwrap();
        use_lock("");
        assert_eq!(pauses.load(Ordering::SeqCst), 1, "{keys:?}");
        use_lock("");
        use_lock("?prefix=other:");
        stage.query::<()>("FLUSHALL");
        use_lock("");
        assert_eq!(pauses.load(Ordering::SeqCst), 1, "{keys:?}");
    }
}

#[test]
fn a_flush_of_scripts_causes_no_pause_where_the_server_shows_its_id() {
    let stage = Stage::new();
    let (url, pauses) = count_pauses(&stage, |_| {});
    connect(&url);
    stage.query::<()>("SCRIPT FLUSH");
    take(connect(&url).lock("a")).release().unwrap();
    take(connect(&(url + "?prefix=other:")).lock("a")).release().unwrap();
    assert_eq!(pauses.load(Ordering::SeqCst), 0);
}

#[test]
fn after_a_flush_the_next_attempt_writes_the_memo_again() {
    let stage = Stage::new();
    let client = connect(&stage.url());
    stage.await_caller_connection(&client);
    stage.query::<()>("FLUSHALL");
    // The report of the flush precedes this reply, and anything that it causes precedes the second.
    client.inspect("a").unwrap();
    client.inspect("a").unwrap();
    assert_eq!(stage.query::<u8>("DBSIZE"), 0);
    take(client.lock("a")).release().unwrap();
    assert!(stage.query::<bool>(&format!("EXISTS {MEMO}")));
}

/// Begins a pause by a client that does not wait for its end, and returns the memo.
fn visit(stage: &Stage, url: &str) -> String {
    let client = Client::lazy(url, patient()).unwrap();
    client.inspect("a").unwrap();
    client.close();
    stage.query(&format!("GET {MEMO}"))
}

/// The end of the running pause in a memo, or 0.
fn end_in(memo: &str) -> i64 {
    memo.split(' ').nth(2).unwrap().parse().unwrap()
}

#[test]
fn a_pause_ends_although_no_client_waits_for_its_end() {
    if !has_own_engine() {
        return;
    }
    let stage = Stage { server: TestServer::start_with_clock() };
    stage.query::<()>(&format!("ACL SETUSER {}", WITHOUT_INFO[1..].join(" ")));
    stage.query::<()>("SCRIPT FLUSH");
    let url = as_app(&stage.url());
    assert!(end_in(&visit(&stage, &url)) > 0);
    stage.server.set_clock(60_000);
    assert_eq!(end_in(&visit(&stage, &url)), 0);
}

#[test]
fn the_memo_of_a_snapshot_never_counts_as_a_pause() {
    const NOW_MS: i64 = 1_800_000_000_000;
    if !has_own_engine() {
        return;
    }
    // These pauses are over, over without a witness, and nearly over.
    for ends in [0, NOW_MS - 1, NOW_MS + 1] {
        let stage = Stage { server: TestServer::start_with_clock() };
        stage.query::<()>(&format!("ACL SETUSER {}", WITHOUT_INFO[1..].join(" ")));
        stage.query::<()>("SCRIPT FLUSH");
        stage.server.stop_clock_at(NOW_MS * 1000);
        let saved = format!("- {} {ends} 0", NOW_MS - 2000);
        redis::Cmd::set(MEMO, saved).exec(&mut stage.server.connection()).unwrap();
        // A pause under another prefix says nothing about this memo.
        let url = as_app(&stage.url());
        visit(&stage, &format!("{url}?prefix=other:"));
        assert!(end_in(&visit(&stage, &url)) >= NOW_MS + 1100);
    }
}

#[test]
fn only_a_client_with_nothing_but_long_fixed_expiries_skips_the_long_pause() {
    let fixed = |seconds| Some(Expiry::After(Duration::from_secs(seconds)));
    let cases: [(&[_], _); 4] = [
        (&[fixed(11), Some(Expiry::Never)], false),
        (&[fixed(11), fixed(10)], true),
        (&[None, fixed(11)], true),
        (&[], true),
    ];
    for (expiries, asks) in cases {
        let stage = Stage::new();
        let asked = Arc::new(AtomicBool::new(false));
        let noted = asked.clone();
        let (url, _) = count_pauses(&stage, move |words| {
            let is_pause = words.len() > 8 && words[3].ends_with(MEMO.as_bytes());
            noted.fetch_or(is_pause && words[words.len() - 2] != b"0", Ordering::SeqCst);
        });
        let client = connect(&url);
        for (name, &expiry) in ["a", "b"].iter().zip(expiries) {
            let settings = LockSettings { expiry, ..LockSettings::default() };
            client
                .lock(*name)
                .settings(&settings)
                .try_acquire()
                .unwrap()
                .unwrap()
                .release()
                .unwrap();
        }
        stage.server.restart_empty();
        eventually("the client is back", || client.inspect("a").is_ok());
        assert_eq!(asked.load(Ordering::SeqCst), asks, "{expiries:?}");
    }
}

#[test]
fn a_server_that_remembers_no_script_has_no_first_pause() {
    let stage = new_server();
    let (url, pauses) = count_pauses(&stage, |words| {
        if words[0] == b"EVALSHA" {
            words[1] = vec![b'0'; 40];
        }
    });
    take(connect(&url).lock("a")).release().unwrap();
    assert_eq!(pauses.load(Ordering::SeqCst), 0);
}

#[test]
fn a_pause_ends_although_the_servers_clock_stands_still() {
    let stage = Stage { server: TestServer::start_with_clock() };
    stage.query::<()>("SCRIPT FLUSH");
    stage.server.stop_clock_at(1_800_000_000_000_000);
    take(connect(&stage.url()).lock("a")).release().unwrap();
    assert!(stage.query::<String>(&format!("GET {MEMO}")).ends_with(" 0 0"));
}

#[test]
fn an_observer_neither_begins_a_pause_nor_writes() {
    let stage = new_server();
    Client::connect_with(&stage.url(), patient().observer()).unwrap().inspect("a").unwrap();
    assert_eq!(stage.query::<u8>("DBSIZE"), 0);
}

fn take_each_kind(client: &Client) -> Vec<Lease> {
    let (reader, pool) = (client.lock("book").shared(true), client.lock("pool").slots(3));
    let locks = [
        client.lock("a"),
        client.lock("b").renew(false),
        client.lock("job").once("1", None),
        reader.clone(),
        reader,
        pool.clone(),
        pool,
    ];
    let set = several::set(client, "c d").acquire().unwrap();
    locks.map(take).into_iter().chain(set).collect()
}

#[test]
fn every_kind_of_lease_outlasts_an_empty_restart() {
    for (has_info, query) in [(true, ""), (false, ""), (true, "?protocol=2&prefix=app:")] {
        let stage = Stage { server: TestServer::start_with(&WITHOUT_INFO) };
        let url = if has_info { stage.url() } else { as_app(&stage.url()) } + query;
        let client = connect(&url);
        let leases = take_each_kind(&client);
        stage.server.restart_empty();
        for lease in &leases {
            await_restored(&client, lease);
        }
        for lease in &leases {
            lease.release().unwrap();
        }
        assert_eq!(client.list("*", 100).unwrap().len(), 0);
    }
}

#[test]
fn a_client_from_before_keeps_new_ones_out_for_a_late_holder() {
    let stage = Stage::new();
    let is_cut_off = Arc::new(AtomicBool::new(false));
    let (target, refuses) = (stage.server.port(), is_cut_off.clone());
    let port = proxy::start(vec![target], move |_| {
        if refuses.load(Ordering::SeqCst) { Action::Refuse("LOADING") } else { Action::Pass(0) }
    });
    let holder = connect(&format!("redis://127.0.0.1:{port}"));
    let (lease, early) = (take(holder.lock("a")), connect(&stage.url()));
    let early_lease = take(early.lock("b"));
    is_cut_off.store(true, Ordering::SeqCst);
    stage.server.restart_empty();
    await_restored(&early, &early_lease);
    let error = connect(&stage.url()).lock("a").try_acquire().unwrap_err();
    assert!(names_pause(&error), "{error}");
    is_cut_off.store(false, Ordering::SeqCst);
    eventually("the holder is back", || lease.renew().is_ok());
    await_restored(&early, &lease);
}

#[test]
fn a_restart_from_a_snapshot_pauses_only_briefly() {
    let stage = Stage { server: TestServer::start_with(&WITHOUT_INFO) };
    for (url, name) in [(stage.url(), "a"), (as_app(&stage.url()), "b")] {
        let client = connect(&url);
        stage.query::<()>("SAVE");
        let lease = take(client.lock(name));
        stage.server.restart();
        await_restored(&client, &lease);
        let memo: String = stage.query(&format!("GET {MEMO}"));
        assert!(memo.ends_with(" 0"), "the server counts as empty: {memo}");
        assert!(take(client.lock("other")).fence() > lease.fence());
        client.close();
    }
}

#[test]
fn a_batch_restores_nothing_on_the_wrong_server_behind_a_proxy() {
    let stages = [Stage::new(), Stage::new()];
    let ports = stages.iter().map(|stage| stage.server.port()).collect();
    let port = proxy::start(ports, move |words| match &*words[0] {
        b"EVAL" | b"EVALSHA" => Action::Pass(usize::from(words[3].contains(&b'1'))),
        _ => Action::Pass(0),
    });
    let client = connect(&format!("redis://127.0.0.1:{port}"));
    let leases = ["a0", "a1", "b0", "b1"].map(|name| take(client.lock(name)));
    for stage in stages.iter().rev() {
        stage.server.restart_empty();
    }
    eventually("the holder is back", || client.inspect("a0").is_ok());
    for lease in &leases {
        await_restored(&client, lease);
    }
    assert_eq!(stages[0].query::<u8>("EXISTS a1 b1") + stages[1].query::<u8>("EXISTS a0 b0"), 0);
}

fn finish(job: &Lease) {
    job.mark_done_with(None).unwrap();
    job.release().unwrap();
}

#[test]
fn an_idle_client_restores_the_latest_marker_of_each_job() {
    let stage = Stage::new();
    let client = connect(&stage.url());
    for tick in ["1", "2"] {
        finish(&take(client.lock("once").once(tick, None)));
    }
    finish(&take(periodic_job(&client)));
    let markers = ["once@2:done", "job:every:done"];
    let read =
        || markers.map(|name| stage.query::<Option<String>>(&format!("GET {{{name}}}:fl:f")));
    let (before, left) = (read(), stage.query::<i64>("PTTL once@2:done"));
    stage.server.restart_empty();
    eventually("the markers are back as they were", || read() == before);
    let lost = left - stage.query::<i64>("PTTL once@2:done");
    assert!((-1..120_000).contains(&lost), "the marker has lost {lost} ms");
    assert_eq!(stage.query::<u8>("EXISTS once@1:done"), 0);
    assert!(periodic_job(&client).try_acquire().unwrap().is_none());
}

#[test]
fn a_marker_that_was_removed_on_purpose_stays_away() {
    let stage = Stage::new();
    let client = connect(&stage.url());
    let finish_job = |name| finish(&take(client.lock(name).once("1", None)));
    finish_job("flushed");
    // The lease is lost after the client has asked for its markers.
    let witness = take(client.lock("witness"));
    stage.query::<()>("FLUSHALL");
    eventually("the client has noticed the flush", || !witness.is_held());
    finish_job("forced");
    finish_job("kept");
    assert!(client.force_release("forced@1:done").unwrap());
    client.inspect("kept").unwrap();
    stage.server.restart_empty();
    eventually("the marker is back", || stage.query::<bool>("EXISTS kept@1:done"));
    assert_eq!(stage.query::<u8>("EXISTS flushed@1:done forced@1:done"), 0);
}

mod ci {
    use super::*;

    /// A debug build needs a second of processor time for this, within the longest pause of 10 s.
    /// So no other suite runs beside it.
    mod alone {
        use super::*;

        #[test]
        fn ten_thousand_leases_are_restored_in_batches() {
            if !has_own_engine() {
                return;
            }
            let stage = Stage::new();
            let client = connect(&stage.url());
            let leases = several::numbered(&client, 10_000).acquire().unwrap();
            stage.server.restart_empty();
            // Each lock has a record, and the server also has the watermark and the memo.
            eventually("all leases are restored", || stage.query::<u32>("DBSIZE") == 20_002);
            assert!(leases.iter().all(Lease::is_held));
            assert!(stage.script_calls() < 1000, "{} calls", stage.script_calls());
        }
    }

    #[test]
    fn a_lease_outlasts_a_fail_over_to_a_replica_that_lacks_it() {
        for has_info in [true, false] {
            let group = TestGroup::start(1);
            // Like a replica of Redis 6.2, each of these servers has the pause's script already.
            for server in group.servers() {
                let mut grant = redis::cmd("ACL");
                grant
                    .arg("SETUSER")
                    .arg(&WITHOUT_INFO[1..])
                    .exec(&mut server.connection())
                    .unwrap();
            }
            group.ignore_silence();
            let client = connect(&if has_info { group.url() } else { as_app(&group.url()) });
            group.cut_replicas_off();
            let leases = take_each_kind(&client);
            group.primary().kill();
            group.resume_replicas();
            group.notice_silence();
            for lease in &leases {
                await_restored(&client, lease);
            }
        }
    }

    #[test]
    fn connect_waits_for_the_first_pauses_of_a_new_cluster() {
        let cluster = TestCluster::start(3, 0);
        let has_paused = |server: &&TestServer| {
            let stats: String =
                redis::cmd("INFO").arg("commandstats").query(&mut server.connection()).unwrap();
            let memos: Vec<String> =
                redis::cmd("KEYS").arg("*pause:fl:w").query(&mut server.connection()).unwrap();
            stats.contains("cmdstat_eval:") && !memos.is_empty()
        };
        drop(connect(&cluster.url()));
        assert!(!cluster.primaries().iter().any(has_paused), "a settled cluster needs no node");
        for server in cluster.primaries() {
            redis::cmd("SCRIPT").arg("FLUSH").exec(&mut server.connection()).unwrap();
        }
        drop(connect(&cluster.url()));
        assert!(cluster.primaries().iter().all(has_paused));
    }

    #[test]
    fn a_lease_and_a_marker_outlast_the_restart_of_their_cluster_node() {
        let cluster = TestCluster::start(3, 0);
        cluster.ignore_silence();
        let client = connect(&cluster.whole_url());
        let lease = take(client.lock("a"));
        finish(&take(client.lock("{a}job").once("1", None)));
        cluster.owner_of(cluster.slot_of("a")).restart();
        await_restored(&client, &lease);
        eventually("the marker is back", || {
            client.inspect("{a}job@1:done").unwrap().holder.is_some()
        });
    }
}
