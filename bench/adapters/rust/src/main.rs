//! fencelock's Rust APIs as contenders in bench/; the line protocol is in bench/README.md.

mod asynchronous;
mod blocking;

use std::env;
use std::error::Error;
use std::io::{self, BufRead, Write};
use std::thread;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// The requests that the runner can send. Times are nanoseconds of [`now`].
trait Contender {
    /// Returns the supported requests, for the reply to `hello`.
    fn ops(&self) -> &'static str;
    /// Makes `count` locks with new names, and acquires and releases each. Returns the durations.
    fn fresh_pairs(&mut self, prefix: &str, count: usize) -> Result<Vec<i64>>;
    /// Acquires and releases one lock `count` times, and returns the duration of each pair.
    fn pairs(&mut self, lock: &str, count: usize) -> Result<Vec<i64>>;
    /// Like `pairs`, with scopes that don't wait for their release.
    fn scopes(&mut self, lock: &str, count: usize) -> Result<Vec<i64>>;
    /// Acquires and releases `count` times, and returns the total duration.
    fn cycle(&mut self, lock: &str, count: usize) -> Result<i64>;
    /// Runs sections back to back until the time `until`.
    fn sections(&mut self, lock: &str, until: i64, hold: Duration) -> Result<Vec<Section>>;
    /// Starts waiters on one lock, `gap` apart, each for one section.
    fn crowd(
        &mut self,
        lock: &str,
        waiters: usize,
        gap: Duration,
        waiting: ReportWaiting<'_>,
    ) -> Result<Vec<Section>>;
    /// Runs concurrent tasks, each with pairs on new names, and returns the total duration.
    fn flight(&mut self, _prefix: &str, _tasks: usize, _sections: usize) -> Result<i64> {
        Err("not offered".into())
    }
    /// Acquires `leases` leases, which are renewed until [`Contender::drop_kept`].
    fn keep(&mut self, lock: &str, leases: usize, ttl: Duration) -> Result<()>;
    /// Like `keep`, but may acquire concurrently.
    fn hoard(&mut self, lock: &str, leases: usize, ttl: Duration) -> Result<()> {
        self.keep(lock, leases, ttl)
    }
    /// Returns how many of the kept leases are lost.
    fn lost(&self) -> usize;
    /// Releases the kept leases.
    fn drop_kept(&mut self) -> Result<()>;
    /// Acquires and keeps the lock, and returns the time at which acquire returned.
    fn hold(&mut self, lock: &str) -> Result<i64>;
    /// Releases the lock, and returns the time just before the call.
    fn free(&mut self, lock: &str) -> Result<i64>;
}

/// A callback that reports to the runner that all waiters have started.
type ReportWaiting<'a> = &'a mut dyn FnMut() -> io::Result<()>;

/// When acquire was called, when it returned, and when release was called.
type Section = [i64; 3];

/// The processor time of all threads of this process, in ns.
fn processor_time() -> i64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}

/// Reads `CLOCK_MONOTONIC`, which all processes share; `Instant` does not expose its value.
fn now() -> i64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}

fn say_sections(out: &mut impl Write, sections: &[Section]) -> io::Result<()> {
    write!(out, "ok")?;
    for moment in sections.iter().flatten() {
        write!(out, " {moment}")?;
    }
    writeln!(out)
}

fn serve(mode: &str, contender: &mut dyn Contender) -> Result<()> {
    let mut out = io::stdout().lock();
    for line in io::stdin().lock().lines() {
        let line = line?;
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["hello"] => {
                writeln!(out, "ok name=fencelock-rust-{mode} ops={} poll_ms=0", contender.ops())?;
            }
            [request @ ("fresh" | "pair" | "scope"), lock, count] => {
                let each = match request {
                    "fresh" => Contender::fresh_pairs,
                    "pair" => Contender::pairs,
                    _ => Contender::scopes,
                };
                write!(out, "ok")?;
                for nanos in each(contender, lock, count.parse()?)? {
                    write!(out, " {nanos}")?;
                }
                writeln!(out)?;
            }
            ["flight", lock, tasks, sections] => {
                let took = contender.flight(lock, tasks.parse()?, sections.parse()?)?;
                writeln!(out, "ok {took}")?;
            }
            ["cycle", lock, count] => {
                let took = contender.cycle(lock, count.parse()?)?;
                writeln!(out, "ok {took}")?;
            }
            ["loop", lock, until, hold_us] => {
                let hold = Duration::from_micros(hold_us.parse()?);
                say_sections(&mut out, &contender.sections(lock, until.parse()?, hold)?)?;
            }
            ["crowd" | "trickle", lock, waiters, ref gap_us @ ..] => {
                let gap = Duration::from_micros(gap_us.first().unwrap_or(&"0").parse()?);
                let mut waiting = || {
                    writeln!(out, "waiting")?;
                    out.flush()
                };
                let sections = contender.crowd(lock, waiters.parse()?, gap, &mut waiting)?;
                say_sections(&mut out, &sections)?;
            }
            [request @ ("keep" | "hoard"), lock, leases, ttl_ms, ms] => {
                let take = if request == "keep" { Contender::keep } else { Contender::hoard };
                take(contender, lock, leases.parse()?, Duration::from_millis(ttl_ms.parse()?))?;
                writeln!(out, "keeping")?;
                out.flush()?;
                let (start, busy) = (now(), processor_time());
                thread::sleep(Duration::from_millis(ms.parse()?));
                let (wall, busy) = (now() - start, processor_time() - busy);
                let lost = contender.lost();
                if request == "keep" {
                    contender.drop_kept()?;
                }
                writeln!(out, "ok {wall} {busy} {lost}")?;
            }
            ["hold", lock] => {
                contender.hold(lock)?;
                writeln!(out, "ok")?;
            }
            ["wait", lock] => {
                writeln!(out, "waiting")?;
                out.flush()?;
                writeln!(out, "ok {}", contender.hold(lock)?)?;
            }
            ["free", lock] => writeln!(out, "ok {}", contender.free(lock)?)?,
            _ => writeln!(out, "err not understood: {line}")?,
        }
        out.flush()?;
    }
    Ok(())
}

fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["--mode", "blocking", url] => serve("blocking", &mut blocking::Blocking::connect(url)?),
        ["--mode", "async", url] => serve("async", &mut asynchronous::Async::connect(url)?),
        _ => Err("usage: fencelock-bench --mode blocking|async URL".into()),
    }
}
