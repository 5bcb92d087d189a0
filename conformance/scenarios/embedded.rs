//! Scenarios for the embedded store, which notices a process's death at once, and whose file may be
//! damaged or foreign.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use fencelock_conformance::backend::Backend;
use fencelock_conformance::lease::Lease;
use fencelock_conformance::line::{DriverError, Fields};
use fencelock_conformance::party::{Party, SectionLoop};
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};

use crate::scaled;
use crate::time::{EXPIRING_TTL, ROUNDS, assert_needs_no_heartbeat};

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
    .needs_tools()
    .on(Backend::File),
    Scenario::pair("a_wrong_boot_id_does_not_free_locks", a_wrong_boot_id_does_not_free_locks)
        .needs_tools()
        .on(Backend::File),
    Scenario::solo(
        "a_file_that_is_mounted_alone_is_refused",
        a_file_that_is_mounted_alone_is_refused,
    )
    .needs_tools()
    .on(Backend::File),
    Scenario::solo("a_stalled_transaction_is_waited_for", a_stalled_transaction_is_waited_for)
        .on(Backend::File),
    Scenario::solo(
        "a_process_frozen_between_transactions_blocks_no_other",
        a_process_frozen_between_transactions_blocks_no_other,
    )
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

fn a_killed_holder_is_known_at_once(stage: &Stage) {
    assert_deaths_are_noticed(stage, || stage.party(0), |_, _| {});
}

/// The first waiter gets the lock and is killed. The last one must notice that, although the holder
/// has changed since it joined the queue.
fn a_killed_holder_at_the_head_of_many(stage: &Stage) {
    let (holder, last) = (stage.party(0), stage.party(1));
    let victims = [(); ROUNDS].map(|()| [stage.party(0), stage.party(1)]);
    assert_needs_no_heartbeat(|round| {
        let [head, middle] = &victims[round];
        let lease = holder.acquire("x").lease();
        let queue = [(head, 1), (middle, 2), (&last, 3)].map(|(party, place)| {
            let waiting = party.acquire("x").start();
            stage.await_queue("x", place);
            waiting
        });
        middle.kill();
        lease.release().unwrap();
        queue[0].lease();
        head.kill();
        queue[2].lease().release().unwrap();
    });
    stage.assert_nothing_left("x");
}

fn a_killed_holder_does_not_stop_a_try(stage: &Stage) {
    let (holder, next) = (stage.party(0), stage.party(0));
    let lease = holder.acquire("x").lease();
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
    let fork = |holder: &Party, lease: &Lease| drop(lease.fork(&holder.acquire("y")));
    assert_deaths_are_noticed(stage, || stage.party(0), fork);
}

fn read_store(stage: &Stage, party: &Party) -> u64 {
    let dir = Fields::default().with("dir", stage.store().dir().display());
    party.driver().send("read_files", &dir)
}

/// Closing any descriptor of a file drops the process's POSIX record locks on it, so a backup in
/// the holder's process must not make the holder look dead.
fn a_holder_that_reads_the_store_still_holds(stage: &Stage) {
    let read = |holder: &Party, _: &Lease| {
        holder.driver().response(read_store(stage, holder)).unwrap();
    };
    assert_deaths_are_noticed(stage, || stage.party(0), read);
}

/// Transactions stay exclusive and the store stays intact while processes read its files, start
/// and exit.
fn many_processes_that_read_the_store_never_overlap(stage: &Stage) {
    let parties: Vec<_> = (0..4).map(|_| stage.party(0)).collect();
    for _ in 0..scaled(4, 300) {
        let running: Vec<_> = parties.iter().map(|party| party.acquire("x").sections(25)).collect();
        eventually("the sections have ended", || {
            let reading: Vec<_> = parties.iter().map(|party| read_store(stage, party)).collect();
            for (party, read) in parties.iter().zip(reading) {
                party.driver().response(read).unwrap();
            }
            running.iter().all(SectionLoop::is_finished).then_some(())
        });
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
    if container(&arguments).is_some() {
        let inside = || stage.driver_under(container(&arguments).unwrap(), 0);
        assert_deaths_are_noticed(stage, || stage.connect_driver(inside(), &stage.url), |_, _| {});
    }
}

/// The boot id is empty or wrong in some containers, and in services with a restricted `/proc`.
fn a_wrong_boot_id_does_not_free_locks(stage: &Stage) {
    let holder = stage.party(0);
    let lease = holder.acquire("x").lease();
    for shown in ["", "another"] {
        let Some(tool) = with_boot_id(stage, shown) else { break };
        let other = stage.connect_driver(stage.driver_under(tool, 1), &stage.url);
        assert!(other.acquire("x").attempt().is_none(), "the lock should be held");
        assert!(
            holder.acquire("x").attempt().is_none(),
            "the lock should stay held after the other process's attempt"
        );
        let theirs = other.acquire("y").lease();
        other.kill();
        let next = holder.acquire("y").lease();
        assert!(next.fence > theirs.fence);
        next.release().unwrap();
    }
    assert!(lease.is_held());
    lease.release().unwrap();
}

/// A container that mounts only the file gets its own write-ahead log, and would see every lock
/// free.
fn a_file_that_is_mounted_alone_is_refused(stage: &Stage) {
    let lease = stage.party(0).acquire("x").lease();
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

/// The busy process is in a transaction most of the time, so this also tests [`Stage::freeze`].
fn a_process_frozen_between_transactions_blocks_no_other(stage: &Stage) {
    let busy = stage.party(0);
    let other = stage.party(0);
    for _ in 0..20 {
        let sections = busy.acquire("x").sections(20);
        eventually("the sections have begun", || {
            (stage.holder_token("x").is_some() || sections.is_finished()).then_some(())
        });
        stage.freeze(&busy);
        other.acquire("y").lease().release().unwrap();
        busy.driver().resume();
        sections.finish();
    }
}

/// Many processes contend on one machine: 32 in `make test-all`.
fn many_processes_never_overlap(stage: &Stage) {
    let parties: Vec<_> = (0..scaled(8, 32)).map(|_| stage.party(0)).collect();
    for _ in 0..scaled(4, 200) {
        let running: Vec<_> = parties.iter().map(|party| party.acquire("x").sections(10)).collect();
        for sections in running {
            sections.finish();
        }
    }
    stage.assert_nothing_left("x");
}

/// On a full disk, a holder keeps its lease until the deadline, and no new lease is granted.
fn a_full_disk_grants_nothing(stage: &Stage) {
    let party = stage.party(0);
    let lease = party.acquire("x").ttl(EXPIRING_TTL).lease();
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
    party.driver().limit_file_size(u64::MAX);
    party.acquire("y").lease().release().unwrap();
    stage.party(0).acquire("x").lease().release().unwrap();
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

/// Asserts that a waiter learns of each holder's death without a heartbeat. `prepare` runs while the
/// holder has the lock.
fn assert_deaths_are_noticed(
    stage: &Stage,
    start_holder: impl Fn() -> Party,
    prepare: impl Fn(&Party, &Lease),
) {
    let (holders, waiter) = ([(); ROUNDS].map(|()| start_holder()), stage.party(1));
    let _kept = waiter.acquire("kept").lease();
    assert_needs_no_heartbeat(|round| {
        let holder = &holders[round];
        let lease = holder.acquire("x").lease();
        prepare(holder, &lease);
        assert!(waiter.acquire("x").attempt().is_none() && lease.is_held());
        assert!(holder.acquire("kept").attempt().is_none());
        let waiting = waiter.acquire("x").start();
        stage.await_queue("x", 1);
        holder.kill();
        waiting.lease().release().unwrap();
    });
    stage.assert_nothing_left("x");
}
