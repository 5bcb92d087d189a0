//! Today's code opens what each release stored: every lease, waiter and finished job is there,
//! holders exclude others, and fencing tokens go on growing.
//!
//! Each test first shifts times, so that its fixture seems just saved on any date. It also puts the
//! fences a day ahead of the clock, as otherwise the clock alone would make the next fence greater.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod fixture;
mod zookeeper;

use std::fs;
use std::time::{Duration, Instant};

use fencelock::blocking::Client;
use fencelock::{ClientOptions, ErrorKind, FencedFile, TokenAction};
use fencelock_testserver::{TestServer, create_dir};

use self::fixture::{DAY_US, Fixture, fixtures, lock, saved_files};
use crate::common::HANG_LIMIT;
use crate::eviction::{evict, set_policy};

/// Added to the saved waiters' heartbeats, which count for 30 s. Stores accept at most 60 s.
const HEARTBEAT_EXTENSION_US: i64 = 29_000_000;

fn connect(url: &str) -> Client {
    let options = ClientOptions::new().connect_timeout(HANG_LIMIT).response_timeout(HANG_LIMIT);
    Client::connect_with(url, options).unwrap()
}

/// The saved waiters get the lock in their order. The last one keeps it.
fn assert_waiters_are_served(fixture: &Fixture, client: &Client) {
    for (name, labels) in &fixture.waiters {
        for label in labels {
            assert!(client.force_release(name).unwrap());
            let holder = client.inspect(name).unwrap().holder.unwrap();
            assert_eq!(&holder.label, label, "{}: the next holder of {name}", fixture.release());
            fixture.assert_grew(name, holder.fence.unwrap());
        }
    }
}

/// Starts a Redis with the saved keys, whose clock stands at the time of saving. Also returns a
/// subscriber, as a waiter counts as alive only while its client listens.
fn restore_keys(fixture: &Fixture, file: &str) -> (TestServer, redis::Connection) {
    let server = TestServer::start_with_clock();
    server.stop_clock_at(fixture.saved_wall_us);
    let (mut connection, mut listener) = (server.connection(), server.connection());
    for line in fs::read_to_string(fixture.folder.join(file)).unwrap().lines() {
        let words: Vec<&str> = line.split('\t').collect();
        redis::cmd(words[0]).arg(&words[1..]).exec(&mut connection).unwrap();
        if let Some(waiting) = words[2].strip_prefix('@') {
            redis::cmd("SUBSCRIBE").arg(format!("fl:c:{waiting}")).exec(&mut listener).unwrap();
        }
    }
    (server, listener)
}

fn restore_redis(fixture: &Fixture) -> (TestServer, redis::Connection) {
    restore_keys(fixture, "redis.tsv")
}

fn restore_evicting_redis(fixture: &Fixture) -> (TestServer, redis::Connection) {
    let (server, listener) = restore_keys(fixture, "evicting-redis.tsv");
    set_policy(&server, "volatile-lru");
    (server, listener)
}

/// Stops expecting what the eviction guard doesn't protect: queues, fixed expiries and free locks.
fn expect_only_guarded(fixture: &mut Fixture) {
    fixture.waiters.clear();
    for (name, _) in &fixture.fixed {
        fixture.holders.remove(name);
    }
    fixture.fences.retain(|name, _| fixture.holders.contains_key(name));
}

/// Returns the fixtures with fixed expiries, fence marks and a watermark, which came together.
fn newer_redis_fixtures() -> Vec<Fixture> {
    let mut newer = fixtures("redis");
    newer.retain(|fixture| !fixture.fixed.is_empty() && !fixture.marks.is_empty());
    assert!(!newer.is_empty());
    newer
}

#[test]
fn the_redis_keys_of_each_release_open_whole() {
    for fixture in fixtures("redis") {
        let (server, _listener) = restore_redis(&fixture);
        let client = connect(&server.url());
        fixture.assert_leases_and_queues(&client);
        assert_waiters_are_served(&fixture, &client);
        server.stop_clock_at(fixture.saved_wall_us - DAY_US);
        fixture.assert_fences_and_jobs(&client);
    }
}

#[test]
fn the_keys_of_an_evicting_redis_open_whole() {
    for fixture in fixtures("evicting-redis") {
        let (server, _listener) = restore_evicting_redis(&fixture);
        let client = connect(&server.url());
        fixture.assert_leases_and_queues(&client);
        assert_waiters_are_served(&fixture, &client);
        server.stop_clock_at(fixture.saved_wall_us - DAY_US);
        fixture.assert_fences_and_jobs(&client);
    }
}

#[test]
fn the_saved_keys_of_the_eviction_guard_restore_evicted_locks() {
    for mut fixture in fixtures("evicting-redis") {
        let (server, _listener) = restore_evicting_redis(&fixture);
        evict(&server);
        expect_only_guarded(&mut fixture);
        for name in fixture.fences.keys() {
            let exists = redis::Cmd::exists(name).query(&mut server.connection());
            assert_eq!(exists, Ok(false), "{name} was not evicted");
        }
        let client = connect(&server.url());
        fixture.assert_leases_and_queues(&client);
        // Only the saved records can now make the fences grow: the watermark is evicted, too.
        evict(&server);
        server.stop_clock_at(fixture.saved_wall_us - DAY_US);
        fixture.assert_fences_and_jobs(&client);
    }
}

#[test]
fn the_saved_ledger_of_the_eviction_guard_leads_to_the_keys_of_expired_leases() {
    for mut fixture in fixtures("evicting-redis") {
        let (server, _listener) = restore_evicting_redis(&fixture);
        expect_only_guarded(&mut fixture);
        let count_lasting = |name: &str| {
            let mut connection = server.connection();
            let side_keys = ["f", "h", "i"].map(|letter| format!("{{{name}}}:fl:{letter}"));
            side_keys
                .iter()
                .filter(|key| redis::Cmd::pttl(key).query(&mut connection) == Ok(-1))
                .count()
        };
        assert!(fixture.fences.keys().all(|name| count_lasting(name) >= 2));
        server.stop_clock_at(fixture.saved_wall_us + DAY_US);
        let client = connect(&server.url());
        // A reader's grant always sweeps the ledger, while an exclusive one only sometimes does.
        let _lease = lock(&client, "another").shared(true).try_acquire().unwrap().unwrap();
        for name in fixture.fences.keys() {
            assert_eq!(count_lasting(name), 0, "keys of {name} stay for good");
        }
    }
}

#[test]
fn a_saved_watermark_outlasts_the_record_of_a_released_name() {
    for fixture in newer_redis_fixtures() {
        let (server, _listener) = restore_redis(&fixture);
        server.stop_clock_at(fixture.saved_wall_us + DAY_US);
        // Reading an expired key removes it, so it can't return when the clock steps back.
        let record = redis::Cmd::get("{free}:fl:f").query(&mut server.connection());
        assert_eq!(record, Ok(redis::Value::Nil));
        server.stop_clock_at(fixture.saved_wall_us - DAY_US);
        let lease = lock(&connect(&server.url()), "free").try_acquire().unwrap().unwrap();
        fixture.assert_grew("free", lease.fence());
    }
}

#[test]
fn saved_fixed_expiries_keep_their_time_and_their_owner_token() {
    for fixture in newer_redis_fixtures() {
        let (server, _listener) = restore_redis(&fixture);
        let client = connect(&server.url());
        for (name, token) in &fixture.fixed {
            let left_ms = || redis::Cmd::pttl(name).query::<i64>(&mut server.connection()).unwrap();
            let release = |token: &str| {
                client
                    .token_action(name, token.as_bytes(), TokenAction::Release, None, None)
                    .unwrap()
            };
            let saved_ms = left_ms();
            assert!(
                lock(&client, name).try_acquire().unwrap().is_none(),
                "[broken promise] {name}"
            );
            assert!(release("another token").is_none(), "[broken promise] {name}");
            assert_eq!(left_ms(), saved_ms, "[broken promise] the expiry of {name} has changed");
            assert!(release(token).is_some(), "{name}");
            fixture.assert_grew(name, lock(&client, name).try_acquire().unwrap().unwrap().fence());
        }
    }
}

#[cfg(feature = "redis")]
#[test]
fn a_saved_fence_mark_or_holder_refuses_older_tokens() {
    use fencelock::fenced::{Fenced, RunError};

    for fixture in newer_redis_fixtures() {
        let (server, _listener) = restore_redis(&fixture);
        let may_write = |fenced: Fenced<'_>| match fenced
            .run(&mut server.connection(), &[redis::Cmd::incr("total", 1)])
        {
            Ok(_) => true,
            Err(RunError::Lock(error)) if error.kind() == ErrorKind::Lost => false,
            Err(error) => panic!("{error}"),
        };
        for (name, key) in &fixture.marks {
            let saved = fixture.fences[name];
            let fences = [saved - 1, saved, saved + 1, saved];
            let by_holder = |fence| may_write(Fenced::with_fence(name, fence));
            let by_mark = |fence| may_write(Fenced::with_fence(name, fence).mark(key.as_str()));
            assert_eq!(fences.map(by_holder), [false, true, false, true], "[broken promise]");
            assert_eq!(fences.map(by_mark), [false, true, true, false], "[broken promise]");
        }
    }
}

#[test]
fn a_recovery_pause_counts_from_the_time_in_a_saved_memo() {
    for file in saved_files("recovery-pause.tsv") {
        let saved = fs::read_to_string(file).unwrap();
        let (key, memo) = saved.lines().next().unwrap().split_once('\t').unwrap();
        let (saved_id, since_ms) = memo.split_once(' ').unwrap();
        let server = TestServer::start_with_clock();
        let mut connection = server.connection();
        // A memo counts only under its server's replication id, which can't be set.
        let info: redis::InfoDict = redis::cmd("INFO").query(&mut connection).unwrap();
        let memo = memo.replace(saved_id, &info.get::<String>("master_replid").unwrap());
        redis::Cmd::set(key, &memo).exec(&mut connection).unwrap();
        let attempt_after = |minutes: i64| {
            server.stop_clock_at((since_ms.parse::<i64>().unwrap() + minutes * 60_000) * 1000);
            let client = connect(&format!("{}?recovery_pause=60m", server.url()));
            lock(&client, "a").try_acquire().map(|lease| lease.is_some())
        };
        let refusal = attempt_after(55).expect_err("[broken promise] a grant in the pause");
        assert!(refusal.to_string().contains("grants no lock for another"), "{refusal}");
        assert!(attempt_after(60).unwrap());
        assert_eq!(redis::Cmd::get(key).query(&mut connection), Ok(memo), "other clients need it");
    }
}

/// The memo of the default recovery pause, as a release has saved it.
struct DefaultPause {
    key: String,
    /// The value during the pause, which is `ID BEGAN ENDS IS_EMPTY`.
    during: String,
    /// The value after the pause.
    after: String,
}

impl DefaultPause {
    fn read_all() -> impl Iterator<Item = Self> {
        saved_files("default-pause.tsv").into_iter().map(|file| {
            let saved = fs::read_to_string(file).unwrap();
            let cells: Vec<&str> = saved.split(['\t', '\n']).collect();
            Self { key: cells[0].into(), during: cells[1].into(), after: cells[3].into() }
        })
    }

    /// Stores `memo` on a server that would make no pause without it, and asserts that a new client
    /// waits as long as the saved pause lasted.
    fn assert_is_awaited(&self, server: &TestServer, memo: &str) {
        let time_ms = |at| self.during.split(' ').nth(at).unwrap().parse::<i64>().unwrap();
        let length = Duration::from_millis((time_ms(2) - time_ms(1)).try_into().unwrap());
        assert!(length >= Duration::from_secs(1), "the saved pause lasts {length:?}");
        // With a stopped clock, the whole pause is left whenever the client connects.
        server.stop_clock_at(time_ms(1) * 1000);
        redis::Cmd::set(&self.key, memo).exec(&mut server.connection()).unwrap();
        let start = Instant::now();
        let client = connect(&server.url());
        let _lease = lock(&client, "a").acquire_timeout(HANG_LIMIT).unwrap();
        assert!(start.elapsed() >= length, "[broken promise] a grant in the pause");
    }
}

#[test]
fn the_default_pause_in_a_saved_memo_is_awaited() {
    for pause in DefaultPause::read_all() {
        let server = TestServer::start_with_clock();
        // Under the saved id, the memo would begin a new pause. A server's id can't be set.
        let info: redis::InfoDict = redis::cmd("INFO").query(&mut server.connection()).unwrap();
        let id: String = info.get("run_id").unwrap();
        let (_, rest) = pause.during.split_once(' ').unwrap();
        pause.assert_is_awaited(&server, &format!("{id} {rest}"));
    }
}

#[test]
fn the_saved_memo_of_another_server_begins_a_default_pause() {
    for pause in DefaultPause::read_all() {
        pause.assert_is_awaited(&TestServer::start_with_clock(), &pause.after);
    }
}

#[test]
fn fences_grow_from_the_saved_record_of_a_forced_release() {
    for file in saved_files("recovery-pause.tsv") {
        let saved = fs::read_to_string(file).unwrap();
        let (key, record) = saved.lines().nth(1).unwrap().split_once('\t').unwrap();
        let fence: i64 = record.split(' ').next().unwrap().parse().unwrap();
        let server = TestServer::start_with_clock();
        server.stop_clock_at(fence - DAY_US);
        redis::Cmd::set(key, record).exec(&mut server.connection()).unwrap();
        let lease = lock(&connect(&server.url()), "forced").try_acquire().unwrap().unwrap();
        assert!(lease.fence() > fence.unsigned_abs(), "[broken promise] the fence has fallen");
    }
}

/// The release has written `old` under the fence 1000.
#[test]
fn a_saved_fenced_file_refuses_older_tokens() {
    for listing in saved_files("fenced-file.tsv") {
        let (folder, listing) = (create_dir(), fs::read_to_string(listing).unwrap());
        for line in listing.lines() {
            match line.split_once('\t') {
                Some((file, content)) => fs::write(folder.join(file), content).unwrap(),
                None => fs::create_dir(folder.join(line)).unwrap(),
            }
        }
        let open = |fence| FencedFile::with_fence(folder.join("report"), fence);
        assert_eq!(open(999).unwrap_err().kind(), ErrorKind::Lost);
        assert_eq!(open(1001).unwrap().read().unwrap().unwrap(), b"old");
        let old_holders_folder = listing.lines().find(|line| line.contains('/')).unwrap();
        assert!(!folder.join(old_holders_folder).exists(), "[broken promise] it can still write");
        fs::remove_dir_all(folder).unwrap();
    }
}

#[cfg(feature = "embedded")]
#[test]
fn the_file_of_each_release_opens_whole() {
    use std::os::unix::fs::PermissionsExt;

    use rustix::time::{ClockId, clock_gettime};

    for mut fixture in fixtures("file") {
        let ahead = fixture.age_us() + DAY_US;
        fixture.shift_fences(|_| ahead);
        let folder = create_dir();
        let file = folder.join("locks.db");
        fs::copy(fixture.folder.join("file.db"), &file).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        let store = rusqlite::Connection::open(&file).unwrap();
        let now = clock_gettime(ClockId::Boottime);
        let age = now.tv_sec * 1_000_000_000 + now.tv_nsec - fixture.saved_boot_ns;
        let shift = format!("SET fence = fence + {ahead}, until = until + {age}");
        let floor = format!("UPDATE meta SET value = value + {ahead} WHERE key = 'floor'");
        store.execute_batch(&format!("UPDATE lock {shift}; {floor}")).unwrap();
        if store.query_row("PRAGMA user_version", [], |row| row.get::<_, i64>(0)).unwrap() == 1 {
            // A file is converted only when its programs have ended, so no waiter is kept.
            fixture.waiters.clear();
        } else {
            let later = age + HEARTBEAT_EXTENSION_US * 1000;
            let rest = format!("UPDATE sharer {shift}; UPDATE client SET heard = heard + {later}");
            store.execute_batch(&rest).unwrap();
        }
        let marker = "SELECT label FROM lock WHERE name LIKE '%:every:done'";
        for label in store.prepare(marker).unwrap().query_map([], |row| row.get(0)).unwrap() {
            let label: String = label.unwrap();
            let labels = [fixture.shift_due_times(label.clone()), label];
            store.execute("UPDATE lock SET label = ? WHERE label = ?", labels).unwrap();
        }
        drop(store);
        let client = connect(&format!("file:{}", file.display()));
        fixture.assert_leases_and_queues(&client);
        assert_waiters_are_served(&fixture, &client);
        fixture.assert_fences_and_jobs(&client);
        client.close();
        fs::remove_dir_all(folder).unwrap();
    }
}

#[cfg(feature = "postgres")]
mod postgres {
    use fencelock_testserver::{Session, TestPostgres};

    use super::{
        DAY_US, Fixture, HEARTBEAT_EXTENSION_US, assert_waiters_are_served, connect, fixtures, fs,
        lock,
    };

    /// Returns a session that stands in for the waiters' client, whose advisory lock shows that it
    /// is alive.
    fn restore(fixture: &mut Fixture, server: &TestPostgres) -> Session {
        let dump = fs::read_to_string(fixture.folder.join("postgres.sql")).unwrap();
        server.session("postgres").run(&fixture.shift_due_times(dump));
        let (mut session, age) = (server.session("postgres"), fixture.age_us());
        let ahead = age + DAY_US;
        fixture.shift_fences(|_| ahead);
        session.run(&format!(
            "UPDATE fencelock.lock SET fence = fence + {ahead}, until = until + {age};
             UPDATE fencelock.sharer SET fence = fence + {ahead}, until = until + {age};
             UPDATE fencelock.lock SET low = low + {ahead} WHERE sharing > 0;
             UPDATE fencelock.client SET heard = heard + {age} + {HEARTBEAT_EXTENSION_US};
             UPDATE fencelock.boot SET marked = marked + {age};
             UPDATE fencelock.used SET until = until + {age};
             UPDATE fencelock.tidying SET due = due + {age};
             SELECT pg_advisory_lock(hashtextextended(id, 7412)) FROM fencelock.client"
        ));
        session
    }

    #[test]
    fn the_schema_of_each_release_opens_whole() {
        for mut fixture in fixtures("postgres") {
            let server = TestPostgres::start();
            let mut session = restore(&mut fixture, &server);
            let client = connect(&server.url());
            fixture.assert_leases_and_queues(&client);
            assert_waiters_are_served(&fixture, &client);

            // The saved table's guard wants the lock "exclusive".
            let mut write = |check: &str| {
                let sql = format!("{check}; UPDATE invoice SET total = total + 1");
                session.query(&sql).err().map(|refusal| refusal.code)
            };
            let check = |fence: u64| format!("SELECT fencelock.check('exclusive', {fence})");
            let old = check(fixture.fences["exclusive"]);
            assert_eq!(write("").as_deref(), Some("FL003"), "[broken promise] an unchecked write");
            assert_eq!(write(&old), None, "the old holder's write");
            fixture.assert_fences_and_jobs(&client);
            let lease = lock(&client, "exclusive").try_acquire().unwrap().unwrap();
            assert_eq!(write(&old).as_deref(), Some("FL001"), "[broken promise] a late write");
            assert_eq!(write(&check(lease.fence())), None, "the new holder's write");
            assert_eq!(session.number("SELECT total FROM invoice"), 2);
        }
    }
}
