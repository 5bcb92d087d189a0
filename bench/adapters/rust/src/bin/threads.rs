//! Measures how one client serves many threads: `threads URL THREADS SECONDS`.
//!
//! Each thread acquires and releases a lock of its own. One more thread calls `is_held` every
//! millisecond, which shows how long callers wait for the client's mutex.

use std::error::Error;
use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use fencelock::blocking::{Client, Lock};

fn count_pairs(lock: &Lock, end: Instant) -> fencelock::Result<u32> {
    let mut pairs = 0;
    while Instant::now() < end {
        lock.acquire()?.release()?;
        pairs += 1;
    }
    Ok(pairs)
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [url, threads, seconds] = &arguments[..] else {
        return Err("usage: threads URL THREADS SECONDS".into());
    };
    let (threads, seconds): (u32, u32) = (threads.parse()?, seconds.parse()?);
    let client = Client::connect(url)?;
    let (lease, mut checks) = (client.lock("held").acquire()?, Vec::new());
    let end = Instant::now() + Duration::from_secs(seconds.into());
    let workers: Vec<_> = (0..threads)
        .map(|number| client.lock(number.to_string()))
        .map(|lock| thread::spawn(move || count_pairs(&lock, end)))
        .collect();
    while Instant::now() < end {
        let began = Instant::now();
        lease.check()?;
        checks.push(began.elapsed());
        thread::sleep(Duration::from_millis(1));
    }
    let mut pairs = 0;
    for worker in workers {
        pairs += worker.join().map_err(|_| "a thread panicked")??;
    }
    checks.sort_unstable();
    let [median, slow] = [50, 99].map(|percent| checks[checks.len() * percent / 100].as_nanos());
    let report = format!("{} pairs/s; is_held: p50 {median} ns, p99 {slow} ns", pairs / seconds);
    writeln!(std::io::stdout(), "{report}")?;
    Ok(())
}
