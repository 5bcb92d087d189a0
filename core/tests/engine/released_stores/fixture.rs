//! What a release reported about a store that it saved, and the checks that all backends share.
//! `conformance/released/write_stores.py` makes the fixtures, and describes their `.facts`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fencelock::LossReason;
use fencelock::blocking::{Client, Lock};

use super::HANG_LIMIT;

pub(super) const DAY_US: i64 = 86_400_000_000;
const TTL: Duration = Duration::from_secs(3600);
const PERIOD: Duration = Duration::from_hours(7 * 24);

/// A store that a release saved, and what the release's client reported about it.
#[derive(Default)]
pub(super) struct Fixture {
    pub(super) folder: PathBuf,
    pub(super) saved_wall_us: i64,
    pub(super) saved_boot_ns: i64,
    /// The greatest fence of each lock.
    pub(super) fences: BTreeMap<String, u64>,
    /// The fence, slot and label of each holder.
    pub(super) holders: BTreeMap<String, BTreeSet<(u64, u16, String)>>,
    /// The labels of the waiters, in order.
    pub(super) waiters: BTreeMap<String, Vec<String>>,
    /// The job and tick of each finished job.
    done: Vec<(String, String)>,
    /// The name of each periodic job, and its due time in ms since 1970.
    periodic: Vec<(String, i64)>,
    /// The lock and text of each detached lease.
    detached: Vec<(String, String)>,
    /// The lock and owner token of each fixed expiry.
    pub(super) fixed: Vec<(String, String)>,
    /// The lock and key of each fence mark.
    pub(super) marks: Vec<(String, String)>,
}

/// Returns the file of this name from each release that has changed its format.
pub(super) fn saved_files(name: &str) -> Vec<PathBuf> {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../conformance/released");
    let folders = released.join("stores").read_dir().unwrap().map(|entry| entry.unwrap().path());
    let folders: BTreeSet<_> = folders.filter(|folder| folder.join(name).exists()).collect();
    assert!(!folders.is_empty(), "no release has {name}: see conformance/released/README.md");
    folders.iter().map(|folder| folder.join(name)).collect()
}

pub(super) fn fixtures(backend: &str) -> Vec<Fixture> {
    saved_files(&format!("{backend}.facts")).iter().map(|facts| Fixture::read(facts)).collect()
}

/// Returns a lock whose leases outlast the test.
pub(super) fn lock(client: &Client, name: &str) -> Lock {
    client.lock(name).ttl(TTL)
}

impl Fixture {
    fn read(facts: &Path) -> Self {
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
                "periodic" => fixture.periodic.push((name, words[2].parse().unwrap())),
                "detached" => fixture.detached.push((name, words[2].into())),
                "fixed" => fixture.fixed.push((name, words[2].into())),
                "mark" => fixture.marks.push((name, words[2].into())),
                kind => {
                    let fence = words[2].parse::<u64>().unwrap();
                    fixture.fences.insert(name.clone(), fence);
                    if kind == "holder" {
                        let holder = (fence, words[3].parse().unwrap(), words[4].into());
                        fixture.holders.entry(name).or_default().insert(holder);
                    }
                }
            }
        }
        assert!(!fixture.holders.is_empty() && !fixture.waiters.is_empty(), "{}", facts.display());
        fixture
    }

    pub(super) fn release(&self) -> &str {
        self.folder.file_name().unwrap().to_str().unwrap()
    }

    pub(super) fn age_us(&self) -> i64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        i64::try_from(now.as_micros()).unwrap() - self.saved_wall_us
    }

    /// Adds the fixture's age to the due times in a text that has the labels of done markers.
    pub(super) fn shift_due_times(&self, text: String) -> String {
        self.periodic.iter().fold(text, |text, (_, due)| {
            text.replace(&format!("due={due}"), &format!("due={}", due + self.age_us() / 1000))
        })
    }

    /// Adds to each lock's expected fences what the test has added to them in the store.
    pub(super) fn shift_fences(&mut self, shift_of: impl Fn(&str) -> i64) {
        let shifted = |name: &str, fence: u64| fence.checked_add_signed(shift_of(name)).unwrap();
        for (name, fence) in &mut self.fences {
            *fence = shifted(name, *fence);
        }
        for (name, holders) in &mut self.holders {
            let shift = |(fence, slot, label)| (shifted(name, fence), slot, label);
            *holders = std::mem::take(holders).into_iter().map(shift).collect();
        }
        // A text is TOKEN.FENCE.PREFIX.NAME.CHECKSUM. The test on Redis adopts one unchanged.
        for (name, text) in &mut self.detached {
            let parts: Vec<&str> = text.split('.').collect();
            let fence = shifted(name, parts[1].parse().unwrap());
            let body = format!("{}.{fence}.{}.{}", parts[0], parts[2], parts[3]);
            *text = format!("{body}.{:.8}", sha1_smol::Sha1::from(&body).digest().to_string());
        }
    }

    pub(super) fn assert_leases_and_queues(&self, client: &Client) {
        let release = self.release();
        for (name, holders) in &self.holders {
            let shown = client.inspect(name).unwrap().holders.into_iter();
            let shown = shown.map(|holder| (holder.fence.unwrap(), holder.slot, holder.label));
            assert_eq!(&shown.collect::<BTreeSet<_>>(), holders, "{release}: holders of {name}");
            let second = lock(client, name).try_acquire().unwrap();
            assert!(second.is_none(), "[broken promise] {release}: {name} has a second holder");
        }
        for (name, labels) in &self.waiters {
            let shown = client.waiters(name).unwrap().into_iter().map(|waiter| waiter.label);
            assert_eq!(&shown.collect::<Vec<_>>(), labels, "{release}: waiters of {name}");
        }
        if self.holders.contains_key("slots") {
            self.assert_locks_are_shared(client);
        }
    }

    /// New readers and owners of slots join the old ones, as far as there is room.
    fn assert_locks_are_shared(&self, client: &Client) {
        let release = self.release();
        for name in ["reader", "readers"] {
            let reader = lock(client, name).shared(true).try_acquire().unwrap().unwrap();
            self.assert_grew(name, reader.fence());
            reader.release().unwrap();
            let writer = lock(client, name).try_acquire().unwrap();
            assert!(writer.is_none(), "[broken promise] {release}: {name} got a writer");
        }
        let reader = lock(client, "exclusive").shared(true).try_acquire().unwrap();
        assert!(reader.is_none(), "[broken promise] {release}: a reader joined a writer");
        let slots = lock(client, "slots").slots(3);
        let third = slots.try_acquire().unwrap().unwrap();
        assert_eq!(third.slot(), 2, "[broken promise] {release}: the slots 0 and 1 are taken");
        self.assert_grew("slots", third.fence());
        let fourth = slots.try_acquire().unwrap();
        assert!(fourth.is_none(), "[broken promise] {release}: three slots have four holders");
        third.release().unwrap();
    }

    /// Adopts the detached leases, ends all saved leases, and takes each lock and each finished job.
    pub(super) fn assert_fences_and_jobs(&self, client: &Client) {
        for (name, text) in &self.detached {
            let lease = lock(client, name).adopt(text).unwrap();
            self.assert_grew(name, lease.fence());
            assert_eq!(client.adopt(text).unwrap_err().loss(), Some(LossReason::Refused));
            lease.abandon();
        }
        for name in self.fences.keys() {
            assert_eq!(
                client.force_release(name).unwrap(),
                self.holders.contains_key(name),
                "{name}"
            );
            let lease = lock(client, name).acquire_timeout(HANG_LIMIT).unwrap();
            self.assert_grew(name, lease.fence());
            lease.release().unwrap();
        }
        for (job, tick) in &self.done {
            let run = |tick| {
                client.once(job, tick).ttl(TTL).run(|_| Ok::<_, fencelock::Error>(())).unwrap()
            };
            assert!(run(tick).is_none(), "[broken promise] {}: {job} ran twice", self.release());
            assert!(run("another tick").is_some());
        }
        for (job, _) in &self.periodic {
            let every = client.every(job, PERIOD).ttl(TTL);
            let run = || every.run(|_| Ok::<_, fencelock::Error>(())).unwrap();
            assert!(run().is_none(), "[broken promise] {}: {job} ran early", self.release());
            assert!(client.force_release(&format!("{job}:every:done")).unwrap());
            assert!(run().is_some());
        }
    }

    pub(super) fn assert_grew(&self, name: &str, fence: u64) {
        let (release, last) = (self.release(), self.fences[name]);
        assert!(fence > last, "[broken promise] {release}: {name} got fence {fence} after {last}");
    }
}
