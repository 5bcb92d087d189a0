//! `fencelock doctor --probe`: takes a lock as any client does, and measures it.

use std::time::{Duration, Instant};

use fencelock::Error;
use fencelock::blocking::{Client, Lock};

use super::{Finding, PROBE_LOCK, kubernetes, measure, ok_finding, postgres, redis, warning};
use crate::duration::format_latency;

/// Measures an acquire with its release, and a hand-over. An error names any missing permission.
pub(super) fn probe(
    client: &Client,
    ttl: Duration,
    is_postgres: bool,
) -> Result<Vec<Finding>, Error> {
    let lock = client.lock(PROBE_LOCK).ttl(ttl).label("fencelock doctor");
    let timeout = Duration::from_secs(10) + client.recovery_pause().unwrap_or_default();
    let pair = || lock.acquire_timeout(timeout)?.release();
    Ok(vec![
        measure("a lock is acquired and released", pair)?,
        measure_hand_over(client, &lock, is_postgres)?,
    ])
}

/// Measures the hand-over to a waiter. It is slow if notifications don't arrive and the waiter
/// polls.
fn measure_hand_over(client: &Client, lock: &Lock, is_postgres: bool) -> Result<Finding, Error> {
    let held = lock.acquire_timeout(Duration::from_secs(10))?;
    let waiting = {
        let lock = lock.clone();
        std::thread::spawn(move || {
            lock.acquire_timeout(Duration::from_secs(10)).map(|lease| (Instant::now(), lease))
        })
    };
    let limit = Instant::now() + Duration::from_secs(5);
    while client.inspect(PROBE_LOCK)?.waiters == 0 && Instant::now() < limit {
        std::thread::yield_now();
    }
    let released = Instant::now();
    held.release()?;
    let Ok(waited) = waiting.join() else { unreachable!("the thread does nothing that panics") };
    let (at, lease) = waited?;
    let took = at.saturating_duration_since(released);
    lease.release()?;
    Ok(if took < Duration::from_millis(500) {
        ok_finding(format!("a waiter gets the lock {} after its release", format_latency(took)))
    } else {
        warning(
            format!(
                "a waiter gets the lock only {} after its release, as messages don't arrive",
                format_latency(took)
            ),
            if is_postgres {
                postgres::WITHOUT_POOLER
            } else if client.server().starts_with("kubernetes") {
                kubernetes::WATCH
            } else {
                redis::SUBSCRIBE
            },
        )
    })
}
