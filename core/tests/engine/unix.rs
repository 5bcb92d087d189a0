//! `redis+unix://`: locks work as by TCP.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use fencelock::ErrorKind;
use fencelock::blocking::Client;
use fencelock_testserver::TestServer;

use crate::common::{self, Stage, eventually};

fn assert_locks_work(url: &str) {
    let client = Client::connect(url).unwrap();
    let lock = client.lock("a");
    let lease = lock.acquire().unwrap();
    assert!(lock.try_acquire().unwrap().is_none());
    let waiting = std::thread::spawn(move || lock.acquire().unwrap());
    eventually("a waiter is queued", || client.inspect("a").unwrap().waiters == 1);
    lease.renew().unwrap();
    lease.release().unwrap();
    waiting.join().unwrap().release().unwrap();
}

#[test]
fn locks_work_with_every_form_of_url() {
    let stage = Stage::new();
    stage.query::<String>("CONFIG SET requirepass secret");
    let plain = stage.server.unix_url();
    let path = plain.strip_prefix("redis+unix://").unwrap().strip_suffix("?db=0").unwrap();
    for url in [
        format!("redis+unix://{path}?db=0&pass=secret"),
        format!("unix://:secret@{path}?db=3"),
        format!("unix://default:secret@{path}?protocol=2"),
    ] {
        assert_locks_work(&url);
    }
    let error = Client::connect(&plain).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
}

#[test]
fn databases_are_kept_apart() {
    let stage = Stage::new();
    let url = stage.server.unix_url();
    let connect = |url: &str| Client::connect(url).unwrap();
    let (zero, one) = (connect(&url), connect(&url.replace("db=0", "db=1")));
    let lease = zero.lock("a").acquire().unwrap();
    one.lock("a").acquire().unwrap().release().unwrap();
    assert!(connect(&stage.url()).lock("a").try_acquire().unwrap().is_none());
    lease.release().unwrap();
}

#[test]
fn the_error_names_a_missing_socket() {
    let folder = fencelock_testserver::create_dir();
    let socket = format!("{}/redis.sock", folder.display());
    let error = Client::connect(&format!("unix://{socket}")).unwrap_err();
    std::fs::remove_dir_all(folder).unwrap();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    assert!(error.to_string().contains(&socket), "{error}");
}

#[test]
fn sentinel_and_cluster_are_refused_on_a_unix_socket() {
    let sharded = TestServer::start_with(&["--cluster-enabled", "yes"]);
    for server in [TestServer::start_sentinel(), sharded] {
        let error = Client::connect(&server.unix_url()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
        assert!(error.to_string().contains("name the hosts and ports"), "{error}");
    }
}

#[test]
fn holders_and_waiters_survive_killed_connections() {
    let stage = Stage::new();
    let client = Client::connect(&stage.server.unix_url()).unwrap();
    common::assert_survives_killed_connections(&client, &stage.server);
}

#[test]
fn an_interrupted_wait_leaves_nothing_behind() {
    let stage = Stage::new();
    let client = Client::connect(&stage.server.unix_url()).unwrap();
    common::assert_interrupted_acquire_is_cancelled(&client, &stage.server);
}
