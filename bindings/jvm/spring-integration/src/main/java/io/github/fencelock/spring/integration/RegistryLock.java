package io.github.fencelock.spring.integration;

import io.github.fencelock.FencelockException;
import io.github.fencelock.Hold;
import io.github.fencelock.ThreadLock;
import java.time.Duration;
import java.util.ConcurrentModificationException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import org.springframework.dao.CannotAcquireLockException;

/** A {@link ThreadLock} with the exceptions of {@code RedisLockRegistry}. It has no state. */
class RegistryLock implements Lock {
  private final AbstractFencelockLockRegistry registry;
  private final String name;

  /** The lock with the registry's expiry, by which the thread's hold is found. */
  private final ThreadLock usual;

  RegistryLock(AbstractFencelockLockRegistry registry, Object lockKey) {
    this.registry = registry;
    this.name = registry.nameOf(lockKey);
    this.usual = registry.threadLock(name, registry.ttl);
  }

  @Override
  public void lock() {
    lock(registry.ttl);
  }

  public void lock(Duration ttl) {
    enter(ttl, lock -> {
      lock.lock();
      return true;
    });
  }

  @Override
  public void lockInterruptibly() throws InterruptedException {
    enter(registry.ttl, lock -> {
      lock.lockInterruptibly();
      return true;
    });
  }

  @Override
  public boolean tryLock() {
    return enter(registry.ttl, ThreadLock::tryLock);
  }

  @Override
  public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
    return enter(registry.ttl, lock -> lock.tryLock(time, unit));
  }

  public boolean tryLock(Duration waitTime, Duration ttl) throws InterruptedException {
    return enter(ttl, lock -> lock.tryLock(TimeUnit.NANOSECONDS.convert(waitTime), TimeUnit.NANOSECONDS));
  }

  @Override
  public void unlock() {
    Hold hold = usual.getHold();
    if (hold == null) {
      throw new IllegalStateException("this thread does not own the lock " + name);
    }
    try {
      usual.unlock();
    } catch (IllegalMonitorStateException lost) {
      throw new ConcurrentModificationException(lost.getMessage(), lost.getCause());
    } finally {
      if (usual.getHold() == null) {
        registry.unlocked(name, hold);
      }
    }
  }

  @Override
  public Condition newCondition() {
    return usual.newCondition();
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof RegistryLock lock && lock.registry == registry && lock.name.equals(name);
  }

  @Override
  public int hashCode() {
    return name.hashCode();
  }

  @Override
  public String toString() {
    return usual.toString();
  }

  private interface Attempt<E extends Exception> {
    boolean on(ThreadLock lock) throws E;
  }

  private <E extends Exception> boolean enter(Duration ttl, Attempt<E> attempt) throws E {
    Hold before = usual.getHold();
    try {
      if (!attempt.on(registry.threadLock(name, ttl))) {
        return false;
      }
    } catch (FencelockException failed) {
      throw new CannotAcquireLockException(failed.getMessage(), failed);
    }
    Hold hold = usual.getHold();
    if (before == null) {
      registry.locked(name, hold);
    } else if (hold != before) {
      // A leader locks again to learn whether it still leads. A new grant would hide the gap.
      unlock();
      throw new CannotAcquireLockException("this thread has lost the lock " + name + "; lock it anew");
    }
    return true;
  }
}
