//! Today's code opens what each release stored: every lease, waiter and finished job is there,
//! holders exclude others, and fencing tokens go on growing.
//!
//! `conformance/released/write_stores.py` makes the fixtures, and describes their `.facts`. Each
//! test first shifts times, so that its fixture seems just saved. It also puts the fences ahead of the
//! clock, as otherwise the clock alone would make the next fence greater.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use fencelock::blocking::Client;
use fencelock_testserver::TestServer;

/// Added to the fences of a fixture in SQL: 31 years, in µs.
const AHEAD: u64 = 1_000_000_000_000_000;
const DAY_MS: i64 = 86_400_000;

/// A store that a release saved, and what the release's client reported about it.
#[derive(Default)]
struct Fixture {
    folder: PathBuf,
    saved_wall_us: i64,
    saved_boot_ns: i64,
    /// The greatest fence of each lock.
    fences: BTreeMap<String, u64>,
    /// The fence, slot and label of each holder.
    holders: BTreeMap<String, BTreeSet<(u64, u16, String)>>,
    /// The labels of the waiters, in order.
    waiters: BTreeMap<String, Vec<String>>,
    /// The job and tick of each finished job.
    done: Vec<(String, String)>,
}

/// Returns a backend's fixtures, with `ahead` added to each fence. The last release must have one.
fn fixtures(backend: &str, ahead: u64) -> Vec<Fixture> {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../conformance/released");
    let folders = released.join("stores").read_dir().unwrap().map(|entry| entry.unwrap().path());
    let facts = folders.map(|folder| folder.join(format!("{backend}.facts")));
    let fixtures: Vec<_> =
        facts.filter(|facts| facts.exists()).map(|facts| Fixture::read(&facts, ahead)).collect();
    let commit = fs::read_to_string(released.join("commit")).unwrap();
    let last = fixtures.iter().find(|fixture| commit.starts_with(fixture.release()));
    assert!(
        last.is_some_and(|last| last.holders.contains_key("slots") && !last.done.is_empty()),
        "the last release has no whole fixture for {backend}: see conformance/released/README.md"
    );
    fixtures
}

impl Fixture {
    fn read(facts: &Path, ahead: u64) -> Self {
        let mut fixture = Self { folder: facts.parent().unwrap().into(), ..Self::default() };
        for line in fs::read_to_string(facts).unwrap().lines() {
            let words: Vec<&str> = line.split('\t').collect();
            let name = words[1].to_owned();
            match words[0] {
                "saved" => {
                    fixture.saved_wall_us = words[1].parse().unwrap();
                    fixture.saved_boot_ns = words[2].parse().unwrap();
                }
                "waiter" => fixture.waiters.entry(name).or_default().push(words[2].into()),
                "done" => fixture.done.push((name, words[2].into())),
                kind => {
                    let fence = words[2].parse::<u64>().unwrap() + ahead;
                    fixture.fences.insert(name.clone(), fence);
                    if kind == "holder" {
                        let holder = (fence, words[3].parse().unwrap(), words[4].into());
                        fixture.holders.entry(name).or_default().insert(holder);
                    }
                }
            }
        }
        fixture
    }

    fn release(&self) -> &str {
        self.folder.file_name().unwrap().to_str().unwrap()
    }

    fn age_us(&self) -> i64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        i64::try_from(now.as_micros()).unwrap() - self.saved_wall_us
    }

    /// Call this first: the heartbeat of the saved waiters counts for 30 s at most.
    fn assert_leases_and_queues(&self, client: &Client) {
        let release = self.release();
        for (name, holders) in &self.holders {
            let shown = client.inspect(name).unwrap().holders.into_iter();
            let shown = shown.map(|holder| (holder.fence.unwrap(), holder.slot, holder.label));
            assert_eq!(&shown.collect::<BTreeSet<_>>(), holders, "{release}: holders of {name}");
            let second = client.lock(name).try_acquire().unwrap();
            assert!(second.is_none(), "[broken promise] {release}: {name} has a second holder");
        }
        for (name, labels) in &self.waiters {
            let shown = client.waiters(name).unwrap().into_iter().map(|waiter| waiter.label);
            assert_eq!(&shown.collect::<Vec<_>>(), labels, "{release}: waiters of {name}");
            for label in labels {
                assert!(client.force_release(name).unwrap());
                let holder = client.inspect(name).unwrap().holder.unwrap();
                assert_eq!(&holder.label, label, "{release}: the next holder of {name}");
                self.assert_grew(name, holder.fence.unwrap());
            }
        }
        if self.holders.contains_key("slots") {
            self.assert_locks_are_shared(client);
        }
    }

    /// New readers and owners of slots join the old ones, as far as there is room.
    fn assert_locks_are_shared(&self, client: &Client) {
        let release = self.release();
        for name in ["reader", "readers"] {
            let reader = client.lock(name).shared(true).try_acquire().unwrap().unwrap();
            self.assert_grew(name, reader.fence());
            reader.release().unwrap();
            let writer = client.lock(name).try_acquire().unwrap();
            assert!(writer.is_none(), "[broken promise] {release}: {name} got a writer");
        }
        let reader = client.lock("exclusive").shared(true).try_acquire().unwrap();
        assert!(reader.is_none(), "[broken promise] {release}: a reader joined a writer");
        let slots = client.lock("slots").slots(3);
        let third = slots.try_acquire().unwrap().unwrap();
        assert_eq!(third.slot(), 2, "[broken promise] {release}: the slots 0 and 1 are taken");
        self.assert_grew("slots", third.fence());
        let fourth = slots.try_acquire().unwrap();
        assert!(fourth.is_none(), "[broken promise] {release}: three slots have four holders");
        third.release().unwrap();
    }

    /// Ends the saved leases, and takes each lock and each finished job.
    fn assert_fences_and_jobs(&self, client: &Client) {
        for name in self.fences.keys() {
            assert_eq!(client.force_release(name).unwrap(), self.holders.contains_key(name));
            let lease = client.lock(name).try_acquire().unwrap().unwrap();
            self.assert_grew(name, lease.fence());
            lease.release().unwrap();
        }
        for (job, tick) in &self.done {
            let run = |tick| client.once(job, tick).run(|_| Ok::<_, fencelock::Error>(())).unwrap();
            assert!(run(tick).is_none(), "[broken promise] {}: {job} ran twice", self.release());
            assert!(run("another tick").is_some());
        }
    }

    fn assert_grew(&self, name: &str, fence: u64) {
        let (release, last) = (self.release(), self.fences[name]);
        assert!(fence > last, "[broken promise] {release}: {name} got fence {fence} after {last}");
    }
}

#[test]
fn the_redis_keys_of_each_release_open_whole() {
    for fixture in fixtures("redis", 0) {
        let server = TestServer::start_with_clock();
        let saved_ms = -fixture.age_us() / 1000;
        server.set_clock(saved_ms);
        let (mut connection, mut listener) = (server.connection(), server.connection());
        // A waiter counts as alive only while its client listens.
        let mut listener = listener.as_pubsub();
        for line in fs::read_to_string(fixture.folder.join("redis.tsv")).unwrap().lines() {
            let words: Vec<&str> = line.split('\t').collect();
            redis::cmd(words[0]).arg(&words[1..]).exec(&mut connection).unwrap();
            if let Some(waiting) = words[2].strip_prefix('@') {
                listener.subscribe(format!("fl:c:{waiting}")).unwrap();
            }
        }
        let client = Client::connect(&server.url()).unwrap();
        fixture.assert_leases_and_queues(&client);
        server.set_clock(saved_ms - DAY_MS);
        fixture.assert_fences_and_jobs(&client);
    }
}

#[cfg(feature = "embedded")]
#[test]
fn the_file_of_each_release_opens_whole() {
    use std::os::unix::fs::PermissionsExt;

    use rustix::time::{ClockId, clock_gettime};

    for mut fixture in fixtures("file", AHEAD) {
        let folder = fencelock_testserver::create_dir();
        let file = folder.join("locks.db");
        fs::copy(fixture.folder.join("file.db"), &file).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        let store = rusqlite::Connection::open(&file).unwrap();
        let now = clock_gettime(ClockId::Boottime);
        let age = now.tv_sec * 1_000_000_000 + now.tv_nsec - fixture.saved_boot_ns;
        let shift = format!("SET fence = fence + {AHEAD}, until = until + {age}");
        store.execute_batch(&format!("UPDATE lock {shift}")).unwrap();
        if store.query_row("PRAGMA user_version", [], |row| row.get::<_, i64>(0)).unwrap() == 1 {
            // A file is converted only when its programs have ended, so no waiter is kept.
            fixture.waiters.clear();
        } else {
            let rest = format!("UPDATE sharer {shift}; UPDATE client SET heard = heard + {age}");
            store.execute_batch(&rest).unwrap();
        }
        drop(store);
        let client = Client::connect(&format!("file:{}", file.display())).unwrap();
        fixture.assert_leases_and_queues(&client);
        fixture.assert_fences_and_jobs(&client);
        client.close();
        fs::remove_dir_all(folder).unwrap();
    }
}

#[cfg(feature = "postgres")]
mod postgres {
    use fencelock_testserver::{Session, TestPostgres};

    use super::{AHEAD, Client, Fixture, fixtures, fs};

    /// Returns a session that stands in for the waiters' client, whose advisory lock shows that it
    /// is alive.
    fn restore(fixture: &Fixture, server: &TestPostgres) -> Session {
        let dump = fs::read_to_string(fixture.folder.join("postgres.sql")).unwrap();
        server.session("postgres").run(&dump);
        let (mut session, age) = (server.session("postgres"), fixture.age_us());
        session.run(&format!(
            "UPDATE fencelock.lock SET fence = fence + {AHEAD}, until = until + {age};
             UPDATE fencelock.sharer SET fence = fence + {AHEAD}, until = until + {age};
             UPDATE fencelock.lock SET low = low + {AHEAD} WHERE sharing > 0;
             UPDATE fencelock.client SET heard = heard + {age};
             SELECT pg_advisory_lock(hashtextextended(id, 7412)) FROM fencelock.client"
        ));
        session
    }

    #[test]
    fn the_schema_of_each_release_opens_whole() {
        for fixture in fixtures("postgres", AHEAD) {
            let server = TestPostgres::start();
            let mut session = restore(&fixture, &server);
            let client = Client::connect(&server.url()).unwrap();
            fixture.assert_leases_and_queues(&client);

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
            let lease = client.lock("exclusive").acquire().unwrap();
            assert_eq!(write(&old).as_deref(), Some("FL001"), "[broken promise] a late write");
            assert_eq!(write(&check(lease.fence())), None, "the new holder's write");
            assert_eq!(session.number("SELECT total FROM invoice"), 2);
        }
    }
}
