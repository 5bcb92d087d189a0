//! `fencelock doctor --probe`: takes a lock as any client does, and measures it.

use std::time::{Duration, Instant};

use fencelock::Error;
use fencelock::blocking::{Client, Lock};

use super::{Finding, PROBE, good, postgres, redis, timed, warning};
use crate::duration::measured;

/// If something is forbidden, the error names it.
pub(super) fn probe(
    client: &Client,
    ttl: Duration,
    is_postgres: bool,
) -> Result<Vec<Finding>, Error> {
    let lock = client.lock(PROBE).ttl(ttl).label("fencelock doctor");
    let pair = || lock.acquire_timeout(Duration::from_secs(10))?.release();
    Ok(vec![timed("a lock is acquired and released", pair)?, hand_off(client, &lock, is_postgres)?])
}

/// Measures the hand-over: a message has to call the waiter, which would otherwise poll.
fn hand_off(client: &Client, lock: &Lock, is_postgres: bool) -> Result<Finding, Error> {
    let held = lock.acquire_timeout(Duration::from_secs(10))?;
    let waiting = {
        let lock = lock.clone();
        std::thread::spawn(move || {
            lock.acquire_timeout(Duration::from_secs(10)).map(|lease| (Instant::now(), lease))
        })
    };
    let limit = Instant::now() + Duration::from_secs(5);
    while client.inspect(PROBE)?.waiters == 0 && Instant::now() < limit {
        std::thread::yield_now();
    }
    let released = Instant::now();
    held.release()?;
    let Ok(waited) = waiting.join() else { unreachable!("the thread does nothing that panics") };
    let (at, lease) = waited?;
    let took = at.saturating_duration_since(released);
    lease.release()?;
    Ok(if took < Duration::from_millis(500) {
        good(format!("a waiter gets the lock {} after its release", measured(took)))
    } else {
        warning(
            format!(
                "a waiter gets the lock only {} after its release, as messages don't arrive",
                measured(took)
            ),
            if is_postgres { postgres::WITHOUT_POOLER } else { redis::SUBSCRIBE },
        )
    })
}
