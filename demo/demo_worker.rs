//! Increments a number in a file repeatedly, under a lock. Any number of copies may run at the
//! same time, and no increment is lost. `make demo` runs it together with Python processes.
//!
//! ```text
//! cargo run -p fencelock-demo -- URL LOCK FILE ROUNDS [STALL]
//! ```
//!
//! Prints `ready` and waits for a line of input. In each round it then prints
//! `got REQUESTED_AT ACQUIRED_AT FENCE` after the acquire, and `done TIME NUMBER` before the
//! release; times are nanoseconds of `CLOCK_MONOTONIC`. In round STALL it hangs between reading
//! and writing, so that it can be killed there.
#![expect(clippy::print_stdout, reason = "the lines on standard output are the interface")]

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use fencelock::blocking::Client;
use rustix::time::{ClockId, clock_gettime};

type Failure = Box<dyn std::error::Error>;

/// The pause between read and write: long enough to lose increments if the lock failed.
const PAUSE: Duration = Duration::from_millis(3);
/// A short TTL, so that the demo soon shows a killed holder's lease expiring.
const TTL: Duration = Duration::from_secs(1);

fn main() -> Result<(), Failure> {
    let mut arguments = std::env::args().skip(1);
    let mut next = |what: &str| arguments.next().ok_or(format!("{what} is missing"));
    let (url, name) = (next("URL")?, next("LOCK")?);
    let file = PathBuf::from(next("FILE")?);
    let rounds: u32 = next("ROUNDS")?.parse()?;
    let stall: Option<u32> = next("STALL").ok().map(|text| text.parse()).transpose()?;

    let client = Client::connect(&url)?;
    let lock = client.lock(name).ttl(TTL);
    println!("ready");
    io::stdin().read_line(&mut String::new())?;
    for round in 1..=rounds {
        let requested_at = now();
        let lease = lock.acquire()?;
        println!("got {requested_at} {} {}", now(), lease.fence());
        let number = read(&file)? + 1;
        sleep(if stall == Some(round) { Duration::from_secs(60) } else { PAUSE });
        write(&file, number)?;
        println!("done {} {number}", now());
        lease.release()?;
    }
    Ok(())
}

fn read(file: &Path) -> Result<u64, Failure> {
    Ok(fs::read_to_string(file)?.trim().parse()?)
}

/// Writes atomically by renaming, so that a killed process leaves the old or the new number.
fn write(file: &Path, number: u64) -> io::Result<()> {
    let draft = file.with_extension(std::process::id().to_string());
    fs::write(&draft, format!("{number}\n"))?;
    fs::rename(draft, file)
}

fn now() -> i128 {
    let time = clock_gettime(ClockId::Monotonic);
    i128::from(time.tv_sec) * 1_000_000_000 + i128::from(time.tv_nsec)
}
