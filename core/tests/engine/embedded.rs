//! Behaviour specific to the embedded store, through the public API. `conformance/` tests what it
//! has in common with Redis.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use fencelock::blocking::Client;
use fencelock::{ErrorKind, LossReason};

use crate::common::{
    FAILING_WAIT, HANG_LIMIT, LONG_TTL, assert_needs_no_heartbeat, connect_patiently, eventually,
    is_alone, patient,
};

/// A temporary directory, removed with its contents on drop.
struct Folder(PathBuf);

impl Folder {
    fn new() -> Self {
        static LAST: AtomicU32 = AtomicU32::new(0);
        let number = LAST.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("fl-{}-{number}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    fn file(&self) -> PathBuf {
        self.0.join("locks.db")
    }

    fn url(&self) -> String {
        format!("file:{}", self.file().display())
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn refused(url: &str) -> ErrorKind {
    let error = connect_patiently(url).unwrap_err();
    assert!(error.to_string().contains("; "), "what happened; what to do: {error}");
    error.kind()
}

#[test]
fn after_a_drop_the_lock_is_free_for_the_next_request() {
    let folder = Folder::new();
    for url in [folder.url(), "memory:drop".to_owned()] {
        let lock = connect_patiently(&url).unwrap().lock("x");
        for round in 0..100 {
            assert!(lock.try_acquire().unwrap().is_some(), "{url}: round {round}");
        }
    }
}

#[test]
fn a_lock_is_acquired_and_released_and_its_fence_grows() {
    let folder = Folder::new();
    for url in [folder.url(), "memory:fence".to_owned()] {
        let client = connect_patiently(&url).unwrap();
        assert_eq!(client.server(), url);
        let first = client.lock("x").label("first").acquire().unwrap();
        assert!(client.lock("x").try_acquire().unwrap().is_none());
        let seen = client.inspect("x").unwrap();
        assert_eq!(seen.holders.len(), 1);
        assert_eq!(seen.holders[0].label, "first");
        first.release().unwrap();
        let second = client.lock("x").acquire().unwrap();
        assert!(second.fence() > first.fence());
        second.release().unwrap();
        client.close();
    }
}

#[test]
fn a_waiter_is_handed_the_lock_by_another_client() {
    let folder = Folder::new();
    let (a, b) =
        (connect_patiently(&folder.url()).unwrap(), connect_patiently(&folder.url()).unwrap());
    let lease = a.lock("x").acquire().unwrap();
    let waiting = std::thread::spawn(move || b.lock("x").acquire().unwrap().release());
    eventually("the waiter is in the queue", || a.inspect("x").unwrap().waiters == 1);
    lease.release().unwrap();
    waiting.join().unwrap().unwrap();
}

#[test]
fn a_waiter_with_a_prefix_is_notified_of_its_grant() {
    let folder = Folder::new();
    for url in [folder.url(), "memory:notified".to_owned()] {
        let [a, b] = [(); 2].map(|()| connect_patiently(&format!("{url}?prefix=app:")).unwrap());
        assert_needs_no_heartbeat(|| {
            let lease = a.lock("x").ttl(LONG_TTL).acquire().unwrap();
            let lock = b.lock("x").ttl(LONG_TTL);
            let waiting = std::thread::spawn(move || lock.acquire().unwrap().release());
            eventually("the waiter is in the queue", || a.inspect("x").unwrap().waiters == 1);
            lease.release().unwrap();
            waiting.join().unwrap().unwrap();
        });
    }
}

#[test]
fn a_store_in_memory_ends_with_its_last_client() {
    for round in 0..20 {
        let client = Client::connect("memory:ends").unwrap();
        let lease = client.lock("x").try_acquire().unwrap();
        assert!(lease.is_some(), "round {round}: the last store's lease is still there");
        lease.unwrap().abandon();
        client.close();
    }
}

#[test]
fn stores_in_memory_are_separated_by_name() {
    let [a, b, same] =
        ["memory:a", "memory:b", "memory:a"].map(|url| Client::connect(url).unwrap());
    let lease = a.lock("x").acquire().unwrap();
    assert!(b.lock("x").try_acquire().unwrap().is_some());
    assert!(same.lock("x").try_acquire().unwrap().is_none());
    lease.release().unwrap();
}

#[test]
fn created_files_are_private_to_the_user() {
    let folder = Folder::new();
    let client = connect_patiently(&folder.url()).unwrap();
    client.lock("x").acquire().unwrap().release().unwrap();
    let beside = folder.0.join("locks.db.d");
    assert_eq!((mode(&folder.file()), mode(&beside)), (0o600, 0o700));
    assert_eq!(mode(&folder.0.join("locks.db-wal")), 0o600);
    for entry in fs::read_dir(&beside).unwrap() {
        assert_eq!(mode(&entry.unwrap().path()), 0o600);
    }
    client.close();
    drop(client);
    assert_eq!(fs::read_dir(&beside).unwrap().count(), 0, "nothing is left of a closed client");
}

#[test]
fn group_mode_gives_the_group_access() {
    let folder = Folder::new();
    let client = connect_patiently(&format!("{}?mode=group", folder.url())).unwrap();
    client.lock("x").acquire().unwrap().release().unwrap();
    let beside = folder.0.join("locks.db.d");
    assert_eq!((mode(&folder.file()), mode(&beside)), (0o660, 0o770));
    for entry in fs::read_dir(&beside).unwrap() {
        assert_eq!(mode(&entry.unwrap().path()), 0o660);
    }
    drop(client);
    assert_eq!(refused(&folder.url()), ErrorKind::Denied, "both are open to others");
    fs::set_permissions(&beside, fs::Permissions::from_mode(0o700)).unwrap();
    assert_eq!(refused(&folder.url()), ErrorKind::Denied, "the file still is");
}

#[test]
fn paths_that_cannot_hold_a_store_are_refused() {
    let folder = Folder::new();
    let at = |name: &str| format!("file:{}/{name}", folder.0.display());
    assert_eq!(refused(&at("missing/locks.db")), ErrorKind::InvalidArgument);
    fs::write(folder.0.join("plain"), "").unwrap();
    assert_eq!(refused(&at("plain/locks.db")), ErrorKind::InvalidArgument);
    fs::create_dir(folder.0.join("folder")).unwrap();
    assert_eq!(refused(&at("folder")), ErrorKind::InvalidArgument);
    fs::write(folder.0.join("text"), "this is a text, and no store".repeat(100)).unwrap();
    fs::set_permissions(folder.0.join("text"), fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(refused(&at("text")), ErrorKind::Backend);
    assert!(fs::read_to_string(folder.0.join("text")).unwrap().starts_with("this is a text"));
    assert_eq!(refused("file:/proc/locks.db"), ErrorKind::InvalidArgument);
    fs::write(folder.0.join("one"), "").unwrap();
    fs::hard_link(folder.0.join("one"), folder.0.join("two")).unwrap();
    assert_eq!(refused(&at("two")), ErrorKind::InvalidArgument);
}

/// A new file can get the inode of a deleted store. Only a rename has that effect reliably.
#[test]
fn a_file_with_the_inode_of_a_former_store_is_checked() {
    let folder = Folder::new();
    let _former = connect_patiently(&folder.url()).unwrap();
    let moved = folder.0.join("moved");
    fs::rename(folder.file(), &moved).unwrap();
    fs::hard_link(&moved, folder.0.join("second name")).unwrap();
    assert_eq!(refused(&format!("file:{}", moved.display())), ErrorKind::InvalidArgument);
}

#[test]
fn a_newer_format_is_refused_and_left_as_it_is() {
    let folder = Folder::new();
    connect_patiently(&folder.url()).unwrap().close();
    let other = rusqlite::Connection::open(folder.file()).unwrap();
    other.execute_batch("PRAGMA user_version = 99").unwrap();
    drop(other);
    assert_eq!(refused(&folder.url()), ErrorKind::Unsupported);
}

#[test]
fn the_store_of_another_program_is_refused_and_left_as_it_is() {
    let folder = Folder::new();
    let other = rusqlite::Connection::open(folder.file()).unwrap();
    other.execute_batch("CREATE TABLE theirs (x); INSERT INTO theirs VALUES (1)").unwrap();
    drop(other);
    fs::set_permissions(folder.file(), fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(refused(&folder.url()), ErrorKind::Backend);
    let other = rusqlite::Connection::open(folder.file()).unwrap();
    let count: i64 = other.query_row("SELECT count(*) FROM theirs", [], |row| row.get(0)).unwrap();
    assert_eq!(count, 1);
}

/// The lease clock restarts at a reboot, so the old lease's deadline appears to be weeks away.
#[test]
fn a_lease_from_before_a_reboot_lasts_for_its_ttl_at_most_and_fences_go_on() {
    let folder = Folder::new();
    let client = connect_patiently(&folder.url()).unwrap();
    let lease = client.lock("x").ttl(Duration::from_millis(300)).acquire().unwrap();
    let fence = lease.fence();
    lease.abandon();
    client.close();
    drop((lease, client));
    let other = rusqlite::Connection::open(folder.file()).unwrap();
    other
        .execute_batch(
            "UPDATE meta SET value = 'before 0.0';
             UPDATE lock SET until = until + 1e15, fence = fence + 1e12",
        )
        .unwrap();
    drop(other);
    let client = connect_patiently(&folder.url()).unwrap();
    let next = client.lock("x").acquire_with(Some(HANG_LIMIT), None).unwrap();
    assert!(next.fence() > fence + 1_000_000_000_000);
    next.release().unwrap();
}

#[test]
fn a_deleted_store_loses_its_leases_and_the_next_is_granted_in_the_new_one() {
    let folder = Folder::new();
    let client = connect_patiently(&folder.url()).unwrap();
    let lease = client.lock("x").ttl(LONG_TTL).acquire().unwrap();
    fs::remove_file(folder.file()).unwrap();
    let other = connect_patiently(&folder.url()).unwrap();
    assert_eq!(lease.renew().unwrap_err().kind(), ErrorKind::Lost);
    assert_eq!(lease.loss(), Some(LossReason::Refused));
    let next = other.lock("x").try_acquire().unwrap().unwrap();
    assert!(next.fence() > lease.fence());
    assert!(client.lock("x").try_acquire().unwrap().is_none(), "both use the new file");
    next.release().unwrap();
}

fn lock(path: &Path) -> fs::File {
    let file = fs::File::open(path).unwrap();
    rustix::fs::flock(&file, rustix::fs::FlockOperation::LockExclusive).unwrap();
    file
}

/// A process that stalls while it creates or writes the store blocks new clients. The test runs alone,
/// because a process opens one store at a time and the wait would use up other tests' timeouts.
#[test]
fn connect_waits_for_a_blocking_process_and_then_names_it() {
    if !is_alone("embedded::connect_waits_for_a_blocking_process_and_then_names_it") {
        return;
    }
    let folder = Folder::new();
    let refused = || {
        let options = fencelock::ClientOptions::new().connect_timeout(FAILING_WAIT);
        let error = Client::connect_with(&folder.url(), options).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        error.to_string()
    };
    let beside = folder.0.join("locks.db.d");
    fs::DirBuilder::new().mode(0o700).create(&beside).unwrap();
    let makes_it = lock(&beside);
    assert!(refused().contains("was creating"));
    drop(makes_it);
    // A dropped client closes in the background, and the next one would share its open store.
    connect_patiently(&folder.url()).unwrap().close();
    let _of_no_concern_now = lock(&beside);
    connect_patiently(&folder.url()).unwrap().close();

    let writes = rusqlite::Connection::open(folder.file()).unwrap();
    writes.execute_batch("BEGIN IMMEDIATE").unwrap();
    let error = refused();
    assert!(error.contains(&format!("process {} ", std::process::id())), "{error}");
}

#[test]
fn tls_options_are_refused() {
    let options = fencelock::ClientOptions::new().danger_accept_invalid_certs(true);
    let error = Client::connect_with("memory:", options).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidArgument);
}

/// Counts the threads of tokio's pool, which runs blocking work.
fn pooled_threads() -> usize {
    let all = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let names = all.filter_map(|thread| fs::read_to_string(thread.path().join("comm")).ok());
    names.filter(|name| name.starts_with("tokio")).count()
}

#[test]
fn tasks_wait_for_a_transaction_without_threads_and_leave_nothing_when_they_are_dropped() {
    const TASKS: usize = 50;
    // The threads of other tests' runtimes would be counted too.
    if !is_alone(
        "embedded::tasks_wait_for_a_transaction_without_threads_and_leave_nothing_when_they_are_dropped",
    ) {
        return;
    }
    let folder = Folder::new();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let client = fencelock::Client::connect_with(&folder.url(), patient()).await.unwrap();
        let lock = |number| client.lock(format!("lock {number}")).ttl(LONG_TTL);
        let locks: Vec<_> = (0..TASKS).map(lock).collect();
        let other = rusqlite::Connection::open(folder.file()).unwrap();
        other.execute_batch("BEGIN IMMEDIATE").unwrap();
        let all = futures_util::future::join_all(locks.iter().map(fencelock::Lock::acquire));
        let waited = tokio::time::timeout(Duration::from_millis(300), all).await;
        assert!(waited.is_err(), "somebody else writes");
        assert!(pooled_threads() < TASKS / 2);
        other.execute_batch("ROLLBACK").unwrap();
        // An attempt that was already running gets its lock now, and is withdrawn afterwards.
        for lock in &locks {
            lock.acquire().timeout(HANG_LIMIT).await.unwrap().release().await.unwrap();
        }
    });
}

/// Adds locks that were released three minutes ago, and makes tidying due. Returns the connection.
fn add_released_locks(folder: &Folder, count: u32) -> rusqlite::Connection {
    connect_patiently(&folder.url()).unwrap().close();
    let store = rusqlite::Connection::open(folder.file()).unwrap();
    let sql = format!(
        "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {count})
         INSERT INTO lock SELECT 'order-' || i, (unixepoch() - 180) * 1000000 + i, NULL, 0, 0, '', ''
         FROM n;
         DELETE FROM meta WHERE key = 'tidy_due'"
    );
    store.execute_batch(&sql).unwrap();
    store
}

fn number(store: &rusqlite::Connection, sql: &str) -> i64 {
    store.query_row(sql, [], |row| row.get(0)).unwrap()
}

#[test]
fn the_size_after_tidying_does_not_depend_on_the_number_of_released_names() {
    let pages_after = |count| {
        let folder = Folder::new();
        let store = add_released_locks(&folder, count);
        let _client = connect_patiently(&folder.url()).unwrap();
        eventually("the locks are deleted", || number(&store, "SELECT count(*) FROM lock") == 0);
        number(&store, "PRAGMA page_count")
    };
    assert_eq!(pages_after(3000), pages_after(1));
}

#[test]
fn released_names_are_deleted_by_clients_that_close_at_once() {
    let folder = Folder::new();
    let store = add_released_locks(&folder, 1000);
    for _ in 0..4 {
        connect_patiently(&folder.url()).unwrap().close();
    }
    assert_eq!(number(&store, "SELECT count(*) FROM lock"), 0);
}

/// Tests that take much processor time.
mod ci {
    use super::*;

    /// Imitates short scheduled jobs, which exit before a background checkpoint of the WAL could run.
    #[test]
    fn the_log_of_short_programs_stops_growing() {
        let folder = Folder::new();
        let length = || fs::metadata(folder.0.join("locks.db-wal")).map_or(0, |log| log.len());
        let mut longest = 0;
        for _ in 0..40 {
            let client = connect_patiently(&folder.url()).unwrap();
            for _ in 0..50 {
                client.lock("x").acquire().unwrap().release().unwrap();
            }
            longest = longest.max(length());
        }
        assert!((1 << 20..2 << 20).contains(&longest), "{longest} bytes");
    }
}
