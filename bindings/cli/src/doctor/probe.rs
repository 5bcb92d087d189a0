//! `fencelock doctor --probe`: takes a lock as any client does, tests it, and measures it.

use std::time::{Duration, Instant};

use fencelock::Error;
use fencelock::blocking::{Client, Lease, Lock};

use super::{
    Finding, Level, PROBE_LOCK, error_finding, kubernetes, measure, ok_finding, postgres, redis,
    warning,
};
use crate::duration::format_latency;

/// How many new clients try the held lock. If the address leads to one of two servers at random,
/// the probe misses the second server in only one of 65,536 runs.
const RIVALS: usize = 16;

/// Creates another client for the same URL.
type NewClient<'a> = &'a dyn Fn() -> Result<Client, Error>;

/// Checks that a lock excludes, and measures an acquire with its release, and a hand-over. The
/// probe ends at its first error, which names any missing permission.
pub(super) fn probe(client: &Client, new_client: NewClient<'_>, ttl: Duration) -> Vec<Finding> {
    let lock = probe_lock(client, ttl);
    let timeout = Duration::from_secs(10) + client.recovery_pause().unwrap_or_default();
    let held = match lock.acquire_timeout(timeout) {
        Ok(held) => held,
        Err(error) => return vec![error_finding(format!("no lock is granted: {error}"), "")],
    };
    let pair = || lock.acquire_timeout(timeout)?.release();
    let failed = |error: Error| error_finding(error.to_string(), "");
    let mut findings = vec![check_exclusion(&held, new_client, ttl).unwrap_or_else(failed)];
    findings.extend(held.release().err().map(failed));
    let measurements: [&dyn Fn() -> Result<Finding, Error>; 2] =
        [&|| measure("a lock is acquired and released", pair), &|| {
            measure_hand_over(client, &lock)
        }];
    for measurement in measurements {
        if findings.iter().all(|found| found.level != Level::Error) {
            findings.push(measurement().unwrap_or_else(failed));
        }
    }
    findings
}

fn probe_lock(client: &Client, ttl: Duration) -> Lock {
    client.lock(PROBE_LOCK).ttl(ttl).label("fencelock doctor")
}

/// Lets new clients try a lock that is held. A load balancer, or a name with several addresses, may
/// lead them to other servers.
fn check_exclusion(
    held: &Lease,
    new_client: NewClient<'_>,
    ttl: Duration,
) -> Result<Finding, Error> {
    for _ in 0..RIVALS {
        let rival = new_client()?;
        let is_free = finds_free(&rival, ttl);
        rival.close();
        if is_free? {
            // If the lease was lost meanwhile, the lock was rightly free.
            held.renew()?;
            return Ok(error_finding(
                "the address leads to several servers that don't share their locks, so two clients \
                 can hold one lock"
                    .to_owned(),
                "use an address that leads only to the primary, or name the Sentinels or the \
                 cluster's nodes in the URL",
            ));
        }
    }
    Ok(ok_finding(format!("a held lock excludes each of {RIVALS} new clients")))
}

fn finds_free(rival: &Client, ttl: Duration) -> Result<bool, Error> {
    match probe_lock(rival, ttl).try_acquire()? {
        Some(lease) => lease.release().map(|()| true),
        // A server in a recovery pause grants nothing, even if it knows no holder.
        None => Ok(rival.inspect(PROBE_LOCK)?.holders.is_empty()),
    }
}

/// Measures the hand-over to a waiter. It is slow if notifications don't arrive and the waiter
/// polls.
fn measure_hand_over(client: &Client, lock: &Lock) -> Result<Finding, Error> {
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
            if client.server().starts_with("postgres:") {
                postgres::WITHOUT_POOLER
            } else if client.server().starts_with("kubernetes") {
                kubernetes::WATCH
            } else {
                redis::SUBSCRIBE
            },
        )
    })
}
