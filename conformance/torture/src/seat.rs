//! A seat holds one driver at a time, and starts a new one when that driver is killed.

use std::collections::HashSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use fencelock_conformance::cast;
use fencelock_conformance::driver::{Driver, Language};
use fencelock_conformance::line::{Fields, Response};
use fencelock_conformance::stall;
use fencelock_conformance::support::{boot_nanos, lock_mutex};

use crate::event::EventKind;
use crate::log::Log;

/// The clients' response timeout, in ms.
pub const RESPONSE_TIMEOUT: u64 = 1000;
/// How long a driver may take beyond a request's own timeout, as it may be suspended or starved.
pub const GRACE_PERIOD: Duration = Duration::from_secs(60);

/// All languages.
pub static LANGUAGES: [Language; 13] = cast::languages(
    || Command::new(fencelock_testserver::built_file("torture_driver_async")),
    || Command::new(fencelock_testserver::built_file("torture_driver_blocking")),
);

/// A negative control: a common but faulty lock, see `conformance/drivers/reckless.py`.
pub static RECKLESS: [Language; 1] = [Language {
    name: "reckless",
    program: || cast::python("reckless.py"),
    capabilities: &["drop"],
    setup_hint: cast::PYTHON_SETUP,
    is_wasm: false,
}];

/// A position in the run, which a succession of driver processes fills.
#[derive(Debug)]
pub struct Seat {
    /// The language of the seat's drivers.
    pub language: &'static Language,
    /// Whether the driver is never killed, so that leaks have time to show.
    pub is_never_killed: bool,
    /// Set by the nemesis to make a worker fork the driver while it holds a lock.
    pub fork: AtomicBool,
    number: usize,
    url: String,
    driver: Mutex<Option<Arc<Driver>>>,
    starts: AtomicU64,
    killed: Mutex<HashSet<String>>,
}

/// How a request ended.
#[derive(Clone, Debug)]
pub enum Reply {
    /// The driver responded.
    Received(Response),
    /// The driver exited before it responded.
    Gone,
    /// The driver is alive, but did not respond in time.
    Hung,
}

impl Seat {
    /// Creates an empty seat for drivers that connect to this URL.
    pub fn new(
        number: usize,
        language: &'static Language,
        url: &str,
        is_never_killed: bool,
    ) -> Self {
        Self {
            language,
            is_never_killed,
            fork: AtomicBool::new(false),
            number,
            url: url.to_owned(),
            driver: Mutex::default(),
            starts: AtomicU64::new(0),
            killed: Mutex::default(),
        }
    }

    /// Returns the current driver, unless it has exited or is being started.
    pub fn current_driver(&self) -> Option<Arc<Driver>> {
        let driver = self.driver.try_lock().ok()?.clone();
        driver.filter(|driver| !driver.has_exited())
    }

    /// Returns the current driver, or starts a new one if it has exited. Returns `None` if a new
    /// one is needed after `stop` is set.
    pub fn driver(&self, log: &Log, stop: &AtomicBool) -> Option<Arc<Driver>> {
        let mut current = lock_mutex(&self.driver);
        if let Some(driver) = current.as_ref().filter(|driver| !driver.has_exited()) {
            return Some(driver.clone());
        }
        let has_crashed = |died: &Arc<Driver>| !lock_mutex(&self.killed).contains(died.name());
        if let Some(died) = current.take().filter(has_crashed) {
            let output = died.transcript();
            log.record(EventKind::Broken { what: format!("{} crashed: {output}", died.name()) });
        }
        while !stop.load(Ordering::Relaxed) {
            let start = self.starts.fetch_add(1, Ordering::Relaxed);
            let name = format!("{}#{}.{start}", self.language.name, self.number);
            let driver = Arc::new(Driver::start_quiet(self.language, &name));
            if self.connect(&driver, stop) {
                let language = self.language.name.to_owned();
                log.record(EventKind::Started { driver: name, language });
                *current = Some(driver.clone());
                return Some(driver);
            }
        }
        None
    }

    fn connect(&self, driver: &Driver, stop: &AtomicBool) -> bool {
        let fields = Fields::default().with("client", "c").with("url", &self.url);
        let fields = fields.with("response_timeout", RESPONSE_TIMEOUT);
        while !stop.load(Ordering::Relaxed) {
            match call_driver(driver, "connect", &fields, Duration::ZERO) {
                Reply::Received(Ok(_)) => return true,
                // The server may be down.
                Reply::Received(Err(_)) => thread::sleep(Duration::from_millis(50)),
                Reply::Gone | Reply::Hung => return false,
            }
        }
        false
    }

    /// Kills the driver with SIGKILL, and records that its exit is not a crash.
    pub fn kill(&self, driver: &Driver) {
        lock_mutex(&self.killed).insert(driver.name().to_owned());
        driver.kill();
    }
}

/// Sends a request, and waits for its response for `limit` plus the grace period.
pub fn call_driver(driver: &Driver, op: &str, fields: &Fields, limit: Duration) -> Reply {
    let request = driver.send(op, fields);
    await_response(driver, request, limit)
}

/// Waits for the response to a request for `limit` plus the grace period.
pub fn await_response(driver: &Driver, request: u64, limit: Duration) -> Reply {
    let mut left = limit + GRACE_PERIOD;
    while !left.is_zero() {
        let begun = boot_nanos();
        if let Some(response) = driver.response_within(request, left) {
            return Reply::Received(response);
        }
        if driver.has_exited() {
            return Reply::Gone;
        }
        // Extend the wait by the machine's stalls, during which the driver could not respond.
        left = stall::all_since(begun).iter().map(|(_, took)| *took).sum();
    }
    Reply::Hung
}

/// Returns a driver's number of descriptors, and its resident memory in KiB.
pub fn resource_usage(driver: &Driver) -> Option<(u64, u64)> {
    let process = PathBuf::from(format!("/proc/{}", driver.pid()));
    let descriptors = fs::read_dir(process.join("fd")).ok()?.count();
    let status = fs::read_to_string(process.join("status")).ok()?;
    let memory = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let memory = memory.trim().trim_end_matches(" kB").trim().parse().ok()?;
    Some((u64::try_from(descriptors).ok()?, memory))
}
