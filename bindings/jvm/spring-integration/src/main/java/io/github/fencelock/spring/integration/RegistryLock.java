package io.github.fencelock.spring.integration;

import io.github.fencelock.FencelockException;
import io.github.fencelock.LockLostException;
import io.github.fencelock.ThreadLock;
import java.time.Duration;
import java.util.ConcurrentModificationException;
import java.util.Objects;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import org.springframework.core.NestedRuntimeException;
import org.springframework.dao.CannotAcquireLockException;

/**
 * Locks a local mutex and then a {@link ThreadLock}, and throws the exceptions of {@code
 * RedisLockRegistry}. The local mutex counts reentries, so this class has no mutable state.
 */
class RegistryLock implements Lock {
  /** Each message begins with that of {@code RedisLockRegistry}, as programs may look for it. */
  private static final String EXPIRED = "Lock was released in the store due to expiration. "
      + "The integrity of data protected by this lock may have been compromised.";

  private final AbstractFencelockLockRegistry registry;
  private final String name;

  /** The lock with the registry's default TTL. It finds the thread's hold, whatever TTL that was acquired with. */
  private final ThreadLock defaultLock;

  RegistryLock(AbstractFencelockLockRegistry registry, Object lockKey) {
    this.registry = registry;
    this.name = registry.nameOf(lockKey);
    this.defaultLock = registry.threadLock(name);
  }

  @Override
  public void lock() {
    lock(registry.threadLock(name), registry.ttl());
  }

  public void lock(Duration ttl) {
    lock(registry.threadLock(name, ttl), ttl);
  }

  private void lock(ThreadLock remote, Duration ttl) {
    acquireOrReenter(remote, ttl, lock -> {
      lock.lock();
      return true;
    });
  }

  @Override
  public void lockInterruptibly() throws InterruptedException {
    acquireOrReenter(registry.threadLock(name), registry.ttl(), lock -> {
      lock.lockInterruptibly();
      return true;
    });
  }

  @Override
  public boolean tryLock() {
    return acquireOrReenter(registry.threadLock(name), registry.ttl(), Lock::tryLock);
  }

  @Override
  public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
    return acquireOrReenter(registry.threadLock(name), registry.ttl(), attemptWithTimeout(unit.toNanos(time)));
  }

  public boolean tryLock(Duration waitTime, Duration ttl) throws InterruptedException {
    return acquireOrReenter(
        registry.threadLock(name, ttl), ttl, attemptWithTimeout(TimeUnit.NANOSECONDS.convert(waitTime)));
  }

  @Override
  public void unlock() {
    LocalLocks.Entry local = registry.localLocks.owned(name);
    if (local == null) {
      throw new IllegalStateException("You do not own lock at " + name + "; this thread does not own " + defaultLock);
    }
    try {
      if (local.hold() == null) {
        throw new ConcurrentModificationException(
            EXPIRED + " this thread has lost " + defaultLock + ", and another may have held it");
      }
      if (local.mutex.getHoldCount() == local.depth) {
        local.clearHold();
        defaultLock.unlock();
      }
    } catch (IllegalMonitorStateException lost) {
      String why = Objects.requireNonNullElse(lost.getCause(), lost).getMessage();
      throw new ConcurrentModificationException(EXPIRED + " " + why, lost.getCause());
    } finally {
      local.mutex.unlock();
      registry.localLocks.release(name);
    }
  }

  @Override
  public Condition newCondition() {
    throw new UnsupportedOperationException("Conditions are not supported; wait on a queue or a topic instead");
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
    return defaultLock.toString();
  }

  /** A way to lock, which is applied to the local lock and then to the server's. */
  private interface Attempt<E extends Exception> {
    boolean on(Lock lock) throws E;
  }

  /** Returns an attempt whose waits together take this time at most. */
  private static Attempt<InterruptedException> attemptWithTimeout(long nanos) {
    long begun = System.nanoTime();
    return lock -> lock.tryLock(Math.max(0, nanos) - (System.nanoTime() - begun), TimeUnit.NANOSECONDS);
  }

  private <E extends Exception> boolean acquireOrReenter(ThreadLock remote, Duration ttl, Attempt<E> attempt) throws E {
    LocalLocks.Entry local = registry.localLocks.retain(name);
    boolean hasMutex = false;
    boolean hasEntered = false;
    try {
      hasMutex = attempt.on(local.mutex);
      if (hasMutex && local.hold() != null) {
        reenter(local, ttl);
        hasEntered = true;
      } else if (hasMutex && acquireRemote(remote, attempt)) {
        local.depth = local.mutex.getHoldCount();
        local.setHold(remote.getHold());
        hasEntered = true;
      }
      return hasEntered;
    } catch (FencelockException | NestedRuntimeException failed) {
      throw new CannotAcquireLockException("Failed to lock mutex at " + name + "; " + failed.getMessage(), failed);
    } finally {
      if (!hasEntered) {
        if (hasMutex) {
          local.mutex.unlock();
        }
        registry.localLocks.release(name);
      }
    }
  }

  private <E extends Exception> boolean acquireRemote(ThreadLock remote, Attempt<E> attempt) throws E {
    registry.keyCheck.beforeAcquire(name);
    return attempt.on(remote);
  }

  /** Renews the hold, and throws if it was lost. A new grant would hide the gap from a leader that checks this way. */
  private void reenter(LocalLocks.Entry local, Duration ttl) {
    try {
      local.hold().expireAfter(ttl);
    } catch (LockLostException lost) {
      local.clearHold();
      try {
        defaultLock.unlock();
      } catch (IllegalMonitorStateException sameLoss) {
        // The exception is expected: unlock only serves to discard the lost hold.
      }
      throw lost;
    }
  }
}
