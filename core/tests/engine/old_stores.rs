//! Files from released versions open without loss, and are not converted while an older program
//! uses them. Each `stores/format-N.db` was written by a release with that format. It has ten free
//! locks, and the lock "held", whose holder and two waiters crashed.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use fencelock::ErrorKind;
use fencelock::blocking::Client;
use rusqlite::Connection;

use crate::common::{FAILING_WAIT, HANG_LIMIT, connect_patiently, is_alone};

const STORES: [(i64, &[u8]); 2] =
    [(1, include_bytes!("stores/format-1.db")), (3, include_bytes!("stores/format-3.db"))];
/// Puts fences ahead of the clock, so that a forgotten fence makes the next one smaller.
const AHEAD: i64 = 1_000_000_000_000_000;

/// A copy of an old file, in a directory of its own.
struct OldStore(PathBuf);

impl OldStore {
    fn new(test: &str, content: &[u8]) -> Self {
        let dir = std::env::temp_dir().join(format!("fl-old-{test}-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let store = Self(dir);
        fs::write(store.file(), content).unwrap();
        fs::set_permissions(store.file(), fs::Permissions::from_mode(0o600)).unwrap();
        store
    }

    fn file(&self) -> PathBuf {
        self.0.join("locks.db")
    }

    fn url(&self) -> String {
        format!("file:{}", self.file().display())
    }

    /// Runs SQL on the file directly, bypassing the client.
    fn change(&self, sql: &str) {
        Connection::open(self.file()).unwrap().execute_batch(sql).unwrap();
    }

    fn format(&self) -> i64 {
        let connection = Connection::open(self.file()).unwrap();
        connection.query_row("PRAGMA user_version", [], |row| row.get(0)).unwrap()
    }

    /// Asserts that connecting fails and names `process`. Tests that call this run alone, because a
    /// process opens one store at a time, and the wait would use up the timeouts of other tests.
    fn assert_in_use_by(&self, process: &str) {
        let options = fencelock::ClientOptions::new().connect_timeout(FAILING_WAIT);
        let refused = Client::connect_with(&self.url(), options).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Unavailable);
        assert!(refused.is_retryable());
        assert!(refused.to_string().contains(process), "{refused}");
    }

    fn fences(&self) -> BTreeMap<String, i64> {
        let connection = Connection::open(self.file()).unwrap();
        let mut rows = connection.prepare("SELECT name, fence FROM lock").unwrap();
        let rows = rows.query_map([], |row| Ok((row.get(0)?, row.get(1)?))).unwrap();
        rows.map(Result::unwrap).collect()
    }
}

impl Drop for OldStore {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[test]
fn an_old_store_opens_with_its_fences_and_its_leases() {
    // No release wrote format 2, which is format 3 without readers and slots.
    for (format, content) in [STORES[0], (2, STORES[1].1), STORES[1]] {
        let store = OldStore::new(&format!("opens-{format}"), content);
        if format == 2 {
            store.change("DROP TABLE sharer; PRAGMA user_version = 2");
        }
        assert_eq!(store.format(), format);
        // The lease runs for its TTL from now on, as after a restart of the machine.
        store.change(&format!(
            "UPDATE lock SET fence = fence + {AHEAD};
             UPDATE lock SET ttl = 300000, until = {} WHERE name = 'held'",
            i64::MAX / 2
        ));
        let before = store.fences();
        assert_eq!(before.len(), 11);
        let client = connect_patiently(&store.url()).unwrap();
        assert_eq!(store.format(), 3);
        assert!(client.lock("held").try_acquire().unwrap().is_none(), "{format}: its lease runs");
        assert_eq!(client.inspect("held").unwrap().holders[0].label, "old holder");
        store.change("UPDATE lock SET ttl = 50 WHERE name = 'held'");
        for (name, fence) in before {
            let lock = client.lock(name.as_str());
            let lease = lock.acquire_with(Some(HANG_LIMIT), None).unwrap();
            assert!(i64::try_from(lease.fence()).unwrap() > fence, "{format}: {name}");
            lease.release().unwrap();
        }
        let shared = client.lock("lock-0").shared(true).acquire().unwrap();
        shared.release().unwrap();
    }
}

#[test]
fn an_old_program_is_waited_for_and_named() {
    if !is_alone("old_stores::an_old_program_is_waited_for_and_named") {
        return;
    }
    let store = OldStore::new("program", STORES[0].1);
    let dir = store.0.join("locks.db.d");
    fs::DirBuilder::new().mode(0o700).create(&dir).unwrap();
    // The release with format 1 keeps these two files while it uses the store.
    let name = format!("{}.1.2.their-id", std::process::id());
    fs::write(dir.join(format!("{name}.alive")), "").unwrap();
    let socket = UnixDatagram::bind(dir.join(format!("{name}.sock"))).unwrap();

    store.assert_in_use_by(&format!("process {}", std::process::id()));
    assert_eq!(store.format(), 1, "it is left as it is");

    let url = store.url();
    let waiting = std::thread::spawn(move || connect_patiently(&url).map(drop));
    drop(socket);
    waiting.join().unwrap().unwrap();
    assert_eq!(store.format(), 3);
}

#[test]
fn a_process_with_an_old_store_open_is_waited_for_even_without_side_files() {
    if !is_alone(
        "old_stores::a_process_with_an_old_store_open_is_waited_for_even_without_side_files",
    ) {
        return;
    }
    let store = OldStore::new("open", STORES[0].1);
    let mut other = Command::new("sleep")
        .arg("300")
        .stdin(fs::File::open(store.file()).unwrap())
        .spawn()
        .unwrap();
    store.assert_in_use_by(&format!("process {} (sleep)", other.id()));
    other.kill().unwrap();
    other.wait().unwrap();
    connect_patiently(&store.url()).unwrap();
}

/// Each client runs in its own process, as the clients of one process share a connection.
#[test]
fn many_processes_can_convert_a_store_at_once() {
    const URL: &str = "FENCELOCK_OLD_STORE";
    if let Ok(url) = std::env::var(URL) {
        // The others wait for the conversion, which can outlast the default on a busy machine.
        let client = connect_patiently(&url).unwrap();
        return client.lock("lock-9").acquire().unwrap().release().unwrap();
    }
    let store = OldStore::new("many", STORES[0].1);
    let fence = store.fences()["lock-9"];
    let start = || {
        let mut program = Command::new(std::env::current_exe().unwrap());
        program
            .args(["old_stores::many_processes_can_convert_a_store_at_once", "--exact"])
            .env(URL, store.url());
        program.stdout(Stdio::piped()).spawn().unwrap()
    };
    for program in (0..8).map(|_| start()).collect::<Vec<_>>() {
        let output = program.wait_with_output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    }
    assert_eq!(store.format(), 3);
    assert!(store.fences()["lock-9"] >= fence + 8);
}

/// The conversion is one transaction, so that it is done whole or not at all.
#[test]
fn a_conversion_that_fails_in_the_middle_leaves_the_store_as_it_is() {
    let store = OldStore::new("full", STORES[0].1);
    // The conflicting table stands in for any failure, such as a full disk.
    store.change("CREATE TABLE client (x)");
    let before = store.fences();
    assert_eq!(connect_patiently(&store.url()).unwrap_err().kind(), ErrorKind::Backend);
    assert_eq!((store.format(), store.fences()), (1, before));
    store.change("DROP TABLE client");
    connect_patiently(&store.url()).unwrap();
}

#[test]
fn the_manual_names_the_format() {
    let store = OldStore::new("manual", STORES[0].1);
    connect_patiently(&store.url()).unwrap();
    let manual = include_str!("../../../docs/stores/file.md");
    assert!(manual.contains(&format!("the version of the format, now {}", store.format())));
}
