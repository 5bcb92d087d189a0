//! Takes a lock in a file, which uses SQLite.

fn main() -> fencelock::Result<()> {
    let client = fencelock::blocking::Client::connect("file:locks.db")?;
    let lock = client.lock("invoice-17");
    let lease = lock.acquire()?;
    assert!(lock.try_acquire()?.is_none(), "[broken promise] the lock has two holders");
    let first = lease.fence();
    lease.release()?;
    assert!(lock.acquire()?.fence() > first, "[broken promise] the fencing token did not grow");
    Ok(())
}
