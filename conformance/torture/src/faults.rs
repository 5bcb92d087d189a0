//! Injects each kind of fault, and checks that it had an effect. Times are ms.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::driver::Driver;
use fencelock_conformance::line::Fields;
use fencelock_conformance::postgres::PostgresFixture;
use fencelock_conformance::proxy::Proxy;
use fencelock_conformance::redis_group::PrimaryFailure;
use fencelock_conformance::stage::Stage;
use fencelock_conformance::support::boot_nanos;
use fencelock_conformance::zookeeper::ZooKeeperFixture;
use fencelock_testserver::TestKubernetes;

use crate::event::EventKind;
use crate::kind::FaultKind;
use crate::nemesis::{
    Injector, LONGEST_PAUSE, LONGEST_STEP_BACK, SHORT_PAUSE, extra_recovery_time,
};
use crate::seat::Seat;

/// Durations that exceed every TTL.
const LONG: std::ops::RangeInclusive<u64> = 2000..=3200;
/// Durations around one TTL, so that some leases from before the fault outlive it.
const SHORT: std::ops::RangeInclusive<u64> = 50..=1200;

fn sleep_ms(ms: u64) {
    thread::sleep(Duration::from_millis(ms));
}

impl Injector<'_> {
    /// Injects a fault, waits until it is over, and logs it. Returns whether it had an effect.
    pub(crate) fn inject(&self, kind: FaultKind, rng: &mut Rng) -> bool {
        match kind {
            FaultKind::ClientStop => self.stop_clients(kind, rng.u64(SHORT), rng),
            FaultKind::ClientStopLong => self.stop_clients(kind, rng.u64(LONG), rng),
            FaultKind::ClientKill => self.kill_client(rng),
            FaultKind::ClientBlock => self.block_client(rng),
            FaultKind::ClientFork => self.fork_client(rng),
            FaultKind::DiskFull => self.fill_disk(rng),
            FaultKind::ReadStore => self.read_store(rng),
            FaultKind::Delete => self.delete_some(rng),
            FaultKind::MoveSlot => self.move_slot(rng),
            _ => {
                let had_effect = self.log_around(kind, None, || self.inject_global(kind, rng));
                if kind.forgets_fences() {
                    self.clock().fences_lost_at = Some(Instant::now());
                }
                had_effect
            }
        }
    }

    /// Logs a fault's start and end around `work`, which returns whether the fault had an effect.
    fn log_around(
        &self,
        kind: FaultKind,
        driver: Option<&Driver>,
        work: impl FnOnce() -> bool,
    ) -> bool {
        let (fault, pause) = (self.next_fault_id(), self.pause_after(kind));
        let driver = driver.map(|driver| driver.name().to_owned());
        self.log.record(EventKind::FaultStart { fault, kind, lock: None, driver });
        let extra = extra_recovery_time(kind) + pause * 1_000_000;
        let had_effect = work();
        self.log.record(EventKind::FaultEnd { fault, had_effect, extra });
        had_effect
    }

    /// How long the default recovery pause of Redis may last after a fault that begins now.
    fn pause_after(&self, kind: FaultKind) -> u64 {
        let stage = self.stage;
        match kind {
            FaultKind::ServerRestartEmpty => LONGEST_PAUSE,
            FaultKind::ServerRestart if stage.backend == Backend::Redis => {
                // Without the memo, as after a flush, the server looks empty.
                let memos: Vec<String> = stage.redis_with_retry(&["KEYS", "*pause:fl:w"]);
                if memos.is_empty() { LONGEST_PAUSE } else { SHORT_PAUSE }
            }
            FaultKind::FailOver | FaultKind::PrimaryKill | FaultKind::PrimaryStop => SHORT_PAUSE,
            _ => 0,
        }
    }

    fn inject_global(&self, kind: FaultKind, rng: &mut Rng) -> bool {
        let stage = self.stage;
        if let Some(zookeeper) = stage.zookeeper()
            && let Some(had_effect) = disturb_ensemble(zookeeper, kind, rng)
        {
            return had_effect;
        }
        if let Some(postgres) = stage.postgres()
            && let Some(had_effect) = self.disturb_postgres(postgres, kind, rng)
        {
            return had_effect;
        }
        if let Some(kubernetes) = stage.kubernetes()
            && disturb_api_server(kubernetes.namespace.cluster, kind, rng)
        {
            return true;
        }
        if let (Some(group), Some(lock)) = (stage.group(), rng.choice(self.locks)) {
            match kind {
                FaultKind::FailOver => return group.fail_over(lock),
                FaultKind::PrimaryKill => {
                    return group.replace_primary(lock, PrimaryFailure::Killed);
                }
                FaultKind::PrimaryStop => {
                    return group.replace_primary(lock, PrimaryFailure::Stopped);
                }
                _ => {}
            }
        }
        match kind {
            FaultKind::ServerStop => stop_server(stage, rng.u64(SHORT)),
            FaultKind::ServerStopLong => stop_server(stage, rng.u64(LONG)),
            FaultKind::ServerRestart => self.restart(rng, false),
            FaultKind::ServerRestartEmpty => self.restart(rng, true),
            FaultKind::Disconnect => {
                let kill = |of| stage.redis_with_retry::<u64>(&["CLIENT", "KILL", "TYPE", of]);
                kill("normal") + kill("pubsub") > 0
            }
            FaultKind::Pause => pause_commands(stage, rng.u64(100..=2500)),
            FaultKind::ScriptFlush => {
                let held = number_in_info(stage, "memory", "number_of_cached_scripts");
                stage.redis_with_retry::<()>(&["SCRIPT", "FLUSH"]);
                held > 0
            }
            FaultKind::ClockForward => self.step_clock(i64::try_from(rng.u64(300..=60_000))),
            FaultKind::ClockBack => {
                self.step_clock(i64::try_from(rng.u64(300..=LONGEST_STEP_BACK)).map(|ms| -ms))
            }
            FaultKind::Flush => {
                stage.redis_with_retry::<()>(&["FLUSHALL"]);
                true
            }
            FaultKind::Evict => evict(stage, rng),
            FaultKind::OutOfMemory => out_of_memory(stage, rng.u64(200..=2500)),
            FaultKind::Locked => {
                let Some(store) = stage.file_store() else { return false };
                store.execute("BEGIN IMMEDIATE", []);
                sleep_ms(rng.u64(100..=3000));
                store.execute("ROLLBACK", []);
                true
            }
            _ => self.proxy.is_some_and(|proxy| disturb_network(proxy, kind, rng)),
        }
    }

    /// Injects a fault into the primary. Returns `None` if this kind does not affect servers.
    fn disturb_postgres(
        &self,
        postgres: &PostgresFixture,
        kind: FaultKind,
        rng: &mut Rng,
    ) -> Option<bool> {
        let server = postgres.primary();
        match kind {
            FaultKind::ServerStop | FaultKind::ServerStopLong => {
                server.pause();
                sleep_ms(rng.u64(if kind == FaultKind::ServerStop { SHORT } else { LONG }));
                server.resume();
            }
            FaultKind::ServerRestart | FaultKind::Crash => {
                if kind == FaultKind::Crash {
                    server.crash();
                } else {
                    server.stop();
                }
                // Often restart at once: only a lease that outlives the outage could be granted
                // twice.
                sleep_ms(if rng.bool() { 0 } else { rng.u64(0..=1500) });
                server.start_again();
            }
            FaultKind::CrashInPlace => server.crash_in_place(),
            FaultKind::Promotion => {
                let lead = |port| self.proxy.into_iter().for_each(|proxy| proxy.redirect_to(port));
                postgres.fail_over(|| sleep_ms(rng.u64(0..=1000)), lead);
            }
            FaultKind::Disconnect => {
                let sql = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
                           WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";
                return Some(!postgres.rows(sql).is_empty());
            }
            FaultKind::Locked => {
                let (mut session, lock) = (postgres.session(), rng.choice(self.locks)?);
                let sql =
                    format!("BEGIN; SELECT FROM fencelock.lock WHERE name = '{lock}' FOR UPDATE");
                let locked = !session.rows(&sql).is_empty();
                sleep_ms(rng.u64(100..=3000));
                session.run("ROLLBACK");
                return Some(locked);
            }
            _ => return None,
        }
        Some(true)
    }

    fn stop_clients(&self, kind: FaultKind, ms: u64, rng: &mut Rng) -> bool {
        // One driver, or a third of them.
        let count = if rng.bool() { 1 } else { (self.seats.len() / 3).max(1) };
        let mut stopped = Vec::new();
        for driver in self.pick_drivers(count, rng, |_| true).into_iter().map(|(_, driver)| driver)
        {
            let fault = self.next_fault_id();
            let of = Some(driver.name().to_owned());
            self.log.record(EventKind::FaultStart { fault, kind, lock: None, driver: of });
            let had_effect = driver.try_stop();
            stopped.push((fault, driver, had_effect));
        }
        sleep_ms(ms);
        let mut any = false;
        for (fault, driver, had_effect) in stopped {
            // A worker that got no response may have killed the driver.
            let had_effect = had_effect && driver.try_resume();
            any |= had_effect;
            self.log.record(EventKind::FaultEnd { fault, had_effect, extra: 0 });
        }
        any
    }

    fn kill_client(&self, rng: &mut Rng) -> bool {
        let count = if rng.bool() { 1 } else { 2 };
        let mut any = false;
        for (seat, driver) in self.pick_drivers(count, rng, |seat| !seat.is_never_killed) {
            any |= self.log_around(FaultKind::ClientKill, Some(&driver), || {
                let at = boot_nanos();
                seat.kill(&driver);
                // The driver's claims end here. Earlier ones are still checked.
                self.log.record_at(at, EventKind::Killed { driver: driver.name().to_owned() });
                true
            });
        }
        any
    }

    fn block_client(&self, rng: &mut Rng) -> bool {
        let is_capable = |seat: &Seat| seat.language.capabilities.contains(&"block");
        let mut any = false;
        for (_, driver) in self.pick_drivers(1, rng, is_capable) {
            let ms = rng.u64(300..=2000);
            any |= self.log_around(FaultKind::ClientBlock, Some(&driver), || {
                let request = driver.send("block", &Fields::default().with("ms", ms));
                driver.response_within(request, Duration::from_secs(10)).is_some()
            });
        }
        any
    }

    fn fork_client(&self, rng: &mut Rng) -> bool {
        let is_capable = |seat: &Seat| seat.language.capabilities.contains(&"fork");
        let mut any = false;
        for (seat, driver) in self.pick_drivers(1, rng, is_capable) {
            any |= self.log_around(FaultKind::ClientFork, Some(&driver), || {
                seat.fork.store(true, Ordering::Relaxed);
                let give_up = Instant::now() + Duration::from_secs(5);
                while seat.fork.load(Ordering::Relaxed) && Instant::now() < give_up {
                    sleep_ms(5);
                }
                !seat.fork.swap(false, Ordering::Relaxed)
            });
        }
        any
    }

    /// Migrates a lock's slot back and forth. Each migration is logged as a fault, and a few are
    /// slow.
    fn move_slot(&self, rng: &mut Rng) -> bool {
        let (Some(group), Some(lock)) = (self.stage.group(), rng.choice(self.locks)) else {
            return false;
        };
        (0..rng.u32(5..=40)).fold(false, |any, _| {
            let long = if rng.u32(..100) < 5 { rng.u64(100..=2000) } else { 0 };
            self.log_around(FaultKind::MoveSlot, None, || group.move_slot(lock, || sleep_ms(long)))
                || any
        })
    }

    fn fill_disk(&self, rng: &mut Rng) -> bool {
        let mut any = false;
        for (_, driver) in self.pick_drivers(2, rng, |_| true) {
            any |= self.log_around(FaultKind::DiskFull, Some(&driver), || {
                driver.limit_file_size(0);
                sleep_ms(rng.u64(200..=2000));
                driver.limit_file_size(u64::MAX);
                true
            });
        }
        any
    }

    fn read_store(&self, rng: &mut Rng) -> bool {
        let Some(store) = self.stage.file_store() else { return false };
        let dir = Fields::default().with("dir", store.dir().display());
        let is_capable = |seat: &Seat| seat.language.capabilities.contains(&"read_files");
        let mut any = false;
        for (_, driver) in self.pick_drivers(2, rng, is_capable) {
            any |= self.log_around(FaultKind::ReadStore, Some(&driver), || {
                let until = Instant::now() + Duration::from_millis(rng.u64(100..=1500));
                let mut read = false;
                while Instant::now() < until {
                    let request = driver.send("read_files", &dir);
                    read |= driver.response_within(request, Duration::from_secs(1)).is_some();
                }
                read
            });
        }
        any
    }

    /// Deletes the keys of several held locks, one after another.
    fn delete_some(&self, rng: &mut Rng) -> bool {
        let mut any = false;
        for _ in 0..rng.u32(1..=8) {
            any |= self.delete_one(rng);
            sleep_ms(rng.u64(0..=30));
        }
        any
    }

    /// Deletes one lock's key while it is held. Logs nothing if the lock stays free for 2 s.
    fn delete_one(&self, rng: &mut Rng) -> bool {
        let Some(lock) = rng.choice(self.locks) else { return false };
        let give_up = Instant::now() + Duration::from_secs(2);
        while Instant::now() < give_up {
            let begun = boot_nanos();
            if self.delete(lock) {
                let fault = self.next_fault_id();
                let (kind, of) = (FaultKind::Delete, Some(lock.clone()));
                let event = EventKind::FaultStart { fault, kind, lock: of, driver: None };
                self.log.record_at(begun, event);
                self.log.record(EventKind::FaultEnd { fault, had_effect: true, extra: 0 });
                return true;
            }
            sleep_ms(2);
        }
        false
    }

    fn delete(&self, lock: &str) -> bool {
        if let Some(postgres) = self.stage.postgres() {
            return postgres.delete(lock);
        }
        if let Some(zookeeper) = self.stage.zookeeper() {
            return zookeeper.delete(lock);
        }
        if let Some(kubernetes) = self.stage.kubernetes() {
            return kubernetes.namespace.remove_holder(lock);
        }
        if let Some(group) = self.stage.group() {
            let key = group.key(lock);
            return group.query::<u64>(&key, &["DEL", &key]) == 1;
        }
        let Some(store) = self.stage.file_store() else {
            return self.stage.redis_with_retry::<u64>(&["DEL", lock]) == 1;
        };
        let now = i64::try_from(boot_nanos()).unwrap_or(i64::MAX);
        let sql =
            "UPDATE lock SET token = NULL WHERE name = ?1 AND token IS NOT NULL AND until > ?2";
        store.execute(sql, (lock, now)) == 1
    }

    fn restart(&self, rng: &mut Rng, empty: bool) -> bool {
        let server = &self.stage.server;
        let before = server.pid();
        server.kill();
        sleep_ms(rng.u64(0..=1500));
        if empty {
            server.restart_empty();
        } else {
            server.restart();
        }
        server.pid() != before
    }

    fn step_clock(&self, by: Result<i64, std::num::TryFromIntError>) -> bool {
        let by = by.unwrap_or(0);
        let mut clock = self.clock();
        clock.ahead += by;
        if by < 0 {
            // The last fences must not be lost until the server's clock has caught up with them.
            let behind = Duration::from_millis(by.unsigned_abs() + 1000);
            clock.catches_up_at = clock.catches_up_at.max(Instant::now()) + behind;
            // By the server's clock, the last loss of the fences is now more recent.
            clock.fences_lost_at =
                clock.fences_lost_at.map(|at| at + Duration::from_millis(by.unsigned_abs()));
        }
        self.stage.server.set_clock(clock.ahead);
        drop(clock);
        let time = self.stage.redis_with_retry::<Vec<String>>(&["TIME"]);
        !time.is_empty()
    }

    /// Picks up to `count` running drivers at random, among the suitable seats.
    fn pick_drivers(
        &self,
        count: usize,
        rng: &mut Rng,
        is_suitable: impl Fn(&Seat) -> bool,
    ) -> Vec<(&Seat, Arc<Driver>)> {
        let mut found: Vec<_> = self
            .seats
            .iter()
            .filter(|seat| is_suitable(seat))
            .filter_map(|seat| Some((seat, seat.current_driver()?)))
            .collect();
        rng.shuffle(&mut found);
        found.truncate(count);
        found
    }
}

/// Injects a fault into one server. Returns `None` if this kind does not affect servers.
fn disturb_ensemble(zookeeper: &ZooKeeperFixture, kind: FaultKind, rng: &mut Rng) -> Option<bool> {
    let ensemble = &zookeeper.ensemble;
    let any = rng.usize(..ensemble.size());
    let server = ensemble.leader().filter(|_| rng.bool()).unwrap_or(any);
    match kind {
        FaultKind::ServerStop | FaultKind::ServerStopLong => {
            ensemble.pause(server);
            sleep_ms(rng.u64(if kind == FaultKind::ServerStop { SHORT } else { LONG }));
            ensemble.resume(server);
        }
        FaultKind::ServerRestart => {
            ensemble.kill(server);
            sleep_ms(rng.u64(0..=1500));
            ensemble.launch(server);
            // While this server starts, a fault of another one would cost the majority.
            ensemble.await_service();
        }
        FaultKind::Partition => {
            zookeeper.with_partitioned(server, || sleep_ms(rng.u64(500..=3500)));
        }
        _ => return None,
    }
    Some(true)
}

/// Injects a fault into the API server. Returns false if this kind does not affect servers.
fn disturb_api_server(cluster: &TestKubernetes, kind: FaultKind, rng: &mut Rng) -> bool {
    match kind {
        FaultKind::ServerStop | FaultKind::ServerStopLong => {
            cluster.pause();
            sleep_ms(rng.u64(if kind == FaultKind::ServerStop { SHORT } else { LONG }));
            cluster.resume();
        }
        FaultKind::ServerRestart => {
            cluster.kill();
            cluster.launch();
        }
        _ => return false,
    }
    true
}

fn stop_server(stage: &Stage, ms: u64) -> bool {
    stage.server.pause();
    sleep_ms(ms);
    stage.server.resume();
    true
}

fn pause_commands(stage: &Stage, ms: u64) -> bool {
    let begun = Instant::now();
    stage.redis_with_retry::<()>(&["CLIENT", "PAUSE", &ms.to_string(), "ALL"]);
    // Blocks until the pause ends.
    stage.redis_with_retry::<String>(&["PING"]);
    begun.elapsed() >= Duration::from_millis(ms / 2)
}

fn number_in_info(stage: &Stage, section: &str, key: &str) -> u64 {
    let info: String = stage.redis_with_retry(&["INFO", section]);
    let value = info.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(':'));
    value.and_then(|value| value.trim().parse().ok()).unwrap_or(0)
}

fn set_config(stage: &Stage, key: &str, value: &str) {
    stage.redis_with_retry::<()>(&["CONFIG", "SET", key, value]);
}

/// Runs `work` while the server has a memory limit of one byte.
fn without_memory<T>(stage: &Stage, work: impl FnOnce() -> T) -> T {
    let limit = number_in_info(stage, "memory", "maxmemory");
    set_config(stage, "maxmemory", "1");
    let result = work();
    set_config(stage, "maxmemory", &limit.to_string());
    result
}

/// Lets the server evict all keys that have an expiry, several times.
fn evict(stage: &Stage, rng: &mut Rng) -> bool {
    let evicted = || number_in_info(stage, "stats", "evicted_keys");
    let before = evicted();
    for _ in 0..rng.u32(1..=20) {
        // The server evicts before it runs a command.
        without_memory(stage, || stage.redis_with_retry::<String>(&["PING"]));
        sleep_ms(rng.u64(0..=50));
    }
    evicted() > before
}

fn out_of_memory(stage: &Stage, ms: u64) -> bool {
    let mut probe = redis::cmd("SET");
    probe.arg(&["torture-probe", "1", "PX", "1"]);
    without_memory(stage, || {
        let probed =
            stage.server.try_connection().and_then(|mut connection| probe.exec(&mut connection));
        sleep_ms(ms);
        probed.is_err_and(|error| error.code() == Some("OOM"))
    })
}

fn disturb_network(proxy: &Proxy, kind: FaultKind, rng: &mut Rng) -> bool {
    let ms = rng.u64(300..=2500);
    match kind {
        FaultKind::Delay => {
            let before = proxy.delayed_chunks();
            proxy.delay_requests(rng.u64(0..=300));
            proxy.delay_replies(rng.u64(10..=600));
            sleep_ms(ms);
            proxy.delay_requests(0);
            proxy.delay_replies(0);
            proxy.delayed_chunks() > before
        }
        FaultKind::DropMessages => {
            let before = proxy.pass_messages();
            proxy.drop_messages();
            sleep_ms(ms);
            proxy.pass_messages() > before
        }
        FaultKind::CutReply => {
            let before = proxy.replies_cut();
            for _ in 0..rng.u64(1..=6) {
                proxy.cut_replies(1);
                sleep_ms(ms / 6);
            }
            proxy.cut_replies(0);
            proxy.replies_cut() > before
        }
        FaultKind::BlackHole => {
            let before = proxy.dropped_chunks();
            proxy.start_black_hole();
            sleep_ms(ms);
            proxy.end_black_hole() > before
        }
        FaultKind::Cut => proxy.cut_all() > 0,
        _ => false,
    }
}
