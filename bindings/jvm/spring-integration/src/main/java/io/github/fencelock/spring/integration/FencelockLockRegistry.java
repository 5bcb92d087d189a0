package io.github.fencelock.spring.integration;

import java.time.Duration;
import org.springframework.integration.support.locks.DistributedLock;
import org.springframework.integration.support.locks.ExpirableLockRegistry;
import org.springframework.integration.support.locks.RenewableLockRegistry;

/**
 * A {@code LockRegistry} for Spring Integration 7, with the constructors and the keys of {@code
 * RedisLockRegistry}. Version 6 needs {@link FencelockLockRegistry6}.
 *
 * <p>It differs from {@code RedisLockRegistry} in these ways:
 *
 * <ul>
 *   <li>By default, a lock is renewed instead of expiring after 60 s.
 *   <li>Calling {@code setRenewalTaskScheduler} turns renewal on. If the holder then dies or
 *   disconnects, its lock expires within 1 h, even if {@code expireAfter} is longer.
 *   <li>If a thread re-enters a lock that it has lost, the thread gets a {@code
 *   CannotAcquireLockException}. This exception tells a leader that it no longer leads.
 *   <li>The registry has no {@code setRedisLockType}, {@code setIdleBetweenTries}, {@code
 *   setExecutor}, {@code setCacheCapacity} or {@code destroy} method. Repeated calls to {@code
 *   obtain} return equal objects, not the same instance.
 *   <li>When fencelock releases a lock, it doesn't notify waiters that still use {@code
 *   RedisLockRegistry} in {@code PUB_SUB_LOCK} mode. Such a waiter sleeps until its own timeout, or
 *   until the old registry's {@code expireAfter} has elapsed.
 *   <li>An ended thread's lock is renewed until a garbage collection. If a leader loses its lock,
 *   {@code LockRegistryLeaderInitiator} revokes the leadership at its next heartbeat.
 * </ul>
 */
public final class FencelockLockRegistry extends AbstractFencelockLockRegistry
    implements ExpirableLockRegistry<DistributedLock>, RenewableLockRegistry<DistributedLock> {
  /**
   * Makes a registry whose locks are renewed. A crashed holder blocks others for 60 s.
   *
   * @param redis a {@code RedisConnectionFactory}, a fencelock {@code Client}, or whatever else
   *     {@code Fencelock.shared} takes
   * @param registryKey the text before each lock's key, without the colon
   */
  public FencelockLockRegistry(Object redis, String registryKey) {
    super(redis, registryKey);
  }

  /** Makes a registry whose locks expire after this time in ms. */
  public FencelockLockRegistry(Object redis, String registryKey, long expireAfter) {
    super(redis, registryKey, Duration.ofMillis(expireAfter));
  }

  /** Makes a registry whose locks expire after this time. */
  public FencelockLockRegistry(Object redis, String registryKey, Duration expireAfter) {
    super(redis, registryKey, expireAfter);
  }

  @Override
  public DistributedLock obtain(Object lockKey) {
    return new Distributed(this, lockKey);
  }

  private static final class Distributed extends RegistryLock implements DistributedLock {
    Distributed(AbstractFencelockLockRegistry registry, Object lockKey) {
      super(registry, lockKey);
    }
  }
}
