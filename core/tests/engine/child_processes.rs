//! A process that a callback starts has the signal mask of one that the program's own thread starts.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::mem::MaybeUninit;
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use fencelock::blocking::Client;
use fencelock::{Credentials, measurements};

use crate::common::{Stage, eventually, patient};

const URL: &str = "FENCELOCK_CHILD_PROCESSES_TEST";
const TEST: &str = "child_processes::each_callback_passes_on_the_programs_signal_mask";

/// The mask of a child, for each kind of callback that has run on one of fencelock's threads.
static MASKS: Mutex<BTreeMap<&str, String>> = Mutex::new(BTreeMap::new());

fn mask_of_child() -> String {
    let child = Command::new("grep").args(["SigBlk", "/proc/self/status"]).output().unwrap();
    String::from_utf8(child.stdout).unwrap()
}

fn record_mask(callback: &'static str) {
    if std::thread::current().name().is_some_and(|name| name.starts_with("fencelock")) {
        MASKS.lock().unwrap().entry(callback).or_insert_with(mask_of_child);
    }
}

#[expect(unsafe_code, reason = "signal masks have no safe interface")]
fn block(signal: i32) {
    let mut set = MaybeUninit::zeroed();
    // SAFETY: the set is initialised before it is read, and only this thread's mask changes.
    unsafe {
        libc::sigemptyset(set.as_mut_ptr());
        libc::sigaddset(set.as_mut_ptr(), signal);
        libc::pthread_sigmask(libc::SIG_BLOCK, set.as_ptr(), std::ptr::null_mut());
    }
}

#[test]
fn each_callback_passes_on_the_programs_signal_mask() {
    // Loggers and listeners are global, so the test needs a process of its own.
    let Ok(url) = std::env::var(URL) else {
        let stage = Stage::new();
        let mut program = Command::new(std::env::current_exe().unwrap());
        let output = program.args([TEST, "--exact"]).env(URL, stage.url()).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        return assert!(printed.contains("1 passed"), "{printed}");
    };
    block(libc::SIGUSR1);
    let first_mask = mask_of_child();
    let log = tracing_subscriber::fmt().with_writer(|| {
        record_mask("log");
        std::io::sink()
    });
    tracing::subscriber::set_global_default(log.finish()).unwrap();
    measurements::subscribe(|_| record_mask("measurement"));
    let _first = Client::connect_with(&url, patient()).unwrap();

    block(libc::SIGUSR2);
    let later_mask = mask_of_child();
    let options = patient().credentials(|| {
        record_mask("credentials");
        Ok::<_, Infallible>(Credentials::new("default", "any"))
    });
    let client = Client::connect_with(&url, options).unwrap();
    let lease = client.lock("a").max_hold(Duration::from_secs(3)).acquire().unwrap();
    lease.on_lost(|_| record_mask("loss"));

    eventually("each callback has run", || MASKS.lock().unwrap().len() == 4);
    let expected = [
        ("credentials", later_mask.clone()),
        ("log", first_mask.clone()),
        ("loss", later_mask),
        ("measurement", first_mask),
    ];
    let masks = MASKS.lock().unwrap().clone();
    assert_eq!(masks, expected.into());
}
