//! `fencelock::blocking`, on the main thread.

use std::collections::HashMap;
use std::time::Duration;
use std::{mem, thread};

use fencelock::blocking::{Client, Lease, Lock};

use crate::{Contender, ReportWaiting, Result, Section, now};

pub(crate) struct Blocking {
    client: Client,
    locks: HashMap<String, Lock>,
    held: HashMap<String, Lease>,
    kept: Vec<Lease>,
}

fn section(lock: &Lock, hold: Duration) -> Result<Section> {
    let requested = now();
    let lease = lock.acquire()?;
    let acquired = now();
    if !hold.is_zero() {
        thread::sleep(hold);
    }
    let released = now();
    lease.release()?;
    Ok([requested, acquired, released])
}

impl Blocking {
    pub(crate) fn connect(url: &str) -> Result<Self> {
        let client = Client::connect(url)?;
        Ok(Self { client, locks: HashMap::new(), held: HashMap::new(), kept: Vec::new() })
    }

    fn lock(&mut self, name: &str) -> Lock {
        self.locks.entry(name.to_owned()).or_insert_with(|| self.client.lock(name)).clone()
    }
}

impl Contender for Blocking {
    fn ops(&self) -> &'static str {
        "fresh,pair,scope,handoff,loop,cycle,crowd,trickle,keep,hoard"
    }

    fn fresh_pairs(&mut self, prefix: &str, count: usize) -> Result<Vec<i64>> {
        let pair = |number| {
            let name = format!("{prefix}-{number}");
            let start = now();
            self.client.lock(name.as_str()).acquire()?.release()?;
            Ok(now() - start)
        };
        (0..count).map(pair).collect()
    }

    fn pairs(&mut self, lock: &str, count: usize) -> Result<Vec<i64>> {
        let lock = self.lock(lock);
        let mut samples = Vec::with_capacity(count);
        for _ in 0..count {
            let start = now();
            lock.acquire()?.release()?;
            samples.push(now() - start);
        }
        Ok(samples)
    }

    fn scopes(&mut self, lock: &str, count: usize) -> Result<Vec<i64>> {
        let lock = self.lock(lock).confirm_release(false);
        let scope = |_| {
            let start = now();
            lock.acquire()?.leave()?;
            Ok(now() - start)
        };
        (0..count).map(scope).collect()
    }

    fn cycle(&mut self, lock: &str, count: usize) -> Result<i64> {
        let lock = self.lock(lock);
        let start = now();
        for _ in 0..count {
            lock.acquire()?.release()?;
        }
        Ok(now() - start)
    }

    fn sections(&mut self, lock: &str, until: i64, hold: Duration) -> Result<Vec<Section>> {
        let lock = self.lock(lock);
        let mut done = Vec::new();
        while now() < until {
            done.push(section(&lock, hold)?);
        }
        Ok(done)
    }

    /// Runs each waiter on its own thread.
    fn crowd(
        &mut self,
        lock: &str,
        waiters: usize,
        gap: Duration,
        waiting: ReportWaiting<'_>,
    ) -> Result<Vec<Section>> {
        let lock = self.lock(lock);
        thread::scope(|scope| {
            let running: Vec<_> = (0..waiters)
                .map(|_| {
                    thread::sleep(gap);
                    scope.spawn(|| section(&lock, Duration::ZERO))
                })
                .collect();
            waiting()?;
            running.into_iter().map(|one| one.join().map_err(|_| "a waiter panicked")?).collect()
        })
    }

    fn keep(&mut self, lock: &str, leases: usize, ttl: Duration) -> Result<()> {
        for number in 0..leases {
            self.kept.push(self.client.lock(format!("{lock}:{number}")).ttl(ttl).acquire()?);
        }
        Ok(())
    }

    /// Many threads acquire at once, so that the server never waits for the next request.
    fn hoard(&mut self, lock: &str, leases: usize, ttl: Duration) -> Result<()> {
        const THREADS: usize = 32;
        let client = &self.client;
        let take = |number| client.lock(format!("{lock}:{number}")).ttl(ttl).acquire();
        let share = |first| -> fencelock::Result<Vec<Lease>> {
            (first..leases).step_by(THREADS).map(take).collect()
        };
        thread::scope(|scope| {
            let running: Vec<_> =
                (0..THREADS).map(|first| scope.spawn(move || share(first))).collect();
            for one in running {
                self.kept.extend(one.join().map_err(|_| "a thread panicked")??);
            }
            Ok(())
        })
    }

    fn lost(&self) -> usize {
        self.kept.iter().filter(|lease| !lease.is_held()).count()
    }

    fn drop_kept(&mut self) -> Result<()> {
        let kept = mem::take(&mut self.kept);
        for lease in kept.iter().filter(|lease| lease.is_held()) {
            lease.release()?;
        }
        Ok(())
    }

    fn hold(&mut self, lock: &str) -> Result<i64> {
        let lease = self.lock(lock).acquire()?;
        let acquired = now();
        self.held.insert(lock.to_owned(), lease);
        Ok(acquired)
    }

    fn free(&mut self, lock: &str) -> Result<i64> {
        let lease = self.held.remove(lock).ok_or("not held")?;
        let start = now();
        lease.release()?;
        Ok(start)
    }
}
