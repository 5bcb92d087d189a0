//! The final checks of a run: every lock can still be acquired, nothing is left on the server, and
//! the drivers have not leaked resources.

use std::thread;
use std::time::{Duration, Instant};

use fencelock_conformance::history::HoldMode;
use fencelock_conformance::line::Fields;
use fencelock_conformance::stage::Stage;
use fencelock_conformance::support::boot_nanos;
use fencelock_conformance::zookeeper::ZooKeeperFixture;

use crate::event::EventKind;
use crate::log::Log;
use crate::seat::{Reply, Seat, call_driver, resource_usage};
use crate::worker::LONGEST_TTL;

/// How long the entries of dead processes may remain on the server.
const CLEANUP_LIMIT: Duration = Duration::from_secs(10);
/// The maximum TTL of a record or a watermark, in ms: 7 days, plus its lead over the clock.
const MAX_FENCE_RECORD_TTL: i64 = 8 * 24 * 3600 * 1000;

/// Acquires every lock one last time, and logs what remains on the server.
pub(crate) fn settle(stage: &Stage, seats: &[Seat], locks: &[String], log: &Log) {
    // Wait for the last leases to expire.
    thread::sleep(Duration::from_millis(LONGEST_TTL));
    // On a busy machine, the replacement of a killed driver may still be starting.
    let mut running = seats.iter().filter(|seat| seat.current_driver().is_some()).cycle();
    for lock in locks {
        acquire_and_release(lock, running.next(), log);
    }
    let give_up = Instant::now() + CLEANUP_LIMIT;
    let mut left = leftovers(stage, locks);
    while !left.is_empty() && Instant::now() < give_up {
        thread::sleep(Duration::from_millis(100));
        left = leftovers(stage, locks);
    }
    for what in left {
        log.record(EventKind::Leftover { what });
    }
    measure(seats, true, log);
}

/// Logs the descriptors and memory of every running driver.
pub(crate) fn measure(seats: &[Seat], end: bool, log: &Log) {
    for driver in seats.iter().filter_map(Seat::current_driver) {
        if let Some((descriptors, memory_kib)) = resource_usage(&driver) {
            let driver = driver.name().to_owned();
            log.record(EventKind::Usage { driver, end, descriptors, memory_kib });
        }
    }
}

fn acquire_and_release(lock: &str, seat: Option<&Seat>, log: &Log) {
    let Some(driver) = seat.and_then(Seat::current_driver) else {
        return log
            .record(EventKind::Leftover { what: format!("no running driver to acquire {lock}") });
    };
    let (worker, lease) = ("the-end".to_owned(), format!("the-end.{lock}"));
    let fields = Fields::default()
        .with("client", "c")
        .with("lease", &lease)
        .with("name", lock)
        .with("ttl", LONGEST_TTL)
        .with("renew", 0)
        .with("timeout", 10_000);
    let event = EventKind::Request { worker: worker.clone(), lock: lock.to_owned(), waits: true };
    log.record(event);
    match call_driver(&driver, "acquire", &fields, Duration::from_secs(10)) {
        Reply::Received(Ok(response)) => {
            let number = |key| response.number(key).unwrap_or_default();
            let event = EventKind::Grant {
                worker,
                lock: lock.to_owned(),
                lease: lease.clone(),
                driver: driver.name().to_owned(),
                fence: number("fence"),
                remaining: number("remaining"),
                ttl: LONGEST_TTL * 1_000_000,
                renew: false,
                sharing: HoldMode::Exclusive,
            };
            log.record_at(number("at"), event);
            let at = boot_nanos();
            let fields = Fields::default().with("lease", &lease);
            let _ = call_driver(&driver, "release", &fields, Duration::ZERO);
            log.record_at(at, EventKind::End { lease, how: "release".to_owned() });
        }
        other => {
            log.record(EventKind::Leftover {
                what: format!("{lock} can't be acquired: {other:?}"),
            });
        }
    }
}

/// Describes the entries on the server that should be gone by now.
fn leftovers(stage: &Stage, locks: &[String]) -> Vec<String> {
    if let Some(postgres) = stage.postgres() {
        return postgres.remaining_entries("%");
    }
    if let Some(kubernetes) = stage.kubernetes() {
        return kubernetes.remaining_entries();
    }
    if let Some(store) = stage.file_store() {
        let now = i64::try_from(boot_nanos()).unwrap_or(i64::MAX);
        let held = "SELECT count(*) FROM lock WHERE token IS NOT NULL AND until > ?1";
        let counts = [
            ("holders", store.number(held, [now])),
            ("waiters", store.number("SELECT count(*) FROM waiter", [])),
        ];
        let found = counts.into_iter().filter(|(_, count)| *count != Some(0));
        return found.map(|(what, count)| format!("{count:?} {what}")).collect();
    }
    if let Some(zookeeper) = stage.zookeeper() {
        let slots = zookeeper.locks().into_iter().filter(|node| node.contains("%slot"));
        return locks
            .iter()
            .filter_map(|lock| leftover_nodes(zookeeper, lock))
            .chain(slots)
            .collect();
    }
    let mut left: Vec<String> = match stage.group() {
        Some(group) => group.keys(),
        None => stage.redis_with_retry(&["KEYS", "*"]),
    };
    // A killed child leaves the keys of its lease, until a later grant finds them in the ledger.
    let (mut listed, ledger) = (Vec::<String>::new(), left.iter().find(|key| is_ledger(key)));
    if let (None, Some(ledger)) = (stage.group(), ledger) {
        listed = stage.redis_with_retry(&["ZRANGE", ledger, "0", "-1"]);
    }
    let is_swept_later = |key: &str| {
        let stems = listed.iter().filter_map(|record| record.strip_suffix('f'));
        let mut of_children = stems.filter(|stem| stem.contains("fork-"));
        of_children.any(|stem| is_ledger(key) || matches!(key.strip_prefix(stem), Some("f" | "h")))
    };
    left.retain(|key| {
        let ttl: i64 = match stage.group() {
            Some(group) => group.query(key, &["PTTL", key]),
            None => stage.redis_with_retry(&["PTTL", key]),
        };
        let has_fence = key.ends_with(":fl:f") || key.ends_with("watermark:fl:w");
        let is_memo = key.ends_with("pause:fl:w") || key.ends_with("sweep:fl:w");
        !(is_memo || is_swept_later(key) || has_fence && (0..MAX_FENCE_RECORD_TTL).contains(&ttl))
    });
    left
}

/// Whether this is the key that lists the leases on a server that may evict keys.
fn is_ledger(key: &str) -> bool {
    key.ends_with("held:fl:w")
}

/// Describes a lock's nodes on each server, unless all servers have none. A node that only some
/// servers have is a fault of `ZooKeeper`'s replication, which the clients can't repair.
fn leftover_nodes(zookeeper: &ZooKeeperFixture, lock: &str) -> Option<String> {
    let servers = 0..zookeeper.ensemble.size();
    let nodes: Vec<_> = servers.map(|server| zookeeper.nodes_on(server, lock)).collect();
    let is_empty = nodes.iter().all(|nodes| nodes.as_ref().is_ok_and(Vec::is_empty));
    (!is_empty).then(|| format!("the queue of {lock} on each server: {nodes:?}"))
}
