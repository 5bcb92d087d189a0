//! What the embedded store alone has: the end of a process is known at once, and the file may be
//! anything.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use fencelock_conformance::backend::Backend;
use fencelock_conformance::kit::boot_nanos;
use fencelock_conformance::line::{Fault, Fields};
use fencelock_conformance::party::Party;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;
use fencelock_testserver::report::assert_within;

use crate::{SLACK, between, long, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("a_killed_holder_is_known_at_once", a_killed_holder).on(Backend::File),
    Scenario::pair("a_killed_holder_at_the_head_of_many", a_killed_chain).on(Backend::File),
    Scenario::solo("a_killed_holder_does_not_stop_a_try", a_try_after_a_kill).on(Backend::File),
    Scenario::pair("a_child_of_a_killed_holder_keeps_nothing", a_child_of_a_killed_holder)
        .needs("fork")
        .on(Backend::File),
    Scenario::pair("a_holder_that_reads_the_store_still_holds", a_backup)
        .needs("read_files")
        .on(Backend::File),
    Scenario::solo("many_processes_never_overlap", many_processes).on(Backend::File),
    Scenario::solo("many_processes_that_read_the_store_never_overlap", many_backups)
        .needs("read_files")
        .on(Backend::File),
    Scenario::pair("a_killed_holder_in_another_container", a_killed_holder_elsewhere)
        .on(Backend::File),
    Scenario::pair("a_process_that_sees_no_boot_id", a_hidden_boot_id).on(Backend::File),
    Scenario::solo("a_file_that_is_mounted_alone_is_refused", a_file_mounted_alone)
        .on(Backend::File),
    Scenario::solo("a_stopped_transaction_is_waited_out", a_stopped_transaction).on(Backend::File),
    Scenario::solo("a_full_disk_grants_nothing", a_full_disk).on(Backend::File),
    Scenario::solo("a_damaged_file_grants_nothing", a_damaged_file).on(Backend::File),
    Scenario::solo("files_that_are_no_store", files_that_are_no_store).on(Backend::File),
];

/// With a TTL by which nothing would happen for a minute.
const LONG: u64 = 60_000;

fn a_killed_holder(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(LONG).lease();
    let waiting = waiter.acquire("x").ttl(LONG).start();
    stage.await_queue("x", 1);
    let begun = boot_nanos();
    holder.kill();
    let next = waiting.lease();
    let took = between(begun, next.at);
    assert_within(took, SLACK);
    assert!(next.fence > lease.fence);
    next.release().unwrap();
    stage.nothing_left("x");
}

/// The lock is handed on in order, and then each holder is killed: those behind the first have
/// heard of nothing since they joined.
fn a_killed_chain(stage: &Stage) {
    let first = stage.party(0);
    let lease = first.acquire("x").ttl(LONG).lease();
    let mut queue = Vec::new();
    for place in 0..5 {
        let party = stage.party(place % 2);
        queue.push((party.clone(), party.acquire("x").ttl(LONG).start()));
        stage.await_queue("x", place as u64 + 1);
    }
    // Somebody in the middle goes first.
    queue.remove(2).0.kill();
    let begun = boot_nanos();
    lease.release().unwrap();
    for (party, waiting) in queue {
        waiting.lease();
        party.kill();
    }
    let took = between(begun, boot_nanos());
    assert_within(took, 2 * SLACK);
    let last = stage.party(0).acquire("x").attempt().expect("everybody is dead");
    last.release().unwrap();
    stage.nothing_left("x");
}

fn a_try_after_a_kill(stage: &Stage) {
    let (holder, next) = (stage.party(0), stage.party(0));
    let lease = holder.acquire("x").ttl(LONG).lease();
    assert!(next.acquire("x").attempt().is_none());
    holder.kill();
    let next = next.acquire("x").attempt().expect("its holder has ended");
    assert!(next.fence > lease.fence);
    next.release().unwrap();
}

/// A child inherits descriptors, but no record lock; nor does its client hold what the parent's
/// held.
fn a_child_of_a_killed_holder(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(LONG).lease();
    lease.fork(holder.acquire("y").timeout(5_000));
    assert!(lease.is_held(), "the child has come and gone");
    assert!(waiter.acquire("x").attempt().is_none());
    let waiting = waiter.acquire("x").ttl(LONG).start();
    stage.await_queue("x", 1);
    let begun = boot_nanos();
    holder.kill();
    let next = waiting.lease();
    assert_within(between(begun, next.at), SLACK);
    next.release().unwrap();
    stage.nothing_left("x");
}

fn read_store(stage: &Stage, party: &Party) -> u64 {
    let dir = Fields::default().with("dir", stage.store().dir().display());
    party.driver().send("read_files", &dir)
}

/// To close any descriptor of a file gives some kinds of locks on it back.
fn a_backup(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(LONG).lease();
    let read = read_store(stage, &holder);
    holder.driver().answer(read).unwrap();
    assert!(waiter.acquire("x").attempt().is_none());
    assert!(lease.is_held());
    let waiting = waiter.acquire("x").ttl(LONG).start();
    stage.await_queue("x", 1);
    let begun = boot_nanos();
    holder.kill();
    let next = waiting.lease();
    // The holder's end is still noticed at once.
    assert_within(between(begun, next.at), SLACK);
    next.release().unwrap();
}

/// Neither are two in the middle of a transaction at a time, nor is the store damaged, while
/// processes read it, come and go.
fn many_backups(stage: &Stage) {
    let parties: Vec<_> = (0..4).map(|_| stage.party(0)).collect();
    let begun = boot_nanos();
    while between(begun, boot_nanos()) < millis(long(4_000, 60_000)) {
        let running: Vec<_> =
            parties.iter().map(|party| party.acquire("x").ttl(LONG).sections(200)).collect();
        while running.iter().any(|sections| !sections.is_over()) {
            let reading: Vec<_> = parties.iter().map(|party| read_store(stage, party)).collect();
            for (party, read) in parties.iter().zip(reading) {
                party.driver().answer(read).unwrap();
            }
        }
        for sections in running {
            sections.finish();
        }
        stage.party(0).exit();
    }
    stage.nothing_left("x");
}

/// `unshare` with these arguments, to run a program in a container of its own; `None`, and a line that
/// says so, where this user may make none.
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

/// A tool that shows a program this text in the place of the machine's boot id.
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

/// Its process number can't be seen from outside, nor that of others from there.
fn a_killed_holder_elsewhere(stage: &Stage) {
    let arguments = ["--pid", "--fork", "--kill-child", "--mount-proc"];
    let Some(tool) = container(&arguments) else { return };
    let (inside, outside) =
        (stage.party_of(stage.driver_under(tool, 0), &stage.url), stage.party(1));
    let lease = inside.acquire("x").ttl(LONG).lease();
    let theirs = outside.acquire("y").ttl(LONG).lease();
    assert!(outside.acquire("x").attempt().is_none());
    assert!(inside.acquire("y").attempt().is_none());
    let waiting = outside.acquire("x").ttl(LONG).start();
    stage.await_queue("x", 1);
    let begun = boot_nanos();
    inside.kill();
    let next = waiting.lease();
    assert_within(between(begun, next.at), SLACK);
    assert!(next.fence > lease.fence);
    next.release().unwrap();
    theirs.release().unwrap();
}

/// As in a container, or a service that sees of `/proc` its processes only.
fn a_hidden_boot_id(stage: &Stage) {
    let holder = stage.party(0);
    let lease = holder.acquire("x").ttl(LONG).lease();
    for shown in ["", "another"] {
        let Some(tool) = with_boot_id(stage, shown) else { break };
        let other = stage.party_of(stage.driver_under(tool, 1), &stage.url);
        assert!(other.acquire("x").attempt().is_none(), "it is held");
        assert!(holder.acquire("x").attempt().is_none(), "whatever the other has written");
        let theirs = other.acquire("y").ttl(LONG).lease();
        other.kill();
        let next = holder.acquire("y").timeout(5_000).lease();
        assert!(next.fence > theirs.fence);
        next.release().unwrap();
    }
    assert!(lease.is_held());
    lease.release().unwrap();
}

/// A container that is given the file alone has a log of its own, and would see every lock free.
fn a_file_mounted_alone(stage: &Stage) {
    let lease = stage.party(0).acquire("x").ttl(LONG).lease();
    let file = stage.store().file();
    let script = "mount --bind \"$0\" \"$0\" && exec \"$@\"";
    let arguments =
        ["--mount".as_ref(), "sh".as_ref(), "-c".as_ref(), script.as_ref(), file.as_os_str()];
    if let Some(tool) = container(&arguments) {
        let url = Fields::default().with("url", &stage.url);
        let fault = stage.connect(stage.driver_under(tool, 0), &url).expect_err("refused");
        assert_eq!(fault.kind, "unsupported", "{fault:?}");
    }
    lease.release().unwrap();
}

/// A process in the middle of a transaction keeps everybody out: it is waited for, and named.
fn a_stopped_transaction(stage: &Stage) {
    let party = stage.party(0);
    let lease = party.acquire("x").lease();
    let quick = Fields::default().with("url", &stage.url).with("response_timeout", 300);
    let quick = stage.connect(stage.driver(0), &quick).unwrap();
    let stopped = rusqlite::Connection::open(stage.store().file()).unwrap();
    stopped.execute_batch("BEGIN IMMEDIATE").unwrap();
    let fault = quick.acquire("y").attempt_fault();
    assert_eq!(fault.kind, "unavailable", "{fault:?}");
    let named = format!("process {} ", std::process::id());
    assert!(fault.message().contains(&named), "{fault:?}");
    let waiting = party.acquire("y").start();
    assert!(!waiting.is_over());
    stopped.execute_batch("ROLLBACK").unwrap();
    waiting.lease().release().unwrap();
    lease.release().unwrap();
    stage.nothing_left("y");
}

/// As many as there may be on one machine, for a minute in `make test-all`.
fn many_processes(stage: &Stage) {
    let parties: Vec<_> = (0..long(8, 32)).map(|_| stage.party(0)).collect();
    let begun = boot_nanos();
    while between(begun, boot_nanos()) < millis(long(5_000, 60_000)) {
        let running: Vec<_> =
            parties.iter().map(|party| party.acquire("x").ttl(LONG).sections(10)).collect();
        for sections in running {
            sections.finish();
        }
    }
    stage.nothing_left("x");
}

/// Whoever holds goes on until its deadline; nobody else is let in.
fn a_full_disk(stage: &Stage) {
    let party = stage.party(0);
    let lease = party.acquire("x").ttl(2_000).lease();
    // As a disk with not one block left: no file of the drivers may grow.
    party.driver().limit_files(0);
    let fault = party.acquire("y").attempt_fault();
    assert_eq!(fault.kind, "unavailable", "{fault:?}");
    assert!(fault.message().contains("; "), "what happened; what to do: {fault:?}");
    let loss = lease.lost();
    assert_eq!(loss.reason, "expired");
    assert_within(between(lease.at, loss.at), millis(2_000) + SLACK);
    party.driver().limit_files(u64::MAX);
    party.acquire("y").timeout(5_000).lease().release().unwrap();
    stage.party(0).acquire("x").timeout(5_000).lease().release().unwrap();
}

fn refused(stage: &Stage, file: &str) -> Fault {
    let url = format!("file:{}/{file}", stage.store().dir().display());
    match stage.connect(stage.driver(0), &Fields::default().with("url", &url)) {
        Ok(_) => panic!("{file} was taken"),
        Err(fault) => fault,
    }
}

fn a_damaged_file(stage: &Stage) {
    let party = stage.party(0);
    party.acquire("x").lease().release().unwrap();
    party.close();
    party.exit();
    // Its log is taken over first, so that the damage is not repaired from it.
    stage.store().number("PRAGMA wal_checkpoint(TRUNCATE)", []);
    stage.store().close();
    let file = stage.store().file();
    let mut bytes = fs::read(&file).unwrap();
    let length = bytes.len();
    bytes[100..length].fill(0x5A);
    fs::write(&file, bytes).unwrap();
    let fault = refused(stage, "locks.db");
    assert_eq!(fault.kind, "backend", "{fault:?}");
}

fn files_that_are_no_store(stage: &Stage) {
    let dir = stage.store().dir();
    let put = |name: &str, text: &str| {
        fs::write(dir.join(name), text).unwrap();
        fs::set_permissions(dir.join(name), fs::Permissions::from_mode(0o600)).unwrap();
    };
    put("text", &"no store ".repeat(1_000));
    assert_eq!(refused(stage, "text").kind, "backend");
    fs::create_dir(dir.join("folder")).unwrap();
    assert_eq!(refused(stage, "folder").kind, "invalid_argument");
    assert_eq!(refused(stage, "missing/locks.db").kind, "invalid_argument");
    assert_eq!(refused(stage, "text/locks.db").kind, "invalid_argument");
    assert_eq!(refused(stage, "locks.db?db=1").kind, "invalid_argument");
    assert_eq!(refused(stage, "locks.db?tls_ca=/ca").kind, "invalid_argument");
    stage.party(0).exit();
    stage.store().number("PRAGMA user_version = 99", []);
    stage.store().close();
    let newer = refused(stage, "locks.db");
    assert_eq!(newer.kind, "unsupported", "{newer:?}");
}
