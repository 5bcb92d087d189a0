//! Processes rewrite one value, and are stopped or killed right after their last check of the lease.
//! With fenced writes, no update is lost. With `lease.check()` alone, each stop loses one.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use fencelock_conformance::driver::{Driver, Language};
use fencelock_conformance::line::Fields;
use fencelock_testserver::report::{BROKEN_PROMISE, seed};
use fencelock_testserver::{TestServer, create_dir};

static UPDATER: Language = Language {
    name: "updater",
    program: || Command::new(env!("CARGO_BIN_EXE_torture_updater")),
    capabilities: &[],
    setup_hint: "Cargo builds it with this test",
    is_wasm: false,
};

/// What happens to a holder between its check and its write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mishap {
    None,
    /// The holder is stopped until the next holder has written.
    StopUntilWritten,
    /// The holder is stopped until the next holder has read, and writes before that one.
    StopUntilRead,
    Kill,
    /// The holder is killed at a random moment of its write.
    KillInWrite,
}

/// The updates of one value.
struct Trial<'a> {
    server: &'a TestServer,
    way: &'static str,
    path: PathBuf,
    rng: fastrand::Rng,
    last_entry: u32,
    /// The entries whose write has succeeded, and those whose write was refused.
    written: Vec<u32>,
    refused: Vec<u32>,
}

/// An update that has been requested.
struct Update<'a> {
    driver: &'a Driver,
    entry: u32,
    request: u64,
}

impl Update<'_> {
    fn await_check(self) -> Self {
        self.driver.response(self.request).unwrap();
        self
    }
}

impl Trial<'_> {
    fn begin<'a>(&mut self, driver: &'a Driver) -> Update<'a> {
        self.last_entry += 1;
        let fields = Fields::default().with("url", self.server.url()).with("way", self.way);
        let fields = fields.with("name", self.way).with("path", self.path.display());
        let request = driver.send("prepare", &fields.with("entry", self.last_entry));
        Update { driver, entry: self.last_entry, request }
    }

    /// Lets an update write, and returns whether it has.
    fn write(&mut self, update: &Update<'_>) -> bool {
        let response = update.driver.call_ok("write", &Fields::default());
        let is_written = response.get("written") == Some("1");
        if is_written { &mut self.written } else { &mut self.refused }.push(update.entry);
        is_written
    }

    /// Repeats an update until it is written, as a busy machine may cost any holder its lease.
    fn complete(&mut self, mut update: Update<'_>) {
        while !self.write(&update) {
            update = self.begin(update.driver).await_check();
        }
    }

    /// Has two processes update the value, of which the first meets the mishap.
    fn run_round(&mut self, first: &Driver, second: &Driver, mishap: Mishap) {
        let holder = self.begin(first).await_check();
        let waiter = self.begin(second);
        match mishap {
            Mishap::None => _ = self.write(&holder),
            Mishap::StopUntilWritten | Mishap::StopUntilRead => assert!(first.try_stop()),
            Mishap::Kill => first.kill(),
            Mishap::KillInWrite => {
                first.send("write", &Fields::default());
                thread::sleep(Duration::from_micros(self.rng.u64(0..1_000)));
                first.kill();
            }
        }
        let next = waiter.await_check();
        if mishap == Mishap::StopUntilRead {
            first.resume();
            self.write(&holder);
        }
        self.complete(next);
        if mishap == Mishap::StopUntilWritten {
            first.resume();
            self.write(&holder);
        }
    }

    fn stored_entries(&self) -> Vec<u32> {
        let value: String = if self.way.ends_with("file") {
            fs::read_to_string(&self.path).unwrap()
        } else {
            let key = format!("{}:value", self.way);
            redis::Cmd::get(key).query(&mut self.server.connection()).unwrap()
        };
        value.split_whitespace().map(|entry| entry.parse().unwrap()).collect()
    }
}

/// Runs each mishap twice, in a random order. Checks that no refused write has changed the value,
/// and returns the entries that were written but are missing.
fn lost_updates(server: &TestServer, way: &'static str, seed: u64) -> Vec<u32> {
    use Mishap::{Kill, KillInWrite, StopUntilRead, StopUntilWritten};
    let folder = create_dir();
    let (path, mut rng) = (folder.join("value"), fastrand::Rng::with_seed(seed));
    fs::write(&path, "").unwrap();
    let mut mishaps = [Mishap::None, StopUntilWritten, StopUntilRead, Kill, KillInWrite].repeat(2);
    rng.shuffle(&mut mishaps);
    let mut trial =
        Trial { server, way, path, rng, last_entry: 0, written: Vec::new(), refused: Vec::new() };
    let start = || Driver::start_quiet(&UPDATER, way);
    let mut drivers = [start(), start()];
    for mishap in mishaps {
        trial.run_round(&drivers[0], &drivers[1], mishap);
        if matches!(mishap, Kill | KillInWrite) {
            drivers[0] = start();
        }
        drivers.reverse();
    }
    let stored = trial.stored_entries();
    fs::remove_dir_all(folder).unwrap();
    let is_clean = trial.refused.iter().all(|entry| !stored.contains(entry));
    assert!(is_clean, "{BROKEN_PROMISE} {way} has {stored:?}, but refused {:?}", trial.refused);
    trial.written.retain(|entry| !stored.contains(entry));
    trial.written
}

/// Tries the ways at the same time, as each mostly waits for leases to end.
fn for_each_way(ways: &[&'static str], check: impl Fn(&str, Vec<u32>) + Sync) {
    let (server, seed) = (TestServer::start(), seed());
    thread::scope(|scope| {
        for &way in ways {
            let (server, check) = (&server, &check);
            let label = format!("{way} with FENCELOCK_SEED={seed}");
            scope.spawn(move || check(&label, lost_updates(server, way, seed)));
        }
    });
}

#[test]
fn fenced_writes_lose_no_update() {
    for_each_way(&["redis", "mark", "file"], |way, lost| {
        assert!(lost.is_empty(), "{BROKEN_PROMISE} {way} has lost the updates {lost:?}");
    });
}

#[test]
fn a_check_of_the_lease_alone_loses_an_update_at_each_stop() {
    for_each_way(&["unfenced-redis", "unfenced-file"], |way, lost| {
        assert!(lost.len() >= 4, "{way} has lost only {lost:?} in four stops");
    });
}
