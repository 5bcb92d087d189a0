//! Scenarios for the embedded store, which notices a process's death at once, and whose file may be
//! damaged or foreign.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use fencelock_conformance::backend::Backend;
use fencelock_conformance::line::{DriverError, Fields};
use fencelock_conformance::party::Party;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;
use fencelock_conformance::support::boot_nanos;
use fencelock_testserver::report::assert_within;

use crate::{SLACK, elapsed_between, millis, scaled};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("a_killed_holder_is_known_at_once", a_killed_holder_is_known_at_once)
        .on(Backend::File),
    Scenario::pair("a_killed_holder_at_the_head_of_many", a_killed_holder_at_the_head_of_many)
        .on(Backend::File),
    Scenario::solo("a_killed_holder_does_not_stop_a_try", a_killed_holder_does_not_stop_a_try)
        .on(Backend::File),
    Scenario::pair(
        "a_fork_does_not_keep_a_killed_holders_lock",
        a_fork_does_not_keep_a_killed_holders_lock,
    )
    .needs("fork")
    .on(Backend::File),
    Scenario::pair(
        "a_holder_that_reads_the_store_still_holds",
        a_holder_that_reads_the_store_still_holds,
    )
    .needs("read_files")
    .on(Backend::File),
    Scenario::solo("many_processes_never_overlap", many_processes_never_overlap).on(Backend::File),
    Scenario::solo(
        "many_processes_that_read_the_store_never_overlap",
        many_processes_that_read_the_store_never_overlap,
    )
    .needs("read_files")
    .on(Backend::File),
    Scenario::pair(
        "a_killed_holder_in_another_container_is_noticed",
        a_killed_holder_in_another_container_is_noticed,
    )
    .on(Backend::File),
    Scenario::pair("a_wrong_boot_id_does_not_free_locks", a_wrong_boot_id_does_not_free_locks)
        .on(Backend::File),
    Scenario::solo(
        "a_file_that_is_mounted_alone_is_refused",
        a_file_that_is_mounted_alone_is_refused,
    )
    .on(Backend::File),
    Scenario::solo("a_stalled_transaction_is_waited_for", a_stalled_transaction_is_waited_for)
        .on(Backend::File),
    Scenario::solo("a_full_disk_grants_nothing", a_full_disk_grants_nothing).on(Backend::File),
    Scenario::solo("a_damaged_file_grants_nothing", a_damaged_file_grants_nothing)
        .on(Backend::File),
    Scenario::solo(
        "files_that_are_not_stores_are_rejected",
        files_that_are_not_stores_are_rejected,
    )
    .on(Backend::File),
];

/// A TTL so long that no lease expires during a scenario.
const LONG_TTL: u64 = 60_000;

fn a_killed_holder_is_known_at_once(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(LONG_TTL).lease();
    let waiting = waiter.acquire("x").ttl(LONG_TTL).start();
    stage.await_queue("x", 1);
    let begun = boot_nanos();
    holder.kill();
    let next = waiting.lease();
    let took = elapsed_between(begun, next.at);
    assert_within(took, SLACK);
    assert!(next.fence > lease.fence);
    next.release().unwrap();
    stage.assert_nothing_left("x");
}

/// Each waiter gets the lock in turn and is killed. The later waiters must notice these deaths
/// although the holder has changed since they joined the queue.
fn a_killed_holder_at_the_head_of_many(stage: &Stage) {
    let first = stage.party(0);
    let lease = first.acquire("x").ttl(LONG_TTL).lease();
    let mut queue = Vec::new();
    for place in 0..5 {
        let party = stage.party(place % 2);
        queue.push((party.clone(), party.acquire("x").ttl(LONG_TTL).start()));
        stage.await_queue("x", place as u64 + 1);
    }
    // A waiter in the middle of the queue dies first.
    queue.remove(2).0.kill();
    let begun = boot_nanos();
    lease.release().unwrap();
    for (party, waiting) in queue {
        waiting.lease();
        party.kill();
    }
    let took = elapsed_between(begun, boot_nanos());
    assert_within(took, 2 * SLACK);
    let last = stage
        .party(0)
        .acquire("x")
        .attempt()
        .expect("the lock should be free, as its holder and waiters are dead");
    last.release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_killed_holder_does_not_stop_a_try(stage: &Stage) {
    let (holder, next) = (stage.party(0), stage.party(0));
    let lease = holder.acquire("x").ttl(LONG_TTL).lease();
    assert!(next.acquire("x").attempt().is_none());
    holder.kill();
    let next =
        next.acquire("x").attempt().expect("the lock should be free, as its holder has exited");
    assert!(next.fence > lease.fence);
    next.release().unwrap();
}

/// A forked child inherits descriptors but no record locks, and its client holds none of the
/// parent's leases.
fn a_fork_does_not_keep_a_killed_holders_lock(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(LONG_TTL).lease();
    lease.fork(holder.acquire("y").timeout(5_000));
    assert!(lease.is_held(), "the lease should outlive the forked child");
    assert!(waiter.acquire("x").attempt().is_none());
    let waiting = waiter.acquire("x").ttl(LONG_TTL).start();
    stage.await_queue("x", 1);
    let begun = boot_nanos();
    holder.kill();
    let next = waiting.lease();
    assert_within(elapsed_between(begun, next.at), SLACK);
    next.release().unwrap();
    stage.assert_nothing_left("x");
}

fn read_store(stage: &Stage, party: &Party) -> u64 {
    let dir = Fields::default().with("dir", stage.store().dir().display());
    party.driver().send("read_files", &dir)
}

/// Closing any descriptor of a file drops the process's POSIX record locks on it, so a backup in
/// the holder's process must not make the holder look dead.
fn a_holder_that_reads_the_store_still_holds(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(LONG_TTL).lease();
    let read = read_store(stage, &holder);
    holder.driver().response(read).unwrap();
    assert!(waiter.acquire("x").attempt().is_none());
    assert!(lease.is_held());
    let waiting = waiter.acquire("x").ttl(LONG_TTL).start();
    stage.await_queue("x", 1);
    let begun = boot_nanos();
    holder.kill();
    let next = waiting.lease();
    // The holder's death is still noticed at once.
    assert_within(elapsed_between(begun, next.at), SLACK);
    next.release().unwrap();
}

/// Transactions stay exclusive and the store stays intact while processes read its files, start
/// and exit.
fn many_processes_that_read_the_store_never_overlap(stage: &Stage) {
    let parties: Vec<_> = (0..4).map(|_| stage.party(0)).collect();
    let begun = boot_nanos();
    while elapsed_between(begun, boot_nanos()) < millis(scaled(4_000, 60_000)) {
        let running: Vec<_> =
            parties.iter().map(|party| party.acquire("x").ttl(LONG_TTL).sections(200)).collect();
        while running.iter().any(|sections| !sections.is_finished()) {
            let reading: Vec<_> = parties.iter().map(|party| read_store(stage, party)).collect();
            for (party, read) in parties.iter().zip(reading) {
                party.driver().response(read).unwrap();
            }
        }
        for sections in running {
            sections.finish();
        }
        stage.party(0).exit();
    }
    stage.assert_nothing_left("x");
}

/// Returns an `unshare` command that runs a program in new namespaces. If this user may not create
/// them, prints a `NOT RUN` line and returns `None`.
#[expect(clippy::print_stderr, reason = "the test runner fails CI on this line")]
fn container<S: AsRef<OsStr>>(arguments: &[S]) -> Option<Command> {
    let tool = || {
        let mut tool = Command::new("unshare");
        tool.arg("--map-root-user").args(arguments);
        tool
    };
    let works = tool().arg("true").output().is_ok_and(|done| done.status.success());
    if !works {
        eprintln!("NOT RUN: a scenario with a container, as this user may not call unshare");
    }
    works.then(tool)
}

/// Returns a wrapper command under which a program reads `text` as the machine's boot id.
fn with_boot_id(stage: &Stage, text: &str) -> Option<Command> {
    let shown = stage.store().dir().join("boot_id");
    fs::write(&shown, text).unwrap();
    let script = "mount --bind \"$0\" /proc/sys/kernel/random/boot_id && exec \"$@\"";
    container(&[
        "--mount".as_ref(),
        "sh".as_ref(),
        "-c".as_ref(),
        script.as_ref(),
        shown.as_os_str(),
    ])
}

/// The holder is in another PID namespace, so neither process can see the other's id.
fn a_killed_holder_in_another_container_is_noticed(stage: &Stage) {
    let arguments = ["--pid", "--fork", "--kill-child", "--mount-proc"];
    let Some(tool) = container(&arguments) else { return };
    let (inside, outside) =
        (stage.connect_driver(stage.driver_under(tool, 0), &stage.url), stage.party(1));
    let lease = inside.acquire("x").ttl(LONG_TTL).lease();
    let theirs = outside.acquire("y").ttl(LONG_TTL).lease();
    assert!(outside.acquire("x").attempt().is_none());
    assert!(inside.acquire("y").attempt().is_none());
    let waiting = outside.acquire("x").ttl(LONG_TTL).start();
    stage.await_queue("x", 1);
    let begun = boot_nanos();
    inside.kill();
    let next = waiting.lease();
    assert_within(elapsed_between(begun, next.at), SLACK);
    assert!(next.fence > lease.fence);
    next.release().unwrap();
    theirs.release().unwrap();
}

/// The boot id is empty or wrong in some containers, and in services with a restricted `/proc`.
fn a_wrong_boot_id_does_not_free_locks(stage: &Stage) {
    let holder = stage.party(0);
    let lease = holder.acquire("x").ttl(LONG_TTL).lease();
    for shown in ["", "another"] {
        let Some(tool) = with_boot_id(stage, shown) else { break };
        let other = stage.connect_driver(stage.driver_under(tool, 1), &stage.url);
        assert!(other.acquire("x").attempt().is_none(), "the lock should be held");
        assert!(
            holder.acquire("x").attempt().is_none(),
            "the lock should stay held after the other process's attempt"
        );
        let theirs = other.acquire("y").ttl(LONG_TTL).lease();
        other.kill();
        let next = holder.acquire("y").timeout(5_000).lease();
        assert!(next.fence > theirs.fence);
        next.release().unwrap();
    }
    assert!(lease.is_held());
    lease.release().unwrap();
}

/// A container that mounts only the file gets its own write-ahead log, and would see every lock
/// free.
fn a_file_that_is_mounted_alone_is_refused(stage: &Stage) {
    let lease = stage.party(0).acquire("x").ttl(LONG_TTL).lease();
    let file = stage.store().file();
    let script = "mount --bind \"$0\" \"$0\" && exec \"$@\"";
    let arguments =
        ["--mount".as_ref(), "sh".as_ref(), "-c".as_ref(), script.as_ref(), file.as_os_str()];
    if let Some(tool) = container(&arguments) {
        let url = Fields::default().with("url", &stage.url);
        let error = stage.connect(stage.driver_under(tool, 0), &url).expect_err("refused");
        assert_eq!(error.kind, "unsupported", "{error:?}");
    }
    lease.release().unwrap();
}

/// A process that stalls in a transaction blocks all others. They wait, and a timeout names it.
fn a_stalled_transaction_is_waited_for(stage: &Stage) {
    let party = stage.party(0);
    let lease = party.acquire("x").lease();
    let quick = Fields::default().with("url", &stage.url).with("response_timeout", 300);
    let quick = stage.connect(stage.driver(0), &quick).unwrap();
    let stopped = rusqlite::Connection::open(stage.store().file()).unwrap();
    stopped.execute_batch("BEGIN IMMEDIATE").unwrap();
    let error = quick.acquire("y").attempt_error();
    assert_eq!(error.kind, "unavailable", "{error:?}");
    let named = format!("process {} ", std::process::id());
    assert!(error.message().contains(&named), "{error:?}");
    let waiting = party.acquire("y").start();
    assert!(!waiting.is_finished());
    stopped.execute_batch("ROLLBACK").unwrap();
    waiting.lease().release().unwrap();
    lease.release().unwrap();
    stage.assert_nothing_left("y");
}

/// Many processes contend on one machine: 32 for a minute in `make test-all`.
fn many_processes_never_overlap(stage: &Stage) {
    let parties: Vec<_> = (0..scaled(8, 32)).map(|_| stage.party(0)).collect();
    let begun = boot_nanos();
    while elapsed_between(begun, boot_nanos()) < millis(scaled(5_000, 60_000)) {
        let running: Vec<_> =
            parties.iter().map(|party| party.acquire("x").ttl(LONG_TTL).sections(10)).collect();
        for sections in running {
            sections.finish();
        }
    }
    stage.assert_nothing_left("x");
}

/// On a full disk, a holder keeps its lease until the deadline, and no new lease is granted.
fn a_full_disk_grants_nothing(stage: &Stage) {
    let party = stage.party(0);
    let lease = party.acquire("x").ttl(2_000).lease();
    // Simulates a full disk: none of the driver's files may grow.
    party.driver().limit_file_size(0);
    let error = party.acquire("y").attempt_error();
    assert_eq!(error.kind, "unavailable", "{error:?}");
    assert!(
        error.message().contains("; "),
        "the error should say what happened and what to do: {error:?}"
    );
    let loss = lease.lost();
    assert_eq!(loss.reason, "expired");
    assert_within(elapsed_between(lease.at, loss.at), millis(2_000) + SLACK);
    party.driver().limit_file_size(u64::MAX);
    party.acquire("y").timeout(5_000).lease().release().unwrap();
    stage.party(0).acquire("x").timeout(5_000).lease().release().unwrap();
}

fn connect_error(stage: &Stage, file: &str) -> DriverError {
    let url = format!("file:{}/{file}", stage.store().dir().display());
    match stage.connect(stage.driver(0), &Fields::default().with("url", &url)) {
        Ok(_) => panic!("{file} was accepted"),
        Err(error) => error,
    }
}

fn a_damaged_file_grants_nothing(stage: &Stage) {
    let party = stage.party(0);
    party.acquire("x").lease().release().unwrap();
    party.close();
    party.exit();
    // Checkpoint first, so that the write-ahead log can't repair the damage.
    stage.store().number("PRAGMA wal_checkpoint(TRUNCATE)", []);
    stage.store().close();
    let file = stage.store().file();
    let mut bytes = fs::read(&file).unwrap();
    let length = bytes.len();
    bytes[100..length].fill(0x5A);
    fs::write(&file, bytes).unwrap();
    let error = connect_error(stage, "locks.db");
    assert_eq!(error.kind, "backend", "{error:?}");
}

fn files_that_are_not_stores_are_rejected(stage: &Stage) {
    let dir = stage.store().dir();
    let put = |name: &str, text: &str| {
        fs::write(dir.join(name), text).unwrap();
        fs::set_permissions(dir.join(name), fs::Permissions::from_mode(0o600)).unwrap();
    };
    put("text", &"no store ".repeat(1_000));
    assert_eq!(connect_error(stage, "text").kind, "backend");
    fs::create_dir(dir.join("folder")).unwrap();
    assert_eq!(connect_error(stage, "folder").kind, "invalid_argument");
    assert_eq!(connect_error(stage, "missing/locks.db").kind, "invalid_argument");
    assert_eq!(connect_error(stage, "text/locks.db").kind, "invalid_argument");
    assert_eq!(connect_error(stage, "locks.db?db=1").kind, "invalid_argument");
    assert_eq!(connect_error(stage, "locks.db?tls_ca=/ca").kind, "invalid_argument");
    stage.party(0).exit();
    stage.store().number("PRAGMA user_version = 99", []);
    stage.store().close();
    let newer = connect_error(stage, "locks.db");
    assert_eq!(newer.kind, "unsupported", "{newer:?}");
}
